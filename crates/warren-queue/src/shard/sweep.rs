//! Periodic cleanup. A queue enters the sweep when it is served or needs attention, and leaves it once it has been
//! quiet for a while, so the cost depends on recent activity and not on the number of queues.

use warren_types::{QueueId, UnixMillis};

use super::{HostLeader, publish_ids};
use crate::{Output, QueueDirectory};

/// How long a queue must have been quiet before it leaves the sweep. Its recent rates are 0 by then.
const QUIET_MS: u64 = 10_000;
/// How long a request waits for dead letters before a sweep responds to it. This must exceed the connection's own
/// timeout of 250 ms.
const DEAD_LETTER_TIMEOUT_MS: u64 = 1_000;

impl HostLeader {
    /// Includes a queue in the next sweep.
    pub(super) fn track(&mut self, id: QueueId) {
        self.worklist.track(id, self.queues.get_mut(&id).map(Box::as_mut));
    }

    /// Performs periodic cleanup, and acts on changes that no input reported, such as queues deleted while
    /// the host had no leader and deletions that were not carried out.
    pub(super) fn sweep(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        outputs: &mut Vec<Output>,
    ) {
        let Some(ids) = self.worklist.start_sweep(now, self.config.sweep_interval_ms) else { return };
        self.catalogue.remove_announced(directory);
        self.trim_windows(now, &ids);
        for id in ids {
            let is_past = |used: UnixMillis| now.0 >= used.0.saturating_add(self.config.sweep_interval_ms);
            let is_misplaced = !self.is_evacuating
                && directory.is_on_other_host(id)
                && self.queues.get(&id).is_some_and(|queue| is_past(queue.usage.last_used()));
            if is_misplaced || self.is_gone(id, directory) {
                self.on_queue_deleted(directory, id, outputs);
            } else {
                self.sweep_queue(now, id, outputs);
                self.untrack_if_quiet(now, directory, id);
            }
        }
        self.resume_auto_deletes(now, directory);
    }

    /// Whether the queue was deleted or has moved to another host.
    pub(super) fn is_gone(&self, id: QueueId, directory: &dyn QueueDirectory) -> bool {
        let owner = publish_ids::owner(id);
        (owner <= directory.newest() && directory.queue(owner).is_none())
            || self.has_moved_away(id, directory)
    }

    fn sweep_queue(&mut self, now: UnixMillis, id: QueueId, outputs: &mut Vec<Output>) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.prune_expiring();
        if queue.has_unused_mark() {
            self.proposals.request_mark(id);
        }
        let has_obsolete_state = queue.has_obsolete_state();
        let had_old_purges = queue.stored.as_mut().is_some_and(|stored| stored.prune_purges(now));
        if queue.reset_depth() | queue.schedule_age_check(now) | has_obsolete_state | had_old_purges {
            self.worklist.touch(queue);
        }
        // A record in flight may archive a bucket's last message.
        let may_archive = queue.settings.history.is_some()
            && (self.batcher.has_archives(id) || self.proposals.in_flight() > 0);
        if let Some(delayed) = queue.inventory.scheduled_mut().filter(|_| !may_archive) {
            delayed
                .take_expired_buckets(now, |lane| self.histories.uses_lane(id, lane))
                .into_iter()
                .for_each(|lane| self.batcher.drop_lane(lane.of(id)));
        }
        // Old requests time out, because a queue that dead-letters constantly always has a dead letter in flight.
        let until = UnixMillis(now.0.saturating_sub(DEAD_LETTER_TIMEOUT_MS));
        queue.respond_after_dead_letters(until, &self.sessions, outputs);
        if queue.usage.deletion_mut().take_retry(now, self.config.sweep_interval_ms) {
            self.batcher.defer_deletion(id);
        }
    }

    /// Takes a quiet queue out of the sweep, and reduces it to its idle form if possible.
    fn untrack_if_quiet(&mut self, now: UnixMillis, directory: &dyn QueueDirectory, id: QueueId) {
        let Some(queue) = self.queues.get_mut(&id) else { return self.worklist.remove(id) };
        let is_quiet = now.0.saturating_sub(queue.hosting.served_at().0) >= QUIET_MS;
        // The idle form does not keep the flag that postpones new consumers.
        let awaits_consumers = queue.usage.is_ranked() && self.phase.is_taking_over();
        if !is_quiet || awaits_consumers || queue.needs_sweep() || self.catalogue.is_unannounced(id) {
            return;
        }
        self.worklist.untrack(queue);
        let may_auto_delete =
            queue.usage.had_consumer() && directory.queue(id).is_none_or(|spec| spec.auto_delete);
        if let Some(idle) = queue.to_idle().filter(|_| !may_auto_delete) {
            self.idle.insert(id, idle, &queue.meter);
            self.remove_queue(id);
        }
    }
}
