//! Reply codes (0-9-1 §1.1.1 constants, with RabbitMQ's levels) and the error that carries one to a client.

use std::fmt;

/// Whether an error closes the channel or the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseScope {
    /// The channel on which the error happened.
    Channel,
    /// The whole connection.
    Connection,
}

macro_rules! reply_codes {
    ($($(#[$doc:meta])* $name:ident = $code:literal, $text:literal, $scope:ident;)*) => {
        /// A reply code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum ReplyCode { $($(#[$doc])* $name,)* }

        impl ReplyCode {
            /// Returns the numeric code that is sent on the wire.
            #[must_use]
            pub fn code(self) -> u16 {
                match self { $(Self::$name => $code,)* }
            }

            /// Returns the reply code with this numeric value, if there is one.
            #[must_use]
            pub fn from_code(code: u16) -> Option<Self> {
                match code { $($code => Some(Self::$name),)* _ => None }
            }

            /// The name of the code, which prefixes reply texts.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// Returns whether RabbitMQ closes the channel or the connection for this code. Errors on channel
            /// 0 always close the connection.
            #[must_use]
            pub fn scope(self) -> CloseScope {
                match self { $(Self::$name => CloseScope::$scope,)* }
            }
        }
    };
}

reply_codes! {
    /// A normal close.
    ReplySuccess = 200, "REPLY_SUCCESS", Channel;
    /// The content is larger than allowed.
    ContentTooLarge = 311, "CONTENT_TOO_LARGE", Channel;
    /// A mandatory message was unroutable.
    NoRoute = 312, "NO_ROUTE", Channel;
    /// No consumer could take an immediate message.
    NoConsumers = 313, "NO_CONSUMERS", Channel;
    /// An operator or a shutdown closed the connection.
    ConnectionForced = 320, "CONNECTION_FORCED", Connection;
    /// The user lacks a permission.
    AccessRefused = 403, "ACCESS_REFUSED", Channel;
    /// No such queue or exchange.
    NotFound = 404, "NOT_FOUND", Channel;
    /// The queue is exclusive to another connection.
    ResourceLocked = 405, "RESOURCE_LOCKED", Channel;
    /// A precondition of the request failed.
    PreconditionFailed = 406, "PRECONDITION_FAILED", Channel;
    /// A malformed frame.
    FrameError = 501, "FRAME_ERROR", Connection;
    /// A malformed field.
    SyntaxError = 502, "SYNTAX_ERROR", Connection;
    /// A method that is invalid in this state.
    CommandInvalid = 503, "COMMAND_INVALID", Connection;
    /// The channel is not open, or was opened twice.
    ChannelError = 504, "CHANNEL_ERROR", Connection;
    /// A frame out of sequence.
    UnexpectedFrame = 505, "UNEXPECTED_FRAME", Connection;
    /// The server is out of resources.
    ResourceError = 506, "RESOURCE_ERROR", Connection;
    /// The server prohibits the operation.
    NotAllowed = 530, "NOT_ALLOWED", Connection;
    /// The feature is not implemented.
    NotImplemented = 540, "NOT_IMPLEMENTED", Connection;
    /// The broker encountered an internal error.
    InternalError = 541, "INTERNAL_ERROR", Connection;
}

/// An error for a client: a reply code, and the part of the reply text after `CODE_NAME - `.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AmqpError {
    /// The code.
    pub code: ReplyCode,
    /// The explanation, without the code's name.
    pub text: String,
}

impl AmqpError {
    /// Whether the user lacks a permission. Other errors with the same code are about the request itself.
    #[must_use]
    pub fn is_missing_permission(&self) -> bool {
        let starts = ["configure access to ", "write access to ", "read access to ", "access to "];
        self.code == ReplyCode::AccessRefused && starts.iter().any(|start| self.text.starts_with(start))
    }

    /// Whether a limit, such as a virtual host's number of queues, prevents the request.
    #[must_use]
    pub fn is_limit_reached(&self) -> bool {
        self.code == ReplyCode::PreconditionFailed && self.text.ends_with("is reached")
    }

    /// Whether the node or its cluster is unavailable, so that the client should retry. A protocol must not report
    /// such an error as a refusal of access.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(self.code, ReplyCode::ConnectionForced | ReplyCode::InternalError)
    }

    /// Whether a message's user id differs from the login.
    #[must_use]
    pub fn is_wrong_user_id(&self) -> bool {
        self.code == ReplyCode::PreconditionFailed && self.text.starts_with("user_id property set to ")
    }

    /// Creates an error from a reply code and an explanation.
    #[must_use]
    pub fn new(code: ReplyCode, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }

    /// Returns the full reply text, `CODE_NAME - explanation`. As in RabbitMQ, it is truncated to 255 bytes
    /// with a trailing `...`.
    #[must_use]
    pub fn reply_text(&self) -> String {
        let mut text = format!("{} - {}", self.code.name(), self.text);
        if text.len() > 255 {
            text.truncate(text.floor_char_boundary(252));
            text.push_str("...");
        }
        text
    }
}

impl fmt::Display for AmqpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reply_text())
    }
}

impl std::error::Error for AmqpError {}
