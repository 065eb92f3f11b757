//! Handles the resent publishes that an earlier leader may have delivered before their commit. `shard::resends` decides
//! which those are.
//!
//! Such a message is stored like any other, under the delivered mark. Before it can be delivered, it is withheld like
//! those that the leader has inherited, so that a claim takes it or it gets the `redelivered` flag.

use warren_types::{Position, PositionRange, SessionId};

use super::lane::Lanes;
use super::{Cache, Holder, Queue};
use crate::lane::LaneId;
use crate::scheduler::Status;

#[derive(Debug, Default)]
pub(super) struct Resent(Option<Box<Pending>>);

#[derive(Debug, Default)]
struct Pending {
    /// The messages that have yet to be withheld, with the sizes of their bodies.
    messages: Vec<(Position, u32)>,
    /// The session of each `Located` frame that has moved deliveries and has had no response.
    relocating: Vec<SessionId>,
}

impl Resent {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the last message of a lane that has yet to be withheld. The delivered mark must not fall below it.
    pub(super) fn last_in(&self, lane: LaneId) -> Option<Position> {
        self.positions().filter(|position| LaneId::at(*position) == lane).max()
    }

    /// Whether a home node may be about to return a message, which later ones must not overtake.
    pub(super) fn blocks_deliveries(&self) -> bool {
        self.0.as_ref().is_some_and(|pending| !pending.relocating.is_empty())
    }

    fn positions(&self) -> impl Iterator<Item = Position> {
        self.0.iter().flat_map(|pending| &pending.messages).map(|(position, _)| *position)
    }

    fn update<T>(&mut self, change: impl FnOnce(&mut Pending) -> T) -> T {
        let result = change(self.0.get_or_insert_default());
        self.0.take_if(|pending| pending.messages.is_empty() && pending.relocating.is_empty());
        result
    }
}

fn is_deliverable(lanes: &Lanes, position: Position) -> bool {
    lanes.get(LaneId::at(position)).is_some_and(|lane| position <= lane.loaded_to.min(lane.mark))
}

impl Queue {
    /// Notes a resent publish whose record is being built. Returns true if the record must raise the delivered mark to it.
    pub(crate) fn expect_resent(&mut self, position: Position, size: u32) -> bool {
        self.resent.update(|pending| pending.messages.push((position, size)));
        let lane = self.lanes.at(position);
        let is_above_mark = position > lane.mark_proposed;
        lane.mark_proposed = lane.mark_proposed.max(position);
        is_above_mark
    }

    /// Whether a resent publish is uncommitted, or behind a backlog that is not in memory.
    pub(crate) fn is_pending_resent(&self, position: Position) -> bool {
        self.resent.positions().any(|pending| pending == position)
    }

    pub(crate) fn has_pending_resent(&self) -> bool {
        !self.resent.is_empty()
    }

    /// Whether a resent publish is about to be withheld, or its client may be about to return it.
    pub(crate) fn is_relocating(&self) -> bool {
        self.resent.blocks_deliveries()
            || self.resent.positions().any(|position| is_deliverable(&self.lanes, position))
    }

    /// Withholds the resent publishes that could otherwise be delivered next. Returns true if there were any.
    #[inline]
    pub(crate) fn withhold_resent(&mut self, cache: &mut Cache) -> bool {
        if self.resent.is_empty() {
            return false;
        }
        let is_due = |(position, _): &mut (Position, u32)| is_deliverable(&self.lanes, *position);
        let due = self.resent.update(|pending| Vec::from_iter(pending.messages.extract_if(.., is_due)));
        for &(position, size) in &due {
            self.lanes.at(position).serve_out_of_order(position);
            if self.take_ready(position, size, cache) {
                self.inventory.withhold(position);
                self.schedule.report_status(position, Status::InFlight);
            }
        }
        !due.is_empty()
    }

    /// Assigns the message at `to` to a session whose client has received it as `from`. Returns false if it is gone, or
    /// has been redelivered.
    pub(crate) fn move_claim(
        &mut self,
        session: SessionId,
        from: Position,
        to: Position,
        cache: &mut Cache,
    ) -> bool {
        let held = |queue: &Self| {
            queue.inventory.unacked().get(to).copied().filter(|holder| holder.session == session)
        };
        if held(self).is_some() {
            return false;
        }
        self.claim(session, None, &[PositionRange::one(to)], cache);
        let Some(holder) = held(self) else { return false };
        // The old position has counted towards the consumer's prefetch, unless the client has settled it.
        if let Some((claimant, _)) =
            self.inventory.ungranted_mut().take(session, &[PositionRange::one(from)]).pop()
        {
            self.inventory.hold(to, Holder { subscription: claimant.subscription, ..holder });
        }
        true
    }

    /// Stops deliveries until the session has responded to a `Located` frame.
    pub(crate) fn await_relocation(&mut self, session: SessionId) {
        self.resent.update(|pending| pending.relocating.push(session));
    }

    /// Records one such response.
    pub(crate) fn on_relocated(&mut self, session: SessionId) {
        self.resent.update(|pending| {
            if let Some(index) = pending.relocating.iter().position(|other| *other == session) {
                pending.relocating.swap_remove(index);
            }
        });
    }

    /// Stops waiting for the responses of a session that has lost its stream. Returns true if it had any outstanding.
    pub(crate) fn cancel_relocations(&mut self, session: SessionId) -> bool {
        self.resent.blocks_deliveries()
            && self
                .resent
                .update(|pending| pending.relocating.extract_if(.., |other| *other == session).count() > 0)
    }
}
