//! The wire format. A frame is a u32 size that does not count itself, a u16 key, a u16 version and the command's
//! fields. Numbers are big-endian.

mod decode;
mod encode;
mod reader;

use warren_types::stream::StreamError;

pub(crate) use self::decode::{Frame, Request};
pub(crate) use self::encode::Writer;
pub(crate) use self::reader::Reader;

/// The length of a frame's size field.
pub(crate) const SIZE_BYTES: usize = 4;

/// The keys of the commands.
pub(crate) mod key {
    pub(crate) const DECLARE_PUBLISHER: u16 = 1;
    pub(crate) const PUBLISH: u16 = 2;
    pub(crate) const PUBLISH_CONFIRM: u16 = 3;
    pub(crate) const PUBLISH_ERROR: u16 = 4;
    pub(crate) const QUERY_PUBLISHER_SEQUENCE: u16 = 5;
    pub(crate) const DELETE_PUBLISHER: u16 = 6;
    pub(crate) const SUBSCRIBE: u16 = 7;
    pub(crate) const DELIVER: u16 = 8;
    pub(crate) const CREDIT: u16 = 9;
    pub(crate) const STORE_OFFSET: u16 = 10;
    pub(crate) const QUERY_OFFSET: u16 = 11;
    pub(crate) const UNSUBSCRIBE: u16 = 12;
    pub(crate) const CREATE: u16 = 13;
    pub(crate) const DELETE: u16 = 14;
    pub(crate) const METADATA: u16 = 15;
    pub(crate) const METADATA_UPDATE: u16 = 16;
    pub(crate) const PEER_PROPERTIES: u16 = 17;
    pub(crate) const SASL_HANDSHAKE: u16 = 18;
    pub(crate) const SASL_AUTHENTICATE: u16 = 19;
    pub(crate) const TUNE: u16 = 20;
    pub(crate) const OPEN: u16 = 21;
    pub(crate) const CLOSE: u16 = 22;
    pub(crate) const HEARTBEAT: u16 = 23;
    pub(crate) const ROUTE: u16 = 24;
    pub(crate) const PARTITIONS: u16 = 25;
    pub(crate) const CONSUMER_UPDATE: u16 = 26;
    pub(crate) const EXCHANGE_COMMAND_VERSIONS: u16 = 27;
    pub(crate) const STREAM_STATS: u16 = 28;
    pub(crate) const CREATE_SUPER_STREAM: u16 = 29;
    pub(crate) const DELETE_SUPER_STREAM: u16 = 30;
    pub(crate) const RESOLVE_OFFSET_SPEC: u16 = 31;

    /// The bit that marks a response.
    pub(crate) const RESPONSE: u16 = 0x8000;
    pub(crate) const TUNE_RESPONSE: u16 = TUNE | RESPONSE;
    pub(crate) const CLOSE_RESPONSE: u16 = CLOSE | RESPONSE;
    pub(crate) const CONSUMER_UPDATE_RESPONSE: u16 = CONSUMER_UPDATE | RESPONSE;
}

/// A response code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Code(pub(crate) u16);

impl Code {
    pub(crate) const OK: Self = Self(1);
    pub(crate) const STREAM_NOT_FOUND: Self = Self(2);
    pub(crate) const SUBSCRIPTION_EXISTS: Self = Self(3);
    pub(crate) const SUBSCRIPTION_NOT_FOUND: Self = Self(4);
    pub(crate) const STREAM_NOT_AVAILABLE: Self = Self(6);
    pub(crate) const UNKNOWN_MECHANISM: Self = Self(7);
    pub(crate) const AUTHENTICATION_FAILED: Self = Self(8);
    pub(crate) const SASL_ERROR: Self = Self(9);
    pub(crate) const LOOPBACK_ONLY: Self = Self(11);
    pub(crate) const VHOST_REFUSED: Self = Self(12);
    pub(crate) const UNKNOWN_FRAME: Self = Self(13);
    pub(crate) const FRAME_TOO_LARGE: Self = Self(14);
    pub(crate) const INTERNAL_ERROR: Self = Self(15);
    pub(crate) const ACCESS_REFUSED: Self = Self(16);
    pub(crate) const PRECONDITION_FAILED: Self = Self(17);
    pub(crate) const PUBLISHER_NOT_FOUND: Self = Self(18);
    pub(crate) const CANNOT_CHANGE_MECHANISM: Self = Self(20);
    pub(crate) const CANNOT_CHANGE_USER: Self = Self(21);

    pub(crate) fn of<T>(result: &Result<T, StreamError>) -> Self {
        result.as_ref().map_or_else(|error| Self(*error as u16), |_| Self::OK)
    }
}

/// What a response must repeat from its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplyTo {
    pub(crate) key: u16,
    pub(crate) correlation_id: u32,
}
