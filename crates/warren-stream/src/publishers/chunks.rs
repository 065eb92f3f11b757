//! Turns Publish frames into chunks, in one pass and without an allocation per entry.

use bytes::BytesMut;
use warren_types::chunk::{Batch, ChunkBuilder, Entry, chunk_message};
use warren_types::request::Publish;

use super::ids::Ids;
use super::{Publishers, SentChunk};
use crate::frame::{Code, Reader};
use crate::settings::Settings;

/// The size up to which consecutive frames with one message each are merged into a chunk.
const MERGED_MAX_BYTES: usize = 64 * 1024;
/// Frames of at least this size are merged too, up to the second size, if they arrive together. That happens only
/// under load, and consumers read large chunks much faster.
const BULK_FRAME_MIN_BYTES: usize = 4 * 1024;
const BULK_MERGED_MAX_BYTES: usize = 256 * 1024;
/// The size at which a very large frame continues in a new chunk, since a chunk is replicated and delivered whole.
const SPLIT_BYTES: usize = 4 << 20;
/// The number of entries at which a chunk ends. A consumer that starts inside a chunk receives all of it.
const SPLIT_ENTRIES: u16 = 4096;
const ID_BYTES: usize = 8;
/// The size of the length that precedes each message in a batch.
const LENGTH_BYTES: usize = 4;
/// The highest compression type, which is Zstandard.
const COMPRESSION_MAX: u8 = 4;

/// A chunk that can take more entries.
#[derive(Debug)]
pub(super) struct OpenChunk {
    pub(super) publisher: u8,
    builder: ChunkBuilder,
    ids: Ids,
}

/// One item of a Publish frame.
#[derive(Clone, Copy)]
struct Item<'a> {
    id: u64,
    filter_value: Option<&'a [u8]>,
    entry: Entry<'a>,
}

impl<'a> Item<'a> {
    #[inline]
    fn read(entries: &mut Reader<'a>, has_filters: bool) -> Option<Self> {
        let id = entries.u64()?;
        let filter_value = if has_filters { Some(entries.raw_string()?) } else { None };
        let entry = entries.entry().filter(|entry| !has_filters || matches!(entry, Entry::Single(_)))?;
        Some(Self { id, filter_value, entry })
    }
}

impl Publishers {
    /// Handles a Publish frame, and reports the entries that it refuses. `count` is only used to size the chunk. Returns
    /// `None` if an entry is malformed.
    pub(crate) fn publish(
        &mut self,
        publisher: u8,
        has_filters: bool,
        count: u32,
        mut entries: Reader<'_>,
        out: &mut BytesMut,
    ) -> Option<()> {
        let mut refused = Ids::default();
        if !self.contains(publisher) {
            while !entries.is_empty() {
                refused.push(Item::read(&mut entries, has_filters)?.id);
            }
            refused.report(publisher, Code::PUBLISHER_NOT_FOUND, self.frame_max, out);
            return Some(());
        }
        let bytes = entries.0.len().saturating_sub((count as usize).saturating_mul(ID_BYTES));
        let merged_max = match count {
            1 => MERGED_MAX_BYTES,
            // Merging would make filters less selective.
            _ if has_filters || bytes < BULK_FRAME_MIN_BYTES => 0,
            _ => BULK_MERGED_MAX_BYTES,
        };
        let is_mergeable = bytes < merged_max && has_only_messages(entries, has_filters);
        let fits =
            |open: &OpenChunk| open.publisher == publisher && open.builder.bytes() + bytes <= merged_max;
        if !is_mergeable || !self.open.as_ref().is_some_and(fits) {
            self.flush();
        }
        let mut chunk = self.open.take().or_else(|| self.start_chunk(publisher))?;
        chunk.builder.reserve(bytes.min(SPLIT_BYTES));
        let mut has_bad_batch = false;
        while !entries.is_empty() {
            let Item { id, filter_value, entry } = Item::read(&mut entries, has_filters)?;
            // As in RabbitMQ, an invalid batch is refused with the rest of its frame.
            has_bad_batch |= matches!(entry, Entry::Batch(batch) if !is_valid(&batch, &self.settings));
            if has_bad_batch || is_too_large(entry, self.settings.max_message_bytes) {
                refused.push(id);
                continue;
            }
            let is_full = chunk.builder.bytes() >= SPLIT_BYTES || chunk.builder.entries() >= SPLIT_ENTRIES;
            if is_full || !chunk.builder.accepts(id) {
                let next = self.start_chunk(publisher)?;
                self.finish_chunk(std::mem::replace(&mut chunk, next));
            }
            chunk.builder.push(id, filter_value, entry);
            chunk.ids.push(id);
        }
        match is_mergeable {
            true => self.open = Some(chunk),
            false => self.finish_chunk(chunk),
        }
        if refused.len() > 0 {
            self.counts.entry(publisher).or_default().published += refused.len() as u64;
            self.report(publisher, &refused, Code::PRECONDITION_FAILED, out);
        }
        Some(())
    }

    /// Completes the chunk that is waiting for more frames. Returns whether there was one.
    pub(crate) fn flush(&mut self) -> bool {
        let Some(chunk) = self.open.take() else { return false };
        self.finish_chunk(chunk);
        true
    }

    fn start_chunk(&self, publisher: u8) -> Option<OpenChunk> {
        let builder = ChunkBuilder::new(self.by_id.get(&publisher)?.reference.as_bytes());
        Some(OpenChunk { publisher, builder, ids: Ids::default() })
    }

    fn finish_chunk(&mut self, OpenChunk { publisher: id, builder, ids }: OpenChunk) {
        let (Some(publisher), Some(body)) = (self.by_id.get_mut(&id), builder.finish()) else { return };
        self.last_number += 1;
        let number = self.last_number;
        self.ready.push_back(Publish::independent(number, chunk_message(publisher.stream.clone(), body)));
        self.owners.insert(number, id);
        self.counts.entry(id).or_default().published += ids.len() as u64;
        self.unconfirmed += ids.len();
        publisher.chunks.push_back(SentChunk { number, ids, outcome: None });
        self.update_is_full();
    }
}

/// Batches are never merged, because the JavaScript client reads only the first batch of a chunk. Neither is a
/// malformed frame, which would take the earlier ones down with it.
fn has_only_messages(mut entries: Reader<'_>, has_filters: bool) -> bool {
    while !entries.is_empty() {
        if !matches!(Item::read(&mut entries, has_filters), Some(Item { entry: Entry::Single(_), .. })) {
            return false;
        }
    }
    true
}

fn is_valid(batch: &Batch<'_>, settings: &Settings) -> bool {
    let min_bytes = usize::from(batch.records) * LENGTH_BYTES;
    batch.records > 0
        && batch.compression <= COMPRESSION_MAX
        && (min_bytes..=settings.max_batch_bytes as usize).contains(&(batch.unpacked_bytes as usize))
}

/// A batch is not unpacked, so it is too large if its messages are too large on average.
#[inline]
fn is_too_large(entry: Entry<'_>, max_bytes: usize) -> bool {
    match entry {
        Entry::Single(message) => message.len() > max_bytes,
        Entry::Batch(Batch { compression, records, unpacked_bytes, data }) => {
            let bytes = if compression == 0 { data.len() } else { unpacked_bytes as usize };
            bytes > max_bytes.saturating_add(LENGTH_BYTES).saturating_mul(records.into())
        }
    }
}
