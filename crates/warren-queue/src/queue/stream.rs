//! Streams, whose consumers read messages without removing them. Each reader has its own cursor, and an ack
//! only frees credit. Retention removes messages from the head when they are too old or the stream is too
//! large.
//!
//! A reader's deliveries carry its *slot*, the low bits of its subscription id, in the bits that other queues
//! use for the lane. The same message is therefore a distinct delivery for each reader on a home node. The
//! home node tracks each reader's offset and reports it to the next leader.
//!
//! These readers are the consumers of AMQP and STOMP. Stream protocol clients read chunks from a replica instead.

use std::collections::BTreeMap;

use warren_proto::session::{Delivery, StreamFilter, StreamOffset};
use warren_proto::shard::{StoredMessage, StreamPoint, StreamState};
use warren_types::spare::Fifo;
use warren_types::{Message, Position, PositionRange, SessionId, SubscriptionId, UnixMillis};

use super::recent_history::BrowseRequests;
use super::stream_age::ObservedAges;
use super::stream_filter::ReaderFilter;
use super::stream_log::StreamLog;
use super::{ConsumerKey, Queue, before, body_size, size_of};
use crate::buffers::Arrivals;
use crate::positions::PositionSet;
use crate::{DeathReason, Output, lane};

/// Maximum number of recent messages kept in memory while a reader is behind.
const RECENT_MESSAGES: usize = 1024;
const RECENT_BYTES: u64 = 1 << 20;
/// The maximum size of a read.
pub(super) const READ_MESSAGES: u32 = 1024;
pub(super) const READ_BYTES: u64 = 1 << 20;
/// Maximum number of messages at the head of the stream whose size and timestamp are tracked for retention.
const MAX_HEAD_ENTRIES: usize = 65_536;
/// Number of bits in a delivery's position that hold the message's position in the stream.
const POSITION_BITS: u32 = 48;

/// The position of a reader.
#[derive(Clone, Copy, Debug)]
enum Cursor {
    /// The position of the next message to deliver. If it no longer exists, the reader continues with the
    /// next one that does.
    At(Position),
    /// A binary search for the first message that is not older than `since`. The remaining range is
    /// `low..=high`.
    Seeking { low: u64, high: u64, since: UnixMillis },
}

#[derive(Debug)]
struct Reader {
    cursor: Cursor,
    /// The reader's filter; `None` delivers all messages.
    filter: Option<Box<ReaderFilter>>,
    /// The positions that were delivered to the reader and not yet acknowledged.
    held: PositionSet,
}

impl Reader {
    fn accepts(&self, message: &Message, now: UnixMillis) -> bool {
        self.filter.as_ref().is_none_or(|filter| filter.accepts(message, now))
    }
}

/// The purpose of a read.
#[derive(Clone, Copy, Debug)]
enum ReadPurpose {
    /// Fetches messages for a reader. The position is the stream's tail when the read started.
    Next(ConsumerKey, Position),
    /// Probes this position in a reader's binary search by timestamp.
    Probe(ConsumerKey, u64),
    /// Fetches the oldest messages, for retention.
    Head,
    /// Fetches messages for a browse request.
    Browse,
}

/// A read from a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamRead {
    pub(crate) after: Position,
    pub(crate) max_messages: u32,
    pub(crate) max_bytes: u64,
}

/// A stream's readers and retention state.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    readers: BTreeMap<ConsumerKey, Reader>,
    /// Deliveries that home nodes have claimed for readers that have not resubscribed yet.
    claimed: BTreeMap<ConsumerKey, PositionSet>,
    /// The most recent messages, contiguous up to the tail. They are kept only while a reader is behind.
    recent: Fifo<(Position, Message)>,
    recent_bytes: u64,
    reading: Option<ReadPurpose>,
    /// When the readers were last served, which is also when the current read started.
    served_at: UnixMillis,
    /// The most recently served reader.
    last: Option<ConsumerKey>,
    /// The position, size and time of the oldest messages.
    head: Fifo<(Position, u64, UnixMillis)>,
    /// The first position that retention has not removed.
    first: Position,
    /// Whether the age of the head must be checked.
    check_age: bool,
    ages: ObservedAges,
    /// Whether the last read was for retention. If so, readers take precedence in the next read.
    head_was_read: bool,
    /// Requests that browse the stream.
    pub(super) browsing: BrowseRequests,
    /// The state of the stream's storage in segments. Internal streams have none, and neither has any stream until
    /// every node supports it.
    pub(crate) log: Option<StreamLog>,
}

impl Stream {
    /// Copies the newest of the recent messages, if they would pin much larger log records.
    pub(super) fn detach_recent(&mut self, arrivals: Arrivals) {
        arrivals.detach(&mut self.recent, |(position, message)| (*position, message));
    }

    /// Returns whether the reader has not reached `tail`, the position of the last message.
    pub(super) fn has_unread(&self, key: ConsumerKey, tail: Position) -> bool {
        self.readers.get(&key).is_some_and(|reader| match reader.cursor {
            Cursor::At(at) => at <= tail,
            Cursor::Seeking { .. } => true,
        })
    }
}

/// Returns the position that identifies the delivery of message `at` to this reader.
fn delivery_position(subscription: SubscriptionId, at: Position) -> Position {
    Position(subscription.0 << POSITION_BITS | at.0)
}

impl Queue {
    /// Appends a committed message to the stream.
    pub(super) fn stream_committed(&mut self, position: Position, message: Message) {
        let records = u64::from(message.records());
        self.meter.total_mut().publish += records;
        self.inventory.enqueue(records, body_size(&message));
        if let Some(log) = self.stream_log() {
            log.committed(position, &message);
            self.recount_stream();
        }
        let lane = self.lanes.at(position);
        lane.next = Position(position.0.saturating_add(records));
        lane.predicted = lane.predicted.max(lane.next);
        let counts = self.max_messages().is_some();
        let first = self.inventory.live() == 1;
        let Some(stream) = self.schedule.stream_mut() else { return };
        if counts {
            stream.track_head(position, body_size(&message), first);
        }
        // Readers load chunks from the store, which splits them on another thread.
        if stream.readers.is_empty() || message.format.is_for_streams() {
            (stream.recent, stream.recent_bytes) = Default::default();
            return;
        }
        stream.recent_bytes += size_of(&message);
        stream.recent.push_back((position, message));
        while stream.recent.len() > RECENT_MESSAGES
            || (stream.recent_bytes > RECENT_BYTES && stream.recent.len() > 1)
        {
            let Some((_, message)) = stream.recent.pop_front() else { break };
            stream.recent_bytes = stream.recent_bytes.saturating_sub(size_of(&message));
        }
    }

    /// Starts reading for a consumer that was already added. Returns its next offset, if that is
    /// known.
    pub(crate) fn read_from(
        &mut self,
        key: ConsumerKey,
        offset: StreamOffset,
        filter: Option<&StreamFilter>,
    ) -> Option<u64> {
        let tail = self.lanes.default_lane().tail();
        let stream = self.schedule.make_stream()?;
        let cursor = match offset {
            StreamOffset::First => Cursor::At(Position(1)),
            StreamOffset::Last => {
                Cursor::At(stream.log.as_ref().and_then(StreamLog::last).unwrap_or(tail).max(Position(1)))
            }
            StreamOffset::Next => Cursor::At(tail.next()),
            StreamOffset::Offset(offset) => Cursor::At(Position(offset.saturating_add(1))),
            StreamOffset::Since(since) => Cursor::Seeking { low: 1, high: tail.next().0, since },
        };
        let held = stream.claimed.remove(&key).unwrap_or_default();
        let unacked = u32::try_from(held.count()).unwrap_or(u32::MAX);
        let filter = filter.map(|filter| Box::new(ReaderFilter::new(filter)));
        stream.readers.insert(key, Reader { cursor, filter, held });
        self.consumers.update(key, |consumer| consumer.unacked = unacked);
        match cursor {
            Cursor::At(at) => Some(before(at).0),
            Cursor::Seeking { .. } => None,
        }
    }

    /// Removes a reader.
    pub(crate) fn stop_reading(&mut self, key: ConsumerKey) {
        if let Some(stream) = self.schedule.stream_mut() {
            stream.readers.remove(&key);
            if stream.readers.is_empty() {
                (stream.recent, stream.recent_bytes) = Default::default();
            }
        }
    }

    /// Records the deliveries that a home node claims for its readers, before they resubscribe.
    pub(crate) fn claim_for_readers(
        &mut self,
        session: SessionId,
        claims: &[(Option<SubscriptionId>, PositionSet)],
    ) {
        let Some(stream) = self.schedule.stream_mut() else { return };
        stream.claimed.retain(|(of, _), _| *of != session);
        for (subscription, positions) in claims {
            if let Some(subscription) = subscription {
                let stored_positions = positions.ranges().map(lane::stored_range).collect();
                stream.claimed.insert((session, *subscription), stored_positions);
            }
        }
    }

    /// Accepts the acknowledgement of a reader's deliveries, which frees credit.
    pub(crate) fn stream_settle(&mut self, session: SessionId, ranges: &[PositionRange], acked: bool) {
        let Some(stream) = self.schedule.stream_mut() else { return };
        for range in ranges {
            let slot = |subscription: SubscriptionId| subscription.0 << POSITION_BITS >> POSITION_BITS;
            let wanted = range.first.0 >> POSITION_BITS;
            let of_slot = |(key, _): &(&ConsumerKey, &mut Reader)| key.0 == session && slot(key.1) == wanted;
            let Some((key, reader)) = stream.readers.iter_mut().find(of_slot) else { continue };
            let taken = reader.held.take_range(lane::stored_range(*range));
            let count: u64 = taken.iter().map(|range| range.count()).sum();
            let mut auto_ack = false;
            let freed = u32::try_from(count).unwrap_or(u32::MAX);
            self.consumers.update(*key, |consumer| {
                auto_ack = consumer.auto_ack;
                consumer.unacked = consumer.unacked.saturating_sub(freed);
            });
            self.meter.total_mut().ack += if acked && !auto_ack { count } else { 0 };
        }
    }

    /// Puts messages that are in memory into the outboxes of readers that have capacity.
    pub(crate) fn serve_readers(&mut self, now: UnixMillis) {
        let Some(stream) = self.schedule.stream_mut() else { return };
        stream.served_at = now;
        let Some(first) = stream.recent.front().map(|(position, _)| position.0) else { return };
        for (key, reader) in &mut stream.readers {
            while let Cursor::At(at) = reader.cursor
                && let Some(index) = at.0.checked_sub(first)
                && let Some((position, message)) =
                    usize::try_from(index).ok().and_then(|index| stream.recent.get(index))
            {
                // A match that cannot be delivered would be evaluated again on every call.
                if reader.filter.is_some() && self.consumers.capacity_of(*key) == 0 {
                    break;
                }
                if reader.accepts(message, now) {
                    if !self.consumers.deliver_to(*key, delivery(key.1, *position, message)) {
                        break;
                    }
                    reader.held.insert(*position);
                }
                reader.cursor = Cursor::At(position.next());
            }
        }
        let end = first + stream.recent.len() as u64;
        if stream.readers.values().all(|reader| matches!(reader.cursor, Cursor::At(at) if at.0 >= end)) {
            stream.recent.clear();
            stream.recent_bytes = 0;
        }
    }

    /// Takes the deliveries chosen for readers since the last call.
    pub(crate) fn take_outboxes(&mut self) -> Vec<(ConsumerKey, Vec<Delivery>)> {
        let Some(stream) = self.schedule.stream() else { return Vec::new() };
        let consumers = &mut self.consumers;
        let outboxes = stream.readers.keys().map(|key| (*key, consumers.take_outbox(*key).0));
        outboxes.filter(|(_, outbox)| !outbox.is_empty()).collect()
    }

    /// Starts the next read: for a reader's search by time, for a reader whose messages are not in
    /// memory, or for retention.
    pub(crate) fn start_next_stream_read(&mut self) -> Option<StreamRead> {
        let (tail, live) = (self.lanes.default_lane().tail(), self.inventory.live());
        let over = self.exceeds_retention();
        let consumers = &self.consumers;
        let stream = self.schedule.stream_mut()?;
        if stream.reading.is_some() {
            return None;
        }
        let recent = stream.recent.front().map_or(tail.next(), |(position, _)| *position);
        let accepts = |(key, reader): (&ConsumerKey, &Reader)| match reader.cursor {
            Cursor::At(at) => at <= tail && at < recent && consumers.capacity_of(*key) > 0,
            Cursor::Seeking { .. } => true,
        };
        let later = stream.last.map(|last| (std::ops::Bound::Excluded(last), std::ops::Bound::Unbounded));
        let later = later.into_iter().flat_map(|later| stream.readers.range(later));
        // Busy readers must not starve retention.
        let is_in_log = stream.log.as_ref().is_some_and(StreamLog::holds_oldest);
        let wants_head = !is_in_log && stream.head.is_empty() && live >= 2 && (over || stream.check_age);
        let heads_turn = wants_head && !std::mem::take(&mut stream.head_was_read);
        let next = later.chain(&stream.readers).find(|one| !heads_turn && accepts(*one));
        let next = next.map(|(key, reader)| (*key, reader.cursor, reader.filter.is_some()));
        if let Some((key, cursor, filters)) = next {
            stream.last = Some(key);
            return Some(match cursor {
                Cursor::At(at) => {
                    stream.reading = Some(ReadPurpose::Next(key, tail));
                    // A filter may discard most of the messages that are read.
                    let capacity = consumers.capacity_of(key).min(READ_MESSAGES);
                    let max_messages = if filters { READ_MESSAGES } else { capacity };
                    // The store may still have messages that have left the stream, because their removal is
                    // in flight to the log.
                    let after = before(at.max(stream.first));
                    StreamRead { after, max_messages, max_bytes: READ_BYTES }
                }
                Cursor::Seeking { low, high, .. } => {
                    let middle = low + high.saturating_sub(low) / 2;
                    stream.reading = Some(ReadPurpose::Probe(key, middle));
                    StreamRead { after: before(Position(middle)), max_messages: 1, max_bytes: 1 }
                }
            });
        }
        let after = before(stream.first.max(Position(1)));
        if !wants_head {
            let kept = self.settings.stream.as_ref().and_then(|stream| stream.max_messages);
            // Messages beyond the limit stay in the store until their removal is applied.
            let beyond = kept.map_or(Position(0), |kept| Position(tail.0.saturating_sub(kept)));
            let read = stream.browsing.next(after.max(beyond), tail)?;
            stream.reading = Some(ReadPurpose::Browse);
            return Some(read);
        }
        stream.reading = Some(ReadPurpose::Head);
        stream.head_was_read = true;
        Some(StreamRead { after, max_messages: READ_MESSAGES, max_bytes: READ_BYTES })
    }

    /// Accepts the result of a read.
    pub(crate) fn stream_loaded(&mut self, messages: Vec<StoredMessage>, end: bool) {
        let Some(stream) = self.schedule.stream_mut() else { return };
        match stream.reading.take() {
            Some(ReadPurpose::Next(key, tail)) => {
                let Some(reader) = stream.readers.get_mut(&key) else { return };
                let Cursor::At(at) = reader.cursor else { return };
                if end && messages.is_empty() {
                    reader.cursor = Cursor::At(at.max(tail.next()));
                }
                for stored in messages {
                    let Cursor::At(at) = reader.cursor else { return };
                    if stored.position < at {
                        continue;
                    }
                    if reader.accepts(&stored.message, stream.served_at) {
                        if !self.consumers.deliver_to(key, delivery(key.1, stored.position, &stored.message))
                        {
                            break;
                        }
                        reader.held.insert(stored.position);
                    }
                    reader.cursor = Cursor::At(stored.position.next());
                }
            }
            Some(ReadPurpose::Probe(key, middle)) => {
                let Some(reader) = stream.readers.get_mut(&key) else { return };
                let Cursor::Seeking { low, high, since } = reader.cursor else { return };
                let (low, high) = match messages.first() {
                    Some(found) if found.time < since => (found.position.next().0, high),
                    Some(_) | None => (low, middle),
                };
                reader.cursor = if low >= high {
                    Cursor::At(Position(low))
                } else {
                    Cursor::Seeking { low, high, since }
                };
            }
            Some(ReadPurpose::Head) => {
                let arrived = std::mem::take(&mut stream.head);
                stream.head = messages
                    .iter()
                    .map(|stored| (stored.position, body_size(&stored.message), stored.time))
                    .collect();
                stream.extend_head(arrived);
            }
            Some(ReadPurpose::Browse) => stream.browsing.read(messages),
            None => {}
        }
    }

    /// Removes the oldest messages that exceed the retention limits, among those whose size and timestamp are
    /// known. The last message is always kept.
    pub(crate) fn retain(&mut self, now: UnixMillis) {
        let max_age = self.max_age_ms();
        while self.inventory.live() > 1 {
            let over = self.exceeds_retention();
            let Some(stream) = self.schedule.stream_mut() else { return };
            let Some((position, size, time)) = stream.head.front().copied() else { return };
            if stream.log.as_mut().is_some_and(|log| log.see_oldest(position)) {
                stream.head.clear();
                return self.recount_stream();
            }
            let old = max_age.is_some_and(|age| {
                time.0.saturating_add(age) <= now.0 || position < stream.ages.expired_before(now, age)
            });
            if !over && !old {
                stream.check_age = false;
                return;
            }
            stream.head.pop_front();
            stream.first = position.next();
            self.inventory.remove_ready(position, size);
            let reason = if over { DeathReason::MaxLength } else { DeathReason::Expired };
            self.inventory.record_drop(position, reason);
            // The next read of the head might find nothing, if the log starts with batches that cannot be unpacked.
            if stream.log.as_mut().is_some_and(|log| log.see_oldest(position.next())) {
                stream.head.clear();
                return self.recount_stream();
            }
        }
    }

    /// Schedules a retention check and returns true if the stream has a maximum age. Called periodically.
    pub(crate) fn schedule_age_check(&mut self, now: UnixMillis) -> bool {
        let Some(max_age_ms) = self.max_age_ms() else { return false };
        let next = self.lanes.default_lane().next;
        let Some(stream) = self.schedule.stream_mut() else { return false };
        stream.ages.observe(now, next, max_age_ms);
        stream.check_age = true;
        stream.log.iter_mut().for_each(StreamLog::recheck);
        true
    }

    /// Returns the state of the stream's storage in segments, if it has any.
    pub(crate) fn stream_log(&mut self) -> Option<&mut StreamLog> {
        self.schedule.stream_mut()?.log.as_mut()
    }

    /// Continues a stream that is stored in segments. The queue's older messages, if any, must be open already.
    pub(crate) fn recover_stream(&mut self, state: StreamState) {
        let has_older = self.inventory.live() > 0;
        let StreamState { head, tail, .. } = state;
        self.inventory
            .enqueue(tail.messages.saturating_sub(head.messages), tail.bytes.saturating_sub(head.bytes));
        let lane = self.lanes.get_mut(lane::LaneId::DEFAULT);
        (lane.next, lane.predicted) = (tail.position, tail.position);
        if let Some(stream) = self.schedule.make_stream() {
            stream.log = Some(StreamLog::recover(state, has_older));
        }
    }

    /// Records that the replicas store the stream's further messages in segments.
    pub(crate) fn stream_opened(&mut self) {
        let (next, has_older) = (self.lanes.default_lane().next, self.inventory.live() > 0);
        self.stream_log().into_iter().for_each(|log| log.opened(next, has_older));
    }

    /// Returns when a search for a new head may start, if retention needs one.
    pub(crate) fn next_head_search(&self) -> Option<UnixMillis> {
        let stream = self.schedule.stream().filter(|stream| stream.check_age || self.exceeds_retention())?;
        stream.log.as_ref()?.next_search()
    }

    /// Starts a search for a new head if one is due.
    pub(crate) fn start_head_search(&mut self, now: UnixMillis) -> Option<Output> {
        self.next_head_search()?;
        let max_age = self.max_age_ms();
        let stream = self.schedule.stream_mut()?;
        stream.log.as_mut()?.start_search(now).then(|| stream.check_age = false)?;
        Some(Output::FindHead {
            queue: self.id,
            max_bytes: self.settings.max_length_bytes,
            oldest: max_age
                .map(|age| (UnixMillis(now.0.saturating_sub(age) + 1), stream.ages.expired_before(now, age))),
        })
    }

    /// Accepts the result of a search. Returns the new head if the replicas must trim the stream.
    pub(crate) fn head_found(&mut self, found: Option<StreamPoint>) -> Option<StreamPoint> {
        let stream = self.schedule.stream_mut()?;
        let head = stream.log.as_mut()?.finish_search(found)?;
        stream.first = head.position;
        self.recount_stream();
        Some(head)
    }

    fn recount_stream(&mut self) {
        if let Some(totals) = self.stream_log().and_then(|log| log.totals()) {
            self.inventory.recount(totals);
        }
    }

    fn max_age_ms(&self) -> Option<u64> {
        self.settings.stream.as_ref()?.max_age_ms
    }

    fn max_messages(&self) -> Option<u64> {
        self.settings.stream.as_ref()?.max_messages
    }

    fn exceeds_retention(&self) -> bool {
        self.settings.max_length_bytes.is_some_and(|max| self.inventory.ready_bytes() > max)
            || self.max_messages().is_some_and(|max| self.inventory.live() > max)
    }
}

impl Stream {
    /// Whether this position is still within the stream's retention.
    pub(super) fn is_retained(&self, position: Position) -> bool {
        position >= self.first
    }

    // Appends a new message's size to `head` if there is no gap. A short stream can then remove the
    // message without reading it back.
    fn track_head(&mut self, position: Position, size: u64, first: bool) {
        let follows = match self.head.back() {
            Some((last, ..)) => last.next() == position,
            None => first || matches!(self.reading, Some(ReadPurpose::Head)),
        };
        if follows && self.head.len() < MAX_HEAD_ENTRIES {
            self.head.push_back((position, size, UnixMillis(0)));
        }
    }

    // Appends the messages that arrived while the head was being read, if there is no gap.
    fn extend_head(&mut self, arrived: Fifo<(Position, u64, UnixMillis)>) {
        let last = self.head.back().map(|(position, ..)| *position);
        let mut arrived = arrived.into_iter().skip_while(|(position, ..)| Some(*position) <= last).peekable();
        if last.is_none_or(|last| arrived.peek().is_some_and(|(position, ..)| *position == last.next())) {
            self.head.extend(arrived);
        }
    }
}

fn delivery(subscription: SubscriptionId, at: Position, message: &Message) -> Delivery {
    Delivery {
        position: delivery_position(subscription, at),
        redelivered: false,
        delivery_count: 0,
        acquired_count: 0,
        message: message.clone(),
    }
}
