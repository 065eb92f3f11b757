//! Records what the clients observe, and checks it against the broker's guarantees. Most rules are checked as
//! events arrive. [`Observations::check_outcome`] checks those that apply at the end of a run.

mod amqp10;
mod checks;
mod outcome;
mod shutdown;
mod streams;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use parking_lot::Mutex;

use self::amqp10::Amqp10Records;
pub(crate) use self::streams::StartOffset;
use self::streams::Stream;
use crate::kinds::{Kind, Traits};
use crate::network::Host;
use crate::trace::Trace;

/// After this long without a fault, everything that a client has sent must be committed.
const QUIET_PERIOD_MS: u64 = 4000;

/// Placeholder for the time of an ack that is not known to have taken effect.
const NEVER: u64 = u64::MAX;

/// How long a delivery may still be in flight after the broker has closed its connection.
const IN_FLIGHT_MS: u64 = 500;

/// Identifies a message by its publisher, the publisher's connection, and its sequence number on that
/// connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MessageId {
    pub(crate) publisher: u32,
    pub(crate) connection: u32,
    pub(crate) number: u32,
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.publisher, self.connection, self.number)
    }
}

impl MessageId {
    /// Builds a body of at least `length` bytes that is unique to this message.
    pub(crate) fn body(self, length: usize) -> Vec<u8> {
        let mut body = Vec::with_capacity(length);
        for part in [self.publisher, self.connection, self.number, length as u32] {
            body.extend(part.to_be_bytes());
        }
        let filling = (self.number ^ self.publisher << 5) as u8;
        body.resize(length.max(16), filling);
        body
    }

    /// Extracts the message ID from a body. Returns `None` if the simulation did not generate the body.
    pub(crate) fn from_body(body: &[u8]) -> Option<Self> {
        let word = |at: usize| {
            body.get(at..at + 4).and_then(|word| <[u8; 4]>::try_from(word).ok()).map(u32::from_be_bytes)
        };
        let id = Self { publisher: word(0)?, connection: word(4)?, number: word(8)? };
        (id.body(word(12)? as usize) == body).then_some(id)
    }
}

/// The state of a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PublishState {
    /// The message's transaction is not committed, so the message must not be delivered.
    Uncommitted,
    /// The message was sent and is not confirmed yet.
    Open,
    Confirmed,
    /// The message was nacked, or never confirmed.
    Unknown,
    /// The message was unconfirmed when its node shut down gracefully, so it must not be delivered.
    Discarded,
}

struct Message {
    published: Published,
    state: PublishState,
    /// When the message, or the commit of its transaction, was sent.
    sent: u64,
}

/// How a message was published.
#[derive(Clone, Debug, Default)]
pub(crate) struct Published {
    pub(crate) queues: Vec<usize>,
    /// The earliest time at which the message may be delivered, or 0 if it is not delayed.
    pub(crate) due_ms: u64,
    /// The message's deduplication key.
    pub(crate) key: Option<u64>,
}

#[derive(Default)]
struct Copy {
    deliveries: u32,
    /// The time and session of each ack sent. The time is [`NEVER`] if the ack may not have taken effect.
    acks: Vec<(u64, u64)>,
    /// Sessions that hold the message, with the time of the delivery.
    holders: BTreeMap<u64, u64>,
}

/// A consumer, from `basic.consume` or `attach` to its end.
struct Session {
    queue: usize,
    host: Host,
    prefetch: usize,
    held: usize,
    /// The highest message number delivered for the first time, by publisher, connection and priority.
    newest: BTreeMap<(u32, u32, u32), u32>,
    started_ms: u64,
    ended: Option<u64>,
}

/// The times at which faults affected the cluster.
#[derive(Default)]
struct FaultTimeline {
    /// The start of the current fault-free period.
    quiet_since: Option<u64>,
    /// Earlier fault-free periods.
    quiet_periods: Vec<(u64, u64)>,
    /// When faults affected each machine, in ascending order.
    affected: BTreeMap<Host, Vec<u64>>,
    /// When each machine's processes ended.
    died: BTreeMap<Host, Vec<u64>>,
    /// When graceful shutdowns began.
    stopped: BTreeMap<Host, Vec<u64>>,
}

impl FaultTimeline {
    fn last_fault_ms(&self, host: Host) -> Option<u64> {
        self.affected.get(&host)?.last().copied()
    }

    fn has_died(&self, host: Host, period_ms: Range<u64>) -> bool {
        self.died.get(&host).is_some_and(|times| times.iter().any(|at| period_ms.contains(at)))
    }
}

/// Everything that clients saw. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Observations(Arc<Mutex<Inner>>);

struct Inner {
    trace: Trace,
    kinds: Arc<[Kind]>,
    /// The session of the last delivery of each queue with a single active consumer.
    active: BTreeMap<usize, u64>,
    messages: BTreeMap<MessageId, Message>,
    copies: BTreeMap<(usize, MessageId), Copy>,
    /// The message that a deduplicating queue has delivered for each key.
    keys: BTreeMap<(usize, u64), MessageId>,
    /// The queues that are streams.
    streams: BTreeMap<usize, Stream>,
    sessions: BTreeMap<u64, Session>,
    next_session: u64,
    fault_timeline: FaultTimeline,
    violations: Vec<String>,
    /// Possible violations, each with its time, session and description. An entry is dropped if its session
    /// ends shortly afterwards, because the delivery may have been in flight.
    suspected_violations: Vec<(u64, u64, String)>,
    confirmed: u64,
    deliveries: u64,
    /// The maximum allowed confirm latency.
    max_confirm_ms: u64,
    /// Whether an ack is final as long as its consumer stays connected. This is true in runs where no node
    /// fails.
    acks_are_final: bool,
    amqp10: Amqp10Records,
}

/// The maximum number of violations to keep, because one bug causes many.
const VIOLATIONS_MAX: usize = 20;

impl Observations {
    /// Creates an empty history. `max_confirm_ms` is the maximum allowed confirm latency.
    pub(crate) fn new(trace: Trace, kinds: Arc<[Kind]>, max_confirm_ms: u64) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            trace,
            kinds,
            active: BTreeMap::new(),
            messages: BTreeMap::new(),
            copies: BTreeMap::new(),
            keys: BTreeMap::new(),
            streams: BTreeMap::new(),
            sessions: BTreeMap::new(),
            next_session: 0,
            fault_timeline: FaultTimeline::default(),
            violations: Vec::new(),
            suspected_violations: Vec::new(),
            confirmed: 0,
            deliveries: 0,
            max_confirm_ms,
            acks_are_final: false,
            amqp10: Amqp10Records::default(),
        })))
    }

    /// Declares that no node fails in this run.
    pub(crate) fn expect_final_acks(&self) {
        self.0.lock().acks_are_final = true;
    }

    pub(crate) fn published(&self, id: MessageId, published: Published, state: PublishState) {
        let mut inner = self.0.lock();
        let sent = inner.trace.now_ms();
        inner.messages.insert(id, Message { published, state, sent });
    }

    /// Records that the message's transaction is being committed.
    pub(crate) fn record_commit(&self, id: MessageId) {
        let mut inner = self.0.lock();
        let now = inner.trace.now_ms();
        if let Some(message) = inner.messages.get_mut(&id) {
            (message.state, message.sent) = (PublishState::Open, now);
        }
    }

    pub(crate) fn confirmed(&self, id: MessageId) {
        let mut inner = self.0.lock();
        let Some(message) = inner.messages.get_mut(&id) else { return };
        let before = std::mem::replace(&mut message.state, PublishState::Confirmed);
        let sent = message.sent;
        inner.check_confirm_latency(id, sent);
        inner.confirmed += 1;
        inner.amqp10.record_confirm(id);
        if before != PublishState::Open {
            inner.violation(format_args!("contradiction: {id} is confirmed after it was {before:?}"));
        }
        inner.trace.clone().record(format_args!("confirmed {id}"));
    }

    /// Records that the message was nacked, or that its connection ended before the confirm.
    pub(crate) fn record_unconfirmed(&self, id: MessageId) {
        let mut inner = self.0.lock();
        if let Some(message) = inner.messages.get_mut(&id)
            && message.state == PublishState::Open
        {
            message.state = PublishState::Unknown;
            let sent = message.sent;
            inner.check_confirm_latency(id, sent);
        }
    }

    pub(crate) fn returned(&self, body: &[u8]) {
        let mut inner = self.0.lock();
        let id = MessageId::from_body(body);
        inner.violation(format_args!("returned as unroutable: {id:?}"));
    }

    pub(crate) fn begin_session(&self, queue: usize, host: Host, prefetch: usize) -> u64 {
        let mut inner = self.0.lock();
        inner.next_session += 1;
        let (number, started_ms) = (inner.next_session, inner.trace.now_ms());
        let session =
            Session { queue, host, prefetch, held: 0, newest: BTreeMap::new(), started_ms, ended: None };
        inner.sessions.insert(number, session);
        number
    }

    /// Checks a delivery and returns the message's identity.
    pub(crate) fn delivered(
        &self,
        session: u64,
        redelivered: bool,
        offset: Option<u64>,
        body: &[u8],
    ) -> Option<MessageId> {
        let mut guard = self.0.lock();
        let inner = &mut *guard;
        let now = inner.trace.now_ms();
        inner.deliveries += 1;
        let queue = inner.sessions.get(&session)?.queue;
        let known = MessageId::from_body(body)
            .filter(|id| inner.messages.get(id).is_some_and(|message| inner.can_reach(message, queue)));
        let Some(id) = known else {
            inner.violation(format_args!(
                "invented: queue {queue} delivered {} octets that nobody published to it",
                body.len()
            ));
            return None;
        };
        inner.trace.clone().record(format_args!(
            "delivered {id} of q{queue} to {session}{}",
            if redelivered { " again" } else { "" }
        ));
        inner.check_message(queue, id, now);
        if !redelivered {
            inner.check_order(session, queue, id);
        }
        match inner.kind(queue) {
            Kind::Stream => inner.check_offset(session, queue, offset, id, redelivered),
            Kind::DeadLetters => {}
            Kind::Queue(traits) => {
                inner.check_copy(session, queue, id, redelivered, now);
                if traits.has_single_active_consumer {
                    inner.check_active(session, queue, id, now);
                }
            }
        }
        if inner.kind(queue) != Kind::Stream {
            let copy = inner.copies.entry((queue, id)).or_default();
            copy.deliveries += 1;
            copy.holders.insert(session, now);
        }
        let late = inner.may_be_late(session, now);
        if let Some(of) = inner.sessions.get_mut(&session) {
            of.held += 1;
            if of.prefetch != 0 && of.held > of.prefetch && !late {
                let (held, prefetch) = (of.held, of.prefetch);
                inner.violation(format_args!(
                    "prefetch: session {session} holds {held} with a prefetch of {prefetch}"
                ));
            }
        }
        Some(id)
    }

    /// Records that an ack was sent.
    pub(crate) fn acknowledged(&self, session: u64, id: MessageId) {
        let mut inner = self.0.lock();
        let now = inner.trace.now_ms();
        let Some(queue) = inner.release(session, id) else { return };
        if let Some(copy) = inner.copies.get_mut(&(queue, id)) {
            copy.acks.push((now, session));
        }
    }

    /// Records that the transaction of an ack is being committed, so the ack may take effect.
    pub(crate) fn record_ack_committing(&self, session: u64, id: MessageId) {
        let mut inner = self.0.lock();
        let Some(queue) = inner.release(session, id) else { return };
        if let Some(copy) = inner.copies.get_mut(&(queue, id)) {
            copy.acks.push((NEVER, session));
        }
    }

    /// Records that the commit succeeded, so the ack has taken effect.
    pub(crate) fn record_ack_committed(&self, session: u64, id: MessageId) {
        let mut inner = self.0.lock();
        let now = inner.trace.now_ms();
        let Some(queue) = inner.sessions.get(&session).map(|of| of.queue) else { return };
        if let Some(copy) = inner.copies.get_mut(&(queue, id)) {
            copy.acks.push((now, session));
        }
    }

    /// Records that a reject or nack was sent.
    pub(crate) fn returned_to_queue(&self, session: u64, id: MessageId) {
        self.0.lock().release(session, id);
    }

    /// Records that a consumer has ended, so the broker may redeliver its messages.
    pub(crate) fn session_ended(&self, session: u64) {
        let mut inner = self.0.lock();
        let now = inner.trace.now_ms();
        if let Some(of) = inner.sessions.get_mut(&session) {
            of.ended = Some(now);
            of.held = 0;
        }
        inner
            .suspected_violations
            .retain(|(at, of, _)| *of != session || at.saturating_add(IN_FLIGHT_MS) < now);
        for copy in inner.copies.values_mut() {
            copy.holders.remove(&session);
        }
    }

    /// Records that a fault is affecting these machines.
    pub(crate) fn record_fault(&self, hosts: &[Host]) {
        let mut inner = self.0.lock();
        let now = inner.trace.now_ms();
        let of = &mut inner.fault_timeline;
        if let Some(since) = of.quiet_since.take() {
            of.quiet_periods.push((since, now));
        }
        for host in hosts {
            of.affected.entry(*host).or_default().push(now);
        }
    }

    /// Whether a fault affected the machine in this period.
    pub(crate) fn had_fault(&self, host: Host, period_ms: RangeInclusive<u64>) -> bool {
        let inner = self.0.lock();
        let times = inner.fault_timeline.affected.get(&host).map(Vec::as_slice).unwrap_or_default();
        times.get(times.partition_point(|at| at < period_ms.start())).is_some_and(|at| period_ms.contains(at))
    }

    pub(crate) fn died(&self, host: Host) {
        let mut inner = self.0.lock();
        let now = inner.trace.now_ms();
        inner.fault_timeline.died.entry(host).or_default().push(now);
    }

    /// Records that all faults have ended.
    pub(crate) fn record_faults_ended(&self) {
        let mut inner = self.0.lock();
        let now = inner.trace.now_ms();
        inner.fault_timeline.quiet_since.get_or_insert(now);
    }

    pub(crate) fn violation(&self, text: fmt::Arguments<'_>) {
        self.0.lock().violation(text);
    }

    pub(crate) fn violations(&self) -> Vec<String> {
        let inner = self.0.lock();
        let suspected_violations =
            inner.suspected_violations.iter().map(|(at, _, text)| format!("at {at} ms: {text}"));
        inner.violations.iter().cloned().chain(suspected_violations).take(VIOLATIONS_MAX).collect()
    }

    /// Discards the violations so far, because the cluster has reported an accident that voids its guarantees.
    pub(crate) fn excuse_violations(&self) {
        let mut inner = self.0.lock();
        inner.violations.clear();
        inner.suspected_violations.clear();
    }

    pub(crate) fn counts(&self) -> (u64, u64) {
        let inner = self.0.lock();
        (inner.confirmed, inner.deliveries)
    }
}

impl Inner {
    /// Reports a violation if a publisher has waited too long for a confirm.
    fn check_confirm_latency(&mut self, id: MessageId, sent: u64) {
        let waited = self.trace.now_ms() - sent;
        if waited > self.max_confirm_ms {
            self.violation(format_args!("slow: {id} had no answer for {waited} ms"));
        }
    }

    fn kind(&self, queue: usize) -> Kind {
        self.kinds.get(queue).copied().unwrap_or(Kind::Queue(Traits::default()))
    }

    fn violation(&mut self, text: fmt::Arguments<'_>) {
        let text = format!("at {} ms: {text}", self.trace.now_ms());
        self.trace.record(format_args!("VIOLATION {text}"));
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(text);
        }
    }

    /// Records that the session no longer holds the message, and returns the queue.
    fn release(&mut self, session: u64, id: MessageId) -> Option<usize> {
        let of = self.sessions.get_mut(&session)?;
        of.held = of.held.saturating_sub(1);
        let queue = of.queue;
        if let Some(copy) = self.copies.get_mut(&(queue, id)) {
            copy.holders.remove(&session);
        }
        Some(queue)
    }
}
