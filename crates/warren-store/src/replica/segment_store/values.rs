//! Encodes the checkpoint of a stream. The layouts are fixed and little-endian.

use bytes::BufMut;
use warren_proto::shard::References;
use warren_types::{Position, UnixMillis};

use crate::db::values::Reader;
use crate::segments::Segment;
use crate::segments::format::{Key, put_point, take_point};
use crate::shard::{LoggedRun, Stream, StreamMeta};

/// Encodes a stream's numbers, then its segments with their count, then the runs that are only in the log.
pub(crate) fn encode_stream<'a>(
    meta: &StreamMeta,
    segments: &[Segment],
    logged: impl Iterator<Item = &'a LoggedRun>,
) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_u64_le(meta.opened_at);
    [meta.head, meta.last, meta.tail].into_iter().for_each(|point| put_point(point, &mut out));
    out.put_u64_le(meta.time.0);
    out.put_u64_le(segments.len() as u64);
    for segment in segments {
        segment.first.encode(&mut out);
        for number in [segment.end.0, segment.length, segment.index_length, segment.last_indexed] {
            out.put_u64_le(number);
        }
    }
    for run in logged {
        Key { start: run.start, time: run.time }.encode(&mut out);
        out.put_u64_le(run.end.0);
        out.put_u64_le(run.entry);
        out.put_u32_le(run.ordinal);
        out.put_u32_le(run.count);
    }
    out
}

/// Decodes the numbers at the start of a stream's encoding.
pub(crate) fn decode_meta(fields: &mut Reader<'_>) -> Option<StreamMeta> {
    Some(StreamMeta {
        opened_at: fields.u64()?,
        head: take_point(fields)?,
        last: take_point(fields)?,
        tail: take_point(fields)?,
        time: UnixMillis(fields.u64()?),
    })
}

/// Decodes a stream. `empty_segment` names a segment, given the stream's `opened_at` and the segment's first key.
pub(super) fn decode_stream(
    value: &[u8],
    empty_segment: impl Fn(u64, Key) -> Segment,
) -> Option<(Stream, Vec<Segment>)> {
    let mut fields = Reader(value);
    let (mut stream, mut segments) =
        (Stream { meta: decode_meta(&mut fields)?, ..Stream::default() }, Vec::new());
    for _ in 0..fields.u64()? {
        let mut segment = empty_segment(stream.meta.opened_at, Key::decode(&mut fields)?);
        (segment.end, segment.length) = (Position(fields.u64()?), fields.u64()?);
        (segment.index_length, segment.last_indexed) = (fields.u64()?, fields.u64()?);
        segments.push(segment);
    }
    while !fields.0.is_empty() {
        let Key { start, time } = Key::decode(&mut fields)?;
        let (end, entry) = (Position(fields.u64()?), fields.u64()?);
        stream.logged.push_back(LoggedRun {
            start,
            end,
            time,
            entry,
            ordinal: fields.u32()?,
            count: fields.u32()?,
        });
    }
    Some((stream, segments))
}

/// Encodes the producers and then the stored offsets, each with their count and oldest first.
pub(crate) fn encode_references(stream: &Stream) -> Vec<u8> {
    let mut out = Vec::new();
    for references in [&stream.producers, &stream.stored_offsets] {
        out.put_u64_le(references.iter().len() as u64);
        for (name, value) in references.iter() {
            out.put_u8(u8::try_from(name.len()).unwrap_or(u8::MAX));
            out.put_slice(name);
            out.put_u64_le(value);
        }
    }
    out
}

pub(super) fn decode_references(value: &[u8], stream: &mut Stream) -> Option<()> {
    let mut fields = Reader(value);
    let mut take = || {
        let mut references = References::default();
        for _ in 0..fields.u64()? {
            let length = fields.u8()?;
            references.set(fields.bytes(length.into())?, fields.u64()?);
        }
        Some(references)
    };
    (stream.producers, stream.stored_offsets) = (take()?, take()?);
    fields.end()
}
