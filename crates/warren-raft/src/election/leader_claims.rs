//! Leadership claims, with which each group's leader announces its term and its voters.
//!
//! The claim with the higher term wins, so claims may be duplicated, delayed or reordered. A wrong claim is
//! harmless, because a node that is not the leader rejects the requests that it receives.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use parking_lot::Mutex;
use warren_rpc::PeerStatus;
use warren_types::{Generation, GroupId, NodeId, ShardId, Term, fnv};

use crate::replication::wire::{Malformed, Reader};

const VERSION: u8 = 1;
/// The digest used while a membership change is in progress.
pub(crate) const UNSETTLED: u32 = 0;
/// A sentinel claim announcing that a node is shutting down and should not become a leader. No group has this
/// id.
pub(crate) const STOPPING: Claim = Claim { group: GroupId(u32::MAX), term: Term(0), members: UNSETTLED };
/// A sentinel claim that accompanies [`STOPPING`] while a node is in maintenance mode.
pub(crate) const MAINTENANCE: Claim = Claim { group: GroupId(u32::MAX - 1), ..STOPPING };

/// A sentinel claim announcing that a node has saved messages of transient queues, or may be about to.
pub(crate) const SAVED_MESSAGES: Claim = Claim { group: GroupId(u32::MAX - 4), ..STOPPING };

/// Returns the sentinel claim with which a node announces that its replica of a group has halted.
pub(crate) const fn halted(group: GroupId) -> Claim {
    Claim { group: GroupId(u32::MAX - 2), members: group.0, ..STOPPING }
}

/// Returns the sentinel claim with which a node announces that it still has a replica from before a shard's recovery.
pub(crate) const fn outdated(group: GroupId) -> Claim {
    Claim { group: GroupId(u32::MAX - 5), members: group.0, ..STOPPING }
}

/// Returns the sentinel claim with which a run of a node announces that it will serve no client and no queue again.
pub(crate) const fn exiting(incarnation: u64) -> Claim {
    Claim { group: GroupId(u32::MAX - 3), term: Term(incarnation), ..STOPPING }
}

/// A node's announcement that it is the leader of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) group: GroupId,
    pub(crate) term: Term,
    /// A digest of the group's voters, if no membership change is in progress.
    pub(crate) members: u32,
}

pub(crate) fn encode(claims: &[Claim]) -> Bytes {
    let mut out = Vec::with_capacity(1 + claims.len() * 16);
    out.push(VERSION);
    for claim in claims {
        out.extend_from_slice(&claim.group.0.to_le_bytes());
        out.extend_from_slice(&claim.term.0.to_le_bytes());
        out.extend_from_slice(&claim.members.to_le_bytes());
    }
    out.into()
}

pub(crate) fn decode(bytes: Bytes) -> Result<Vec<Claim>, Malformed> {
    let count = bytes.len().saturating_sub(1) / 16;
    let mut reader = Reader::new(bytes, "gossip");
    if reader.u8()? != VERSION {
        return Err(Malformed("version of gossip"));
    }
    let mut claims = Vec::with_capacity(count);
    for _ in 0..count {
        claims.push(Claim {
            group: GroupId(reader.u32()?),
            term: Term(reader.u64()?),
            members: reader.u32()?,
        });
    }
    reader.end()?;
    Ok(claims)
}

/// Hashes a set of voters. The result is never [`UNSETTLED`].
pub(crate) fn digest(members: impl IntoIterator<Item = NodeId>) -> u32 {
    let members: BTreeSet<NodeId> = members.into_iter().collect();
    fnv::hash32(members.iter().flat_map(|node| node.0.to_le_bytes())).max(UNSETTLED + 1)
}

/// The latest claim for each group.
#[derive(Default)]
pub(crate) struct LeaderClaims(pub(crate) Mutex<BTreeMap<GroupId, (NodeId, Claim)>>);

impl LeaderClaims {
    /// Whether a shard has a leader whose voters are exactly these, with no membership change in progress.
    pub(crate) fn is_settled(&self, shard: ShardId, members: &[NodeId]) -> bool {
        let wanted = digest(members.iter().copied());
        self.0.lock().get(&GroupId::from(shard)).is_some_and(|(_, claim)| claim.members == wanted)
    }

    /// Returns the most recent known leader of a group, given the `leader` and `term` that the local replica
    /// reports.
    ///
    /// A claim from a later term takes precedence, because a replica that has been removed from its group
    /// learns of no new leader while it waits to be stopped. Claims are ignored for the metadata group: every
    /// node has a replica of it, and a node that is not a member yet should not send requests to it.
    pub(crate) fn newest(
        &self,
        group: GroupId,
        leader: Option<NodeId>,
        term: Term,
    ) -> Option<(NodeId, Term)> {
        let own = leader.map(|leader| (leader, term));
        if group == GroupId::METADATA {
            return own;
        }
        let claimed = self.0.lock().get(&group).map(|(leader, claim)| (*leader, claim.term));
        let is_newer = |claimed: Term| claimed > term || (claimed == term && own.is_none());
        claimed.filter(|(_, claimed)| is_newer(*claimed)).or(own)
    }

    /// The last node that claimed to lead the group.
    pub(crate) fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.0.lock().get(&group).map(|(leader, _)| *leader)
    }

    /// Like [`Self::leader`], but ignores a claim from before `generation`.
    pub(crate) fn leader_since(&self, group: GroupId, generation: Generation) -> Option<NodeId> {
        let claims = self.0.lock();
        claims
            .get(&group)
            .filter(|(_, claim)| Generation::of(claim.term) >= generation)
            .map(|(leader, _)| *leader)
    }

    pub(crate) fn take(&self, from: NodeId, claims: &[Claim]) {
        let mut known = self.0.lock();
        for claim in claims {
            let held = known.entry(claim.group).or_insert((from, *claim));
            if claim.term >= held.1.term {
                *held = (from, *claim);
            }
        }
    }
}

/// Whether a peer claims to lead the metadata group.
pub(crate) fn leads_metadata(peer: &PeerStatus) -> bool {
    let is_leader = |claims: Vec<Claim>| claims.iter().any(|claim| claim.group == GroupId::METADATA);
    decode(peer.gossip.clone()).is_ok_and(is_leader)
}

/// Returns the groups whose replicas a peer has announced as halted.
pub(crate) fn halted_groups(peer: &PeerStatus) -> BTreeSet<GroupId> {
    announced_groups(peer, halted)
}

/// Returns the groups for which a peer has sent a sentinel claim.
pub(crate) fn announced_groups(peer: &PeerStatus, sentinel: fn(GroupId) -> Claim) -> BTreeSet<GroupId> {
    let claims = decode(peer.gossip.clone()).unwrap_or_default().into_iter();
    claims
        .filter(|claim| *claim == sentinel(GroupId(claim.members)))
        .map(|claim| GroupId(claim.members))
        .collect()
}

/// Whether a peer has announced that it is in maintenance mode.
pub(crate) fn is_in_maintenance(peer: &PeerStatus) -> bool {
    decode(peer.gossip.clone()).is_ok_and(|claims| claims.contains(&MAINTENANCE))
}

/// Whether a peer has announced that it is shutting down, or preparing for that in maintenance mode.
pub(crate) fn is_stopping(peer: &PeerStatus) -> bool {
    decode(peer.gossip.clone()).is_ok_and(|claims| claims.contains(&STOPPING))
}

/// Whether the last run of a peer that this node has seen has announced its exit, and has disconnected. Nothing else
/// proves that a process has ended. A later run may have started since.
pub(crate) fn has_exited(peer: &PeerStatus) -> bool {
    !peer.is_connected()
        && decode(peer.gossip.clone()).is_ok_and(|claims| claims.contains(&exiting(peer.incarnation)))
}

/// Whether a peer's last gossip had [`SAVED_MESSAGES`], or `None` if it has sent none.
pub(crate) fn has_saved_messages(peer: &PeerStatus) -> Option<bool> {
    decode(peer.gossip.clone()).ok().map(|claims| claims.contains(&SAVED_MESSAGES))
}

#[cfg(test)]
mod tests {
    use warren_rpc::Suspicion;

    use super::*;

    fn claim(group: u32, term: u64, members: u32) -> Claim {
        Claim { group: GroupId(group), term: Term(term), members }
    }

    #[test]
    fn claims_round_trip_and_a_partial_claim_is_rejected() {
        for claims in [vec![], vec![claim(0, 7, 9), claim(3, u64::MAX, 0)]] {
            let bytes = encode(&claims);
            assert_eq!(decode(bytes.clone()), Ok(claims));
            let mut longer = bytes.to_vec();
            longer.push(1);
            assert!(decode(longer.into()).is_err());
        }
        assert!(decode(Bytes::from_static(b"\x02")).is_err());
    }

    #[test]
    fn the_claim_with_the_higher_term_wins_in_any_order() {
        let (one, two) = (NodeId(1), NodeId(2));
        let settled = digest([one, two]);
        for order in [[0, 1], [1, 0]] {
            let claims = LeaderClaims::default();
            for step in order {
                match step {
                    0 => claims.take(one, &[claim(1, 4, digest([one]))]),
                    _ => claims.take(two, &[claim(1, 5, settled)]),
                }
            }
            assert_eq!(claims.leader(GroupId(1)), Some(two));
            assert!(claims.is_settled(ShardId(1), &[two, one]));
            assert!(!claims.is_settled(ShardId(1), &[one]));
        }
    }

    #[test]
    fn a_claim_from_a_later_term_overrides_the_local_replica() {
        let (old, new, shard) = (NodeId(1), NodeId(2), GroupId(1));
        let claims = LeaderClaims::default();
        let newest = |leader, term| claims.newest(shard, leader, Term(term));
        assert_eq!(newest(Some(old), 4), Some((old, Term(4))));
        claims.take(new, &[claim(1, 5, UNSETTLED), claim(0, 5, UNSETTLED)]);
        assert_eq!(newest(Some(old), 4), Some((new, Term(5))));
        assert_eq!(
            newest(None, 5),
            Some((new, Term(5))),
            "the replica has voted but does not know the result"
        );
        assert_eq!(newest(Some(old), 6), Some((old, Term(6))), "the replica's term is newer");
        assert_eq!(newest(None, 6), None, "an election");
        assert_eq!(
            claims.newest(GroupId::METADATA, None, Term(0)),
            None,
            "claims never apply to the metadata group"
        );
    }

    #[test]
    fn a_stopping_node_announces_it_with_its_claims() {
        let peer = |claims: &[Claim]| PeerStatus {
            state: warren_rpc::PeerState::Connected,
            since: std::time::Instant::now(),
            address: String::new(),
            name: String::new(),
            incarnation: 1,
            gossip: encode(claims),
            sees: Vec::new(),
            relay: None,
            is_late: false,
            reports_late: Vec::new(),
            suspicion: Suspicion::None,
            suspicions: Vec::new(),
            alarms: 0,
        };
        assert!(is_stopping(&peer(&[claim(1, 4, 9), STOPPING])));
        assert!(!is_stopping(&peer(&[claim(1, 4, 9)])));
        assert!(!is_stopping(&PeerStatus { gossip: Bytes::new(), ..peer(&[]) }));
    }

    #[test]
    fn an_unsettled_digest_matches_no_membership() {
        let claims = LeaderClaims::default();
        claims.take(NodeId(1), &[claim(1, 4, UNSETTLED)]);
        assert!(!claims.is_settled(ShardId(1), &[]));
        assert!(!claims.is_settled(ShardId(1), &[NodeId(1)]));
    }
}
