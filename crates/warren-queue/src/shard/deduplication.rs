//! Detects duplicate publishes by the deduplication keys of their queues.

use bytes::Bytes;
use warren_message::Properties;
use warren_proto::shard::{Op, SettleReason, StoredMessage};
use warren_types::history::REPLAYED_HEADER;
use warren_types::{
    Deduplication, DeduplicationScope, Message, Position, PositionRange, QueueId, UnixMillis,
};

use super::HostLeader;
use crate::Output;
use crate::lane::{self, LaneId};
use crate::queue::{DeduplicationWindow, KeyOwner, KeyRecord, PublishIds, Queue, key};

/// The result of looking a publish up in a queue's deduplication keys.
pub(super) enum KeyLookup {
    /// The queue has no deduplication, or the message has no key.
    NoKey,
    /// The queue does not have the key.
    New(Bytes),
    /// The message is a duplicate.
    Duplicate,
    /// The queue's keys are still being loaded.
    Unknown,
}

/// Looks up the message's deduplication key. A message that is dead-lettered back into this queue gets a
/// distinct key in each round, so it does not count as a duplicate. A dead letter that is resent within the
/// same round does.
pub(super) fn lookup_key(
    queue: &Queue,
    message: &Message,
    round: u32,
    is_delayed: bool,
    is_backlog: bool,
    now: UnixMillis,
) -> KeyLookup {
    if let Some(settings) = queue.queue_scoped_deduplication() {
        // A delayed message is checked when it is due.
        let Some(key) = key(message, settings).filter(|_| !is_delayed) else { return KeyLookup::NoKey };
        return match queue.key_owner(&key, now) {
            _ if queue.is_loading_keys() => KeyLookup::Unknown,
            None => KeyLookup::New(key),
            // The old broker has accepted a migrated message, so it is never dropped.
            Some(_) if is_backlog => KeyLookup::NoKey,
            Some(_) => KeyLookup::Duplicate,
        };
    }
    // An MQTT subscriber has not asked for deduplication, and any publisher can set the key. Publish IDs detect the
    // broker's own duplicates.
    if is_backlog || queue.settings.is_mqtt_subscription {
        return KeyLookup::NoKey;
    }
    let Some(settings) = &queue.settings.deduplication else { return KeyLookup::NoKey };
    let Some(mut key) = key(message, settings) else { return KeyLookup::NoKey };
    if round > 0 {
        key = [&b"r"[..], &round.to_be_bytes(), &key].concat().into();
    }
    match queue.window.as_deref() {
        Some(window) if window.is_loading() => KeyLookup::Unknown,
        Some(window) if window.contains(&key, settings, now) => KeyLookup::Duplicate,
        Some(_) | None => KeyLookup::New(key),
    }
}

/// The result of the deduplication check for a delayed message that is due.
pub(super) enum DueCheck {
    /// The message enters the queue without a key.
    NoKey,
    /// The message enters the queue with this key.
    New(Bytes),
    /// The message is dropped as a duplicate.
    Duplicate,
}

/// Checks whether a delayed message that is now due duplicates a message in the queue.
pub(super) fn check_due(queue: &Queue, message: &Message, now: UnixMillis) -> DueCheck {
    let settings = queue.queue_scoped_deduplication().filter(|_| !queue.is_loading_keys());
    let Some(key) = settings.and_then(|settings| key(message, settings)) else { return DueCheck::NoKey };
    // A replay bypasses deduplication.
    if Properties::new(&message.properties).header(REPLAYED_HEADER).is_some() {
        return DueCheck::NoKey;
    }
    match queue.key_owner(&key, now) {
        None => DueCheck::New(key),
        // This message is already confirmed, while the other one with its key could still be lost.
        Some(KeyOwner::Published) => DueCheck::NoKey,
        Some(KeyOwner::Due | KeyOwner::At { .. }) => DueCheck::Duplicate,
    }
}

/// Releases the deduplication keys of settled messages, and returns the operation that settles their key
/// records. The operation must go into the same log record as the settlement. `stored` is the lane's queue id
/// in the log.
pub(super) fn release_settled(queue: &mut Queue, stored: QueueId, ranges: &[PositionRange]) -> Option<Op> {
    let (id, lane) = LaneId::split(stored);
    if !lane.is_ready() {
        return None;
    }
    let mut records = queue.release_keys(ranges.iter().map(|range| lane.range(*range)));
    if records.is_empty() {
        return None;
    }
    records.sort_unstable();
    let ranges = PositionRange::collect(records.into_iter().map(lane::stored));
    Some(Op::Settle { queue: LaneId::KEYS.of(id), reason: SettleReason::Expired, ranges })
}

impl HostLeader {
    /// Requests the next read of the queue's deduplication keys, if they are not all loaded.
    pub(super) fn load_keys(&mut self, id: QueueId, outputs: &mut Vec<Output>) {
        let window = self.queues.get_mut(&id).and_then(|queue| queue.window.as_deref_mut());
        if let Some((after, max_messages)) = window.and_then(DeduplicationWindow::start_next_read) {
            let (queue, after) = (LaneId::KEYS.of(id), lane::stored(after));
            outputs.push(Output::Load { queue, after, max_messages, max_bytes: 4 << 20 });
        }
    }

    /// Accepts keys that were read. Once all are loaded, the frames that waited for them resume in
    /// the next step.
    pub(super) fn on_keys_loaded(&mut self, id: QueueId, messages: &[StoredMessage], end: bool) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        self.worklist.touch(queue);
        if let Some(window) = queue.window.as_deref_mut()
            && window.loaded(messages, end)
        {
            self.admission.request_retry();
            let obsolete = window.queued_mut().finish_loading();
            self.settle_keys(id, obsolete);
        }
    }

    /// Adds the deduplication key of a publish that was accepted into `lane`, and returns the key record to
    /// store with it.
    pub(super) fn record_key(
        &mut self,
        now: UnixMillis,
        (id, lane): (QueueId, LaneId),
        key: Bytes,
        message: &Message,
    ) -> Option<Bytes> {
        let queue = self.queues.get_mut(&id)?;
        if queue.queue_scoped_deduplication().is_some() {
            return queue.claim_key(key, KeyOwner::Published, lane, message, now);
        }
        let settings = queue.settings.deduplication.clone()?;
        let window = queue.window.get_or_insert_default();
        window.add(key.clone(), now);
        let gone = window.trim(&settings, now);
        self.settle_keys(id, gone);
        Some(key)
    }

    /// Records a key's position in the log, and settles it if it has already left the window.
    pub(super) fn key_recorded(&mut self, id: QueueId, key: &Bytes, position: Position) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let window = queue.window.get_or_insert_default();
        if let Some(record) = KeyRecord::decode(key) {
            window.queued_mut().stored(record, position);
        } else if let Some(publish_id) = PublishIds::decode(key) {
            window.publish_ids_mut().recorded(publish_id, position);
        } else if let Some(gone) = window.recorded(key, position) {
            self.settle_keys(id, vec![gone]);
        }
    }

    /// Releases all deduplication keys with the scope `queue`. As in RabbitMQ's plugin, a purge also releases
    /// the keys of unacknowledged messages.
    pub(super) fn purge_keys(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let everything = PositionRange { first: Position(1), last: LaneId::KEYS.start() };
        let records = queue.release_keys(std::iter::once(everything));
        self.settle_keys(id, records);
    }

    /// Evicts expired keys, and all keys of queues that no longer use a deduplication window. `ids` must
    /// include every queue that has keys.
    pub(super) fn trim_windows(&mut self, now: UnixMillis, ids: &[QueueId]) {
        let mut gone = Vec::new();
        let windows = ids.iter().filter_map(|id| self.queues.get(id)?.window.as_deref());
        let ids_limit = PublishIds::fair_share(windows.map(|window| window.publish_ids()));
        for id in ids {
            let Some(queue) = self.queues.get_mut(id).filter(|queue| queue.window.is_some()) else {
                continue;
            };
            gone.push((*id, queue.release_stale_keys()));
            if let Some(window) = queue.window.as_deref_mut().filter(|window| !window.is_loading()) {
                gone.push((*id, window.publish_ids_mut().trim_to(ids_limit, now)));
            }
            let settings = queue
                .settings
                .deduplication
                .clone()
                .filter(|settings| settings.scope == DeduplicationScope::Window);
            let nothing = Deduplication::window("", 0);
            let settings = settings.or_else(|| queue.settings.is_known().then_some(nothing));
            if let (Some(window), Some(settings)) = (queue.window.as_deref_mut(), settings)
                && !window.is_loading()
            {
                gone.push((*id, window.trim(&settings, now)));
            }
        }
        for (id, positions) in gone {
            self.settle_keys(id, positions);
        }
    }

    pub(super) fn settle_keys(&mut self, id: QueueId, mut positions: Vec<Position>) {
        positions.sort_unstable();
        self.batcher.settle(id, SettleReason::Expired, PositionRange::collect(positions));
    }
}
