//! Batches commit notifications to a shard's follower. Most followers serve no clients, and applying many small
//! entries costs barely more than applying one. Raft lets a leader send any commit index that has been
//! reached, and heartbeats always carry the latest.

use std::time::Duration;

use tokio::time::Instant;

use crate::types::{AppendRequest, LogId};

/// Maximum interval between notifications while entries arrive.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum entries and bytes in a batch. Applying them delays the follower's next response.
const BATCH_ENTRIES_MAX: usize = 32;
const BATCH_BYTES_MAX: usize = 64 << 10;

/// Tracks the commit index that was last sent on a replication stream.
#[derive(Debug, Default)]
pub(crate) struct CommitBatcher {
    /// The last commit index sent, and when it was first sent.
    sent_commit: Option<(Option<LogId>, Instant)>,
    /// The number of entries sent since the commit index was last updated.
    entries: usize,
    bytes: usize,
}

impl CommitBatcher {
    /// Replaces the request's commit index with the previously sent one, unless an update is due.
    pub(crate) fn apply(&mut self, request: &mut AppendRequest, now: Instant) {
        self.entries += request.entries.len();
        self.bytes += request.entries.iter().map(|entry| entry.payload.data().len()).sum::<usize>();
        // Another request is certain to follow only if this one has an uncommitted entry.
        let more_follows = request.entries.last().map(|entry| entry.log_id) > request.leader_commit;
        let is_small = self.entries < BATCH_ENTRIES_MAX && self.bytes < BATCH_BYTES_MAX;
        match self.sent_commit {
            Some((commit, at)) if more_follows && is_small && now < at + BATCH_INTERVAL => {
                request.leader_commit = commit
            }
            Some(_) | None => {
                *self = Self { sent_commit: Some((request.leader_commit, now)), entries: 0, bytes: 0 }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Entry, Kind, Payload, Vote, log_id};

    /// Returns the commit index that is sent with an entry of the given index and size, or with an empty
    /// request.
    fn sent_commit(steps: &mut CommitBatcher, entry: Option<(u64, usize)>, commit: u64, now: Instant) -> u64 {
        let entry = entry.map(|(index, bytes)| Entry {
            log_id: log_id(1, index),
            payload: Payload::from_parts(Kind::Record.number(), vec![0; bytes].into()).expect("a record"),
        });
        let (vote, leader_commit) = (Vote::new_committed(1, 1), Some(log_id(1, commit)));
        let mut request =
            AppendRequest { vote, prev_log_id: None, leader_commit, entries: Vec::from_iter(entry) };
        steps.apply(&mut request, now);
        request.leader_commit.expect("a commit").index
    }

    #[test]
    fn commit_batch_is_bounded_by_entries_bytes_and_time() {
        let now = Instant::now();
        for (bytes, pause, step) in
            [(1, Duration::ZERO, 32), (16 << 10, Duration::ZERO, 4), (1, BATCH_INTERVAL / 5, 5)]
        {
            let mut steps = CommitBatcher::default();
            for turn in 0..100_u32 {
                let commit = u64::from(turn);
                let named = sent_commit(&mut steps, Some((commit + 1, bytes)), commit, now + pause * turn);
                assert_eq!(named, commit / step * step, "{bytes} bytes every {pause:?}");
            }
        }
    }

    #[test]
    fn a_possibly_final_request_carries_the_latest_commit() {
        let (mut steps, now) = (CommitBatcher::default(), Instant::now());
        assert_eq!(sent_commit(&mut steps, Some((2, 1)), 1, now), 1);
        assert_eq!(sent_commit(&mut steps, Some((3, 1)), 2, now), 1);
        assert_eq!(sent_commit(&mut steps, None, 3, now), 3);
        assert_eq!(sent_commit(&mut steps, Some((4, 1)), 4, now), 4, "others have made the majority");
    }
}
