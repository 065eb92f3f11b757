//! A fast decoder for records whose fields are in the order in which [`Record::encode`] writes them. Every
//! replica decodes every message, and the generated decoder copies and reallocates each one several times.
//!
//! Anything else, including every invalid record, yields `None` and is left to the generated decoder.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::WireType;
use warren_types::{Message, MessageFormat, QueueId, SessionId, ShortStr, UnixMillis};

use super::encode::{HISTORY_VERSION, IMPORT_VERSION, SIDE_LANE_VERSION, VERSION};
use super::{Enqueue, EnqueuedMessage, Import, Op, Record};
use crate::generated::shard as wire;

pub(super) fn record(buffer: &Bytes) -> Option<Record> {
    let mut fields = Fields(buffer);
    if !matches!(
        u32::try_from(fields.uint(1)?),
        Ok(VERSION | SIDE_LANE_VERSION | IMPORT_VERSION | HISTORY_VERSION)
    ) {
        return None;
    }
    let (time, mut ops) = (UnixMillis(fields.uint(2)?), Vec::new());
    while !fields.0.is_empty() {
        let mut op = Fields(fields.required(3)?);
        if op.take_key(1, WireType::LengthDelimited) {
            ops.push(Op::Enqueue(enqueue(buffer, Fields(op.delimited()?))?));
            op.end()?;
        } else if op.take_key(12, WireType::LengthDelimited) {
            // Decoding from a slice of the buffer avoids a copy of the body.
            let import = wire::Import::decode(buffer.slice_ref(op.delimited()?)).ok()?;
            ops.push(Op::Import(Import::from_wire(import).ok()?));
            op.end()?;
        } else {
            ops.push(super::decode::op(wire::Op::decode(op.0).ok()?).ok()?);
        }
    }
    Some(Record { time, ops })
}

/// See [`Record::visit_bodies`].
pub(super) fn bodies(buffer: &[u8], mut visit: impl FnMut(usize, &[u8])) -> Option<()> {
    let mut fields = Fields(buffer);
    let (_version, _time) = (fields.uint(1)?, fields.uint(2)?);
    while let Some(op) = fields.required(3) {
        let Some(mut enqueue) = Fields(op).required(1).map(Fields) else { continue };
        let (_session, _last_seq) = (enqueue.fixed(1)?, enqueue.uint(2)?);
        while let Some(mut message) = enqueue.required(3).map(Fields) {
            message.uint(1)?;
            (2..=5).try_for_each(|field| message.optional(field).map(drop))?;
            if let Some(body) = message.required(6) {
                visit(body.as_ptr().addr() - buffer.as_ptr().addr(), body);
            }
        }
    }
    Some(())
}

fn enqueue(buffer: &Bytes, mut fields: Fields<'_>) -> Option<Enqueue> {
    let (session, last_seq) = (SessionId(fields.fixed(1)?), fields.uint(2)?);
    let mut ahead = fields;
    let mut messages = Vec::with_capacity(std::iter::from_fn(|| ahead.required(3)).count());
    while !fields.0.is_empty() {
        messages.push(message(buffer, Fields(fields.required(3)?))?);
    }
    Some(Enqueue { session, last_seq, messages })
}

fn message(buffer: &Bytes, mut fields: Fields<'_>) -> Option<EnqueuedMessage> {
    let seq = fields.uint(1)?;
    let (mut packed, mut queues) = (Fields(fields.optional(2)?), Vec::with_capacity(1));
    while !packed.0.is_empty() {
        queues.push(QueueId(packed.varint()?));
    }
    let message = Message {
        exchange: ShortStr::from_raw(buffer.slice_ref(fields.optional(3)?)).ok()?,
        routing_key: ShortStr::from_raw(buffer.slice_ref(fields.optional(4)?)).ok()?,
        properties: buffer.slice_ref(fields.optional(5)?),
        body: buffer.slice_ref(fields.optional(6)?),
        format: MessageFormat(fields.uint(7)?.try_into().ok()?),
    };
    fields.end()?;
    Some(EnqueuedMessage { seq, queues, message })
}

/// The unread fields of a Protocol Buffers message. Field numbers are below 16, so each key is one byte.
#[derive(Clone, Copy)]
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take_key(&mut self, field: u8, wire_type: WireType) -> bool {
        let rest = self.0.strip_prefix(&[field << 3 | wire_type as u8]);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = *self.0.split_off_first()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return (shift < 63 || byte <= 1).then_some(value);
            }
        }
        None
    }

    fn delimited(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.varint()?).ok()?;
        self.0.split_off(..length)
    }

    fn uint(&mut self, field: u8) -> Option<u64> {
        if self.take_key(field, WireType::Varint) { self.varint() } else { Some(0) }
    }

    fn fixed(&mut self, field: u8) -> Option<u64> {
        if !self.take_key(field, WireType::SixtyFourBit) {
            return Some(0);
        }
        Some(u64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?))
    }

    fn optional(&mut self, field: u8) -> Option<&'a [u8]> {
        if self.take_key(field, WireType::LengthDelimited) { self.delimited() } else { Some(&[]) }
    }

    fn required(&mut self, field: u8) -> Option<&'a [u8]> {
        self.take_key(field, WireType::LengthDelimited).then(|| self.delimited())?
    }

    fn end(self) -> Option<()> {
        self.0.is_empty().then_some(())
    }
}
