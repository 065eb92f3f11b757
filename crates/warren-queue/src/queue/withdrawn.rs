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
#[derive(Debug, Default)]
pub(crate) struct Withdrawn(BTreeMap<Position, Ready>);

impl Withdrawn {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, position: Position) -> bool {
        self.0.contains_key(&position)
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = Position> {
        self.0.keys().copied()
    }

    /// Drops all messages that an operator is deleting or moving, because the queue is purged. Returns how
    /// many there were.
    pub(super) fn clear(&mut self) -> u64 {
        std::mem::take(&mut self.0).len() as u64
    }
}

impl Queue {
    /// Returns the status of a stored message, or `None` if it has left the queue.
    pub(crate) fn status_of(&self, position: Position) -> Option<MessageStatus> {
        let id = LaneId::at(position);
        if id.is_bucket() || self.retries.contains(position) {
            return Some(MessageStatus::Delayed);
        }
        if let Some(stream) = &self.stream {
            return stream.is_retained(position).then_some(MessageStatus::Ready { redelivered: false });
        }

        if let Some(holder) = self.unacked.get(position) {
            return Some(MessageStatus::Unacked { redelivered: holder.redelivered });
        }
        if self.withheld.contains(position) {
            return Some(MessageStatus::Unacked { redelivered: true });
        }
        if let Some(ready) = self.withdrawn.0.get(&position) {
            return Some(MessageStatus::Unacked { redelivered: ready.redelivered });
        }
        let lane = self.lane(id)?;
        let redelivered = if position > lane.loaded_to {
            if self.expiring.as_ref().is_some_and(|expiring| expiring.is_removed(position)) {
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
    /// read from the store. Returns false if the message is not ready.
    pub(crate) fn withdraw(&mut self, stored: StoredMessage, now: UnixMillis, cache: &mut Cache) -> bool {
        let position = stored.position;
        let Some(MessageStatus::Ready { redelivered }) = self.status_of(position) else { return false };
        let is_applied = self.lane(LaneId::at(position)).is_some_and(|lane| position <= lane.tail());
        if self.stream.is_some() || !is_applied {
            return false;
        }
        let lane = self.lane_at(position);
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
                let counted = self.counts.get(&position).copied().unwrap_or_default();
                let since = if stored.time == UnixMillis(0) { now } else { stored.time };
                Ready {
                    position,
                    redelivered,
                    delivery_count: counted.max(stored.delivery_count),
                    since,
                    expires: self.expires(since, &stored.message),
                    message: stored.message,
                }
            }
        };
        self.expiring.get_or_insert_default().mark_removed(position);
        self.live = self.live.saturating_sub(1);
        if !self.unknown_size.remove(position) {
            self.ready_bytes = self.ready_bytes.saturating_sub(body_size(&ready.message));
        }
        self.withdrawn.0.insert(position, ready);
        self.report_status(position, Status::Leaving);
        true
    }

    /// Permanently removes a message that [`Self::withdraw`] hid from consumers. Returns false if it was
    /// purged in the meantime.
    pub(crate) fn remove_withdrawn(&mut self, position: Position) -> bool {
        self.counts.remove(&position);
        self.acquired.remove(&position);
        self.withdrawn.0.remove(&position).is_some()
    }

    /// Undoes [`Self::withdraw`]: the message becomes ready again at its original position.
    pub(crate) fn restore(&mut self, position: Position, cache: &mut Cache) {
        let Some(mut ready) = self.withdrawn.0.remove(&position) else { return };
        if let Some(expiring) = &mut self.expiring {
            expiring.mark_restored(position);
        }
        let body = body_size(&ready.message);
        self.live += 1;
        self.report_status(position, Status::Ready);
        self.ready_bytes = self.ready_bytes.saturating_add(body);
        let expires = ready.expires;
        // A client that has received a later message gets this one out of order, as after a return.
        let seen_to = self.seen_to.max(self.unacked.last().unwrap_or(Position(0)));
        ready.redelivered |= position < seen_to;
        let lane = self.lane_at(position);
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
        self.track_expiry(expires, position, body);
    }
}
