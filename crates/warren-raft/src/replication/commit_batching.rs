//! Tells a shard's follower of commits in steps. It serves no client, and applies many small entries for hardly more
//! than one. Raft lets a leader name any commit that has happened; heartbeats always name the latest.

use std::time::Duration;

use tokio::time::Instant;

use crate::types::{AppendRequest, LogId};

/// The longest time between two steps while entries come.
const STEP: Duration = Duration::from_millis(50);
/// The most entries and bytes in a step: while they are applied, the next answer waits.
const STEP_ENTRIES: usize = 32;
const STEP_BYTES: usize = 64 << 10;

/// What one stream has said of commits.
#[derive(Debug, Default)]
pub(crate) struct CommitSteps {
    /// The commit that was named last, and when first.
    told: Option<(Option<LogId>, Instant)>,
    /// What was sent since.
    entries: usize,
    bytes: usize,
}

impl CommitSteps {
    /// Has a request repeat the last commit, unless a step is due.
    pub(crate) fn hold_back(&mut self, request: &mut AppendRequest, now: Instant) {
        self.entries += request.entries.len();
        self.bytes += request.entries.iter().map(|entry| entry.payload.data().len()).sum::<usize>();
        // Only the commit of an entry of this request brings another request for certain.
        let more_follows = request.entries.last().map(|entry| entry.log_id) > request.leader_commit;
        let is_small = self.entries < STEP_ENTRIES && self.bytes < STEP_BYTES;
        match self.told {
            Some((commit, at)) if more_follows && is_small && now < at + STEP => {
                request.leader_commit = commit
            }
            Some(_) | None => *self = Self { told: Some((request.leader_commit, now)), entries: 0, bytes: 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Entry, Kind, Payload, Vote, log_id};

    /// The commit that is named with an entry of this index and size, or with none.
    fn told(steps: &mut CommitSteps, entry: Option<(u64, usize)>, commit: u64, now: Instant) -> u64 {
        let entry = entry.map(|(index, bytes)| Entry {
            log_id: log_id(1, index),
            payload: Payload::from_parts(Kind::Record.number(), vec![0; bytes].into()).expect("a record"),
        });
        let (vote, leader_commit) = (Vote::new_committed(1, 1), Some(log_id(1, commit)));
        let mut request =
            AppendRequest { vote, prev_log_id: None, leader_commit, entries: Vec::from_iter(entry) };
        steps.hold_back(&mut request, now);
        request.leader_commit.expect("a commit").index
    }

    #[test]
    fn a_step_ends_by_entries_by_bytes_or_by_time() {
        let now = Instant::now();
        for (bytes, pause, step) in [(1, Duration::ZERO, 32), (16 << 10, Duration::ZERO, 4), (1, STEP / 5, 5)]
        {
            let mut steps = CommitSteps::default();
            for turn in 0..100_u32 {
                let commit = u64::from(turn);
                let named = told(&mut steps, Some((commit + 1, bytes)), commit, now + pause * turn);
                assert_eq!(named, commit / step * step, "{bytes} bytes every {pause:?}");
            }
        }
    }

    #[test]
    fn what_may_be_the_last_request_names_the_latest_commit() {
        let (mut steps, now) = (CommitSteps::default(), Instant::now());
        assert_eq!(told(&mut steps, Some((2, 1)), 1, now), 1);
        assert_eq!(told(&mut steps, Some((3, 1)), 2, now), 1);
        assert_eq!(told(&mut steps, None, 3, now), 3);
        assert_eq!(told(&mut steps, Some((4, 1)), 4, now), 4, "others have made the majority");
    }
}
