//! Tracks the deliveries that clients still hold from before a shard's recovery, whose settlements are void.
//!
//! The leader knows a void delivery by a *placeholder*, a position that no message has. It still counts towards the
//! consumer's prefetch, but its claim and its settlement affect no message.
//!
//! The recovered shard may deliver the same positions again, even for other messages. While a client holds a void
//! delivery, a new one with its position gets an *alias*, so that each settlement names exactly one of them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use warren_types::{Position, PositionRange, QueueId};

use crate::lane::POSITIONS_MAX;

/// The bit that marks a placeholder. Seven aliases fit below it, and the bits of the lane are above it.
const PLACEHOLDER: u64 = 8 * POSITIONS_MAX;

#[derive(Debug, Default)]
pub(super) struct VoidDeliveries {
    /// The void deliveries, under the positions that their clients know.
    held: BTreeSet<(QueueId, Position)>,
    /// The leader's position for each alias.
    aliases: BTreeMap<(QueueId, Position), Position>,
}

fn placeholder(position: Position) -> Position {
    Position(position.0 | PLACEHOLDER)
}

impl VoidDeliveries {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.aliases.is_empty()
    }

    /// Voids all deliveries that clients hold, and replaces their positions with placeholders.
    pub(super) fn add<T>(&mut self, deliveries: &mut [(QueueId, Position, T)]) {
        let aliases = std::mem::take(&mut self.aliases).into_iter();
        let alias_of: BTreeMap<_, _> =
            aliases.map(|((queue, alias), position)| ((queue, position), alias)).collect();
        for (queue, position, _) in
            deliveries.iter_mut().filter(|(_, position, _)| position.0 & PLACEHOLDER == 0)
        {
            let known = alias_of.get(&(*queue, *position)).copied().unwrap_or(*position);
            self.held.insert((*queue, known));
            *position = placeholder(known);
        }
    }

    /// Returns the position under which a client receives a delivery.
    pub(super) fn alias(&mut self, queue: QueueId, position: Position) -> Position {
        let mut alias = position;
        while self.held.contains(&(queue, alias)) {
            alias = Position(alias.0.wrapping_add(POSITIONS_MAX));
        }
        if alias != position {
            self.aliases.insert((queue, alias), position);
        }
        alias
    }

    /// Ends a client's delivery, and returns the position by which the leader knows it.
    #[inline]
    pub(super) fn resolve(&mut self, queue: QueueId, position: Position) -> Position {
        if self.is_empty() {
            position
        } else if self.held.remove(&(queue, position)) {
            placeholder(position)
        } else {
            self.aliases.remove(&(queue, position)).unwrap_or(position)
        }
    }

    /// Like [`Self::resolve`], for ranges.
    pub(super) fn resolve_ranges<'a>(
        &mut self,
        queue: QueueId,
        ranges: &'a [PositionRange],
    ) -> Cow<'a, [PositionRange]> {
        if self.is_empty() {
            return Cow::Borrowed(ranges);
        }
        let all = ranges.iter().flat_map(|range| range.iter());
        let positions: BTreeSet<Position> = all.map(|position| self.resolve(queue, position)).collect();
        Cow::Owned(PositionRange::collect(positions))
    }
}
