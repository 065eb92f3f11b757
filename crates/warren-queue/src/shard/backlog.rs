//! Handles a migration link's requests about a queue whose backlog is on another broker.

use std::collections::BTreeSet;

use warren_types::tally::{Taken, Tally};
use warren_types::{QueueId, UnixMillis};

use super::HostLeader;
use crate::{BacklogState, QueueDirectory};

/// The host's part in migrations.
#[derive(Debug, Default)]
pub(super) struct Migrations {
    /// The id of the latest snapshot of messages that are held back.
    last_snapshot: u64,
    /// Auto-delete queues that lost their last consumer during a migration.
    deferred_auto_deletes: BTreeSet<QueueId>,
}

impl Migrations {
    pub(super) fn defer_auto_delete(&mut self, id: QueueId) {
        self.deferred_auto_deletes.insert(id);
    }
}

impl HostLeader {
    /// Releases the held-back messages of `snapshot` if it is the latest one, and takes a new snapshot. Pass
    /// 0 to release nothing. Returns `None` if this host has not used the queue.
    pub fn release_held(&mut self, now: UnixMillis, id: QueueId, snapshot: u64) -> Option<BacklogState> {
        let queue = self.queues.get_mut(&id)?;
        // The id must be unique across leaders, because an earlier leader's snapshot is meaningless
        // here.
        let migrations = self.admission.migrations_mut();
        migrations.last_snapshot = now.0.max(migrations.last_snapshot + 1);
        let state = queue.release(snapshot, migrations.last_snapshot, now);
        self.worklist.touch(queue);
        Some(state)
    }

    /// Returns a queue's counts for a migration, or `None` if they are not available yet.
    pub fn tally(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: QueueId,
        migration: u64,
    ) -> Option<Tally> {
        self.queue(now, id, directory)?.tally(migration)
    }

    /// Stores a link's count, and emits [`Output::Removed`] with `ticket` once it is committed. [`Self::tally`] must
    /// have just succeeded for the queue.
    pub fn record_taken(&mut self, id: QueueId, migration: u64, taken: Taken, ticket: u64) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.record_taken(migration, taken);
            self.worklist.touch(queue);
        }
        self.batcher.defer_removal(ticket);
    }

    /// Deletes the auto-delete queues whose deletion was deferred during a migration. A queue that still has
    /// messages is kept for its next consumer.
    pub(super) fn resume_auto_deletes(&mut self, now: UnixMillis, directory: &dyn QueueDirectory) {
        for id in std::mem::take(&mut self.admission.migrations_mut().deferred_auto_deletes) {
            match self.queues.get(&id) {
                Some(queue) if !queue.inventory.is_empty() => {
                    self.admission.migrations_mut().defer_auto_delete(id)
                }
                Some(_) => self.auto_delete(now, directory, id),
                None => {}
            }
        }
    }
}
