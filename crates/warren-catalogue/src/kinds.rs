//! The arguments that each queue type supports, as in RabbitMQ. They are checked before a command
//! is proposed, never when it is applied, because replaying the log of an earlier release must
//! accept whatever that release accepted.

use warren_proto::catalogue::DeclareQueue;
pub use warren_types::queue_arguments::QueueKind;
use warren_types::queue_arguments::{Argument, Origin, Validation, Value};
use warren_types::{AMQPValue, AmqpError, FieldTable, QueueSpec, ReplyCode};

use crate::arguments::{
    DEAD_LETTER_EXCHANGE, QUEUE_TYPE, check_argument, check_name_argument, check_not_negative,
    check_stricter_rules, check_value, checked_integer, integer, text, without,
};
use crate::groups::arguments::{GROUP_BY, is_linear_retry};
use crate::groups::conflicts::refused_argument;
use crate::names::{amqp_error, queue_resource};

const QUEUE_CONSUMER_ARGUMENTS: &[&str] = &["x-priority", "x-consumer-timeout"];
const STREAM_CONSUMER_ARGUMENTS: &[&str] =
    &["x-stream-offset", "x-stream-filter", "x-stream-match-unfiltered"];

/// Returns the first argument by name that a queue type does not support.
fn unsupported_argument(kind: QueueKind, arguments: &FieldTable) -> Option<&'static str> {
    Argument::all_in(arguments).filter(|(row, _)| row.is_refused_by(kind)).map(|(row, _)| row.name).min()
}

/// Removes an `x-queue-type` that stands for the default type.
pub(crate) fn drop_empty_type(arguments: &mut FieldTable) {
    if matches!(arguments.inner().get(QUEUE_TYPE).and_then(text), Some("" | "undefined")) {
        *arguments = without(&[QUEUE_TYPE], arguments);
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
    drop_empty_type(arguments);
    if arguments.contains_key(QUEUE_TYPE) {
        return;
    }
    let refuses = |kind, arguments: &FieldTable| unsupported_argument(kind, arguments).is_some();
    let ignored =
        Argument::all_in(arguments).filter(|(row, _)| row.is_ignored() && row.kinds == [QueueKind::Classic]);
    let rest = without(&ignored.map(|(row, _)| row.name).collect::<Vec<_>>(), arguments);
    // A client that asks for RabbitMQ's delayed retries expects the quorum queue that it would get there.
    let expects_quorum = kind == QueueKind::Quorum
        && !name.is_empty()
        && Argument::all_in(arguments).any(|(row, _)| is_linear_retry(row));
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
        && let Err(reason) = check_value(Value::QueueType, value)
    {
        return refused(format!("invalid arg '{QUEUE_TYPE}' for {}: {reason}", resource()));
    }
    let kind = QueueKind::of(arguments);
    for (row, value) in Argument::all_in(arguments) {
        // `refused_argument` checks Warren's own arguments.
        if row.is_refused_by(kind) || row.validation == Validation::Never || row.origin == Origin::Warren {
            continue;
        }
        let key = row.name;
        if let Err(reason) =
            check_argument(row, value, arguments).and_then(|()| check_stricter_rules(key, value))
        {
            return refused(format!("invalid arg '{key}' for {}: {reason}", resource()));
        }
    }
    if let Some(key) = unsupported_argument(kind, arguments) {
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
            "x-consumer-timeout" => check_not_negative(value).map(drop),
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
