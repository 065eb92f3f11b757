//! Delivers messages before their record is committed (`docs/design/early-delivery.md`).
//!
//! A publish that may be delivered early waits here as a *candidate*. When a consumer takes it, it enters the default
//! lane as if it were committed, at the position that its record will assign. `resent` handles the case that the record
//! is lost.

use std::collections::VecDeque;

use warren_message::Properties;
use warren_message::scheduling::ON_DUPLICATE;
use warren_proto::shard::{Op, PublishKey};
use warren_types::{Message, Position, UnixMillis};

use super::{Cache, Queue, Ready, before};
use crate::lane::{LaneId, stored};

/// Maximum number of a queue's messages that are delivered and not committed.
pub(crate) const UNCOMMITTED_MAX: u64 = 512;
/// The number and size of the undelivered messages beyond which a publish is no candidate, because its commit will
/// come before its turn.
const CANDIDATES_MAX: u64 = 256;
const CANDIDATES_MAX_BYTES: u64 = 1 << 20;
/// Minimum number of positions that the delivered mark reserves beyond the tail.
const AHEAD_MIN: u64 = 64;
/// The headers of messages that are never delivered early. An MQTT subscriber identifies a QoS 2 message by its position,
/// which must therefore be final. A policy that enables message keys can drop a publish when its record is built.
const COMMITTED_ONLY: [&str; 2] = ["x-mqtt-publish-qos", ON_DUPLICATE];

/// A queue's publishes that are not applied yet, and that have been or may be delivered.
#[derive(Debug, Default)]
pub(super) struct Uncommitted {
    /// The publishes that have the last positions of the default lane.
    delivered: VecDeque<PublishKey>,
    /// Each with the time of its arrival.
    candidates: VecDeque<(PublishKey, Message, UnixMillis)>,
}

/// What the host's limits leave for one queue's early deliveries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Allowance {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    /// Whether the next record is sure to have all pending publishes.
    pub(crate) includes_pending: bool,
}

impl Queue {
    /// Whether the queue has consumers that may receive a message before it is committed.
    fn delivers_early(&self) -> bool {
        !self.consumers.is_empty()
            && self.settings.delivers_early()
            && self.lanes.uses_delivered_marks()
            && !self.schedule.is_grouped()
    }

    /// Makes a message that was just admitted to the default lane a candidate, if it qualifies. Returns true if so.
    #[inline]
    pub(crate) fn offer_early(&mut self, key: PublishKey, message: &Message, now: UnixMillis) -> bool {
        let qualifies = self.delivers_early()
            && self.ready() + self.inventory.admitted() <= CANDIDATES_MAX
            && (self.inventory.admitted() == 1 || self.inventory.admitted_bytes() <= CANDIDATES_MAX_BYTES)
            && !Properties::new(&message.properties).has_any_header(&COMMITTED_ONLY);
        if qualifies {
            self.uncommitted.get_or_insert_default().candidates.push_back((key, message.clone(), now));
        }
        qualifies
    }

    /// Drops the candidates, because one of the admitted messages will not be stored.
    pub(crate) fn drop_candidates(&mut self) {
        self.uncommitted.iter_mut().for_each(|uncommitted| uncommitted.candidates.clear());
        self.uncommitted.take_if(|uncommitted| uncommitted.delivered.is_empty());
    }

    /// Takes the first candidate, if it may be delivered now. No older message may be ready.
    pub(super) fn take_candidate(
        &mut self,
        now: UnixMillis,
        cache: &mut Cache,
        allowance: &mut Allowance,
    ) -> Option<(Ready, PublishKey)> {
        let Uncommitted { delivered, candidates } = self.uncommitted.as_deref()?;
        let (size, lane) = (candidates.front()?.1.size() as u64, self.lanes.default_lane());
        // The log keeps the order of publishes, so the position is known if every admitted message is a candidate.
        let may_deliver = self.inventory.admitted() == candidates.len() as u64
            && lane.next <= lane.mark
            && (lane.next < lane.predicted || allowance.includes_pending)
            && (delivered.len() as u64) < UNCOMMITTED_MAX
            && allowance.messages > 0
            && size <= allowance.bytes
            && self.delivers_early()
            && self.consumers.has_capacity();
        if !may_deliver || self.announce_delivery() {
            return None;
        }
        let uncommitted = self.uncommitted.as_deref_mut()?;
        let (key, message, since) = uncommitted.candidates.pop_front()?;
        uncommitted.delivered.push_back(key);
        (allowance.messages, allowance.bytes) = (allowance.messages - 1, allowance.bytes - size);
        self.finish_admission(LaneId::DEFAULT, &message);
        self.append(self.lanes.default_lane().next, message, now, true, cache);
        Some((Ready { since, ..self.lanes.get_mut(LaneId::DEFAULT).pop()? }, key))
    }

    /// Whether a delivered message has yet to be proposed.
    pub(crate) fn has_unproposed_deliveries(&self) -> bool {
        let lane = self.lanes.default_lane();
        lane.predicted < lane.next
    }

    /// Whether a record may assign this position to this publish, because no other message was delivered under it.
    #[inline]
    pub(crate) fn may_assign(&self, position: Position, key: PublishKey) -> bool {
        let Some(uncommitted) = self.uncommitted.as_deref() else { return true };
        let Some(from_end) = self.lanes.default_lane().tail().0.checked_sub(position.0) else { return true };
        usize::try_from(from_end).ok().and_then(|from_end| uncommitted.delivered.iter().rev().nth(from_end))
            == Some(&key)
    }

    /// Records that a publish to the default lane is applied. Returns true if it is in the lane already.
    #[inline]
    pub(crate) fn commit_early(&mut self, key: PublishKey) -> bool {
        let Some(Uncommitted { delivered, candidates }) = self.uncommitted.as_deref_mut() else {
            return false;
        };
        let is_delivered = delivered.pop_front_if(|first| *first == key).is_some();
        candidates.pop_front_if(|(first, ..)| *first == key);
        if delivered.is_empty() && candidates.is_empty() {
            self.uncommitted = None;
        }
        is_delivered
    }

    /// Returns the last position of a lane whose message the store is sure to have had.
    pub(super) fn stored_tail(&self, id: LaneId) -> Position {
        let tail = self.lanes.get(id).map_or(id.start(), super::Lane::tail);
        let uncommitted = self.uncommitted.as_deref().filter(|_| id == LaneId::DEFAULT);
        Position(tail.0 - uncommitted.map_or(0, |uncommitted| uncommitted.delivered.len() as u64))
    }

    /// Whether a consumer could take the next publish at once, if the delivered mark covered it.
    pub(crate) fn needs_mark_ahead(&mut self) -> bool {
        let lane = self.lanes.default_lane();
        lane.mark_proposed < lane.next && self.delivers_early() && self.ready() == 0 && self.has_demand()
    }

    /// Whether the delivered mark is beyond the tail, although no message will be delivered early.
    pub(crate) fn has_unused_mark(&self) -> bool {
        let lane = self.lanes.default_lane();
        self.lanes.uses_delivered_marks()
            && lane.mark_proposed >= lane.predicted.max(lane.next)
            && !self.delivers_early()
    }

    /// Moves the delivered mark beyond the tail while the consumers keep up. Otherwise it takes that reservation back
    /// in the record that fills it, because a new leader would flag those messages.
    pub(super) fn reserve_ahead(&mut self, now: UnixMillis, capacity: u64, ahead: Option<u64>) -> Option<Op> {
        let (queue, is_early, resent) =
            (self.id, self.delivers_early(), self.resent.last_in(LaneId::DEFAULT));
        let uses_marks = self.lanes.uses_delivered_marks();
        let lane = self.lanes.get_mut(LaneId::DEFAULT);
        let tail = before(lane.predicted.max(lane.next));
        let earlier_tail = std::mem::replace(&mut lane.tail_at_reservation, tail);
        if !uses_marks || (!is_early && lane.mark_proposed <= earlier_tail) {
            return None;
        }
        let reach = lane.served().0.saturating_add(capacity).saturating_add(lane.reserve_size(now, ahead));
        if let Some(beyond) = reach.checked_sub(tail.0).filter(|_| is_early) {
            let beyond = beyond.clamp(AHEAD_MIN, UNCOMMITTED_MAX);
            return (lane.mark_proposed.0 < tail.0 + beyond / 2).then(|| {
                lane.mark_proposed = Position(tail.0 + beyond);
                Op::Reserve { queue, up_to: stored(lane.mark_proposed) }
            });
        }
        let mark = Position(reach).min(tail).max(earlier_tail).max(resent.unwrap_or_default());
        (mark < lane.mark_proposed).then(|| {
            lane.lower_mark(mark);
            Op::Unreserve { queue, after: stored(mark) }
        })
    }
}
