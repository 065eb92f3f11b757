//! Moves delayed messages from their buckets into their queue when they are due.

use warren_message::scheduling::delivery_time;
use warren_proto::shard::StoredMessage;
use warren_types::history::{Cause, RemovalReason};
use warren_types::{Message, Overflow, Position, PositionRange, QueueId, UnixMillis};

use super::HostLeader;
use super::deduplication::{self, DueCheck};
use crate::lane::{self, LaneId};
use crate::queue::{KeyOwner, Queue};
use crate::wall_offset::WallOffset;
use crate::{DeathReason, Output};

impl HostLeader {
    /// Sets the offset for the delivery times that arrive from now on. The host's time must advance before the next
    /// input.
    pub fn set_wall_offset(&mut self, offset: WallOffset) {
        self.admission.set_wall_offset(offset);
    }

    /// Enqueues the queue's delayed messages that are due, and requests reads of those that soon will be.
    pub(super) fn load_delayed(&mut self, now: UnixMillis, id: QueueId, outputs: &mut Vec<Output>) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if (queue.is_loading_keys() && queue.queue_scoped_deduplication().is_some())
            || queue.message_keys.as_ref().is_some_and(|keys| keys.is_loading())
        {
            // Due messages need the keys. The queue is served again once they are loaded.
            return;
        }
        if queue.defers_due_messages(self.phase.is_taking_over()) {
            return;
        }
        let Some(delayed) = queue.inventory.scheduled_mut() else { return };
        while let Some(scan) = delayed.start_next_scan(now) {
            outputs.push(Output::Load {
                queue: LaneId::at(scan.after).of(id),
                after: lane::stored(scan.after),
                max_messages: scan.max_messages,
                max_bytes: scan.max_bytes,
            });
        }
        let interval_ms = self.config.due_interval_ms;
        let due = Vec::from_iter(std::iter::from_fn(|| delayed.take_due(now, interval_ms)));
        let budget = self.cache.read_ahead_budget(id, delayed.timetable_len());
        outputs.extend(delayed.start_next_read(now, budget).map(|read| read.into_output(id, 0)));
        self.cache.set_read_ahead(id, delayed.loaded_bytes());
        for (position, message) in due {
            self.on_due(now, id, position, message);
        }
    }

    /// Accepts messages that were read from a bucket to find their due times.
    pub(super) fn on_bucket_scanned(
        &mut self,
        id: QueueId,
        lane: LaneId,
        messages: &[StoredMessage],
        end: bool,
    ) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        self.worklist.touch(queue);
        if let Some(delayed) = queue.inventory.scheduled_mut() {
            delayed.on_scanned(lane, messages, end);
        }
    }

    /// A due message enters the queue even if it is full, because it is already confirmed and can no longer be nacked.
    /// With `reject-publish-dlx`, it is dead-lettered instead.
    fn on_due(&mut self, now: UnixMillis, id: QueueId, position: Position, message: Message) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let wall_offset = self.admission.wall_offset();
        match delivery_time(&message).map(|due| wall_offset.to_host(due)).filter(|due| *due > now) {
            // The message is due later than any bucket reached when it was published.
            Some(due) => {
                let to = queue.inventory.scheduled_or_default().choose_lane(due, now, wall_offset);
                queue.admit(to, &message, now);
                let from = LaneId::at(position).of(id);
                self.batcher.move_message(from, lane::stored(position), to.of(id), message, None);
            }
            None => self.enqueue_due(now, id, position, message),
        }
    }

    /// Moves a message that has been taken out of its bucket into the queue.
    pub(super) fn enqueue_due(&mut self, now: UnixMillis, id: QueueId, position: Position, message: Message) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let key = match deduplication::check_due(queue, &message, now) {
            DueCheck::NoKey => None,
            DueCheck::New(key) => Some(key),
            DueCheck::Duplicate => {
                queue.meter.total_mut().duplicate += 1;
                return self.batcher.remove(
                    queue,
                    &Cause::new(RemovalReason::Replaced),
                    vec![PositionRange::one(position)],
                );
            }
        };
        if queue.settings.overflow == Overflow::RejectPublishDeadLetter
            && queue.has_dead_letter_exchange()
            && !queue.inventory.dead_letters().is_full()
            && queue.refuses_due(&message)
        {
            return queue.inventory.dead_letters_mut().add(position, DeathReason::MaxLength, 0, message);
        }
        let to = queue.lane_for(&message);
        queue.admit(to, &message, now);
        let key = key.and_then(|key| queue.claim_key(key, KeyOwner::Due, to, &message, now));
        self.store_order(id);
        self.batcher.move_message(
            LaneId::at(position).of(id),
            lane::stored(position),
            to.of(id),
            message,
            key,
        );
    }
}

impl Queue {
    /// Whether the leader cannot decide yet which lane a due message enters, or whether it fits.
    pub(super) fn defers_due_messages(&self, is_taking_over: bool) -> bool {
        // A hold may have outlasted its policy, which only the stored state shows.
        self.is_loading_stored_state()
            // The counts decide whether a due message is dead-lettered.
            || (self.settings.overflow == Overflow::RejectPublishDeadLetter
                && self.has_length_limit()
                && (is_taking_over || self.is_counting()))
    }
}
