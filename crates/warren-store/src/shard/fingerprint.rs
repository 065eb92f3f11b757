//! A hash of the whole state, to compare replicas that have applied the same entry.

use super::apply::ShardState;

impl ShardState {
    /// Returns a hash that is equal on replicas with equal state. It excludes the location of bodies, which
    /// can differ between replicas.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = Hasher::default();
        hasher.add(self.applied.0);
        hasher.add(self.term.0);
        hasher.add((self.queues.len() + self.empty_queues.len()) as u64);
        for (id, queue) in self.all_queues() {
            hasher.add(id.0);
            hasher.add(queue.meta.next);
            hasher.add(queue.meta.mark);
            hasher.add(u64::from(queue.meta.used));
            hasher.add(queue.live);
            hasher.add(queue.runs.len() as u64);
            for run in queue.runs.iter() {
                hasher.add(run.first);
                hasher.add(run.entry);
                hasher.add(u64::from(run.ordinal()) << 32 | u64::from(run.count));
                hasher.add(u64::from(run.live) << 32 | u64::from(run.bytes));
            }
            hasher.add(queue.settled.ranges() as u64);
            for (first, last) in queue.settled.iter() {
                hasher.add(first);
                hasher.add(last);
            }
            for (first, last) in queue.archived.positions().iter() {
                hasher.add(first);
                hasher.add(last);
            }
            hasher.add(queue.counts.len() as u64);
            for (position, count) in &queue.counts {
                hasher.add(*position);
                hasher.add(u64::from(*count));
            }
        }
        hasher.add(self.sessions.len() as u64);
        for (session, seq) in &self.sessions {
            hasher.add(session.0);
            hasher.add(*seq);
            for refused in self.refused_sequences(*session) {
                hasher.add(refused);
            }
        }
        for (id, stream) in &self.streams {
            hasher.add(id.0);
            hasher.add(stream.meta.time.0);
            for point in [stream.meta.head, stream.meta.last, stream.meta.tail] {
                [point.position.0, point.messages, point.bytes].into_iter().for_each(|word| hasher.add(word));
            }
            for (name, value) in stream.producers.iter().chain(stream.stored_offsets.iter()) {
                name.iter().for_each(|byte| hasher.add((*byte).into()));
                hasher.add(value);
            }
        }
        hasher.0
    }
}

/// A non-cryptographic hasher of 64-bit words: the MurmurHash3 finalizer over a running sum.
#[derive(Clone, Copy)]
pub(crate) struct Hasher(u64);

impl Default for Hasher {
    fn default() -> Self {
        Self(0x9e37_79b9_7f4a_7c15)
    }
}

impl Hasher {
    pub(crate) fn finish(self) -> u64 {
        self.0
    }

    /// Adds a byte string with its length.
    pub(crate) fn add_bytes(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        self.add(bytes.len() as u64);
        words.iter().for_each(|word| self.add(u64::from_le_bytes(*word)));
        self.add(rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)));
    }

    pub(crate) fn add(&mut self, word: u64) {
        let mut x = self.0.rotate_left(5).wrapping_add(word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        x = (x ^ (x >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        x = (x ^ (x >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        self.0 = x ^ (x >> 33);
    }
}
