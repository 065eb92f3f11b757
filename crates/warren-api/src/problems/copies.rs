//! The rules for repairs and for the numbers of copies.

use warren_types::dates::format_time;

use super::findings::Findings;
use super::kinds;
use super::standby::format_millis;

/// What a shard lacks for another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// Every active, sound node has one.
    Nodes,
    /// The other nodes' disks would be too full.
    Space,
    /// The other nodes do not report their disks.
    Reports,
}

/// A reason why shards do not have the copies that an operator expects. Nodes are given by name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum CopyProblem {
    /// An unreachable node's replicas are rebuilt after the remaining time.
    Delay { node: String, replicas: usize, remaining_ms: u64 },
    /// Nothing is repaired, because too many of the nodes that hold replicas are missing.
    MissingNodes { missing: Vec<String>, holders: usize },
    /// Nothing is repaired, because this zone is missing.
    MissingZone(String),
    /// No node can take these replicas of a node.
    Stranded { node: String, replicas: usize, shortage: Shortage },
    /// A shard has fewer replicas than the cluster wants, or than the described queue.
    TooFew { shard: u32, replicas: usize, wanted: u32, queue: Option<String>, shortage: Shortage },
    /// The described queue has asked for more copies than the cluster's number since before the upgrade.
    Unapproved { queue: String, copies: u32, cluster: u32 },
    /// A node's `replication_factor` is not the cluster's number.
    Setting { node: String, setting: u32, cluster: u32 },
}

impl Shortage {
    /// Describes the shortage in a clause.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Reports => "the other nodes do not report their disk space in time",
            Self::Nodes => "no other node is running, sound and active",
            Self::Space => {
                "the other nodes have too little disk space, as a replica must leave a disk below 80% full"
            }
        }
    }
}

impl CopyProblem {
    /// Whether the problem concerns a repair, as opposed to a number of copies.
    #[must_use]
    pub fn is_about_repair(&self) -> bool {
        !matches!(self, Self::TooFew { .. } | Self::Unapproved { .. } | Self::Setting { .. })
    }

    /// Adds the problem to `findings`. `now_ms` is the Unix time.
    pub fn check(&self, now_ms: u64, findings: &mut Findings) {
        match self {
            Self::Delay { node, replicas, remaining_ms: 0 } => {
                findings.add_on_node(
                    kinds::REPAIR_WAITING,
                    node,
                    format!("{replicas} of {node} wait for their turn"),
                );
            }
            Self::Delay { node, replicas, remaining_ms } => {
                let (time, remaining) =
                    (format_time(now_ms.saturating_add(*remaining_ms)), format_millis(*remaining_ms));
                let subject = format!("{replicas} of {node} wait until {time} (in {remaining})");
                findings.add_on_node(kinds::REPAIR_WAITING, node, subject);
            }
            Self::MissingNodes { missing, holders } => {
                let (count, names) = (missing.len(), missing.join(", "));
                let subject =
                    format!("{count} of the {holders} nodes that hold replicas are missing ({names})");
                findings.add(kinds::REPAIR_HELD, subject);
            }
            Self::MissingZone(zone) => {
                findings.add(kinds::REPAIR_HELD, format!("all of zone {zone} is missing"))
            }
            Self::Stranded { node, replicas, shortage } => {
                let subject = format!("{replicas} of {node}, because {}", shortage.as_str());
                findings.add_on_node(kinds::REPAIR_BLOCKED, node, subject);
            }
            Self::TooFew { shard, replicas, wanted, queue, shortage } => {
                let requester =
                    queue.as_ref().map(|queue| format!(" that {queue} asks for")).unwrap_or_default();
                let subject = format!(
                    "shard {shard} has {replicas} of the {wanted}{requester} ({})",
                    shortage.as_str()
                );
                findings.add(kinds::UNMET_REPLICA_REQUEST, subject);
            }
            Self::Unapproved { queue, copies, cluster } => {
                let remedy = format!(
                    "Review the plan with `warren shards replicas {cluster} --dry-run`, and accept it with `warren shards \
                     replicas {cluster}`"
                );
                let subject = format!("{copies} for {queue}");
                findings.add_with_remedy(kinds::UNAPPROVED_REPLICA_REQUESTS, None, subject, &remedy);
            }
            Self::Setting { node, setting, cluster } => {
                let subject =
                    format!("{node} has replication_factor = {setting}, but the cluster keeps {cluster}");
                findings.add_on_node(kinds::REPLICATION_FACTOR_DIFFERS, node, subject);
            }
        }
    }
}
