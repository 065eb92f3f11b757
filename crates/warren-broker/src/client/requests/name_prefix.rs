//! Handles `x-name-prefix`, with which a client chooses the start of a server-named queue's name.

use warren_types::request::QueueDeclare;
use warren_types::{AMQPValue, AmqpError, ReplyCode};

const ARGUMENT: &str = "x-name-prefix";
const PREFIX_MAX_BYTES: usize = 64;
/// The broker hides the queues with such names, or acts on them.
const INTERNAL_PREFIX: &str = "amq.rabbitmq.";

/// Removes the argument, which is never stored or compared, and returns the prefix if the broker names the queue. As in
/// RabbitMQ, a value that is empty or no string is ignored.
///
/// # Errors
/// Returns 406 if the prefix is too long or not UTF-8, and 403 if it is reserved.
pub(super) fn take(declare: &mut QueueDeclare) -> Result<Option<String>, AmqpError> {
    if !declare.arguments.contains_key(ARGUMENT) {
        return Ok(None);
    }
    let mut arguments = declare.arguments.inner().clone();
    let value = arguments.remove(ARGUMENT).filter(|_| declare.name.is_empty() && !declare.passive);
    declare.arguments = arguments.into();
    let Some(AMQPValue::LongString(prefix)) = value else { return Ok(None) };
    let refuse = |code, cause: &str| AmqpError::new(code, format!("invalid arg '{ARGUMENT}': {cause}"));
    let prefix = match prefix.as_bytes() {
        [] => return Ok(None),
        bytes if bytes.len() > PREFIX_MAX_BYTES => {
            let cause = format!("its {} bytes exceed the {PREFIX_MAX_BYTES}-byte limit", bytes.len());
            return Err(refuse(ReplyCode::PreconditionFailed, &cause));
        }
        bytes => {
            str::from_utf8(bytes).map_err(|_| refuse(ReplyCode::PreconditionFailed, "it is not UTF-8"))?
        }
    };
    // Clients' requests lose the line breaks in a name, so they could not address such a queue.
    let prefix = prefix.replace(['\r', '\n'], "");
    if prefix.starts_with(INTERNAL_PREFIX) {
        let cause = format!("'{prefix}' contains reserved prefix '{INTERNAL_PREFIX}*'");
        return Err(refuse(ReplyCode::AccessRefused, &cause));
    }
    Ok(Some(prefix))
}
