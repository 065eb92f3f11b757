//! Decoding errors and their reason codes.

use crate::reason::Reason;

/// Why a packet could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The packet ends in the middle of a field.
    #[error("malformed packet: a field is truncated")]
    Truncated,
    /// The packet cannot be decoded.
    #[error("malformed packet: {0}")]
    Malformed(&'static str),
    /// The packet is well-formed, but violates the protocol.
    #[error("protocol error: {0}")]
    Protocol(&'static str),
    /// The packet is larger than allowed.
    #[error("a packet of {0} bytes exceeds the maximum packet size")]
    TooLarge(usize),
    /// The packet has more filters or user properties than the server accepts.
    #[error("too many {0} in a packet")]
    TooMany(&'static str),
    /// The protocol level is not supported.
    #[error("protocol level {0} is not supported")]
    Version(u8),
}

impl DecodeError {
    /// Returns the reason code to send to the client.
    #[must_use]
    pub fn reason(self) -> Reason {
        match self {
            Self::Truncated | Self::Malformed(_) => Reason::MalformedPacket,
            Self::Protocol(_) => Reason::ProtocolError,
            Self::TooLarge(_) => Reason::PacketTooLarge,
            Self::TooMany(_) => Reason::QuotaExceeded,
            Self::Version(_) => Reason::UnsupportedProtocolVersion,
        }
    }
}
