//! Validates names, and builds the errors that name a resource, with RabbitMQ's texts.

use warren_types::{AmqpError, ReplyCode};

/// Maximum length of a name in bytes, which is the limit of a short string (AMQP 0-9-1, section 4.2.5.3).
const NAME_MAX_BYTES: usize = 255;

/// Prefix of names that are reserved for the broker.
const RESERVED_PREFIX: &str = "amq.";

/// Prefix of the hidden queues for direct reply-to.
const REPLY_QUEUE_PREFIX: &str = "amq.rabbitmq.reply-to.";

/// Prefix of history queues. The exchange's name follows it.
const HISTORY_QUEUE_PREFIX: &str = "amq.rabbitmq.recent-history.";

/// Prefix of the holding queues of delayed-message exchanges. The exchange's name follows it.
const HOLDING_QUEUE_PREFIX: &str = "amq.rabbitmq.delayed.";

/// Whether the queue is internal to the broker. Such queues are not listed and do not count against
/// limits.
#[must_use]
pub fn is_hidden(queue: &str) -> bool {
    queue.starts_with(REPLY_QUEUE_PREFIX) || owning_exchange(queue).is_some()
}

/// Returns whether this is one of the queues in which MQTT keeps retained messages, wills, timers and QoS 2 state.
#[must_use]
pub fn is_internal(queue: &str) -> bool {
    let Some((kind, rest)) = queue.strip_prefix("mqtt-").and_then(|rest| rest.split_once('-')) else {
        return false;
    };
    match kind {
        "will" | "expiry" => true,
        "wills" | "retained" => rest.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'-' | b'+')),
        "subscription" => rest.ends_with("qos2") && !rest.starts_with("$share/"),
        _ => false,
    }
}

/// Returns whether an internal queue belongs to its whole virtual host, and not to one session.
pub(crate) fn is_of_vhost(internal_queue: &str) -> bool {
    ["mqtt-wills-", "mqtt-retained-"].iter().any(|prefix| internal_queue.starts_with(prefix))
}

/// The name of an exchange's history queue.
pub(crate) fn history_queue_name(exchange: &str) -> String {
    format!("{HISTORY_QUEUE_PREFIX}{exchange}")
}

/// The name of the exchange that a history queue belongs to.
#[must_use]
pub fn history_exchange(queue: &str) -> Option<&str> {
    queue.strip_prefix(HISTORY_QUEUE_PREFIX)
}

/// The name of the queue in which an exchange holds the delayed messages that match nothing yet.
pub(crate) fn holding_queue_name(exchange: &str) -> String {
    format!("{HOLDING_QUEUE_PREFIX}{exchange}")
}

/// The name of the exchange that a holding queue belongs to.
#[must_use]
pub fn holding_exchange(queue: &str) -> Option<&str> {
    queue.strip_prefix(HOLDING_QUEUE_PREFIX)
}

/// The name of the exchange that a history queue or a holding queue belongs to.
#[must_use]
pub fn owning_exchange(queue: &str) -> Option<&str> {
    history_exchange(queue).or_else(|| holding_exchange(queue))
}

pub(crate) fn amqp_error(code: ReplyCode, text: impl Into<String>) -> AmqpError {
    AmqpError::new(code, text)
}

/// Formats a queue for error texts, as in `queue 'q' in vhost '/'`.
pub(crate) fn queue_resource(vhost: &str, name: &str) -> String {
    format!("queue '{name}' in vhost '{vhost}'")
}

/// Formats an exchange for error texts, as in `exchange 'x' in vhost '/'`.
pub(crate) fn exchange_resource(vhost: &str, name: &str) -> String {
    format!("exchange '{name}' in vhost '{vhost}'")
}

/// Returns the 404 error for a missing queue: `no queue 'q' in vhost '/'`.
#[must_use]
pub fn no_queue(vhost: &str, name: &str) -> AmqpError {
    amqp_error(ReplyCode::NotFound, format!("no {}", queue_resource(vhost, name)))
}

/// Returns the 404 error for a missing exchange: `no exchange 'x' in vhost '/'`.
#[must_use]
pub fn no_exchange(vhost: &str, name: &str) -> AmqpError {
    amqp_error(ReplyCode::NotFound, format!("no {}", exchange_resource(vhost, name)))
}

/// Returns the 530 error for a missing virtual host: `vhost <v> not found`.
pub(crate) fn no_vhost(vhost: &str) -> AmqpError {
    amqp_error(ReplyCode::NotAllowed, format!("vhost {vhost} not found"))
}

/// Returns the 404 error for a missing user: `no user '<u>'`.
pub(crate) fn no_user(user: &str) -> AmqpError {
    amqp_error(ReplyCode::NotFound, format!("no user '{user}'"))
}

/// Checks that the name is not the default exchange, which cannot be declared, deleted or bound.
///
/// # Errors
/// Returns a 403 error (`operation not permitted on the default exchange`) if the name is empty.
pub fn check_not_default_exchange(name: &str) -> Result<(), AmqpError> {
    if name.is_empty() {
        return Err(amqp_error(ReplyCode::AccessRefused, "operation not permitted on the default exchange"));
    }
    Ok(())
}

/// Checks that a client may create an exchange with this name. Call it only for a new exchange, because
/// clients may redeclare the predeclared ones.
///
/// # Errors
/// Returns a 403 error if the name is reserved: `exchange name 'amq.x' contains reserved prefix 'amq.*'`.
pub fn check_exchange_name(name: &str) -> Result<(), AmqpError> {
    check_reserved("exchange", name)
}

/// Checks that a client may declare a queue with this name. RabbitMQ refuses a reserved name even if the
/// queue exists. Do not call it for server-generated names, which have the reserved prefix.
///
/// # Errors
/// Returns a 403 error if the name is reserved: `queue name 'amq.x' contains reserved prefix 'amq.*'`.
pub fn check_queue_name(name: &str) -> Result<(), AmqpError> {
    check_reserved("queue", name)
}

fn check_reserved(kind: &str, name: &str) -> Result<(), AmqpError> {
    if name.starts_with(RESERVED_PREFIX) {
        return Err(amqp_error(
            ReplyCode::AccessRefused,
            format!("{kind} name '{name}' contains reserved prefix 'amq.*'"),
        ));
    }
    Ok(())
}

/// Checks that the exchange may be deleted. Reserved names are refused even if no such exchange exists.
///
/// # Errors
/// Returns a 403 error for the default exchange, or for a reserved name (`deletion of system exchange
/// 'amq.direct' in vhost '/' not allowed`).
pub fn check_exchange_deletable(vhost: &str, name: &str) -> Result<(), AmqpError> {
    check_not_default_exchange(name)?;
    if name.starts_with(RESERVED_PREFIX) {
        return Err(amqp_error(
            ReplyCode::AccessRefused,
            format!("deletion of system {} not allowed", exchange_resource(vhost, name)),
        ));
    }
    Ok(())
}

/// Refuses names that are too long for AMQP, which the HTTP API could otherwise create.
pub(crate) fn check_length(what: &str, name: &str) -> Result<(), AmqpError> {
    if name.len() > NAME_MAX_BYTES {
        return Err(amqp_error(
            ReplyCode::PreconditionFailed,
            format!("{what} is {} bytes long, more than {NAME_MAX_BYTES}", name.len()),
        ));
    }
    Ok(())
}

/// Like [`check_length`], but also refuses an empty name.
pub(crate) fn check_name(what: &str, name: &str) -> Result<(), AmqpError> {
    if name.is_empty() {
        return Err(amqp_error(ReplyCode::PreconditionFailed, format!("{what} is empty")));
    }
    check_length(what, name)
}

/// The global parameter with the time of the last backup that a cluster took while it was not a primary.
pub(crate) const LAST_LOCAL_BACKUP: &str = "internal_last_local_backup";

/// Whether a standby keeps its own value of a global parameter: a login to the management UI, or its last backup.
pub(crate) fn is_local_parameter(parameter: &str) -> bool {
    parameter.starts_with("internal_session_") || parameter == LAST_LOCAL_BACKUP
}
