//! Operators' access to messages anywhere in the queue. Browsing changes nothing. A message that is to be
//! deleted or moved is *withdrawn* first, so that no consumer gets it. It is removed once its copy is stored,
//! or else restored to its position. Only this leader knows about the withdrawal; under the next one the
//! message is ready.

use std::collections::BTreeMap;

use warren_proto::shard::StoredMessage;
use warren_types::{Position, PositionRange, UnixMillis};

use super::{Cache, Queue, Ready, body_of, size_of};
use crate::PositionSet;
use crate::lane::LaneId;

/// What a queue is doing with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The next consumer gets it.
    Ready {
        /// Whether it may have been delivered before.
        redelivered: bool,
    },
    /// A client holds it, or an operator is taking it away.
    Unacked {
        /// Whether it was delivered before that.
        redelivered: bool,
    },
    /// It is ready later.
    Delayed,
}

/// The messages that are withdrawn, as they were when they were ready.
#[derive(Debug, Default)]
pub(crate) struct Withdrawn(BTreeMap<Position, Ready>);

impl Withdrawn {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, position: Position) -> bool {
        self.0.contains_key(&position)
    }

    /// Forgets all of them, which a purge removes; returns their number.
    pub(super) fn clear(&mut self) -> u64 {
        std::mem::take(&mut self.0).len() as u64
    }
}

impl Queue {
    /// The state of a stored message; `None` if it has left the queue.
    pub(crate) fn place_of(&self, position: Position) -> Option<Place> {
        if let Some(stream) = &self.stream {
            return stream.keeps(position).then_some(Place::Ready { redelivered: false });
        }
        let id = LaneId::at(position);
        if id.is_bucket() || self.retries.contains(position) {
            return Some(Place::Delayed);
        }
        if let Some(holder) = self.unacked.get(position) {
            return Some(Place::Unacked { redelivered: holder.redelivered });
        }
        if self.withheld.contains(position) {
            return Some(Place::Unacked { redelivered: true });
        }
        if let Some(ready) = self.withdrawn.0.get(&position) {
            return Some(Place::Unacked { redelivered: ready.redelivered });
        }
        let lane = self.lane(id)?;
        let redelivered = if position > lane.loaded_to {
            if self.expiring.as_ref().is_some_and(|expiring| expiring.has_left(position)) {
                return None;
            }
            false
        } else if lane.returned.contains(position) {
            !lane.unseen.contains(position)
        } else if let Some(ready) = lane.back.get(&position) {
            ready.redelivered
        } else {
            let place = lane.window.binary_search_by_key(&position, |ready| ready.position).ok()?;
            lane.window.get(place)?.redelivered
        };
        Some(Place::Ready { redelivered })
    }

    /// Withdraws a ready message, as it was read from the store; false if it is not ready.
    pub(crate) fn withdraw(&mut self, stored: StoredMessage, now: UnixMillis, cache: &mut Cache) -> bool {
        let position = stored.position;
        let Some(Place::Ready { redelivered }) = self.place_of(position) else { return false };
        let is_applied = self.lane(LaneId::at(position)).is_some_and(|lane| position <= lane.tail());
        if self.stream.is_some() || !is_applied {
            return false;
        }
        let lane = self.lane_at(position);
        lane.head_expires_at = None;
        let in_memory = lane.take_out(&PositionSet::from_iter([PositionRange::one(position)])).pop();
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
                    expires: self.expires(since, &stored.message),
                    message: stored.message,
                }
            }
        };
        self.expiring.get_or_insert_default().leave(position);
        self.live = self.live.saturating_sub(1);
        if !self.unweighed.remove(position) {
            self.ready_bytes = self.ready_bytes.saturating_sub(body_of(&ready.message));
        }
        self.withdrawn.0.insert(position, ready);
        true
    }

    /// Permanently removes a withdrawn message; false if it was purged in the meantime.
    pub(crate) fn remove_withdrawn(&mut self, position: Position) -> bool {
        self.counts.remove(&position);
        self.acquired.remove(&position);
        self.withdrawn.0.remove(&position).is_some()
    }

    /// Puts a withdrawn message back to its place.
    pub(crate) fn restore(&mut self, position: Position, cache: &mut Cache) {
        let Some(mut ready) = self.withdrawn.0.remove(&position) else { return };
        if let Some(expiring) = &mut self.expiring {
            expiring.come_back(position);
        }
        let body = body_of(&ready.message);
        self.live += 1;
        self.ready_bytes = self.ready_bytes.saturating_add(body);
        let expires = ready.expires;
        // A client that has received a later message gets this one out of order, as after a return.
        let seen_to = self.seen_to.max(self.unacked.last().unwrap_or(Position(0)));
        ready.redelivered |= position < seen_to;
        let lane = self.lane_at(position);
        lane.head_expires_at = None;
        if position > lane.loaded_to {
            // It is read again when it is next.
            return;
        }
        cache.add(size_of(&ready.message));
        if position <= lane.delivered_to {
            lane.back.insert(position, ready);
        } else if let Err(place) = lane.window.binary_search_by_key(&position, |ready| ready.position) {
            lane.window.insert(place, ready);
        }
        self.keep_time(expires, position, body);
    }
}
