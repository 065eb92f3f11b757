//! Passes the inputs of connections to the `HomeSession`, and its outputs to connections and the leader.

use warren_message::with_header;
use warren_proto::session::{Delivery, SessionRequest, SessionResponse, SubscribeOutcome};
use warren_queue::{HomeOutput, stream_offset};
use warren_types::link::LinkEvent;
use warren_types::request::ReturnReason;
use warren_types::{AMQPValue, Position, PositionRange, QueueId, RequestId};

use super::arrivals::Undelivered;
use super::handle::SessionInput;
use super::{Consumer, SessionTask};
use crate::connections::registry::ClientEvent;

impl SessionTask {
    pub(super) fn on_input(&mut self, input: SessionInput) {
        match input {
            SessionInput::Publish { batch, turn, .. } => {
                for (token, publish) in batch {
                    self.home.publish(token, publish);
                }
                self.turns.extend(turn.map(|turn| (self.home.unconfirmed_sequences().end, turn)));
            }
            SessionInput::Subscribe { subscribe, mailbox, outcome } => {
                let consumer = Consumer { subscribe: subscribe.clone(), mailbox };
                self.consumers.insert(subscribe.subscription, consumer);
                self.subscribing.insert(subscribe.subscription, outcome);
                self.home.subscribe(subscribe, &mut self.outputs);
            }
            SessionInput::Unsubscribe(subscription) => {
                self.consumers.remove(&subscription);
                self.subscribing.remove(&subscription);
                self.home.unsubscribe(subscription, &mut self.outputs);
            }
            SessionInput::SetPrefetch { subscription, prefetch } => {
                if let Some(consumer) = self.consumers.get_mut(&subscription) {
                    consumer.subscribe.prefetch = prefetch;
                }
                self.home.set_prefetch(subscription, prefetch, &mut self.outputs);
            }
            SessionInput::Grant(subscription, grant) => {
                self.home.grant(subscription, grant, &mut self.outputs)
            }
            SessionInput::QueryAvailable(subscription) => self.query_available(subscription),
            SessionInput::Modify { queue, mut positions, modification } => {
                positions.sort_unstable();
                self.home.modify(queue, PositionRange::collect(positions), *modification, &mut self.outputs);
            }
            SessionInput::Settle { queue, positions, rejected } => {
                self.home.settle(queue, positions, rejected);
            }
            SessionInput::Discard { queue, positions } => self.home.discard(queue, positions),
            SessionInput::Return { queue, positions, reason } => {
                self.home.return_deliveries(queue, &PositionRange::collect(positions), reason);
                // Flush immediately, so that later publishes see the requeued messages when a queue length
                // limit is enforced.
                self.home.flush(&mut self.outputs);
            }
            SessionInput::Recorded(waiting) => {
                self.home.expedite();
                self.settlement_waiters.push((None, waiting));
            }
            SessionInput::RecordedLater(waiting) => self.settlement_waiters.push((None, waiting)),
            SessionInput::PublishBarrier(waiting) => {
                self.barriers.push_back((self.home.unconfirmed_sequences().end, waiting));
            }
            SessionInput::Credit { subscription, messages, bytes } => {
                self.home.credit(subscription, messages, bytes);
            }
            SessionInput::Request { ask, answer } => {
                self.next_request += 1;
                let request = RequestId(self.next_request);
                let gets_from =
                    if let SessionRequest::Get { queue, .. } = &ask { Some(*queue) } else { None };
                self.requests.insert(request, (gets_from, answer));
                self.home.send_request(request, ask, &mut self.outputs);
            }
        }
    }

    pub(super) fn process_outputs(&mut self) {
        // Deliveries that their connection does not accept are requeued, which produces further outputs.
        loop {
            let mut undelivered: Vec<(QueueId, Vec<Position>)> = Vec::new();
            for output in std::mem::take(&mut self.outputs) {
                if !matches!(output, HomeOutput::Send(_) | HomeOutput::Deliver { .. }) {
                    // Clients rely on receiving the leader's earlier deliveries first.
                    let refused = self.arrivals.flush_all();
                    self.end_consumers(refused, &mut undelivered);
                }
                self.on_output(output, &mut undelivered);
            }
            let refused = self.arrivals.flush();
            self.end_consumers(refused, &mut undelivered);
            if !undelivered.is_empty() {
                for (queue, positions) in undelivered {
                    self.home.return_deliveries(
                        queue,
                        &PositionRange::collect(positions),
                        ReturnReason::NeverDelivered,
                    );
                }
                self.home.flush(&mut self.outputs);
            }
            if self.outputs.is_empty() {
                break;
            }
        }
    }

    /// Ends consumers whose connections ended before they could unsubscribe.
    fn end_consumers(&mut self, refused: Vec<Undelivered>, undelivered: &mut Vec<(QueueId, Vec<Position>)>) {
        for (subscription, queue, positions) in refused {
            undelivered.push((queue, positions));
            if self.consumers.remove(&subscription).is_some() {
                self.home.unsubscribe(subscription, &mut self.outputs);
            }
        }
    }

    fn on_output(&mut self, output: HomeOutput, undelivered: &mut Vec<(QueueId, Vec<Position>)>) {
        match output {
            HomeOutput::Send(frame) => self.outbox.push_back(frame),
            HomeOutput::Confirmed(tokens) => self.sessions.clients.settle_publishes(&tokens, false),
            HomeOutput::Rejected(tokens) => self.sessions.clients.settle_publishes(&tokens, true),
            HomeOutput::QueueGone(publishes) => self.sessions.clients.return_orphaned_publishes(publishes),
            HomeOutput::Pace { queue, pause_ms } => {
                if self.paced.record(self.sessions.hosts.paces(), queue, pause_ms) {
                    self.sessions.clients.retry_blocked();
                }
            }
            HomeOutput::Deliver { subscription, queue, mut deliveries } => {
                let Some(consumer) = self.consumers.get(&subscription) else {
                    let positions = deliveries.iter().map(|delivery| delivery.position).collect();
                    undelivered.push((queue, positions));
                    self.home.unsubscribe(subscription, &mut self.outputs);
                    return;
                };
                if consumer.subscribe.offset.is_some() {
                    deliveries.iter_mut().for_each(add_offset);
                }
                let event = ClientEvent::Deliver { subscription, host: self.host, queue, deliveries };
                self.arrivals.add(&consumer.mailbox, event);
            }
            HomeOutput::Subscribed { subscription, outcome } => {
                if outcome != SubscribeOutcome::Subscribed {
                    self.consumers.remove(&subscription);
                }
                if let Some(waiting) = self.subscribing.remove(&subscription) {
                    // If the connection has closed in the meantime, it unsubscribes the consumer itself.
                    let _gone = waiting.send(outcome);
                }
            }
            HomeOutput::Drained { subscription, limit } => {
                if let Some(consumer) = self.consumers.get(&subscription) {
                    let _gone = consumer.mailbox.push(ClientEvent::CreditDrained { subscription, limit });
                }
            }
            HomeOutput::Activity { subscription, is_active } => {
                self.report_to(subscription, LinkEvent::Active(subscription, is_active));
            }
            HomeOutput::Cancelled { subscription } => {
                if let Some(consumer) = self.consumers.remove(&subscription) {
                    let _gone = consumer.mailbox.push(ClientEvent::Cancelled(subscription));
                }
            }
            // `NotLeader` is handled where frames are received.
            HomeOutput::NotLeader => {}
            HomeOutput::Response { request, response: answer } => {
                if let Some(subscription) = self.queries.remove(&request) {
                    return self.report_available(subscription, &answer);
                }
                let Some((gets_from, waiting)) = self.requests.remove(&request) else { return };
                if let Err(SessionResponse::Got { delivery: Some(delivery), .. }) = waiting.send(answer)
                    && let Some(queue) = gets_from
                {
                    undelivered.push((queue, vec![delivery.position]));
                }
            }
        }
    }
}

/// Adds the `x-stream-offset` header to a delivery from a stream.
fn add_offset(delivery: &mut Delivery) {
    let offset = i64::try_from(stream_offset(delivery.position)).unwrap_or(i64::MAX);
    let properties = &delivery.message.properties;
    delivery.message.properties =
        with_header(properties, "x-stream-offset", Some(&AMQPValue::LongLongInt(offset)));
}
