//! The errors that detach a link, end a session, close a connection or reject a message (§2.8.14).
#![allow(missing_docs, reason = "the specification's error conditions")]

use warren_types::{AmqpError, ReplyCode};

use crate::composite::composites;
use crate::{Symbol, Value};

pub const INTERNAL_ERROR: &str = "amqp:internal-error";
pub const NOT_FOUND: &str = "amqp:not-found";
pub const UNAUTHORIZED_ACCESS: &str = "amqp:unauthorized-access";
pub const DECODE_ERROR: &str = "amqp:decode-error";
pub const RESOURCE_LIMIT_EXCEEDED: &str = "amqp:resource-limit-exceeded";
pub const NOT_ALLOWED: &str = "amqp:not-allowed";
pub const INVALID_FIELD: &str = "amqp:invalid-field";
pub const NOT_IMPLEMENTED: &str = "amqp:not-implemented";
pub const RESOURCE_LOCKED: &str = "amqp:resource-locked";
pub const PRECONDITION_FAILED: &str = "amqp:precondition-failed";
pub const RESOURCE_DELETED: &str = "amqp:resource-deleted";
pub const ILLEGAL_STATE: &str = "amqp:illegal-state";
pub const CONNECTION_FORCED: &str = "amqp:connection:forced";
pub const FRAMING_ERROR: &str = "amqp:connection:framing-error";
pub const WINDOW_VIOLATION: &str = "amqp:session:window-violation";
pub const HANDLE_IN_USE: &str = "amqp:session:handle-in-use";
pub const UNATTACHED_HANDLE: &str = "amqp:session:unattached-handle";
pub const TRANSFER_LIMIT_EXCEEDED: &str = "amqp:link:transfer-limit-exceeded";
pub const MESSAGE_SIZE_EXCEEDED: &str = "amqp:link:message-size-exceeded";

/// The maximum length of a description, so that an error fits the smallest frame size of 512 bytes.
const DESCRIPTION_MAX_BYTES: usize = 400;

composites! {
    /// An error with its condition.
    Error = ERROR {
        condition: Symbol,
        description: Option<String>,
        info: Option<Vec<(Value, Value)>>,
    }
}

impl Error {
    /// Creates an error. A long description is truncated.
    pub fn new(condition: &str, description: impl Into<String>) -> Self {
        let mut description = description.into();
        description.truncate(description.floor_char_boundary(DESCRIPTION_MAX_BYTES));
        Self { condition: condition.into(), description: Some(description), info: None }
    }

    /// Adds an entry to the error's `info`.
    #[must_use]
    pub fn with_info(mut self, key: &str, value: Value) -> Self {
        self.info.get_or_insert_default().push((Value::symbol(key), value));
        self
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.condition.0, self.description.as_deref().unwrap_or("no description"))
    }
}

impl From<AmqpError> for Error {
    fn from(error: AmqpError) -> Self {
        let condition = match error.code {
            ReplyCode::AccessRefused => UNAUTHORIZED_ACCESS,
            ReplyCode::NotFound => NOT_FOUND,
            ReplyCode::ResourceLocked => RESOURCE_LOCKED,
            ReplyCode::PreconditionFailed if error.is_limit_reached() => RESOURCE_LIMIT_EXCEEDED,
            ReplyCode::PreconditionFailed if error.is_wrong_user_id() => UNAUTHORIZED_ACCESS,
            ReplyCode::PreconditionFailed => PRECONDITION_FAILED,
            ReplyCode::ResourceError | ReplyCode::ContentTooLarge => RESOURCE_LIMIT_EXCEEDED,
            ReplyCode::NotAllowed => NOT_ALLOWED,
            ReplyCode::NotImplemented => NOT_IMPLEMENTED,
            ReplyCode::ConnectionForced => {
                return Self::new(CONNECTION_FORCED, format!("Connection forced: {}", error.text));
            }
            _ => INTERNAL_ERROR,
        };
        Self::new(condition, error.text)
    }
}
