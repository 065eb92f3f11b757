//! An error for a client, with the method that caused it. The code determines whether the channel or the
//! connection closes.

use warren_types::{AmqpError, CloseScope, ReplyCode};

/// A class ID and method ID (0-9-1 §1.1.2). `(0, 0)` marks an error that was not caused by a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MethodId {
    /// The class ID.
    pub class: u16,
    /// The method ID within the class.
    pub method: u16,
}

impl MethodId {
    /// The ID reported for errors that were not caused by a method.
    pub const NONE: Self = Self::new(0, 0);
    /// `basic.publish`.
    pub const PUBLISH: Self = Self::new(60, 40);

    /// Creates an ID from a class ID and a method ID.
    #[must_use]
    pub const fn new(class: u16, method: u16) -> Self {
        Self { class, method }
    }
}

/// An error that closes a channel or the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) error: AmqpError,
    pub(crate) id: MethodId,
}

impl Fault {
    pub(crate) fn new(code: ReplyCode, text: impl Into<String>, id: MethodId) -> Self {
        Self { error: AmqpError::new(code, text), id }
    }

    /// Creates the fault for a broker response that does not match its request. This indicates a bug in the
    /// broker, not in the client.
    pub(crate) fn mismatched_reply(id: MethodId) -> Self {
        Self::new(ReplyCode::InternalError, "the broker's response does not match the request", id)
    }

    pub(crate) fn closes_connection(&self) -> bool {
        self.error.code.scope() == CloseScope::Connection
    }
}
