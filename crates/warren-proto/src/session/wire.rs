//! Encodings shared by both directions of a session: limits, ranges and messages.

use bytes::Bytes;
use warren_types::{BODY_MAX_BYTES, Position, PositionRange, ShortStr};

use crate::DecodeError;
use crate::convert::{Codec, Context};
use crate::error::decode_all;
use crate::generated::session as wire;

/// Maximum size of an incoming frame: the largest body, plus space for the rest of a batch. A frame that
/// could be sent but not read would be resent forever.
pub(super) const MAX_FRAME_BYTES: usize = BODY_MAX_BYTES + (32 << 20);

/// Maximum number of messages, ranges, consumers or queues in one frame. Senders stay far below it.
pub(super) const MAX_ITEMS: usize = 1 << 20;

pub(super) fn check_length(what: &'static str, length: usize) -> Result<(), DecodeError> {
    check_limit(what, "length", length, MAX_FRAME_BYTES)
}

pub(super) fn check_limit(
    what: &'static str,
    field: &'static str,
    count: usize,
    max: usize,
) -> Result<(), DecodeError> {
    if count > max { Err(DecodeError::Field { what, field }) } else { Ok(()) }
}

pub(super) fn malformed(what: &'static str, error: &prost::DecodeError) -> DecodeError {
    DecodeError::Malformed { what, reason: error.to_string() }
}

pub(super) fn decode_short_str(
    what: &'static str,
    field: &'static str,
    bytes: Bytes,
) -> Result<ShortStr, DecodeError> {
    ShortStr::from_raw(bytes).map_err(|_| DecodeError::Field { what, field })
}

/// Ranges of positions.
pub(super) struct Ranges;

impl Codec<Vec<PositionRange>, Vec<wire::PositionRange>> for Ranges {
    /// Empty ranges cannot be represented and are omitted.
    fn to_wire(ranges: &Vec<PositionRange>) -> Vec<wire::PositionRange> {
        let ranges = ranges.iter().filter(|range| range.count() > 0);
        ranges.map(|range| wire::PositionRange { first: range.first.0, count: range.count() }).collect()
    }

    /// Checks that each range starts at 1 or later and does not overflow `u64`. A range may still be longer than any
    /// queue, so callers must not iterate over its positions.
    fn from_wire(ranges: Vec<wire::PositionRange>, at: Context) -> Result<Vec<PositionRange>, DecodeError> {
        if ranges.len() > MAX_ITEMS {
            return Err(at.invalid());
        }
        decode_all(ranges, |wire::PositionRange { first, count }| {
            match count.checked_sub(1).and_then(|more| first.checked_add(more)) {
                Some(last) if first != 0 => {
                    Ok(PositionRange { first: Position(first), last: Position(last) })
                }
                Some(_) | None => Err(at.invalid()),
            }
        })
    }
}
