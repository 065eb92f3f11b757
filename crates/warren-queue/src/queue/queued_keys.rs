//! Deduplication with the scope `queue`: a message is dropped only while an earlier message with the same key
//! is still in the queue. This is the behaviour of RabbitMQ's deduplication plugin.
//!
//! Each key is a [`KeyRecord`] in the queue's key lane, and holds the position of its message. It is stored
//! and settled in the same log records as that message, so a new leader rebuilds the index without reading
//! any message body. Stored data may have keys that a leader of an older release did not release with their
//! messages. A key is therefore valid only if the queue still has a message at its position.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use warren_types::spare::release_spare_entries;
use warren_types::{Deduplication, DeduplicationScope, Message, Position, PositionRange, UnixMillis};

use super::Queue;
use crate::PositionSet;
use crate::lane::LaneId;

/// Maximum number of deduplication keys per queue, which bounds the leader's memory. Further messages are
/// stored without a key.
const KEYS_MAX: usize = 1_000_000;
/// Maximum number of earlier messages that are remembered for one key.
const EARLIER_OWNERS_MAX: usize = 16;
/// The first byte of a [`KeyRecord`], which distinguishes it from keys with the scope `window`.
const TAG: u8 = b'q';

/// A stored deduplication key. It is encoded as [`TAG`], the position and expiry time in big-endian order,
/// and the key.
#[derive(Debug)]
pub(crate) struct KeyRecord {
    /// The position of the message. Until the record is proposed, only its lane is known.
    message: Position,
    /// When the message's TTL ends. The key is released then, even if a consumer holds the message.
    expires: UnixMillis,
    key: Bytes,
}

impl KeyRecord {
    /// Decodes a key record. Returns `None` for other records in the key lane, such as keys with the scope
    /// `window`.
    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        let (message, rest) = body.strip_prefix(&[TAG])?.split_first_chunk()?;
        let (expires, key) = rest.split_first_chunk()?;
        Some(Self {
            message: Position(u64::from_be_bytes(*message)),
            expires: UnixMillis(u64::from_be_bytes(*expires)),
            // A slice would keep the whole log record in memory.
            key: Bytes::copy_from_slice(key),
        })
    }

    fn encode(&self) -> Bytes {
        [&[TAG][..], &self.message.0.to_be_bytes(), &self.expires.0.to_be_bytes(), &self.key].concat().into()
    }
}

/// Decodes a key record and encodes it again, for the fuzzer. Returns `None` if `body` is not a key record.
#[doc(hidden)]
#[must_use]
pub fn reencode_key_record(body: &[u8]) -> Option<Bytes> {
    KeyRecord::decode(body).map(|record| record.encode())
}

/// The state of the latest message with a given deduplication key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyOwner {
    /// A publish that is accepted but not yet proposed. It is lost if this leader fails.
    Published,
    /// A delayed message that is due, and whose move into the queue is not yet proposed.
    Due,
    /// A message that is proposed or stored.
    At { position: Position, expires: UnixMillis },
}

/// The keys of the messages in a queue.
#[derive(Debug, Default)]
pub(crate) struct QueuedKeys {
    key_owners: HashMap<Bytes, KeyOwner>,
    /// The messages that a later one has taken the key from. One that an operator was moving may return.
    earlier_owners: HashMap<Bytes, Vec<KeyOwner>>,
    /// Maps each message's position to its key and the position of its [`KeyRecord`].
    records: BTreeMap<Position, (Bytes, Position)>,
    /// Messages that left the queue while the keys were being loaded.
    left_while_loading: PositionSet,
    /// The positions of loaded key records whose messages have already left the queue. They have yet to be
    /// settled.
    obsolete: Vec<Position>,
}

impl QueuedKeys {
    /// Adds a record that an earlier leader stored at `position`.
    pub(super) fn load(&mut self, record: KeyRecord, position: Position) {
        if self.left_while_loading.contains(record.message) {
            self.obsolete.push(position);
            return;
        }
        self.set_owner(
            record.key.clone(),
            KeyOwner::At { position: record.message, expires: record.expires },
        );
        self.stored(record, position);
    }

    fn set_owner(&mut self, key: Bytes, owner: KeyOwner) {
        if let Some(earlier @ KeyOwner::At { .. }) = self.key_owners.insert(key.clone(), owner) {
            let owners = self.earlier_owners.entry(key).or_default();
            owners.insert(0, earlier);
            owners.truncate(EARLIER_OWNERS_MAX);
        }
    }

    /// Ends loading, and returns the records to settle.
    pub(crate) fn finish_loading(&mut self) -> Vec<Position> {
        self.left_while_loading.clear();
        std::mem::take(&mut self.obsolete)
    }

    /// Records that a key record was applied at `position`.
    pub(crate) fn stored(&mut self, record: KeyRecord, position: Position) {
        self.records.insert(record.message, (record.key, position));
    }

    fn release(&mut self, messages: PositionRange, released: &mut Vec<Position>) {
        while let Some(message) =
            self.first_at_or_after(messages.first).filter(|message| *message <= messages.last)
            && let Some((key, record)) = self.records.remove(&message)
        {
            // The key may now belong to a later message.
            let is_message =
                |owner: &KeyOwner| matches!(owner, KeyOwner::At { position, .. } if *position == message);
            if self.key_owners.get(&key).is_some_and(is_message) {
                self.key_owners.remove(&key);
            } else if let Some(owners) = self.earlier_owners.get_mut(&key) {
                owners.retain(|owner| !is_message(owner));
                if owners.is_empty() {
                    self.earlier_owners.remove(&key);
                }
            }
            released.push(record);
        }
        release_spare_entries(&mut self.key_owners);
        release_spare_entries(&mut self.earlier_owners);
    }

    fn first_at_or_after(&self, position: Position) -> Option<Position> {
        self.records.range(position..).next().map(|(message, _)| *message)
    }
}

impl Queue {
    /// Returns the deduplication settings if their scope is `queue`.
    pub(crate) fn queue_scoped_deduplication(&self) -> Option<&Deduplication> {
        self.settings.deduplication.as_ref().filter(|settings| settings.scope == DeduplicationScope::Queue)
    }

    /// Whether the keys of an earlier leader are still being loaded.
    pub(crate) fn is_loading_keys(&self) -> bool {
        self.window.as_ref().is_some_and(|window| window.is_loading())
    }

    /// Returns the state of the message with this key, if it is still in the queue.
    pub(crate) fn key_owner(&self, key: &Bytes, now: UnixMillis) -> Option<KeyOwner> {
        let keys = self.window.as_ref()?.queued();
        let earlier = keys.earlier_owners.get(key).into_iter().flatten();
        keys.key_owners.get(key).into_iter().chain(earlier).copied().find(|owner| match *owner {
            KeyOwner::Published | KeyOwner::Due => true,
            KeyOwner::At { position, expires } => now < expires && self.holds_key_of(position),
        })
    }

    fn holds_key_of(&self, position: Position) -> bool {
        // An operator may be moving the message to this same queue, so its copy must not be dropped.
        let is_leaving = self.inventory.withdrawn().contains(position)
            || self.inventory.unacked().get(position).is_some_and(|holder| holder.auto_ack);
        !is_leaving && self.status_of(position).is_some()
    }

    /// Reserves the key for a message that is about to enter `lane`. Returns the record to store with the
    /// message, or `None` if the queue has too many keys.
    pub(crate) fn claim_key(
        &mut self,
        key: Bytes,
        key_owner: KeyOwner,
        lane: LaneId,
        message: &Message,
        now: UnixMillis,
    ) -> Option<Bytes> {
        let expires = self.expires(lane.all().last, now, message);
        let keys = self.window.get_or_insert_default().queued_mut();
        if keys.key_owners.len().max(keys.records.len()) >= KEYS_MAX {
            return None;
        }
        keys.set_owner(key.clone(), key_owner);
        Some(KeyRecord { message: lane.start(), expires, key }.encode())
    }

    /// Updates a key record with the position that was just predicted for its message. Keys with the scope
    /// `window` are left unchanged.
    pub(crate) fn assign_key(&mut self, body: &mut Bytes) {
        let Some(mut record) = KeyRecord::decode(body) else { return };
        record.message = super::before(self.lanes.at(record.message).predicted);
        *body = record.encode();
        let key_owner = KeyOwner::At { position: record.message, expires: record.expires };
        self.window.get_or_insert_default().queued_mut().set_owner(record.key, key_owner);
    }

    /// Releases the keys of the messages in these ranges, and returns the records to settle.
    pub(crate) fn release_keys(&mut self, messages: impl Iterator<Item = PositionRange>) -> Vec<Position> {
        let mut released = Vec::new();
        let Some(window) = self.window.as_deref_mut() else { return released };
        for range in messages {
            if window.is_loading() {
                window.queued_mut().left_while_loading.insert_range(range);
            }
            window.queued_mut().release(range, &mut released);
        }
        released
    }

    /// Releases keys whose messages were settled by a leader of an older release, and returns the key records
    /// to settle. Only the front of each lane is checked, so the cost does not depend on the queue's length.
    pub(crate) fn release_stale_keys(&mut self) -> Vec<Position> {
        let (mut released, mut from) = (Vec::new(), Position(0));
        while let Some(message) =
            self.window.as_ref().and_then(|window| window.queued().first_at_or_after(from))
        {
            if self.status_of(message).is_some() {
                from = LaneId::at(message).all().last.next();
            } else if let Some(window) = self.window.as_deref_mut() {
                window.queued_mut().release(PositionRange::one(message), &mut released);
            }
        }
        released
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_keys_return_their_memory() {
        let mut keys = QueuedKeys::default();
        for number in 1..=10_000_u64 {
            let key = Bytes::copy_from_slice(&number.to_be_bytes());
            keys.load(KeyRecord { message: Position(number), expires: UnixMillis(0), key }, Position(number));
        }
        keys.release(PositionRange { first: Position(1), last: Position(9_999) }, &mut Vec::new());
        assert_eq!(keys.key_owners.len(), 1);
        assert!(keys.key_owners.capacity() < 100);
    }
}
