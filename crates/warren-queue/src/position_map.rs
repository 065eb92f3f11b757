//! A compact map from positions to small values, for queues with millions of messages.

use std::collections::BTreeMap;

use warren_types::Position;

/// Maximum number of entries per block, so that a removal moves only a few kilobytes.
const BLOCK_ENTRIES: usize = 128;

/// A sorted map that is stored in blocks. It has almost no overhead per entry if positions are added in ascending
/// order, whereas the nodes of a `BTreeMap` would stay half empty.
#[derive(Debug)]
pub(crate) struct PositionMap<T> {
    /// A block's key is at most its first position, and greater than all positions in earlier blocks.
    blocks: BTreeMap<Position, Vec<(Position, T)>>,
    len: u64,
}

impl<T> Default for PositionMap<T> {
    fn default() -> Self {
        Self { blocks: BTreeMap::new(), len: 0 }
    }
}

impl<T: Copy> PositionMap<T> {
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn get(&self, position: Position) -> Option<T> {
        let (_, block) = self.blocks.range(..=position).next_back()?;
        block.get(search(block, position).ok()?).map(|(_, value)| *value)
    }

    pub(crate) fn get_mut(&mut self, position: Position) -> Option<&mut T> {
        let (_, block) = self.blocks.range_mut(..=position).next_back()?;
        let index = search(block, position).ok()?;
        block.get_mut(index).map(|(_, value)| value)
    }

    /// Adds a position. Returns false, and keeps the old value, if it is already present.
    pub(crate) fn insert(&mut self, position: Position, value: T) -> bool {
        let Some((_, block)) = self.blocks.range_mut(..=position).next_back() else {
            self.blocks.insert(position, vec![(position, value)]);
            self.len += 1;
            return true;
        };
        let Err(index) = search(block, position) else { return false };
        if block.len() < BLOCK_ENTRIES {
            block.insert(index, (position, value));
        } else if index == block.len() {
            self.blocks.insert(position, vec![(position, value)]);
        } else {
            // Splitting here keeps blocks full when a gap is filled in ascending order.
            let rest = block.split_off(index);
            block.push((position, value));
            self.blocks.insert(rest.first().map_or(position.next(), |(first, _)| *first), rest);
        }
        self.len += 1;
        true
    }

    pub(crate) fn remove(&mut self, position: Position) -> Option<T> {
        let (&key, block) = self.blocks.range_mut(..=position).next_back()?;
        let (_, value) = block.remove(search(block, position).ok()?);
        self.len -= 1;
        if block.is_empty() {
            self.blocks.remove(&key);
        } else if block.len() * 4 <= block.capacity() {
            block.shrink_to_fit();
        }
        Some(value)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.blocks.values_mut().flatten().map(|(_, value)| value)
    }

    /// Iterates over the entries at or after `first`, in ascending order.
    pub(crate) fn iter_from(&self, first: Position) -> impl Iterator<Item = (Position, T)> {
        let start = self.blocks.range(..=first).next_back().map_or(first, |(key, _)| *key);
        self.blocks.range(start..).flat_map(move |(_, block)| {
            block.iter().skip(block.partition_point(|(position, _)| *position < first)).copied()
        })
    }
}

fn search<T>(block: &[(Position, T)], position: Position) -> Result<usize, usize> {
    match block.last() {
        Some((last, _)) if *last < position => Err(block.len()),
        Some(_) | None => block.binary_search_by_key(&position, |(position, _)| *position),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn matches_btree_map_model(
            steps in prop::collection::vec((any::<bool>(), 1..900_u64, 0..200_u64, 1..4_usize), 0..30),
        ) {
            let (mut map, mut naive) = (PositionMap::default(), BTreeMap::new());
            for (number, (insert, first, more, step)) in steps.into_iter().enumerate() {
                for position in (first..=first + more).step_by(step).map(Position) {
                    if insert {
                        prop_assert_eq!(map.insert(position, number), !naive.contains_key(&position));
                        naive.entry(position).or_insert(number);
                    } else {
                        prop_assert_eq!(map.remove(position), naive.remove(&position));
                    }
                    prop_assert_eq!(map.get(position), naive.get(&position).copied());
                }
                prop_assert_eq!(map.len(), naive.len() as u64);
                let from = Position(first / 2);
                prop_assert!(map.iter_from(from).eq(naive.range(from..).map(|(at, value)| (*at, *value))));
            }
        }
    }
}
