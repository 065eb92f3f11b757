//! One page of a history's index. Competing consumers give almost every message a span of its own, so a span is
//! stored as four variable-length integers, which usually take four bytes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use prost::Message as _;
use prost::encoding::{decode_varint, encode_varint};
use warren_types::history::{Cause, HistoryLimits, Reasons};
use warren_types::parking::ParkCause;
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::op::{CONTEXT, range};
use crate::DecodeError;
use crate::convert::Wire;
use crate::generated::shard as wire;

/// An entry's number is at least its time multiplied by this. The numbers of queues that have had the same name
/// therefore have one order, and stay below the 2^53 that JSON parsers preserve until the year 2109.
const NUMBERS_PER_MS: u64 = 2048;

/// The size of a full page's spans. It grows with the number of causes, which every page repeats.
const SPAN_BYTES: RangeInclusive<usize> = 4 << 10..=256 << 10;
const SPAN_BYTES_PER_CAUSE: usize = 1024;
const CAUSES_MAX: usize = 4096;
/// The memory that a cause takes in addition to its names, in bytes.
const CAUSE_OVERHEAD: usize = 160;
const CONNECTION_OVERHEAD: usize = 112;

/// Replaces the id of a dropped lane, whose positions may be assigned again. No queue has this id.
const DROPPED_LANE: QueueId = QueueId(u64::MAX);

/// Consecutive messages that left a lane at the same time, with the same cause. Some may have been erased since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span<'a> {
    /// The entry number of the first message. The others follow without gaps.
    pub number: u64,
    /// When the messages were removed.
    pub time: UnixMillis,
    /// The lane.
    pub lane: QueueId,
    /// The positions in the lane.
    pub range: PositionRange,
    /// Why they were removed.
    pub cause: &'a Cause,
}

/// The end of a span, which the next one is encoded against.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cursor {
    number: u64,
    time: u64,
    position: u64,
}

impl Cursor {
    /// Moves behind a span, and returns the span's number.
    fn advance(&mut self, time: u64, range: PositionRange) -> u64 {
        let number = self.number.max(time.saturating_mul(NUMBERS_PER_MS));
        *self = Self { number: number.saturating_add(range.count()), time, position: range.last.0 };
        number
    }
}

/// A part of a history's index, in the order of removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// No entry has a lower number.
    start: u64,
    causes: Vec<Arc<(QueueId, Cause)>>,
    /// The indexes of `causes`. It is empty once the page is full.
    known: BTreeMap<Arc<(QueueId, Cause)>, usize>,
    cause_bytes: usize,
    spans: Vec<u8>,
    end: Cursor,
    times: RangeInclusive<UnixMillis>,
    reasons: Reasons,
    /// The history's limits when this was the last page.
    pub(super) limits: Option<HistoryLimits>,
}

impl Page {
    pub(super) fn new(start: u64) -> Self {
        Self {
            start,
            causes: Vec::new(),
            known: BTreeMap::new(),
            cause_bytes: 0,
            spans: Vec::new(),
            end: Cursor { number: start, ..Cursor::default() },
            times: UnixMillis(u64::MAX)..=UnixMillis(0),
            reasons: Reasons::default(),
            limits: None,
        }
    }

    /// Returns the entry numbers that the page covers.
    #[must_use]
    pub fn numbers(&self) -> std::ops::Range<u64> {
        self.start..self.end.number
    }

    /// Returns the earliest and the latest time of a removal.
    #[must_use]
    pub fn times(&self) -> &RangeInclusive<UnixMillis> {
        &self.times
    }

    /// Returns the reasons that occur in the page.
    #[must_use]
    pub fn reasons(&self) -> Reasons {
        self.reasons
    }

    /// Returns why the page's messages are parked. A page has parked messages of one cause, or none.
    #[must_use]
    pub fn park_cause(&self) -> Option<ParkCause> {
        self.causes.first()?.1.parked
    }

    /// Returns the spans in the order of removal.
    pub fn spans(&self) -> impl Iterator<Item = Span<'_>> {
        let (mut unread, mut cursor) =
            (self.spans.as_slice(), Cursor { number: self.start, ..Cursor::default() });
        std::iter::from_fn(move || self.read_span(&mut unread, &mut cursor))
            .filter(|span| span.lane != DROPPED_LANE)
    }

    /// Encodes the page as `warren.shard.v1.HistoryPage`.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (lanes, causes) = self.causes.iter().map(|known| (known.0.0, known.1.to_wire())).unzip();
        let (spans, limits) = (self.spans.clone().into(), self.limits.to_wire());
        wire::HistoryPage { start: self.start, lanes, causes, spans, limits }.encode_to_vec()
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are corrupt.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire = wire::HistoryPage::decode(bytes).map_err(|error| CONTEXT.malformed(error))?;
        if wire.lanes.len() != wire.causes.len() || wire.spans.is_empty() {
            return Err(CONTEXT.field("page").invalid());
        }
        let mut page = Self { limits: Wire::from_wire(wire.limits, CONTEXT)?, ..Self::new(wire.start) };
        for (lane, cause) in wire.lanes.into_iter().zip(wire.causes) {
            page.add_cause((QueueId(lane), Wire::from_wire(cause, CONTEXT)?));
        }
        let (mut unread, mut end) = (&wire.spans[..], page.end);
        while !unread.is_empty() {
            let time = page.read_span(&mut unread, &mut end).ok_or(CONTEXT.field("spans").invalid())?.time;
            page.include_time(time);
        }
        (page.spans, page.end) = (wire.spans.to_vec(), end);
        page.compact_if_full();
        Ok(page)
    }

    pub(super) fn lanes(&self) -> impl Iterator<Item = QueueId> {
        self.causes.iter().map(|known| known.0).filter(|lane| *lane != DROPPED_LANE)
    }

    pub(super) fn memory(&self) -> u64 {
        (size_of::<Self>() + self.spans.len() + self.cause_bytes) as u64
    }

    pub(super) fn is_full(&self) -> bool {
        let limit = (self.causes.len() * SPAN_BYTES_PER_CAUSE).clamp(*SPAN_BYTES.start(), *SPAN_BYTES.end());
        self.spans.len() >= limit || self.causes.len() >= CAUSES_MAX
    }

    /// Adds a span whose number is at least `min_number`.
    pub(super) fn push(
        &mut self,
        min_number: u64,
        time: UnixMillis,
        lane: QueueId,
        cause: &Cause,
        range: PositionRange,
    ) {
        let key = (lane, cause.clone());
        let index = self.known.get(&key).copied().unwrap_or_else(|| self.add_cause(key));
        let gap = min_number.saturating_sub(self.end.number.max(time.0.saturating_mul(NUMBERS_PER_MS)));
        if gap > 0 {
            // Numbers are not stored, so a hidden span passes over those that other pages have taken.
            let hidden = self.causes.iter().position(|known| known.0 == DROPPED_LANE);
            let hidden = hidden.unwrap_or_else(|| self.add_cause((DROPPED_LANE, cause.clone())));
            let last = Position(range.first.0.saturating_add(gap - 1));
            self.write_span(hidden, time, PositionRange { last, ..range });
        }
        self.write_span(index, time, range);
        self.compact_if_full();
    }

    fn write_span(&mut self, cause: usize, time: UnixMillis, range: PositionRange) {
        let (position, elapsed) = (delta(self.end.position, range.first.0), delta(self.end.time, time.0));
        for value in [cause as u64, position, range.count(), elapsed] {
            encode_varint(value, &mut self.spans);
        }
        self.end.advance(time.0, range);
        self.include_time(time);
    }

    /// Hides the spans of a lane. The others keep their numbers.
    pub(super) fn drop_lane(&mut self, lane: QueueId) {
        self.known.retain(|known, _| known.0 != lane);
        for known in self.causes.iter_mut().filter(|known| known.0 == lane) {
            Arc::make_mut(known).0 = DROPPED_LANE;
        }
    }

    fn add_cause(&mut self, known: (QueueId, Cause)) -> usize {
        let Cause { reason, actor, dead_letter_exchange, dead_letter_queues, .. } = &known.1;
        self.reasons = self.reasons.union(Reasons::only(*reason));
        self.cause_bytes += CAUSE_OVERHEAD + actor.user.len() + actor.consumer.len();
        self.cause_bytes += dead_letter_exchange.as_deref().map_or(0, str::len);
        let names = dead_letter_queues.as_deref().unwrap_or_default();
        self.cause_bytes += names.iter().map(|name| size_of::<String>() + name.len()).sum::<usize>();
        self.cause_bytes += actor.connection.as_ref().map_or(0, |connection| {
            CONNECTION_OVERHEAD + connection.name.len() + connection.client_name.len() + connection.host.len()
        });
        let (known, index) = (Arc::new(known), self.causes.len());
        if known.0 != DROPPED_LANE {
            self.known.insert(Arc::clone(&known), index);
        }
        self.causes.push(known);
        index
    }

    fn include_time(&mut self, time: UnixMillis) {
        self.times = time.min(*self.times.start())..=time.max(*self.times.end());
    }

    fn compact_if_full(&mut self) {
        if self.is_full() {
            self.known.clear();
            self.spans.shrink_to_fit();
        }
    }

    fn read_span(&self, unread: &mut &[u8], cursor: &mut Cursor) -> Option<Span<'_>> {
        let mut next = || if unread.is_empty() { None } else { decode_varint(unread).ok() };
        let (lane, cause) = &**self.causes.get(usize::try_from(next()?).ok()?)?;
        let range = range(apply_delta(cursor.position, next()?), next()?)?;
        let time = apply_delta(cursor.time, next()?);
        Some(Span { number: cursor.advance(time, range), time: UnixMillis(time), lane: *lane, range, cause })
    }
}

/// Returns the difference in zigzag encoding, which keeps small negative values short.
fn delta(from: u64, to: u64) -> u64 {
    let difference = to.wrapping_sub(from).cast_signed();
    ((difference << 1) ^ (difference >> 63)).cast_unsigned()
}

fn apply_delta(from: u64, delta: u64) -> u64 {
    from.wrapping_add((delta >> 1) ^ (delta & 1).wrapping_neg())
}
