//! Detects duplicate publishes by their [`PublishId`].
//!
//! A stream stores its publish ids in a *companion* queue, which has only a key lane and an id that the
//! catalogue never assigns. Stored streams have their ids there, so the stream's own key lane stays unused.

use std::collections::BTreeSet;

use bytes::Bytes;
use warren_message::PublishId;
use warren_types::{QueueId, UnixMillis};

use super::HostLeader;
use crate::QueueDirectory;
use crate::lane::LaneId;
use crate::queue::{DeduplicationWindow, PublishIds};

/// The bit that is set in a stream's id to form the id of the internal queue that stores its publish ids.
const COMPANION_FLAG: u64 = 1 << 47;

/// Returns the stream that a companion queue belongs to. Any other id is returned unchanged.
pub(super) fn owner(id: QueueId) -> QueueId {
    QueueId(id.0 & !COMPANION_FLAG)
}

/// Maximum number of refused publishes that a host remembers.
const REFUSED_IDS_MAX: usize = 1 << 16;

/// The publishes that a full queue has dead-lettered. MQTT retries them every second, until the queue accepts them.
#[derive(Debug, Default)]
pub(super) struct RefusedIds(BTreeSet<(QueueId, u64, u32, u64)>);

impl RefusedIds {
    /// Returns whether the queue refuses this publish for the first time.
    pub(super) fn insert(&mut self, queue: QueueId, id: PublishId) -> bool {
        if self.0.len() == REFUSED_IDS_MAX {
            self.0.clear();
        }
        self.0.insert((queue, id.connection, id.slot, id.sequence))
    }
}

impl HostLeader {
    fn key_stores(&self, id: QueueId) -> impl Iterator<Item = &DeduplicationWindow> {
        [id, QueueId(id.0 | COMPANION_FLAG)]
            .into_iter()
            .filter_map(|id| self.queues.get(&id)?.window.as_deref())
    }

    /// Returns whether the publish ids that an earlier leader stored for the queue are still being loaded.
    pub(super) fn is_loading_publish_ids(&self, id: QueueId) -> bool {
        self.key_stores(id).any(DeduplicationWindow::is_loading)
    }

    /// Whether the queue has already accepted this publish. If so, its id is renewed.
    pub(super) fn is_duplicate_publish(
        &mut self,
        now: UnixMillis,
        id: QueueId,
        publish_id: PublishId,
    ) -> bool {
        [id, QueueId(id.0 | COMPANION_FLAG)].into_iter().any(|id| {
            let keys = self.queues.get_mut(&id).and_then(|queue| queue.window.as_deref_mut());
            keys.is_some_and(|keys| keys.publish_ids_mut().renew(publish_id, now))
        })
    }

    /// Adds the id of an accepted publish. Returns the lane and the record to store with the message.
    pub(super) fn record_publish_id(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: QueueId,
        publish_id: PublishId,
    ) -> Option<(QueueId, Bytes)> {
        let id = if self.queues.get(&id)?.schedule.is_stream() { QueueId(id.0 | COMPANION_FLAG) } else { id };
        let ids = self.queue(now, id, directory)?.window.get_or_insert_default().publish_ids_mut();
        ids.add(publish_id, now, None);
        let evicted = ids.trim(now);
        self.settle_keys(id, evicted);
        Some((LaneId::KEYS.of(id), PublishIds::encode(publish_id)))
    }
}
