//! Records what the clients of grouped queues observe. Each violation starts with the name of its check.
//!
//! Deliveries can reach clients late and in any order, so most checks run at the end, when they can be sorted by
//! `x-group-sequence`. The checks use only two bounds for the time at which the leader sent a delivery: the time when
//! it arrived, and [`Ledger::earliest_send_ms`].

mod keys;
mod order;
mod outcome;
mod timing;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::Settings;
use crate::amqp::Arguments;
use crate::network::Host;
use crate::observations::{MessageId, Observations};
use crate::rng::Rng;
use crate::trace::Trace;

/// The time of an event that has not happened.
const NEVER: u64 = u64::MAX;
/// How long a fault's effects can outlast it, because of retransmissions and reconnects.
const FAULT_AFTERMATH_MS: u64 = 1000;
/// How long a client or the history may take to notice a failure.
const DETECTION_MS: u64 = 500;

/// An event that a run counts, to show that it has reached the code in question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Counter {
    Failovers,
    /// Failovers during which a consumer had an unacked delivery.
    FailoversInFlight,
    /// Failovers of a queue with more than 1,024 waiting messages.
    FailoversWithBacklog,
    /// Repeated deliveries of a message.
    Redeliveries,
    /// Redeliveries of a message that a consumer had already acked or rejected.
    UndoneAcks,
    /// Redeliveries of a message that a consumer on a failed node still held.
    Forfeits,
    /// Deliveries that were checked for strict order.
    Ordered,
    /// Deliveries that used the last free slot of a group with a concurrency above 1.
    AtConcurrencyLimit,
    /// Deliveries that were checked against the grouping of a policy that was set during the faults.
    Regrouped,
    /// Deliveries that were checked against a rate.
    RateLimited,
    /// Redeliveries that were checked against a retry delay.
    Retries,
    RetriesAcrossFailovers,
    /// Deliveries of messages with a delivery time.
    Scheduled,
    /// Messages that were certainly waiting when they were replaced.
    Replaced,
    /// Messages that were certainly waiting when they were cancelled.
    Cancelled,
    /// Messages that were published with `drop` while a duplicate was certainly waiting.
    Dropped,
    /// Messages that were redelivered after a replace or cancel had found them held.
    SparedWhileHeld,
}

/// The values of `x-on-duplicate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnDuplicate {
    Drop,
    Replace,
    Cancel,
}

impl OnDuplicate {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Drop => "drop",
            Self::Replace => "replace",
            Self::Cancel => "cancel",
        }
    }
}

/// How a consumer gives up a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    Ack,
    Reject,
    Requeue,
    Disconnect,
}

/// How a message was published.
#[derive(Clone, Copy, Debug)]
pub(super) struct Published {
    pub(super) queue: usize,
    /// The value of each group header.
    pub(super) groups: [Option<u64>; 2],
    /// The value of `x-message-key`, which is unique to the queue.
    pub(super) key: Option<u64>,
    pub(super) on_duplicate: Option<OnDuplicate>,
    /// The time until the message's delivery time, or 0 if it has none.
    pub(super) delay_ms: u64,
}

/// A change of a queue's leader.
pub(crate) struct Failover {
    pub(crate) queue: usize,
    /// When the old leader was last seen.
    pub(crate) from_ms: u64,
    /// When the new leader was first seen.
    pub(crate) to_ms: u64,
}

struct Message {
    id: MessageId,
    /// The publisher's node.
    host: Host,
    published: Published,
    sent_ms: u64,
    confirmed_ms: u64,
    /// When a consumer first sent an ack, or a reject without requeue.
    settled_ms: u64,
    /// Indexes into [`Ledger::deliveries`], in order of arrival.
    deliveries: Vec<usize>,
}

impl Message {
    fn due_ms(&self) -> u64 {
        self.sent_ms + self.published.delay_ms
    }

    /// Whether the queue cannot have processed this publish after the other one.
    fn precedes(&self, other: &Self) -> bool {
        let (id, other_id) = (self.id, other.id);
        self.confirmed_ms < other.sent_ms
            || ((id.publisher, id.connection) == (other_id.publisher, other_id.connection) && id < other_id)
    }
}

#[derive(Clone, Copy)]
struct Delivery {
    id: MessageId,
    session: usize,
    host: Host,
    sequence: Option<u64>,
    is_flagged: bool,
    /// When the client subscribed or sent `basic.get`, or else when the message became due, whichever is later.
    requested_ms: u64,
    /// When the client freed the prefetch slot that this delivery uses.
    credited_ms: u64,
    received_ms: u64,
    released_ms: u64,
    release: Option<Release>,
}

impl fmt::Display for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, session, host, sequence, received_ms, .. } = self;
        write!(f, "{id} (session {session} on node {host} at {received_ms} ms, sequence {sequence:?})")
    }
}

/// A consumer's connection.
struct Session {
    queue: usize,
    host: Host,
    prefetch: Option<u16>,
    /// When the client subscribed, or last sent `basic.get`.
    requested_ms: u64,
    deliveries: usize,
    release_times_ms: Vec<u64>,
    /// When the client noticed that its connection had failed.
    failed_ms: u64,
}

/// Everything that the clients have observed.
pub(crate) struct Ledger {
    history: Observations,
    trace: Trace,
    queues: Arc<[Settings]>,
    messages: BTreeMap<MessageId, Message>,
    /// The messages with each message key.
    keys: BTreeMap<u64, Vec<MessageId>>,
    deliveries: Vec<Delivery>,
    sessions: Vec<Session>,
    /// When the first consumer connected.
    first_session_ms: u64,
    pub(crate) failovers: Vec<Failover>,
    /// For each regrouped queue, the period in which either grouping may have been in effect.
    pub(crate) regrouping_ms: BTreeMap<usize, (u64, u64)>,
    /// When the monitor last asked for the number of ready messages, and the response.
    depth: Option<(u64, u32)>,
    counters: BTreeMap<Counter, u64>,
}

impl Ledger {
    pub(super) fn new(history: Observations, trace: Trace, queues: Arc<[Settings]>) -> Self {
        let (messages, keys, deliveries, sessions, failovers, regrouping_ms, counters) = Default::default();
        Self {
            history,
            trace,
            queues,
            messages,
            keys,
            deliveries,
            sessions,
            first_session_ms: NEVER,
            failovers,
            regrouping_ms,
            depth: None,
            counters,
        }
    }

    pub(super) fn new_key(&self) -> u64 {
        self.keys.len() as u64
    }

    /// Picks the key of a message that a consumer holds, of a recent message, or of any message.
    pub(super) fn pick_key(&self, queue: usize, rng: &mut Rng) -> Option<u64> {
        let key_of = |id: &MessageId| {
            self.messages.get(id).map(|message| message.published).filter(|of| of.queue == queue)?.key
        };
        let held = self.deliveries.iter().rev().take(30).filter(|delivery| delivery.release.is_none());
        if rng.chance_permille(400)
            && let Some(key) = held.filter_map(|delivery| key_of(&delivery.id)).next()
        {
            return Some(key);
        }
        let count = self.new_key();
        let oldest = if rng.chance_permille(750) { count.saturating_sub(4) } else { 0 };
        key_of(self.keys.get(&rng.range(oldest, count))?.first()?)
    }

    pub(super) fn published(&mut self, id: MessageId, host: Host, published: Published) {
        self.trace.record(format_args!("published {id}: {published:?}"));
        if let Some(key) = published.key {
            self.keys.entry(key).or_default().push(id);
        }
        let (sent_ms, deliveries) = (self.trace.now_ms(), Vec::new());
        let message =
            Message { id, host, published, sent_ms, confirmed_ms: NEVER, settled_ms: NEVER, deliveries };
        self.messages.insert(id, message);
    }

    pub(super) fn confirmed(&mut self, id: MessageId) {
        self.trace.record(format_args!("confirmed {id}"));
        if let Some(message) = self.messages.get_mut(&id) {
            message.confirmed_ms = self.trace.now_ms();
        }
    }

    pub(super) fn begin_session(&mut self, queue: usize, host: Host, prefetch: Option<u16>) -> usize {
        let (session, requested_ms) = (self.sessions.len(), self.trace.now_ms());
        self.trace
            .record(format_args!("session {session}: jobs{queue} on node {host}, prefetch {prefetch:?}"));
        self.first_session_ms = self.first_session_ms.min(requested_ms);
        self.sessions.push(Session {
            queue,
            host,
            prefetch,
            requested_ms,
            deliveries: 0,
            release_times_ms: Vec::new(),
            failed_ms: NEVER,
        });
        session
    }

    pub(super) fn get_sent(&mut self, session: usize) {
        if let Some(session) = self.sessions.get_mut(session) {
            session.requested_ms = self.trace.now_ms();
        }
    }

    pub(super) fn session_failed(&mut self, session: usize) {
        if let Some(session) = self.sessions.get_mut(session) {
            session.failed_ms = self.trace.now_ms();
        }
    }

    /// Records a delivery and returns its number, unless the message is unknown.
    pub(super) fn delivered(
        &mut self,
        session: usize,
        is_flagged: bool,
        properties: &Arguments,
        body: &[u8],
    ) -> Option<usize> {
        let consumer = self.sessions.get_mut(session)?;
        let message = MessageId::from_body(body).and_then(|id| self.messages.get_mut(&id));
        let Some(message) = message.filter(|message| message.published.queue == consumer.queue) else {
            self.history.violation(format_args!("invented: session {session} received an unknown message"));
            return None;
        };
        let slot = consumer.prefetch.and_then(|prefetch| consumer.deliveries.checked_sub(prefetch.into()));
        consumer.deliveries += 1;
        let delivery = Delivery {
            id: message.id,
            session,
            host: consumer.host,
            sequence: properties.number_header("x-group-sequence"),
            is_flagged,
            requested_ms: consumer.requested_ms.max(message.due_ms()),
            credited_ms: slot.and_then(|slot| consumer.release_times_ms.get(slot)).copied().unwrap_or(0),
            received_ms: self.trace.now_ms(),
            released_ms: NEVER,
            release: None,
        };
        self.trace.record(format_args!("delivered {delivery}{}", if is_flagged { ", flagged" } else { "" }));
        // All simulated machines have the same wall clock.
        if delivery.received_ms < message.due_ms() {
            self.history.violation(format_args!("early: {delivery} is due at {} ms", message.due_ms()));
        }
        if properties.has_header("x-on-duplicate") {
            self.history.violation(format_args!("header: {delivery} still has x-on-duplicate"));
        }
        message.deliveries.push(self.deliveries.len());
        self.deliveries.push(delivery);
        Some(self.deliveries.len() - 1)
    }

    /// Records that a consumer is about to give up a delivery.
    pub(super) fn released(&mut self, delivery: usize, release: Release) {
        let Some(delivery) = self.deliveries.get_mut(delivery) else { return };
        let now = self.trace.now_ms();
        self.trace.record(format_args!("session {}: {release:?} {}", delivery.session, delivery.id));
        (delivery.released_ms, delivery.release) = (now, Some(release));
        if let Some(session) = self.sessions.get_mut(delivery.session) {
            session.release_times_ms.push(now);
        }
        if let (Release::Ack | Release::Reject, Some(message)) =
            (release, self.messages.get_mut(&delivery.id))
        {
            message.settled_ms = message.settled_ms.min(now);
        }
    }

    pub(super) fn record_depth(&mut self, asked_ms: u64, ready: u32) {
        self.depth = Some((asked_ms, ready));
    }

    pub(crate) fn published_count(&self) -> usize {
        self.messages.len()
    }

    pub(crate) fn settled_count(&self) -> usize {
        self.messages.values().filter(|message| message.settled_ms != NEVER).count()
    }

    /// Returns the number of confirms and of deliveries.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let confirmed = self.messages.values().filter(|message| message.confirmed_ms != NEVER);
        (confirmed.count() as u64, self.deliveries.len() as u64)
    }

    pub(crate) fn count(&mut self, counter: Counter, count: u64) {
        if count > 0 {
            *self.counters.entry(counter).or_default() += count;
        }
    }

    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        self.counters.iter().map(|(counter, count)| (format!("{counter:?}"), *count)).collect()
    }

    fn deliveries_of<'a>(&'a self, message: &'a Message) -> impl Iterator<Item = &'a Delivery> + Clone {
        message.deliveries.iter().filter_map(|index| self.deliveries.get(*index))
    }

    /// Whether the consumer's node and connection were healthy from before the delivery until `until_ms`. If not, the
    /// delivery may have come from a deposed leader, and the current leader may have requeued its message.
    fn is_undisturbed(&self, delivery: &Delivery, until_ms: u64) -> bool {
        let from_ms = delivery.received_ms.saturating_sub(FAULT_AFTERMATH_MS);
        let until_ms = until_ms.max(delivery.received_ms).saturating_add(DETECTION_MS);
        self.sessions.get(delivery.session).is_some_and(|session| session.failed_ms >= until_ms)
            && !self.history.had_fault(delivery.host, from_ms..=until_ms)
    }

    /// Returns a time before which the leader cannot have sent the delivery.
    fn earliest_send_ms(&self, delivery: &Delivery) -> u64 {
        // A leader that requeues a silent node's deliveries also renews its consumers' credit.
        let period = delivery.credited_ms.saturating_sub(FAULT_AFTERMATH_MS)..=delivery.received_ms;
        if self.history.had_fault(delivery.host, period) {
            delivery.requested_ms
        } else {
            delivery.requested_ms.max(delivery.credited_ms)
        }
    }
}
