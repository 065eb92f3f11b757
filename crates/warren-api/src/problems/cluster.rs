//! The rules for nodes and replicas.

use std::collections::{BTreeMap, BTreeSet};

use super::findings::Findings;
use super::{kinds, standby, zones};
use crate::nodes::{Node, Shard};
use crate::standby::StandbyStatus;

/// A busy node with a lower limit may run out of file descriptors.
const RECOMMENDED_FILE_LIMIT: u64 = 65_536;
/// The largest replication lag, in log entries, that is normal under load.
const LAG_MAX: u64 = 10_000;
/// The same for a node with a disk alarm. It refuses entries, so load does not explain its lag.
const LAG_MAX_WITH_DISK_ALARM: u64 = 200;

/// The state of a cluster, which any of its nodes can collect.
#[derive(Debug, Default)]
pub struct ClusterFacts {
    /// The members, sorted by name.
    pub nodes: Vec<Node>,
    /// The Raft groups. They may refer to nodes by ID, because a rebuilt node has the name of its predecessor.
    pub shards: Vec<Shard>,
    /// The IDs of the nodes whose replicas do not count as copies.
    pub unsound: BTreeSet<String>,
    /// The number of members that the settings expect.
    pub expected_nodes: usize,
    /// The state of the replication to or from another cluster.
    pub standby: StandbyStatus,
    /// The log format at which an upgrade is held.
    pub held_format: Option<u32>,
    /// Unroutable messages per second, in a release whose nodes do not report their routes.
    pub unroutable_rate: f64,
    /// The history entries that were recently dropped early.
    pub history_drops: HistoryDrops,
}

/// Numbers of history entries that were dropped before their queues' limits, by cause.
#[derive(Clone, Copy, Debug, Default)]
pub struct HistoryDrops {
    /// A node was low on disk space.
    pub disk: u64,
    /// Their virtual host had reached `max-bytes`.
    pub max_bytes: u64,
    /// Their index needed too much memory.
    pub index_size: u64,
}

impl ClusterFacts {
    /// Applies the rules.
    pub fn check(&self, findings: &mut Findings) {
        // A cluster that has not formed has no members to repair.
        if self.nodes.is_empty() {
            return;
        }
        for shard in &self.shards {
            self.check_group(shard, findings);
            zones::check(shard, &self.nodes, findings);
        }
        for node in &self.nodes {
            check_membership(node, findings);
            check_resources(node, findings);
        }
        self.check_size(findings);
        self.check_replication(findings);
        standby::check(&self.standby, findings);
        check_history(self.history_drops, findings);
        if let Some(format) = self.held_format {
            findings.add(kinds::UPGRADE_HOLD, format.to_string());
        }
        if self.unroutable_rate > 0.0 {
            findings.add(kinds::UNROUTABLE_MESSAGES, format!("{:.1} per second", self.unroutable_rate));
        }
    }

    fn running(&self, member: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.running && (node.node_id == member || node.name == member))
    }

    fn has_leader(&self, group: &Shard) -> bool {
        group.leader.as_deref().is_some_and(|leader| self.running(leader).is_some())
    }

    fn check_group(&self, group: &Shard, findings: &mut Findings) {
        let voters: Vec<&String> = match group.shard {
            Some(_) => group.voters.iter().collect(),
            None => self.nodes.iter().filter(|node| node.metadata_voter).map(|node| &node.node_id).collect(),
        };
        let running: Vec<&Node> = voters.iter().filter_map(|voter| self.running(voter)).collect();
        let sound = running.iter().filter(|node| !self.unsound.contains(&node.node_id)).count();
        let is_lost = is_majority_lost(running.len(), voters.len());
        if is_lost {
            findings.add(kinds::MAJORITY_LOST, group.name.clone());
        } else if group.shard.is_some() && sound < voters.len() {
            findings
                .add(kinds::UNDER_REPLICATED, format!("shard {} ({sound} of {})", group.name, voters.len()));
        }
        if is_lost || !self.has_leader(group) {
            findings.add(kinds::LEADERLESS_SHARDS, group.name.clone());
        }
    }

    fn check_size(&self, findings: &mut Findings) {
        match self.nodes.iter().filter(|node| node.duty != "leaving").count() {
            1 if self.expected_nodes > 1 => {
                findings.add(
                    kinds::TOO_FEW_NODES,
                    format!("1 of the {} nodes that it expects", self.expected_nodes),
                );
            }
            2 => findings.add(kinds::TOO_FEW_NODES, "2 nodes".to_owned()),
            _ => {}
        }
    }

    fn check_replication(&self, findings: &mut Findings) {
        let shards = || self.shards.iter().filter(|group| group.shard.is_some());
        let moving = shards().filter(|shard| !shard.settled && self.has_leader(shard)).count();
        if moving > 0 && self.nodes.len() > 1 {
            findings.add(kinds::REPLICAS_MOVING, format!("{moving} of {} shards", shards().count()));
        }
        let mut worst: BTreeMap<&str, u64> = BTreeMap::new();
        // A new replica starts far behind, which is not a problem of its node.
        for (member, entries) in self.shards.iter().filter(|group| group.settled).flat_map(|group| &group.lag)
        {
            let Some(node) = self.running(member) else { continue };
            let max = if node.disk_free_alarm { LAG_MAX_WITH_DISK_ALARM } else { LAG_MAX };
            if *entries > max {
                let lag = worst.entry(&node.name).or_default();
                *lag = (*lag).max(*entries);
            }
        }
        for (node, entries) in worst {
            findings.add_on_node(kinds::REPLICATION_LAG, node, format!("{node} by {entries} entries"));
        }
    }
}

/// Whether a Raft group cannot commit. A node that still considers itself its leader does not count as one then.
#[must_use]
pub fn is_majority_lost(running: usize, voters: usize) -> bool {
    voters > 0 && running * 2 <= voters
}

fn check_history(drops: HistoryDrops, findings: &mut Findings) {
    for (entries, cause, remedy) in [
        (drops.disk, "a node is low on disk space", "Add disk space, or let consumers drain the queues"),
        (
            drops.max_bytes,
            "a virtual host has reached max-bytes",
            "Raise the limit with `warren limits set max-bytes VALUE -p VHOST`",
        ),
        (
            drops.index_size,
            "their index needs too much memory",
            "Raise the queue's history-max-bytes, or give the nodes more memory",
        ),
    ] {
        if entries > 0 {
            let remedy = format!(
                "{remedy}. The warning \"dropped history entries early\" in the logs names the queues"
            );
            findings.add_with_remedy(
                kinds::HISTORY_DROPPED,
                None,
                format!("{entries} because {cause}"),
                &remedy,
            );
        }
    }
}

fn check_membership(node: &Node, findings: &mut Findings) {
    let name = node.name.as_str();
    if !node.running && findings.count(kinds::MAJORITY_LOST) > 0 {
        // A replacement needs a majority, and an empty data directory would destroy one of the last copies.
        let remedy = "Start them with their data directories, or fix their network";
        findings.add_with_remedy(kinds::NODE_DOWN, Some(name), name.to_owned(), remedy);
    } else if node.duty == "leaving" {
        // `undrain` would cancel the removal, and `replace` would remove a successor with the same name.
        findings.add_on_node(kinds::NODE_LEAVING, name, format!("{name} (replicas left: {})", node.replicas));
    } else if !node.running {
        findings.add_on_node(kinds::NODE_DOWN, name, name.to_owned());
    } else if node.being_drained {
        findings.add_on_node(kinds::NODE_DRAINED, name, name.to_owned());
    }
    if node.has_saved_messages {
        findings.add_on_node(kinds::SAVED_MESSAGES, name, name.to_owned());
    }
    if node.running && !node.partitions.is_empty() {
        let others = node.partitions.join(" and ");
        findings.add_on_node(kinds::PARTITION, name, format!("{name} cannot reach {others}"));
    }
}

fn check_resources(node: &Node, findings: &mut Findings) {
    let name = node.name.as_str();
    for issue in &node.troubles {
        findings.add_health_issue(name, &issue.kind, &issue.text);
    }
    if node.troubles.iter().any(|issue| issue.stops_publishers) {
        findings.add_on_node(kinds::PUBLISHERS_BLOCKED, name, name.to_owned());
    }
    // The statistics of a node that did not respond are 0, and pass both checks.
    if !node.disk_free_alarm && node.disk_free < node.disk_free_limit.saturating_mul(2) {
        findings.add_on_node(kinds::DISK_NEARLY_FULL, name, name.to_owned());
    }
    if (1..RECOMMENDED_FILE_LIMIT).contains(&node.fd_total) {
        findings.add_on_node(kinds::LOW_FILE_LIMIT, name, format!("{name} ({})", node.fd_total));
    }
}
