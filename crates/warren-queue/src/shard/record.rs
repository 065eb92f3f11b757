//! Turns pending operations into records, and applied records into confirms and enqueued messages.

use std::collections::BTreeSet;

use warren_proto::session::LeaderFrame;
use warren_proto::shard::{AppliedRecord, Enqueue, Op};
use warren_types::{Position, QueueId, UnixMillis};

use super::{HostLeader, deduplication, touch};
use crate::gather::{Cut, Promises, record};
use crate::lane::LaneId;
use crate::{Output, QueueDirectory};

impl HostLeader {
    /// Proposes waiting operations, one record for each free slot. Delivered marks go along; where a delivery
    /// waits for its mark alone, a record is proposed for that.
    pub(super) fn propose(&mut self, now: UnixMillis, outputs: &mut Vec<Output>) {
        let cut = Cut { bytes: self.config.record_bytes, messages: self.config.record_messages };
        self.note_lazy(now);
        while self.in_flight.len() < self.config.proposals_in_flight.max(1)
            && self.in_flight_bytes < self.config.in_flight_bytes
            && (self.gather.has_ops() && self.lazy_until.is_none() || !self.awaiting_mark.is_empty())
        {
            self.lazy_until = None;
            let lives = |queue: QueueId| self.queues.contains_key(&LaneId::split(queue).0);
            let (mut ops, promises) = self.gather.take(cut, lives);
            self.note_learned(&mut ops);
            let mut riders = self.predict(&mut ops);
            let alone = riders.is_empty();
            riders.append(&mut self.awaiting_mark);
            for id in riders {
                let Some(queue) = self.queues.get_mut(&id) else { continue };
                let reserve = |queue, up_to| ops.push(Op::Reserve { queue, up_to });
                queue.reserve(self.config.reserve_ahead, !alone, reserve);
            }
            if ops.is_empty() {
                // The mark that was waited for is under way.
                self.promise(promises, outputs);
                break;
            }
            self.in_flight_bytes += promises.bytes;
            self.in_flight.push_back(promises);
            if cfg!(debug_assertions) && self.config.confirm_early {
                for op in &ops {
                    if let Op::Enqueue(enqueue) = op {
                        self.sessions.applied(enqueue.session, enqueue.last_seq);
                    }
                }
            }
            outputs.push(Output::Record(record(now, ops)));
        }
        if !self.gather.has_ops()
            && let Some(promises) = self.gather.take_promises()
        {
            self.promise(promises, outputs);
        }
    }

    /// Lets acks wait for other operations, because at a low rate they would otherwise cost as much as
    /// publishes. Lets publishes wait for each other if that slows no publisher down.
    fn note_lazy(&mut self, now: UnixMillis) {
        if !self.gather.has_ops() || self.gather.is_urgent() {
            self.lazy_until = None;
            return;
        }
        let within_ms = match self.gather.published() {
            Some(published) => self.patience.wait_ms(now, published),
            None if self.gather.is_awaited() => self.config.settle_within_ms,
            None => self.config.settle_patiently_ms,
        };
        let latest = UnixMillis(now.0.saturating_add(within_ms));
        let until = self.lazy_until.map_or(latest, |until| until.min(latest));
        self.lazy_until = Some(until).filter(|until| now < *until);
    }

    /// Adds to refusals what the home node knows already, so that neither list grows.
    fn note_learned(&self, ops: &mut [Op]) {
        for op in ops {
            if let Op::Refuse { session, learned, .. } = op {
                *learned = self.sessions.by_id.get(session).map_or(0, |of| of.learned);
            }
        }
    }

    /// Notes the positions that the record will assign; returns the queues whose mark can go along. Also ties
    /// deduplication keys to the positions of their messages, and settles the keys of settled messages.
    fn predict(&mut self, ops: &mut Vec<Op>) -> BTreeSet<QueueId> {
        let mut riders = BTreeSet::new();
        let mut last = None;
        let mut released = Vec::new();
        for op in ops.iter_mut() {
            match op {
                Op::Enqueue(enqueue) => {
                    for enqueued in &mut enqueue.messages {
                        for id in &enqueued.queues {
                            let (id, lane) = LaneId::split(*id);
                            let Some(queue) = self.queues.get_mut(&id) else { continue };
                            if lane == LaneId::KEYS {
                                queue.assign_key(&mut enqueued.message.body);
                            } else if lane.is_ready() {
                                let lane = queue.lane_mut(lane);
                                lane.predicted = lane.predicted.next();
                                if last.replace(id) != Some(id) {
                                    riders.insert(id);
                                }
                            }
                        }
                    }
                }
                Op::Settle { queue: stored, ranges, .. } => {
                    let id = LaneId::split(*stored).0;
                    riders.insert(id);
                    if let Some(queue) = self.queues.get_mut(&id) {
                        released.extend(deduplication::release_settled(queue, *stored, ranges));
                    }
                }
                Op::Return { queue, .. } => {
                    riders.insert(LaneId::split(*queue).0);
                }
                Op::Reserve { .. }
                | Op::Purge { .. }
                | Op::DropQueue { .. }
                | Op::CloseSession { .. }
                | Op::Refuse { .. }
                | Op::MarkUsed { .. } => {}
            }
        }
        ops.append(&mut released);
        riders
    }

    /// Keeps promises until the record is applied. Those that need no new record hold once everything
    /// proposed before is applied.
    fn promise(&mut self, promises: Promises, outputs: &mut Vec<Output>) {
        match self.in_flight.back_mut() {
            Some(last) => last.add(promises),
            None => self.keep(promises, outputs),
        }
    }

    pub(super) fn on_applied(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        applied: AppliedRecord,
        outputs: &mut Vec<Output>,
    ) {
        let mut positions = applied.positions.into_iter();
        for op in applied.record.ops {
            match op {
                Op::Enqueue(enqueue) => {
                    let recorded = applied.record.time;
                    self.on_enqueued((now, recorded), directory, enqueue, &mut positions, outputs);
                }
                // A delayed message that was due has entered its queue.
                Op::Settle { queue, ranges, .. } if LaneId::split(queue).1.is_bucket() => {
                    let (id, lane) = LaneId::split(queue);
                    if let Some(queue) = self.queues.get_mut(&id)
                        && let Some(delayed) = queue.delayed.as_deref_mut()
                    {
                        delayed.moved(lane, ranges.iter().map(|range| range.count()).sum());
                        touch(queue, &mut self.touched);
                    }
                }
                // The effect on the queue was immediate, when it was decided; now the store has followed.
                Op::Settle { queue, ranges, .. } => {
                    let (id, lane) = LaneId::split(queue);
                    if let Some(queue) = self.queues.get_mut(&id) {
                        queue.gone_from_store(lane, &ranges);
                    }
                }
                Op::Reserve { queue, up_to } => {
                    let (queue, lane) = LaneId::split(queue);
                    if let Some(queue) = self.queues.get_mut(&queue) {
                        queue.reserved(lane, lane.position(up_to));
                        touch(queue, &mut self.touched);
                    }
                }
                // The effects on the queue were immediate, when they were decided.
                Op::Return { .. }
                | Op::Purge { .. }
                | Op::DropQueue { .. }
                | Op::CloseSession { .. }
                | Op::Refuse { .. }
                | Op::MarkUsed { .. } => {}
            }
        }
        if let Some(promises) = self.in_flight.pop_front() {
            self.in_flight_bytes = self.in_flight_bytes.saturating_sub(promises.bytes);
            self.keep(promises, outputs);
        }
        self.answer_stalled(now, directory, outputs);
    }

    fn on_enqueued(
        &mut self,
        (now, recorded): (UnixMillis, UnixMillis),
        directory: &dyn QueueDirectory,
        enqueue: Enqueue,
        positions: &mut impl Iterator<Item = Position>,
        outputs: &mut Vec<Output>,
    ) {
        for enqueued in enqueue.messages {
            self.leave(&enqueued);
            let mut message = Some(enqueued.message);
            let count = enqueued.queues.len();
            for (at, id) in enqueued.queues.into_iter().enumerate() {
                // The store gives one position for each queue of each message; 0 where it skipped the
                // message.
                let Some(position) = positions.next().filter(|position| position.0 > 0) else { continue };
                let (id, lane) = LaneId::split(id);
                let Some(queue) = self.queues.get_mut(&id) else { continue };
                let copy = if at + 1 == count { message.take() } else { message.clone() };
                if lane == LaneId::KEYS {
                    if let Some(message) = copy {
                        self.key_recorded(id, &message.body, lane.position(position));
                    }
                } else if lane.is_bucket() {
                    if let (Some(delayed), Some(message)) = (queue.delayed.as_deref_mut(), copy) {
                        delayed.committed(lane.position(position), &message, recorded);
                        touch(queue, &mut self.touched);
                    }
                } else if let Some(message) = copy {
                    // The time is the one that a later reader gets from the store.
                    let since = if recorded == UnixMillis(0) { now } else { recorded };
                    queue.committed(lane.position(position), message, since, &mut self.cache);
                    touch(queue, &mut self.touched);
                }
            }
        }
        self.sessions.applied(enqueue.session, enqueue.last_seq);
        self.answer_ready(now, directory, enqueue.session, outputs);
    }

    fn keep(&mut self, promises: Promises, outputs: &mut Vec<Output>) {
        for (session, seq) in promises.settled {
            self.sessions.settled(session, seq);
        }
        for (session, request, answer) in promises.answers {
            self.sessions.send(session, LeaderFrame::Reply { request, answer }, outputs);
        }
        outputs.extend(promises.removals.into_iter().map(Output::Removed));
    }
}
