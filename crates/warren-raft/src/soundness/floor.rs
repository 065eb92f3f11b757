//! Works out, from the other replicas' logs, the most that a reverted replica can have promised.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use warren_types::{GroupId, NodeId};

use crate::replication::wire::{self, Malformed, Reader};
use crate::types::LogId;

/// An upper bound for the votes and acknowledgements that a reverted replica has forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Floor {
    pub(crate) term: u64,
    pub(crate) last: Option<LogId>,
    /// The node whose log ends at `last`.
    holder: NodeId,
}

impl Floor {
    /// Whether no leader will ever send the floor's last entry, because its replica has diverged since.
    pub(crate) fn is_unreachable(self, group: GroupId, reports: &BTreeMap<NodeId, NodeReport>) -> bool {
        reports.get(&self.holder).is_some_and(|report| report.diverged.contains(&group))
    }
}

/// The state of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaReport {
    pub(crate) term: u64,
    pub(crate) last: Option<LogId>,
    /// The voters: one set, two during joint consensus, or none if the replica is uninitialized or halted.
    pub(crate) voters: Vec<BTreeSet<u64>>,
}

/// The state of a node's replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeReport {
    pub(crate) is_reverted: bool,
    pub(crate) replicas: BTreeMap<GroupId, ReplicaReport>,
    /// The addresses of the node's directly connected peers.
    pub(crate) addresses: BTreeMap<NodeId, String>,
    /// The groups whose replicas have diverged.
    pub(crate) diverged: BTreeSet<GroupId>,
}

impl NodeReport {
    /// Returns the voters whose addresses this report includes.
    pub(crate) fn voter_addresses(&self) -> impl Iterator<Item = (&NodeId, &String)> {
        self.addresses.iter().filter(|(node, _)| {
            self.replicas.values().flat_map(|replica| &replica.voters).any(|voters| voters.contains(&node.0))
        })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = vec![u8::from(self.is_reverted)];
        wire::put_count(self.replicas.len(), &mut out);
        for (group, replica) in &self.replicas {
            out.extend_from_slice(&group.0.to_le_bytes());
            wire::put_u64(replica.term, &mut out);
            wire::put_maybe_log_id(replica.last.as_ref(), &mut out);
            wire::put_count(replica.voters.len(), &mut out);
            for voters in &replica.voters {
                wire::put_count(voters.len(), &mut out);
                voters.iter().for_each(|voter| wire::put_u64(*voter, &mut out));
            }
        }
        wire::put_count(self.addresses.len(), &mut out);
        for (node, address) in &self.addresses {
            wire::put_u64(node.0, &mut out);
            wire::put_bytes(address.as_bytes(), &mut out);
        }
        self.diverged.iter().for_each(|group| out.extend_from_slice(&group.0.to_le_bytes()));
        out.into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes, "report of replicas");
        let (is_reverted, mut replicas) = (reader.flag()?, BTreeMap::new());
        for _ in 0..reader.u32()? {
            let (group, term, last) = (GroupId(reader.u32()?), reader.u64()?, reader.maybe_log_id()?);
            let mut voters = Vec::new();
            for _ in 0..reader.u32()? {
                voters.push((0..reader.u32()?).map(|_| reader.u64()).collect::<Result<_, _>>()?);
            }
            replicas.insert(group, ReplicaReport { term, last, voters });
        }
        let mut addresses = BTreeMap::new();
        for _ in 0..reader.u32()? {
            addresses.insert(NodeId(reader.u64()?), reader.text()?);
        }
        // Release 0.4.0 neither sends nor reads the rest.
        let mut diverged = BTreeSet::new();
        while !reader.is_empty() {
            diverged.insert(GroupId(reader.u32()?));
        }
        Ok(Self { is_reverted, replicas, addresses, diverged })
    }
}

/// Returns a group's floor, or `None` if too few nodes have reported. `reports` includes this node's, and `nodes` is
/// the size of the cluster.
///
/// Every majority must include a node that has reported and was not reverted, because that node remembers what the
/// majority decided. If several nodes were reverted, all voters must report, and the longest log is the best there is.
///
/// A diverged replica never votes or leads again, and keeps its entries for the operator. The floor therefore ignores its
/// log. If that log is longer, the replica counts like a reverted one, because a missing voter may have the same entries.
pub(crate) fn of(group: GroupId, reports: &BTreeMap<NodeId, NodeReport>, nodes: usize) -> Option<Floor> {
    let replicas = || reports.iter().filter_map(|(node, report)| Some((*node, report.replicas.get(&group)?)));
    let has_diverged = |node| reports.get(&node).is_some_and(|report| report.diverged.contains(&group));
    let (holder, longest) = replicas()
        .filter(|(node, _)| !has_diverged(*node))
        .max_by_key(|(_, replica)| (replica.last, !replica.voters.is_empty()))?;
    let ignored: BTreeMap<_, _> = replicas().filter(|(_, replica)| replica.last > longest.last).collect();
    let is_reliable =
        |node| reports.get(&node).is_some_and(|report| !report.is_reverted) && !ignored.contains_key(&node);
    let is_known = |voters: &BTreeSet<u64>| {
        let unreliable = voters.iter().filter(|voter| !is_reliable(NodeId(**voter))).count();
        unreliable * 2 <= voters.len() || voters.iter().all(|voter| reports.contains_key(&NodeId(*voter)))
    };
    let newest = || ignored.values().copied().chain([longest]);
    let has_enough = newest().all(|replica| {
        if replica.voters.is_empty() { reports.len() >= nodes } else { replica.voters.iter().all(is_known) }
    });
    let is_voter = |node: NodeId| {
        newest().any(|replica| {
            replica.voters.is_empty() || replica.voters.iter().any(|set| set.contains(&node.0))
        })
    };
    let voters = replicas().filter(|(node, _)| is_voter(*node)).map(|(_, replica)| replica);
    let term = voters.chain(newest()).map(|replica| replica.term).max()?;
    has_enough.then_some(Floor { term, last: longest.last, holder })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    const GROUP: GroupId = GroupId(1);

    fn report(is_reverted: bool, term: u64, index: u64, voters: &[&[u64]]) -> NodeReport {
        let voters = voters.iter().map(|voters| voters.iter().copied().collect()).collect();
        let replica = ReplicaReport { term, last: Some(log_id(1, index)), voters };
        NodeReport { is_reverted, replicas: BTreeMap::from([(GROUP, replica)]), ..NodeReport::default() }
    }

    fn diverged(report: NodeReport) -> NodeReport {
        NodeReport { diverged: BTreeSet::from([GROUP]), ..report }
    }

    fn by_node(reports: &[NodeReport]) -> BTreeMap<NodeId, NodeReport> {
        (1..).map(NodeId).zip(reports.iter().cloned()).collect()
    }

    fn floor(reports: &[NodeReport]) -> Option<(u64, u64)> {
        of(GROUP, &by_node(reports), 5).map(|floor| (floor.term, floor.last.unwrap().index))
    }

    #[test]
    fn a_diverged_replica_adds_its_term_but_not_its_log() {
        let of_three = |is_reverted, term, index| report(is_reverted, term, index, &[&[1, 2, 3]]);
        let (own, sound, longest) = (of_three(true, 1, 5), of_three(false, 2, 7), of_three(false, 4, 9));
        let before = by_node(&[own.clone(), sound.clone(), longest.clone()]);
        let after = [own.clone(), sound, diverged(longest.clone())];
        assert_eq!(floor(&after), Some((4, 7)));
        assert_eq!(floor(&[own, diverged(longest)]), None);
        let first = of(GROUP, &before, 3).unwrap();
        assert!(!first.is_unreachable(GROUP, &before) && first.is_unreachable(GROUP, &by_node(&after)));
    }

    #[test]
    fn a_missing_voter_may_have_the_entries_of_a_diverged_replica() {
        let of_five = |is_reverted, index| report(is_reverted, 1, index, &[&[1, 2, 3, 4, 5]]);
        let with = |last| floor(&[of_five(true, 5), of_five(false, 7), of_five(false, 7), diverged(last)]);
        assert_eq!(with(of_five(false, 9)), None);
        assert_eq!(with(of_five(false, 6)), Some((1, 7)), "the floor covers its log");
        let of_three = |is_reverted| report(is_reverted, 1, 5, &[&[1, 2, 3]]);
        let moved = diverged(report(false, 1, 9, &[&[1, 3, 4]]));
        assert_eq!(floor(&[of_three(true), of_three(false), moved]), None);
    }

    #[test]
    fn every_majority_needs_a_node_that_remembers() {
        let of_three = |is_reverted, term, index| report(is_reverted, term, index, &[&[1, 2, 3]]);
        assert_eq!(floor(&[of_three(true, 1, 5), of_three(false, 1, 7)]), None);
        assert_eq!(
            floor(&[of_three(true, 1, 5), of_three(false, 4, 7), of_three(false, 2, 9)]),
            Some((4, 9))
        );
        let of_five = |is_reverted| report(is_reverted, 1, 5, &[&[1, 2, 3, 4, 5]]);
        assert_eq!(floor(&[true, false, false].map(of_five)), None);
        assert_eq!(floor(&[true, false, false, false].map(of_five)), Some((1, 5)));
        assert_eq!(floor(&[true, true, false, false].map(of_five)), None);
        assert_eq!(floor(&[true; 5].map(of_five)), Some((1, 5)), "all disks were reverted");
    }

    #[test]
    fn the_longest_log_names_the_voters() {
        let outdated = report(true, 1, 5, &[&[1]]);
        assert_eq!(floor(&[outdated.clone(), report(false, 1, 9, &[&[1, 2], &[1, 2, 3]])]), None);
        assert_eq!(floor(&[outdated, report(false, 1, 9, &[&[1, 2]])]), Some((1, 9)));
        assert_eq!(floor(&[report(true, 0, 0, &[])]), None, "a node that is down may have initialized it");
    }

    #[test]
    fn a_report_round_trips() {
        let addresses = BTreeMap::from([(NodeId(3), "voter".to_owned()), (NodeId(4), "other".to_owned())]);
        let report = NodeReport { addresses, ..report(true, 3, 4, &[&[1, 2], &[2, 3]]) };
        assert_eq!(report.voter_addresses().map(|(node, _)| node.0).collect::<Vec<_>>(), [3]);
        let bytes = report.encode();
        assert_eq!(NodeReport::decode(bytes.clone()), Ok(report.clone()));
        let report = diverged(report);
        assert!(report.encode().starts_with(&bytes), "the previous release reads only this part");
        assert_eq!(NodeReport::decode(report.encode()), Ok(report));
        assert!((2..bytes.len()).all(|end| NodeReport::decode(bytes.slice(..end)).is_err()));
    }
}
