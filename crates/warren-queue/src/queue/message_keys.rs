//! The keys by which publishers replace and cancel messages (`x-message-key`).
//!
//! Each key is an entry in a side lane, written and removed in the same records as its message. A new leader therefore
//! reads only the entries. `shard::message_keys` decides what a publish does.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use warren_proto::shard::StoredMessage;
use warren_types::spare::release_spare_entries;
use warren_types::{Position, PositionRange};

use super::stored::{KeyEntry, SideLane, decode_tombstone, encode_tombstone};
use super::{Cache, MessageStatus, Queue};
use crate::PositionSet;
use crate::lane::LaneId;

/// The keys of one queue's messages, including messages that are proposed but not applied.
#[derive(Debug, Default)]
pub(crate) struct MessageKeys {
    lane: SideLane,
    /// Each message's key, and the position of its entry.
    by_message: BTreeMap<Position, (KeyEntry, Position)>,
    by_key: KeyIndex,
    /// The messages that left the queue while the entries were being read.
    left_while_loading: PositionSet,
    /// The entries that record such departures for the next leader, in case this one fails before it finds the keys.
    tombstones: Vec<Position>,
    /// The messages that were replaced or cancelled before their own record was applied.
    superseded: PositionSet,
}

/// The messages by key. Most keys have one message, which a hash table finds with far fewer cache misses than a tree.
#[derive(Debug, Default)]
struct KeyIndex {
    /// One message of each key. The tables are split by the key's first byte, so that growing one is a short pause.
    first: BTreeMap<u8, HashMap<[u8; 16], Position>>,
    /// The other messages of keys that have several.
    others: BTreeSet<([u8; 16], Position)>,
}

impl KeyIndex {
    fn insert(&mut self, hash: [u8; 16], message: Position) {
        if *self.first.entry(hash[0]).or_default().entry(hash).or_insert(message) != message {
            self.others.insert((hash, message));
        }
    }

    fn find(&self, hash: [u8; 16]) -> impl Iterator<Item = Position> {
        let first = self.first.get(&hash[0]).and_then(|table| table.get(&hash)).copied();
        first.into_iter().chain(Self::others_of(&self.others, hash))
    }

    fn remove(&mut self, hash: [u8; 16], message: Position) {
        let Some(table) = self.first.get_mut(&hash[0]) else { return };
        let Entry::Occupied(mut first) = table.entry(hash) else { return };
        if *first.get() != message {
            self.others.remove(&(hash, message));
            return;
        }
        let next = Self::others_of(&self.others, hash).next();
        if let Some(next) = next {
            self.others.remove(&(hash, next));
            first.insert(next);
        } else {
            first.remove();
            release_spare_entries(table);
            if table.is_empty() {
                self.first.remove(&hash[0]);
            }
        }
    }

    fn others_of(others: &BTreeSet<([u8; 16], Position)>, hash: [u8; 16]) -> impl Iterator<Item = Position> {
        others.range((hash, Position(0))..=(hash, Position(u64::MAX))).map(|(_, message)| *message)
    }
}

impl MessageKeys {
    pub(crate) fn is_loading(&self) -> bool {
        self.lane.is_loading()
    }

    /// Returns the number of messages that have a key.
    pub(crate) fn count(&self) -> usize {
        self.by_message.len()
    }

    pub(crate) fn lane_mut(&mut self) -> &mut SideLane {
        &mut self.lane
    }

    pub(crate) fn supersede(&mut self, message: Position) {
        self.superseded.insert(message);
    }

    pub(super) fn take_superseded(&mut self, message: Position) -> bool {
        self.superseded.remove(message)
    }

    /// Accepts entries that an earlier leader stored.
    pub(super) fn load(&mut self, entries: &[StoredMessage], end: bool) {
        self.lane.finish_read(entries, end);
        for stored in entries {
            if let Some(messages) = decode_tombstone(&stored.message.body) {
                self.remove_keys(messages, stored.position);
                self.tombstones.push(stored.position);
                continue;
            }
            match KeyEntry::decode(&stored.message.body) {
                Some((message, key)) if !self.left_while_loading.contains(message) => {
                    self.by_key.insert(key.hash, message);
                    self.by_message.insert(message, (key, stored.position));
                }
                Some(_) | None => self.lane.remove(stored.position),
            }
        }
        if !self.lane.is_loading() {
            self.left_while_loading.clear();
            std::mem::take(&mut self.tombstones).into_iter().for_each(|entry| self.lane.remove(entry));
        }
    }

    /// Adds the key of a message that is being proposed.
    pub(crate) fn add(&mut self, message: Position, key: KeyEntry) {
        let entry = self.lane.write(key.encode(message));
        self.by_key.insert(key.hash, message);
        self.by_message.insert(message, (key, entry));
    }

    pub(crate) fn hash_at(&self, message: Position) -> Option<[u8; 16]> {
        self.by_message.get(&message).map(|(key, _)| key.hash)
    }

    /// Iterates over the messages with this key.
    pub(crate) fn find(&self, hash: [u8; 16]) -> impl Iterator<Item = (Position, KeyEntry)> {
        self.by_key.find(hash).filter_map(|message| Some((message, self.by_message.get(&message)?.0)))
    }

    /// Removes the keys of messages whose settlement is being proposed.
    pub(crate) fn release(&mut self, messages: PositionRange) {
        if messages.count() == 0 {
            return;
        }
        if self.lane.is_loading() {
            self.left_while_loading.insert_range(messages);
            self.tombstones.push(self.lane.write(encode_tombstone(messages)));
        }
        self.remove_keys(messages, Position(u64::MAX));
    }

    /// Removes the keys of these messages whose entries precede `before`.
    fn remove_keys(&mut self, messages: PositionRange, before: Position) {
        let range = messages.first..=messages.last;
        for (message, (key, entry)) in self.by_message.extract_if(range, |_, (_, entry)| *entry < before) {
            self.by_key.remove(key.hash, message);
            self.lane.remove(entry);
        }
    }
}

impl Queue {
    /// Removes the returned messages that were replaced while a consumer held them, unless they are still delivered
    /// before the newer value. The caller records their settlement.
    pub(crate) fn remove_stale(&mut self, cache: &mut Cache) -> Vec<PositionRange> {
        let is_known = self.inventory.withheld().is_empty()
            && !self.message_keys.as_ref().is_some_and(|keys| keys.is_loading());
        let Some(stored) = self.stored.as_deref_mut().filter(|stored| is_known && !stored.is_loading())
        else {
            return Vec::new();
        };
        let mut removed = Vec::new();
        for (position, is_kept) in stored.take_unchecked_replaced() {
            let Some(&(key, _)) = self.message_keys.as_ref().and_then(|keys| keys.by_message.get(&position))
            else {
                self.stored.get_or_insert_default().forget_replaced(PositionRange::one(position), |_| true);
                continue;
            };
            let status = self.status_of(position);
            let is_stale = match status {
                Some(MessageStatus::Ready { .. }) if is_kept => false,
                Some(MessageStatus::Ready { .. }) => {
                    let Some(precedes) = self.precedes_newest_value(position, key.hash) else {
                        self.stored.get_or_insert_default().recheck_if_replaced(position);
                        continue;
                    };
                    !precedes
                }
                Some(MessageStatus::Delayed) => true,
                Some(MessageStatus::Unacked { .. }) | None => false,
            };
            let is_kept = !is_stale && matches!(status, Some(MessageStatus::Ready { .. }));
            self.stored.get_or_insert_default().keep_replaced(position, is_kept);
            if is_stale && self.remove_waiting(position, key.size, cache) {
                removed.push(position);
            }
        }
        PositionRange::collect(removed)
    }

    /// Whether the newest message with this key is ready behind the one at `position`, in the same lane and group.
    /// Returns `None` until their groups are loaded.
    fn precedes_newest_value(&self, position: Position, hash: [u8; 16]) -> Option<bool> {
        let group = |position| match self.schedule.groups() {
            Some(groups) => groups.scheduler().entry(position).map(|entry| entry.key),
            None => Some(&[][..]),
        };
        let newest = self.message_keys.iter().flat_map(|keys| keys.find(hash)).filter(|&(other, _)| {
            other > position
                && LaneId::at(other) == LaneId::at(position)
                && matches!(self.status_of(other), Some(MessageStatus::Ready { .. }))
                && !self.stored.as_ref().is_some_and(|stored| stored.is_replaced(other))
        });
        let is_loading = self.schedule.groups().is_some_and(|groups| groups.is_loading());
        for (other, _) in newest {
            match group(position).zip(group(other)) {
                Some((old, new)) if old == new => return Some(true),
                None if is_loading => return None,
                Some(_) | None => {}
            }
        }
        Some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remaining_key_does_not_keep_the_memory_of_the_others() {
        let mut index = KeyIndex::default();
        (0..10_000_u128).for_each(|key| index.insert(key.to_be_bytes(), Position(1)));
        (1..10_000_u128).for_each(|key| index.remove(key.to_be_bytes(), Position(1)));
        assert_eq!(index.find([0; 16]).count(), 1);
        assert!(index.first.values().map(HashMap::capacity).sum::<usize>() < 100);
    }
}
