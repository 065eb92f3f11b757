//! Reads of chosen positions, for message groups, side lanes and delayed messages. Unlike the loads that fill a lane's window, several
//! can be in flight for one lane, so each carries a ticket that says what it is for.

use std::sync::Arc;

use bytes::Bytes;
use warren_proto::shard::StoredMessage;
use warren_types::{Message, Position, PositionRange, QueueId};

use crate::Output;
use crate::lane::{LaneId, stored_range};

/// The maximum size of a read. One message is always allowed.
const READ_BYTES: u64 = 4 << 20;
/// The size above which a message is a large enough part of its record not to be copied.
const DETACH_MAX_BYTES: usize = 128 << 10;

/// What a read is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The queue's stored state.
    State,
    /// The keys of the queue's messages.
    MessageKeys,
    /// The group index.
    Index,
    /// The next messages to assign to groups.
    Scan,
    /// Messages in flight whose group is unknown.
    Unplaced,
    /// Messages that are about to be delivered.
    Fetch,
    /// Messages that may expire out of order.
    Expiries,
    /// Ready messages whose size is unknown.
    Sizes,
    /// Delayed messages that are due or soon will be.
    Due,
}

/// Identifies an [`Output::Read`]. The shell passes it back unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadTicket {
    pub(crate) purpose: Purpose,
    /// The queue's grouping that the read belongs to.
    pub(crate) generation: u64,
    /// The requested positions, including their lane number.
    ranges: Arc<[PositionRange]>,
}

impl ReadTicket {
    /// Returns the requested ranges up to `last`, or all of them if it is `None`.
    pub(crate) fn ranges_up_to(&self, last: Option<Position>) -> Vec<PositionRange> {
        let last = last.unwrap_or(Position(u64::MAX));
        let ranges = self.ranges.iter().take_while(|range| range.first <= last);
        ranges.map(|range| PositionRange { first: range.first, last: range.last.min(last) }).collect()
    }
}

/// A read that a queue needs.
#[derive(Debug)]
pub(crate) struct Read {
    purpose: Purpose,
    ranges: Vec<PositionRange>,
    max_messages: u32,
}

impl Read {
    /// Creates a read of ascending ranges in one lane.
    pub(crate) fn new(purpose: Purpose, ranges: Vec<PositionRange>, max_messages: u32) -> Self {
        Self { purpose, ranges, max_messages }
    }

    pub(crate) fn into_output(self, queue: QueueId, generation: u64) -> Output {
        let Self { purpose, ranges, max_messages } = self;
        Output::Read {
            lane: ranges.first().map_or(LaneId::DEFAULT, |range| LaneId::at(range.first)).of(queue),
            ranges: ranges.iter().copied().map(stored_range).collect(),
            ticket: ReadTicket { purpose, generation, ranges: ranges.into() },
            max_messages,
            max_bytes: READ_BYTES,
        }
    }
}

/// Executes an [`Output::Read`] with `load`, which reads like [`Output::Load`]. Returns the messages, and whether all
/// ranges were read completely.
///
/// # Errors
/// Returns the first error of `load`.
pub fn read_ranges<E>(
    ranges: &[PositionRange],
    (max_messages, max_bytes): (u32, u64),
    mut load: impl FnMut(Position, u32, u64) -> Result<(Vec<StoredMessage>, bool), E>,
) -> Result<(Vec<StoredMessage>, bool), E> {
    let (mut messages, mut bytes) = (Vec::new(), 0);
    for range in ranges {
        let left = u64::from(max_messages).saturating_sub(messages.len() as u64);
        if left == 0 || bytes >= max_bytes {
            return Ok((messages, false));
        }
        let count = u32::try_from(left.min(range.count())).unwrap_or(max_messages);
        let (loaded, is_end) = load(Position(range.first.0.saturating_sub(1)), count, max_bytes - bytes)?;
        let is_complete = is_end || loaded.last().is_none_or(|last| last.position >= range.last);
        for stored in loaded.into_iter().take_while(|stored| stored.position <= range.last) {
            bytes += stored.message.size() as u64;
            messages.push(detach_if_scattered(ranges, stored));
        }
        if !is_complete {
            return Ok((messages, false));
        }
    }
    Ok((messages, true))
}

/// Prepares a result of an [`Output::Read`] of `ranges`, so that it does not keep its record in memory.
#[must_use]
pub fn detach_if_scattered(ranges: &[PositionRange], stored: StoredMessage) -> StoredMessage {
    if ranges.len() > 1 { StoredMessage { message: detached(stored.message), ..stored } } else { stored }
}

/// Copies a small message out of the log record that it is a slice of. A message that waits for its group would
/// otherwise keep the whole record in memory.
pub(crate) fn detached(message: Message) -> Message {
    if message.size() > DETACH_MAX_BYTES {
        return message;
    }
    Message {
        exchange: message.exchange.detached(),
        routing_key: message.routing_key.detached(),
        properties: Bytes::copy_from_slice(&message.properties),
        body: Bytes::copy_from_slice(&message.body),
        format: message.format,
    }
}
