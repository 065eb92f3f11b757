//! The lease under which a node routes messages with its own copy of the catalogue. Pure.
//!
//! Each linearizable read grants a lease, because the copy then has every earlier change. A change is therefore in
//! effect everywhere once each node has applied it or its lease has ended. The holder counts from before its request,
//! and the leader from its arrival, so clocks need not agree.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use warren_types::{LogIndex, NodeId, Term};

/// The length of a lease. It outlasts the election of a metadata leader, so that publishers do not notice one.
/// New bindings wait this long for a node that has gone silent.
pub(crate) const CATALOGUE_LEASE: Duration = Duration::from_secs(4);
/// The interval at which a node with clients renews its lease.
pub const CATALOGUE_RENEWAL: Duration = Duration::from_millis(500);

/// This node's lease.
#[derive(Debug, Default)]
pub(crate) struct HeldLease {
    end: Option<Instant>,
    granted_at: LogIndex,
}

impl HeldLease {
    /// Records the leader's response. The lease begins only when this node has applied `index`.
    pub(crate) fn on_granted(&mut self, index: LogIndex) {
        self.granted_at = index;
    }

    pub(crate) fn on_applied(&mut self, requested: Instant) {
        self.end = self.end.max(Some(requested + CATALOGUE_LEASE));
    }

    pub(crate) fn is_valid(&self, now: Instant) -> bool {
        self.end.is_some_and(|end| now < end)
    }

    /// Whether a read that started at `time` or later has succeeded.
    pub(crate) fn was_renewed_since(&self, time: Instant) -> bool {
        self.end.is_some_and(|end| end >= time + CATALOGUE_LEASE)
    }

    /// Whether a renewal is useful. A node that has stalled cannot use one, but new bindings would wait for it.
    pub(crate) fn should_renew(&self, applied: LogIndex) -> bool {
        applied >= self.granted_at
    }
}

/// The leases that the metadata leader has granted.
#[derive(Debug, Default)]
pub(crate) struct Grants {
    /// This node's latest term as leader, and a time after its election.
    leading: Option<(Term, Instant)>,
    requested: BTreeMap<NodeId, Instant>,
}

impl Grants {
    /// Records that this node leads, and returns since when. Earlier leaders may have granted any lease until then.
    pub(crate) fn on_leading(&mut self, term: Term, now: Instant) -> Instant {
        self.leading.take_if(|(known, _)| *known != term);
        self.leading.get_or_insert((term, now)).1
    }

    /// Records a request, before it is served.
    pub(crate) fn on_request(&mut self, node: NodeId, now: Instant) {
        self.requested.insert(node, now);
    }

    /// Returns how long the leases that `node` has been granted so far may still last.
    pub(crate) fn remaining(&mut self, node: NodeId, term: Term, now: Instant) -> Duration {
        let elected = self.on_leading(term, now);
        let granted = self.requested.get(&node).map_or(elected, |at| elected.max(*at));
        (granted + CATALOGUE_LEASE).saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_has_not_applied_its_grant_neither_routes_nor_renews() {
        let (mut lease, start) = (HeldLease::default(), Instant::now());
        lease.on_granted(LogIndex(5));
        assert!(!lease.is_valid(start) && !lease.should_renew(LogIndex(4)));
        lease.on_applied(start);
        assert!(lease.is_valid(start) && lease.should_renew(LogIndex(5)));
        assert!(!lease.is_valid(start + CATALOGUE_LEASE));
    }

    #[test]
    fn a_lease_ends_unless_it_is_renewed_or_another_leader_may_have_renewed_it() {
        let (mut grants, start, second) = (Grants::default(), Instant::now(), Duration::from_secs(1));
        grants.on_leading(Term(1), start);
        grants.on_request(NodeId(1), start + second);
        let now = start + CATALOGUE_LEASE;
        assert_eq!(grants.remaining(NodeId(1), Term(1), now), second);
        assert_eq!(grants.remaining(NodeId(2), Term(1), now), Duration::ZERO);
        assert_eq!(grants.remaining(NodeId(2), Term(3), now), CATALOGUE_LEASE);
    }
}
