//! Validates individual definitions without declaring them.

use warren_catalogue::{adapt_to_default_type, check_exchange_name, check_new_queue, check_queue_name};
use warren_proto::catalogue::{ApplyTo, DeclareQueue, ExchangeKind, PolicyRecord};
use warren_types::{AMQPValue, AmqpError, FieldTable, NodeId};

use super::{ExchangeInfo, PolicyInfo};

/// Validates an exchange.
///
/// # Errors
/// Returns the error that declaring the exchange would produce.
pub fn check_exchange(exchange: &ExchangeInfo) -> Result<(), AmqpError> {
    check_exchange_name(&exchange.name)?;
    ExchangeKind::parse(&exchange.kind).map(drop)
}

/// Validates a queue. `default_type` is the virtual host's default queue type, or empty.
///
/// # Errors
/// Returns the error that declaring the queue would produce.
pub fn check_queue(
    default_type: &str,
    vhost: &str,
    name: &str,
    durable: bool,
    auto_delete: bool,
    arguments: &FieldTable,
) -> Result<(), AmqpError> {
    check_queue_name(name)?;
    let mut declare = DeclareQueue {
        vhost: vhost.to_owned(),
        name: name.to_owned(),
        durable,
        exclusive: None,
        auto_delete,
        arguments: arguments.clone(),
        home: NodeId(0),
        avoid: Vec::new(),
    };
    adapt_to_default_type(default_type, &mut declare);
    let mut stored = declare.arguments.clone();
    if !default_type.is_empty() && !stored.contains_key("x-queue-type") {
        let default = warren_catalogue::default_type(default_type, durable, false, auto_delete);
        stored.insert("x-queue-type".into(), AMQPValue::LongString(default.into()));
    }
    check_new_queue(&declare, &stored)
}

/// Validates a policy.
///
/// # Errors
/// Returns the error that setting the policy would produce.
pub fn check_policy(policy: &PolicyInfo) -> Result<(), AmqpError> {
    let PolicyInfo { vhost, name, operator, pattern, apply_to, priority, definition } = policy.clone();
    let apply_to = ApplyTo::parse(&apply_to)?;
    let record = PolicyRecord { vhost, name, operator, pattern, apply_to, priority, definition };
    warren_catalogue::check_policy(record)
}
