//! Decodes records. Message bodies are slices of the input, so nothing is copied.

use bytes::Bytes;
use prost::Message as _;
use warren_types::{Message, Position, PositionRange, QueueId, SessionId, ShortStr, UnixMillis};

use super::encode::{HISTORY_VERSION, IMPORT_VERSION, SIDE_LANE_VERSION, VERSION};
use super::{Enqueue, EnqueuedMessage, Import, Op, Record, SettleReason, StreamPoint};
use crate::DecodeError;
use crate::error::message_format;
use crate::generated::shard as wire;
use crate::history::HistoryOp;

impl Record {
    /// Decodes the output of [`Record::encode`].
    ///
    /// # Errors
    /// Returns [`DecodeError::Version`] if the record has a newer version, or [`DecodeError::Unknown`] if it
    /// contains an unknown operation. The replica must then stop rather than skip the record. Returns
    /// [`DecodeError::Malformed`] or [`DecodeError::Field`] if the bytes are corrupt.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        super::canonical::record(&bytes).map_or_else(|| Self::decode_generated(bytes), Ok)
    }

    /// Passes each non-empty body that the output of [`Record::encode`] enqueues to `visit`, in order and with its
    /// offset. Nothing is allocated or validated, and bodies in any other encoding may be missed.
    pub fn visit_bodies(encoded: &[u8], visit: impl FnMut(usize, &[u8])) {
        super::canonical::bodies(encoded, visit);
    }

    pub(super) fn decode_generated(bytes: Bytes) -> Result<Self, DecodeError> {
        let record = wire::Record::decode(bytes)
            .map_err(|error| DecodeError::Malformed { what: "shard record", reason: error.to_string() })?;
        match record.version {
            0 => return Err(DecodeError::Field { what: "shard record", field: "version" }),
            VERSION | SIDE_LANE_VERSION | IMPORT_VERSION | HISTORY_VERSION => {}
            found => {
                return Err(DecodeError::Version { what: "shard record", found, known: VERSION });
            }
        }
        let ops = record.ops.into_iter().map(op).collect::<Result<_, _>>()?;
        Ok(Self { time: UnixMillis(record.time_ms), ops })
    }
}

pub(super) fn op(op: wire::Op) -> Result<Op, DecodeError> {
    let Some(op) = op.op else {
        return Err(DecodeError::Unknown { what: "shard record" });
    };
    Ok(match op {
        wire::op::Op::Enqueue(enqueue) => Op::Enqueue(Enqueue {
            session: SessionId(enqueue.session),
            last_seq: enqueue.last_seq,
            messages: enqueue.messages.into_iter().map(message).collect::<Result<_, _>>()?,
        }),
        wire::op::Op::Settle(settle) => Op::Settle {
            queue: QueueId(settle.queue),
            reason: reason(settle.reason)?,
            ranges: ranges(settle.ranges)?,
        },
        wire::op::Op::Return(returned) => {
            Op::Return { queue: QueueId(returned.queue), ranges: ranges(returned.ranges)? }
        }
        wire::op::Op::Unreserve(unreserve) => {
            Op::Unreserve { queue: QueueId(unreserve.queue), after: Position(unreserve.after) }
        }
        wire::op::Op::Skip(skip) => Op::Skip { queue: QueueId(skip.queue), up_to: Position(skip.up_to) },
        wire::op::Op::Reserve(reserve) => {
            Op::Reserve { queue: QueueId(reserve.queue), up_to: Position(reserve.up_to) }
        }
        wire::op::Op::Purge(purge) => {
            Op::Purge { queue: QueueId(purge.queue), up_to: Position(purge.up_to), keep: ranges(purge.keep)? }
        }
        wire::op::Op::DropQueue(drop) => Op::DropQueue { queue: QueueId(drop.queue) },
        wire::op::Op::CloseSession(close) => Op::CloseSession { session: SessionId(close.session) },
        wire::op::Op::Refuse(refuse) => Op::Refuse {
            session: SessionId(refuse.session),
            learned: refuse.learned,
            sequences: refuse.sequences,
        },
        wire::op::Op::MarkUsed(used) => Op::MarkUsed { queue: QueueId(used.queue) },
        wire::op::Op::OpenStream(open) => Op::OpenStream { queue: QueueId(open.queue) },
        wire::op::Op::TrimStream(wire::TrimStream { queue, position, messages, bytes }) => Op::TrimStream {
            queue: QueueId(queue),
            head: StreamPoint { position: Position(position), messages, bytes },
        },
        wire::op::Op::Import(import) => Op::Import(Import::from_wire(import)?),
        wire::op::Op::History(change) => Op::History(HistoryOp::decode(change)?),
    })
}

fn message(message: wire::EnqueuedMessage) -> Result<EnqueuedMessage, DecodeError> {
    Ok(EnqueuedMessage {
        seq: message.seq,
        queues: message.queues.into_iter().map(QueueId).collect(),
        message: Message {
            exchange: decode_short_str(message.exchange, "exchange")?,
            routing_key: decode_short_str(message.routing_key, "routing_key")?,
            properties: message.properties,
            body: message.body,
            format: message_format("enqueued message", message.format)?,
        },
    })
}

fn decode_short_str(bytes: Bytes, field: &'static str) -> Result<ShortStr, DecodeError> {
    ShortStr::from_raw(bytes).map_err(|_| DecodeError::Field { what: "enqueued message", field })
}

fn reason(reason: i32) -> Result<SettleReason, DecodeError> {
    match wire::SettleReason::try_from(reason) {
        Ok(wire::SettleReason::Unspecified) => Err(DecodeError::Field { what: "settle", field: "reason" }),
        Ok(wire::SettleReason::Acked) => Ok(SettleReason::Acked),
        Ok(wire::SettleReason::Rejected) => Ok(SettleReason::Rejected),
        Ok(wire::SettleReason::Expired) => Ok(SettleReason::Expired),
        Ok(wire::SettleReason::Dropped) => Ok(SettleReason::Dropped),
        Ok(wire::SettleReason::DeliveryLimit) => Ok(SettleReason::DeliveryLimit),
        Ok(wire::SettleReason::DeadLettered) => Ok(SettleReason::DeadLettered),
        Err(_) => Err(DecodeError::Unknown { what: "settle" }),
    }
}

fn ranges(ranges: Vec<wire::PositionRange>) -> Result<Vec<PositionRange>, DecodeError> {
    ranges
        .into_iter()
        .map(|range| {
            let last = range.count.checked_sub(1).and_then(|more| range.first.checked_add(more));
            let last = last.ok_or(DecodeError::Field { what: "position range", field: "count" })?;
            Ok(PositionRange { first: Position(range.first), last: Position(last) })
        })
        .collect()
}
