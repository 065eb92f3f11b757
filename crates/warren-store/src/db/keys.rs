//! The layout of the keys in RocksDB's `state` column family. Numbers are big-endian, so keys sort
//! numerically. The Raft logs are not in RocksDB; see `wal`. Every value has a checksum.
//!
//! | Key | Value |
//! | --- | --- |
//! | group, 0, `A` | applied index, generation, purge floor, Raft metadata |
//! | shard, generation, `Q`, queue | next position, delivered mark, used flag |
//! | shard, generation, `R`, queue, first position | one run with its settled ranges and delivery counts |
//! | shard, generation, `I`, queue, first entry number | a page of a history's index |
//! | shard, generation, `N`, session | last sequence number |
//! | shard, generation, `M`, queue, position | a moved message, or a reference to a shared one |
//! | shard, generation, `S`, log index, ordinal | a message that was routed to several queues |
//! | shard, generation, `T`, queue | a stream's bounds, its segments, and where its other messages are in the log |
//! | shard, generation, `U`, queue | a stream's producers and stored offsets |
//! | shard, generation, `X`, first log index | an extent: a body file, and the locations of log entries in it |
//! | `ff ff ff ff`, name | a blob |
//! | `ff ff ff ff`, name, 0, version, number | a piece of a large blob |
//! | `ff ff ff ff`, name, 1 | the version, number of pieces and size of a large blob |
//!
//! A shard's generation changes when a snapshot replaces its state. Keys of other generations are
//! garbage.

use warren_types::{GroupId, QueueId, SessionId, ShardId};

/// The size of the longest key of a [`KeySpace`].
const KEY_MAX_BYTES: usize = 25;

/// Decodes the last eight bytes of a key.
pub(crate) fn last_number(key: &[u8]) -> Option<u64> {
    key.last_chunk::<8>().map(|index| u64::from_be_bytes(*index))
}

pub(crate) fn applied(group: GroupId) -> [u8; 9] {
    let mut key = [0; 9];
    fill(&mut key, &[&group.0.to_be_bytes(), &0_u32.to_be_bytes(), b"A"]);
    key
}

pub(crate) fn blob(name: &str) -> Vec<u8> {
    let mut key = vec![0xff; 4];
    key.extend_from_slice(name.as_bytes());
    key
}

pub(crate) fn blob_piece(name: &str, version: u64, number: u32) -> Vec<u8> {
    [&blob(name)[..], &[0], &version.to_be_bytes(), &number.to_be_bytes()].concat()
}

pub(crate) fn blob_manifest(name: &str) -> Vec<u8> {
    [&blob(name)[..], &[1]].concat()
}

/// The keys of one generation of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeySpace {
    pub(crate) shard: ShardId,
    pub(crate) generation: u32,
}

impl KeySpace {
    /// Returns the first key of this generation. The generation owns all keys from there up to
    /// [`KeySpace::end`].
    pub(crate) fn start(self) -> Vec<u8> {
        let mut key = Vec::with_capacity(KEY_MAX_BYTES);
        key.extend([self.shard.0, self.generation].into_iter().flat_map(u32::to_be_bytes));
        key
    }

    pub(crate) fn end(self) -> Vec<u8> {
        Self { generation: self.generation.saturating_add(1), ..self }.start()
    }

    /// Returns the prefix shared by all keys of the given kind.
    pub(crate) fn kind(self, kind: u8) -> Vec<u8> {
        let mut key = self.start();
        key.push(kind);
        key
    }

    pub(crate) fn queue(self, queue: QueueId) -> Vec<u8> {
        self.key_with_number(b'Q', queue.0)
    }

    pub(crate) fn session(self, session: SessionId) -> Vec<u8> {
        self.key_with_number(b'N', session.0)
    }

    pub(crate) fn stream(self, queue: QueueId) -> Vec<u8> {
        self.key_with_number(b'T', queue.0)
    }

    pub(crate) fn references(self, queue: QueueId) -> Vec<u8> {
        self.key_with_number(b'U', queue.0)
    }

    pub(crate) fn extent(self, first: u64) -> Vec<u8> {
        self.key_with_number(b'X', first)
    }

    pub(crate) fn run(self, queue: QueueId, first: u64) -> Vec<u8> {
        self.key_with_two_numbers(b'R', queue.0, first)
    }

    pub(crate) fn page(self, queue: QueueId, key: u64) -> Vec<u8> {
        self.key_with_two_numbers(b'I', queue.0, key)
    }

    pub(crate) fn message(self, queue: QueueId, position: u64) -> Vec<u8> {
        self.key_with_two_numbers(b'M', queue.0, position)
    }

    pub(crate) fn shared(self, index: u64, ordinal: u32) -> Vec<u8> {
        let mut key = self.key_with_number(b'S', index);
        key.extend_from_slice(&ordinal.to_be_bytes());
        key
    }

    /// Returns the half-open range of keys that start with `kind` followed by `number`.
    pub(crate) fn prefix_range(self, kind: u8, number: u64) -> (Vec<u8>, Vec<u8>) {
        let end = match number.checked_add(1) {
            Some(next) => self.key_with_number(kind, next),
            None => self.kind(kind.saturating_add(1)),
        };
        (self.key_with_number(kind, number), end)
    }

    fn key_with_number(self, kind: u8, number: u64) -> Vec<u8> {
        let mut key = self.kind(kind);
        key.extend_from_slice(&number.to_be_bytes());
        key
    }

    fn key_with_two_numbers(self, kind: u8, first: u64, second: u64) -> Vec<u8> {
        let mut key = self.key_with_number(kind, first);
        key.extend_from_slice(&second.to_be_bytes());
        key
    }
}

/// Returns the number that follows the kind byte in a [`KeySpace`] key.
pub(crate) fn first_number(key: &[u8]) -> Option<u64> {
    key.get(9..).and_then(|rest| rest.first_chunk::<8>()).map(|number| u64::from_be_bytes(*number))
}

/// Returns an upper bound of the sequence that a key is part of, such as the messages of one queue. New keys are added
/// at the end of such a sequence.
pub(crate) fn sequence_end(key: &[u8]) -> Vec<u8> {
    let prefix = match key.get(8) {
        Some(b'I' | b'M' | b'R') => 17,
        Some(_) | None => 9,
    };
    key.iter().copied().take(prefix).chain([0xff; 32]).collect()
}

fn fill(key: &mut [u8], parts: &[&[u8]]) {
    let bytes = parts.iter().flat_map(|part| part.iter());
    for (to, from) in key.iter_mut().zip(bytes) {
        *to = *from;
    }
}
