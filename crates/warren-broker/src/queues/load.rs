//! Loads a queue's messages from a replica for consumers that take them one by one, splitting a stream's chunks.

use warren_message::chunk::split_chunk;
use warren_proto::shard::StoredMessage;
use warren_store::{Replica, StoreError};
use warren_types::{MessageFormat, Position, QueueId};

/// Like [`Replica::load`], but returns the messages inside chunks. Blocks.
pub(super) fn load_messages(
    replica: &Replica,
    queue: QueueId,
    mut after: Position,
    max_messages: usize,
    max_bytes: usize,
) -> Result<(Vec<StoredMessage>, bool), StoreError> {
    // A stream that has chunks rarely needs more than a few of them, and reading less saves most of the work.
    let is_stream = replica.stream_bounds(queue).segments > 0;
    let read_bytes = if is_stream { max_bytes.min(max_messages.saturating_mul(1024)) } else { max_bytes };
    loop {
        let (loaded, is_end) = replica.load(queue, after, max_messages, read_bytes)?;
        if loaded.iter().all(|stored| stored.message.format != MessageFormat::CHUNK) {
            return Ok((loaded, is_end));
        }
        let (mut messages, mut bytes) = (Vec::new(), 0);
        for stored in loaded {
            let last = Position(stored.position.0 + u64::from(stored.message.records()) - 1);
            let (room, before) = (max_messages.max(1) - messages.len(), messages.len());
            if stored.message.format == MessageFormat::CHUNK {
                let skip =
                    u32::try_from(after.next().0.saturating_sub(stored.position.0)).unwrap_or(u32::MAX);
                messages.extend(split_chunk(&stored.message, skip, room).into_iter().map(
                    |(index, message)| {
                        let position = Position(stored.position.0 + u64::from(index));
                        StoredMessage { position, delivery_count: 0, time: stored.time, message }
                    },
                ));
            } else {
                messages.push(stored);
            }
            bytes += messages.iter().skip(before).map(|stored| stored.message.size()).sum::<usize>();
            if messages.len() >= max_messages.max(1) || bytes > max_bytes {
                return Ok((messages, false));
            }
            after = last;
        }
        // A batch that cannot be unpacked yields no messages, but only the end of the queue may give an empty result.
        if is_end || !messages.is_empty() {
            let is_end = is_end && messages.last().is_none_or(|last| last.position == after);
            return Ok((messages, is_end));
        }
    }
}
