//! Turns pending operations into records, and applied records into confirms and enqueued messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use warren_proto::session::LeaderFrame;
use warren_proto::shard::{AppliedRecord, Enqueue, Op, PublishKey, Record, ResentMessage};
use warren_types::{Position, QueueId, UnixMillis};

use super::{HostLeader, deduplication};
use crate::batcher::{Completions, INTERNAL_SESSION};
use crate::buffers::SourceRecord;
use crate::group_commit::GroupCommit;
use crate::lane::{LaneId, stored};
use crate::queue::stored_size;
use crate::{Output, QueueDirectory};

/// The records in flight, and the timing of the next one.
#[derive(Debug)]
pub(super) struct Proposals {
    group_commit: GroupCommit,
    /// The deadline for proposing the pending operations, if none of them is urgent.
    batch_deadline: Option<UnixMillis>,
    /// Proposed records, in order, with the responses to send once each is applied.
    in_flight: VecDeque<Completions>,
    /// Total size of the messages in those records, in bytes.
    in_flight_bytes: usize,
    /// Queues whose first message is waiting for a delivered mark.
    awaiting_mark: BTreeSet<QueueId>,
    /// The numbers of the last publish that is applied, and of the last that a declaration has counted.
    applied: u64,
    counted: u64,
}

impl Proposals {
    pub(super) fn new(publish_delay_ms: u64, now: UnixMillis) -> Self {
        Self {
            group_commit: GroupCommit::new(publish_delay_ms, now),
            batch_deadline: None,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            awaiting_mark: BTreeSet::new(),
            applied: 0,
            counted: 0,
        }
    }

    /// The number of records that are proposed but not yet applied.
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn has_applied(&self, publish: u64) -> bool {
        publish <= self.applied
    }

    pub(super) fn applied(&self) -> u64 {
        self.applied
    }

    pub(super) fn counted(&self) -> u64 {
        self.counted
    }

    /// Records that a client has seen a count that includes the publishes up to this number.
    pub(super) fn count(&mut self, publish: u64) {
        self.counted = publish;
    }

    /// Raises the queue's delivered mark in this flush.
    pub(super) fn request_mark(&mut self, id: QueueId) {
        self.awaiting_mark.insert(id);
    }
}

impl HostLeader {
    /// Returns the deadline for batching the pending operations. Call [`flush`](Self::flush) at that time; a
    /// small delay is harmless.
    #[must_use]
    pub fn batch_deadline(&self) -> Option<UnixMillis> {
        self.proposals.batch_deadline
    }

    /// Emits [`Output::Removed`] with `ticket` once a new record is committed. A read after that sees every
    /// message that any leader had confirmed before this call.
    pub fn confirm_leadership(&mut self, ticket: u64) {
        self.batcher.require_record();
        self.batcher.defer_removal(ticket);
    }

    /// Proposes pending operations, one record per free slot. Delivered marks are piggybacked on
    /// these records. A mark gets its own record only if a delivery is waiting for it.
    pub(super) fn propose(&mut self, now: UnixMillis, outputs: &mut Vec<Output>) {
        self.update_batch_deadline(now);
        while !self.has_position_conflict()
            && self.proposals.in_flight.len() < self.config.proposals_in_flight.max(1)
            && self.proposals.in_flight_bytes < self.config.in_flight_bytes
            && (self.batcher.has_ops() && self.proposals.batch_deadline.is_none()
                || !self.proposals.awaiting_mark.is_empty())
        {
            self.proposals.batch_deadline = None;
            let exists = |stored: QueueId| {
                let id = LaneId::split(stored).0;
                self.queues.contains_key(&id) || self.idle.contains(id)
            };
            let needs_record = self.batcher.needs_record();
            let (mut ops, completions) = self.batcher.take(self.config.record_limits(), exists);
            self.set_acked_rejection_seq(&mut ops);
            self.skip_lost_positions(&mut ops);
            if self.admission.has_message_keys() {
                self.apply_message_keys(now, &mut ops);
            }
            let mut piggybacked = self.predict_positions(&mut ops);
            if self.has_position_conflict() {
                return;
            }
            let alone = piggybacked.is_empty();
            piggybacked.append(&mut self.proposals.awaiting_mark);
            for id in piggybacked {
                let Some(queue) = self.queues.get_mut(&id) else { continue };
                queue.reserve(now, self.config.reserve_ahead, !alone, &mut ops);
            }
            if ops.is_empty() && !needs_record {
                // The awaited mark is already in flight.
                self.defer(completions, outputs);
                break;
            }
            self.proposals.in_flight_bytes += completions.bytes;
            self.proposals.in_flight.push_back(completions);
            if cfg!(debug_assertions) && self.config.confirm_early {
                for op in &ops {
                    if let Op::Enqueue(enqueue) = op {
                        self.sessions.applied(enqueue.session, enqueue.last_seq);
                    }
                }
            }
            outputs.push(Output::Record(Record { time: now, ops }));
        }
        if !self.batcher.has_ops()
            && let Some(completions) = self.batcher.take_completions()
        {
            self.defer(completions, outputs);
        }
    }

    /// Updates the deadline for proposing the pending operations. Acks are batched with other operations,
    /// because at a low rate they would otherwise cost as much as publishes. Publishes are batched only if
    /// that does not slow publishers down.
    fn update_batch_deadline(&mut self, now: UnixMillis) {
        if !self.batcher.has_ops() || self.batcher.is_urgent() || self.is_flushing() {
            self.proposals.batch_deadline = None;
            return;
        }
        let within_ms = match self.batcher.published() {
            Some(published) => self.proposals.group_commit.wait_ms(now, published),
            None if self.batcher.is_awaited() => self.config.awaited_ack_delay_ms,
            None => self.config.deferrable_ack_delay_ms,
        };
        let latest = UnixMillis(now.0.saturating_add(within_ms));
        let until = self.proposals.batch_deadline.map_or(latest, |until| until.min(latest));
        self.proposals.batch_deadline = Some(until).filter(|until| now < *until);
    }

    /// Sets in each `Refuse` the sequence number up to which the home node has acknowledged rejected
    /// publishes, so that the stored lists stay bounded.
    fn set_acked_rejection_seq(&self, ops: &mut [Op]) {
        for op in ops {
            if let Op::Refuse { session, learned, .. } = op {
                *learned = self.sessions.get(session).map_or(0, |of| of.learned);
            }
        }
    }

    /// Predicts the positions that the record will assign, and returns the queues whose marks can
    /// be piggybacked. Also ties deduplication keys to the positions of their messages, and settles
    /// the keys of settled messages. A resent publish that may have been delivered is recorded as such.
    fn predict_positions(&mut self, ops: &mut Vec<Op>) -> BTreeSet<QueueId> {
        let mut piggybacked = BTreeSet::new();
        let mut last = None;
        let (mut released, mut resent, mut marks) = (Vec::new(), Vec::new(), BTreeMap::new());
        for op in ops.iter_mut() {
            match op {
                Op::Enqueue(enqueue) => {
                    if enqueue.session == INTERNAL_SESSION {
                        self.locate_copies(enqueue);
                    }
                    for enqueued in &mut enqueue.messages {
                        for id in &enqueued.queues {
                            let (id, lane) = LaneId::split(*id);
                            let Some(queue) = self.queues.get_mut(&id) else { continue };
                            if lane == LaneId::KEYS {
                                queue.assign_key(&mut enqueued.message.body);
                            } else if lane.is_bucket() {
                                let predicted = queue.inventory.scheduled_or_default().predicted(lane);
                                *predicted = predicted.next();
                            } else if lane == LaneId::STATE || lane == LaneId::GROUP_INDEX {
                                piggybacked.insert(id);
                            } else if lane.is_ready() && !queue.schedule.is_stream() {
                                let key = PublishKey { session: enqueue.session, seq: enqueued.seq };
                                let predicted = &mut queue.lanes.get_mut(lane).predicted;
                                let position = std::mem::replace(predicted, predicted.next());
                                if !queue.may_assign(position, key) {
                                    self.early.report_conflict();
                                }
                                if self.resends.on_proposed(id, key, position) {
                                    resent.push(ResentMessage { queue: id, key, position });
                                    if queue.expect_resent(position, stored_size(&enqueued.message)) {
                                        marks.insert(lane.of(id), stored(position));
                                    }
                                }
                                if last.replace(id) != Some(id) {
                                    piggybacked.insert(id);
                                }
                            }
                        }
                    }
                }
                Op::Settle { queue: stored, ranges, .. } => {
                    let id = LaneId::split(*stored).0;
                    piggybacked.insert(id);
                    if let Some(queue) = self.queues.get_mut(&id) {
                        released.extend(deduplication::release_settled(queue, *stored, ranges));
                    }
                }
                Op::Return { queue, .. } => {
                    piggybacked.insert(LaneId::split(*queue).0);
                }
                Op::Reserve { .. }
                | Op::Purge { .. }
                | Op::DropQueue { .. }
                | Op::CloseSession { .. }
                | Op::Refuse { .. }
                | Op::Unreserve { .. }
                | Op::Skip { .. }
                | Op::MarkUsed { .. }
                | Op::OpenStream { .. }
                | Op::TrimStream { .. }
                | Op::History(_)
                | Op::Import(_) => {}
            }
        }
        ops.append(&mut released);
        ops.extend(marks.into_iter().map(|(queue, up_to)| Op::Reserve { queue, up_to }));
        self.record_resent(resent, ops);
        piggybacked
    }

    /// Defers completions that need no new record until all records proposed so far are applied.
    fn defer(&mut self, completions: Completions, outputs: &mut Vec<Output>) {
        match self.proposals.in_flight.back_mut() {
            Some(last) => last.add(completions),
            None => self.complete(completions, outputs),
        }
    }

    pub(super) fn on_applied(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        applied: AppliedRecord,
        outputs: &mut Vec<Output>,
    ) {
        let source = SourceRecord::of(&applied);
        let mut positions = applied.positions.into_iter();
        for op in applied.record.ops {
            match op {
                Op::Enqueue(enqueue) => {
                    let recorded = applied.record.time;
                    self.on_enqueued((now, recorded), directory, (enqueue, source), &mut positions, outputs);
                }
                // A delayed message that was due has entered its queue.
                Op::Settle { queue, ranges, .. } if LaneId::split(queue).1.is_bucket() => {
                    let (id, lane) = LaneId::split(queue);
                    if let Some(queue) = self.queues.get_mut(&id)
                        && let Some(delayed) = queue.inventory.scheduled_mut()
                    {
                        delayed.moved(lane, &ranges);
                        self.worklist.touch(queue);
                    }
                }
                // The queue was updated when the settlement was decided. Now the store has caught
                // up.
                Op::Settle { queue, ranges, .. } => {
                    let (id, lane) = LaneId::split(queue);
                    if let Some(queue) = self.queues.get_mut(&id).filter(|_| lane.is_ready()) {
                        queue.removed_from_store(lane, &ranges);
                        for range in ranges.iter().map(|range| lane.range(*range)) {
                            queue.redeliveries.annotations_mut().remove(range, |_| true);
                            queue.report_settled(range);
                            if queue.forget_retries(range) || queue.schedule.is_grouped() {
                                self.worklist.touch(queue);
                            }
                        }
                    }
                }
                Op::Reserve { queue, up_to } => {
                    let (queue, lane) = LaneId::split(queue);
                    if let Some(queue) = self.queues.get_mut(&queue).filter(|_| lane.is_ready()) {
                        queue.reserved(lane, lane.position(up_to));
                        self.worklist.touch(queue);
                    }
                }
                Op::Unreserve { queue, after } => {
                    let (queue, lane) = LaneId::split(queue);
                    if let Some(queue) = self.queues.get_mut(&queue) {
                        queue.unreserved(lane, lane.position(after));
                        self.worklist.touch(queue);
                    }
                }
                Op::History(change) => self.histories.on_applied(&change),
                Op::OpenStream { queue } => {
                    if let Some(queue) = self.queues.get_mut(&queue) {
                        queue.stream_opened();
                    }
                }
                // The queue was updated when these operations were decided.
                Op::Return { .. }
                | Op::TrimStream { .. }
                | Op::Purge { .. }
                | Op::DropQueue { .. }
                | Op::CloseSession { .. }
                | Op::Refuse { .. }
                | Op::Skip { .. }
                | Op::MarkUsed { .. } => {}
                // Only a standby imports, and it hosts no queues.
                Op::Import(_) => {}
            }
        }
        if let Some(completions) = self.proposals.in_flight.pop_front() {
            self.proposals.in_flight_bytes = self.proposals.in_flight_bytes.saturating_sub(completions.bytes);
            self.proposals.applied = completions.last_publish;
            self.early.on_applied(completions.last_publish);
            self.complete(completions, outputs);
        }
        self.retry_stalled_requests(now, directory, outputs);
    }

    fn on_enqueued(
        &mut self,
        (now, recorded): (UnixMillis, UnixMillis),
        directory: &dyn QueueDirectory,
        (enqueue, source): (Enqueue, SourceRecord),
        positions: &mut impl Iterator<Item = Position>,
        outputs: &mut Vec<Output>,
    ) {
        for enqueued in enqueue.messages {
            let key = PublishKey { session: enqueue.session, seq: enqueued.seq };
            let mut message = Some(enqueued.message);
            let count = enqueued.queues.len();
            for (at, id) in enqueued.queues.into_iter().enumerate() {
                // The store returns one position for each queue of each message, or 0 if it skipped the
                // message.
                let position = positions.next().filter(|position| position.0 > 0);
                let (id, lane) = LaneId::split(id);
                if let Some((position, receipt)) =
                    position.zip(message.as_ref()).filter(|_| lane == LaneId::RECEIPTS)
                {
                    self.admission.receipts_mut().on_stored(id, position, receipt);
                }
                let Some(queue) = self.queues.get_mut(&id) else { continue };
                if lane == LaneId::DEFAULT && queue.commit_early(key) {
                    // The message may have been returned, and can be read now.
                    self.worklist.touch(queue);
                    continue;
                }
                message.iter().for_each(|message| queue.finish_admission(lane, message));
                self.worklist.mark_changed(id);
                let Some(position) = position else { continue };
                let copy = if at + 1 == count { message.take() } else { message.clone() };
                if lane == LaneId::KEYS {
                    if let Some(message) = copy {
                        self.key_recorded(id, &message.body, lane.position(position));
                    }
                } else if lane.is_bucket() {
                    if let (Some(delayed), Some(message)) = (queue.inventory.scheduled_mut(), copy) {
                        delayed.committed(lane.position(position), &message, recorded);
                        self.worklist.touch(queue);
                    }
                } else if lane == LaneId::STATE {
                    queue.stored.iter_mut().for_each(|stored| stored.committed(position));
                    self.worklist.touch(queue);
                } else if let Some(message) = copy.filter(|_| lane.is_ready()) {
                    // Use the same time that a later read from the store would return.
                    let since = if recorded == UnixMillis(0) { now } else { recorded };
                    queue.committed(lane.position(position), message, since, &mut self.cache);
                    queue.record_arrival(lane.position(position), source);
                    self.worklist.touch(queue);
                }
            }
        }
        self.sessions.applied(enqueue.session, enqueue.last_seq);
        self.process_ready_requests(now, directory, enqueue.session, outputs);
    }

    fn complete(&mut self, completions: Completions, outputs: &mut Vec<Output>) {
        for (session, seq) in completions.settled {
            self.sessions.settled(session, seq);
        }
        for (session, request, response) in completions.responses {
            self.sessions.send(session, LeaderFrame::Reply { request, response }, outputs);
        }
        outputs.extend(completions.removals.into_iter().map(Output::Removed));
        outputs.extend(completions.deletions.into_iter().map(|queue| Output::DeleteQueue { queue }));
    }
}
