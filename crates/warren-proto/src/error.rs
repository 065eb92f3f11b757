//! Errors in decoding bytes from a log or from another node.

/// A decoding error. In a log it stops the replica; from another node it ends the stream.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not the expected Protobuf message.
    #[error("malformed {what}: {reason}")]
    Malformed {
        /// The message.
        what: &'static str,
        /// The decoder's reason.
        reason: String,
    },
    /// A required field is missing, or a field is out of range.
    #[error("{what}: bad or missing {field}")]
    Field {
        /// The message.
        what: &'static str,
        /// The field.
        field: &'static str,
    },
    /// Written by a newer version.
    #[error("{what} of a newer version ({found}); this version knows up to {known}")]
    Version {
        /// The message.
        what: &'static str,
        /// The version that was found.
        found: u32,
        /// The newest known here.
        known: u32,
    },
    /// An operation that this version does not know.
    #[error("{what} holds an operation that this version does not know")]
    Unknown {
        /// The message.
        what: &'static str,
    },
}
