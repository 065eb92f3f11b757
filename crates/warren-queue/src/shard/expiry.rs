//! Deletes queues that have been unused for too long (`x-expires`). Each such queue has a deadline at which it is
//! checked. A use does not move the deadline; the check sets a later one instead.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::{QueueId, UnixMillis};

use super::HostLeader;
use crate::QueueDirectory;

/// Maximum number of queues that are checked per tick.
const CHECKS_PER_TICK: usize = 256;
/// The interval at which a queue is checked while it is in a use that may end without notice.
const POLL_INTERVAL_MS: u64 = 250;

/// The times at which queues must be checked for expiry.
#[derive(Debug, Default)]
pub(super) struct ExpiryChecks {
    by_time: BTreeSet<(UnixMillis, QueueId)>,
    by_queue: BTreeMap<QueueId, UnixMillis>,
    /// When the host was last waiting for claims. Any queue may be in use until every node has reported its consumers.
    awaited_claims_at: UnixMillis,
    /// When to check for auto-delete queues whose consumers were lost with the previous leader.
    abandoned_check: Option<UnixMillis>,
}

impl ExpiryChecks {
    pub(super) fn new(abandoned_check: UnixMillis) -> Self {
        Self { abandoned_check: Some(abandoned_check), ..Self::default() }
    }

    /// Ensures that the queue is checked no later than `at`.
    pub(super) fn schedule(&mut self, id: QueueId, at: UnixMillis) {
        if self.by_queue.get(&id).is_none_or(|scheduled| at < *scheduled) {
            self.cancel(id);
            self.by_queue.insert(id, at);
            self.by_time.insert((at, id));
        }
    }

    pub(super) fn check_abandoned_at(&mut self, at: UnixMillis) {
        self.abandoned_check = Some(at);
    }

    pub(super) fn cancel(&mut self, id: QueueId) {
        if let Some(at) = self.by_queue.remove(&id) {
            self.by_time.remove(&(at, id));
        }
    }

    fn pop_due(&mut self, now: UnixMillis) -> Option<QueueId> {
        let (_, id) = self.by_time.first().copied().filter(|(at, _)| *at <= now)?;
        self.cancel(id);
        Some(id)
    }
}

impl HostLeader {
    /// Returns when the next queue must be checked for expiry.
    pub(super) fn next_expiry_check(&self) -> Option<UnixMillis> {
        self.expiry_checks
            .by_time
            .first()
            .map(|(at, _)| *at)
            .filter(|_| !self.phase.is_taking_over() && !self.is_evacuating)
    }

    /// Whether any queue with `x-expires` has no consumers.
    pub(super) fn has_expiring_queues(&self) -> bool {
        let is_unused = |id: &QueueId| self.queues.get(id).is_none_or(|queue| queue.consumers.is_empty());
        self.expiry_checks.by_queue.keys().any(is_unused)
    }

    /// Requests the deletion of the queues that have expired.
    pub(super) fn expire_queues(&mut self, now: UnixMillis, directory: &dyn QueueDirectory) {
        if self.phase.is_taking_over() || self.is_evacuating {
            self.expiry_checks.awaited_claims_at = now;
            return;
        }
        if self.expiry_checks.abandoned_check.take_if(|at| now >= *at).is_some() {
            let ids: Vec<QueueId> = self.queues.keys().copied().collect();
            ids.into_iter().for_each(|id| self.auto_delete(now, directory, id));
        }
        for _ in 0..CHECKS_PER_TICK {
            let Some(id) = self.expiry_checks.pop_due(now) else { break };
            if self.queue(now, id, directory).is_none() {
                continue;
            }
            // Restoring an idle queue schedules a check, which this one replaces.
            self.expiry_checks.cancel(id);
            if self.expiry_deadline(now, id).is_some_and(|due| due <= now) {
                self.delete_unused(now, directory, id);
            }
            self.schedule_expiry(now, id);
        }
    }

    /// Schedules a queue's next check. Call this whenever a queue with `x-expires` may have stopped being in use.
    pub(super) fn schedule_expiry(&mut self, now: UnixMillis, id: QueueId) {
        if let Some(at) = self.expiry_deadline(now, id) {
            self.expiry_checks.schedule(id, at);
        }
    }

    /// Returns when the queue expires, or when it must be polled if it is in use. Returns `None` if it has no
    /// `x-expires`, is already being deleted, or has consumers or scheduled messages, because it is served when the last
    /// one leaves.
    fn expiry_deadline(&mut self, now: UnixMillis, id: QueueId) -> Option<UnixMillis> {
        let queue = self
            .queues
            .get_mut(&id)
            .filter(|queue| queue.consumers.is_empty() && !queue.usage.deletion().is_decided())?;
        let lease = queue.settings.expires_ms?;
        // RabbitMQ keeps delayed messages in the exchange, where they outlive the queue.
        // An MQTT session must end on time.
        let has_scheduled = !queue.settings.is_mqtt_subscription
            && queue.inventory.scheduled().is_some_and(|scheduled| scheduled.len() > 0);
        queue.usage.record_scheduled(now, has_scheduled);
        if has_scheduled {
            return None;
        }
        if queue.settings.is_linked || queue.consumers.has_gets() {
            queue.usage.record_use(now);
            return Some(UnixMillis(now.0.saturating_add(POLL_INTERVAL_MS)));
        }
        let due = queue.usage.last_used().max(self.expiry_checks.awaited_claims_at).0.saturating_add(lease);
        Some(UnixMillis(due).max(self.reservations.earliest_expiry(id)))
    }
}
