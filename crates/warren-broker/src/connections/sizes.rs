//! A histogram of published body sizes, for the node's metrics. Each connection counts locally, and adds to
//! the node's counters once per batch.

use std::sync::atomic::{AtomicU64, Ordering};

use warren_types::Message;
use warren_types::chunk::Chunk;

/// The upper bound of each bucket. One more bucket holds the larger bodies.
pub const SIZE_BOUNDS: [u64; 8] =
    [100, 1_000, 10_000, 100_000, 1_000_000, 10_000_000, 50_000_000, 100_000_000];
const BUCKETS: usize = SIZE_BOUNDS.len() + 1;

/// A histogram of the body sizes of published messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// The number of publishes with confirms in each bucket.
    pub to_confirm: [u64; BUCKETS],
    /// The number of publishes without confirms in each bucket.
    pub others: [u64; BUCKETS],
    /// The total size of all message bodies, in bytes.
    pub bytes: u64,
}

impl Sizes {
    /// Returns the number of publishes that requested a confirm.
    #[must_use]
    pub fn confirmed(&self) -> u64 {
        self.to_confirm.iter().sum()
    }

    /// Number of publishes.
    #[must_use]
    pub fn all(&self) -> u64 {
        self.confirmed() + self.others.iter().sum::<u64>()
    }

    pub(crate) fn add(&mut self, message: &Message, awaits_confirm: bool) {
        let size = message.body.len() as u64;
        let class = SIZE_BOUNDS.iter().take_while(|bound| size > **bound).count();
        let classes = if awaits_confirm { &mut self.to_confirm } else { &mut self.others };
        if let Some(count) = classes.get_mut(class) {
            *count += 1;
        }
        self.bytes += size;
    }

    /// Counts the messages of a chunk as if they all had the mean size.
    pub(crate) fn add_chunk(&mut self, chunk: &Chunk<'_>) {
        let (bytes, records) = (chunk.data.len() as u64, u64::from(chunk.records));
        let class = SIZE_BOUNDS.iter().take_while(|bound| bytes / records > **bound).count();
        if let Some(count) = self.to_confirm.get_mut(class) {
            *count += records;
        }
        self.bytes += bytes;
    }
}

/// The node-wide histogram of message sizes.
#[derive(Debug, Default)]
pub(crate) struct SizeCounters {
    to_confirm: [AtomicU64; BUCKETS],
    others: [AtomicU64; BUCKETS],
    bytes: AtomicU64,
}

impl SizeCounters {
    /// Adds a connection's counts, skipping zeros.
    pub(crate) fn add(&self, sizes: &Sizes) {
        let classes = self.to_confirm.iter().zip(sizes.to_confirm);
        let classes = classes.chain(self.others.iter().zip(sizes.others));
        for (counter, count) in classes.chain([(&self.bytes, sizes.bytes)]) {
            if count > 0 {
                counter.fetch_add(count, Ordering::Relaxed);
            }
        }
    }

    pub(crate) fn snapshot(&self) -> Sizes {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Sizes {
            to_confirm: self.to_confirm.each_ref().map(count),
            others: self.others.each_ref().map(count),
            bytes: count(&self.bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_are_counted_in_the_smallest_bucket_that_fits() {
        let mut sizes = Sizes::default();
        for (size, awaits_confirm) in [(0, true), (100, true), (101, false), (1_000_001, true)] {
            sizes.add(&Message { body: vec![0; size].into(), ..Message::default() }, awaits_confirm);
        }
        let counters = SizeCounters::default();
        counters.add(&sizes);
        counters.add(&Sizes::default());
        let sampled = counters.snapshot();
        assert_eq!(sampled, sizes);
        assert_eq!(
            (sampled.to_confirm, sampled.others),
            ([2, 0, 0, 0, 0, 1, 0, 0, 0], [0, 1, 0, 0, 0, 0, 0, 0, 0])
        );
        assert_eq!((sampled.confirmed(), sampled.all(), sampled.bytes), (3, 4, 1_000_202));
    }
}
