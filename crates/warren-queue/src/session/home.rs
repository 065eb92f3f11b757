//! The home node's end of its session with one host.
//!
//! It sits between `warren-broker`'s router and the host's leader, on whichever node that is. The session
//! keeps publishes until the leader confirms them, and resends them to the next leader. It knows queues only
//! by id, and channels only by the token of a publish.

mod receive;

use std::collections::{BTreeMap, VecDeque};

use warren_proto::session::{
    Attach, ConsumerCredit, Delivery, HomeFrame, Resend, SessionRequest, SessionResponse, Subscribe,
    SubscribeOutcome,
};
use warren_types::link::Modification;
use warren_types::request::{Grant, ReturnReason, Settlement};
use warren_types::{
    Generation, Position, PositionRange, PublishToken, QueueId, RequestId, SessionPublish, SubscriptionId,
};

use super::holding::DeliveryTracker;
use super::void::VoidDeliveries;
use crate::HomeConfig;

/// The outputs of a [`HomeSession`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HomeOutput {
    /// Send the frame on the attached stream.
    Send(HomeFrame),
    /// The host has stored these publishes. This includes publishes with `number` 0, whose channel is not in
    /// confirm mode but may still count them.
    Confirmed(Vec<PublishToken>),
    /// A queue's policy refused these publishes.
    Rejected(Vec<PublishToken>),
    /// These publishes were not stored, because their queues were deleted first. New queues with
    /// the same names may exist by now.
    QueueGone(Vec<(PublishToken, SessionPublish)>),
    /// Throttle the queue's publishers by pausing each of their connections after every read. The throttling
    /// ends when the stream closes.
    Pace {
        /// The queue.
        queue: QueueId,
        /// The pause in milliseconds; 0 ends the throttling.
        pause_ms: u32,
    },
    /// Deliver messages to a consumer. The session counts them as held until they are settled or returned.
    Deliver {
        /// The consumer.
        subscription: SubscriptionId,
        /// The queue.
        queue: QueueId,
        /// The messages, in order.
        deliveries: Vec<Delivery>,
    },
    /// A consumer's drain is complete, and its credit is used up.
    Drained {
        /// The consumer.
        subscription: SubscriptionId,
        /// The limit of the grant that was drained.
        limit: u64,
    },
    /// A consumer that uses credit is, or is not, its queue's single active consumer.
    Activity {
        /// The consumer.
        subscription: SubscriptionId,
        /// Whether it is active.
        is_active: bool,
    },
    /// The response to a subscription. The consumer is removed unless the outcome is `Subscribed`.
    Subscribed {
        /// The consumer.
        subscription: SubscriptionId,
        /// The leader's decision.
        outcome: SubscribeOutcome,
    },
    /// A consumer was cancelled, because its queue was deleted or a new leader refused it.
    Cancelled {
        /// The consumer.
        subscription: SubscriptionId,
    },
    /// The response to a request.
    Response {
        /// The request id.
        request: RequestId,
        /// The response.
        response: SessionResponse,
    },
    /// The peer is not the host's leader. Close the stream, find the leader and attach to it.
    NotLeader,
}

/// An id that no queue has: the catalogue assigns ids from 1.
const NO_QUEUE: QueueId = QueueId(0);

/// The memory overhead of an unconfirmed publish, in bytes.
const PUBLISH_OVERHEAD: usize = 256;

/// The amount of accumulated credit that is sent without delay. It is a quarter of the smallest delivery
/// window that a leader gives a consumer.
const CREDIT_MESSAGES: u32 = 16;
const CREDIT_BYTES: u64 = 16 << 10;

fn reaches_credit_threshold(messages: u32, bytes: u64) -> bool {
    messages >= CREDIT_MESSAGES || bytes >= CREDIT_BYTES
}

fn memory_size(publish: &SessionPublish) -> usize {
    publish.message.size() + PUBLISH_OVERHEAD + publish.queues.len() * size_of::<QueueId>()
}

#[derive(Debug)]
struct Consumer {
    subscribe: Subscribe,
    /// Whether the subscription's outcome has been reported to the channel.
    reported: bool,
}

#[derive(Debug)]
struct Publish {
    token: PublishToken,
    publish: SessionPublish,
    /// Whether the publish was already rejected. If so, the entry remains only to keep sequence numbers
    /// contiguous.
    abandoned: bool,
    /// Whether all of the publish's queues were deleted.
    gone: bool,
}

#[derive(Debug)]
struct PendingRequest {
    kind: SessionRequest,
    /// Whether a channel is still waiting for the response.
    is_awaited: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    Down,
    /// `Attach` has been sent. Settlements and consumers may follow immediately; publishes and requests wait
    /// until the leader reports what it has applied.
    Attaching {
        epoch: u64,
    },
    Up,
}

/// A home node's end of its session with one host.
///
/// Call [`flush`](Self::flush) at the end of each batch of calls, so that publishes, settlements and credit
/// are sent together.
#[derive(Debug)]
pub struct HomeSession {
    config: HomeConfig,
    link: Link,
    /// The unconfirmed publishes in order. The first one has the sequence number `first_seq`.
    unconfirmed: VecDeque<Publish>,
    unconfirmed_bytes: usize,
    first_seq: u64,
    /// The number of `unconfirmed` publishes sent since the session last attached.
    sent: usize,
    /// The `opened_at` of the leader that they were sent to.
    opened_at: u64,
    /// The publishes that were sent on earlier streams. Some may have been confirmed since.
    resends: Vec<Resend>,
    consumers: BTreeMap<SubscriptionId, Consumer>,
    holding: DeliveryTracker,
    /// The generation of the shard that `holding` refers to.
    generation: Generation,
    /// The last publish that an earlier generation has confirmed.
    recovered_seq: u64,
    void: VoidDeliveries,
    /// Whether the next flush sends settlements before publishes. A client that acks a message and then
    /// publishes its deduplication key again expects the ack to have released the key.
    settles_first: bool,
    /// Credit for consumers that has not been sent to the leader yet.
    credit: BTreeMap<SubscriptionId, (u32, u64)>,
    requests: BTreeMap<RequestId, PendingRequest>,
}

impl HomeSession {
    /// Creates a session that is not attached yet.
    #[must_use]
    pub fn new(config: HomeConfig) -> Self {
        Self {
            config,
            link: Link::Down,
            unconfirmed: VecDeque::new(),
            unconfirmed_bytes: 0,
            first_seq: 1,
            sent: 0,
            opened_at: 0,
            resends: Vec::new(),
            consumers: BTreeMap::new(),
            holding: DeliveryTracker::new(),
            generation: Generation::default(),
            recovered_seq: 0,
            void: VoidDeliveries::default(),
            settles_first: false,
            credit: BTreeMap::new(),
            requests: BTreeMap::new(),
        }
    }

    /// Records the shard's generation, before [`connected`](Self::connected). After a recovery, the deliveries that
    /// clients hold are void: their claims, settlements and returns affect no message. Stream consumers are cancelled,
    /// because new messages get the offsets of lost ones, which these consumers would skip.
    pub fn set_generation(&mut self, generation: Generation, outputs: &mut Vec<HomeOutput>) {
        if generation > self.generation {
            (self.generation, self.recovered_seq) = (generation, self.first_seq - 1);
            self.holding.void_all(&mut self.void);
            let readers = self
                .consumers
                .extract_if(.., |_, consumer| consumer.reported && consumer.subscribe.offset.is_some());
            outputs.extend(readers.map(|(subscription, _)| HomeOutput::Cancelled { subscription }));
        }
    }

    /// Attaches the session over a newly opened stream to the host's presumed leader. `epoch` must be higher
    /// than any used before.
    pub fn connected(&mut self, epoch: u64, outputs: &mut Vec<HomeOutput>) {
        self.holding.collect();
        let early = self.holding.early_claims();
        self.holding.remove_superseded();
        self.link = Link::Attaching { epoch };
        self.prepare_resends();
        self.credit.clear();
        outputs.push(HomeOutput::Send(HomeFrame::Attach(Attach {
            session: self.config.session,
            epoch,
            node: self.config.node,
            incarnation: self.config.incarnation,
            subscriptions: self.consumers.values().map(|consumer| consumer.subscribe.clone()).collect(),
            held: self.holding.claims(),
            resends: self.resends.clone(),
            early,
            generation: self.generation,
            recovered_seq: self.recovered_seq,
        })));
        // Settlements are resent after the claims, so that the leader finds their deliveries.
        // Duplicates are harmless.
        outputs.extend(self.holding.frames_to_resend().map(HomeOutput::Send));
    }

    /// Records that the stream has closed. No frame from that stream may be passed in afterwards.
    pub fn disconnected(&mut self) {
        self.link = Link::Down;
        self.requests.retain(|_, pending| pending.is_awaited);
        self.prepare_resends();
        self.credit.clear();
    }

    /// Notes which leader has received the unconfirmed publishes that were sent for the first time.
    fn prepare_resends(&mut self) {
        let end = self.first_seq + std::mem::take(&mut self.sent) as u64;
        self.resends.retain(|resend| resend.up_to_seq >= self.first_seq);
        if end > self.resends.last().map_or(self.first_seq, |last| last.up_to_seq + 1) {
            self.resends.push(Resend { up_to_seq: end - 1, opened_at: self.opened_at });
        }
    }

    /// Whether a leader has accepted the attachment.
    #[must_use]
    pub fn is_attached(&self) -> bool {
        self.link == Link::Up
    }

    /// Returns the total size of the unconfirmed publishes, in bytes. The broker uses it to apply
    /// backpressure.
    #[must_use]
    pub fn unconfirmed_bytes(&self) -> usize {
        self.unconfirmed_bytes
    }

    /// The number of unconfirmed publishes.
    #[must_use]
    pub fn unconfirmed_count(&self) -> usize {
        self.unconfirmed.len()
    }

    /// Returns the sequence numbers of the publishes that the host has not confirmed yet.
    #[must_use]
    pub fn unconfirmed_sequences(&self) -> std::ops::Range<u64> {
        self.first_seq..self.first_seq + self.unconfirmed.len() as u64
    }

    /// Returns the number of settlement and return frames that the leader has not confirmed yet.
    #[must_use]
    pub fn unsettled_count(&self) -> usize {
        self.holding.unsettled().len()
    }

    /// Returns the sequence number of the first unrecorded settlement or return, and the next sequence number
    /// to assign. Settlements and returns that have not been flushed are not included.
    #[must_use]
    pub fn settle_seq_range(&self) -> (u64, u64) {
        self.holding.seq_range()
    }

    /// The number of unsettled deliveries.
    #[must_use]
    pub fn held_count(&self) -> usize {
        self.holding.len()
    }

    /// Returns whether the session can be dropped, because it has no publishes, consumers, deliveries,
    /// settlements or requests.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.unconfirmed.is_empty()
            && self.consumers.is_empty()
            && self.holding.is_empty()
            && self.requests.is_empty()
    }

    /// Queues a publish for the next flush, and keeps it until it is confirmed.
    pub fn publish(&mut self, token: PublishToken, publish: SessionPublish) {
        self.settles_first |= self.holding.is_settling(&publish.queues);
        self.unconfirmed_bytes += memory_size(&publish);
        self.unconfirmed.push_back(Publish { token, publish, abandoned: false, gone: false });
    }

    /// Rejects the unconfirmed publishes to queues that have left this host while it is unreachable. `gone`
    /// identifies those queues. Does nothing while the session is attached, because the leader confirms or
    /// rejects the publishes itself.
    pub fn abandon(&mut self, gone: impl Fn(QueueId) -> bool, outputs: &mut Vec<HomeOutput>) {
        if self.link == Link::Up {
            return;
        }
        let mut refused = Vec::new();
        for publish in self.unconfirmed.iter_mut().filter(|publish| !publish.abandoned) {
            if publish.publish.queues.iter().any(|queue| gone(*queue)) {
                self.unconfirmed_bytes -= memory_size(&publish.publish);
                // Sequence numbers must have no gaps, so if the node comes back, it receives this
                // publish without a queue.
                publish.publish = SessionPublish { queues: vec![NO_QUEUE], ..SessionPublish::default() };
                self.unconfirmed_bytes += memory_size(&publish.publish);
                publish.abandoned = true;
                refused.push(publish.token);
            }
        }
        if !refused.is_empty() {
            outputs.push(HomeOutput::Rejected(refused));
        }
    }

    /// Starts a consumer. [`HomeOutput::Subscribed`] reports the outcome.
    pub fn subscribe(&mut self, subscribe: Subscribe, outputs: &mut Vec<HomeOutput>) {
        self.send(HomeFrame::Subscribe(subscribe.clone()), outputs);
        self.consumers.insert(subscribe.subscription, Consumer { subscribe, reported: false });
    }

    /// Cancels a consumer. Its unsettled deliveries stay held.
    pub fn unsubscribe(&mut self, subscription: SubscriptionId, outputs: &mut Vec<HomeOutput>) {
        self.credit.remove(&subscription);
        if self.consumers.remove(&subscription).is_some() {
            self.send(HomeFrame::Unsubscribe { subscription }, outputs);
        }
    }

    /// Settles deliveries as acknowledged or, if `rejected` is set, as rejected without requeue.
    pub fn settle(&mut self, queue: QueueId, positions: impl IntoIterator<Item = Position>, rejected: bool) {
        let positions = positions.into_iter().map(|position| self.void.resolve(queue, position));
        self.holding.settle(queue, positions, if rejected { Settlement::Reject } else { Settlement::Ack });
    }

    /// Rejects deliveries without counting them as failed.
    pub fn discard(&mut self, queue: QueueId, positions: impl IntoIterator<Item = Position>) {
        let positions = positions.into_iter().map(|position| self.void.resolve(queue, position));
        self.holding.settle(queue, positions, Settlement::Discard);
    }

    /// Asks the leader to record the pending settlements and returns without delay, because a client is
    /// waiting.
    pub fn expedite(&mut self) {
        self.holding.expedite();
    }

    /// Requeues deliveries at their original positions.
    pub fn return_deliveries(&mut self, queue: QueueId, ranges: &[PositionRange], reason: ReturnReason) {
        self.holding.return_deliveries(queue, &self.void.resolve_ranges(queue, ranges), reason);
    }

    /// Requeues or rejects deliveries, with changes to the messages.
    pub fn modify(
        &mut self,
        queue: QueueId,
        ranges: Vec<PositionRange>,
        modification: Modification,
        outputs: &mut Vec<HomeOutput>,
    ) {
        self.flush(outputs);
        self.holding.modify(queue, self.void.resolve_ranges(queue, &ranges).into_owned(), modification);
        if let Some(frame) = self.holding.unsettled().back() {
            self.send(frame.clone(), outputs);
        }
    }

    /// Returns the token and the destination queues of an unconfirmed publish.
    #[must_use]
    pub fn unconfirmed_publish(&self, seq: u64) -> Option<(PublishToken, &[QueueId])> {
        let publish = self.unconfirmed.get(usize::try_from(seq.checked_sub(self.first_seq)?).ok()?)?;
        (!publish.abandoned).then_some((publish.token, &publish.publish.queues))
    }

    /// Records that deliveries were written to the consumer's socket, which frees credit.
    pub fn credit(&mut self, subscription: SubscriptionId, messages: u32, bytes: u64) {
        if self.consumers.contains_key(&subscription) {
            let credit = self.credit.entry(subscription).or_default();
            credit.0 = credit.0.saturating_add(messages);
            credit.1 = credit.1.saturating_add(bytes);
        }
    }

    /// Changes a consumer's prefetch limit; 0 means no limit.
    pub fn set_prefetch(
        &mut self,
        subscription: SubscriptionId,
        prefetch: u32,
        outputs: &mut Vec<HomeOutput>,
    ) {
        if let Some(consumer) = self.consumers.get_mut(&subscription) {
            consumer.subscribe.prefetch = prefetch;
            self.send(HomeFrame::SetPrefetch { subscription, prefetch }, outputs);
        }
    }

    /// Sets the credit of a consumer that uses credit. [`HomeOutput::Drained`] reports the end of a drain, also if
    /// the leader changes in between.
    pub fn grant(&mut self, subscription: SubscriptionId, grant: Grant, outputs: &mut Vec<HomeOutput>) {
        let consumer = self.consumers.get_mut(&subscription);
        if let Some(credit) = consumer.and_then(|consumer| consumer.subscribe.credit.as_mut()) {
            credit.grant = grant;
            // Messages that the client has returned come before those that the grant releases.
            self.flush(outputs);
            self.send(HomeFrame::Grant { subscription, grant }, outputs);
        }
    }

    /// Returns a consumer's current credit, if it uses credit.
    #[must_use]
    pub fn consumer_credit(&self, subscription: SubscriptionId) -> Option<ConsumerCredit> {
        self.consumers.get(&subscription)?.subscribe.credit
    }

    /// Sends a request, and resends it to each new leader until a response arrives.
    pub fn send_request(&mut self, request: RequestId, kind: SessionRequest, outputs: &mut Vec<HomeOutput>) {
        // Publishes and settlements that precede the request are sent first.
        self.flush(outputs);
        if self.link == Link::Up {
            outputs.push(HomeOutput::Send(HomeFrame::Request { request, kind: kind.clone() }));
        }
        self.requests.insert(request, PendingRequest { kind, is_awaited: true });
    }

    /// Drops a request whose response is no longer needed. A message in the response is requeued.
    pub fn forget(&mut self, request: RequestId) {
        if self.link == Link::Up {
            if let Some(pending) = self.requests.get_mut(&request) {
                pending.is_awaited = false;
            }
        } else {
            // The request was not sent on this attachment. A message that an earlier leader sent in response
            // is not claimed, so it is requeued.
            self.requests.remove(&request);
        }
    }

    /// Sends all pending frames. A small amount of credit is held back until it can be sent with other
    /// frames; see [`has_credit`](Self::has_credit).
    pub fn flush(&mut self, outputs: &mut Vec<HomeOutput>) {
        let first_new = self.holding.unsettled().len();
        self.holding.collect();
        let settles_first = std::mem::take(&mut self.settles_first);
        if self.link == Link::Down {
            return;
        }
        if self.link == Link::Up && !settles_first {
            self.send_publishes(outputs);
        }
        outputs.extend(self.holding.unsettled().iter().skip(first_new).cloned().map(HomeOutput::Send));
        if self.link == Link::Up && settles_first {
            self.send_publishes(outputs);
        }
        let sends = outputs.iter().any(|output| matches!(output, HomeOutput::Send(_)));
        if sends || self.credit.values().any(|(messages, bytes)| reaches_credit_threshold(*messages, *bytes))
        {
            self.send_credit(outputs);
        }
    }

    /// Returns whether credit is waiting to be sent with other frames. If no frame is sent within a few
    /// milliseconds, call [`send_credit`](Self::send_credit).
    #[must_use]
    pub fn has_credit(&self) -> bool {
        self.link != Link::Down && !self.credit.is_empty()
    }

    /// Sends the consumers' accumulated credit to the leader.
    pub fn send_credit(&mut self, outputs: &mut Vec<HomeOutput>) {
        if self.link == Link::Down {
            return;
        }
        for (subscription, (messages, bytes)) in std::mem::take(&mut self.credit) {
            outputs.push(HomeOutput::Send(HomeFrame::Credit { subscription, messages, bytes }));
        }
    }

    fn send_publishes(&mut self, outputs: &mut Vec<HomeOutput>) {
        while self.sent < self.unconfirmed.len() {
            let first_seq = self.first_seq + self.sent as u64;
            let (mut messages, mut bytes) = (Vec::new(), 0);
            for publish in self.unconfirmed.range(self.sent..) {
                let size = publish.publish.message.size();
                let is_full =
                    bytes + size > self.config.batch_bytes || messages.len() >= self.config.batch_messages;
                if is_full && !messages.is_empty() {
                    break;
                }
                bytes += size;
                messages.push(publish.publish.clone());
            }
            self.sent += messages.len();
            outputs.push(HomeOutput::Send(HomeFrame::Publish { first_seq, messages }));
        }
    }

    fn send(&self, frame: HomeFrame, outputs: &mut Vec<HomeOutput>) {
        match self.link {
            Link::Down => {}
            Link::Attaching { .. } | Link::Up => outputs.push(HomeOutput::Send(frame)),
        }
    }
}
