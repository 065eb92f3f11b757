//! The deleted queues that had a history. The catalogue keeps their declarations and bindings until the history
//! expires, so that an operator can restore them.

use std::sync::Arc;

use warren_proto::catalogue::{DeletedQueue, Deletion};
use warren_types::history::HistoryLimits;
use warren_types::queue_arguments::PolicyKey;
use warren_types::{Feature, QueueId, QueueSpec, UnixMillis};

use crate::state::Catalogue;

/// Maximum number of deleted queues. Beyond it, the one that was declared first is dropped. Every replica must use the
/// same value.
const DELETED_QUEUES_MAX: usize = 100_000;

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

    /// Returns the limits of a queue's history, or `None` if it keeps none. Policies apply to deleted queues too.
    #[must_use]
    pub fn history_limits(&self, id: QueueId) -> Option<HistoryLimits> {
        self.queue_settings(self.current_or_deleted_queue(id)?).history
    }

    /// Returns what to put into the command that deletes a queue, if the queue has a history.
    #[must_use]
    pub fn deletion(&self, id: QueueId, user: &str, time: UnixMillis) -> Option<Deletion> {
        let expires_at = UnixMillis(time.0.saturating_add(self.history_limits(id)?.ttl_ms));
        Some(Deletion { user: user.to_owned(), time, expires_at })
    }

    /// Keeps a queue that is about to be deleted.
    pub(crate) fn keep_deleted(&mut self, id: QueueId, deletion: &Deletion) {
        let Some(spec) = self.queue_by_id(id).cloned() else { return };
        let bindings = self.bindings_of_queue(id).collect();
        if self.deleted_queues.len() >= DELETED_QUEUES_MAX {
            self.deleted_queues.pop_first();
        }
        self.deleted_queues.insert(id, Arc::new(DeletedQueue { spec, bindings, deletion: deletion.clone() }));
    }

    /// Whether there is a deleted queue, or a policy that sets up a history.
    pub(crate) fn stores_history(&self) -> bool {
        let mut policies =
            self.vhosts.keys().flat_map(|name| self.policies(name, false).chain(self.policies(name, true)));
        !self.deleted_queues.is_empty()
            || policies.any(|policy| {
                PolicyKey::all_in(&policy.definition).any(|(_, key)| key.feature == Some(Feature::History))
            })
    }
}
