//! Finds the queues for a message from its exchange, routing keys and headers. Routing is a pure
//! function of the catalogue's state, and knows nothing of permissions or connections. The broker's
//! router calls it and passes the result to the sessions.

mod choice;
pub(crate) mod delayed;
mod direct;
mod explain;
mod fanout;
mod hash;
mod headers;
pub(crate) mod recent_history;
mod targets;
mod topic;
mod walk;

use std::sync::Arc;

use warren_proto::catalogue::{BindingRecord, ExchangeKind, ExchangeRecord};
use warren_types::{AMQPValue, AmqpError, FieldTable, QueueHost, QueueId, ReplyCode};

use crate::binding_key::{BindingKey, Target};
use crate::names::amqp_error;

use choice::Choice;
use direct::Direct;
use fanout::Fanout;
pub use hash::hash_ring_bucket;
use hash::{HashOn, HashRouter};
use headers::Headers;
use targets::Targets;
use topic::Topic;

/// A property that `x-consistent-hash` may hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashedProperty {
    /// `message-id`.
    MessageId,
    /// `correlation-id`.
    CorrelationId,
    /// `timestamp`.
    Timestamp,
    /// `message-id` with the type that it has in the publisher's protocol.
    NativeMessageId,
    /// `correlation-id` with the type that it has in the publisher's protocol.
    NativeCorrelationId,
    /// An application property or annotation of an AMQP 1.0 message.
    NativeHeader(Arc<str>),
}

/// The parts of a message that routing uses.
#[derive(Clone, Copy)]
pub struct RouteInput<'a> {
    /// The publish's routing key, then the keys in its `CC` and `BCC` headers.
    pub routing_keys: &'a [&'a str],
    /// Reads the message's headers. It is called at most once, and only if an exchange needs them.
    pub headers: &'a dyn Fn() -> Option<FieldTable>,
    /// Reads a property. It is called only if an exchange needs it.
    pub property: &'a dyn Fn(HashedProperty) -> Option<AMQPValue>,
    /// Returns a random number. It is called only if an exchange routes at random.
    pub random: &'a dyn Fn() -> u64,
    /// Returns whether a queue host is on the publisher's node. It is called only if an exchange needs it.
    pub is_local: &'a dyn Fn(QueueHost) -> bool,
}

impl<'a> RouteInput<'a> {
    /// Creates an input that has no properties, uses 0 as its random number, and treats every host as local.
    #[must_use]
    pub fn new(routing_keys: &'a [&'a str], headers: &'a dyn Fn() -> Option<FieldTable>) -> Self {
        Self { routing_keys, headers, property: &|_| None, random: &|| 0, is_local: &|_| true }
    }
}

/// The distinct queues that a message is routed to, ordered by host and then by id. It can be
/// reused to avoid allocations.
#[derive(Clone, Debug, Default)]
pub struct RouteSet {
    queues: Vec<(QueueHost, QueueId)>,
    histories: Vec<(QueueHost, QueueId)>,
    /// The queues, including history queues, that the message reaches only through a delayed-message
    /// exchange, ordered by id.
    delayed: Vec<QueueId>,
    holding: Vec<(QueueHost, QueueId)>,
    is_message_dependent: bool,
    is_indirect: bool,
}

impl RouteSet {
    /// The queues with their hosts, grouped by host.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (QueueHost, QueueId)> {
        self.queues.iter().copied()
    }

    /// Returns the history queues that the message is routed to. A message that reaches only history queues
    /// counts as unroutable.
    pub fn histories(&self) -> impl ExactSizeIterator<Item = (QueueHost, QueueId)> {
        self.histories.iter().copied()
    }

    /// Returns the holding queues of the delayed-message exchanges behind which the message reaches no queue.
    pub fn holding_queues(&self) -> impl ExactSizeIterator<Item = (QueueHost, QueueId)> {
        self.holding.iter().copied()
    }

    /// Number of queues.
    #[must_use]
    pub fn len(&self) -> usize {
        self.queues.len()
    }

    /// Whether the message is unroutable.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Whether the message reaches the queue only through a delayed-message exchange, in which case its
    /// `x-delay` header applies.
    #[must_use]
    pub fn is_delayed(&self, queue: QueueId) -> bool {
        self.delayed.binary_search(&queue).is_ok()
    }

    /// Whether the message reaches any queue only through a delayed-message exchange.
    #[must_use]
    pub fn delays(&self) -> bool {
        !self.delayed.is_empty()
    }

    /// Whether another message with the same keys might be routed differently. If so, the route
    /// must not be cached.
    #[must_use]
    pub fn is_message_dependent(&self) -> bool {
        self.is_message_dependent
    }

    /// Whether the route depends on the bindings of more than one exchange.
    #[must_use]
    pub fn is_indirect(&self) -> bool {
        self.is_indirect
    }

    fn clear(&mut self) {
        self.queues.clear();
        self.histories.clear();
        self.delayed.clear();
        self.holding.clear();
        self.is_message_dependent = false;
    }

    /// Marks the queues found so far as delayed, except those that are also in `immediate`, and
    /// merges the two sets.
    fn mark_delayed(&mut self, mut immediate: Self) {
        immediate.queues.sort_unstable();
        let delayed = self.queues.iter().filter(|queue| immediate.queues.binary_search(queue).is_err());
        self.delayed = delayed.chain(&self.histories).map(|(_, queue)| *queue).collect();
        self.delayed.sort_unstable();
        self.queues.append(&mut immediate.queues);
        self.histories.append(&mut immediate.histories);
        self.is_message_dependent |= immediate.is_message_dependent;
    }

    fn push(&mut self, host: QueueHost, queue: QueueId) {
        self.queues.push((host, queue));
    }

    fn finish(&mut self) {
        self.queues.sort_unstable();
        self.queues.dedup();
        self.histories.sort_unstable();
    }
}

/// The route that a message would take.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RouteExplanation {
    /// The names of the queues, sorted.
    pub queues: Vec<String>,
    /// The bindings that the message follows, starting at the exchange. The step to an alternate
    /// exchange is shown as a binding with the message's key, and the default exchange's step as a
    /// binding with the queue's name.
    pub path: Vec<BindingRecord>,
}

/// The routing index of an exchange's bindings. Each exchange type has its own data structure.
#[derive(Clone, Debug)]
pub(crate) enum Router {
    Direct(Direct),
    Fanout(Fanout),
    Topic(Topic),
    Headers(Headers),
    Hash(Box<HashRouter>),
    Random(Choice),
    LocalRandom(Choice),
}

/// Validates the arguments that are specific to an exchange's type.
///
/// # Errors
/// Returns a 406 error if an argument is invalid.
pub(crate) fn check_arguments(kind: ExchangeKind, arguments: &FieldTable) -> Result<(), AmqpError> {
    match kind {
        ExchangeKind::ConsistentHash => HashOn::parse(arguments).map(|_| ()),
        ExchangeKind::RecentHistory => recent_history::check(arguments),
        ExchangeKind::Direct
        | ExchangeKind::Fanout
        | ExchangeKind::Topic
        | ExchangeKind::Headers
        | ExchangeKind::ModulusHash
        | ExchangeKind::Random
        | ExchangeKind::LocalRandom
        // `delayed` checks the arguments of this type.
        | ExchangeKind::DelayedMessage => Ok(()),
    }
}

impl Router {
    pub(crate) fn new(exchange: &ExchangeRecord) -> Self {
        match delayed::inner_kind(exchange) {
            ExchangeKind::Direct => Self::Direct(Direct::default()),
            ExchangeKind::Fanout | ExchangeKind::RecentHistory => Self::Fanout(Fanout::default()),
            ExchangeKind::Topic => Self::Topic(Topic::default()),
            ExchangeKind::Headers => Self::Headers(Headers::default()),
            ExchangeKind::ConsistentHash | ExchangeKind::ModulusHash => {
                Self::Hash(Box::new(HashRouter::new(exchange)))
            }
            ExchangeKind::Random => Self::Random(Choice::default()),
            ExchangeKind::LocalRandom => Self::LocalRandom(Choice::default()),
            // Unreachable: an invalid `x-delayed-type` is refused when the exchange is declared.
            ExchangeKind::DelayedMessage => Self::Direct(Direct::default()),
        }
    }

    /// Adds a new binding. `name` returns the name of its destination.
    ///
    /// # Errors
    /// Returns a 406 error if the binding is invalid for this exchange type. The router is unchanged in that
    /// case.
    pub(crate) fn insert(
        &mut self,
        key: &BindingKey,
        arguments: &FieldTable,
        name: impl FnOnce() -> Arc<str>,
    ) -> Result<(), AmqpError> {
        match self {
            Self::Direct(direct) => direct.insert(key),
            Self::Fanout(fanout) => fanout.insert(key),
            Self::Topic(topic) => topic.insert(key)?,
            Self::Headers(headers) => headers.insert(key, arguments)?,
            Self::Hash(hash) => hash.insert(key, name())?,
            Self::Random(choice) => choice.insert(key),
            Self::LocalRandom(choice) => {
                check_empty(&key.routing_key)?;
                choice.insert(key);
            }
        }
        Ok(())
    }

    /// Removes an existing binding.
    pub(crate) fn remove(&mut self, key: &BindingKey) {
        match self {
            Self::Direct(direct) => direct.remove(key),
            Self::Fanout(fanout) => fanout.remove(key),
            Self::Topic(topic) => topic.remove(key),
            Self::Headers(headers) => headers.remove(key),
            Self::Hash(hash) => hash.remove(key),
            Self::Random(choice) | Self::LocalRandom(choice) => {
                choice.remove(key);
            }
        }
    }
}

fn check_empty(routing_key: &str) -> Result<(), AmqpError> {
    if routing_key.is_empty() {
        return Ok(());
    }
    let text = format!("Non empty binding '{routing_key}' key not permitted");
    Err(amqp_error(ReplyCode::PreconditionFailed, text))
}
