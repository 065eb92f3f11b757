//! Handles the frames that a home node receives from the leader.

use warren_proto::session::{
    Delivery, HomeFrame, LeaderFrame, Location, SessionRequest, SessionResponse, StreamOffset,
    SubscribeOutcome,
};
use warren_types::request::ReturnReason;
use warren_types::{PositionRange, QueueId, RequestId, SubscriptionId};

use super::{Consumer, HomeOutput, HomeSession, Link, PendingRequest, memory_size};
use crate::lane::stored;

impl HomeSession {
    /// Handles a frame from the current stream.
    pub fn on_frame(&mut self, frame: LeaderFrame, outputs: &mut Vec<HomeOutput>) {
        match frame {
            LeaderFrame::Attached { epoch, last_seq, opened_at } => {
                self.on_attached(epoch, last_seq, opened_at, outputs)
            }
            LeaderFrame::Confirmed { up_to_seq, rejected } => {
                self.confirm(up_to_seq, &rejected, outputs);
                if let Some(up_to_seq) = rejected.last().copied() {
                    self.send(HomeFrame::Learned { up_to_seq }, outputs);
                }
            }
            LeaderFrame::Gone { seqs } => {
                for seq in seqs {
                    let at = seq.checked_sub(self.first_seq).and_then(|at| usize::try_from(at).ok());
                    if let Some(publish) = at.and_then(|at| self.unconfirmed.get_mut(at)) {
                        publish.gone = true;
                    }
                }
            }
            LeaderFrame::Settled { up_to_seq } => {
                self.holding.recorded(up_to_seq);
            }
            LeaderFrame::Pace { queue, pause_ms } => outputs.push(HomeOutput::Pace { queue, pause_ms }),
            LeaderFrame::Deliver { subscription, queue, deliveries, active_since, more: _, uncommitted } => {
                if let Some(uncommitted) = uncommitted {
                    self.holding.mark_early(queue, &deliveries, uncommitted);
                }
                self.on_deliver(subscription, queue, deliveries, active_since, outputs);
            }
            LeaderFrame::Located { queue, deliveries } => self.on_located(queue, &deliveries, outputs),
            LeaderFrame::Subscribed { subscription, outcome, next_offset, order, active_since } => {
                if let Some(Consumer { subscribe, .. }) = self.consumers.get_mut(&subscription) {
                    subscribe.order = Some(order);
                    subscribe.active = subscribe.active.max((active_since > 0).then_some(active_since));
                }
                if let (Some(consumer), Some(offset)) = (self.consumers.get_mut(&subscription), next_offset)
                    && consumer.subscribe.offset.is_some()
                {
                    consumer.subscribe.offset = Some(StreamOffset::Offset(offset));
                }
                self.on_subscribed(subscription, outcome, outputs);
            }
            LeaderFrame::Drained { subscription, limit } => {
                let consumer = self.consumers.get_mut(&subscription);
                if let Some(credit) = consumer.and_then(|consumer| consumer.subscribe.credit.as_mut()) {
                    credit.drain(limit);
                    outputs.push(HomeOutput::Drained { subscription, limit });
                }
            }
            LeaderFrame::Activity { subscription, is_active } => {
                outputs.push(HomeOutput::Activity { subscription, is_active });
            }
            LeaderFrame::Cancelled { subscription } => {
                self.credit.remove(&subscription);
                if self.consumers.remove(&subscription).is_some() {
                    outputs.push(HomeOutput::Cancelled { subscription });
                }
            }
            LeaderFrame::Reply { request, response } => self.on_reply(request, response, outputs),
            LeaderFrame::NotLeader => {
                self.disconnected();
                outputs.push(HomeOutput::NotLeader);
            }
        }
    }

    fn on_attached(&mut self, epoch: u64, last_seq: u64, opened_at: u64, outputs: &mut Vec<HomeOutput>) {
        if self.link != (Link::Attaching { epoch }) {
            return;
        }
        (self.link, self.opened_at) = (Link::Up, opened_at);
        self.confirm(last_seq, &[], outputs);
        self.flush(outputs);
        for (request, pending) in &self.requests {
            let (request, kind) = (*request, pending.kind.clone());
            outputs.push(HomeOutput::Send(HomeFrame::Request { request, kind }));
        }
    }

    fn confirm(&mut self, up_to_seq: u64, rejected: &[u64], outputs: &mut Vec<HomeOutput>) {
        let (mut confirmed, mut refused, mut queue_gone) = (Vec::new(), Vec::new(), Vec::new());
        while self.first_seq <= up_to_seq
            && let Some(publish) = self.unconfirmed.pop_front()
        {
            self.unconfirmed_bytes -= memory_size(&publish.publish);
            self.sent = self.sent.saturating_sub(1);
            if publish.abandoned {
                self.first_seq += 1;
                continue;
            }
            if publish.gone {
                queue_gone.push((publish.token, publish.publish));
            } else if rejected.binary_search(&self.first_seq).is_ok() {
                refused.push(publish.token);
            } else {
                confirmed.push(publish.token);
            }
            self.first_seq += 1;
        }
        if !confirmed.is_empty() {
            outputs.push(HomeOutput::Confirmed(confirmed));
        }
        if !refused.is_empty() {
            outputs.push(HomeOutput::Rejected(refused));
        }
        if !queue_gone.is_empty() {
            outputs.push(HomeOutput::QueueGone(queue_gone));
        }
    }

    fn on_deliver(
        &mut self,
        subscription: SubscriptionId,
        queue: QueueId,
        mut deliveries: Vec<Delivery>,
        active_since: u64,
        outputs: &mut Vec<HomeOutput>,
    ) {
        let Some(consumer) = self.consumers.get_mut(&subscription) else {
            // The consumer was cancelled while the deliveries were in flight, so no client receives them.
            self.holding.refuse(queue, deliveries.iter().map(|delivery| delivery.position));
            self.flush(outputs);
            return;
        };
        consumer.subscribe.active = consumer.subscribe.single_active.then_some(active_since);
        if let Some(credit) = &mut consumer.subscribe.credit {
            credit.used = credit.used.saturating_add(deliveries.len() as u64);
        }
        if let (Some(_), Some(last)) = (consumer.subscribe.offset, deliveries.last()) {
            // The next leader continues after the last delivery. Offsets count from 0, and
            // positions from 1.
            consumer.subscribe.offset = Some(StreamOffset::Offset(stored(last.position).0));
        }
        self.holding.hold(queue, deliveries.iter().map(|delivery| delivery.position), Some(subscription));
        if !self.void.is_empty() {
            for delivery in &mut deliveries {
                delivery.position = self.void.alias(queue, delivery.position);
            }
        }
        outputs.push(HomeOutput::Deliver { subscription, queue, deliveries });
    }

    fn on_located(&mut self, queue: QueueId, deliveries: &[Location], outputs: &mut Vec<HomeOutput>) {
        self.flush(outputs);
        let first_new = self.holding.unsettled().len();
        deliveries.iter().for_each(|location| self.holding.locate(queue, *location));
        self.holding.unsettled().iter().skip(first_new).for_each(|frame| self.send(frame.clone(), outputs));
        if deliveries.iter().any(|location| location.moved_to.is_some()) {
            self.send(HomeFrame::Relocated { queue }, outputs);
        }
    }

    fn on_subscribed(
        &mut self,
        subscription: SubscriptionId,
        outcome: SubscribeOutcome,
        outputs: &mut Vec<HomeOutput>,
    ) {
        let Some(consumer) = self.consumers.get_mut(&subscription) else { return };
        let reported = std::mem::replace(&mut consumer.reported, true);
        let accepted = match outcome {
            SubscribeOutcome::Subscribed => true,
            SubscribeOutcome::ExclusiveUse | SubscribeOutcome::NoQueue => false,
        };
        if !accepted {
            self.consumers.remove(&subscription);
            self.credit.remove(&subscription);
        }
        match (reported, accepted) {
            (false, _) => outputs.push(HomeOutput::Subscribed { subscription, outcome }),
            // The client has already received `consume-ok`, so the leader's rejection must be reported as a
            // cancellation.
            (true, false) => outputs.push(HomeOutput::Cancelled { subscription }),
            (true, true) => {}
        }
    }

    fn on_reply(&mut self, request: RequestId, mut response: SessionResponse, outputs: &mut Vec<HomeOutput>) {
        let Some(PendingRequest { kind, is_awaited }) = self.requests.remove(&request) else { return };
        if let (SessionRequest::Get { queue, .. }, SessionResponse::Got { delivery: Some(delivery), .. }) =
            (&kind, &mut response)
        {
            let (queue, position) = (*queue, delivery.position);
            if is_awaited {
                // A get without acknowledgement is held too, because its client may be gone before it is sent.
                self.holding.hold(queue, [position], None);
                delivery.position = self.void.alias(queue, position);
            } else {
                self.holding.return_deliveries(
                    queue,
                    &[PositionRange::one(position)],
                    ReturnReason::NeverDelivered,
                );
            }
        }
        if is_awaited {
            outputs.push(HomeOutput::Response { request, response });
        }
    }
}
