//! Requests to read, erase and replay a queue's history, sent to the node that serves the queue's host. The queue may
//! have been deleted.

mod filter;
mod pinned;

use warren_types::history::{Cause, HistoryLimits, MessageOrigin, RemovalReason};
use warren_types::parking::ParkCause;
use warren_types::{Message, Position, PositionRange, QueueId, ShardId, UnixMillis};

pub use self::filter::HistoryFilter;
pub use self::pinned::{CountDuplicates, EntryCounts, HistorySurvey, ReplayPin, SelectionId};
use super::{BrowsedMessage, MessageState};
use crate::DecodeError;
use crate::convert::{Context, OmitDefault, Required, Wire};
use crate::generated::operate as wire;
use crate::generated::operate::history_reply::Reply as WireReply;
use crate::generated::operate::history_request::Request as WireRequest;

/// A request about a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryRequest {
    /// List entries.
    List(ListHistory),
    /// Permanently remove entries.
    Erase(EraseHistory),
    /// Append the messages of entries to a queue.
    Replay(ReplayHistory),
    /// Count the removals by time and reason.
    Summarize(SummarizeHistory),
    /// Store a batch of a replay. The source's leader sends this to the destination's.
    Append(AppendReplayed),
    /// Get the positions in `source` whose messages `queue` has received.
    Receipts {
        /// The destination.
        queue: QueueId,
        /// The queue with the history.
        source: QueueId,
    },
    /// Drop the oldest entries of a shard's histories, because the requesting node is short of disk space or memory.
    Shrink {
        /// The shard.
        shard: ShardId,
        /// The space that the histories may keep.
        keep_bytes: u64,
        /// Whether that is memory, and not disk space.
        is_memory: bool,
        /// The disk space that evictable parked messages may keep; `None` if all may stay.
        keep_evictable_bytes: Option<u64>,
    },
    /// Count the entries that a replay selects, and pin them unless it is a dry run.
    Survey(ReplayHistory),
    /// Erase the entries that a replay has restored, if the history is too large for its virtual host.
    Reclaim {
        /// The replay.
        replay: ReplayHistory,
        /// The space that `max-bytes` leaves for the history.
        space_bytes: u64,
    },
    /// End a replay's pin.
    Unpin {
        /// The queue with the history.
        queue: QueueId,
        /// The [ID](ReplayPin::id) of the pin.
        pin: u64,
    },
    /// Count the duplicates in a batch of a dry run. The source's leader sends this to the destination's.
    CountDuplicates(CountDuplicates),
    /// Park messages that were never in the queue. It needs log format 12.
    Park(ParkMessages),
}

/// The response to a [`HistoryRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryReply {
    /// Response to `List`.
    Listed(HistoryListing),
    /// Response to `Erase`.
    Erased(HistoryErased),
    /// Response to `Replay`.
    Replayed(HistoryReplayed),
    /// Response to `Summarize`.
    Summary(HistorySummary),
    /// Response to `Append`, once the messages are committed, and to `CountDuplicates`.
    Appended(Appended),
    /// Response to `Receipts`, once those messages are committed.
    Receipts(Vec<PositionRange>),
    /// Response to `Shrink`.
    Shrinking,
    /// Response to `Survey`, once the pin is committed.
    Surveyed(HistorySurvey),
    /// Response to `Reclaim`.
    Reclaimed {
        /// The space that the history still takes.
        kept_bytes: u64,
    },
    /// Response to `Unpin`.
    Unpinned,
    /// Response to `Park`, once the messages are committed.
    Parked,
    /// The request failed for this reason, and may be repeated.
    Failed(String),
}

/// A request for entries, in the order of their removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListHistory {
    /// The queue.
    pub queue: QueueId,
    /// The entries.
    pub filter: HistoryFilter,
    /// The number of the first entry to examine.
    pub from: u64,
    /// Maximum number of entries in the response.
    pub count: u32,
    /// Maximum number of bytes of each body in the response.
    pub body_max: u64,
}

/// A page of entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryListing {
    /// The entries, ordered by number.
    pub entries: Vec<HistoryEntry>,
    /// The number to continue from; `None` at the end of the history.
    pub next: Option<u64>,
    /// Number of messages examined.
    pub searched: u64,
}

/// A message that has left its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    /// The entry's number, which grows in the order of removal.
    pub number: u64,
    /// The queue. One that is declared again has another id.
    pub queue: QueueId,
    /// The message, with the number that it had in the queue. Its state has no meaning.
    pub message: BrowsedMessage,
    /// Why it was removed.
    pub cause: Cause,
    /// When it entered the queue; 0 if an early release stored it.
    pub arrived_at: UnixMillis,
    /// When it was removed.
    pub removed_at: UnixMillis,
}

/// A request to remove entries permanently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EraseHistory {
    /// The queue.
    pub queue: QueueId,
    /// The entries.
    pub filter: HistoryFilter,
    /// The number of the first entry to examine.
    pub from: u64,
    /// Whether to only count the entries.
    pub dry_run: bool,
}

/// The progress of an erasure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryErased {
    /// Entries removed.
    pub erased: u64,
    /// Entries examined.
    pub searched: u64,
    /// The number to continue from; `None` when the erasure is complete.
    pub next: Option<u64>,
}

/// A request to append messages to a queue, in the order that they had in their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayHistory {
    /// The queue with the history.
    pub queue: QueueId,
    /// The entries.
    pub filter: HistoryFilter,
    /// The first message to examine; `None` starts the replay.
    pub from: Option<Position>,
    /// The destination.
    pub to: QueueId,
    /// Whether to only count the messages.
    pub dry_run: bool,
    /// The only `user_id` that a message may have; `None` allows any.
    pub user_id: Option<String>,
    /// Fixes the selection across requests. It needs log format 11.
    pub pin: Option<ReplayPin>,
    /// Whether to end the parking of the messages that the destination has stored.
    pub unparks: bool,
}

impl ReplayHistory {
    /// Returns the ID under which the destination records the copies.
    #[must_use]
    pub fn selection(&self) -> Option<SelectionId> {
        // A message is no longer parked once it counts as received, so it must not depend on the copy of another entry.
        let is_operation = self.filter.operation.is_some() || self.filter.parked.is_some();
        self.pin.map(|pin| SelectionId { id: pin.id, is_operation })
    }
}

/// The progress of a replay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryReplayed {
    /// Messages appended.
    pub replayed: u64,
    /// Messages that the destination had received before.
    pub skipped: u64,
    /// Messages that exceed the destination's `max-length-bytes` on their own.
    pub oversized: u64,
    /// Messages that were left out because the destination had a newer one with their key.
    pub superseded: u64,
    /// A lower bound on the selected entries that were dropped or erased. Only the first request counts them.
    pub missing: u64,
    /// Entries that have not been examined or did not fit.
    pub left: u64,
    /// Whether the replay has ended because the destination is at its length limit.
    pub is_full: bool,
    /// The position to continue from; `None` when the replay has ended.
    pub next: Option<Position>,
    /// A `user_id` that the request does not allow. The replay has stopped before the batch that has it.
    pub forbidden_user_id: Option<String>,
    /// Entries that were left out because the destination has a copy of the same original.
    pub duplicates: u64,
    /// Appended messages of which an earlier replay has made a copy that has left the destination.
    pub repeated: u64,
    /// Selected entries that disappeared during this request, before they were read.
    pub vanished: u64,
    /// The selected entries from the request's `from` on.
    pub before: EntryCounts,
    /// The selected entries from `next` on.
    pub after: EntryCounts,
    /// The next request's [`ReplayPin::due_from`].
    pub next_due: Option<UnixMillis>,
}

/// A request for a history's size, and for its removals in consecutive intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SummarizeHistory {
    /// The queue.
    pub queue: QueueId,
    /// The start of the first interval.
    pub since: UnixMillis,
    /// The length of an interval.
    pub interval_ms: u64,
    /// The number of intervals.
    pub intervals: u32,
    /// Whether to leave out the parked messages.
    pub omits_parked: bool,
}

impl SummarizeHistory {
    /// Creates a request without intervals.
    #[must_use]
    pub fn totals(queue: QueueId) -> Self {
        Self { queue, since: UnixMillis(u64::MAX), interval_ms: 1, intervals: 0, omits_parked: false }
    }
}

/// Messages to park in a queue's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParkMessages {
    /// The queue.
    pub queue: QueueId,
    /// Why they are parked.
    pub cause: ParkCause,
    /// The messages in order.
    pub messages: Vec<Message>,
}

/// The size of a history, and its entries by time and reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistorySummary {
    /// The number of entries.
    pub messages: u64,
    /// Their total body size.
    pub bytes: u64,
    /// When the oldest entry was removed from the queue.
    pub oldest: Option<UnixMillis>,
    /// No entry was removed from the queue later than this, by the clock of the leader that recorded it.
    pub newest: Option<UnixMillis>,
    /// The time of the last purge that still has entries.
    pub last_purge: Option<UnixMillis>,
    /// The counts that are not 0, ordered by time and reason.
    pub removals: Vec<RemovalCount>,
    /// The limits that the history's index has recorded.
    pub limits: Option<HistoryLimits>,
}

/// The entries of one interval and reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovalCount {
    /// The start of the interval.
    pub time: UnixMillis,
    /// The reason.
    pub reason: RemovalReason,
    /// The number of entries.
    pub messages: u64,
}

/// One batch of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendReplayed {
    /// The destination.
    pub queue: QueueId,
    /// The queue with the history.
    pub source: QueueId,
    /// How long the source keeps an entry.
    pub ttl_ms: u64,
    /// The messages in order.
    pub messages: Vec<ReplayedMessage>,
    /// The replay's selection. Without it, the queue does not detect duplicates.
    pub selection: Option<SelectionId>,
}

/// A message of an [`AppendReplayed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayedMessage {
    /// The position in the source.
    pub position: Position,
    /// When the message entered the source.
    pub arrived_at: UnixMillis,
    /// A message with the same key that entered another lane of the source at or after this time supersedes this one.
    pub outdated_at: UnixMillis,
    /// The original, unless the entry is one itself.
    pub origin: Option<MessageOrigin>,
    /// The message.
    pub message: Message,
}

impl ReplayedMessage {
    /// Returns a message that every later arrival with its key supersedes.
    #[must_use]
    pub fn new(position: Position, arrived_at: UnixMillis, message: Message) -> Self {
        let outdated_at = UnixMillis(arrived_at.0.saturating_add(1));
        Self { position, arrived_at, outdated_at, origin: None, message }
    }

    /// Returns the original of this entry of `source`.
    #[must_use]
    pub fn origin_in(&self, source: QueueId) -> MessageOrigin {
        self.origin.unwrap_or(MessageOrigin { queue: source, position: self.position })
    }
}

/// The result of an [`AppendReplayed`]. The messages after these did not fit into the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Appended {
    /// Messages appended.
    pub appended: u64,
    /// Messages that the queue had received before.
    pub skipped: u64,
    /// Messages that exceed the queue's `max-length-bytes` on their own.
    pub oversized: u64,
    /// Messages that were left out because the destination had a newer one with their key.
    pub superseded: u64,
    /// Messages that were left out because the queue has a copy of the same original.
    pub duplicates: u64,
    /// Appended messages of which an earlier replay has made a copy that has left the queue.
    pub repeated: u64,
}

wire_oneof! {
    HistoryRequest <=> WireRequest {
        List(list) <=> List(list),
        Erase(erase) <=> Erase(erase),
        Replay(replay) <=> Replay(replay),
        Summarize(summarize) <=> Summarize(summarize),
        Append(append) <=> Append(append),
        Receipts { queue, source } <=> Receipts(wire::GetReceipts { queue, source }),
        Shrink { shard, keep_bytes, is_memory, keep_evictable_bytes }
            <=> Shrink(wire::ShrinkHistories { shard, keep_bytes, is_memory, keep_evictable_bytes }),
        Survey(replay) <=> Survey(replay),
        Reclaim { replay via Required, space_bytes } <=> Reclaim(wire::ReclaimHistory { replay, space_bytes }),
        Unpin { queue, pin } <=> Unpin(wire::UnpinHistory { queue, pin }),
        CountDuplicates(count) <=> CountDuplicates(count),
        Park(park) <=> Park(park),
    }
}

wire_oneof! {
    HistoryReply <=> WireReply {
        Listed(listing) <=> Listed(listing),
        Erased(erased) <=> Erased(erased),
        Replayed(replayed) <=> Replayed(replayed),
        Summary(summary) <=> Summary(summary),
        Appended(appended) <=> Appended(appended),
        Receipts(ranges) <=> Receipts(wire::Receipts { ranges }),
        Shrinking <=> Shrinking(_),
        Surveyed(survey) <=> Surveyed(survey),
        Reclaimed { kept_bytes } <=> Reclaimed(wire::Reclaimed { kept_bytes }),
        Unpinned <=> Unpinned(_),
        Parked <=> Parked(_),
        Failed(reason) <=> Failed(wire::HistoryFailure { reason }),
    }
}

wire_structs! {
    ListHistory <=> wire::ListHistory { queue, filter via Required, from, count, body_max }
    HistoryListing <=> wire::HistoryListing { entries, next, searched }
    HistoryEntry <=> wire::HistoryEntry {
        number, queue, message via Required, cause via Required, arrived_at as arrived_at_ms,
        removed_at as removed_at_ms
    }
    EraseHistory <=> wire::EraseHistory { queue, filter via Required, from, dry_run }
    HistoryErased <=> wire::HistoryErased { erased, searched, next }
    ReplayHistory <=> wire::ReplayHistory { queue, filter via Required, from, to, dry_run, user_id, pin, unparks }
    HistoryReplayed <=> wire::HistoryReplayed {
        replayed, skipped, oversized, superseded, missing, left, is_full, next, forbidden_user_id, duplicates,
        vanished, before via OmitDefault, after via OmitDefault, next_due as next_due_ms, repeated
    }
    SummarizeHistory <=> wire::SummarizeHistory { queue, since as since_ms, interval_ms, intervals, omits_parked }
    HistorySummary <=> wire::HistorySummary {
        messages, bytes, oldest as oldest_ms, newest as newest_ms, last_purge as last_purge_ms, removals, limits
    }
    RemovalCount <=> wire::RemovalCount { time as time_ms, reason, messages }
    Appended <=> wire::Appended { appended, skipped, oversized, superseded, duplicates, repeated }
}

fn encode_message(number: u64, message: &Message) -> wire::Message {
    let (message, state) = (message.clone(), MessageState::Ready);
    BrowsedMessage { number, state, redelivered: false, message, body_bytes: 0, due_at: None }.to_wire()
}

impl Wire<wire::ParkMessages> for ParkMessages {
    fn to_wire(&self) -> wire::ParkMessages {
        let messages = self.messages.iter().map(|message| encode_message(0, message)).collect();
        wire::ParkMessages { queue: self.queue.0, cause: self.cause.to_wire(), messages }
    }

    fn from_wire(wire: wire::ParkMessages, at: Context) -> Result<Self, DecodeError> {
        let decode = |message| Ok(BrowsedMessage::from_wire(message, at)?.message);
        Ok(Self {
            queue: QueueId(wire.queue),
            cause: Wire::from_wire(wire.cause, at.field("cause"))?,
            messages: wire.messages.into_iter().map(decode).collect::<Result<_, DecodeError>>()?,
        })
    }
}

impl Wire<wire::AppendReplayed> for AppendReplayed {
    fn to_wire(&self) -> wire::AppendReplayed {
        let encode = |replayed: &ReplayedMessage| encode_message(replayed.position.0, &replayed.message);
        wire::AppendReplayed {
            queue: self.queue.0,
            source: self.source.0,
            ttl_ms: self.ttl_ms,
            messages: self.messages.iter().map(encode).collect(),
            arrived_at_ms: self.messages.iter().map(|replayed| replayed.arrived_at.0).collect(),
            outdated_at_ms: self.messages.iter().map(|replayed| replayed.outdated_at.0).collect(),
            origins: self.messages.iter().map(|replayed| replayed.origin_in(self.source).to_wire()).collect(),
            selection: self.selection.to_wire(),
        }
    }

    fn from_wire(wire: wire::AppendReplayed, at: Context) -> Result<Self, DecodeError> {
        let wire::AppendReplayed {
            queue,
            source,
            ttl_ms,
            messages,
            arrived_at_ms,
            outdated_at_ms,
            origins,
            selection,
        } = wire;
        let origins: Vec<MessageOrigin> = Wire::from_wire(origins, at)?;
        let decode = |(index, message): (usize, wire::Message)| {
            let BrowsedMessage { number, message, .. } = BrowsedMessage::from_wire(message, at)?;
            let time = |times: &[u64]| UnixMillis(times.get(index).copied().unwrap_or_default());
            let (arrived_at, outdated_at) = (time(&arrived_at_ms), time(&outdated_at_ms));
            let position = Position(number);
            let own = MessageOrigin { queue: QueueId(source), position };
            let origin = origins.get(index).copied().filter(|origin| *origin != own);
            Ok(ReplayedMessage { position, arrived_at, outdated_at, origin, message })
        };
        let messages = messages.into_iter().enumerate().map(decode).collect::<Result<_, DecodeError>>()?;
        let selection = Wire::from_wire(selection, at)?;
        Ok(Self { queue: QueueId(queue), source: QueueId(source), ttl_ms, messages, selection })
    }
}
