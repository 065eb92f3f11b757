//! Tracks unconfirmed publishes and the receipts that depend on them.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use warren_types::Message;

/// A message that is about to be published.
#[derive(Clone, Debug)]
pub(super) struct Outgoing {
    pub(super) message: Message,
    /// Whether the destination is a `/queue/`, which SEND declares.
    pub(super) declares_queue: bool,
    /// The `/temp-queue/` ID of the private reply queue, if the message requests one.
    pub(super) temp_queue_id: Option<String>,
    pub(super) receipt: Option<Bytes>,
    /// The transaction that the message belongs to.
    pub(super) transaction: Option<Bytes>,
}

/// A commit whose receipt is sent once all of its messages are stored.
#[derive(Debug)]
struct Commit {
    publishes: Range<u64>,
    remaining: u64,
    receipt: Bytes,
}

/// The unconfirmed publishes and their receipts.
#[derive(Debug, Default)]
pub(super) struct Receipts {
    last: u64,
    open: u64,
    sends: BTreeMap<u64, Bytes>,
    commits: Vec<Commit>,
}

impl Receipts {
    /// Whether the outcome of every publish is known.
    pub(super) fn is_empty(&self) -> bool {
        self.open == 0
    }

    /// Whether every unconfirmed publish has a receipt of its own.
    pub(super) fn cover_all_publishes(&self) -> bool {
        self.sends.len() as u64 == self.open
    }

    /// Registers a publish and returns its number.
    pub(super) fn begin(&mut self, receipt: Option<Bytes>) -> u64 {
        self.last += 1;
        self.open += 1;
        if let Some(receipt) = receipt {
            self.sends.insert(self.last, receipt);
        }
        self.last
    }

    /// Marks the last `count` publishes as belonging to one commit.
    pub(super) fn track_commit(&mut self, count: u64, receipt: Bytes) {
        let publishes = self.last + 1 - count..self.last + 1;
        self.commits.push(Commit { publishes, remaining: count, receipt });
    }

    /// Records the outcome of a publish, and returns the receipts that are now due.
    pub(super) fn end(&mut self, number: u64, is_stored: bool) -> Vec<Bytes> {
        self.open = self.open.saturating_sub(1);
        let mut receipts: Vec<Bytes> = self.sends.remove(&number).into_iter().collect();
        let commit = self.commits.iter_mut().position(|commit| {
            let contains = commit.publishes.contains(&number);
            commit.remaining = commit.remaining.saturating_sub(u64::from(contains));
            contains && (commit.remaining == 0 || !is_stored)
        });
        if let Some(commit) = commit {
            receipts.push(self.commits.remove(commit).receipt);
        }
        receipts
    }
}
