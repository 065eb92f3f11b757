//! Returns the memory that a collection has kept from a burst. No limit counts it, so with many queues or channels it
//! would add up to far more than their messages.

use std::collections::VecDeque;

/// The unused capacity that a collection may keep, so that light traffic does not reallocate it.
const SPARE_MAX_BYTES: usize = 2048;

/// Shrinks `items` if it uses less than a quarter of its capacity. The cost per item is amortized constant.
#[inline]
pub fn release_spare<T>(items: &mut VecDeque<T>) {
    let spare_max = SPARE_MAX_BYTES / size_of::<T>().max(1);
    if items.capacity() > 4 * items.len() + spare_max {
        items.shrink_to((2 * items.len()).max(spare_max));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_capacity_follows_the_length_with_few_reallocations() {
        let (mut items, mut reallocations) = (VecDeque::from_iter(0..100_000_u64), 0);
        while items.pop_front().is_some() {
            let before = items.capacity();
            release_spare(&mut items);
            reallocations += u32::from(items.capacity() != before);
            assert!(items.capacity() <= 4 * items.len() + 256);
        }
        assert!((1..20).contains(&reallocations), "{reallocations}");
    }
}
