//! Errors in decoding bytes from a log or from another node.

/// A decoding error. An error in a log entry stops the replica. An error in a message from another
/// node closes the stream.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not the expected Protobuf message.
    #[error("malformed {what}: {reason}")]
    Malformed {
        /// The kind of message that was being decoded.
        what: &'static str,
        /// The decoder's reason.
        reason: String,
    },
    /// A required field is missing, or a field is out of range.
    #[error("{what}: invalid or missing {field}")]
    Field {
        /// The kind of message that was being decoded.
        what: &'static str,
        /// The field.
        field: &'static str,
    },
    /// The message was written by a newer version.
    #[error("{what} has format version {found}, but this release supports only versions up to {known}")]
    Version {
        /// The kind of message that was being decoded.
        what: &'static str,
        /// The version that was found.
        found: u32,
        /// The newest version that this release supports.
        known: u32,
    },
    /// The message contains an unknown operation.
    #[error("{what} contains an operation that this release does not support")]
    Unknown {
        /// The kind of message that was being decoded.
        what: &'static str,
    },
}

/// Decodes a message's format tag. `what` names the enclosing value in the error.
pub(crate) fn message_format(
    what: &'static str,
    tag: u32,
) -> Result<warren_types::MessageFormat, DecodeError> {
    let tag = u8::try_from(tag).map_err(|_| DecodeError::Field { what, field: "format" })?;
    Ok(warren_types::MessageFormat(tag))
}

/// Decodes each item. Unlike `collect` into a `Result`, it allocates once.
pub(crate) fn decode_all<W, T>(
    items: Vec<W>,
    decode: impl Fn(W) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let mut decoded = Vec::with_capacity(items.len());
    for item in items {
        decoded.push(decode(item)?);
    }
    Ok(decoded)
}
