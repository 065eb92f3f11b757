//! The deleted queues that had a history, or may have parked messages. The catalogue keeps their declarations and
//! bindings until the history has expired and no message is parked, so that an operator can restore them.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::catalogue::{DeletedQueue, Deletion};
use warren_types::history::HistoryLimits;
use warren_types::parking::ParkedLimits;
use warren_types::{QueueHost, QueueId, QueueSpec, UnixMillis};

use crate::arguments::is_stream;
use crate::state::Catalogue;

/// Maximum number of deleted queues, and how many are dropped to make room. Every replica must use the same values.
const DELETED_QUEUES_MAX: usize = 100_000;
const EVICTED_AT_ONCE: usize = 1000;

impl Catalogue {
    /// Returns the deleted queues that can be restored, in the order of their declaration.
    pub fn deleted_queues(&self) -> impl Iterator<Item = &Arc<DeletedQueue>> {
        self.deleted_queues.values()
    }

    /// Returns a deleted queue that can be restored.
    #[must_use]
    pub fn deleted_queue(&self, id: QueueId) -> Option<&Arc<DeletedQueue>> {
        self.deleted_queues.get(&id)
    }

    /// Returns the declaration of a queue that exists or can be restored.
    #[must_use]
    pub fn current_or_deleted_queue(&self, id: QueueId) -> Option<&Arc<QueueSpec>> {
        self.queue_by_id(id).or_else(|| Some(&self.deleted_queue(id)?.spec))
    }

    /// Returns the limits of a queue's history, or `None` if it records none. Policies apply to deleted queues too, and
    /// without one, a deleted queue keeps the limits that it had.
    #[must_use]
    pub fn history_limits(&self, id: QueueId) -> Option<HistoryLimits> {
        match self.queue_by_id(id) {
            Some(spec) => self.queue_settings(spec).history,
            None => self.limits_of_deleted(self.deleted_queue(id)?),
        }
    }

    fn limits_of_deleted(&self, deleted: &DeletedQueue) -> Option<HistoryLimits> {
        let Deletion { limits, keeps_parked, .. } = deleted.deletion;
        // A later policy cannot bring back the messages of a queue that had no history.
        if keeps_parked && limits.is_none() {
            return None;
        }
        self.queue_settings(&deleted.spec).history.or(limits)
    }

    /// Returns the limits on a queue's parked messages, or `None` if the queue neither exists nor is kept as deleted.
    #[must_use]
    pub fn parked_limits(&self, id: QueueId) -> Option<ParkedLimits> {
        Some(self.queue_settings(self.current_or_deleted_queue(id)?).parked_limits)
    }

    /// Returns whether a current or deleted queue records a history that can be read.
    #[must_use]
    pub fn has_history(&self, id: QueueId) -> bool {
        self.history_limits(id).is_some()
    }

    /// Returns whether a current or deleted queue may have entries. Only its shard knows whether it has some from a
    /// policy that it has lost.
    #[must_use]
    pub fn may_have_history(&self, id: QueueId) -> bool {
        self.current_or_deleted_queue(id).is_some_and(|spec| {
            matches!(spec.host, QueueHost::Shard(_)) && (!is_stream(&spec.arguments) || self.has_history(id))
        })
    }

    /// Returns what to put into the command that deletes a queue, if the queue has a history.
    #[must_use]
    pub fn deletion(&self, id: QueueId, user: &str, time: UnixMillis) -> Option<Deletion> {
        let limits = Some(self.history_limits(id)?);
        Some(Deletion { user: user.to_owned(), time, limits, keeps_parked: false })
    }

    /// Returns the time until which a deleted queue can be restored, under the current policies.
    #[must_use]
    pub fn restorable_until(&self, deleted: &DeletedQueue) -> UnixMillis {
        let until = |limits: HistoryLimits| deleted.deletion.time.0.saturating_add(limits.ttl_ms);
        UnixMillis(self.limits_of_deleted(deleted).map_or(0, until))
    }

    /// Keeps a queue that is about to be deleted.
    pub(crate) fn keep_deleted(&mut self, id: QueueId, deletion: &Deletion) {
        let Some(spec) = self.queue_by_id(id).cloned() else { return };
        let bindings = self.bindings_of_queue(id).collect();
        if self.deleted_queues.len() >= DELETED_QUEUES_MAX && !deletion.keeps_parked {
            self.evict_deleted();
        }
        self.deleted_queues.insert(id, Arc::new(DeletedQueue { spec, bindings, deletion: deletion.clone() }));
    }

    /// Drops a deleted queue. Returns false if there is none with this id.
    pub(crate) fn forget_deleted(&mut self, id: QueueId) -> bool {
        let is_known = self.deleted_queues.remove(&id).is_some();
        if is_known {
            self.altered_queues.remove(&id);
        }
        is_known
    }

    /// Returns the deleted queues that should be dropped to make room, unless they have parked messages. Only the leaders
    /// of their shards know that, so the catalogue never drops them by itself.
    #[must_use]
    pub fn surplus_deleted_queues(&self) -> Vec<QueueId> {
        if self.deleted_queues.len() < DELETED_QUEUES_MAX {
            return Vec::new();
        }
        self.earliest_deletions(|deletion| deletion.keeps_parked && deletion.limits.is_some())
    }

    /// Returns the earliest deletions of the virtual host that has the most, so that one tenant cannot displace another's.
    fn earliest_deletions(&self, is_wanted: impl Fn(&Deletion) -> bool) -> Vec<QueueId> {
        let mut by_vhost = BTreeMap::<&str, Vec<(UnixMillis, QueueId)>>::new();
        for (id, deleted) in self.deleted_queues.iter().filter(|(_, deleted)| is_wanted(&deleted.deletion)) {
            by_vhost.entry(&deleted.spec.vhost).or_default().push((deleted.deletion.time, *id));
        }
        let mut deletions = by_vhost.into_values().max_by_key(Vec::len).unwrap_or_default();
        deletions.sort_unstable();
        deletions.into_iter().take(EVICTED_AT_ONCE).map(|(_, id)| id).collect()
    }

    fn evict_deleted(&mut self) {
        for id in self.earliest_deletions(|deletion| !deletion.keeps_parked) {
            self.forget_deleted(id);
        }
        // This makes the leaders check their histories, and erase those that no queue has any more.
        self.settings_revision = self.revision.saturating_add(1);
    }
}
