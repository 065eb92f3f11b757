//! Unsettled deliveries by position, optimized for in-order delivery and settlement.
//!
//! Most deliveries go out in ascending order and are settled from the front, so they are kept in a
//! ring. A position that is redelivered after a return is below the ring's end, and is kept in a
//! map instead.

use std::collections::{BTreeMap, VecDeque};

use warren_types::spare::release_spare;
use warren_types::{Position, PositionRange, SubscriptionId};

use crate::lane::LaneId;

/// The reserved subscription id under which a home node claims deliveries that it is returning. No consumer
/// has this id.
pub(crate) const RETURNING_SUBSCRIPTION: SubscriptionId = SubscriptionId(0);

/// The lane that a home node adds to a queue's id when it resends a return of messages that it has received again since.
/// The leader only counts such a return.
pub(crate) const SUPERSEDED_LANE: LaneId = LaneId::STATE;

/// A map from positions to values.
#[derive(Clone, Debug)]
pub(crate) struct Held<T> {
    /// The entries in ascending order of position. `None` is a tombstone for a settled entry that has not
    /// reached the front yet.
    ring: VecDeque<(Position, Option<T>)>,
    /// The number of ring entries that are `None`.
    tombstones: usize,
    out_of_order: BTreeMap<Position, T>,
}

impl<T> Default for Held<T> {
    fn default() -> Self {
        Self { ring: VecDeque::new(), tombstones: 0, out_of_order: BTreeMap::new() }
    }
}

impl<T: Copy> Held<T> {
    pub(crate) fn len(&self) -> usize {
        self.ring.len() - self.tombstones + self.out_of_order.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the highest position in the map.
    pub(crate) fn last(&self) -> Option<Position> {
        let ring = self.ring.iter().rev().find(|(_, value)| value.is_some()).map(|(position, _)| *position);
        ring.max(self.out_of_order.last_key_value().map(|(position, _)| *position))
    }

    /// Adds a position, or replaces its value.
    pub(crate) fn insert(&mut self, position: Position, value: T) {
        if !self.out_of_order.is_empty() {
            self.out_of_order.remove(&position);
        }
        if self.ring.back().is_none_or(|(last, _)| *last < position) {
            self.ring.push_back((position, Some(value)));
            return;
        }
        if let Ok(at) = self.ring.binary_search_by_key(&position, |(position, _)| *position)
            && let Some((_, slot)) = self.ring.get_mut(at)
        {
            if slot.is_none() {
                self.tombstones -= 1;
            }
            *slot = Some(value);
            return;
        }
        self.out_of_order.insert(position, value);
    }

    /// Iterates over all values in arbitrary order.
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.ring.iter().filter_map(|(_, value)| value.as_ref()).chain(self.out_of_order.values())
    }

    /// Returns the value at `position`, if any.
    pub(crate) fn get(&self, position: Position) -> Option<&T> {
        match self.ring.binary_search_by_key(&position, |(position, _)| *position) {
            Ok(at) => self.ring.get(at).and_then(|(_, value)| value.as_ref()),
            Err(_) => self.out_of_order.get(&position),
        }
    }

    /// Removes the entries in `range` for which `wanted` returns true, and passes each to `taken`. Entries in
    /// the ring come first, in ascending order, followed by the out-of-order ones. The cost depends on the
    /// number of entries, not on the length of the range.
    pub(crate) fn take_range(
        &mut self,
        range: PositionRange,
        mut wanted: impl FnMut(Position, &T) -> bool,
        mut taken: impl FnMut(Position, T),
    ) {
        if range.count() == 0 {
            return;
        }
        // Most settlements are at the front, which needs no search.
        let start = match self.ring.front() {
            Some((first, _)) if *first >= range.first => 0,
            Some(_) | None => self.ring.partition_point(|(position, _)| *position < range.first),
        };
        for (position, slot) in self.ring.range_mut(start..) {
            if *position > range.last {
                break;
            }
            if slot.as_ref().is_some_and(|value| wanted(*position, value))
                && let Some(value) = slot.take()
            {
                self.tombstones += 1;
                taken(*position, value);
            }
        }
        if !self.out_of_order.is_empty() {
            let found: Vec<Position> = self
                .out_of_order
                .range(range.first..=range.last)
                .filter(|(position, value)| wanted(**position, value))
                .map(|(position, _)| *position)
                .collect();
            for position in found {
                if let Some(value) = self.out_of_order.remove(&position) {
                    taken(position, value);
                }
            }
        }
        self.compact();
    }

    /// Iterates over the entries in the ring and then the out-of-order ones, each group in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Position, &T)> {
        let ring =
            self.ring.iter().filter_map(|(position, value)| value.as_ref().map(|value| (*position, value)));
        ring.chain(self.out_of_order.iter().map(|(position, value)| (*position, value)))
    }

    /// Returns the positions whose values match `wanted`, as ascending ranges.
    pub(crate) fn ranges(&self, mut wanted: impl FnMut(&T) -> bool) -> Vec<PositionRange> {
        let mut positions: Vec<Position> =
            self.iter().filter(|(_, value)| wanted(value)).map(|(position, _)| position).collect();
        if !self.out_of_order.is_empty() {
            positions.sort_unstable();
        }
        PositionRange::collect(positions)
    }

    fn compact(&mut self) {
        while let Some((_, None)) = self.ring.front() {
            self.ring.pop_front();
            self.tombstones -= 1;
        }
        // An old delivery at the front must not pin the slots of millions that were settled after it.
        if self.tombstones > 64 && self.tombstones > self.ring.len() / 2 {
            self.ring.retain(|(_, value)| value.is_some());
            self.tombstones = 0;
        }
        release_spare(&mut self.ring);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn matches_btree_map_model(
            steps in prop::collection::vec((any::<bool>(), 1..300_u64, 0..40_u64), 0..200),
        ) {
            let mut held = Held::default();
            let mut naive = BTreeMap::new();
            for (number, (insert, first, more)) in steps.into_iter().enumerate() {
                if insert {
                    for position in first..=first + more {
                        held.insert(Position(position), number);
                        naive.insert(Position(position), number);
                    }
                } else {
                    let range = PositionRange { first: Position(first), last: Position(first + more) };
                    let mut taken = BTreeMap::new();
                    // Only even values are taken, to exercise the filter.
                    held.take_range(range, |_, value| value.is_multiple_of(2), |position, value| {
                        taken.insert(position, value);
                    });
                    let mut expected = BTreeMap::new();
                    naive.retain(|position: &Position, value: &mut usize| {
                        let go = (range.first..=range.last).contains(position) && value.is_multiple_of(2);
                        if go { expected.insert(*position, *value); }
                        !go
                    });
                    prop_assert_eq!(taken, expected);
                }
                prop_assert_eq!(held.len(), naive.len());
                let all = held.iter().map(|(position, value)| (position, *value));
                let all: BTreeMap<Position, usize> = all.collect();
                prop_assert_eq!(&all, &naive);
                for (position, value) in &naive {
                    prop_assert_eq!(held.get(*position), Some(value));
                }
            }
        }
    }

    #[test]
    fn an_old_delivery_does_not_pin_the_slots_of_later_ones() {
        let mut held = Held::default();
        for position in 1..=100_000 {
            held.insert(Position(position), ());
            if position > 1 {
                held.take_range(PositionRange::one(Position(position)), |_, ()| true, |_, ()| {});
            }
        }
        assert_eq!(held.len(), 1);
        assert!(held.ring.len() < 200, "{} slots kept", held.ring.len());
    }
}
