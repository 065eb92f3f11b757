//! Decides to delete a queue that is unused or empty. The shell then removes it from the catalogue, and the sweep repeats
//! the request until that has happened.

use warren_proto::session::{DeleteOutcome, SessionResponse};
use warren_types::{QueueHost, QueueId, UnixMillis};

use super::HostLeader;
use crate::QueueDirectory;
use crate::queue::deletion::Refusal;

impl HostLeader {
    /// Deletes a queue that has expired or lost its last consumer.
    pub(super) fn delete_unused(&mut self, now: UnixMillis, directory: &dyn QueueDirectory, id: QueueId) {
        self.decide_deletion(now, directory, id, Refusal::Consumers);
        self.batcher.defer_deletion(id);
    }

    /// Checks the conditions of a client's deletion. The client's node requests it first, so that it has the user's name.
    pub(super) fn check_delete(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: QueueId,
        if_unused: bool,
        if_empty: bool,
    ) -> SessionResponse {
        if !self.exists(id, directory) {
            return SessionResponse::NoQueue;
        }
        let Some(queue) = self.queue(now, id, directory) else { return SessionResponse::NoQueue };
        // When both conditions fail, RabbitMQ reports `if_empty`.
        if if_empty && !queue.is_empty() {
            return SessionResponse::CheckDelete(DeleteOutcome::NotEmpty);
        }
        if if_unused && !queue.consumers.is_empty() {
            return SessionResponse::CheckDelete(DeleteOutcome::InUse);
        }
        let messages = queue.ready();
        if if_empty {
            self.decide_deletion(now, directory, id, Refusal::ConsumersAndPublishes);
        } else if if_unused {
            self.decide_deletion(now, directory, id, Refusal::Consumers);
        }
        SessionResponse::CheckDelete(DeleteOutcome::Allowed { messages })
    }

    /// The caller must not act on the decision before the next record is committed.
    fn decide_deletion(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: QueueId,
        refusal: Refusal,
    ) {
        let Some(deletion) = self.queues.get_mut(&id).map(|queue| queue.usage.deletion_mut()) else { return };
        deletion.decide(now, refusal);
        // The next host of a transient queue decides for itself, and the catalogue refuses this host's request.
        if matches!(self.config.host, QueueHost::Shard(_))
            && directory.stores_deletions()
            && let Some(lane) = deletion.store()
        {
            self.batcher.mark_used(lane.of(id));
        }
        self.track(id);
    }
}
