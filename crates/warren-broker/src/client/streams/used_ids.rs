//! Detects a publisher that continues from an outdated sequence.
//!
//! A connection that reads a sequence may only be monitoring, so the newest publisher continues. If that one is dead, its
//! last messages can still arrive, and use the ids that the reader is about to assign. The reader's publisher then starts
//! right after the sequence that was read. So may a publisher that resends messages, but those are in the stream.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::Hasher as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use siphasher::sip::SipHasher13;
use warren_types::chunk::{Chunk, Entry};
use warren_types::stream::StreamOffset;
use warren_types::{AmqpError, QueueSpec, UnixMillis};

use crate::streams::chunks::ReadOptions;
use crate::streams::reader::Reader;
use crate::streams::state::Streams;
use crate::streams::status::{resolve, status};

/// The number of other producers' messages that may have followed a resent message.
const MARGIN_MESSAGES: u64 = 4096;
/// How long before the record of a read the next message may have been stored.
const MARGIN_MS: u64 = 100;
/// One entry would not be enough, because a producer may always start with the same message.
const COMPARED_ENTRIES: usize = 4;
/// The limits of the search for a resent message. One that is not found counts as new, so it is refused, and not lost.
const SEARCH_MAX_ENTRIES: usize = 1 << 16;
const SEARCH_MAX_BYTES: usize = 16 << 20;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The [`fingerprint`]s of earlier publishers' first chunks. A chunk that is sent again gets the same verdict, although
/// the search may no longer find it, or the read may have expired.
#[derive(Clone, Copy, Default)]
pub(super) struct Verdicts {
    pub(super) admitted: Option<u64>,
    pub(super) refused: Option<u64>,
}

/// The publishing ids that a publisher's predecessors have used since the sequence was read.
pub(super) enum UsedIds {
    /// There are none, or the publisher knows about them.
    None,
    /// The publisher has not published yet.
    Undecided {
        /// The sequences that were read.
        reads: BTreeSet<u64>,
        /// The last used id.
        last: u64,
        /// The hashes of the stream's latest entries.
        stored: HashSet<u64>,
        verdicts: Verdicts,
    },
    /// The publisher assigns the ids up to this one to new messages.
    Reused(u64),
}

impl UsedIds {
    /// `reads` are the sequences that were read before the producer reached `last`, with their times.
    pub(super) async fn load(
        streams: &Arc<Streams>,
        spec: &Arc<QueueSpec>,
        reads: BTreeMap<u64, UnixMillis>,
        last: u64,
        verdicts: Verdicts,
    ) -> Result<Self, AmqpError> {
        if reads.is_empty() && verdicts.refused.is_none() {
            return Ok(Self::None);
        }
        let (status, mut stored) = (status(streams, spec, None).await?, HashSet::new());
        // The message after a read is near one of these offsets. The search from each has its own limits.
        let mut starts = BTreeSet::new();
        for (read, time) in &reads {
            let if_alone = status.next.saturating_sub(last.saturating_sub(*read));
            let since = StreamOffset::Since(UnixMillis(time.0.saturating_sub(MARGIN_MS)));
            let offsets =
                [if_alone, if_alone.saturating_sub(MARGIN_MESSAGES), resolve(streams, spec, since).await?];
            starts.extend(offsets.map(|offset| offset.max(status.first).min(status.next)));
        }
        let search = async {
            let mut end = status.next;
            for start in starts.into_iter().rev() {
                hash_entries(streams, spec, start..end, &mut stored).await;
                end = start;
            }
        };
        let _incomplete = tokio::time::timeout(SEARCH_TIMEOUT, Box::pin(search)).await;
        Ok(Self::Undecided { reads: reads.into_keys().collect(), last, stored, verdicts })
    }

    /// Adopts a later result of [`Self::load`]. A publisher that has reused ids must still pass the sequence `last`.
    pub(super) fn update(&mut self, loaded: Self, last: u64) {
        *self = if matches!(self, Self::Reused(_)) { Self::Reused(last) } else { loaded };
    }

    /// Returns whether a chunk of the publisher has new messages that the stream would drop.
    pub(super) fn refuses(&mut self, chunk: &Chunk<'_>) -> bool {
        if matches!(self, Self::None) {
            return false;
        }
        let Some((first, _)) = chunk.id_range() else { return false };
        if let Self::Undecided { reads, last, stored, verdicts } = self {
            let fingerprint = Some(fingerprint(chunk));
            // A sequence of 0 also means that nothing is stored, so the first id may be 0.
            let is_new = (reads.contains(&first.saturating_sub(1)) || verdicts.refused == fingerprint)
                && verdicts.admitted != fingerprint
                && chunk
                    .iter()
                    .take(entries_up_to(chunk, *last).min(COMPARED_ENTRIES))
                    .any(|entry| !stored.contains(&hash(entry)));
            *self = if is_new { Self::Reused(*last) } else { Self::None };
            if is_new {
                let producer = String::from_utf8_lossy(chunk.producer);
                tracing::warn!(?producer, first, "refusing messages whose publishing ids are already used");
            }
        }
        matches!(self, Self::Reused(last) if first <= *last)
    }
}

fn entries_up_to(chunk: &Chunk<'_>, id: u64) -> usize {
    let later = chunk.after_id(id).and_then(|rest| Chunk::parse(&rest).map(|rest| rest.entries));
    chunk.entries.saturating_sub(later.unwrap_or(0)).into()
}

/// Adds the hashes of the entries at `offsets`, up to the limits of a search.
async fn hash_entries(
    streams: &Arc<Streams>,
    spec: &Arc<QueueSpec>,
    mut offsets: Range<u64>,
    stored: &mut HashSet<u64>,
) {
    let mut reader =
        Reader::new(Arc::clone(streams), Arc::clone(spec), offsets.start, ReadOptions::default());
    let (max_entries, mut bytes) = (stored.len() + SEARCH_MAX_ENTRIES, 0);
    while !offsets.is_empty() && stored.len() < max_entries && bytes < SEARCH_MAX_BYTES {
        let read = reader.next().await;
        offsets.start = read.next;
        for data in read.chunks.into_iter().filter_map(|chunk| chunk.data.into_memory()) {
            bytes += data.len();
            let mut rest = &*data;
            stored.extend(std::iter::from_fn(|| Entry::take(&mut rest)).map(hash));
        }
    }
}

/// Returns a hash of a chunk's first id and entry, which is never 0. Streams store it, so the algorithm and the layout
/// of its input must never change.
pub(super) fn fingerprint(chunk: &Chunk<'_>) -> u64 {
    let mut hasher = SipHasher13::new();
    for part in [chunk.id_range().map(|(first, _)| first), chunk.iter().next().map(hash)] {
        hasher.write(&u64::from(part.is_some()).to_le_bytes());
        if let Some(value) = part {
            hasher.write(&value.to_le_bytes());
        }
    }
    hasher.finish().max(1)
}

fn hash(entry: Entry<'_>) -> u64 {
    let data = match entry {
        Entry::Single(message) => message,
        Entry::Batch(batch) => batch.data,
    };
    let mut hasher = SipHasher13::new();
    hasher.write(&(data.len() as u64).to_le_bytes());
    hasher.write(data);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use warren_types::chunk::ChunkBuilder;

    use super::*;

    #[test]
    fn a_fingerprint_is_the_one_that_release_0_4_has_stored() {
        let mut builder = ChunkBuilder::new(b"producer");
        builder.push(7, None, Entry::Single(b"order 1"));
        let body = builder.finish().unwrap();
        assert_eq!(fingerprint(&Chunk::parse(&body).unwrap()), 0x5772_4b17_bf33_af2d);
    }
}
