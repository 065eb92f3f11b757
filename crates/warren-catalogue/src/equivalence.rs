//! Checks whether a declaration is equivalent to the existing queue or exchange. The broker checks
//! before it proposes, and the catalogue checks again when it applies the command.

use warren_proto::catalogue::ExchangeRecord;
use warren_types::queue_arguments::{ARGUMENTS, Argument, Origin, Value};
use warren_types::{AMQPValue, AmqpError, ExclusiveOwner, FieldTable, QueueSpec, ReplyCode};

use crate::arguments::ALTERNATE_EXCHANGE;
use crate::arguments::{QUEUE_TYPE, format_value, parse_max_age_ms, queue_type, same_value, text, type_name};
use crate::groups;
use crate::kinds::QueueKind;
use crate::names::{amqp_error, exchange_resource, queue_resource};

/// The only arguments that RabbitMQ compares under `relaxed_checks_on_redeclaration`.
const RELAXED_ARGUMENTS: [&str; 7] = [
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-single-active-consumer",
    "x-message-ttl",
];

/// A queue as a client declares it.
#[derive(Clone, Copy, Debug)]
pub struct DeclaredQueue<'a> {
    /// Whether the queue is durable as declared; an exclusive queue counts as not durable.
    pub durable: bool,
    /// The declaring connection, if the queue is exclusive.
    pub exclusive: Option<ExclusiveOwner>,
    /// Whether the queue is deleted when its last consumer unsubscribes.
    pub auto_delete: bool,
    /// The declared arguments.
    pub arguments: &'a FieldTable,
}

/// Checks that a declaration is equivalent to the existing queue. It compares exclusivity, durability,
/// auto-delete and the arguments that the queue's type supports, in RabbitMQ's order. Integers of any width
/// compare by value, and a missing `x-queue-type` means `classic`.
///
/// # Errors
/// Returns a 405 error if the queue is exclusive to another connection, or if only one of the queue and the
/// declaration is exclusive. Returns a 406 error for any other difference, for example `inequivalent arg
/// 'durable' for queue 'q' in vhost '/': received 'true' but current is 'false'`.
pub fn check_queue_equivalence(existing: &QueueSpec, declared: &DeclaredQueue<'_>) -> Result<(), AmqpError> {
    check_equivalence_with(existing, &existing.arguments, declared)
}

/// Like [`check_queue_equivalence`], as if the queue had the arguments `current`.
pub(crate) fn check_equivalence_with(
    existing: &QueueSpec,
    current: &FieldTable,
    declared: &DeclaredQueue<'_>,
) -> Result<(), AmqpError> {
    if existing.exclusive != declared.exclusive {
        return Err(locked_error(existing));
    }
    let resource = || queue_resource(&existing.vhost, &existing.name);
    let durable = declared.durable && declared.exclusive.is_none();
    check_field("durable", &resource, durable, existing.durable)?;
    check_field("auto_delete", &resource, declared.auto_delete, existing.auto_delete)?;
    let received = declared.arguments;
    if received == current {
        return Ok(());
    }
    let kind = QueueKind::of(current);
    let check = |row: &Argument| match row.origin {
        Origin::RabbitMq if row.value == Value::QueueType => match received.inner().get(QUEUE_TYPE) {
            Some(AMQPValue::Void) => {
                Err(inequivalent_error(QUEUE_TYPE, &resource(), "none", &format!("'{}'", kind.as_str())))
            }
            Some(_) | None => check_field(QUEUE_TYPE, &resource, queue_type(received), queue_type(current)),
        },
        // RabbitMQ does not compare this argument, so its clients may add it.
        Origin::RabbitMq if row.extended_to == Some(kind) && !current.contains_key(row.name) => Ok(()),
        // They may omit a timeout too, which a migrated queue can have from RabbitMQ 4.2.
        Origin::RabbitMq
            if (kind, row.name) == (QueueKind::Classic, "x-consumer-timeout")
                && !received.contains_key(row.name) =>
        {
            Ok(())
        }
        // An import removes version 1 from a queue of RabbitMQ 3, whose clients still declare it.
        Origin::RabbitMq
            if row.value == Value::Version
                && !current.contains_key(row.name)
                && received.inner().get(row.name).and_then(warren_types::table::integer) == Some(1) =>
        {
            Ok(())
        }
        Origin::Warren if groups::arguments::is_equivalent(row, received, current) => Ok(()),
        Origin::RabbitMq | Origin::Warren => check_argument(row.name, &resource, received, current),
        Origin::Plugin | Origin::PluginOption | Origin::PolicyOnly => Ok(()),
    };
    let rows = ARGUMENTS.iter().filter(|row| row.kinds.contains(&kind));
    let differences = rows.filter_map(|row| Some((row.name, check(row).err()?)));
    differences.min_by_key(|(name, _)| comparison_order(kind, name)).map_or(Ok(()), |(_, error)| Err(error))
}

/// Compares a classic declaration under relaxed checks with a quorum queue that has the arguments `current`.
pub(crate) fn check_relaxed_equivalence(
    existing: &QueueSpec,
    current: &FieldTable,
    received: &FieldTable,
) -> Result<(), AmqpError> {
    let resource = || queue_resource(&existing.vhost, &existing.name);
    RELAXED_ARGUMENTS.iter().try_for_each(|key| check_argument(key, &resource, received, current))
}

/// Whether two declarations have the same type and the same values for all other arguments.
pub(crate) fn same_arguments(one: &FieldTable, other: &FieldTable) -> bool {
    let is_within = |part: &FieldTable, whole: &FieldTable| {
        let mut entries = part.inner().iter().filter(|(key, _)| key.as_str() != QUEUE_TYPE);
        entries.all(|(key, value)| whole.inner().get(key).is_some_and(|other| same_value(value, other)))
    };
    queue_type(one) == queue_type(other) && is_within(one, other) && is_within(other, one)
}

/// Makes the same `x-max-age` in another unit equivalent. Stream clients send seconds, while operators write `7D`.
pub fn adopt_equal_max_age(current: &FieldTable, declared: &mut FieldTable) {
    const MAX_AGE: &str = "x-max-age";
    let ms =
        |arguments: &FieldTable| arguments.inner().get(MAX_AGE).and_then(text).and_then(parse_max_age_ms);
    if let Some(age) = current.inner().get(MAX_AGE)
        && ms(current).is_some()
        && ms(current) == ms(declared)
    {
        declared.insert(MAX_AGE.into(), age.clone());
    }
}

/// The error names the first difference. RabbitMQ compares in the table's order, with two exceptions.
fn comparison_order(kind: QueueKind, name: &str) -> (Option<usize>, bool) {
    let place = match (kind, name) {
        (QueueKind::Quorum, "x-expires") => "x-dead-letter-strategy",
        (QueueKind::Quorum, "x-message-ttl") => "x-delivery-limit",
        _ => name,
    };
    (ARGUMENTS.iter().position(|row| row.name == place), place != name)
}

/// Checks that a connection may use the queue for a passive declare, bind, consume, get, purge or delete.
///
/// # Errors
/// Returns a 405 error if the queue is exclusive to another connection.
pub fn check_exclusive_access(existing: &QueueSpec, caller: ExclusiveOwner) -> Result<(), AmqpError> {
    match existing.exclusive {
        Some(owner) if owner != caller => Err(locked_error(existing)),
        Some(_) | None => Ok(()),
    }
}

/// Checks that a declaration is equivalent to the existing exchange. It compares the type, durability,
/// auto-delete, the internal flag and `alternate-exchange`.
///
/// # Errors
/// Returns a 406 error if they differ, for example `inequivalent arg 'type' for exchange 'x' in vhost '/':
/// received 'fanout' but current is 'direct'`.
pub fn check_exchange_equivalence(
    vhost: &str,
    existing: &ExchangeRecord,
    declared: &ExchangeRecord,
) -> Result<(), AmqpError> {
    let resource = || exchange_resource(vhost, &existing.name);
    check_field("type", &resource, declared.kind.as_str(), existing.kind.as_str())?;
    check_field("durable", &resource, declared.durable, existing.durable)?;
    check_field("auto_delete", &resource, declared.auto_delete, existing.auto_delete)?;
    check_field("internal", &resource, declared.internal, existing.internal)?;
    check_argument(ALTERNATE_EXCHANGE, &resource, &declared.arguments, &existing.arguments)
}

fn locked_error(queue: &QueueSpec) -> AmqpError {
    amqp_error(
        ReplyCode::ResourceLocked,
        format!(
            "cannot obtain exclusive access to locked {}. It could be originally declared on another \
             connection or the exclusive property value does not match that of the original declaration.",
            queue_resource(&queue.vhost, &queue.name)
        ),
    )
}

fn inequivalent_error(key: &str, resource: &str, received: &str, current: &str) -> AmqpError {
    amqp_error(
        ReplyCode::PreconditionFailed,
        format!("inequivalent arg '{key}' for {resource}: received {received} but current is {current}"),
    )
}

fn check_field<T: PartialEq + std::fmt::Display>(
    key: &str,
    resource: &impl Fn() -> String,
    received: T,
    current: T,
) -> Result<(), AmqpError> {
    if received == current {
        return Ok(());
    }
    Err(inequivalent_error(key, &resource(), &format!("'{received}'"), &format!("'{current}'")))
}

fn check_argument(
    key: &str,
    resource: &impl Fn() -> String,
    received: &FieldTable,
    current: &FieldTable,
) -> Result<(), AmqpError> {
    let typed = |value: Option<&AMQPValue>| match value {
        None => "none".to_owned(),
        Some(value) => format!("the value '{}' of type '{}'", format_value(value), type_name(value)),
    };
    match (received.inner().get(key), current.inner().get(key)) {
        (None, None) => Ok(()),
        (Some(received), Some(current)) if same_value(received, current) => Ok(()),
        (Some(received), Some(current)) => Err(inequivalent_error(
            key,
            &resource(),
            &format!("'{}'", format_value(received)),
            &format!("'{}'", format_value(current)),
        )),
        (received, current) => Err(inequivalent_error(key, &resource(), &typed(received), &typed(current))),
    }
}
