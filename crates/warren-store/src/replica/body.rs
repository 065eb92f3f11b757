//! Locates message bodies. A message is first stored in a log entry. Before that part of the log is purged,
//! the bodies that are still needed move to a body file or to the message store in RocksDB, which keys each
//! body by queue and position or, if the message was routed to several queues, by log entry and ordinal.

use std::collections::BTreeSet;

use bytes::Bytes;
use warren_proto::shard::{Enqueue, EnqueuedMessage, Import, Op, Record};
use warren_types::{GroupId, LogIndex, Message, QueueId, SessionId, ShardId};

use crate::bodies::{BodyReader, FiledEntry};
use crate::db::checksum;
use crate::db::keys::KeySpace;
use crate::db::rocks::Rocks;
use crate::db::values::{self, StoredBody};
use crate::shard::{Run, ShardState};
use crate::{LogEntry, StoreError};

/// An entry is packed only if it then takes at most this multiple of the size of its live messages.
const PACKED_OVERHEAD_MAX: usize = 4;
/// The size of a key in the message store, which counts as part of its message in that comparison.
const STORED_KEY_BYTES: usize = 25;

/// Decodes the messages of a log entry, in the order that [`Run::ordinal`] counts them.
pub(crate) fn messages(group: GroupId, entry: LogEntry) -> Result<Vec<EnqueuedMessage>, StoreError> {
    if entry.kind != LogEntry::RECORD {
        return Err(StoreError::CorruptEntry { group, index: entry.index });
    }
    decode(group, entry.index.0, entry.payload)
}

/// Reads the messages of an entry in a body file. Those that were settled when it was written may be empty.
pub(crate) fn read_filed(
    reader: &mut BodyReader,
    entry: &FiledEntry,
) -> Result<Vec<EnqueuedMessage>, StoreError> {
    messages(reader.group, reader.read(entry)?)
}

/// Decodes the messages of a record.
pub(crate) fn decode(group: GroupId, entry: u64, payload: Bytes) -> Result<Vec<EnqueuedMessage>, StoreError> {
    let index = LogIndex(entry);
    let record = Record::decode(payload).map_err(|reason| StoreError::Record { group, index, reason })?;
    Ok(record
        .ops
        .into_iter()
        .filter_map(|op| match op {
            Op::Enqueue(enqueue) => Some(enqueue.messages),
            Op::Import(import) => imported_message(import).map(|message| vec![message]),
            Op::Settle { .. }
            | Op::Return { .. }
            | Op::Reserve { .. }
            | Op::Purge { .. }
            | Op::DropQueue { .. }
            | Op::CloseSession { .. }
            | Op::Refuse { .. }
            | Op::Unreserve { .. }
            | Op::Skip { .. }
            | Op::MarkUsed { .. }
            | Op::History(_)
            | Op::OpenStream { .. }
            | Op::TrimStream { .. } => None,
        })
        .flatten()
        .collect())
}

/// Returns the message that a step of an import stores, if it stores one.
fn imported_message(import: Import) -> Option<EnqueuedMessage> {
    let (queues, message) = match import {
        Import::Message(imported) => {
            (imported.places.iter().map(|place| place.queue).collect(), imported.message)
        }
        Import::Frame(frame) => (vec![frame.queue], frame.message),
        Import::Reset
        | Import::ResetUsage
        | Import::Resume(_)
        | Import::Counts(_)
        | Import::Queue { .. }
        | Import::Stream(_)
        | Import::Reference(_) => return None,
    };
    Some(EnqueuedMessage { seq: 0, queues, message })
}

/// Returns each position of a run, in order, paired with its message's index in `messages`.
pub(crate) fn ordinals(
    run: &Run,
    queue: QueueId,
    messages: &[EnqueuedMessage],
) -> impl Iterator<Item = (u64, usize)> {
    let first = run.ordinal() as usize;
    let named = messages.iter().enumerate().skip(first).flat_map(move |(ordinal, message)| {
        message.queues.iter().filter(move |id| **id == queue).map(move |_| ordinal)
    });
    (run.first..=run.last()).zip(named)
}

/// A value to write to the message store.
pub(crate) enum Body {
    Message { queue: QueueId, position: u64, value: Vec<u8> },
    Shared { entry: u64, ordinal: u32, value: Vec<u8> },
}

impl Body {
    pub(crate) fn key(&self, space: KeySpace) -> Vec<u8> {
        match self {
            Self::Message { queue, position, .. } => space.message(*queue, *position),
            Self::Shared { entry, ordinal, .. } => space.shared(*entry, *ordinal),
        }
    }

    pub(crate) fn value(&self) -> &[u8] {
        let (Self::Message { value, .. } | Self::Shared { value, .. }) = self;
        value
    }
}

/// A live message of a log entry: its queue, its position, and its index in the entry.
#[derive(Clone, Copy)]
pub(crate) struct LiveMessage {
    queue: QueueId,
    position: u64,
    ordinal: usize,
}

/// A run with its queue and its live ranges.
pub(crate) type LiveRun = (QueueId, Run, Vec<(u64, u64)>);

/// Finds the runs of a log entry. Cheap enough to call while holding the replica's lock.
pub(crate) fn runs_of(state: &ShardState, entry: u64, messages: &[EnqueuedMessage]) -> Vec<LiveRun> {
    let queues: BTreeSet<QueueId> = messages.iter().flat_map(|message| &message.queues).copied().collect();
    runs_in(state, entry, queues)
}

/// Like [`runs_of`], given the entry's queues.
pub(crate) fn runs_in(
    state: &ShardState,
    entry: u64,
    queues: impl IntoIterator<Item = QueueId>,
) -> Vec<LiveRun> {
    let runs = |queue| state.runs_of_entry(queue, entry).map(move |(run, live)| (queue, run, live));
    queues.into_iter().flat_map(runs).collect()
}

/// Returns the live messages of one log entry.
pub(crate) fn live(runs: &[LiveRun], messages: &[EnqueuedMessage]) -> Vec<LiveMessage> {
    let mut found = Vec::new();
    for (queue, run, live) in runs {
        let mut live = live.iter().peekable();
        for (position, ordinal) in ordinals(run, *queue, messages) {
            while live.peek().is_some_and(|(_, last)| *last < position) {
                live.next();
            }
            if live.peek().is_none_or(|(first, _)| *first > position) {
                continue;
            }
            found.push(LiveMessage { queue: *queue, position, ordinal });
        }
    }
    found
}

/// Like [`pack_all`], but returns `None` if the placeholders would take most of the space.
pub(crate) fn pack(live: &[LiveMessage], messages: &[EnqueuedMessage]) -> Option<Bytes> {
    let size = |live: &LiveMessage| {
        messages.get(live.ordinal).map_or(0, |one| one.message.size() + STORED_KEY_BYTES)
    };
    let live_bytes: usize = live.iter().map(size).sum();
    Some(pack_all(live, messages)).filter(|payload| payload.len() <= live_bytes * PACKED_OVERHEAD_MAX)
}

/// Encodes an entry as a record in which only the live messages have content. The others are placeholders that keep the
/// queues with live messages, so [`ordinals`] gives the same results as for the original.
pub(crate) fn pack_all(live: &[LiveMessage], messages: &[EnqueuedMessage]) -> Bytes {
    let queues: BTreeSet<QueueId> = live.iter().map(|live| live.queue).collect();
    let ordinals: BTreeSet<usize> = live.iter().map(|live| live.ordinal).collect();
    let copy = |(ordinal, from): (usize, &EnqueuedMessage)| EnqueuedMessage {
        seq: 0,
        queues: from.queues.iter().copied().filter(|queue| queues.contains(queue)).collect(),
        message: if ordinals.contains(&ordinal) { from.message.clone() } else { Message::default() },
    };
    let messages =
        messages.iter().enumerate().take(ordinals.last().map_or(0, |last| last + 1)).map(copy).collect();
    let ops = vec![Op::Enqueue(Enqueue { session: SessionId(0), last_seq: 0, messages })];
    Record { ops, ..Record::default() }.encode()
}

/// Returns whether a message of a packed entry stands for one that was settled.
pub(crate) fn is_placeholder(enqueued: &EnqueuedMessage) -> bool {
    enqueued.seq == 0 && enqueued.message == Message::default()
}

/// Like [`live`], for a copy of the entry that may be newer than the state.
pub(crate) fn live_and_present(runs: &[LiveRun], messages: &[EnqueuedMessage]) -> Vec<LiveMessage> {
    let mut live = live(runs, messages);
    live.retain(|live| !messages.get(live.ordinal).is_none_or(is_placeholder));
    live
}

/// Returns the message store's values for one log entry's live messages, with each body once.
pub(crate) fn bodies(entry: u64, live: &[LiveMessage], messages: &[EnqueuedMessage]) -> Vec<Body> {
    let (mut bodies, mut shared) = (Vec::new(), BTreeSet::new());
    for LiveMessage { queue, position, ordinal } in live.iter().copied() {
        let Some(message) = messages.get(ordinal) else {
            continue;
        };
        let value = if message.queues.len() > 1 {
            let ordinal = u32::try_from(ordinal).unwrap_or(u32::MAX);
            if shared.insert(ordinal) {
                bodies.push(Body::Shared { entry, ordinal, value: values::encode_shared(&message.message) });
            }
            values::encode_reference(entry, ordinal)
        } else {
            values::encode_own(&message.message)
        };
        bodies.push(Body::Message { queue, position, value });
    }
    bodies
}

/// Reads one queue's messages at ascending `positions` from the message store, skipping missing ones.
pub(crate) fn read_moved(
    rocks: &Rocks,
    space: KeySpace,
    queue: QueueId,
    positions: impl Iterator<Item = u64>,
    mut take: impl FnMut(u64, Message) -> bool,
) -> Result<(), StoreError> {
    let corrupt = || StoreError::CorruptState { group: GroupId::from(space.shard), what: "a message" };
    for position in positions {
        let Some(value) = read_verified(rocks, space.shard, &space.message(queue, position))? else {
            continue;
        };
        let message = match values::decode_moved(&value).ok_or_else(corrupt)? {
            StoredBody::Own(message) => message,
            StoredBody::Shared { entry, ordinal } => {
                let Some(value) = read_verified(rocks, space.shard, &space.shared(entry, ordinal))? else {
                    continue;
                };
                values::decode_shared(&value).ok_or_else(corrupt)?
            }
        };
        if !take(position, message) {
            break;
        }
    }
    Ok(())
}

pub(crate) fn read_verified(rocks: &Rocks, shard: ShardId, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
    let Some(value) = rocks.get_state(key)? else {
        return Ok(None);
    };
    let value = Bytes::from(value);
    match checksum::unseal(key, &value) {
        Some(inner) => Ok(Some(value.slice_ref(inner))),
        None => Err(StoreError::CorruptState { group: GroupId::from(shard), what: "a message" }),
    }
}
