//! Lists, replays and erases the histories of queues, and restores deleted queues.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

pub use warren_proto::catalogue::{DeletedQueue, Deletion};
use warren_proto::operate::history::ReplayPin;
pub use warren_proto::operate::history::{
    EntryCounts, HistoryEntry, HistoryErased, HistoryFilter, HistoryListing, HistorySummary, RemovalCount,
};
use warren_types::{Position, QueueId, UnixMillis};

use super::BindingInfo;

/// A request for a page of entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryQuery {
    /// The entries.
    pub filter: HistoryFilter,
    /// The number of the first entry to examine.
    pub from: u64,
    /// Maximum number of entries in the response.
    pub count: u32,
    /// Maximum number of bytes of each body in the response.
    pub body_max: u64,
}

/// The consecutive intervals in which a summary counts removals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intervals {
    /// The start of the first one.
    pub since: UnixMillis,
    /// The length of each.
    pub interval_ms: u64,
    /// Their number.
    pub count: u32,
}

/// Where a replay continues. Its text is opaque to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayCursor {
    /// The queue. A name has several if it was deleted and declared again.
    pub source: QueueId,
    /// The next message; `None` for the first one.
    pub position: Option<Position>,
    /// The queue that has received the messages before it.
    pub destination: QueueId,
    /// The replay's selection. A cursor without one pins the rest again.
    pub selection: Option<PinnedSelection>,
}

/// What a replay has selected at its start, and how much of that is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PinnedSelection {
    /// The ID of its pins.
    pub id: u64,
    /// Earlier entries had expired at the start.
    pub not_before: UnixMillis,
    /// The due time of the next message, if that is scheduled.
    pub due_from: Option<UnixMillis>,
    /// The entries that are left in all queues.
    pub rest: EntryCounts,
}

impl fmt::Display for ReplayCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let position = self.position.map_or(0, |position| position.0);
        write!(f, "{}-{position}-{}", self.source.0, self.destination.0)?;
        let Some(PinnedSelection { id, not_before, due_from, rest }) = self.selection else { return Ok(()) };
        let due_from = due_from.map_or(0, |due| due.0);
        write!(f, "-{id}-{}-{due_from}-{}-{}", not_before.0, rest.present, rest.accounted)
    }
}

impl FromStr for ReplayCursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let numbers: Vec<u64> = text.split('-').map(|part| part.parse().ok()).collect::<Option<_>>()?;
            let (&[source, position, destination], rest) = numbers.split_first_chunk()?;
            let selection = match *rest {
                [] => None,
                [id @ 1..=ReplayPin::ID_MAX, not_before, due_from, present, accounted] => {
                    Some(PinnedSelection {
                        id,
                        not_before: UnixMillis(not_before),
                        due_from: (due_from > 0).then_some(UnixMillis(due_from)),
                        rest: EntryCounts { present, accounted },
                    })
                }
                _ => return None,
            };
            let position = (position > 0).then_some(Position(position));
            Some(Self { source: QueueId(source), position, destination: QueueId(destination), selection })
        };
        parse().ok_or("expected the value of `next` from the previous response")
    }
}

/// A request to append the messages of entries to a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayRequest {
    /// The entries. Without `until`, the replay covers those that were removed by now, on this node's clock.
    pub filter: HistoryFilter,
    /// The destination, in the same virtual host; `None` for the queue itself.
    pub to: Option<String>,
    /// Where to continue; `None` starts the replay.
    pub from: Option<ReplayCursor>,
    /// Whether to only count the messages.
    pub dry_run: bool,
}

/// The result of one request of a replay. The caller repeats the request, with `next` and `until`, until `next` is
/// `None`. Repeating a request that has failed duplicates nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplayProgress {
    /// Messages that this request has appended.
    pub replayed: u64,
    /// Messages that the destination had received from an earlier replay. A search leaves most of them uncounted.
    pub skipped: u64,
    /// Messages that were left out because each exceeds the destination's `max-length-bytes`.
    pub oversized: u64,
    /// Messages that were left out because the destination had a newer one with their key.
    pub superseded: u64,
    /// A lower bound on the selected entries that the history has dropped or erased. A search leaves them uncounted.
    pub missing: u64,
    /// The part of `missing` that makes the replay incomplete: entries that existed at its start, or that belong to the
    /// purge, the deletion or the entry that it names.
    pub lost: u64,
    /// Entries that were left out because the destination has a copy of the same original message.
    pub duplicates: u64,
    /// Replayed messages that are delivered again, because an earlier replay has made a copy that has left the destination.
    pub repeated: u64,
    /// The number of purges and deletions whose entries the replay covers. Only the first request counts them.
    pub operations: u64,
    /// Set by the first request if the filter's times reach back beyond this one, before which the history has gaps.
    pub complete_since: Option<UnixMillis>,
    /// Entries that have not been examined yet, or did not fit.
    pub left: u64,
    /// Whether the replay has ended because the destination is at its length limit.
    pub is_full: bool,
    /// Where to continue; `None` when the replay has ended.
    pub next: Option<ReplayCursor>,
    /// The latest time of removal that the replay covers.
    pub until: UnixMillis,
}

/// A deleted queue that can be restored.
#[derive(Clone, Debug)]
pub struct Restorable {
    /// The queue.
    pub queue: Arc<DeletedQueue>,
    /// When its history expires.
    pub until: UnixMillis,
}

/// The result of one request to restore a queue. The caller repeats the request, with the id and the cursor, until the
/// replay has ended.
#[derive(Clone, Debug)]
pub struct Undeleted {
    /// The id of the deleted queue.
    pub deleted: QueueId,
    /// Whether this request has declared the queue. Otherwise it existed already.
    pub created: bool,
    /// The number of bindings that this request has added.
    pub bindings: u64,
    /// The bindings that cannot be restored, because their exchange no longer exists or refuses them.
    pub lost_bindings: Vec<BindingInfo>,
    /// The return of the messages.
    pub messages: ReplayProgress,
}
