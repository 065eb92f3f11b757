//! The [`PublishId`]s of the messages that a queue has accepted. Every queue type drops a message whose id it
//! has already seen, which provides exactly-once delivery for MQTT QoS 2.
//!
//! Each id is stored in the queue's key lane, in the same record as its message. Only the latest id of each
//! slot is kept, so the state grows with the number of publishers, and not with the number of messages.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use warren_message::PublishId;
use warren_types::spare::release_spare_entries;
use warren_types::{Position, UnixMillis};

/// Maximum number of publish ids per shard. Above this limit, the queues with the most ids evict those that
/// expire first.
const MAX_IDS_PER_SHARD: usize = 250_000;
/// Number of publish ids that each queue may keep, regardless of how many the shard's other queues have.
const IDS_MIN_PER_QUEUE: usize = 32;
/// The first byte of a stored publish id, which distinguishes it from other records in the key lane.
const TAG: u8 = b'p';

/// A connection's id and one of its slots for in-flight publishes.
type Slot = (u64, u32);

#[derive(Debug)]
struct Entry {
    client: u64,
    sequence: u64,
    expires: UnixMillis,
    /// The id's position in the log; unknown until its record is applied.
    position: Option<Position>,
}

#[derive(Debug, Default)]
pub(crate) struct PublishIds {
    entries: HashMap<Slot, Entry>,
    by_expiry: BTreeSet<(UnixMillis, Slot)>,
    /// The connection that has most recently used each client's slot.
    owners: HashMap<(u64, u32), u64>,
    /// The log positions of evicted ids, which have yet to be settled.
    obsolete: Vec<Position>,
}

impl PublishIds {
    /// Encodes an id for storage, as [`TAG`] followed by its fields in big-endian order.
    pub(crate) fn encode(id: PublishId) -> Bytes {
        std::iter::once(TAG).chain(id.to_numbers().into_iter().flat_map(u64::to_be_bytes)).collect()
    }

    /// Decodes a stored publish id. Returns `None` for other records in the key lane.
    pub(crate) fn decode(body: &[u8]) -> Option<PublishId> {
        let (numbers, _) = body.strip_prefix(&[TAG])?.as_chunks();
        PublishId::from_numbers(&numbers.iter().copied().map(u64::from_be_bytes).collect::<Vec<_>>())
    }

    /// Whether the queue has accepted this message, or a later one in its slot.
    fn contains(&self, id: PublishId) -> bool {
        self.entries.get(&(id.connection, id.slot)).is_some_and(|entry| entry.sequence >= id.sequence)
    }

    /// Like [`Self::contains`], but also postpones the id's expiry, because its message is still being retried.
    pub(crate) fn renew(&mut self, id: PublishId, now: UnixMillis) -> bool {
        let (slot, is_known) = ((id.connection, id.slot), self.contains(id));
        if let Some(entry) = self.entries.get_mut(&slot).filter(|_| is_known) {
            self.by_expiry.remove(&(entry.expires, slot));
            let renewed = UnixMillis(now.0.saturating_add(u64::from(PublishId::DUPLICATE_WINDOW_S) * 1000));
            entry.expires = entry.expires.max(renewed);
            self.by_expiry.insert((entry.expires, slot));
        }
        is_known
    }

    /// Returns the number of ids that each queue may keep so that the shard stays within its limit. Queues
    /// that need less than an equal share leave the rest to the others.
    pub(crate) fn fair_share<'a>(queues: impl Iterator<Item = &'a Self>) -> usize {
        let mut counts: Vec<usize> = queues.map(|ids| ids.entries.len()).filter(|count| *count > 0).collect();
        counts.sort_unstable();
        let mut remaining = MAX_IDS_PER_SHARD;
        for (index, count) in counts.iter().enumerate() {
            let share = remaining / (counts.len() - index);
            if *count > share {
                return share.max(IDS_MIN_PER_QUEUE);
            }
            remaining -= count;
        }
        MAX_IDS_PER_SHARD
    }

    /// Adds the id of a message that was accepted at `since`.
    pub(crate) fn add(&mut self, id: PublishId, since: UnixMillis, position: Option<Position>) {
        let after = |seconds: u32| UnixMillis(since.0.saturating_add(u64::from(seconds) * 1000));
        let slot = (id.connection, id.slot);
        self.remove(slot);
        let entry = Entry { client: id.client, sequence: id.sequence, expires: after(id.ttl_s), position };
        self.by_expiry.insert((entry.expires, slot));
        self.entries.insert(slot, entry);
        // The client has finished the previous connection's message in this slot, and will not repeat it.
        if let Some(previous) = self.owners.insert((id.client, id.slot), id.connection)
            && let Some(entry) = self.entries.get_mut(&(previous, id.slot))
        {
            self.by_expiry.remove(&(entry.expires, (previous, id.slot)));
            entry.expires = entry.expires.min(after(PublishId::DUPLICATE_WINDOW_S));
            self.by_expiry.insert((entry.expires, (previous, id.slot)));
        }
    }

    /// Records the log position at which an id was stored.
    pub(crate) fn recorded(&mut self, id: PublishId, position: Position) {
        let entry =
            self.entries.get_mut(&(id.connection, id.slot)).filter(|entry| entry.sequence == id.sequence);
        self.obsolete.extend(entry.map_or(Some(position), |entry| entry.position.replace(position)));
    }

    /// Evicts expired and excess ids, and returns the records to settle.
    pub(crate) fn trim(&mut self, now: UnixMillis) -> Vec<Position> {
        self.trim_to(MAX_IDS_PER_SHARD, now)
    }

    /// Like [`Self::trim`], but keeps at most `limit` ids.
    pub(crate) fn trim_to(&mut self, limit: usize, now: UnixMillis) -> Vec<Position> {
        while let Some(&(expires, slot)) = self.by_expiry.first()
            && (expires <= now || self.entries.len() > limit)
        {
            self.by_expiry.pop_first();
            self.remove(slot);
        }
        release_spare_entries(&mut self.entries);
        release_spare_entries(&mut self.owners);
        std::mem::take(&mut self.obsolete)
    }

    fn remove(&mut self, slot: Slot) {
        let Some(entry) = self.entries.remove(&slot) else { return };
        self.by_expiry.remove(&(entry.expires, slot));
        if self.owners.get(&(entry.client, slot.1)) == Some(&slot.0) {
            self.owners.remove(&(entry.client, slot.1));
        }
        self.obsolete.extend(entry.position);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: u32 = 86_400;

    fn id(client: u64, connection: u64, slot: u32, sequence: u64) -> PublishId {
        PublishId { client, connection, slot, sequence, ttl_s: DAY_S }
    }

    #[test]
    fn expired_ids_return_their_memory() {
        let mut ids = PublishIds::default();
        (0..10_000).for_each(|client| ids.add(id(client, client, 0, 1), UnixMillis(0), None));
        ids.trim(UnixMillis(u64::from(DAY_S) * 1000));
        assert!(ids.entries.capacity() < 100 && ids.owners.capacity() < 100);
    }

    #[test]
    fn id_is_retained_across_other_publishes_with_bounded_state() {
        let mut ids = PublishIds::default();
        ids.add(id(1, 1, 0, 1), UnixMillis(0), Some(Position(1)));
        for sequence in 2..5000 {
            ids.add(id(2, 2, 0, sequence), UnixMillis(sequence), None);
            ids.recorded(id(2, 2, 0, sequence), Position(sequence));
        }
        assert_eq!((ids.trim(UnixMillis(5000)).len(), ids.entries.len()), (4997, 2));
        assert!(ids.contains(id(1, 1, 0, 1)) && ids.contains(id(2, 2, 0, 7)));
        assert!(
            !ids.contains(id(1, 1, 0, 2)) && !ids.contains(id(1, 1, 1, 1)) && !ids.contains(id(1, 3, 0, 1))
        );
        assert_eq!(PublishIds::decode(&PublishIds::encode(id(1, 2, 3, 4))), Some(id(1, 2, 3, 4)));
    }

    #[test]
    fn the_id_of_an_earlier_connection_expires_soon_after_its_slot_is_reused() {
        let mut ids = PublishIds::default();
        ids.add(id(1, 1, 0, 9), UnixMillis(0), Some(Position(1)));
        ids.add(id(1, 2, 0, 1), UnixMillis(0), Some(Position(2)));
        let late_ms = u64::from(PublishId::DUPLICATE_WINDOW_S) * 1000;
        assert!(ids.trim(UnixMillis(late_ms - 1)).is_empty() && ids.contains(id(1, 1, 0, 9)));
        assert_eq!(ids.trim(UnixMillis(late_ms)), [Position(1)]);
        assert_eq!(ids.trim(UnixMillis(u64::from(DAY_S) * 1000)), [Position(2)]);
        assert!(ids.owners.is_empty());
    }

    #[test]
    fn an_id_does_not_expire_while_its_message_is_retried() {
        let (mut ids, day_ms) = (PublishIds::default(), u64::from(DAY_S) * 1000);
        ids.add(id(1, 1, 0, 1), UnixMillis(0), Some(Position(1)));
        assert!(!ids.renew(id(1, 1, 0, 2), UnixMillis(1)));
        assert!(ids.renew(id(1, 1, 0, 1), UnixMillis(day_ms - 1)));
        assert!(ids.trim(UnixMillis(day_ms)).is_empty());
        assert_eq!(ids.trim(UnixMillis(2 * day_ms)), [Position(1)]);
    }

    #[test]
    fn the_queues_of_a_shard_share_one_limit() {
        let [small, mut large] = [10, 1000].map(|count| {
            let mut ids = PublishIds::default();
            (0..count).for_each(|client| ids.add(id(client, client, 0, 1), UnixMillis(client), None));
            ids
        });
        let share = |count| PublishIds::fair_share(std::iter::repeat_n(&large, count).chain([&small]));
        assert_eq!([share(249), share(500), share(100_000)], [MAX_IDS_PER_SHARD, 499, IDS_MIN_PER_QUEUE]);
        large.trim_to(499, UnixMillis(1000));
        assert!(!large.contains(id(500, 500, 0, 1)) && large.contains(id(501, 501, 0, 1)));
    }
}
