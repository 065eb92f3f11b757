//! Deduplication with the scope `window`: a queue remembers the keys of its most recent messages. A
//! message with one of these keys is confirmed to its publisher but not stored.
//!
//! Each key is stored in the same record as its message, as a tiny message in the queue's key lane.
//! It is settled when it leaves the window. The window is therefore as durable as the queue, and a
//! new leader reads it back before it accepts any message with a key.
//!
//! Keys of the scope `queue` and publish ids share the lane; see `queued_keys` and `publish_ids`.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use warren_message::Properties;
use warren_message::amqp10::lost_milliseconds;
use warren_proto::shard::{QueueState, StoredMessage};
use warren_types::spare::release_spare_entries;
use warren_types::{AMQPValue, Deduplication, Message, Position, UnixMillis};

use super::publish_ids::PublishIds;
use super::queued_keys::{KeyRecord, QueuedKeys};
use crate::lane::LaneId;

/// Maximum length of a stored key in bytes. Longer keys are stored as a hash.
const MAX_KEY_BYTES: usize = 128;
/// Maximum number of keys per read.
const MAX_KEYS_PER_READ: u32 = 4096;

#[derive(Debug)]
struct Entry {
    key: Bytes,
    added_at: UnixMillis,
    /// The key's position in the log; unknown until its record is applied.
    position: Option<Position>,
}

/// The deduplication keys of a queue.
#[derive(Debug, Default)]
pub(crate) struct DeduplicationWindow {
    /// The entries in arrival order.
    entries: BTreeMap<u64, Entry>,
    by_key: HashMap<Bytes, u64>,
    next: u64,
    /// The last position read and the final position to read, while keys stored by an earlier leader are
    /// being loaded.
    load_range: Option<(Position, Position)>,
    loading: bool,
    /// The keys for deduplication with the scope `queue`.
    queued: QueuedKeys,
    publish_ids: PublishIds,
}

/// Returns the message's deduplication key, if the configured header holds a string, a number or a boolean.
pub(crate) fn key(message: &Message, settings: &Deduplication) -> Option<Bytes> {
    let number = |tag: u8, value: i64| [&[tag][..], &value.to_be_bytes()].concat();
    let text = |value: &[u8]| [b"s", value].concat();
    let key = match Properties::new(&message.properties).header(&settings.header)? {
        AMQPValue::ShortString(v) => text(v.as_str().as_bytes()),
        AMQPValue::LongString(v) => text(v.as_bytes()),
        AMQPValue::ByteArray(v) => text(v.as_slice()),
        AMQPValue::Boolean(v) => number(b't', v.into()),
        AMQPValue::ShortShortInt(v) => number(b'i', v.into()),
        AMQPValue::ShortShortUInt(v) => number(b'i', v.into()),
        AMQPValue::ShortInt(v) => number(b'i', v.into()),
        AMQPValue::ShortUInt(v) => number(b'i', v.into()),
        AMQPValue::LongInt(v) => number(b'i', v.into()),
        AMQPValue::LongUInt(v) => number(b'i', v.into()),
        AMQPValue::LongLongInt(v) => number(b'i', v),
        AMQPValue::Float(v) => [b"d", &f64::from(v).to_bits().to_be_bytes()[..]].concat(),
        AMQPValue::Double(v) => [b"d", &v.to_bits().to_be_bytes()[..]].concat(),
        AMQPValue::Timestamp(v) => {
            let milliseconds = lost_milliseconds(message, &settings.header).map(u16::to_be_bytes);
            b"T".iter().copied().chain(v.to_be_bytes()).chain(milliseconds.into_iter().flatten()).collect()
        }
        AMQPValue::DecimalValue(_)
        | AMQPValue::FieldArray(_)
        | AMQPValue::FieldTable(_)
        | AMQPValue::Void => {
            return None;
        }
    };
    if key.len() <= MAX_KEY_BYTES {
        return Some(key.into());
    }
    Some([&b"h"[..], &warren_types::fnv::hash128(key.iter().copied()).to_be_bytes()].concat().into())
}

impl DeduplicationWindow {
    pub(super) fn queued(&self) -> &QueuedKeys {
        &self.queued
    }

    pub(crate) fn queued_mut(&mut self) -> &mut QueuedKeys {
        &mut self.queued
    }

    pub(crate) fn publish_ids(&self) -> &PublishIds {
        &self.publish_ids
    }

    pub(crate) fn publish_ids_mut(&mut self) -> &mut PublishIds {
        &mut self.publish_ids
    }

    /// Prepares to load the keys stored in the local replica.
    pub(crate) fn open(&mut self, state: &QueueState) {
        let end = LaneId::KEYS.position(Position(state.next_position.0.saturating_sub(1)));
        self.load_range = (state.live > 0).then_some((LaneId::KEYS.start(), end));
    }

    /// Returns whether keys are still being loaded. No message with a key can be accepted until loading has
    /// finished.
    pub(crate) fn is_loading(&self) -> bool {
        self.load_range.is_some()
    }

    /// Starts the next read. Returns the position to read after, and the number of keys.
    pub(crate) fn start_next_read(&mut self) -> Option<(Position, u32)> {
        let (after, _) = self.load_range?;
        (!std::mem::replace(&mut self.loading, true)).then_some((after, MAX_KEYS_PER_READ))
    }

    /// Accepts keys that were read. Returns true once all keys are loaded.
    pub(crate) fn loaded(&mut self, messages: &[StoredMessage], end: bool) -> bool {
        self.loading = false;
        let Some((after, last)) = self.load_range else { return false };
        let mut seen = after;
        for stored in messages {
            seen = LaneId::KEYS.position(stored.position);
            if let Some(record) = KeyRecord::decode(&stored.message.body) {
                self.queued.load(record, seen);
                continue;
            }
            if let Some(id) = PublishIds::decode(&stored.message.body) {
                self.publish_ids.add(id, stored.time, Some(seen));
                continue;
            }
            // The key is copied: a slice would keep all messages of the read in memory.
            let key = Bytes::copy_from_slice(&stored.message.body);
            self.push(key, stored.time, Some(seen));
        }
        let done = end || messages.is_empty() || seen >= last;
        self.load_range = (!done).then_some((seen, last));
        done
    }

    /// Whether the key is in the window.
    pub(crate) fn contains(&self, key: &Bytes, settings: &Deduplication, now: UnixMillis) -> bool {
        let entry = self.by_key.get(key).and_then(|number| self.entries.get(number));
        entry.is_some_and(|entry| !is_expired(entry, settings, now))
    }

    /// Adds the key of a message that is being written to the log.
    pub(crate) fn add(&mut self, key: Bytes, now: UnixMillis) {
        self.push(key, now, None);
    }

    /// Records a key's position in the log, and returns an obsolete position to settle, if any. That is
    /// `position` itself if the key has already been evicted, or the key's previous position if it was
    /// evicted and added again.
    pub(crate) fn recorded(&mut self, key: &Bytes, position: Position) -> Option<Position> {
        let entry = self.by_key.get(key).and_then(|number| self.entries.get_mut(number));
        match entry {
            Some(entry) => entry.position.replace(position),
            None => Some(position),
        }
    }

    /// Evicts keys that have expired or exceed the window size, and returns their positions in the
    /// log.
    pub(crate) fn trim(&mut self, settings: &Deduplication, now: UnixMillis) -> Vec<Position> {
        let mut gone = Vec::new();
        while let Some(first) = self.entries.first_entry() {
            if self.by_key.len() as u64 <= settings.size && !is_expired(first.get(), settings, now) {
                break;
            }
            let (number, entry) = first.remove_entry();
            if self.by_key.get(&entry.key) == Some(&number) {
                self.by_key.remove(&entry.key);
            }
            gone.extend(entry.position);
        }
        release_spare_entries(&mut self.by_key);
        gone
    }

    fn push(&mut self, key: Bytes, added_at: UnixMillis, position: Option<Position>) {
        self.next += 1;
        self.by_key.insert(key.clone(), self.next);
        self.entries.insert(self.next, Entry { key, added_at, position });
    }
}

fn is_expired(entry: &Entry, settings: &Deduplication, now: UnixMillis) -> bool {
    settings.ttl_ms.is_some_and(|ttl| entry.added_at.0.saturating_add(ttl) <= now.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_keys_return_their_memory() {
        let mut window = DeduplicationWindow::default();
        (0..10_000_u64).for_each(|key| window.add(Bytes::copy_from_slice(&key.to_be_bytes()), UnixMillis(0)));
        let settings = Deduplication { ttl_ms: Some(1), ..Deduplication::window("id", 10_000) };
        window.trim(&settings, UnixMillis(1));
        assert!(window.by_key.capacity() < 100);
    }
}
