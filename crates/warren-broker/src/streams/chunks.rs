//! Reads a stream from a replica in the form in which its consumers receive it.

use warren_message::chunk::{encode_entry, filter_value};
use warren_proto::shard::StoredMessage;
use warren_proto::stream::{Chunk as WireChunk, ReadResponse};
use warren_raft::blocking;
use warren_store::{Replica, StoreError};
use warren_types::chunk::{Chunk, ChunkBuilder, Entry};
use warren_types::stream::ChunkFilter;
use warren_types::{Position, QueueId};

/// The size up to which messages of other protocols are combined into one chunk.
const BUILT_CHUNK_BYTES: usize = 256 << 10;
/// The maximum number of chunks, or of messages from other protocols, in one read.
const READ_MESSAGES: usize = 4096;
/// The size of a read that may run without a thread of its own, because the messages are in memory.
const INLINE_BYTES: usize = 64 << 10;

/// Reads about `max_bytes` of chunks, from the one that holds `offset`.
pub(super) async fn read(
    replica: &Replica,
    queue: QueueId,
    offset: u64,
    max_bytes: usize,
    filter: Option<&ChunkFilter>,
) -> Result<ReadResponse, StoreError> {
    // Positions count from 1, so an offset is also the position before its message.
    let after = Position(offset);
    let bounds = replica.stream_bounds(queue);
    let last_chunk = bounds.last.0 - 1;
    // A reader that keeps up needs the lowest latency, and one that is behind needs large reads.
    if bounds.last <= after.next()
        && let Some(loaded) = replica.load_recent(queue, after, INLINE_BYTES)
    {
        return Ok(convert(&loaded, offset, last_chunk, filter));
    }
    let (replica, filter) = (replica.clone(), filter.cloned());
    let read = blocking(move || {
        let (loaded, _) = replica.load(queue, after, READ_MESSAGES, max_bytes)?;
        // If nothing is left up to the end, a lagging replica has dropped what retention has removed.
        let offset = if loaded.is_empty() { offset.max(bounds.next.0 - 1) } else { offset };
        Ok(convert(&loaded, offset, replica.stream_bounds(queue).last.0 - 1, filter.as_ref()))
    });
    read.await.unwrap_or(Err(StoreError::ShutDown))
}

fn convert(
    loaded: &[StoredMessage],
    offset: u64,
    last_chunk: u64,
    filter: Option<&ChunkFilter>,
) -> ReadResponse {
    let next = loaded.last().map_or(offset, |last| last.position.0 - 1 + u64::from(last.message.records()));
    let mut chunks = Vec::new();
    // The first of the messages that are being combined, and the position that the next one must have.
    let (mut open, mut scratch): (Option<(&StoredMessage, Position, ChunkBuilder)>, _) = (None, Vec::new());
    for stored in loaded {
        let chunk = Chunk::of(&stored.message);
        let matches = filter.is_none_or(|filter| match &chunk {
            Some(chunk) => chunk.has_filter_value(|value| filter.accepts(value)),
            None => filter.accepts(filter_value(&stored.message).as_deref()),
        });
        if !matches {
            continue;
        }
        let ends = |(first, next, builder): &mut (&StoredMessage, Position, ChunkBuilder)| {
            chunk.is_some()
                || (*next, first.time) != (stored.position, stored.time)
                || builder.bytes() >= BUILT_CHUNK_BYTES
        };
        chunks.extend(open.take_if(ends).and_then(finish));
        if let Some(chunk) = chunk {
            chunks.push(to_wire(stored, &chunk, &stored.message.body));
            continue;
        }
        let (_, next, builder) =
            open.get_or_insert_with(|| (stored, stored.position, ChunkBuilder::default()));
        scratch.clear();
        encode_entry(&stored.message, &mut scratch);
        builder.push(0, None, Entry::Single(&scratch));
        *next = next.next();
    }
    chunks.extend(open.and_then(finish));
    ReadResponse {
        chunks,
        next,
        last_chunk: last_chunk.max(loaded.last().map_or(0, |last| last.position.0 - 1)),
    }
}

fn finish((first, _, builder): (&StoredMessage, Position, ChunkBuilder)) -> Option<WireChunk> {
    let body = builder.finish()?;
    Some(to_wire(first, &Chunk::parse(&body)?, &body))
}

fn to_wire(first: &StoredMessage, chunk: &Chunk<'_>, body: &bytes::Bytes) -> WireChunk {
    WireChunk {
        offset: first.position.0 - 1,
        time_ms: first.time.0,
        entries: chunk.entries.into(),
        records: chunk.records,
        crc: chunk.crc,
        data: body.slice_ref(chunk.data),
    }
}
