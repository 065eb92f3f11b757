//! A follower's view of its leader's lease.

use std::time::{Duration, Instant};

use crate::types::Vote;

/// When a follower last heard from its leader, and whether the lease was given up.
#[derive(Debug, Default)]
pub(crate) struct LeaderLease {
    /// When a message from a leader was last accepted.
    heard: Option<Instant>,
    /// The vote of a leader that this node suspected, and when it gave up that leader's lease.
    suspected: Option<(Vote, Instant)>,
    /// The vote of the last leader that gave up its own lease.
    released: Option<Vote>,
}

impl LeaderLease {
    /// Records an accepted message from a leader.
    pub(crate) fn hear(&mut self, now: Instant) {
        self.heard = Some(now);
    }

    /// Records that this node gave up the lease of the leader with this vote.
    pub(crate) fn suspect(&mut self, vote: Vote, now: Instant) {
        self.suspected = Some((vote, now));
    }

    /// Notes that the leader itself has given up its lease.
    pub(crate) fn release(&mut self, vote: Vote) {
        self.suspected = None;
        self.released = Some(vote);
    }

    /// Whether the leader with this vote has given up its lease.
    pub(crate) fn is_released(&self, vote: Vote) -> bool {
        self.released == Some(vote)
    }

    /// Whether a leader was heard within the given time.
    pub(crate) fn is_recent(&self, now: Instant, within: Duration) -> bool {
        self.heard.is_some_and(|heard| now.saturating_duration_since(heard) < within)
    }

    /// Whether the suspicion of the leader with this vote was false: it has been heard since, and within the
    /// lease.
    pub(crate) fn hears_again(&self, vote: Vote, now: Instant, lease: Duration) -> bool {
        let since = self.suspected.filter(|(suspected, _)| *suspected == vote).map(|(_, since)| since);
        since.is_some_and(|since| self.heard > Some(since)) && self.is_recent(now, lease)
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
    fn a_leader_that_was_given_up_in_vain_is_kept_while_it_is_heard() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let mut hearing = LeaderLease::default();
        hearing.hear(at(0));
        assert!(!hearing.hears_again(vote(1), at(1), LEASE), "its lease counts, which Raft knows");
        hearing.suspect(vote(1), at(1600));
        assert!(!hearing.hears_again(vote(1), at(1601), LEASE));
        hearing.hear(at(1700));
        assert!(hearing.hears_again(vote(1), at(1701), LEASE));
        assert!(!hearing.hears_again(vote(2), at(1701), LEASE), "another leader has a lease of its own");
        assert!(!hearing.hears_again(vote(1), at(3100), LEASE), "silent for a lease");
    }

    #[test]
    fn a_leader_that_resigned_is_not_kept() {
        let began = Instant::now();
        let mut hearing = LeaderLease::default();
        hearing.suspect(vote(1), began);
        hearing.hear(began + Duration::from_millis(1));
        hearing.release(vote(1));
        assert!(hearing.is_released(vote(1)) && !hearing.is_released(vote(2)));
        assert!(!hearing.hears_again(vote(1), began + Duration::from_millis(2), LEASE));
    }
}
