//! Handles the frames of attached sessions: publishes, settlements, returns and credit.

use warren_proto::session::{HomeFrame, LeaderFrame};
use warren_proto::shard::{EnqueuedMessage, PublishKey};
use warren_types::history::{Cause, RemovalReason};
use warren_types::request::Settlement;
use warren_types::{PositionRange, QueueId, SessionId, SessionPublish, UnixMillis};

use super::HostLeader;
use super::delivery_counter::DeliveryCounter;
use crate::held::SUPERSEDED_LANE;
use crate::lane::LaneId;
use crate::queue::ReturnMode;
use crate::session::leader::Blocker;
use crate::{DeathReason, Output, QueueDirectory, TakeoverBug};

impl HostLeader {
    pub(super) fn on_frame(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        session: SessionId,
        frame: HomeFrame,
        outputs: &mut Vec<Output>,
    ) {
        if self.phase.is_taking_over()
            && !matches!(
                frame,
                HomeFrame::Settle { .. } | HomeFrame::Return { .. } | HomeFrame::Modify { .. }
            )
            && let Some(session) = self.sessions.get_mut(&session)
        {
            session.is_resending = false;
        }
        if let HomeFrame::Settle { queue, .. }
        | HomeFrame::Return { queue, .. }
        | HomeFrame::Modify { queue, .. } = &frame
        {
            // A policy may just have set a dead-letter exchange or a history, or lifted the delivery limit.
            self.reconfigure(now, *queue, directory);
        }
        match frame {
            // `step` handles this frame.
            HomeFrame::Attach(_) => {}
            HomeFrame::Publish { first_seq, messages } => {
                self.on_publish(now, directory, session, first_seq, messages, outputs);
            }
            HomeFrame::Subscribe(subscribe) if self.awaits_counted_publishes(session, subscribe.queue) => {
                self.batcher.urge_publishes();
                self.sessions.block(session, Blocker::Subscription);
                if let Some(session) = self.sessions.get_mut(&session) {
                    session.waiting.push_front(HomeFrame::Subscribe(subscribe));
                }
            }
            HomeFrame::Subscribe(mut subscribe) => {
                // Only a consumer that reattaches keeps its place.
                subscribe.order = None;
                // Existing consumers get the ready messages first, even if the new one subscribes
                // in the same batch. Nor does it count as having waited for the messages that precede it.
                let queue = self.queues.get(&subscribe.queue).filter(|queue| queue.hosting.is_touched());
                if queue.is_some_and(|queue| !queue.consumers.is_empty() || queue.has_unexamined()) {
                    self.deliver(now, outputs);
                }
                self.subscribe(now, directory, session, &subscribe, &mut DeliveryCounter::Single, outputs);
            }
            HomeFrame::Unsubscribe { subscription } => {
                self.unsubscribe(now, directory, session, subscription);
            }
            HomeFrame::Settle { seq, queue, ranges, rejected, failed, deferrable } => {
                if !deferrable {
                    self.batcher.expedite();
                }
                let reason = if rejected { RemovalReason::Rejected } else { RemovalReason::Acked };
                self.on_settle(session, seq, queue, &ranges, reason, failed);
            }
            HomeFrame::Return { seq, queue, ranges, failed, delivered } => {
                let mode = ReturnMode {
                    delay_ms: None,
                    failed,
                    seen: delivered,
                    maybe_redelivered: self.may_have_been_redelivered(session),
                };
                self.on_return(session, seq, queue, &ranges, mode);
            }
            HomeFrame::Modify { seq, queue, ranges, modification } => {
                if self.sessions.get(&session).is_some_and(|of| seq > of.returned_before_attach)
                    && let Some(queue) = self.queues.get_mut(&LaneId::split(queue).0)
                {
                    queue.annotate((session, seq), &ranges, &modification.annotations);
                }
                let Settlement::Requeue { failed } = modification.outcome else {
                    let failed = modification.outcome == Settlement::Reject;
                    return self.on_settle(session, seq, queue, &ranges, RemovalReason::Rejected, failed);
                };
                let delay_ms =
                    modification.not_before.0.checked_sub(self.admission.wall_offset().to_wall(now).0);
                let maybe_redelivered = self.may_have_been_redelivered(session);
                self.on_return(
                    session,
                    seq,
                    queue,
                    &ranges,
                    ReturnMode { failed, seen: true, delay_ms, maybe_redelivered },
                );
            }
            HomeFrame::Credit { subscription, messages, bytes } => {
                self.update_consumer(session, subscription, |consumer| {
                    consumer.in_flight_messages = consumer.in_flight_messages.saturating_sub(messages);
                    consumer.in_flight_bytes = consumer.in_flight_bytes.saturating_sub(bytes);
                });
            }
            HomeFrame::SetPrefetch { subscription, prefetch } => {
                if let Some(subscribe) = self.phase.postponed_mut((session, subscription)) {
                    subscribe.prefetch = prefetch;
                }
                self.update_consumer(session, subscription, |consumer| consumer.prefetch = prefetch);
            }
            HomeFrame::Grant { subscription, grant } => {
                if let Some(subscribe) = self.phase.postponed_mut((session, subscription)) {
                    subscribe.credit.iter_mut().for_each(|credit| credit.grant = grant);
                }
                self.update_consumers(session, subscription, |consumers, key| consumers.grant(key, grant));
            }
            HomeFrame::Learned { up_to_seq } => {
                if let Some(session) = self.sessions.get_mut(&session) {
                    session.learned(up_to_seq);
                }
            }
            HomeFrame::Request { request, kind } => {
                self.on_request(now, directory, session, request, kind, outputs);
            }
            HomeFrame::Relocated { queue } => {
                if let Some(queue) = self.queues.get_mut(&queue) {
                    queue.on_relocated(session);
                    self.worklist.touch(queue);
                }
            }
        }
    }

    /// Returns whether a new consumer must wait for publishes that a declaration has counted. It would otherwise
    /// receive them as they commit, regardless of their priorities, and miss them if it is cancelled at once.
    fn awaits_counted_publishes(&mut self, session: SessionId, queue: QueueId) -> bool {
        let Some(session) = self.sessions.get_mut(&session) else { return false };
        // Later declarations do not extend the wait.
        let counted = session.subscribes_after.take().unwrap_or_else(|| self.proposals.counted());
        let must_wait = !self.proposals.has_applied(counted)
            && self.queues.get(&queue).is_some_and(|queue| queue.inventory.admitted() > 0);
        session.subscribes_after = must_wait.then_some(counted);
        must_wait
    }

    fn on_publish(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: SessionId,
        first_seq: u64,
        messages: Vec<SessionPublish>,
        outputs: &mut Vec<Output>,
    ) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let before = session.admitted_seq;
        let resends = if session.has_resends() { session.resends.clone() } else { Vec::new() };
        let Some(repeated) = session.admit(first_seq, messages.len() as u64) else {
            if let Some(key) = self.detach(id, now) {
                outputs.push(Output::Send(key, LeaderFrame::NotLeader));
            }
            return;
        };
        let skip = usize::try_from(repeated).unwrap_or(usize::MAX);
        let mut rest = (first_seq..).zip(messages).skip(skip);
        while let Some((seq, mut publish)) = rest.next() {
            let sent_to =
                resends.iter().find(|resend| seq <= resend.up_to_seq).map(|resend| resend.opened_at);
            // Only the first leader that receives a publish may deliver it early.
            publish.awaits_commit |= sent_to.is_some();
            let Some(extras) = self.admit(now, directory, id, seq, &mut publish, outputs) else {
                let messages = std::iter::once(publish).chain(rest.map(|(_, publish)| publish)).collect();
                if let Some(session) = self.sessions.get_mut(&id) {
                    let first = seq == first_seq.saturating_add(repeated);
                    session.admitted_seq = if first { before } else { Some(seq.saturating_sub(1)) };
                    session.waiting.push_front(HomeFrame::Publish { first_seq: seq, messages });
                    self.sessions.block(id, Blocker::Publish);
                }
                return;
            };
            let SessionPublish { queues, message, .. } = publish;
            if let Some(sent_to) = sent_to.filter(|_| !self.config.has_bug(TakeoverBug::ForgetResends)) {
                self.resends.on_resent(PublishKey { session: id, seq }, sent_to, &queues, &message);
            }
            // A publish without destination queues needs no storage. Only its sequence number is recorded,
            // not its body.
            let message = if queues.is_empty() { warren_types::Message::default() } else { message };
            self.batcher.publish(id, EnqueuedMessage { seq, queues, message }, extras);
        }
    }

    /// Resumes sessions that were blocked on a publish, if the catalogue has changed or a queue has loaded its keys.
    /// Their later frames were queued behind that publish.
    pub(super) fn resume_waiting_if_due(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        outputs: &mut Vec<Output>,
    ) {
        if !self.sessions.is_blocked(Blocker::Publish)
            || !(self.admission.take_retry() || self.catalogue.revision() != Some(directory.revision()))
        {
            return;
        }
        self.refresh(now, directory);
        self.resume_waiting(now, directory, Blocker::Publish, outputs);
    }

    /// Handles the frames of the sessions that `blocker` has stopped, until they are blocked again.
    pub(super) fn resume_waiting(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        blocker: Blocker,
        outputs: &mut Vec<Output>,
    ) {
        for id in self.sessions.unblock(blocker) {
            while let Some(session) = self.sessions.get_mut(&id)
                && let Some(frame) = session.waiting.pop_front()
            {
                let left = session.waiting.len();
                self.on_frame(now, directory, id, frame, outputs);
                let left_now = self.sessions.get(&id).map_or(0, |session| session.waiting.len());
                if left_now > left {
                    break;
                }
            }
        }
    }

    /// Returns whether the session has frames that are waiting behind a publish or a subscription.
    pub(super) fn has_waiting_frames(&self, session: SessionId) -> bool {
        self.sessions.get(&session).is_some_and(|session| !session.waiting.is_empty())
    }

    pub(super) fn defer_frame(&mut self, session: SessionId, frame: HomeFrame) {
        if let Some(session) = self.sessions.get_mut(&session) {
            session.waiting.push_back(frame);
        }
    }

    fn on_settle(
        &mut self,
        session: SessionId,
        seq: u64,
        id: QueueId,
        ranges: &[PositionRange],
        reason: RemovalReason,
        failed: bool,
    ) {
        if let Some(queue) = self.queues.get_mut(&id).filter(|queue| queue.schedule.is_stream()) {
            queue.stream_settle(session, ranges, reason == RemovalReason::Acked);
            self.worklist.touch(queue);
        } else if let Some(queue) = self.queues.get_mut(&id) {
            let settled = queue.settle(session, ranges, reason == RemovalReason::Acked);
            self.worklist.touch(queue);
            if queue.holds_back_group(&settled) {
                self.batcher.urge();
            } else if queue.schedule.is_grouped() {
                // The group's next message may be in a pending record.
                self.batcher.expedite();
            }
            if cfg!(debug_assertions) && self.config.release_groups_early && reason == RemovalReason::Acked {
                settled.iter().for_each(|range| queue.report_settled(*range));
            }
            if reason == RemovalReason::Rejected
                && (queue.has_dead_letter_exchange() || queue.schedule.is_grouped())
            {
                queue.redeliveries.removals_mut().keep_settled();
                for position in settled.iter().flat_map(|range| range.iter()) {
                    queue.discard_unread(position, 0, DeathReason::Rejected);
                    if failed {
                        queue.inventory.dead_letters_mut().count_failed_rejection(position);
                    }
                }
            } else {
                if reason == RemovalReason::Rejected {
                    let messages = settled.iter().map(|range| range.count()).sum();
                    self.metrics.count_deaths(&queue.settings, DeathReason::Rejected, messages);
                }
                self.batcher.remove(queue, &Cause::new(reason), settled);
            }
        }
        self.batcher.defer_settled(session, seq);
    }

    /// Whether the session may have returned the same messages to an earlier leader, which may have delivered
    /// them to a client whose home node has not attached yet.
    fn may_have_been_redelivered(&self, session: SessionId) -> bool {
        self.phase.is_taking_over() && self.sessions.get(&session).is_some_and(|session| session.is_resending)
    }

    fn on_return(
        &mut self,
        session: SessionId,
        seq: u64,
        id: QueueId,
        ranges: &[PositionRange],
        mut mode: ReturnMode,
    ) {
        let Some(of) = self.sessions.get_mut(&session) else { return };
        // This leader has counted a return that it got on an earlier stream.
        let is_new = seq > of.returned_before_attach;
        mode.failed &= is_new;
        of.returned_seq = of.returned_seq.max(seq);
        let (id, lane) = LaneId::split(id);
        if let Some(queue) = self.queues.get_mut(&id).filter(|queue| queue.schedule.is_stream()) {
            // Nothing is requeued to a stream, because its messages stay for all readers.
            queue.stream_settle(session, ranges, false);
            self.worklist.touch(queue);
        } else if let Some(queue) = self.queues.get_mut(&id) {
            self.worklist.touch(queue);
            let is_stored = queue.stores_return(mode);
            if lane == SUPERSEDED_LANE {
                if is_stored && is_new {
                    queue.count_superseded((session, seq), ranges, mode.failed);
                }
            } else if is_stored {
                if is_new {
                    queue.count_superseded(
                        (session, seq),
                        &queue.held_by_others(session, ranges),
                        mode.failed,
                    );
                }
                queue.return_and_store((session, seq), ranges, mode);
            } else {
                let given = queue.return_deliveries(session, ranges, mode);
                if mode.failed {
                    self.batcher.return_deliveries(id, given);
                }
            }
        }
        self.batcher.defer_settled(session, seq);
    }
}
