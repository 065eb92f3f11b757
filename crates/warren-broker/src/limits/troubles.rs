//! Describes a node's health issues for operators: what is wrong, for how long, how the cluster has reacted, and the
//! remedy.

use std::time::Duration;

use warren_api::timeline::format_duration;
use warren_types::{Condition, Conditions, NodeId};

use super::alarms::{AlarmSet, Alarms, IssueStartTimes};
use crate::clock;
use crate::cluster::Cluster;

/// A health issue of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthReport {
    /// The kind: `low_disk`, `low_memory`, `slow_disk`, `slow_node`, `cut_off`, `reverted_disk`, `diverged`,
    /// `corrupt_store`, `halted_shard`, `clock_skew`, `split_cluster` or `missing_members`.
    pub kind: &'static str,
    /// When the issue was detected, in Unix milliseconds.
    pub since: u64,
    /// Whether the issue blocks publishers.
    pub stops_publishers: bool,
    /// A human-readable description of the issue.
    pub text: String,
}

impl HealthReport {
    /// Whether the issue means that none of the node's replicas count as copies of their groups' data.
    #[must_use]
    pub fn is_unsound(&self) -> bool {
        let issue = Conditions::ISSUES.into_iter().find(|condition| kind(*condition) == self.kind);
        issue.is_some_and(|condition| {
            !Conditions::default().set(condition, true).of_running_replicas().is_sound()
        })
    }
}

/// Returns all known health issues of a node.
pub(crate) fn of_node(cluster: &Cluster, alarms: &Alarms, node: NodeId) -> Vec<HealthReport> {
    let troubles = conditions_of(cluster, alarms, node).issues();
    let trouble = |condition| {
        let facts = IssueContext::new(cluster, alarms, node, condition);
        HealthReport {
            kind: kind(condition),
            since: alarms.since(node, condition).map_or_else(|| clock::now().0, |since| since.0),
            stops_publishers: facts.stops_publishers(),
            text: facts.describe(condition),
        }
    };
    troubles.map(trouble).collect()
}

fn kind(condition: Condition) -> &'static str {
    match condition {
        Condition::LowMemory | Condition::BlocksPublishers => "low_memory",
        Condition::LowDisk | Condition::RefusesEntries | Condition::LocalAlarms | Condition::DropsHistory => {
            "low_disk"
        }
        Condition::SlowDisk => "slow_disk",
        Condition::SlowNode => "slow_node",
        Condition::Partitioned => "cut_off",
        Condition::Reverted => "reverted_disk",
        Condition::Diverged => "diverged",
        Condition::Corrupt => "corrupt_store",
        Condition::ClockSkew => "clock_skew",
        Condition::HaltedShard => "halted_shard",
    }
}

/// The log line for an issue that has cleared.
pub(crate) fn cleared_text(condition: Condition) -> &'static str {
    match condition {
        Condition::LowMemory | Condition::BlocksPublishers => "memory alarm cleared",
        Condition::LowDisk | Condition::RefusesEntries | Condition::LocalAlarms | Condition::DropsHistory => {
            "disk alarm cleared"
        }
        Condition::SlowDisk => "disk latency has recovered; this node may lead again",
        Condition::SlowNode => "response times have recovered; this node may lead again",
        Condition::Partitioned => "reconnected to the cluster; accepting clients again",
        Condition::Reverted => "the disk's revert no longer restricts this node's votes",
        Condition::Diverged | Condition::Corrupt | Condition::HaltedShard => {
            "this node's replicas are sound again"
        }
        Condition::ClockSkew => "the clock is no longer far from the majority's; this node may lead again",
    }
}

/// Describes one issue.
pub(crate) fn text(cluster: &Cluster, alarms: &Alarms, node: NodeId, condition: Condition) -> String {
    let facts = IssueContext::new(cluster, alarms, node, condition);
    facts.describe(condition)
}

/// The data from which an issue's description is built.
#[derive(Debug, Default)]
struct IssueContext {
    name: String,
    duration: Duration,
    conditions: Conditions,
    /// Whether the node still leads queues.
    leads: bool,
    /// The number of shards with a replica on the node. `stopped` counts those that have no quorum with free
    /// space without this node.
    shards: usize,
    stopped: usize,
    nodes: usize,
}

impl IssueContext {
    fn new(cluster: &Cluster, alarms: &Alarms, node: NodeId, condition: Condition) -> Self {
        let blocked = alarms.blocked();
        let catalogue = cluster.catalogue().read();
        let held = catalogue.shards().filter(|shard| shard.replicas.contains(&node));
        let hosts: Vec<_> = held.map(|shard| shard.shard).collect();
        let stops = |shard: &&warren_types::ShardId| {
            let host = warren_types::QueueHost::Shard(**shard);
            blocked
                .as_ref()
                .is_some_and(|blocked| blocked.all_publishers.is_some() || blocked.hosts.contains_key(&host))
        };
        let since = alarms.since(node, condition).map_or(0, |since| clock::now().0.saturating_sub(since.0));
        Self {
            name: catalogue.node(node).map_or_else(|| format!("node {node}"), |node| node.name.clone()),
            duration: Duration::from_millis(since),
            conditions: conditions_of(cluster, alarms, node),
            leads: hosts.iter().any(|shard| cluster.leader_of((*shard).into()) == Some(node)),
            stopped: hosts.iter().filter(stops).count(),
            shards: hosts.len(),
            nodes: catalogue.nodes().count(),
        }
    }

    fn describe(&self, condition: Condition) -> String {
        let (what, remedy) = match condition {
            Condition::LowMemory | Condition::BlocksPublishers => {
                ("low on memory", "let consumers drain its transient queues, or give it more memory")
            }
            Condition::LowDisk
            | Condition::RefusesEntries
            | Condition::LocalAlarms
            | Condition::DropsHistory => (
                "low on disk",
                "free space on the disk of its data directory, or let consumers drain the queues",
            ),
            Condition::SlowDisk => (
                "degraded by a slow disk",
                "check the volume of its data directory. This clears a minute after the fix, or later if it has recurred",
            ),
            Condition::SlowNode => (
                "slow to respond",
                "check its CPU load and its network. This clears a minute after the fix, or later if it has recurred",
            ),
            Condition::Partitioned => ("partitioned from its cluster", "check its network"),
            Condition::Reverted => (
                "recovering from a reverted disk",
                "start the nodes that are down, and it catches up automatically",
            ),
            Condition::Diverged => (
                "holding committed data that the other nodes have lost",
                "if most replicas of a group have diverged, empty no node. Otherwise wait until no node has a \
                 reverted disk, stop this one, move its data directory to a safe place, and start it with an empty \
                 one. In both cases, follow \"A diverged node\" in docs/recovery/runbook.md to recover its messages",
            ),
            Condition::Corrupt => (
                "running on a corrupt store",
                "start the nodes that are down, or follow \"A corrupt store\" in docs/recovery/runbook.md if none is",
            ),
            Condition::HaltedShard => (
                "unable to apply a record of a shard",
                "upgrade it to the newest release, or follow \"A halted shard\" in docs/recovery/runbook.md",
            ),
            Condition::ClockSkew => (
                "running with a clock that is far from the majority's",
                "correct its clock, for example with NTP",
            ),
        };
        let reaction = match condition {
            Condition::Partitioned => {
                "its clients were disconnected so that they move to other nodes".to_owned()
            }
            Condition::Reverted => "its replicas do not vote until they have caught up".to_owned(),
            Condition::Diverged => "the affected replicas keep that data and reject their leaders".to_owned(),
            Condition::Corrupt => {
                "it is rebuilt as soon as every shard has a sound majority without it".to_owned()
            }
            Condition::ClockSkew => "it leads no durable queues".to_owned(),
            Condition::HaltedShard => "that replica is halted, and the other shards keep running".to_owned(),
            _ => self.reaction(),
        };
        let separator = if reaction.is_empty() { "" } else { "; " };
        format!("{} {}: {reaction}{separator}{remedy}", self.name, with_duration(what, self.duration))
    }

    /// Returns whether the node's alarms block publishers to durable queues.
    fn stops_publishers(&self) -> bool {
        let is_short = AlarmSet::from(self.conditions) != AlarmSet::default();
        is_short && (self.stopped > 0 || !self.conditions.has(Condition::LocalAlarms))
    }

    /// Describes the cluster's reaction.
    fn reaction(&self) -> String {
        if !self.conditions.has(Condition::LocalAlarms) {
            return "all publishers are blocked".to_owned();
        }
        let mut reaction = match (self.nodes, self.leads) {
            (1, _) => String::new(),
            (_, false) => "other nodes lead its queues".to_owned(),
            (_, true) => "other nodes take over its queues where they can".to_owned(),
        };
        let mut add = |text: &str| {
            if !reaction.is_empty() {
                reaction.push_str(", ");
            }
            reaction.push_str(text);
        };
        if self.stopped > 0 {
            add(&format!("publishers to {} of {} shards are blocked", self.stopped, self.shards));
        } else if self.conditions.has(Condition::RefusesEntries) {
            add(
                "its replicas accept no new messages (losing another node would block publishers, but lose no \
                 confirmed message)",
            );
        } else if self.conditions.has(Condition::LowMemory) {
            add("publishers that depend on it are blocked");
        }
        reaction
    }
}

/// Describes a condition and its duration in words.
fn with_duration(what: &str, duration: Duration) -> String {
    match duration.as_secs() {
        0 => format!("is {what}"),
        seconds => format!("has been {what} for {}", format_duration(seconds.saturating_mul(1000))),
    }
}

/// Records the start of new issues in `since`, and removes those that have cleared.
pub(super) fn track(since: &mut IssueStartTimes, nodes: impl Iterator<Item = (NodeId, Conditions)>) {
    let (before, now) = (std::mem::take(since), clock::now());
    for (node, conditions) in nodes {
        for condition in conditions.issues() {
            let key = (node, condition);
            since.insert(key, before.get(&key).copied().unwrap_or(now));
        }
    }
}

/// Returns a node's health conditions. The set is empty if the node's process has exited.
pub(crate) fn conditions_of(cluster: &Cluster, alarms: &Alarms, node: NodeId) -> Conditions {
    if node == cluster.node() {
        return alarms.own();
    }
    let table = cluster.peers().table();
    let peer = table.get(&node).filter(|peer| !peer.is_refusing());
    peer.map(|peer| Conditions::from_bits(peer.alarms)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(conditions: &[Condition]) -> IssueContext {
        let conditions = conditions.iter().fold(Conditions::default(), |all, one| all.set(*one, true));
        let duration = Duration::from_secs(130);
        IssueContext {
            name: "n2".to_owned(),
            duration,
            conditions,
            shards: 16,
            nodes: 3,
            ..IssueContext::default()
        }
    }

    #[test]
    fn a_single_node_without_a_reaction_names_only_the_remedy() {
        let single = IssueContext { nodes: 1, ..facts(&[Condition::SlowDisk, Condition::LocalAlarms]) };
        assert!(single.describe(Condition::SlowDisk).contains("for 2 min: check the volume"));
    }

    #[test]
    fn a_description_has_the_issue_the_reaction_and_the_remedy() {
        let full = facts(&[Condition::LowDisk, Condition::RefusesEntries, Condition::LocalAlarms]);
        assert_eq!(
            full.describe(Condition::LowDisk),
            "n2 has been low on disk for 2 min: other nodes lead its queues, its replicas accept no new messages (losing another node would block publishers, but lose no \
                 confirmed message); free space on the disk of its data directory, or let consumers drain the queues"
        );
        let stopped = IssueContext { stopped: 16, ..full };
        assert!(
            stopped.stops_publishers()
                && !facts(&[Condition::LowDisk, Condition::LocalAlarms]).stops_publishers()
        );
        assert!(
            stopped
                .describe(Condition::LowDisk)
                .contains("queues, publishers to 16 of 16 shards are blocked; free")
        );
        let chosen = facts(&[Condition::LowMemory]);
        assert!(
            chosen.describe(Condition::LowMemory).contains(": all publishers are blocked; let consumers")
        );
        let cut = facts(&[Condition::Partitioned, Condition::LocalAlarms]);
        assert_eq!(
            cut.describe(Condition::Partitioned),
            "n2 has been partitioned from its cluster for 2 min: its clients were disconnected so that they move to other nodes; check its network"
        );
    }

    #[test]
    fn an_ongoing_issue_keeps_its_start_time() {
        let (mut since, node) = (IssueStartTimes::new(), NodeId(1));
        let slow = Conditions::default().set(Condition::SlowDisk, true);
        track(&mut since, [(node, slow)].into_iter());
        let began = since.values().copied().next();
        since.values_mut().for_each(|at| at.0 -= 5000);
        track(&mut since, [(node, slow.set(Condition::LowDisk, true))].into_iter());
        assert_eq!(since.len(), 2);
        assert!(since.get(&(node, Condition::SlowDisk)).copied() < began);
        track(&mut since, [(node, Conditions::default())].into_iter());
        assert!(since.is_empty());
    }

    #[test]
    fn durations_use_a_suitable_unit() {
        let texts =
            [0, 5, 119, 120, 7200, 200_000].map(|seconds| with_duration("x", Duration::from_secs(seconds)));
        assert_eq!(
            texts,
            [
                "is x",
                "has been x for 5 s",
                "has been x for 119 s",
                "has been x for 2 min",
                "has been x for 2 h 0 min",
                "has been x for 2 days"
            ]
        );
    }
}
