//! Running totals of each virtual host's messages, for `max-bytes`. A measurement visits only the queues that have
//! changed since the previous one, and a host that is never measured keeps nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_proto::history::Evictable;
use warren_types::QueueId;

use super::HostLeader;
use crate::QueueDirectory;
use crate::queue::Queue;

/// What a virtual host has on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VhostUsage {
    /// The size of its messages, including delayed and unacknowledged ones, and the parked ones that are never evicted.
    pub bytes: u64,
    /// The disk space that its histories took at their last check.
    pub history_bytes: u64,
    /// The parked messages that may be evicted, by queue.
    pub evictable: BTreeMap<QueueId, Evictable>,
    /// The queues that hold no message at all, and have a consumer that would take one.
    pub waiting_queues: BTreeSet<QueueId>,
}

/// One queue's part of a [`VhostUsage`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Share {
    bytes: u64,
    history_bytes: u64,
    evictable: Option<Evictable>,
    is_waiting: bool,
}

#[derive(Debug, Default)]
pub(super) struct RunningTotals {
    by_vhost: BTreeMap<Arc<str>, VhostUsage>,
    /// The shares that are not empty.
    by_queue: BTreeMap<QueueId, (Arc<str>, Share)>,
}

impl RunningTotals {
    fn remove(&mut self, id: QueueId) {
        let Some((vhost, share)) = self.by_queue.remove(&id) else { return };
        let Some(total) = self.by_vhost.get_mut(&vhost) else { return };
        total.bytes = total.bytes.saturating_sub(share.bytes);
        total.history_bytes = total.history_bytes.saturating_sub(share.history_bytes);
        total.waiting_queues.remove(&id);
        total.evictable.remove(&id);
        if *total == VhostUsage::default() {
            self.by_vhost.remove(&vhost);
        }
    }

    fn insert(&mut self, id: QueueId, vhost: Arc<str>, share: Share) {
        let total = self.by_vhost.entry(Arc::clone(&vhost)).or_default();
        total.bytes = total.bytes.saturating_add(share.bytes);
        total.history_bytes = total.history_bytes.saturating_add(share.history_bytes);
        total.evictable.extend(share.evictable.map(|evictable| (id, evictable)));
        total.waiting_queues.extend(share.is_waiting.then_some(id));
        self.by_queue.insert(id, (vhost, share));
    }
}

impl HostLeader {
    /// Returns the usage of every virtual host that has any.
    pub fn usage_by_vhost(&mut self, directory: &dyn QueueDirectory) -> &BTreeMap<Arc<str>, VhostUsage> {
        let changed = self.worklist.take_changed().unwrap_or_else(|| {
            self.vhost_totals = RunningTotals::default();
            self.queues.keys().copied().chain(self.histories.queues()).collect()
        });
        for id in changed {
            self.vhost_totals.remove(id);
            let share = self.share_of(id);
            // The virtual host is unknown until this node's catalogue has the queue.
            if id > directory.newest() {
                self.worklist.mark_changed(id);
            }
            if share != Share::default()
                && let Some(vhost) = directory.charged_vhost(id)
            {
                self.vhost_totals.insert(id, vhost, share);
            }
        }
        &self.vhost_totals.by_vhost
    }

    fn share_of(&self, id: QueueId) -> Share {
        let queue = self.queues.get(&id);
        let (queued, parking) =
            (queue.map_or(0, |queue| queue.inventory.stored_bytes()), self.histories.parking());
        Share {
            bytes: queued.saturating_add(parking.protected_bytes(id)),
            evictable: Some(parking.evictable(id)).filter(|it| it.bytes > 0 && !self.histories.is_pinned(id)),
            history_bytes: self.history_bytes(&[id]),
            is_waiting: queue.is_some_and(|queue| awaits_message(queue)),
        }
    }

    /// Checks that no queue has changed without being marked. The cost is linear in the number of queues.
    ///
    /// # Errors
    /// Returns a description of the first such queue.
    pub fn check_usage(&self, directory: &dyn QueueDirectory) -> Result<(), String> {
        let ids = self.queues.keys().chain(self.vhost_totals.by_queue.keys()).copied();
        for id in ids.chain(self.histories.queues()).filter(|id| !self.worklist.may_have_changed(*id)) {
            let counted =
                self.vhost_totals.by_queue.get(&id).map_or_else(Share::default, |(_, share)| *share);
            let actual = self.share_of(id);
            if counted != actual && directory.charged_vhost(id).is_some() {
                return Err(format!("queue {id}: counted {counted:?}, but has {actual:?}"));
            }
        }
        Ok(())
    }
}

fn awaits_message(queue: &Queue) -> bool {
    let counts = queue.counts();
    !queue.schedule.is_stream()
        && counts.ready + counts.unacked + counts.delayed == 0
        && (queue.consumers.has_gets() || queue.consumers.capacity(1) > 0)
        && !queue.is_paused()
}
