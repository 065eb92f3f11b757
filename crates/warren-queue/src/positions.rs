//! A set of positions stored as ranges, so its memory use grows with the number of gaps rather than the
//! number of positions.

use std::collections::BTreeMap;

use warren_types::{Position, PositionRange};

/// A set of positions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PositionSet {
    /// Maps the first position of each range to its last. Ranges are disjoint and not adjacent.
    ranges: BTreeMap<u64, u64>,
    count: u64,
}

impl PositionSet {
    /// Creates an empty set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of positions in the set.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The lowest position.
    #[must_use]
    pub fn first(&self) -> Option<Position> {
        self.ranges.first_key_value().map(|(first, _)| Position(*first))
    }

    /// The highest position.
    #[must_use]
    pub fn last(&self) -> Option<Position> {
        self.ranges.last_key_value().map(|(_, last)| Position(*last))
    }

    /// Whether the position is in the set.
    #[must_use]
    pub fn contains(&self, position: Position) -> bool {
        self.ranges.range(..=position.0).next_back().is_some_and(|(_, last)| *last >= position.0)
    }

    /// Iterates over the ranges in ascending order.
    pub fn ranges(&self) -> impl Iterator<Item = PositionRange> + '_ {
        self.ranges.iter().map(|(first, last)| range(*first, *last))
    }

    /// Adds a position. Returns false if it was already present.
    pub fn insert(&mut self, position: Position) -> bool {
        // Most positions extend the last range.
        if let Some(mut last) = self.ranges.last_entry()
            && last.get().checked_add(1) == Some(position.0)
        {
            *last.get_mut() = position.0;
            self.count += 1;
            return true;
        }
        self.insert_range(PositionRange::one(position)) > 0
    }

    /// Adds a range and returns how many of its positions are new. The cost is linear in the number of ranges
    /// merged.
    pub fn insert_range(&mut self, added: PositionRange) -> u64 {
        if added.count() == 0 {
            return 0;
        }
        let before = self.count;
        let (first, mut last) = (added.first.0, added.last.0);
        // Merge all ranges that touch or overlap `added`, starting with the highest.
        while let Some((&low, high)) = self.ranges.range_mut(..=last.saturating_add(1)).next_back() {
            if high.saturating_add(1) < first {
                break;
            }
            last = last.max(*high);
            if low <= first {
                self.count += last - std::mem::replace(high, last);
                return self.count - before;
            }
            self.count -= *high - low + 1;
            self.ranges.remove(&low);
        }
        self.ranges.insert(first, last);
        self.count += last - first + 1;
        self.count - before
    }

    /// Removes a position. Returns false if it was not present.
    pub fn remove(&mut self, position: Position) -> bool {
        let Some((&first, &last)) = self.ranges.range(..=position.0).next_back() else { return false };
        if last < position.0 {
            return false;
        }
        self.ranges.remove(&first);
        self.count -= last - first + 1;
        self.insert_raw(first, position.0.checked_sub(1));
        if position.0 < last {
            self.insert_raw(position.0 + 1, Some(last));
        }
        true
    }

    /// Removes all positions in the range and returns them as ascending ranges. The cost depends on the
    /// number of ranges found, not on the length of `taken`.
    pub fn take_range(&mut self, taken: PositionRange) -> Vec<PositionRange> {
        let mut found = Vec::new();
        if taken.count() == 0 {
            return found;
        }
        while let Some((&low, &high)) = self.ranges.range(..=taken.last.0).next_back() {
            if high < taken.first.0 {
                break;
            }
            self.ranges.remove(&low);
            self.count -= high - low + 1;
            let (first, last) = (low.max(taken.first.0), high.min(taken.last.0));
            found.push(range(first, last));
            if high > last {
                self.insert_raw(last + 1, Some(high));
            }
            if low < first {
                self.insert_raw(low, Some(first - 1));
                break;
            }
        }
        found.reverse();
        found
    }

    /// Removes all positions.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the parts of the set inside `outer`, in ascending order.
    pub fn within(&self, outer: PositionRange) -> impl Iterator<Item = PositionRange> + '_ {
        let (first, last) = (outer.first.0, outer.last.0);
        let start = self.ranges.range(..=first).next_back().map_or(first, |(start, _)| *start);
        let overlapping = self.ranges.range(start..).take_while(move |(low, _)| **low <= last);
        overlapping
            .map(move |(low, high)| range(first.max(*low), last.min(*high)))
            .filter(|part| part.count() > 0)
    }

    fn insert_raw(&mut self, first: u64, last: Option<u64>) {
        if let Some(last) = last
            && first <= last
        {
            self.ranges.insert(first, last);
            self.count += last - first + 1;
        }
    }
}

impl FromIterator<PositionRange> for PositionSet {
    fn from_iter<T: IntoIterator<Item = PositionRange>>(ranges: T) -> Self {
        let mut set = Self::new();
        for range in ranges {
            set.insert_range(range);
        }
        set
    }
}

fn range(first: u64, last: u64) -> PositionRange {
    PositionRange { first: Position(first), last: Position(last) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Change {
        Insert(u64, u64),
        Take(u64, u64),
        Remove(u64),
    }

    fn change() -> impl Strategy<Value = Change> {
        prop_oneof![
            (1..60_u64, 0..12_u64).prop_map(|(first, more)| Change::Insert(first, first + more)),
            (1..60_u64, 0..20_u64).prop_map(|(first, more)| Change::Take(first, first + more)),
            (1..60_u64).prop_map(Change::Remove),
        ]
    }

    proptest! {
        #[test]
        fn matches_btree_set_model(changes in prop::collection::vec(change(), 0..40)) {
            let mut set = PositionSet::new();
            let mut naive = BTreeSet::new();
            for change in changes {
                match change {
                    Change::Insert(first, last) => {
                        let new = (first..=last).filter(|position| naive.insert(*position)).count();
                        prop_assert_eq!(set.insert_range(range(first, last)), new as u64);
                    }
                    Change::Take(first, last) => {
                        let taken: Vec<u64> = (first..=last).filter(|at| naive.remove(at)).collect();
                        let found: Vec<u64> = set
                            .take_range(range(first, last))
                            .into_iter()
                            .flat_map(|range| range.iter().map(|position| position.0))
                            .collect();
                        prop_assert_eq!(found, taken);
                    }
                    Change::Remove(position) => {
                        prop_assert_eq!(set.remove(Position(position)), naive.remove(&position));
                    }
                }
                prop_assert_eq!(set.count(), naive.len() as u64);
                let expected = PositionRange::collect(naive.iter().map(|position| Position(*position)));
                prop_assert_eq!(set.ranges().collect::<Vec<_>>(), expected);
                for position in 0..75 {
                    prop_assert_eq!(set.contains(Position(position)), naive.contains(&position));
                }
            }
        }
    }

    #[test]
    fn a_huge_range_is_cheap() {
        let mut set: PositionSet = [range(5, 9)].into_iter().collect();
        assert_eq!(set.take_range(range(1, u64::MAX)), vec![range(5, 9)]);
        assert!(set.is_empty());
    }
}
