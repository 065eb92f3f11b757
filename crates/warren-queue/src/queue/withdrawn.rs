//! Operator access to messages anywhere in a queue. Browsing has no side effects. A message that is to be
//! deleted or moved is *withdrawn* first, so that no consumer receives it. It is then either removed, once
//! its copy is stored, or restored to its position. Withdrawals are not replicated, so after a leader change
//! the message is ready again.

use std::collections::BTreeMap;

use warren_proto::shard::StoredMessage;
use warren_types::{Position, PositionRange, UnixMillis};

use super::{Cache, Queue, Ready, body_size, size_of};
use crate::PositionSet;
use crate::lane::LaneId;
use crate::scheduler::Status;

/// The status of a message in its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageStatus {
    /// The message is ready for delivery.
    Ready {
        /// Whether the message may have been delivered before.
        redelivered: bool,
    },
    /// A client holds the message, or an operator is deleting or moving it.
    Unacked {
        /// Whether the message had been delivered before.
        redelivered: bool,
    },
    /// The message is delayed.
    Delayed,
}

/// Ready messages that are hidden from consumers while an operator deletes or moves them.
/// One that was waiting for a retry has the time at which its delay ends.
#[derive(Debug, Default)]
pub(crate) struct Withdrawn(BTreeMap<Position, (Ready, Option<UnixMillis>)>);

impl Withdrawn {
    pub(super) fn len(&self) -> u64 {
        self.0.len() as u64
    }

    /// Returns the size of the messages. There are at most a batch of them.
    pub(super) fn bytes(&self) -> u64 {
        self.0.values().map(|(ready, _)| ready.message.size() as u64).sum()
    }

    pub(super) fn insert(&mut self, ready: Ready, retry_at: Option<UnixMillis>) {
        self.0.insert(ready.position, (ready, retry_at));
    }

    pub(super) fn remove(&mut self, position: Position) -> Option<(Ready, Option<UnixMillis>)> {
        self.0.remove(&position)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, position: Position) -> bool {
        self.0.contains_key(&position)
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = Position> {
        self.0.keys().copied()
    }
}

impl Queue {
    /// Returns the status of a stored message, or `None` if it has left the queue.
    pub(crate) fn status_of(&self, position: Position) -> Option<MessageStatus> {
        let id = LaneId::at(position);
        if id.is_bucket() || self.inventory.retries().contains(position) {
            return Some(MessageStatus::Delayed);
        }
        if let Some(stream) = self.schedule.stream() {
            return stream.is_retained(position).then_some(MessageStatus::Ready { redelivered: false });
        }

        if let Some(holder) = self.inventory.unacked().get(position) {
            return Some(MessageStatus::Unacked { redelivered: holder.redelivered });
        }
        if self.inventory.withheld().contains(position) {
            return Some(MessageStatus::Unacked { redelivered: true });
        }
        if let Some((ready, _)) = self.inventory.withdrawn().0.get(&position) {
            return Some(MessageStatus::Unacked { redelivered: ready.redelivered });
        }
        let lane = self.lanes.get(id)?;
        let redelivered = if position > lane.loaded_to {
            if self.deadlines.is_removed(position) {
                return None;
            }
            false
        } else if lane.returned.contains(position) {
            !lane.unseen.contains(position)
        } else if let Some(ready) = lane.requeued.get(&position) {
            ready.redelivered
        } else {
            let index = lane.window.binary_search_by_key(&position, |ready| ready.position).ok()?;
            lane.window.get(index)?.redelivered
        };
        Some(MessageStatus::Ready { redelivered })
    }

    /// Hides a message from consumers so that an operator can delete or move it. `stored` is the message as
    /// read from the store. Returns false if the message is neither ready nor delayed.
    pub(crate) fn withdraw(&mut self, stored: StoredMessage, now: UnixMillis, cache: &mut Cache) -> bool {
        let position = stored.position;
        if LaneId::at(position).is_bucket() {
            return self.inventory.scheduled_mut().is_some_and(|scheduled| scheduled.withdraw(&stored));
        }
        let retry_at = self.inventory.retries().until(position);
        if retry_at.is_some() {
            self.make_ready(position);
        }
        let Some(MessageStatus::Ready { redelivered }) = self.status_of(position) else { return false };
        let is_applied = self.lanes.get(LaneId::at(position)).is_some_and(|lane| position <= lane.tail());
        if self.schedule.is_stream() || !is_applied {
            return false;
        }
        let lane = self.lanes.at(position);
        lane.head_expires_at = None;
        let in_memory = lane.remove_loaded(&PositionSet::from_iter([PositionRange::one(position)])).pop();
        let ready = match in_memory {
            Some(ready) => {
                cache.remove(size_of(&ready.message));
                ready
            }
            None => {
                lane.returned.remove(position);
                lane.unseen.remove(position);
                let counted = self.redeliveries.failures(position);
                let since = if stored.time == UnixMillis(0) { now } else { stored.time };
                Ready {
                    position,
                    redelivered,
                    delivery_count: counted.max(stored.delivery_count),
                    since,
                    expires: self.expires(position, since, &stored.message),
                    message: stored.message,
                }
            }
        };
        self.deadlines.mark_removed(position);
        self.inventory.withdraw(ready, retry_at);
        self.stored.iter_mut().for_each(|stored| stored.keep_replaced(position, false));
        self.schedule.report_status(position, Status::Leaving);
        true
    }

    /// Permanently removes a message that [`Self::withdraw`] hid from consumers. Returns false if it was
    /// purged in the meantime.
    pub(crate) fn remove_withdrawn(&mut self, position: Position) -> bool {
        self.redeliveries.forget(position);
        self.inventory.take_withdrawn(position).is_some()
            || self.inventory.scheduled_mut().is_some_and(|scheduled| scheduled.remove_withdrawn(position))
    }

    /// Undoes [`Self::withdraw`]: the message returns to its original position and state.
    pub(crate) fn restore(&mut self, position: Position, cache: &mut Cache) {
        if let Some(scheduled) = self.inventory.scheduled_mut() {
            scheduled.restore(position);
        }
        let Some((ready, retry_at)) = self.inventory.take_withdrawn(position) else { return };
        let (size, expires) =
            (super::stored_size(&ready.message), self.expires(position, ready.since, &ready.message));
        // The message may have been withdrawn before a new leader had read the earlier TTLs.
        self.restore_ready(Ready { expires, ..ready }, cache);
        if let Some(until) = retry_at {
            self.resume_retry(position, (size, expires), until, cache);
        }
        if let Some(stored) = &mut self.stored {
            stored.recheck_if_replaced(position);
        }
    }

    fn restore_ready(&mut self, mut ready: Ready, cache: &mut Cache) {
        let position = ready.position;
        self.deadlines.mark_restored(position);
        let body = body_size(&ready.message);
        self.inventory.enqueue(1, body);
        self.schedule.report_status(position, Status::Ready);
        self.deadlines.track_expiry(ready.expires, position, body);
        // A client that has received a later message gets this one out of order, as after a return.
        let seen_to = self.redeliveries.seen_to().max(self.inventory.unacked().last().unwrap_or(Position(0)));
        ready.redelivered |= position < seen_to;
        let lane = self.lanes.at(position);
        lane.head_expires_at = None;
        if position > lane.loaded_to {
            // The message is read again when it reaches the head.
            return;
        }
        cache.add(size_of(&ready.message));
        if position <= lane.delivered_to {
            lane.requeued.insert(position, ready);
        } else if let Err(index) = lane.window.binary_search_by_key(&position, |ready| ready.position) {
            lane.window.insert(index, ready);
        }
    }
}
