//! The summary of the cluster's health that the management UI shows in its header.

use std::time::Duration;

use warren_api::{ClusterHealth, HealthReason, NORMAL_STANDBY_LAG_MAX_MS, Rate};
use warren_broker::admin::{NodeInfo, Role, Stage, StandbyStatus};

use crate::api::ApiRequest;
use crate::api::health::paired_role;
use crate::error::ApiError;
use crate::response::reply::Reply;
use crate::stats::Totals;

/// The severity of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// Everything works.
    Healthy,
    /// Clients are served, but an operator should investigate.
    Degraded,
    /// Some clients cannot be served.
    Failing,
}

impl State {
    fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Failing => "failing",
        }
    }
}

/// Returns the severity and description of a cluster-wide health issue, or `None` if the issue concerns only
/// the reporting node.
fn cluster_issue(kind: &str) -> Option<(State, String)> {
    match kind {
        "split_cluster" => Some((State::Failing, "the cluster is split in two".to_owned())),
        "missing_members" => Some((State::Degraded, "the StatefulSet has too few replicas".to_owned())),
        _ => None,
    }
}

/// Describes a node's health issue, as a phrase that follows the node's name.
fn node_issue(kind: &str) -> &'static str {
    match kind {
        "low_disk" => "is low on disk space",
        "low_memory" => "is low on memory",
        "slow_disk" => "has a slow disk",
        "slow_node" => "is responding slowly",
        _ => "is partitioned",
    }
}

/// Returns the most severe problem of the replication between a primary and its standby.
fn standby_issue(status: &StandbyStatus) -> Option<(State, &'static str)> {
    let lags_beyond = |limit| status.lag.is_some_and(|lag| lag > limit);
    Some(match (status.role, status.stage) {
        (Role::Fenced, _) => (State::Failing, "this cluster is fenced"),
        (Role::Held, _) => (State::Degraded, "this cluster is held"),
        (Role::Yielding, _) | (_, Stage::Draining | Stage::Promoting) => {
            (State::Degraded, "a promotion is in progress")
        }
        (_, Stage::Unpaired) => return None,
        (_, Stage::AwaitingRejoin) => (State::Degraded, "the former primary has not rejoined"),
        _ if status.max_lag.is_some_and(lags_beyond) => {
            (State::Failing, "publishers are blocked: the standby exceeds the maximum lag")
        }
        (Role::Standby, _) if !status.is_connected => (State::Degraded, "the primary is unreachable"),
        _ if !status.is_connected => (State::Degraded, "the standby is not connected"),
        (_, Stage::Copying) => (State::Degraded, "the standby has no complete copy yet"),
        _ if lags_beyond(Duration::from_millis(NORMAL_STANDBY_LAG_MAX_MS)) => {
            (State::Degraded, "the standby is lagging")
        }
        (Role::Primary | Role::Standby, Stage::Following) => return None,
    })
}

impl ApiRequest<'_> {
    pub(crate) async fn health_summary(&self) -> Result<Reply, ApiError> {
        let snapshot = self.snapshot().await?;
        let visible = snapshot.totals.iter().filter(|(vhost, _)| self.caller.can_see(vhost));
        let totals = visible.fold(Totals::default(), |sum, (_, one)| sum.saturating_add(one));
        let role = paired_role(self.admin);
        let standby = if role.is_some() { standby_issue(&self.admin.standby_status().await) } else { None };
        let reasons = self.reasons(standby);
        let state = reasons.iter().map(|(state, _)| *state).max().unwrap_or(State::Healthy);
        let reasons =
            reasons.into_iter().map(|(state, text)| HealthReason { state: state.as_str().into(), text });
        Ok(Reply::document(&ClusterHealth {
            state: state.as_str().into(),
            reasons: reasons.collect(),
            cluster: self.admin.cluster_name(),
            role,
            // Streams retain consumed messages, so they are not part of the backlog.
            messages: totals.messages().saturating_sub(totals.in_streams),
            messages_details: Rate::new(totals.growth),
        }))
    }

    /// Returns the cluster's current problems, worst first.
    fn reasons(&self, standby: Option<(State, &str)>) -> Vec<(State, String)> {
        let mut reasons = Vec::new();
        if let Err(reason) = self.admin.ready() {
            reasons.push((State::Failing, format!("this node is not serving clients: {reason}")));
        }
        let nodes = self.admin.nodes();
        // Only users with the `monitoring` tag may see node names.
        let name = |node: &NodeInfo| match self.caller.is_monitor() {
            true => node.name.clone(),
            false => "a node".to_owned(),
        };
        for node in &nodes {
            for issue in &node.troubles {
                if let Some(reason) = cluster_issue(issue.kind) {
                    reasons.push(reason);
                    continue;
                }
                let text = format!("{} {}", name(node), node_issue(issue.kind));
                reasons.push(match issue.stops_publishers {
                    true => (State::Failing, format!("publishers are blocked: {text}")),
                    false => (State::Degraded, format!("{text}: other nodes are taking over its work")),
                });
            }
            if !node.running {
                let state = if node.duty == "leaving" { State::Healthy } else { State::Degraded };
                reasons.push((state, format!("{} is unreachable", name(node))));
            } else if !node.partitioned_from.is_empty() && self.caller.is_monitor() {
                let others = node.partitioned_from.join(", ");
                reasons.push((State::Degraded, format!("{} cannot reach {others}", node.name)));
            }
        }
        let leaderless = self.admin.shards().iter().filter(|shard| shard.leader.is_none()).count();
        if leaderless > 0 {
            let text = match leaderless {
                1 => "a shard has no leader: its queues are unavailable".to_owned(),
                many => format!("{many} shards have no leader: their queues are unavailable"),
            };
            reasons.push((State::Failing, text));
        }
        reasons.extend(standby.map(|(state, text)| (state, text.to_owned())));
        reasons.sort_by(|(one, _), (other, _)| other.cmp(one));
        reasons.dedup();
        reasons
    }
}
