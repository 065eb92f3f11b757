//! How the cluster is, in one line: what the head of every page shows.

use serde_json::{Value, json};
use warren_broker::admin::NodeInfo;

use super::Asked;
use crate::answer::Answer;
use crate::figures::Totals;

/// How bad something is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// Everything works.
    Healthy,
    /// Clients are served, but somebody should look.
    Degraded,
    /// Some clients are not served.
    Failing,
}

impl State {
    fn word(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Failing => "failing",
        }
    }
}

/// The verdict on a health issue that concerns the whole cluster, not the node that reports it.
fn cluster_issue(kind: &str) -> Option<(State, String)> {
    match kind {
        "split_cluster" => Some((State::Failing, "the cluster is split in two".to_owned())),
        "missing_members" => Some((State::Degraded, "the StatefulSet has too few replicas".to_owned())),
        _ => None,
    }
}

/// What is wrong, behind the node's name.
fn said(kind: &str) -> &'static str {
    match kind {
        "low_disk" => "is short of disk",
        "low_memory" => "is short of memory",
        "slow_disk" => "has a slow disk",
        "slow_node" => "answers late",
        _ => "is cut off",
    }
}

impl Asked<'_> {
    pub(crate) async fn verdict(&self) -> Answer {
        let snapshot = self.figures.census.within(self.admin, self.age).await;
        let seen = snapshot.totals.iter().filter(|(vhost, _)| self.caller.sees(vhost));
        let totals = seen.fold(Totals::default(), |sum, (_, one)| sum.and(one));
        let reasons = self.reasons();
        let state = reasons.iter().map(|(state, _)| *state).max().unwrap_or(State::Healthy);
        let shaped: Vec<Value> =
            reasons.iter().map(|(state, text)| json!({ "state": state.word(), "text": text })).collect();
        Answer::Document(json!({
            "state": state.word(),
            "reasons": shaped,
            "cluster": self.admin.cluster_name(),
            // What waits: streams keep messages that were read.
            "messages": totals.ready.saturating_add(totals.unacked).saturating_sub(totals.in_streams),
            "messages_details": { "rate": totals.growth },
        }))
    }

    /// Why the cluster is not healthy, the worst first.
    fn reasons(&self) -> Vec<(State, String)> {
        let mut reasons = Vec::new();
        if let Err(reason) = self.admin.ready() {
            reasons.push((State::Failing, format!("this node serves no clients: {reason}")));
        }
        let nodes = self.admin.nodes();
        // Whoever may not see nodes is not told their names.
        let name = |node: &NodeInfo| match self.caller.is_monitor() {
            true => node.name.clone(),
            false => "a node".to_owned(),
        };
        for node in &nodes {
            for trouble in &node.troubles {
                if let Some(reason) = cluster_issue(trouble.kind) {
                    reasons.push(reason);
                    continue;
                }
                let what = format!("{} {}", name(node), said(trouble.kind));
                reasons.push(match trouble.stops_publishers {
                    true => (State::Failing, format!("publishers wait: {what}")),
                    false => (State::Degraded, format!("{what}: others stand in for it")),
                });
            }
            if !node.running {
                let state = if node.duty == "leaving" { State::Healthy } else { State::Degraded };
                reasons.push((state, format!("{} does not answer", name(node))));
            } else if !node.parted_from.is_empty() && self.caller.is_monitor() {
                let others = node.parted_from.join(", ");
                reasons
                    .push((State::Degraded, format!("the link between {} and {others} is cut", node.name)));
            }
        }
        let leaderless = self.admin.shards().iter().filter(|shard| shard.leader.is_none()).count();
        if leaderless > 0 {
            let text = match leaderless {
                1 => "a shard has no leader: its queues wait".to_owned(),
                many => format!("{many} shards have no leader: their queues wait"),
            };
            reasons.push((State::Failing, text));
        }
        reasons.sort_by(|(one, _), (other, _)| other.cmp(one));
        reasons.dedup();
        reasons
    }
}
