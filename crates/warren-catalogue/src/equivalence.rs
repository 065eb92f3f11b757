//! Checks whether a declaration is equivalent to the existing queue or exchange. The broker checks
//! before it proposes, and the catalogue checks again when it applies the command.

use warren_proto::catalogue::{ExchangeKind, ExchangeRecord};
use warren_types::{AMQPValue, AmqpError, ExclusiveOwner, FieldTable, QueueSpec, ReplyCode};

use crate::arguments::ALTERNATE_EXCHANGE;
use crate::arguments::{QUEUE_TYPE, format_value, queue_type, same_value, type_name};
use crate::groups;
use crate::kinds::QueueKind;
use crate::names::{amqp_error, exchange_resource, queue_resource};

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
    if existing.exclusive != declared.exclusive {
        return Err(locked_error(existing));
    }
    let resource = || queue_resource(&existing.vhost, &existing.name);
    let durable = declared.durable && declared.exclusive.is_none();
    check_field("durable", &resource, durable, existing.durable)?;
    check_field("auto_delete", &resource, declared.auto_delete, existing.auto_delete)?;
    for key in QueueKind::of(&existing.arguments).arguments() {
        if *key == QUEUE_TYPE {
            let (received, current) = (queue_type(declared.arguments), queue_type(&existing.arguments));
            check_field(key, &resource, received, current)?;
        } else {
            check_argument(key, &resource, declared.arguments, &existing.arguments)?;
        }
    }
    if QueueKind::of(&existing.arguments) != QueueKind::Stream {
        for key in groups::arguments::ARGUMENTS {
            if !groups::arguments::is_equivalent(key, declared.arguments, &existing.arguments) {
                check_argument(key, &resource, declared.arguments, &existing.arguments)?;
            }
        }
    }
    Ok(())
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
    check_argument(ALTERNATE_EXCHANGE, &resource, &declared.arguments, &existing.arguments)?;
    if existing.kind == ExchangeKind::ConsistentHash {
        for key in ["hash-header", "hash-property"] {
            check_argument(key, &resource, &declared.arguments, &existing.arguments)?;
        }
    }
    Ok(())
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
