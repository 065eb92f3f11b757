//! Collects each Raft group's voters, size, load and replica move from the nodes that have its replicas.
//!
//! The catalogue records where a shard's replicas should be. During a move, only the replicas know who votes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use warren_api::calls::{GetReplicaReports, ReplicaReport};
use warren_catalogue::{Catalogue, Duty};
use warren_raft::{GroupRole, blocking};
use warren_types::{NodeId, QueueHost, ShardId};

use super::Operator;
use super::admin::{MoveInfo, ShardDetails, ShardInfo};
use crate::context::Broker;
use crate::limits::troubles::conditions_of;

/// How long a report waits for the replicas' sizes, which a stalled disk can block.
const SIZE_TIMEOUT: Duration = Duration::from_millis(500);
/// A move's progress is an estimate, so it stays below 100% until the new replica votes.
const PROGRESS_PERCENT_MAX: u64 = 99;

/// The details of each group, by shard. The metadata group's key is `None`.
type DetailsByShard = BTreeMap<Option<ShardId>, ShardDetails>;

impl Operator {
    /// Returns the details of these groups, from all nodes that respond.
    pub fn shard_details<'a>(&'a self, groups: &'a [ShardInfo]) -> BoxFuture<'a, DetailsByShard> {
        Box::pin(async move {
            combine(&self.broker, groups, &self.call_all(GetReplicaReports { with_sizes: true }).await)
        })
    }

    /// Like [`Self::shard_details`], but without sizes. It queries other nodes only while a shard is not settled.
    pub fn shard_voters<'a>(&'a self, groups: &'a [ShardInfo]) -> BoxFuture<'a, DetailsByShard> {
        Box::pin(async move {
            let reports = match groups.iter().all(|group| group.settled) {
                true => Vec::new(),
                false => self.call_all(GetReplicaReports { with_sizes: false }).await,
            };
            combine(&self.broker, groups, &reports)
        })
    }

    /// Like [`Self::shard_details`], but queries no other node. It omits the groups whose voters this node cannot know.
    pub fn local_shard_details<'a>(&'a self, groups: &'a [ShardInfo]) -> BoxFuture<'a, DetailsByShard> {
        Box::pin(async move {
            let reports = local_reports(&self.broker, &GetReplicaReports { with_sizes: true }).await;
            let mut details = combine(&self.broker, groups, &[(self.broker.node(), reports)]);
            details.retain(|_, details| details.are_voters_known);
            details
        })
    }
}

/// Describes this node's replicas of shards.
pub(super) async fn local_reports(broker: &Broker, request: &GetReplicaReports) -> Vec<ReplicaReport> {
    let statuses = broker.raft().groups_status().into_iter();
    let statuses = Vec::from_iter(statuses.filter_map(|status| Some((status.group.shard()?, status))));
    let shards = Vec::from_iter(statuses.iter().map(|(shard, _)| *shard));
    let sizes = if request.with_sizes { sizes(broker, shards).await } else { None }.unwrap_or_default();
    let reports = statuses.into_iter().map(|(shard, status)| ReplicaReport {
        shard: shard.0,
        is_leader: status.role == GroupRole::Leader,
        term: status.term.0,
        last_log: status.last_log.0,
        voters: status.members,
        bytes: sizes.get(&shard).copied(),
        snapshot_bytes: status.snapshot_bytes,
        load: broker.hosts.get(QueueHost::Shard(shard)).map(|host| host.throughput.rate()),
    });
    reports.collect()
}

async fn sizes(broker: &Broker, shards: Vec<ShardId>) -> Option<HashMap<ShardId, u64>> {
    let store = broker.raft().store().clone();
    let measure = async {
        let turn = Arc::clone(&broker.shard_size_reads).lock_owned().await;
        blocking(move || {
            let _turn = turn;
            shards.into_iter().map(|shard| (shard, store.shard_bytes(shard))).collect()
        })
        .await
    };
    tokio::time::timeout(SIZE_TIMEOUT, measure).await.ok()?.ok()
}

/// Returns the number of copies that a shard should have, as far as there are nodes.
fn wanted_copies(catalogue: &Catalogue, shard: ShardId) -> usize {
    let copies = catalogue.shard_copies(shard);
    catalogue.nodes().filter(|node| node.duty != Duty::Leaving).take(copies as usize).count()
}

fn combine(
    broker: &Broker,
    groups: &[ShardInfo],
    reports: &[(NodeId, Vec<ReplicaReport>)],
) -> DetailsByShard {
    let mut by_shard: HashMap<ShardId, Vec<(NodeId, &ReplicaReport)>> = HashMap::new();
    for (node, reports) in reports {
        reports
            .iter()
            .for_each(|report| by_shard.entry(ShardId(report.shard)).or_default().push((*node, report)));
    }
    let nodes = Vec::from_iter(broker.catalogue().read().nodes().map(|node| node.id));
    let is_sound = |node: &NodeId| {
        broker.is_reachable(*node)
            && conditions_of(broker, &broker.alarms, *node).of_running_replicas().is_sound()
    };
    let sound_nodes = BTreeSet::from_iter(nodes.iter().copied().filter(is_sound));
    let describe = |group: &ShardInfo| {
        let mut details = match group.shard {
            Some(shard) => ShardDetails {
                wanted_copies: wanted_copies(&broker.catalogue().read(), shard),
                ..from_reports(group, by_shard.get(&shard).map_or(&[], Vec::as_slice))
            },
            None => {
                let voters = nodes.iter().copied().filter(|node| broker.raft().votes_in_metadata(*node));
                let voters = Vec::from_iter(voters);
                let (wanted_copies, are_voters_known) = (voters.len(), !voters.is_empty());
                ShardDetails { voters, are_voters_known, wanted_copies, ..ShardDetails::default() }
            }
        };
        let voters = details.voters.iter().copied();
        details.unsound =
            voters.filter(|node| !sound_nodes.contains(node) || group.halted.contains(node)).collect();
        (group.shard, details)
    };
    groups.iter().map(describe).collect()
}

/// Returns the details of a shard that its replicas' reports determine.
fn from_reports(group: &ShardInfo, reports: &[(NodeId, &ReplicaReport)]) -> ShardDetails {
    let report_of =
        |node: NodeId| reports.iter().find(|(other, _)| *other == node).map(|(_, report)| *report);
    // A new replica knows no voters until it has received the log or a snapshot.
    let informed = reports.iter().map(|(_, report)| *report).filter(|report| !report.voters.is_empty());
    let newest = informed.max_by_key(|report| (report.is_leader.then_some(report.term), report.last_log));
    let voters = newest.filter(|_| !group.settled).map_or(&group.members, |report| &report.voters).clone();
    let of_leader = group.leader.and_then(report_of);
    let largest = || voters.iter().filter_map(|node| report_of(*node)?.bytes).max();
    let bytes = of_leader.and_then(|report| report.bytes).or_else(largest);
    let missing_in = |nodes: &[NodeId], others: &[NodeId]| {
        Vec::from_iter(nodes.iter().copied().filter(|node| !others.contains(node)))
    };
    let (from, to) = (missing_in(&voters, &group.members), missing_in(&group.members, &voters));
    let percent_on = |node: &NodeId| {
        let report = report_of(*node)?;
        let copied = report.bytes?.max(report.snapshot_bytes);
        Some((copied.saturating_mul(100) / bytes?.max(1)).min(PROGRESS_PERCENT_MAX))
    };
    // The slowest target decides, and `None` is less than every number.
    let progress_percent = to.iter().map(percent_on).min().flatten();
    let is_moving = !from.is_empty() || !to.is_empty();
    ShardDetails {
        are_voters_known: group.settled || newest.is_some(),
        bytes,
        load: of_leader.and_then(|report| report.load),
        replica_move: is_moving.then_some(MoveInfo { from, to, progress_percent }),
        voters,
        ..ShardDetails::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(nodes: &[u64]) -> Vec<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    /// A shard that node 1 leads, and whose replica on node 3 is to move to node 4.
    fn moving() -> ShardInfo {
        ShardInfo {
            shard: Some(ShardId(1)),
            leader: Some(NodeId(1)),
            members: ids(&[1, 2, 4]),
            halted: Vec::new(),
            preferred: None,
            term: 0,
            last_log: None,
            applied: None,
            committed: None,
            purged: None,
            settled: false,
            lag: Vec::new(),
        }
    }

    fn report(voters: &[u64], last_log: u64, bytes: u64) -> ReplicaReport {
        ReplicaReport { voters: ids(voters), last_log, bytes: Some(bytes), ..ReplicaReport::default() }
    }

    #[test]
    fn a_new_replica_is_no_voter_until_the_group_reports_it() {
        let leader = ReplicaReport { is_leader: true, load: Some(7), ..report(&[1, 2, 3], 9, 1000) };
        let progress = |target: Option<&ReplicaReport>| {
            let reports = [(NodeId(1), &leader)].into_iter().chain(target.map(|report| (NodeId(4), report)));
            let details = from_reports(&moving(), &Vec::from_iter(reports));
            assert_eq!((details.voters, details.bytes, details.load), (ids(&[1, 2, 3]), Some(1000), Some(7)));
            let replica_move = details.replica_move.unwrap();
            assert_eq!((replica_move.from, replica_move.to), (ids(&[3]), ids(&[4])));
            replica_move.progress_percent
        };
        assert_eq!(progress(None), None);
        assert_eq!(progress(Some(&ReplicaReport { snapshot_bytes: 250, ..report(&[], 0, 0) })), Some(25));
        assert_eq!(progress(Some(&report(&[1], 4, 600))), Some(60), "the log replays an old membership");
        assert_eq!(progress(Some(&report(&[1, 2, 3], 9, 1100))), Some(99));
    }

    #[test]
    fn without_a_leader_the_longest_log_names_the_voters() {
        let (behind, ahead) = (report(&[1, 2, 3], 5, 10), report(&[1, 2, 4], 8, 20));
        let group = ShardInfo { leader: None, ..moving() };
        let details = from_reports(&group, &[(NodeId(3), &behind), (NodeId(2), &ahead)]);
        assert_eq!((details.voters, details.bytes, details.load), (ids(&[1, 2, 4]), Some(20), None));
        assert!(details.are_voters_known && details.replica_move.is_none());
        assert!(!from_reports(&group, &[]).are_voters_known);
    }
}
