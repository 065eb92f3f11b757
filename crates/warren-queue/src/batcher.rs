//! Batches the operations that are waiting for the log into as few records as possible.
//!
//! Within a record, the kinds of operations have a fixed order. That is safe because settlements, returns and purges
//! refer to positions that are applied or [pinned](Batcher::pin_publishes), and follow the publishes. The
//! operations of dropped queues and closed sessions are removed first. Only a message's move to its history must come
//! before its settlement, which the store then ignores.

mod completions;
mod history;
mod removals;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use warren_proto::history::HistoryOp;
use warren_proto::session::SessionResponse;
use warren_proto::shard::{Enqueue, EnqueuedMessage, Op, SettleReason};
use warren_types::history::{Cause, Erasure, HistoryLimits};
use warren_types::parking::ParkCause;
use warren_types::{Message, MessageFormat, Position, PositionRange, QueueId, RequestId, SessionId};

pub(crate) use self::completions::Completions;
pub(crate) use self::history::Archives;
use self::history::{PendingHistory, PendingPark, PendingReplay};
pub(crate) use self::removals::{group_by_lane, purged_ranges};
use self::removals::{merge_ranges, rank, settle_reason};
use crate::Output;
use crate::config::RecordLimits;
use crate::lane::{LaneId, stored};
use crate::queue::{Queue, SideChanges};

/// Maximum number of messages in a record, counted once for each queue. Applying a record takes memory for each.
const RECORD_COPIES_MAX: usize = 16_384;

/// Data that is recorded together with a publish.
#[derive(Debug, Default)]
pub(crate) struct PublishExtras {
    /// Whether one of the queues refused the publish.
    pub(crate) refused: bool,
    /// Whether one of the queues has message keys.
    pub(crate) is_keyed: bool,
    /// The deduplication keys of the publish, each with the id of the lane that stores it.
    pub(crate) keys: Vec<(QueueId, Bytes)>,
}

#[derive(Debug)]
struct PendingPublish {
    /// Its place among all publishes of the host.
    number: u64,
    session: SessionId,
    /// The published message. If all of its destination queues were deleted, only its sequence number is
    /// recorded.
    message: EnqueuedMessage,
    /// Data that is recorded together with the publish.
    extras: PublishExtras,
}

/// A message that moves from one lane of a queue to another.
#[derive(Debug)]
struct Move {
    from: QueueId,
    position: Position,
    to: QueueId,
    message: Message,
    /// The deduplication key to store with the message.
    key: Option<Bytes>,
}

/// The session id used for messages that the leader itself enqueues. Its sequence numbers continue across
/// leader changes.
pub(crate) const INTERNAL_SESSION: SessionId = SessionId(0);

/// Number of pending ack ranges that triggers a record without waiting for other operations.
const FLUSH_THRESHOLD_RANGES: usize = 256;
/// Number and total size of pending publishes that trigger a record without further batching.
const FLUSH_THRESHOLD_PUBLISHES: usize = 64;
const FLUSH_THRESHOLD_BYTES: usize = 64 << 10;

/// Collects pending operations until they are proposed in a record.
#[derive(Debug, Default)]
pub(crate) struct Batcher {
    /// The last sequence number that was used for [`INTERNAL_SESSION`].
    internal_seq: u64,
    moves: VecDeque<Move>,
    /// The sequence number and the original position of each move in the last record.
    origins: Vec<(u64, Position)>,
    /// Changes to side lanes. All of them go into the next record.
    side: SideChanges,
    publishes: VecDeque<PendingPublish>,
    publish_bytes: usize,
    /// The number of pending publishes, counted once for each queue, and the number that go to a queue with message keys.
    publish_copies: usize,
    keyed_publishes: usize,
    /// The number of the last publish that must be in the next record, ahead of every message that the leader enqueues.
    pinned_to: u64,
    /// Total number of publishes received.
    published: u64,
    settles: BTreeMap<(QueueId, u8), (SettleReason, Vec<PositionRange>)>,
    returns: BTreeMap<QueueId, Vec<PositionRange>>,
    ranges: usize,
    /// Whether a message group or a request waits for a pending operation, or a settlement is not an ack or a reject.
    is_urged: bool,
    /// Whether a client is waiting for a settlement to be recorded.
    awaited: bool,
    /// Whether the next record is needed even if it is empty.
    needs_record: bool,
    purges: Vec<Op>,
    history: PendingHistory,
    /// The operations that skip positions, and that open and trim streams. They come first, since publishes rely on them.
    leading: Vec<Op>,
    /// The new marks of settings lanes. All of them go into the next record.
    marks: BTreeMap<QueueId, Position>,
    used: BTreeSet<QueueId>,
    drops: BTreeSet<QueueId>,
    closes: BTreeSet<SessionId>,
    completions: Completions,
}

impl Batcher {
    pub(crate) fn new(internal_seq: u64) -> Self {
        Self { internal_seq, ..Self::default() }
    }

    pub(crate) fn side_changes(&mut self) -> &mut SideChanges {
        &mut self.side
    }

    pub(crate) fn bytes(&self) -> usize {
        self.publish_bytes
    }

    /// Returns the number of pending operations that count towards `LeaderConfig::max_pending_ops`.
    pub(crate) fn items(&self) -> usize {
        self.publishes.len() + self.ranges + self.purges.len() + self.completions.responses.len()
    }

    /// Returns whether any operation is waiting to be recorded.
    pub(crate) fn has_ops(&self) -> bool {
        self.needs_record
            || !(self.publishes.is_empty()
                && self.leading.is_empty()
                && self.marks.is_empty()
                && self.side.entries.is_empty()
                && self.side.removals.is_empty()
                && self.moves.is_empty()
                && self.settles.is_empty()
                && self.returns.is_empty()
                && self.purges.is_empty()
                && self.history.is_empty()
                && self.used.is_empty()
                && self.drops.is_empty()
                && self.closes.is_empty())
    }

    /// Returns whether the pending operations should be proposed without delay, because a client is blocked
    /// on one or many have accumulated. Returns false if only a few acks and publishes are pending.
    pub(crate) fn is_urgent(&self) -> bool {
        self.is_urged
            || self.needs_record
            || self.history.is_urgent()
            // A stream client has already batched its messages.
            || self.publishes.back().is_some_and(|last| last.message.message.format == MessageFormat::CHUNK)
            || self.ranges >= FLUSH_THRESHOLD_RANGES
            || self.publishes.len() >= FLUSH_THRESHOLD_PUBLISHES
            || self.publish_bytes >= FLUSH_THRESHOLD_BYTES
            || !(self.moves.is_empty() && self.side.entries.is_empty()
                && self.returns.is_empty()
                && self.purges.is_empty()
                && self.used.is_empty()
                && self.drops.is_empty()
                && self.closes.is_empty()
                && self.completions.responses.is_empty())
    }

    /// Returns the total number of publishes received so far, or `None` if no publish is pending.
    pub(crate) fn published(&self) -> Option<u64> {
        (!self.publishes.is_empty()).then_some(self.published)
    }

    /// Returns the number of the latest publish.
    pub(crate) fn total_published(&self) -> u64 {
        self.published
    }

    /// Proposes the pending publishes at once, because a request is waiting for them.
    pub(crate) fn urge_publishes(&mut self) {
        self.is_urged |= !self.publishes.is_empty();
    }

    pub(crate) fn publish(&mut self, session: SessionId, message: EnqueuedMessage, extras: PublishExtras) {
        self.published = self.published.wrapping_add(1);
        self.publish_bytes += message.message.size();
        self.publish_copies += message.queues.len();
        self.keyed_publishes += usize::from(extras.is_keyed);
        self.publishes.push_back(PendingPublish { number: self.published, session, message, extras });
    }

    /// Whether the pending publishes fit into one record, and can go ahead of later moves and replays.
    pub(crate) fn may_pin_publishes(&self, limits: RecordLimits) -> bool {
        let fits = self.publishes.len() <= limits.messages
            && self.publish_bytes <= limits.bytes
            && self.publish_copies <= RECORD_COPIES_MAX;
        (fits || self.publishes.len() == 1) && self.keyed_publishes == 0 && !self.has_own_messages()
    }

    /// Puts the pending publishes into the next record, because some were delivered under the positions that it assigns.
    pub(crate) fn pin_publishes(&mut self) {
        self.pinned_to = self.published;
    }

    fn has_own_messages(&self) -> bool {
        !(self.moves.is_empty() && self.history.replays.is_empty())
    }

    /// Records that clients' messages have left a queue, and why. Every such removal passes through here or through
    /// [`Self::purge`].
    pub(crate) fn remove(&mut self, queue: &mut Queue, cause: &Cause, ranges: Vec<PositionRange>) {
        let limits = queue.settings.history;
        if limits.is_some() || cause.parked.is_some() {
            self.archive(queue.id, limits, queue.describe(cause, &ranges));
        }
        self.settle(queue.id, settle_reason(cause), ranges);
    }

    /// Moves messages to their queue's history.
    pub(crate) fn archive(
        &mut self,
        queue: QueueId,
        limits: Option<HistoryLimits>,
        described: Vec<(Cause, PositionRange)>,
    ) {
        self.history.archives.add(queue, limits, described);
    }

    /// Parks messages that were never in their queue.
    pub(crate) fn park(&mut self, queue: QueueId, cause: ParkCause, messages: Vec<Message>) {
        self.history.parks.push(PendingPark { queue, cause, messages });
    }

    /// Records the limits of a history that has got no entry since they changed.
    pub(crate) fn record_limits(&mut self, queue: QueueId, limits: HistoryLimits) {
        self.history.archives.set_limits(queue, limits);
    }

    /// Whether messages of a queue are about to move to its history.
    pub(crate) fn has_archives(&self, queue: QueueId) -> bool {
        self.history.archives.has_queue(queue)
    }

    /// Permanently removes entries of a history, by their positions in the log.
    pub(crate) fn erase(&mut self, cause: Erasure, lane: QueueId, ranges: Vec<PositionRange>) {
        let (queue, messages) = (LaneId::split(lane).0, ranges.iter().map(|range| range.count()).sum());
        self.history.reports.push(Output::Erased { queue, cause, messages });
        self.history.erasures.push(Op::History(HistoryOp::Erase { lane, ranges }));
    }

    /// Takes the reports of the erasures since the last call.
    pub(crate) fn take_erased(&mut self) -> impl Iterator<Item = Output> {
        self.history.reports.drain(..)
    }

    /// Turns parked messages into ordinary entries of a history with these limits.
    pub(crate) fn unpark(
        &mut self,
        queue: QueueId,
        limits: HistoryLimits,
        entries: Vec<(Cause, PositionRange)>,
    ) {
        let mut archives = Archives::default();
        archives.add(queue, Some(limits), entries);
        self.history.erasures.extend(archives.take_as(HistoryOp::Unpark));
    }

    /// Stores each list of messages in one record, after those of earlier calls, and completes `ticket` with the last.
    /// Publishes with a message key to `keyed_queue` follow all of them.
    pub(crate) fn replay(
        &mut self,
        mut records: Vec<Vec<EnqueuedMessage>>,
        ticket: u64,
        keyed_queue: Option<QueueId>,
    ) {
        let last =
            PendingReplay { messages: records.pop().unwrap_or_default(), ticket: Some(ticket), keyed_queue };
        let others =
            records.into_iter().map(|messages| PendingReplay { messages, ticket: None, keyed_queue });
        self.history.replays.extend(others.chain([last]));
    }

    /// Whether replayed messages with message keys have yet to be proposed for this queue.
    pub(crate) fn has_keyed_replay(&self, queue: QueueId) -> bool {
        self.history.has_keyed_replay(queue)
    }

    /// Removes stored entries without a history: those of the leader's own lanes.
    pub(crate) fn settle(&mut self, queue: QueueId, reason: SettleReason, ranges: Vec<PositionRange>) {
        if ranges.is_empty() {
            return;
        }
        self.ranges += ranges.len();
        self.is_urged |= !matches!(reason, SettleReason::Acked | SettleReason::Rejected);
        for (queue, ranges) in group_by_lane(queue, ranges) {
            let key = (queue, rank(reason));
            self.settles.entry(key).or_insert_with(|| (reason, Vec::new())).1.extend(ranges);
        }
    }

    /// Records that a client is waiting for the pending settlements.
    pub(crate) fn expedite(&mut self) {
        self.awaited = true;
    }

    /// Records that a delivery is waiting for the pending settlements, so that they are proposed at once.
    pub(crate) fn urge(&mut self) {
        self.is_urged = true;
    }

    /// Whether a client is waiting for a settlement to be recorded.
    pub(crate) fn is_awaited(&self) -> bool {
        self.awaited
    }

    /// Adds message returns that count as failed deliveries to the next record.
    pub(crate) fn return_deliveries(&mut self, queue: QueueId, ranges: Vec<PositionRange>) {
        if ranges.is_empty() {
            return;
        }
        self.ranges += ranges.len();
        for (queue, ranges) in group_by_lane(queue, ranges) {
            self.returns.entry(queue).or_default().extend(ranges);
        }
    }

    /// Records a user's purge of some of a queue's lanes.
    pub(crate) fn purge(&mut self, queue: &mut Queue, cause: &Cause, purges: Vec<Op>) {
        if let limits @ Some(_) = queue.settings.history {
            let ranges = Vec::from_iter(purges.iter().flat_map(purged_ranges));
            self.archive(queue.id, limits, queue.describe(cause, &ranges));
        }
        self.purges.extend(purges);
    }

    pub(crate) fn change_stream(&mut self, change: Op) {
        self.leading.push(change);
    }

    pub(crate) fn skip(&mut self, queue: QueueId, up_to: Position) {
        self.leading.push(Op::Skip { queue, up_to });
    }

    pub(crate) fn raise_mark(&mut self, lane: QueueId, up_to: Position) {
        self.marks.insert(lane, up_to);
    }

    pub(crate) fn mark_used(&mut self, queue: QueueId) {
        self.used.insert(queue);
    }

    /// Removes the operations that would add to a queue that was deleted.
    pub(crate) fn cancel_additions(&mut self, queue: QueueId) {
        let is_same_queue = |other: QueueId| LaneId::split(other).0 == queue;
        self.leading.retain(|op| !matches!(op, Op::OpenStream { queue: other } if *other == queue));
        self.used.remove(&queue);
        self.moves.retain(|moved| !is_same_queue(moved.to));
        self.side.entries.retain(|(lane, _)| !is_same_queue(*lane));
        for replay in &mut self.history.replays {
            replay.messages.retain(|enqueued| !enqueued.queues.iter().copied().any(is_same_queue));
        }
    }

    /// Removes the settlements, returns and purges of a queue whose lanes are all dropped.
    pub(crate) fn cancel_removals(&mut self, queue: QueueId) {
        let is_same_queue = |other: QueueId| LaneId::split(other).0 == queue;
        self.settles.retain(|(other, _), _| !is_same_queue(*other));
        self.returns.retain(|other, _| !is_same_queue(*other));
        self.purges.retain(|op| !matches!(op, Op::Purge { queue: other, .. } if is_same_queue(*other)));
        self.recount();
    }

    /// Drops a lane that is permanently empty or whose queue was deleted.
    pub(crate) fn drop_lane(&mut self, lane: QueueId) {
        self.drops.insert(lane);
    }

    /// Withdraws a drop that has not been proposed.
    pub(crate) fn keep_lane(&mut self, lane: QueueId) {
        self.drops.remove(&lane);
    }

    /// Moves a message from one lane to another. The enqueue and the settlement go into the same record.
    pub(crate) fn move_message(
        &mut self,
        from: QueueId,
        position: Position,
        to: QueueId,
        message: Message,
        key: Option<Bytes>,
    ) {
        self.moves.push_back(Move { from, position, to, message, key });
    }

    /// Whether the move of the message at this position of the queue has yet to be proposed.
    pub(crate) fn is_moving(&self, queue: QueueId, position: Position) -> bool {
        self.find_move(queue, position).is_some()
    }

    /// Withdraws a move that has not been proposed, and returns its destination and message.
    pub(crate) fn cancel_move(&mut self, queue: QueueId, position: Position) -> Option<(QueueId, Message)> {
        let moved = self.moves.remove(self.find_move(queue, position)?)?;
        Some((moved.to, moved.message))
    }

    /// Returns the original position of a message that the last record moves.
    pub(crate) fn origin_of(&self, seq: u64) -> Option<Position> {
        let index = self.origins.binary_search_by_key(&seq, |(seq, _)| *seq).ok()?;
        self.origins.get(index).map(|(_, position)| *position)
    }

    fn find_move(&self, queue: QueueId, position: Position) -> Option<usize> {
        let lane = Some(LaneId::at(position)).filter(|lane| lane.is_bucket())?;
        self.moves.iter().position(|moved| moved.from == lane.of(queue) && moved.position == stored(position))
    }

    /// Appends the operations that record changes to side lanes.
    pub(crate) fn append_side_changes(&mut self, changes: SideChanges, ops: &mut Vec<Op>) {
        if !changes.entries.is_empty() {
            self.internal_seq = self.internal_seq.saturating_add(1);
            let seq = self.internal_seq;
            let entry = |(lane, body)| EnqueuedMessage {
                seq,
                queues: vec![lane],
                message: Message { body, ..Message::default() },
            };
            let messages = changes.entries.into_iter().map(entry).collect();
            ops.push(Op::Enqueue(Enqueue { session: INTERNAL_SESSION, last_seq: seq, messages }));
        }
        ops.extend(changes.removals);
    }

    /// Closes a session and returns its pending publishes, which can no longer be confirmed. Publishes with a
    /// deduplication key and chunks are kept, because a publisher that resent the same message may have received a
    /// confirm for it. So are the pinned ones.
    pub(crate) fn close(&mut self, session: SessionId) -> Vec<EnqueuedMessage> {
        let mut dropped = Vec::new();
        if self.publishes.iter().any(|pending| pending.session == session) {
            let (gone, kept): (VecDeque<_>, VecDeque<_>) =
                std::mem::take(&mut self.publishes).into_iter().partition(|pending| {
                    let is_chunk = pending.message.message.format.is_for_streams();
                    pending.session == session
                        && pending.extras.keys.is_empty()
                        && !is_chunk
                        && pending.number > self.pinned_to
                });
            self.publishes = kept;
            gone.iter().for_each(|pending| self.uncount(pending));
            dropped.extend(gone.into_iter().map(|pending| pending.message));
        }
        self.completions.settled.remove(&session);
        self.completions.responses.retain(|(of, _, _)| *of != session);
        self.closes.insert(session);
        dropped
    }

    fn uncount(&mut self, publish: &PendingPublish) {
        self.publish_bytes -= publish.message.message.size();
        self.publish_copies -= publish.message.queues.len();
        self.keyed_publishes -= usize::from(publish.extras.is_keyed);
    }

    pub(crate) fn defer_settled(&mut self, session: SessionId, seq: u64) {
        let mark = self.completions.settled.entry(session).or_default();
        *mark = seq.max(*mark);
    }

    /// Sends a response once a new record is committed.
    pub(crate) fn defer_response(
        &mut self,
        session: SessionId,
        request: RequestId,
        response: SessionResponse,
    ) {
        self.require_record();
        self.completions.responses.push((session, request, response));
    }

    /// Makes the deferred completions wait for a new record, even an empty one. A deposed leader does not know its
    /// successor's messages and consumers. The commit proves that there was no successor at the time of this call.
    pub(crate) fn require_record(&mut self) {
        self.needs_record = true;
    }

    pub(crate) fn needs_record(&self) -> bool {
        self.needs_record
    }

    pub(crate) fn defer_removal(&mut self, ticket: u64) {
        self.completions.removals.push(ticket);
    }

    /// Deletes an unused queue once a new record is committed.
    pub(crate) fn defer_deletion(&mut self, queue: QueueId) {
        self.require_record();
        self.completions.deletions.push(queue);
    }

    /// Takes the completions that depend on no pending operation. Call it only when no operation is
    /// pending.
    pub(crate) fn take_completions(&mut self) -> Option<Completions> {
        debug_assert!(!self.has_ops());
        self.awaited = false;
        (!self.completions.is_empty()).then(|| std::mem::take(&mut self.completions))
    }

    /// Takes the operations of the next record, and the completions to send once it is applied.
    /// `exists` reports whether a queue exists.
    pub(crate) fn take(
        &mut self,
        limits: RecordLimits,
        exists: impl Fn(QueueId) -> bool,
    ) -> (Vec<Op>, Completions) {
        let before = self.publish_bytes;
        let mut ops = std::mem::take(&mut self.leading);
        let has_pinned = self.publishes.front().is_some_and(|first| first.number <= self.pinned_to);
        let (mut moved_bytes, mut last_publish) = (0, u64::MAX);
        if has_pinned && self.has_own_messages() {
            // Those messages and the later publishes wait for the next record.
            self.origins.clear();
            last_publish = self.pinned_to;
        } else {
            // Moves come before publishes, so that a publish finds the message that it replaces in its new lane.
            moved_bytes = self.take_moves(limits, &mut ops) + self.take_replay(&mut ops);
        }
        ops.append(&mut self.take_publishes(limits, last_publish, exists));
        self.completions.bytes = before - self.publish_bytes + moved_bytes;
        self.completions.last_publish = self.publishes.front().map_or(self.published, |next| next.number - 1);
        let side = std::mem::take(&mut self.side);
        self.append_side_changes(side, &mut ops);
        for park in std::mem::take(&mut self.history.parks) {
            self.internal_seq = self.internal_seq.saturating_add(1);
            self.completions.bytes += park.messages.iter().map(Message::size).sum::<usize>();
            ops.extend(park.into_ops(self.internal_seq));
        }
        ops.extend(self.history.archives.take());
        ops.append(&mut self.history.erasures);
        for ((queue, _), (reason, ranges)) in std::mem::take(&mut self.settles) {
            ops.push(Op::Settle { queue, reason, ranges: merge_ranges(ranges) });
        }
        for (queue, ranges) in std::mem::take(&mut self.returns) {
            ops.push(Op::Return { queue, ranges: merge_ranges(ranges) });
        }
        self.ranges = 0;
        self.is_urged = false;
        self.awaited = false;
        self.needs_record = false;
        ops.append(&mut self.purges);
        ops.extend(
            std::mem::take(&mut self.marks).into_iter().map(|(queue, up_to)| Op::Reserve { queue, up_to }),
        );
        ops.extend(std::mem::take(&mut self.used).into_iter().map(|queue| Op::MarkUsed { queue }));
        ops.extend(std::mem::take(&mut self.drops).into_iter().map(|queue| Op::DropQueue { queue }));
        // A session is closed only after all of its publishes are recorded.
        let publishes =
            |session: &SessionId| self.publishes.iter().any(|pending| pending.session == *session);
        let (open, closes) = std::mem::take(&mut self.closes).into_iter().partition(publishes);
        self.closes = open;
        ops.extend(BTreeSet::into_iter(closes).map(|session| Op::CloseSession { session }));
        (ops, std::mem::take(&mut self.completions))
    }

    /// Builds the `Enqueue` operations for the publishes up to the number `last`, and a `Refuse` for each session with
    /// refused ones. Early deliveries and the deduplication of chunks rely on the order between sessions too.
    fn take_publishes(
        &mut self,
        limits: RecordLimits,
        last: u64,
        exists: impl Fn(QueueId) -> bool,
    ) -> Vec<Op> {
        let mut enqueues: Vec<Enqueue> = Vec::new();
        let mut refusals: BTreeMap<SessionId, Vec<u64>> = BTreeMap::new();
        let (mut bytes, mut messages, mut copies) = (0, 0, 0);
        while let Some(pending) = self.publishes.pop_front() {
            let size = pending.message.message.size();
            copies += pending.message.queues.len();
            let is_full = messages > 0
                && (bytes + size > limits.bytes || messages >= limits.messages || copies > RECORD_COPIES_MAX);
            if pending.number > self.pinned_to
                && (is_full || pending.number > last || self.history.holds_back(&pending.message))
            {
                self.publishes.push_front(pending);
                break;
            }
            self.uncount(&pending);
            let PendingPublish { session, message, extras, .. } = pending;
            bytes += size;
            messages += 1;
            if extras.refused {
                refusals.entry(session).or_default().push(message.seq);
            }
            if enqueues.last().is_none_or(|last| last.session != session) {
                enqueues.push(Enqueue { session, last_seq: 0, messages: Vec::new() });
            }
            if let Some(enqueue) = enqueues.last_mut() {
                enqueue.last_seq = message.seq;
                let mut message = message;
                message.queues.retain(|queue| exists(*queue));
                let seq = message.seq;
                if !message.queues.is_empty() {
                    enqueue.messages.push(message);
                }
                // The key has the same sequence number as its message, so a duplicate publish skips both.
                for (lane, key) in extras.keys.into_iter().filter(|(lane, _)| exists(*lane)) {
                    let message = Message { body: key, ..Message::default() };
                    enqueue.messages.push(EnqueuedMessage { seq, queues: vec![lane], message });
                }
            }
        }
        let refusals = refusals.into_iter();
        let refusals = refusals.map(|(session, sequences)| Op::Refuse { session, learned: 0, sequences });
        enqueues.into_iter().map(Op::Enqueue).chain(refusals).collect()
    }

    /// Takes as many moves as fit into a record, with their settlements. Returns the total size of
    /// their messages.
    fn take_moves(&mut self, limits: RecordLimits, ops: &mut Vec<Op>) -> usize {
        let mut enqueue = Enqueue { session: INTERNAL_SESSION, last_seq: 0, messages: Vec::new() };
        let mut settles: BTreeMap<QueueId, Vec<PositionRange>> = BTreeMap::new();
        self.origins.clear();
        let mut bytes = 0;
        while bytes < limits.bytes
            && enqueue.messages.len() < limits.messages
            && let Some(Move { from, position, to, message, key }) = self.moves.pop_front()
        {
            bytes += message.size();
            self.internal_seq = self.internal_seq.saturating_add(1);
            self.origins.push((self.internal_seq, LaneId::split(from).1.position(position)));
            settles.entry(from).or_default().push(PositionRange::one(position));
            enqueue.messages.push(EnqueuedMessage { seq: self.internal_seq, queues: vec![to], message });
            enqueue.messages.extend(key.map(|body| EnqueuedMessage {
                seq: self.internal_seq,
                queues: vec![LaneId::KEYS.of(LaneId::split(to).0)],
                message: Message { body, ..Message::default() },
            }));
        }
        if enqueue.messages.is_empty() {
            return 0;
        }
        enqueue.last_seq = self.internal_seq;
        ops.push(Op::Enqueue(enqueue));
        for (queue, ranges) in settles {
            ops.push(Op::Settle { queue, reason: SettleReason::DeadLettered, ranges: merge_ranges(ranges) });
        }
        bytes
    }

    /// Takes the next record of replayed messages, and returns their total size.
    fn take_replay(&mut self, ops: &mut Vec<Op>) -> usize {
        while let Some(PendingReplay { mut messages, ticket, .. }) = self.history.replays.pop_front() {
            self.completions.removals.extend(ticket);
            if !messages.is_empty() {
                self.internal_seq = self.internal_seq.saturating_add(1);
                messages.iter_mut().for_each(|enqueued| enqueued.seq = self.internal_seq);
                let bytes = messages.iter().map(|enqueued| enqueued.message.size()).sum();
                ops.push(Op::Enqueue(Enqueue {
                    session: INTERNAL_SESSION,
                    last_seq: self.internal_seq,
                    messages,
                }));
                return bytes;
            }
        }
        0
    }

    fn recount(&mut self) {
        let settles: usize = self.settles.values().map(|(_, ranges)| ranges.len()).sum();
        self.ranges = settles + self.returns.values().map(Vec::len).sum::<usize>();
    }
}
