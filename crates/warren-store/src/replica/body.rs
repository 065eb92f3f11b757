//! Locates message bodies. A message is first stored in a log entry. Before that part of the log is purged,
//! the bodies that are still needed are moved to the message store in RocksDB. The message store keys each
//! body by queue and position or, if the message was routed to several queues, by log entry and ordinal.

use std::collections::BTreeSet;

use bytes::Bytes;
use warren_proto::shard::{EnqueuedMessage, Import, Op, Record};
use warren_types::{GroupId, Message, QueueId, ShardId};

use crate::db::checksum;
use crate::db::keys::KeySpace;
use crate::db::rocks::Rocks;
use crate::db::values::{self, StoredBody};
use crate::shard::{Run, ShardState, UnmovedEntry};
use crate::{LogEntry, StoreError};

/// Decodes the messages of a log entry, in the order that [`Run::ordinal`] counts them.
pub(crate) fn messages(group: GroupId, entry: LogEntry) -> Result<Vec<EnqueuedMessage>, StoreError> {
    if entry.kind != LogEntry::RECORD {
        return Err(StoreError::CorruptEntry { group, index: entry.index });
    }
    let index = entry.index;
    let record =
        Record::decode(entry.payload).map_err(|reason| StoreError::Record { group, index, reason })?;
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
            | Op::MarkUsed { .. }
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

/// A live message of a log entry: its queue, its position, and its index in the entry.
#[derive(Clone, Copy)]
pub(crate) struct LiveMessage {
    queue: QueueId,
    position: u64,
    ordinal: usize,
}

/// Returns the live messages of one log entry. Cheap enough to call while holding the replica's lock.
pub(crate) fn live(
    state: &ShardState,
    unmoved: &UnmovedEntry,
    messages: &[EnqueuedMessage],
) -> Vec<LiveMessage> {
    let mut found = Vec::new();
    for (queue, first) in &unmoved.runs {
        let Some((run, live)) =
            state.run_with_live_ranges(*queue, *first).filter(|(run, _)| run.entry == unmoved.entry)
        else {
            continue;
        };
        let mut live = live.into_iter().peekable();
        for (position, ordinal) in ordinals(&run, *queue, messages) {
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

/// Passes the bodies of one log entry's live messages to `put`, each body once.
pub(crate) fn bodies<E>(
    entry: u64,
    live: &[LiveMessage],
    messages: &[EnqueuedMessage],
    mut put: impl FnMut(Body) -> Result<(), E>,
) -> Result<(), E> {
    let mut shared = BTreeSet::new();
    for LiveMessage { queue, position, ordinal } in live.iter().copied() {
        let Some(message) = messages.get(ordinal) else {
            continue;
        };
        let value = if message.queues.len() > 1 {
            let ordinal = u32::try_from(ordinal).unwrap_or(u32::MAX);
            if shared.insert(ordinal) {
                put(Body::Shared { entry, ordinal, value: values::encode_shared(&message.message) })?;
            }
            values::encode_reference(entry, ordinal)
        } else {
            values::encode_own(&message.message)
        };
        put(Body::Message { queue, position, value })?;
    }
    Ok(())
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
