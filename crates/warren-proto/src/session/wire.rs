//! Encodings shared by both directions of a session: limits, ranges and messages.

use bytes::Bytes;
use warren_types::{BODY_MAX_BYTES, Position, PositionRange, ShortStr};

use crate::DecodeError;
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

/// Encodes ranges of positions. Empty ranges cannot be represented and are omitted.
pub(super) fn ranges_to_wire(ranges: &[PositionRange]) -> Vec<wire::PositionRange> {
    ranges
        .iter()
        .filter(|range| range.count() > 0)
        .map(|range| wire::PositionRange { first: range.first.0, count: range.count() })
        .collect()
}

/// Decodes ranges of positions, checking that each starts at 1 or later and does not overflow `u64`. A range
/// may still be longer than any queue, so callers must not iterate over its positions.
pub(super) fn ranges_from_wire(
    what: &'static str,
    ranges: &[wire::PositionRange],
) -> Result<Vec<PositionRange>, DecodeError> {
    check_limit(what, "ranges", ranges.len(), MAX_ITEMS)?;
    ranges
        .iter()
        .map(|range| {
            let last = range.count.checked_sub(1).and_then(|more| range.first.checked_add(more));
            match last {
                Some(last) if range.first != 0 => {
                    Ok(PositionRange { first: Position(range.first), last: Position(last) })
                }
                Some(_) | None => Err(DecodeError::Field { what, field: "ranges" }),
            }
        })
        .collect()
}
