//! Merges sorted sequences.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Merges sequences that each ascend by `key`. Of two items with one key, that of the earlier sequence comes first.
pub(super) fn merge_by_key<I: Iterator, K: Ord>(
    sequences: impl IntoIterator<Item = I>,
    key: impl Fn(&I::Item) -> K,
) -> impl Iterator<Item = I::Item> {
    let mut sequences = Vec::from_iter(sequences.into_iter().map(Iterator::peekable));
    let firsts =
        sequences.iter_mut().enumerate().filter_map(|(at, items)| Some(Reverse((key(items.peek()?), at))));
    let mut heads = BinaryHeap::from_iter(firsts);
    std::iter::from_fn(move || {
        let Reverse((_, at)) = heads.pop()?;
        let items = sequences.get_mut(at)?;
        let item = items.next();
        heads.extend(items.peek().map(|next| Reverse((key(next), at))));
        item
    })
}
