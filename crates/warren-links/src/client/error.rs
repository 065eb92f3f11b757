//! The AMQP client's error type.

/// The reply code for a queue or exchange that does not exist.
pub(crate) const NOT_FOUND: u16 = 404;
/// The reply code for another connection's exclusive queue, and for `basic.get` on a quorum queue with a single active
/// consumer.
pub(crate) const RESOURCE_LOCKED: u16 = 405;
/// The reply code for a request whose conditions or arguments do not match.
pub(crate) const PRECONDITION_FAILED: u16 = 406;
/// The reply code with which a quorum queue refuses a conditional deletion, and a stream `basic.get`.
pub(crate) const NOT_IMPLEMENTED: u16 = 540;

/// An error returned by a [`Connection`](super::Connection). Only [`ClientError::Channel`] leaves the
/// connection usable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The server closed the channel, for example with 404 because a queue does not exist. The channel's
    /// number can be reused, and its consumers and unconfirmed publishes are lost.
    #[error("{code} {text}")]
    Channel {
        /// The reply code.
        code: u16,
        /// The reply text.
        text: String,
    },
    /// The server closed the connection.
    #[error("the broker closed the connection: {code} {text}")]
    Closed {
        /// The reply code.
        code: u16,
        /// The reply text.
        text: String,
    },
    /// The socket failed, or the peer closed it.
    #[error("connection lost: {0}")]
    ConnectionLost(String),
    /// The broker cannot be reached.
    #[error("failed to connect to {address}: {reason}")]
    Unreachable {
        /// The address, without credentials.
        address: String,
        /// The operating system's error.
        reason: String,
    },
    /// The broker has cancelled the link's consumer.
    #[error(
        "the broker cancelled the consumer: its queue was deleted or is unavailable, or a delivery timed out"
    )]
    Cancelled,
    /// The queue or exchange at an AMQP 1.0 address does not exist.
    #[error("{0}")]
    AddressNotFound(String),
    /// The URI specifies a host or file that the operator has not allowed.
    #[error("{0}")]
    NotAllowed(String),
    /// The certificates that the URI specifies cannot be used.
    #[error("{0}")]
    Certificates(String),
    /// The server offers none of the requested SASL mechanisms.
    #[error("no requested SASL mechanism is available; the broker offers {0}")]
    Mechanism(String),
    /// The broker refused the login.
    #[error("login refused: {0}")]
    Login(String),
    /// The server violated the protocol, or reported an AMQP 1.0 error.
    #[error("{0}")]
    Protocol(String),
    /// The server did not respond in time.
    #[error("timed out after {0} s waiting for the broker")]
    TimedOut(u64),
    /// A name exceeds the length of an AMQP short string.
    #[error("a name is longer than 255 bytes")]
    TooLong,
}

impl ClientError {
    /// The reply code, if the server gave one.
    #[must_use]
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Channel { code, .. } | Self::Closed { code, .. } => Some(*code),
            Self::ConnectionLost(_)
            | Self::Unreachable { .. }
            | Self::Cancelled
            | Self::AddressNotFound(_)
            | Self::NotAllowed(_)
            | Self::Certificates(_)
            | Self::Mechanism(_)
            | Self::Login(_)
            | Self::Protocol(_)
            | Self::TimedOut(_)
            | Self::TooLong => None,
        }
    }

    /// Whether the broker closed only the channel, with this reply code.
    #[must_use]
    pub fn is_channel_error(&self, expected: u16) -> bool {
        matches!(self, Self::Channel { code, .. } if *code == expected)
    }
}

impl From<std::io::Error> for ClientError {
    fn from(error: std::io::Error) -> Self {
        Self::ConnectionLost(error.to_string())
    }
}
