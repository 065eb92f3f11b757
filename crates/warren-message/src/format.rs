//! The encoding of properties (0-9-1 §4.2.6.1): a word of flags, then the values of the properties that are
//! set, in order.

use warren_types::table::TableError;
use warren_types::{AmqpError, ReplyCode};

/// An error in encoded properties.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertiesError {
    /// The data ends in the middle of a property.
    #[error("cannot decode content header")]
    Truncated,
    /// There are trailing bytes after the last property. A second flags word also causes this error.
    #[error("cannot decode content header")]
    Trailing,
    /// The headers are malformed.
    #[error(transparent)]
    Headers(#[from] TableError),
}

impl PropertiesError {
    /// Returns the error to send to the client: 502 for malformed headers, and 501 otherwise.
    #[must_use]
    pub fn error(self) -> AmqpError {
        let code = match self {
            Self::Truncated | Self::Trailing => ReplyCode::FrameError,
            Self::Headers(_) => ReplyCode::SyntaxError,
        };
        AmqpError::new(code, self.to_string())
    }
}

/// How a property is encoded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    ShortString,
    Table,
    Octet,
    LongLong,
}

pub(crate) const CONTENT_TYPE: usize = 0;
pub(crate) const CONTENT_ENCODING: usize = 1;
pub(crate) const HEADERS: usize = 2;
pub(crate) const DELIVERY_MODE: usize = 3;
pub(crate) const PRIORITY: usize = 4;
pub(crate) const CORRELATION_ID: usize = 5;
pub(crate) const REPLY_TO: usize = 6;
pub(crate) const EXPIRATION: usize = 7;
pub(crate) const MESSAGE_ID: usize = 8;
pub(crate) const TIMESTAMP: usize = 9;
pub(crate) const TYPE: usize = 10;
pub(crate) const USER_ID: usize = 11;
pub(crate) const APP_ID: usize = 12;
pub(crate) const CLUSTER_ID: usize = 13;

/// The encoding of each property of the `basic` class, in wire order. The first corresponds to the highest
/// flag bit.
pub(crate) const KINDS: [Kind; 14] = [
    Kind::ShortString,
    Kind::ShortString,
    Kind::Table,
    Kind::Octet,
    Kind::Octet,
    Kind::ShortString,
    Kind::ShortString,
    Kind::ShortString,
    Kind::ShortString,
    Kind::LongLong,
    Kind::ShortString,
    Kind::ShortString,
    Kind::ShortString,
    Kind::ShortString,
];

/// Splits the property flags from the encoded values.
pub(crate) fn split_flags(bytes: &[u8]) -> Option<(u16, &[u8])> {
    let (flags, list) = bytes.split_first_chunk::<2>()?;
    Some((u16::from_be_bytes(*flags), list))
}

/// The flag of the property at this index.
pub(crate) fn bit(index: usize) -> u16 {
    0x8000 >> index
}

/// The encoded length of the property at the front of `rest`, including its length prefix.
pub(crate) fn length_of(kind: Kind, rest: &[u8]) -> Option<usize> {
    match kind {
        Kind::Octet => Some(1),
        Kind::LongLong => Some(8),
        Kind::ShortString => rest.first().map(|length| 1 + usize::from(*length)),
        Kind::Table => {
            rest.first_chunk::<4>().map(|length| (u32::from_be_bytes(*length) as usize).saturating_add(4))
        }
    }
}
