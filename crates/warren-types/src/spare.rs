//! Returns the memory that a collection has kept from a burst. No limit counts it, so with many queues or channels it
//! would add up to far more than their messages.

use std::collections::{HashMap, VecDeque, vec_deque};
use std::hash::{BuildHasher, Hash};
use std::ops::{Deref, DerefMut};

/// The unused capacity that a collection may keep, so that light traffic does not reallocate it.
const SPARE_MAX_BYTES: usize = 2048;

/// Returns the capacity to shrink to, if less than a quarter is used. The cost per item is amortized constant.
#[inline]
fn smaller_capacity<T>(len: usize, capacity: usize) -> Option<usize> {
    let spare_max = SPARE_MAX_BYTES / size_of::<T>().max(1);
    (capacity > 4 * len + spare_max).then(|| (2 * len).max(spare_max))
}

/// Shrinks `items` if most of its capacity is unused.
#[inline]
pub fn release_spare<T>(items: &mut VecDeque<T>) {
    if let Some(capacity) = smaller_capacity::<T>(items.len(), items.capacity()) {
        items.shrink_to(capacity);
    }
}

/// Like [`release_spare`], for a map.
#[inline]
pub fn release_spare_entries<K: Eq + Hash, V, S: BuildHasher>(map: &mut HashMap<K, V, S>) {
    if let Some(capacity) = smaller_capacity::<(K, V)>(map.len(), map.capacity()) {
        // A table rounds its capacity up, to as much as twice the request.
        map.shrink_to(capacity / 2);
    }
}

/// A `VecDeque` that shrinks as it empties, for what a connection or a queue keeps for as long as it exists.
#[derive(Debug)]
pub struct Fifo<T>(VecDeque<T>);

impl<T> Fifo<T> {
    /// Removes the first item.
    #[inline]
    pub fn pop_front(&mut self) -> Option<T> {
        self.pop_front_if(|_| true)
    }

    /// Removes the first item if it matches.
    #[inline]
    pub fn pop_front_if(&mut self, matches: impl FnOnce(&mut T) -> bool) -> Option<T> {
        let item = self.0.pop_front_if(matches)?;
        release_spare(&mut self.0);
        Some(item)
    }

    /// Removes the item at `index`.
    pub fn remove(&mut self, index: usize) -> Option<T> {
        self.0.remove(index).inspect(|_| release_spare(&mut self.0))
    }

    /// Moves up to `limit` items from the front to `into`, and returns their number.
    pub fn move_to(&mut self, into: &mut Vec<T>, limit: usize) -> usize {
        let count = self.0.len().min(limit);
        into.extend(self.0.drain(..count));
        release_spare(&mut self.0);
        count
    }

    /// Removes the items that do not match.
    pub fn retain(&mut self, matches: impl FnMut(&T) -> bool) {
        self.0.retain(matches);
        release_spare(&mut self.0);
    }

    /// Removes all items.
    pub fn clear(&mut self) {
        self.retain(|_| false);
    }
}

impl<T> Default for Fifo<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Deref for Fifo<T> {
    type Target = VecDeque<T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> DerefMut for Fifo<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl<T> FromIterator<T> for Fifo<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self(items.into_iter().collect())
    }
}

impl<T> IntoIterator for Fifo<T> {
    type Item = T;
    type IntoIter = vec_deque::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_capacity_follows_the_length_with_few_reallocations() {
        let (mut items, mut reallocations) = (Fifo::from_iter(0..100_000_u64), 0);
        while let (before, Some(_)) = (items.capacity(), items.pop_front()) {
            reallocations += u32::from(items.capacity() != before);
            assert!(items.capacity() <= 4 * items.len() + 256);
        }
        assert!((1..20).contains(&reallocations), "{reallocations}");
    }

    #[test]
    fn every_way_to_empty_a_fifo_shrinks_it() {
        let ways: [fn(&mut Fifo<u64>); 4] = [
            Fifo::clear,
            |items| items.retain(|item| *item == 7),
            |items| assert_eq!(items.move_to(&mut Vec::new(), usize::MAX), 10_000),
            |items| while items.remove(0).is_some() {},
        ];
        for empty in ways {
            let mut items = Fifo::from_iter(0..10_000);
            empty(&mut items);
            assert!(items.capacity() <= 260);
        }
    }

    #[test]
    fn an_emptied_map_shrinks_and_then_stays_as_it_is() {
        let mut map: HashMap<u64, u64> = (0..100_000).map(|key| (key, key)).collect();
        for key in 0..100_000 {
            map.remove(&key);
            release_spare_entries(&mut map);
        }
        assert_eq!(smaller_capacity::<(u64, u64)>(0, map.capacity()), None);
    }
}
