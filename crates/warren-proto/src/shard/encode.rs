//! Encodes records as defined in `proto/shard.proto`. The encoder is hand-written because every message
//! passes through it. It computes the size first, so that it allocates once and copies each body once.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use warren_types::{PositionRange, QueueId};

use super::{Enqueue, EnqueuedMessage, Op, Record, SettleReason, is_side_lane};

/// The version of the records that every release reads.
pub(super) const VERSION: u32 = 1;
/// The version of a record that writes to a side lane, which is the number of its log format. The encoding is the
/// same, but older releases stop at it.
pub(super) const SIDE_LANE_VERSION: u32 = 7;
/// The version of a record with an [`Op::Import`], which is the number of its log format.
pub(super) const IMPORT_VERSION: u32 = 9;
/// The version of a record with an [`Op::History`], which is the number of its log format.
pub(super) const HISTORY_VERSION: u32 = 10;
/// The key of a record's version, which is its first field.
const VERSION_KEY: u8 = 1 << 3;

impl Record {
    /// Encodes the record as `warren.shard.v1.Record`, with one allocation of the exact size and
    /// one copy of each body.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let op_sizes: Vec<usize> = self.ops.iter().map(op_size).collect();
        let version = u64::from(self.version());
        let size = uint_size(version)
            + uint_size(self.time.0)
            + op_sizes.iter().map(|size| nested_size(*size)).sum::<usize>();
        let mut out = BytesMut::with_capacity(size);
        put_uint(1, version, &mut out);
        put_uint(2, self.time.0, &mut out);
        for (op, size) in self.ops.iter().zip(op_sizes) {
            put_nested(3, size, &mut out);
            put_op(op, &mut out);
        }
        debug_assert_eq!(out.len(), size, "the computed size is wrong");
        out.freeze()
    }

    /// Returns an output of [`Record::encode`] with one more operation at its end. It copies the record without
    /// decoding it.
    #[must_use]
    pub fn append_op(encoded: &[u8], op: &Op) -> Bytes {
        let mut out = BytesMut::with_capacity(encoded.len() + nested_size(op_size(op)));
        out.put_slice(encoded);
        append(op, &mut out);
        out.freeze()
    }

    fn version(&self) -> u32 {
        self.ops.iter().map(version_of).max().unwrap_or(VERSION)
    }
}

/// Encodes a record without a time, one operation after another.
#[derive(Debug)]
pub struct RecordBuilder(BytesMut);

impl RecordBuilder {
    /// Appends an operation.
    pub fn push(&mut self, op: &Op) {
        append(op, &mut self.0);
    }

    /// Returns the size of the record so far, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// Returns the encoded record.
    #[must_use]
    pub fn finish(self) -> Bytes {
        self.0.freeze()
    }
}

impl Default for RecordBuilder {
    fn default() -> Self {
        let mut out = BytesMut::new();
        put_uint(1, VERSION.into(), &mut out);
        Self(out)
    }
}

/// Appends an operation to an encoded record, and raises the record's version if the operation needs that.
fn append(op: &Op, record: &mut BytesMut) {
    if let ([VERSION_KEY, version, ..], Ok(needed)) = (&mut record[..], u8::try_from(version_of(op))) {
        *version = needed.max(*version);
    }
    put_nested(3, op_size(op), record);
    put_op(op, record);
}

fn version_of(op: &Op) -> u32 {
    // Only the leader's own session writes to side lanes, so publishers' messages need no check.
    let writes_side_lane = matches!(op, Op::Enqueue(enqueue) if enqueue.session.0 == 0
        && enqueue.messages.iter().flat_map(|message| &message.queues).copied().any(is_side_lane));
    if matches!(op, Op::History(_)) {
        HISTORY_VERSION
    } else if matches!(op, Op::Import(_)) {
        IMPORT_VERSION
    } else if writes_side_lane {
        SIDE_LANE_VERSION
    } else {
        VERSION
    }
}

impl SettleReason {
    /// Returns the number that represents this reason in the log.
    pub(super) fn wire(self) -> u64 {
        match self {
            Self::Acked => 1,
            Self::Rejected => 2,
            Self::Expired => 3,
            Self::Dropped => 4,
            Self::DeliveryLimit => 5,
            Self::DeadLettered => 6,
        }
    }
}

fn op_size(op: &Op) -> usize {
    nested_size(op_body_size(op))
}

fn op_body_size(op: &Op) -> usize {
    match op {
        Op::Enqueue(enqueue) => enqueue_size(enqueue),
        Op::Settle { queue, reason, ranges } => {
            uint_size(queue.0) + uint_size(reason.wire()) + ranges_size(ranges)
        }
        Op::Return { queue, ranges } => uint_size(queue.0) + ranges_size(ranges),
        Op::Reserve { queue, up_to } | Op::Unreserve { queue, after: up_to } | Op::Skip { queue, up_to } => {
            uint_size(queue.0) + uint_size(up_to.0)
        }
        Op::Purge { queue, up_to, keep } => uint_size(queue.0) + uint_size(up_to.0) + ranges_size(keep),
        Op::DropQueue { queue } | Op::MarkUsed { queue } | Op::OpenStream { queue } => uint_size(queue.0),
        Op::TrimStream { queue, head } => {
            [queue.0, head.position.0, head.messages, head.bytes].into_iter().map(uint_size).sum()
        }
        Op::CloseSession { session } => fixed_size(session.0),
        Op::Refuse { session, learned, sequences } => {
            fixed_size(session.0) + uint_size(*learned) + packed_size(sequences)
        }
        Op::Import(import) => import.to_wire().encoded_len(),
        Op::History(change) => change.encode().encoded_len(),
    }
}

fn put_op(op: &Op, out: &mut BytesMut) {
    let field = match op {
        Op::Enqueue(_) => 1,
        Op::Settle { .. } => 2,
        Op::Return { .. } => 3,
        Op::Reserve { .. } => 4,
        Op::Purge { .. } => 5,
        Op::DropQueue { .. } => 6,
        Op::CloseSession { .. } => 7,
        Op::MarkUsed { .. } => 8,
        Op::Refuse { .. } => 9,
        Op::OpenStream { .. } => 10,
        Op::TrimStream { .. } => 11,
        Op::Import(_) => 12,
        Op::History(_) => 13,
        Op::Unreserve { .. } => 14,
        Op::Skip { .. } => 15,
    };
    put_nested(field, op_body_size(op), out);
    match op {
        Op::Enqueue(enqueue) => put_enqueue(enqueue, out),
        Op::Settle { queue, reason, ranges } => {
            put_uint(1, queue.0, out);
            put_uint(2, reason.wire(), out);
            put_ranges(ranges, out);
        }
        Op::Return { queue, ranges } => {
            put_uint(1, queue.0, out);
            // `Return` has no field between its queue and its ranges.
            put_ranges_at(2, ranges, out);
        }
        Op::Reserve { queue, up_to } | Op::Unreserve { queue, after: up_to } | Op::Skip { queue, up_to } => {
            put_uint(1, queue.0, out);
            put_uint(2, up_to.0, out);
        }
        Op::Purge { queue, up_to, keep } => {
            put_uint(1, queue.0, out);
            put_uint(2, up_to.0, out);
            put_ranges(keep, out);
        }
        Op::DropQueue { queue } | Op::MarkUsed { queue } | Op::OpenStream { queue } => {
            put_uint(1, queue.0, out)
        }
        Op::TrimStream { queue, head } => {
            for (field, value) in (1..).zip([queue.0, head.position.0, head.messages, head.bytes]) {
                put_uint(field, value, out);
            }
        }
        Op::Import(import) => import.to_wire().encode_raw(out),
        Op::History(change) => change.encode().encode_raw(out),
        Op::CloseSession { session } => put_fixed(1, session.0, out),
        Op::Refuse { session, learned, sequences } => {
            put_fixed(1, session.0, out);
            put_uint(2, *learned, out);
            if !sequences.is_empty() {
                put_nested(3, varints_size(sequences), out);
                for sequence in sequences {
                    encode_varint(*sequence, out);
                }
            }
        }
    }
}

fn enqueue_size(enqueue: &Enqueue) -> usize {
    fixed_size(enqueue.session.0)
        + uint_size(enqueue.last_seq)
        + enqueue.messages.iter().map(|message| nested_size(message_size(message))).sum::<usize>()
}

fn put_enqueue(enqueue: &Enqueue, out: &mut BytesMut) {
    put_fixed(1, enqueue.session.0, out);
    put_uint(2, enqueue.last_seq, out);
    for message in &enqueue.messages {
        put_nested(3, message_size(message), out);
        put_message(message, out);
    }
}

fn message_size(enqueued: &EnqueuedMessage) -> usize {
    let message = &enqueued.message;
    uint_size(enqueued.seq)
        + match queues_size(&enqueued.queues) {
            0 => 0,
            size => nested_size(size),
        }
        + bytes_size(message.exchange.bytes())
        + bytes_size(message.routing_key.bytes())
        + bytes_size(&message.properties)
        + bytes_size(&message.body)
        + uint_size(message.format.0.into())
}

fn put_message(enqueued: &EnqueuedMessage, out: &mut BytesMut) {
    put_uint(1, enqueued.seq, out);
    if !enqueued.queues.is_empty() {
        put_nested(2, queues_size(&enqueued.queues), out);
        for queue in &enqueued.queues {
            encode_varint(queue.0, out);
        }
    }
    let message = &enqueued.message;
    put_bytes(3, message.exchange.bytes(), out);
    put_bytes(4, message.routing_key.bytes(), out);
    put_bytes(5, &message.properties, out);
    put_bytes(6, &message.body, out);
    put_uint(7, message.format.0.into(), out);
}

fn packed_size(values: &[u64]) -> usize {
    match varints_size(values) {
        0 => 0,
        size => nested_size(size),
    }
}

fn varints_size(values: &[u64]) -> usize {
    values.iter().map(|value| encoded_len_varint(*value)).sum()
}

fn queues_size(queues: &[QueueId]) -> usize {
    queues.iter().map(|queue| encoded_len_varint(queue.0)).sum()
}

fn ranges_size(ranges: &[PositionRange]) -> usize {
    non_empty(ranges).map(|range| nested_size(range_size(range))).sum()
}

// Skips empty ranges. The decoder rejects them, so no replica could read a record that contained one.
fn non_empty(ranges: &[PositionRange]) -> impl Iterator<Item = PositionRange> {
    ranges.iter().copied().filter(|range| range.count() != 0)
}

fn put_ranges(ranges: &[PositionRange], out: &mut BytesMut) {
    put_ranges_at(3, ranges, out);
}

fn put_ranges_at(field: u32, ranges: &[PositionRange], out: &mut BytesMut) {
    for range in non_empty(ranges) {
        put_nested(field, range_size(range), out);
        put_uint(1, range.first.0, out);
        put_uint(2, range.count(), out);
    }
}

fn range_size(range: PositionRange) -> usize {
    uint_size(range.first.0) + uint_size(range.count())
}

// All field numbers here are below 16, so each key is one byte. Proto3 omits zero and empty values.

fn uint_size(value: u64) -> usize {
    if value == 0 { 0 } else { 1 + encoded_len_varint(value) }
}

fn put_uint(field: u32, value: u64, out: &mut BytesMut) {
    if value != 0 {
        encode_key(field, WireType::Varint, out);
        encode_varint(value, out);
    }
}

fn fixed_size(value: u64) -> usize {
    if value == 0 { 0 } else { 9 }
}

fn put_fixed(field: u32, value: u64, out: &mut BytesMut) {
    if value != 0 {
        encode_key(field, WireType::SixtyFourBit, out);
        out.put_u64_le(value);
    }
}

fn bytes_size(bytes: &Bytes) -> usize {
    if bytes.is_empty() { 0 } else { nested_size(bytes.len()) }
}

fn put_bytes(field: u32, bytes: &Bytes, out: &mut BytesMut) {
    if !bytes.is_empty() {
        put_nested(field, bytes.len(), out);
        out.put_slice(bytes);
    }
}

fn nested_size(size: usize) -> usize {
    1 + encoded_len_varint(size as u64) + size
}

fn put_nested(field: u32, size: usize, out: &mut BytesMut) {
    encode_key(field, WireType::LengthDelimited, out);
    encode_varint(size as u64, out);
}
