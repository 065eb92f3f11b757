//! The arguments that each queue type supports, as in RabbitMQ. They are checked before a command
//! is proposed, never when it is applied, because replaying the log of an earlier release must
//! accept whatever that release accepted.

use warren_proto::catalogue::DeclareQueue;
use warren_types::{AMQPValue, AmqpError, FieldTable, QueueSpec, ReplyCode};

use crate::arguments::{
    self, DEAD_LETTER_EXCHANGE, QUEUE_TYPE, check_name_argument, check_not_negative, checked_integer,
    integer, queue_type, without,
};
use crate::groups::arguments::{ARGUMENTS as GROUP_ARGUMENTS, GROUP_BY, LINEAR_RETRY_ARGUMENTS};
use crate::groups::conflicts::refused_argument;
use crate::names::{amqp_error, queue_resource};

/// The type of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueKind {
    /// The default type.
    Classic,
    /// `x-queue-type` is `quorum`.
    Quorum,
    /// `x-queue-type` is `stream`.
    Stream,
}

const CLASSIC_ARGUMENTS: &[&str] = &[
    "x-expires",
    "x-message-ttl",
    DEAD_LETTER_EXCHANGE,
    "x-dead-letter-routing-key",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-priority",
    "x-overflow",
    "x-queue-mode",
    "x-queue-version",
    "x-single-active-consumer",
    QUEUE_TYPE,
    "x-queue-master-locator",
    "x-queue-leader-locator",
    // RabbitMQ 4.3 dropped this argument for classic queues. Warren keeps it.
    "x-consumer-timeout",
    // RabbitMQ supports delayed retries only on quorum queues.
    "x-delayed-retry-type",
    "x-delayed-retry-min",
    "x-delayed-retry-max",
];

const QUORUM_ARGUMENTS: &[&str] = &[
    DEAD_LETTER_EXCHANGE,
    "x-dead-letter-routing-key",
    "x-dead-letter-strategy",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-in-memory-length",
    "x-max-in-memory-bytes",
    "x-overflow",
    "x-single-active-consumer",
    QUEUE_TYPE,
    "x-quorum-initial-group-size",
    "x-delivery-limit",
    "x-message-ttl",
    "x-queue-leader-locator",
    "x-consumer-disconnected-timeout",
    "x-consumer-timeout",
    "x-delayed-retry-type",
    "x-delayed-retry-min",
    "x-delayed-retry-max",
];

const STREAM_ARGUMENTS: &[&str] = &[
    "x-max-length-bytes",
    QUEUE_TYPE,
    "x-max-age",
    "x-stream-max-segment-size-bytes",
    "x-stream-filter-size-bytes",
    "x-initial-cluster-size",
    "x-queue-leader-locator",
];

/// The argument that enables deduplication. It is a Warren extension that streams do not support.
const DEDUPLICATION_ARGUMENT: &str = "x-message-deduplication";

/// Arguments of classic queues that have no effect in Warren, whatever their value.
const IGNORED_ARGUMENTS: &[&str] = &["x-queue-mode", "x-queue-version", "x-queue-master-locator"];

const QUEUE_CONSUMER_ARGUMENTS: &[&str] = &["x-priority", "x-consumer-timeout"];
const STREAM_CONSUMER_ARGUMENTS: &[&str] =
    &["x-stream-offset", "x-stream-filter", "x-stream-match-unfiltered"];

impl QueueKind {
    /// The type of a queue with these arguments.
    #[must_use]
    pub fn of(arguments: &FieldTable) -> Self {
        match queue_type(arguments) {
            "quorum" => Self::Quorum,
            "stream" => Self::Stream,
            _ => Self::Classic,
        }
    }

    /// The name of the RabbitMQ module that implements this type, for error texts.
    #[must_use]
    pub fn module(self) -> &'static str {
        match self {
            Self::Classic => "rabbit_classic_queue",
            Self::Quorum => "rabbit_quorum_queue",
            Self::Stream => "rabbit_stream_queue",
        }
    }

    /// The arguments that this type supports, in the order in which they are compared.
    pub(crate) fn arguments(self) -> &'static [&'static str] {
        match self {
            Self::Classic => CLASSIC_ARGUMENTS,
            Self::Quorum => QUORUM_ARGUMENTS,
            Self::Stream => STREAM_ARGUMENTS,
        }
    }

    fn is_unsupported(self, key: &str) -> bool {
        let known = |key| {
            [CLASSIC_ARGUMENTS, QUORUM_ARGUMENTS, STREAM_ARGUMENTS].iter().any(|keys| keys.contains(&key))
        };
        match self {
            Self::Stream if key == DEDUPLICATION_ARGUMENT || GROUP_ARGUMENTS.contains(&key) => true,
            Self::Classic | Self::Quorum | Self::Stream => known(key) && !self.arguments().contains(&key),
        }
    }
}

/// Returns the type of a queue that is declared without `x-queue-type`. Transient, exclusive and auto-delete
/// queues are always classic.
#[must_use]
pub fn default_type(default: &str, durable: bool, exclusive: bool, auto_delete: bool) -> &str {
    if durable && !exclusive && !auto_delete { default } else { "classic" }
}

/// Adapts a declaration that has no `x-queue-type` if the vhost's default type would refuse it, because the
/// client did not ask for that type.
///
/// First, arguments that have no effect are dropped. If the default type still refuses the declaration, the
/// queue becomes a classic queue, provided that classic queues support all of its arguments. Priorities then
/// work as the client expects. Otherwise it becomes a quorum queue with that type's built-in priorities, unless
/// it has groups, which would ignore them.
pub fn adapt_to_default_type(default: &str, declare: &mut DeclareQueue) {
    let DeclareQueue { name, durable, exclusive, auto_delete, arguments, .. } = declare;
    let kind = match default_type(default, *durable, exclusive.is_some(), *auto_delete) {
        "quorum" => QueueKind::Quorum,
        "stream" => QueueKind::Stream,
        _ => return,
    };
    if arguments.contains_key(QUEUE_TYPE) {
        return;
    }
    let refuses = |kind: QueueKind, arguments: &FieldTable| {
        arguments.inner().keys().any(|key| kind.is_unsupported(key.as_str()))
    };
    let rest = without(IGNORED_ARGUMENTS, arguments);
    // A client that asks for RabbitMQ's delayed retries expects the quorum queue that it would get there.
    let expects_quorum = kind == QueueKind::Quorum
        && !name.is_empty()
        && LINEAR_RETRY_ARGUMENTS.iter().any(|key| arguments.contains_key(key));
    // Only classic queues can be server-named.
    if !name.is_empty() && !refuses(kind, &rest) {
        *arguments = rest;
    } else if !expects_quorum && !refuses(QueueKind::Classic, arguments) {
        arguments.insert(QUEUE_TYPE.into(), AMQPValue::LongString("classic".into()));
    } else if kind == QueueKind::Quorum && !arguments.contains_key(GROUP_BY) {
        *arguments = without(&["x-max-priority"], &rest);
    }
}

/// Validates a new queue before a node proposes it. `arguments` are the arguments that it would be stored
/// with.
///
/// # Errors
/// Returns a 406 error for the first of these problems that applies:
///
/// - An invalid value: `invalid arg 'x-expires' for queue 'q' in vhost '/': {value_zero,0}`.
/// - An argument of another queue type: `invalid arg 'x-expires' for queue 'q' in vhost '/' of queue type
///   rabbit_stream_queue`.
/// - Arguments that cannot be combined: `invalid arg 'x-group-rate' for queue 'q' in vhost '/': it requires
///   x-group-by`.
/// - A quorum queue or stream that is transient, exclusive or auto-delete: `invalid property 'non-durable'
///   for queue 'q' in vhost '/'`.
pub fn check_new_queue(declare: &DeclareQueue, arguments: &FieldTable) -> Result<(), AmqpError> {
    let resource = || queue_resource(&declare.vhost, &declare.name);
    let refused = |text: String| Err(amqp_error(ReplyCode::PreconditionFailed, text));
    check_name_argument(arguments, DEAD_LETTER_EXCHANGE, &resource())?;
    if let Some(value) = arguments.inner().get(QUEUE_TYPE)
        && let Err(reason) = arguments::check_queue_type(value, arguments)
    {
        return refused(format!("invalid arg '{QUEUE_TYPE}' for {}: {reason}", resource()));
    }
    let kind = QueueKind::of(arguments);
    let checks = arguments::checks().filter(|(key, _)| !kind.is_unsupported(key));
    for (key, check) in checks {
        let Some(value) = arguments.inner().get(key) else { continue };
        if let Err(reason) = check(value, arguments).and_then(|()| check_stricter_rules(key, value)) {
            return refused(format!("invalid arg '{key}' for {}: {reason}", resource()));
        }
    }
    if let Some(key) = arguments.inner().keys().find(|key| kind.is_unsupported(key.as_str())) {
        return refused(format!("invalid arg '{key}' for {} of queue type {}", resource(), kind.module()));
    }
    if let Some((key, cause)) = refused_argument(arguments) {
        return refused(format!("invalid arg '{key}' for {}: {cause}", resource()));
    }
    if kind == QueueKind::Classic {
        return Ok(());
    }
    let wrong = [
        ("auto-delete", declare.auto_delete),
        ("exclusive-owner", declare.exclusive.is_some()),
        ("non-durable", !declare.durable),
    ];
    match wrong.into_iter().find(|(_, wrong)| *wrong) {
        Some((property, _)) => refused(format!("invalid property '{property}' for {}", resource())),
        None => Ok(()),
    }
}

/// Refuses values that early releases accepted, and that may therefore appear in logs.
fn check_stricter_rules(key: &str, value: &AMQPValue) -> Result<(), String> {
    match key {
        "x-max-age" => match arguments::bytes(value) {
            Some(age) if age.iter().take_while(|byte| byte.is_ascii_digit()).all(|digit| *digit == b'0') => {
                Err("invalid_max_age".to_owned())
            }
            Some(_) | None => Ok(()),
        },
        "x-queue-leader-locator" if arguments::bytes(value) == Some(b"min-masters") => {
            Err("invalid_queue_locator_arg".to_owned())
        }
        _ => Ok(()),
    }
}

/// Validates a consumer's arguments, except for the stream offset, which is validated when it is parsed.
///
/// # Errors
/// Returns a 406 error if a value is invalid (`invalid arg 'x-priority' for queue 'q' in vhost '/': "expected
/// integer, got longstr"`), or if the queue's type does not support an argument (`invalid arg 'x-priority'
/// for queue 'q' in vhost '/' of queue type rabbit_stream_queue`).
pub fn check_consumer_arguments(spec: &QueueSpec, arguments: &FieldTable) -> Result<(), AmqpError> {
    if arguments.inner().is_empty() {
        return Ok(());
    }
    let kind = QueueKind::of(&spec.arguments);
    let (own, foreign) = match kind {
        QueueKind::Stream => (STREAM_CONSUMER_ARGUMENTS, QUEUE_CONSUMER_ARGUMENTS),
        QueueKind::Classic | QueueKind::Quorum => (QUEUE_CONSUMER_ARGUMENTS, STREAM_CONSUMER_ARGUMENTS),
    };
    let resource = || queue_resource(&spec.vhost, &spec.name);
    for key in own {
        let Some(value) = arguments.inner().get(*key) else { continue };
        let checked = match *key {
            "x-priority" => checked_integer(value).map(drop),
            "x-consumer-timeout" => check_not_negative(value, arguments),
            _ => Ok(()),
        };
        if let Err(reason) = checked {
            let text = format!("invalid arg '{key}' for {}: {reason}", resource());
            return Err(amqp_error(ReplyCode::PreconditionFailed, text));
        }
    }
    match foreign.iter().find(|key| arguments.contains_key(key)) {
        Some(key) => {
            let text = format!("invalid arg '{key}' for {} of queue type {}", resource(), kind.module());
            Err(amqp_error(ReplyCode::PreconditionFailed, text))
        }
        None => Ok(()),
    }
}

/// A consumer's `x-priority`, clamped to the range of `i32`. The default is 0.
#[must_use]
pub fn consumer_priority(arguments: &FieldTable) -> i32 {
    let number = arguments.inner().get("x-priority").and_then(integer).unwrap_or_default();
    i32::try_from(number).unwrap_or(if number > 0 { i32::MAX } else { i32::MIN })
}
