//! STOMP framing. It is the same in all versions, except for leading spaces in header values.

mod decode;
mod encode;

use std::borrow::Cow;

use bytes::Bytes;
use warren_types::scalar::parse_boolean;

pub use decode::{Decoder, FrameError};
pub use encode::FrameWriter;

/// The maximum number of headers in a frame. RabbitMQ allows 100.
pub const HEADERS_MAX: usize = 1000;

/// The command of a client frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// `CONNECT`, or its alias `STOMP`.
    Connect,
    /// `SEND`.
    Send,
    /// `SUBSCRIBE`.
    Subscribe,
    /// `UNSUBSCRIBE`.
    Unsubscribe,
    /// `ACK`.
    Ack,
    /// `NACK`.
    Nack,
    /// `BEGIN`.
    Begin,
    /// `COMMIT`.
    Commit,
    /// `ABORT`.
    Abort,
    /// `DISCONNECT`.
    Disconnect,
    /// An unrecognised command.
    Other(Bytes),
}

impl Command {
    fn new(name: Bytes) -> Self {
        match &*name {
            b"CONNECT" | b"STOMP" => Self::Connect,
            b"SEND" => Self::Send,
            b"SUBSCRIBE" => Self::Subscribe,
            b"UNSUBSCRIBE" => Self::Unsubscribe,
            b"ACK" => Self::Ack,
            b"NACK" => Self::Nack,
            b"BEGIN" => Self::Begin,
            b"COMMIT" => Self::Commit,
            b"ABORT" => Self::Abort,
            b"DISCONNECT" => Self::Disconnect,
            _ => Self::Other(name),
        }
    }

    /// The command's name on the wire.
    #[must_use]
    pub fn name(&self) -> Cow<'_, str> {
        match self {
            Self::Connect => "CONNECT".into(),
            Self::Send => "SEND".into(),
            Self::Subscribe => "SUBSCRIBE".into(),
            Self::Unsubscribe => "UNSUBSCRIBE".into(),
            Self::Ack => "ACK".into(),
            Self::Nack => "NACK".into(),
            Self::Begin => "BEGIN".into(),
            Self::Commit => "COMMIT".into(),
            Self::Abort => "ABORT".into(),
            Self::Disconnect => "DISCONNECT".into(),
            Self::Other(name) => String::from_utf8_lossy(name),
        }
    }
}

/// A client frame. Its headers and body are slices of the read buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The command.
    pub command: Command,
    /// The unescaped header names and values, in order.
    pub headers: Vec<(Bytes, Bytes)>,
    /// The body.
    pub body: Bytes,
}

impl Frame {
    /// The value of a header. If it is repeated, the first one wins.
    #[must_use]
    pub fn header(&self, key: &str) -> Option<&Bytes> {
        self.headers.iter().find(|(known, _)| known == key.as_bytes()).map(|(_, value)| value)
    }

    /// Returns a header's value as a string, replacing invalid UTF-8 with U+FFFD.
    #[must_use]
    pub fn text(&self, key: &str) -> Option<Cow<'_, str>> {
        self.header(key).map(|value| String::from_utf8_lossy(value))
    }

    /// Parses a boolean header. Returns `None` unless the value is `true` or `false`, in any letter case.
    #[must_use]
    pub fn flag(&self, key: &str) -> Option<bool> {
        parse_boolean(self.header(key)?)
    }

    /// Removes leading spaces from header values, which STOMP 1.0 ignores.
    pub fn trim_values(&mut self) {
        for (_, value) in &mut self.headers {
            let leading = value.iter().take_while(|byte| **byte == b' ').count();
            *value = value.slice(leading..);
        }
    }
}
