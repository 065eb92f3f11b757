//! Delayed messages. Each waits in the lane of a *bucket*, which holds the messages that are due
//! within the same nine minutes. For a distant bucket, the leader keeps only a message count.
//! Shortly before the bucket starts, its messages are read once to find their exact due times,
//! which take 16 bytes each in memory. A million distant timers therefore cost nothing, and a new
//! leader does not read them early.
//!
//! When a message is due, one record enqueues it in its queue and settles it in its bucket, so it
//! is always in exactly one of them. It is then an ordinary message: it joins the tail of the
//! queue, and its TTL starts.

mod timetable;

use std::collections::BTreeMap;

use warren_message::Properties;
use warren_message::scheduling::delivery_time;
use warren_proto::shard::{Op, QueueState, StoredMessage};
use warren_types::{Message, Position, PositionRange, QueueId, UnixMillis};

use self::timetable::Timetable;
use super::{MESSAGE_OVERHEAD_BYTES, before, body_size};
use crate::PositionSet;
use crate::lane::{self, LaneId};
use crate::read::Read;
use crate::wall_offset::WallOffset;

/// The base-2 logarithm of a bucket's width in milliseconds, which is about nine minutes. Bucket numbers have
/// 15 bits, so they wrap around after 198 days. Of these, 50 days (the maximum delay) are in the future and
/// the rest are in the past.
const BUCKET_WIDTH_BITS: u32 = 19;
/// Maximum number of buckets by which a due time can be ahead of the current bucket.
const MAX_BUCKETS_AHEAD: u64 = (1 << (32 - BUCKET_WIDTH_BITS)) + 1;
/// How long before its start time a bucket is read from the store, in milliseconds.
const READ_AHEAD_MS: u64 = 15_000;
/// How long after its end time an empty bucket is dropped, in milliseconds.
const EMPTY_BUCKET_TTL_MS: u64 = 60_000;
/// Maximum number of due messages per queue that are being moved from their buckets into the queue.
const MAX_MOVES_IN_FLIGHT: u64 = 1024;
const SCAN_BYTES: u64 = 4 << 20;
/// The estimated size of a message's exchange, routing key and properties.
const ENVELOPE_BYTES: u64 = 128;
/// Maximum number of messages read at once to find their due times.
const MAX_MESSAGES_PER_SCAN: u32 = 4096;
/// The longest time that a message stays in one bucket. One that is due later moves to another bucket then.
const MAX_STAY_MS: u64 = u32::MAX as u64;

/// A number of messages and their total body size.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Amount {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
}

impl Amount {
    fn one(bytes: u64) -> Self {
        Self { messages: 1, bytes }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.messages += other.messages;
        self.bytes = self.bytes.saturating_add(other.bytes);
    }

    fn subtract(&mut self, other: Self) {
        self.messages = self.messages.saturating_sub(other.messages);
        self.bytes = self.bytes.saturating_sub(other.bytes);
    }
}

#[derive(Debug)]
enum DueTimes {
    /// The bucket has not been read, so its due times are unknown.
    Unknown,
    /// The due times are known up to this position.
    Reading(Position),
    Known,
}

#[derive(Debug)]
struct Bucket {
    next: Position,
    /// The position that the next message gets once all proposed records are applied.
    predicted: Position,
    /// The messages that have left under this leader. The store, or a read in flight, may still have them.
    gone: PositionSet,
    live: u64,
    times: DueTimes,
    /// The number of accepted messages whose record has not been applied yet.
    admitted: u64,
    loading: bool,
    /// The value of `next` when the latest read for due times started.
    scanned_to: Position,
}

/// A read that finds the due times in a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scan {
    pub(crate) after: Position,
    pub(crate) max_messages: u32,
    pub(crate) max_bytes: u64,
}

/// The wall clock's offsets, each with the time from which it applies. A message keeps the offset that it was recorded
/// under, because its due time selects its bucket.
#[derive(Debug, Default)]
pub(crate) struct OffsetHistory(Vec<(UnixMillis, WallOffset)>);

impl OffsetHistory {
    fn at(&self, time: UnixMillis) -> WallOffset {
        self.0.iter().rfind(|(since, _)| *since <= time).map_or(WallOffset(0), |(_, offset)| *offset)
    }

    /// Like [`Delayed::due_at`], in the host's time.
    pub(crate) fn due_at(&self, recorded: UnixMillis, message: &Message) -> UnixMillis {
        let offset = self.at(recorded);
        offset.to_host(Delayed::due_at(offset.to_wall(recorded), message))
    }

    /// Returns when a message leaves its bucket.
    pub(crate) fn wake_at(&self, recorded: UnixMillis, message: &Message) -> UnixMillis {
        self.due_at(recorded, message).min(UnixMillis(recorded.0.saturating_add(MAX_STAY_MS)))
    }
}

/// A queue's messages that are not due yet.
#[derive(Debug, Default)]
pub(crate) struct Delayed {
    pub(crate) offsets: OffsetHistory,
    buckets: BTreeMap<LaneId, Bucket>,
    due: Timetable,
    /// Messages that become due before this time wait for it, so that they share a record.
    next_release: UnixMillis,
    live: u64,
    /// The messages that have been taken out of their buckets, and whose settlement is not applied yet.
    moving: PositionSet,
    /// The stored messages that are not in `moving`, and the accepted ones that are not stored yet.
    waiting: Amount,
    admitted: Amount,
    /// The messages in `moving` that an operator is moving to another queue, with their wake times and sizes.
    withdrawn: BTreeMap<Position, (UnixMillis, u64)>,
    /// When to check next for a bucket to read; `None` means immediately.
    next_scan: Option<UnixMillis>,
}

impl Delayed {
    /// Returns the lane for a message with this due time, and remembers the offset that it was computed with.
    pub(crate) fn choose_lane(&mut self, due: UnixMillis, now: UnixMillis, offset: WallOffset) -> LaneId {
        if self.offsets.at(now) != offset {
            self.offsets.0.push((now, offset));
        }
        LaneId::bucket(due.0.min(now.0.saturating_add(MAX_STAY_MS)) >> BUCKET_WIDTH_BITS)
    }

    /// Computes a message's due time from the timestamp of its log record and its headers.
    pub(crate) fn due_at(recorded: UnixMillis, message: &Message) -> UnixMillis {
        delivery_time(message).filter(|time| *time > recorded).unwrap_or_else(|| {
            // The home node has negated the header to show that the delay is applied.
            let delay = Properties::new(&message.properties).integer_header("x-delay");
            UnixMillis(recorded.0.saturating_add(delay.map_or(0, i64::unsigned_abs)))
        })
    }

    /// Returns the position that the bucket's next message gets once all proposed records are applied.
    pub(crate) fn predicted(&mut self, lane: LaneId) -> &mut Position {
        &mut self.bucket(lane).predicted
    }

    /// Whether a message that was in a bucket under this leader is still waiting there.
    pub(crate) fn has(&self, position: Position) -> bool {
        self.buckets.get(&LaneId::at(position)).is_some_and(|bucket| !bucket.gone.contains(position))
    }

    /// Whether this leader has processed the message's record. The store may be ahead of it.
    pub(crate) fn is_applied(&self, position: Position) -> bool {
        self.buckets.get(&LaneId::at(position)).is_some_and(|bucket| position < bucket.next)
    }

    /// Takes a message out of its bucket before it is due. The caller records its settlement or move. Returns false if
    /// the message has left already.
    pub(crate) fn take(&mut self, position: Position, wake_at: UnixMillis, bytes: u64) -> bool {
        self.due.remove((wake_at, position));
        if !self.buckets.get_mut(&LaneId::at(position)).is_some_and(|bucket| bucket.gone.insert(position)) {
            return false;
        }
        self.moving.insert(position);
        if self.is_applied(position) {
            self.waiting.subtract(Amount::one(bytes));
        }
        true
    }

    /// Like [`Self::take`], for a message that was read from the store.
    pub(crate) fn take_stored(&mut self, stored: &StoredMessage) -> bool {
        let StoredMessage { position, time, message, .. } = stored;
        self.is_applied(*position)
            && self.take(*position, self.offsets.wake_at(*time, message), body_size(message))
    }

    /// Keeps a message from becoming due while an operator moves it. Returns false if it has left already.
    pub(super) fn withdraw(&mut self, stored: &StoredMessage) -> bool {
        let entry = (self.offsets.wake_at(stored.time, &stored.message), body_size(&stored.message));
        self.take_stored(stored) && self.withdrawn.insert(stored.position, entry).is_none()
    }

    /// Ends a withdrawal. Returns false if there was none; otherwise the caller records the settlement.
    pub(super) fn remove_withdrawn(&mut self, position: Position) -> bool {
        self.withdrawn.remove(&position).is_some()
    }

    /// Undoes [`Self::withdraw`].
    pub(super) fn restore(&mut self, position: Position) {
        let Some((wake_at, bytes)) = self.withdrawn.remove(&position) else { return };
        self.bucket(LaneId::at(position)).gone.remove(position);
        self.moving.remove(position);
        self.due.insert((wake_at, position));
        self.waiting.add(Amount::one(bytes));
    }

    /// Removes the waiting messages without reading them. Returns their number, and the operations to record.
    pub(crate) fn purge(&mut self, queue: QueueId) -> (u64, Vec<Op>) {
        let (mut moving, mut ops) = (self.moving.clone(), Vec::new());
        for (id, bucket) in self.buckets.iter_mut().filter(|(_, bucket)| bucket.live > 0) {
            let applied = PositionRange { first: id.start().next(), last: before(bucket.next) };
            let keep: Vec<_> = moving.take_range(applied).into_iter().map(lane::stored_range).collect();
            bucket.gone.insert_range(applied);
            bucket.live = keep.iter().map(|range| range.count()).sum();
            ops.push(Op::Purge { queue: id.of(queue), up_to: lane::stored(applied.last), keep });
        }
        self.live = self.buckets.values().map(|bucket| bucket.live).sum();
        let mut due = std::mem::take(&mut self.due);
        due.retain(|position| self.has(position));
        self.due = due;
        (std::mem::take(&mut self.waiting).messages, ops)
    }

    /// Returns the accepted messages that have not left their buckets.
    pub(super) fn waiting(&self) -> Amount {
        let mut waiting = self.waiting;
        waiting.add(self.admitted);
        waiting
    }

    /// Number of delayed messages.
    pub(crate) fn len(&self) -> u64 {
        self.live
    }

    /// The lanes of all buckets.
    pub(crate) fn lanes(&self) -> impl Iterator<Item = LaneId> {
        self.buckets.keys().copied()
    }

    /// Each bucket's lane and last position.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (LaneId, Position)> {
        self.buckets.iter().map(|(lane, bucket)| (*lane, before(bucket.next)))
    }

    /// Loads a bucket's state from the replica.
    pub(crate) fn open(&mut self, lane: LaneId, state: &QueueState) {
        let next = lane.position(state.next_position.max(Position(1)));
        self.live += state.live;
        self.waiting.add(Amount { messages: state.live, bytes: state.live_bytes });
        let times = if state.live == 0 { DueTimes::Known } else { DueTimes::Unknown };
        self.buckets.insert(
            lane,
            Bucket {
                next,
                predicted: next,
                gone: PositionSet::new(),
                live: state.live,
                times,
                admitted: 0,
                loading: false,
                scanned_to: Position(0),
            },
        );
    }

    /// Increments the number of messages in flight to the bucket, or decrements it if `more` is false.
    pub(crate) fn admit(&mut self, lane: LaneId, bytes: u64, more: bool) {
        if more {
            self.admitted.add(Amount::one(bytes));
        } else {
            self.admitted.subtract(Amount::one(bytes));
        }
        let bucket = self.bucket(lane);
        bucket.admitted =
            if more { bucket.admitted.saturating_add(1) } else { bucket.admitted.saturating_sub(1) };
    }

    /// Adds a committed message at the position that the log assigned to it.
    pub(crate) fn committed(&mut self, position: Position, message: &Message, recorded: UnixMillis) {
        let lane = LaneId::at(position);
        let bucket = self.bucket(lane);
        bucket.next = position.next();
        bucket.live += 1;
        let reads_at = start_ms(lane, recorded).saturating_sub(READ_AHEAD_MS);
        if matches!(bucket.times, DueTimes::Known) && reads_at > recorded.0 {
            bucket.times = DueTimes::Unknown;
            self.next_scan = self.next_scan.map(|at| at.min(UnixMillis(reads_at)));
        } else if matches!(bucket.times, DueTimes::Known) && !bucket.gone.contains(position) {
            self.due.insert((self.offsets.wake_at(recorded, message), position));
        }
        self.live += 1;
        if self.has(position) {
            self.waiting.add(Amount::one(body_size(message)));
        }
    }

    /// Returns the number of messages whose due times are in memory.
    pub(crate) fn timetable_len(&self) -> u64 {
        self.due.len()
    }

    /// Returns the memory that the messages take which were read ahead.
    pub(crate) fn loaded_bytes(&self) -> u64 {
        self.due.loaded_bytes()
    }

    /// Takes the next message out of its bucket, if it is due and in memory. Once no more are due, the next ones wait
    /// for a multiple of `interval_ms`, which all queues share.
    pub(crate) fn take_due(&mut self, now: UnixMillis, interval_ms: u64) -> Option<(Position, Message)> {
        loop {
            let key @ (at, position) = self.due.first().filter(|(at, _)| *at <= now)?;
            if !self.may_release(position, now) || !self.due.is_loaded(key) {
                return None;
            }
            let message = self.due.remove(key)?;
            if interval_ms > 0 && self.due.first().is_none_or(|(next, _)| next > now) {
                self.next_release = UnixMillis((now.0 - now.0 % interval_ms).saturating_add(interval_ms));
            }
            if self.take(position, at, body_size(&message)) {
                return Some((position, message));
            }
        }
    }

    fn may_release(&self, position: Position, now: UnixMillis) -> bool {
        // Such a bucket may have a message that is due earlier.
        let is_being_scanned = |(lane, bucket): (&LaneId, &Bucket)| {
            matches!(bucket.times, DueTimes::Reading(_))
                && start_ms(*lane, now) <= start_ms(LaneId::at(position), now)
        };
        now >= self.next_release
            && self.moving.count() < MAX_MOVES_IN_FLIGHT
            && !(self.is_scanning(now) && self.buckets.iter().any(is_being_scanned))
    }

    fn is_scanning(&self, now: UnixMillis) -> bool {
        self.next_scan.is_none_or(|at| at <= now)
    }

    /// Starts the next read of messages that are due or soon will be, if one is needed. `budget` is the memory for those
    /// that are not due yet.
    pub(crate) fn start_next_read(&mut self, now: UnixMillis, budget: u64) -> Option<Read> {
        self.due.shrink_to(budget, now);
        let is_due = self.due.first().is_some_and(|(at, first)| at <= now && self.may_release(first, now));
        let body_bytes = self.waiting.bytes / self.waiting.messages.max(1);
        let mean_bytes = body_bytes.saturating_add(ENVELOPE_BYTES + MESSAGE_OVERHEAD_BYTES);
        self.due.start_read(now, is_due, (budget, mean_bytes))
    }

    /// Accepts the result of [`Self::start_next_read`].
    pub(crate) fn on_read(&mut self, messages: Vec<StoredMessage>, is_complete: bool, now: UnixMillis) {
        self.due.on_read(messages, is_complete, now);
    }

    /// Starts the next read for the due times of an upcoming bucket, if one is needed.
    pub(crate) fn start_next_scan(&mut self, now: UnixMillis) -> Option<Scan> {
        if !self.is_scanning(now) {
            return None;
        }
        let (mut next, mut reading) = (UnixMillis(u64::MAX), false);
        for (lane, bucket) in &mut self.buckets {
            let reads_at = UnixMillis(start_ms(*lane, now).saturating_sub(READ_AHEAD_MS));
            let after = match bucket.times {
                DueTimes::Unknown if reads_at <= now => lane.start(),
                DueTimes::Reading(up_to) => up_to,
                DueTimes::Unknown => {
                    next = next.min(reads_at);
                    continue;
                }
                DueTimes::Known => continue,
            };
            reading = true;
            if !bucket.loading {
                (bucket.loading, bucket.times) = (true, DueTimes::Reading(after));
                bucket.scanned_to = bucket.next;
                return Some(Scan { after, max_messages: MAX_MESSAGES_PER_SCAN, max_bytes: SCAN_BYTES });
            }
        }
        self.next_scan = (!reading).then_some(next);
        None
    }

    /// Accepts the result of [`Self::start_next_scan`].
    pub(crate) fn on_scanned(&mut self, lane: LaneId, messages: &[StoredMessage], end: bool) {
        let Some(bucket) = self.buckets.get_mut(&lane) else { return };
        bucket.loading = false;
        let DueTimes::Reading(up_to) = bucket.times else { return };
        let seen = messages.last().map_or(up_to, |last| lane.position(last.position));
        // Messages that were applied after the read have higher positions, and are read next.
        let all = seen.next() >= bucket.next || (end && bucket.scanned_to == bucket.next);
        bucket.times = if all { DueTimes::Known } else { DueTimes::Reading(seen) };
        for stored in messages.iter().filter(|stored| !bucket.gone.contains(lane.position(stored.position))) {
            self.due
                .insert((self.offsets.wake_at(stored.time, &stored.message), lane.position(stored.position)));
        }
    }

    /// Records that messages of the bucket were settled in the log.
    pub(crate) fn moved(&mut self, lane: LaneId, ranges: &[PositionRange]) {
        let count = ranges.iter().map(|range| range.count()).sum();
        ranges.iter().for_each(|range| drop(self.moving.take_range(lane.range(*range))));
        self.live = self.live.saturating_sub(count);
        let bucket = self.bucket(lane);
        bucket.live = bucket.live.saturating_sub(count);
    }

    /// Returns the next time at which a message is due or a bucket must be read.
    pub(crate) fn next_wake(&self, now: UnixMillis) -> Option<UnixMillis> {
        let due = self.due.first().map(|(at, _)| at.max(self.next_release));
        let scan = self.next_scan.filter(|at| *at < UnixMillis(u64::MAX));
        [due, self.due.early_pass_at(), scan].into_iter().flatten().filter(|at| *at > now).min()
    }

    /// Removes empty buckets whose time has passed, and returns their lanes, to be dropped from the log. A
    /// bucket stays while `is_in_history` is true for it.
    pub(crate) fn take_expired_buckets(
        &mut self,
        now: UnixMillis,
        is_in_history: impl Fn(LaneId) -> bool,
    ) -> Vec<LaneId> {
        let past = |lane: LaneId, bucket: &Bucket| {
            let end = start_ms(lane, now)
                .saturating_add(1 << BUCKET_WIDTH_BITS)
                .saturating_add(EMPTY_BUCKET_TTL_MS);
            bucket.live == 0
                && bucket.admitted == 0
                && !bucket.loading
                && end <= now.0
                && !is_in_history(lane)
        };
        let gone: Vec<LaneId> = self
            .buckets
            .iter()
            .filter(|(lane, bucket)| past(**lane, bucket))
            .map(|(lane, _)| *lane)
            .collect();
        for lane in &gone {
            self.buckets.remove(lane);
        }
        gone
    }

    fn bucket(&mut self, lane: LaneId) -> &mut Bucket {
        self.buckets.entry(lane).or_insert_with(|| Bucket {
            next: lane.start().next(),
            predicted: lane.start().next(),
            gone: PositionSet::new(),
            live: 0,
            times: DueTimes::Known,
            admitted: 0,
            loading: false,
            scanned_to: Position(0),
        })
    }
}

/// Returns the start time of a bucket. Bucket numbers wrap around, so it is computed relative to `now`.
fn start_ms(lane: LaneId, now: UnixMillis) -> u64 {
    let current = now.0 >> BUCKET_WIDTH_BITS;
    let ahead = lane.bucket_number().wrapping_sub(current) & LaneId::BUCKETS_MASK;
    let bucket = if ahead <= MAX_BUCKETS_AHEAD {
        current.saturating_add(ahead)
    } else {
        current.saturating_add(ahead).saturating_sub(LaneId::BUCKETS_MASK + 1)
    };
    bucket << BUCKET_WIDTH_BITS
}
