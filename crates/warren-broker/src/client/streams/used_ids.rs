//! Detects a publisher that continues from an outdated sequence.
//!
//! A connection that reads a sequence may only be monitoring, so the newest publisher continues. If that one is dead, its
//! last messages can still arrive, and use the ids that the reader is about to assign. The reader's publisher then starts
//! right after the sequence that was read. So may a publisher that resends messages, but those are in the stream.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use warren_types::chunk::{Chunk, Entry};
use warren_types::{AmqpError, QueueSpec};

use crate::streams::chunks::ReadOptions;
use crate::streams::reader::Reader;
use crate::streams::state::Streams;
use crate::streams::status::status;

/// The number of other producers' messages that may have followed a resent message.
const MARGIN_MESSAGES: u64 = 4096;
/// The limits of the search for a resent message. One that is not found counts as new, so it is refused, and not lost.
const SEARCH_MAX_ENTRIES: usize = 1 << 16;
const SEARCH_MAX_BYTES: usize = 16 << 20;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The publishing ids that a publisher's predecessors have used since the sequence was read.
pub(super) enum UsedIds {
    /// There are none, or the publisher knows about them.
    None,
    /// The publisher has not published yet.
    Undecided {
        /// The sequences that were read.
        reads: Vec<u64>,
        /// The last used id.
        last: u64,
        /// The hashes of the stream's latest entries.
        stored: HashSet<u64>,
    },
    /// The publisher assigns the ids up to this one to new messages.
    Reused(u64),
}

impl UsedIds {
    /// `reads` are the sequences that were read before the producer reached `last`.
    pub(super) async fn load(
        streams: &Arc<Streams>,
        spec: &Arc<QueueSpec>,
        reads: Vec<u64>,
        last: u64,
    ) -> Result<Self, AmqpError> {
        let Some(used) = reads.iter().map(|read| last.saturating_sub(*read)).max() else {
            return Ok(Self::None);
        };
        let status = status(streams, spec, None).await?;
        let mut next = status.next.saturating_sub(used.saturating_add(MARGIN_MESSAGES)).max(status.first);
        let mut reader = Reader::new(Arc::clone(streams), Arc::clone(spec), next, ReadOptions::default());
        let (mut stored, mut bytes) = (HashSet::new(), 0);
        let search = async {
            while next < status.next && stored.len() < SEARCH_MAX_ENTRIES && bytes < SEARCH_MAX_BYTES {
                let read = reader.next().await;
                next = read.next;
                for data in read.chunks.into_iter().filter_map(|chunk| chunk.data.into_memory()) {
                    bytes += data.len();
                    let mut rest = &*data;
                    stored.extend(std::iter::from_fn(|| Entry::take(&mut rest)).map(hash));
                }
            }
        };
        let _incomplete = tokio::time::timeout(SEARCH_TIMEOUT, Box::pin(search)).await;
        Ok(Self::Undecided { reads, last, stored })
    }

    /// Returns whether a chunk of the publisher has new messages that the stream would drop.
    pub(super) fn refuses(&mut self, chunk: &Chunk<'_>) -> bool {
        if matches!(self, Self::None) {
            return false;
        }
        let Some((first, _)) = chunk.id_range() else { return false };
        if let Self::Undecided { reads, last, stored } = self {
            // A sequence of 0 also means that nothing is stored, so the first id may be 0.
            let is_new = reads.contains(&first.saturating_sub(1))
                && chunk.iter().next().is_some_and(|entry| !stored.contains(&hash(entry)));
            *self = if is_new { Self::Reused(*last) } else { Self::None };
            if is_new {
                let producer = String::from_utf8_lossy(chunk.producer);
                tracing::warn!(?producer, first, "refusing messages whose publishing ids are already used");
            }
        }
        matches!(self, Self::Reused(last) if first <= *last)
    }
}

fn hash(entry: Entry<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    match entry {
        Entry::Single(message) => message.hash(&mut hasher),
        Entry::Batch(batch) => batch.data.hash(&mut hasher),
    }
    hasher.finish()
}
