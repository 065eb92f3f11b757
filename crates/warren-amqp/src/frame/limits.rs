//! Frame limits and framing errors (0-9-1 §4.2.3), with RabbitMQ's error texts.

use warren_types::{AmqpError, ReplyCode};

/// The protocol header that a client sends first.
pub const PROTOCOL_HEADER: &[u8; 8] = b"AMQP\x00\x00\x09\x01";
/// The size of a frame without its payload: type, channel, size and end marker.
pub const FRAME_OVERHEAD: u32 = 8;
/// The smallest `frame_max` that may be negotiated (0-9-1's frame-min-size). RabbitMQ requires 8192 since
/// 4.1, which rejects clients that request 4096, such as amqplib before 0.10.6.
pub const FRAME_MIN: u32 = 4096;
/// The default for the `frame_max` that is in force until one is negotiated.
pub const INITIAL_FRAME_MAX: u32 = 8192;
/// The maximum body size that a content header may announce, regardless of the configuration: 512 MiB.
pub const BODY_MAX: u64 = warren_types::BODY_MAX_BYTES as u64;
/// Frame type of a method.
pub const KIND_METHOD: u8 = 1;
/// Frame type of a content header.
pub const KIND_HEADER: u8 = 2;
/// Frame type of a content body.
pub const KIND_BODY: u8 = 3;
/// Frame type of a heartbeat.
pub const KIND_HEARTBEAT: u8 = 8;
/// The marker byte that ends each frame.
pub(crate) const FRAME_END: u8 = 0xCE;

/// A framing error. After some of them, the following bytes cannot be decoded either.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrameError {
    /// The announced payload is larger than `frame_max` allows.
    TooLarge {
        /// The frame type.
        kind: u8,
        /// Announced payload size.
        size: u32,
        /// The maximum payload size for the negotiated frame size.
        limit: u32,
    },
    /// The frame does not end with the frame-end marker.
    BadEnd {
        /// The frame type.
        kind: u8,
        /// The byte found instead of the marker.
        end: u8,
        /// A description of the payload, for the error text.
        payload_text: String,
    },
    /// An unknown frame type, a heartbeat with a payload, or a truncated method or header.
    UnknownKind {
        /// The frame type.
        kind: u8,
        /// A description of the payload, for the error text.
        payload_text: String,
    },
    /// A heartbeat on a channel other than 0, or content on channel 0.
    Unexpected {
        /// The frame type.
        kind: u8,
        /// A description of the payload, for the error text.
        payload_text: String,
    },
}

impl FrameError {
    /// Returns the error to send to the client: 505 for a well-formed but unexpected frame, and 501
    /// otherwise.
    #[must_use]
    pub fn error(&self) -> AmqpError {
        match self {
            Self::TooLarge { kind, size, limit } => AmqpError::new(
                ReplyCode::FrameError,
                format!("type {kind}, all octets = <<>>: {{frame_too_large,{size},{limit}}}"),
            ),
            Self::BadEnd { kind, end, payload_text } => {
                let before = format!("type {kind}, {payload_text}: ");
                let term = erlang_pair("invalid_frame_end_marker", *end, before.len());
                AmqpError::new(ReplyCode::FrameError, before + &term)
            }
            Self::UnknownKind { kind, payload_text } => {
                AmqpError::new(ReplyCode::FrameError, format!("type {kind}, {payload_text}: unknown_frame"))
            }
            Self::Unexpected { kind, payload_text } => {
                AmqpError::new(ReplyCode::UnexpectedFrame, format!("type {kind}, {payload_text}"))
            }
        }
    }

    /// Returns whether the frame boundaries are lost, in which case all further input must be discarded.
    #[must_use]
    pub fn loses_framing(&self) -> bool {
        match self {
            Self::TooLarge { .. } | Self::BadEnd { .. } => true,
            Self::UnknownKind { .. } | Self::Unexpected { .. } => false,
        }
    }
}

/// Formats a pair as an Erlang tuple that starts at the given column. Like Erlang's pretty printer, it breaks
/// a line that would reach 80 columns.
fn erlang_pair(name: &str, number: u8, column: usize) -> String {
    let line = format!("{{{name},{number}}}");
    if column + line.len() + 1 < 80 {
        return line;
    }
    format!("{{{name},\n{:indent$}{number}}}", "", indent = column + 1)
}

/// Describes a payload in Erlang notation, as RabbitMQ's error texts do: `all octets = <<…>>`, or only the
/// first 16 bytes of a longer payload.
pub(crate) fn describe_bytes(payload: &[u8]) -> String {
    match payload.split_at_checked(16) {
        Some((head, rest)) if !rest.is_empty() => format!("first 16 octets = {}", erlang_binary(head)),
        Some(_) | None => format!("all octets = {}", erlang_binary(payload)),
    }
}

/// The maximum number of bytes that fit into a reply text.
const REPLY_TEXT_PAYLOAD_MAX_BYTES: usize = 128;

/// Formats bytes as an Erlang binary, always as a list of numbers.
pub(crate) fn erlang_byte_list(bytes: &[u8]) -> String {
    format!("<<{}>>", comma_separated(bytes.get(..REPLY_TEXT_PAYLOAD_MAX_BYTES).unwrap_or(bytes)))
}

fn comma_separated(bytes: &[u8]) -> String {
    bytes.iter().map(u8::to_string).collect::<Vec<_>>().join(",")
}

/// Formats bytes as an Erlang binary, using a string if they are printable and a list of numbers otherwise.
pub(crate) fn erlang_binary(bytes: &[u8]) -> String {
    let mut text = String::from("<<");
    if !bytes.is_empty() && bytes.iter().all(|byte| matches!(byte, b' '..=b'~' | b'\t' | b'\n' | b'\r')) {
        text.push('"');
        for byte in bytes {
            match byte {
                b'"' => text.push_str("\\\""),
                b'\\' => text.push_str("\\\\"),
                b'\t' => text.push_str("\\t"),
                b'\n' => text.push_str("\\n"),
                b'\r' => text.push_str("\\r"),
                other => text.push(char::from(*other)),
            }
        }
        text.push('"');
    } else {
        text.push_str(&comma_separated(bytes));
    }
    text.push_str(">>");
    text
}
