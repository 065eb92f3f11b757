//! A follower's view of its leader's lease.

use std::time::{Duration, Instant};

use crate::types::Vote;

/// Tracks when a follower last heard from its leader, and whether the leader's lease was revoked or released.
#[derive(Debug, Default)]
pub(crate) struct LeaderLease {
    /// When a message from a leader was last accepted.
    last_contact: Option<Instant>,
    /// The vote of the leader that this node suspected of having failed, and the time at which it revoked
    /// that leader's lease.
    suspected: Option<(Vote, Instant)>,
    /// The vote of the last leader that released its own lease.
    released: Option<Vote>,
}

impl LeaderLease {
    /// Records an accepted message from a leader.
    pub(crate) fn on_leader_message(&mut self, now: Instant) {
        self.last_contact = Some(now);
    }

    /// Records that this node revoked the lease of the leader with this vote.
    pub(crate) fn suspect(&mut self, vote: Vote, now: Instant) {
        self.suspected = Some((vote, now));
    }

    /// Records that the leader with this vote has released its own lease.
    pub(crate) fn release(&mut self, vote: Vote) {
        self.suspected = None;
        self.released = Some(vote);
    }

    /// Whether the leader with this vote has released its lease.
    pub(crate) fn is_released(&self, vote: Vote) -> bool {
        self.released == Some(vote)
    }

    /// Whether a message from a leader was accepted within the last `within`.
    pub(crate) fn is_recent(&self, now: Instant, within: Duration) -> bool {
        self.last_contact.is_some_and(|last_contact| now.saturating_duration_since(last_contact) < within)
    }

    /// Whether the leader with this vote was wrongly suspected. That is the case if a message from it arrived
    /// after the suspicion and less than `lease` ago.
    pub(crate) fn is_suspicion_false(&self, vote: Vote, now: Instant, lease: Duration) -> bool {
        let since = self.suspected.filter(|(suspected, _)| *suspected == vote).map(|(_, since)| since);
        since.is_some_and(|since| self.last_contact > Some(since)) && self.is_recent(now, lease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(1400);

    fn vote(term: u64) -> Vote {
        Vote::new_committed(term, 1)
    }

    #[test]
    fn a_falsely_suspected_leader_is_kept_while_its_heartbeats_arrive() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let mut lease = LeaderLease::default();
        lease.on_leader_message(at(0));
        assert!(!lease.is_suspicion_false(vote(1), at(1), LEASE), "openraft tracks an ordinary lease");
        lease.suspect(vote(1), at(1600));
        assert!(!lease.is_suspicion_false(vote(1), at(1601), LEASE));
        lease.on_leader_message(at(1700));
        assert!(lease.is_suspicion_false(vote(1), at(1701), LEASE));
        assert!(!lease.is_suspicion_false(vote(2), at(1701), LEASE), "another leader has a lease of its own");
        assert!(!lease.is_suspicion_false(vote(1), at(3100), LEASE), "silent for a lease");
    }

    #[test]
    fn released_lease_is_not_renewed() {
        let began = Instant::now();
        let mut lease = LeaderLease::default();
        lease.suspect(vote(1), began);
        lease.on_leader_message(began + Duration::from_millis(1));
        lease.release(vote(1));
        assert!(lease.is_released(vote(1)) && !lease.is_released(vote(2)));
        assert!(!lease.is_suspicion_false(vote(1), began + Duration::from_millis(2), LEASE));
    }
}
