//! Decodes method payloads. Per-message methods are decoded by hand, and all others by `amq-protocol`. Before
//! a payload is passed to `amq-protocol`, it is validated and its field table is decoded separately, so that
//! no untrusted bytes reach a recursive parser.

use amq_protocol::protocol::{AMQPClass, basic, connection, exchange, parse_class, queue};
use bytes::Bytes;
use warren_types::table::TableError;
use warren_types::{AmqpError, FieldTable, ReplyCode, ShortStr};

use super::limits::{erlang_binary, erlang_byte_list};
use super::shape::{self, ArgumentError, FoundTable};
use crate::error::MethodId;

/// A method that a client sends.
#[derive(Clone, Debug, PartialEq)]
pub enum Method {
    /// `basic.publish`; content follows.
    Publish(PublishMethod),
    /// `basic.ack`.
    Ack {
        /// The delivery tag.
        tag: u64,
        /// Whether this covers every outstanding tag up to this one.
        multiple: bool,
    },
    /// `basic.nack`.
    Nack {
        /// The delivery tag.
        tag: u64,
        /// Whether this covers every outstanding tag up to this one.
        multiple: bool,
        /// Whether the messages are requeued at their original position.
        requeue: bool,
    },
    /// `basic.reject`.
    Reject {
        /// The delivery tag.
        tag: u64,
        /// Whether the message is requeued at its original position.
        requeue: bool,
    },
    /// `basic.qos`.
    Qos {
        /// The prefetch size in bytes. Only 0 is supported.
        size: u32,
        /// The prefetch count in messages. 0 means no limit.
        count: u16,
        /// Whether the limit applies to the whole channel rather than to each new consumer.
        global: bool,
    },
    /// Any other method.
    Other(AMQPClass),
}

/// `basic.publish`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishMethod {
    /// The exchange.
    pub exchange: ShortStr,
    /// The routing key.
    pub routing_key: ShortStr,
    /// Whether to return the message to the publisher if it cannot be routed to any queue.
    pub mandatory: bool,
    /// The `immediate` flag. It is not supported, and setting it results in a 540 error.
    pub immediate: bool,
}

/// A server method that carries content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerContent {
    /// The method that the content belongs to.
    pub kind: ServerContentKind,
    /// The exchange that the message was published to.
    pub exchange: ShortStr,
    /// The routing key that the message was published with.
    pub routing_key: ShortStr,
}

/// The server methods that carry content, with their specific fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerContentKind {
    /// `basic.deliver`.
    Deliver {
        /// The consumer tag.
        consumer_tag: ShortStr,
        /// The delivery tag.
        tag: u64,
        /// Whether the message may have been delivered before.
        redelivered: bool,
    },
    /// `basic.return`.
    Return {
        /// The reply code.
        code: u16,
        /// The reply text.
        text: ShortStr,
    },
    /// `basic.get-ok`.
    GetOk {
        /// The delivery tag.
        tag: u64,
        /// Whether the message may have been delivered before.
        redelivered: bool,
        /// The number of messages left in the queue.
        remaining: u32,
    },
}

/// An error in a method payload.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The payload is too short for the class and method IDs.
    #[error("cannot decode {payload_text}")]
    NoMethod {
        /// The payload.
        payload_text: String,
    },
    /// A class or method that does not exist.
    #[error("unimplemented method {},{}", id.class, id.method)]
    Unknown {
        /// The unknown class and method IDs.
        id: MethodId,
    },
    /// The method's arguments are malformed.
    #[error("{cause}")]
    Arguments {
        /// The method.
        id: MethodId,
        /// The reason why the arguments are invalid.
        cause: ArgumentError,
        /// The arguments, truncated.
        payload_text: String,
    },
}

impl DecodeError {
    /// The method to report in the error.
    #[must_use]
    pub fn id(&self) -> MethodId {
        match self {
            Self::NoMethod { .. } => MethodId::NONE,
            Self::Unknown { id } | Self::Arguments { id, .. } => *id,
        }
    }

    /// Whether the cause is invalid UTF-8 in a short string.
    #[must_use]
    pub fn is_not_utf8(&self) -> bool {
        matches!(self, Self::Arguments { cause: ArgumentError::NotUtf8, .. })
    }

    /// Returns the error to send to the client: 503 for an unknown method, 502 for a malformed table, and 501
    /// otherwise.
    #[must_use]
    pub fn error(&self) -> AmqpError {
        match self {
            Self::NoMethod { .. } => AmqpError::new(ReplyCode::FrameError, self.to_string()),
            Self::Unknown { .. } => AmqpError::new(ReplyCode::CommandInvalid, self.to_string()),
            Self::Arguments { cause, payload_text, .. } => match cause {
                ArgumentError::Truncated
                | ArgumentError::Trailing
                | ArgumentError::Table(TableError::Truncated) => {
                    AmqpError::new(ReplyCode::FrameError, format!("cannot decode {payload_text}"))
                }
                ArgumentError::NotUtf8 => AmqpError::new(ReplyCode::FrameError, cause.to_string()),
                ArgumentError::Table(
                    TableError::UnknownTag(_) | TableError::TooDeep | TableError::TrailingBytes,
                ) => AmqpError::new(ReplyCode::SyntaxError, cause.to_string()),
            },
        }
    }
}

/// Reads the class and method IDs from the start of a payload.
#[must_use]
pub fn method_id(payload: &[u8]) -> Option<MethodId> {
    let &[c1, c0, m1, m0] = payload.first_chunk::<4>()?;
    Some(MethodId::new(u16::from_be_bytes([c1, c0]), u16::from_be_bytes([m1, m0])))
}

/// Decodes a method frame's payload. Exchange names and routing keys of publishes are slices of the payload.
///
/// # Errors
/// Returns a [`DecodeError`] if the method is unknown or malformed, which closes the connection.
pub fn decode_method(payload: &Bytes) -> Result<Method, DecodeError> {
    let id =
        method_id(payload).ok_or_else(|| DecodeError::NoMethod { payload_text: erlang_binary(payload) })?;
    let arguments = payload.get(4..).unwrap_or_default();
    decode_hot(id, payload, arguments)
        .unwrap_or_else(|| decode_other(id, payload, arguments).map(Method::Other).map_err(Cause::shape))
        .map_err(|cause| match cause {
            Cause::Unknown => DecodeError::Unknown { id },
            Cause::InvalidArguments(cause) => {
                DecodeError::Arguments { id, cause, payload_text: erlang_byte_list(arguments) }
            }
        })
}

enum Cause {
    Unknown,
    InvalidArguments(ArgumentError),
}

impl Cause {
    fn shape(cause: Option<ArgumentError>) -> Self {
        cause.map_or(Self::Unknown, Self::InvalidArguments)
    }
}

/// Decodes the per-message methods by hand. Returns `None` for all other methods.
fn decode_hot(id: MethodId, payload: &Bytes, arguments: &[u8]) -> Option<Result<Method, Cause>> {
    if id.class != 60 {
        return None;
    }
    let method = match id.method {
        40 => decode_publish(payload),
        80 => decode_tag_and_flags(arguments).map(|(tag, bits)| Method::Ack { tag, multiple: bits & 1 != 0 }),
        90 => {
            decode_tag_and_flags(arguments).map(|(tag, bits)| Method::Reject { tag, requeue: bits & 1 != 0 })
        }
        120 => decode_tag_and_flags(arguments).map(|(tag, bits)| Method::Nack {
            tag,
            multiple: bits & 1 != 0,
            requeue: bits & 2 != 0,
        }),
        10 => match arguments {
            &[s3, s2, s1, s0, c1, c0, bits] => Ok(Method::Qos {
                size: u32::from_be_bytes([s3, s2, s1, s0]),
                count: u16::from_be_bytes([c1, c0]),
                global: bits & 1 != 0,
            }),
            other => Err(wrong_length(other, 7)),
        },
        _ => return None,
    };
    Some(method.map_err(Cause::InvalidArguments))
}

fn wrong_length(arguments: &[u8], expected: usize) -> ArgumentError {
    if arguments.len() < expected { ArgumentError::Truncated } else { ArgumentError::Trailing }
}

fn decode_tag_and_flags(arguments: &[u8]) -> Result<(u64, u8), ArgumentError> {
    match arguments {
        &[t7, t6, t5, t4, t3, t2, t1, t0, bits] => {
            Ok((u64::from_be_bytes([t7, t6, t5, t4, t3, t2, t1, t0]), bits))
        }
        other => Err(wrong_length(other, 9)),
    }
}

fn decode_publish(payload: &Bytes) -> Result<Method, ArgumentError> {
    let mut reader = Reader { payload, at: 6 };
    let exchange = reader.short_string()?;
    let routing_key = reader.short_string()?;
    let bits = reader.byte()?;
    reader.finish()?;
    let method = PublishMethod { exchange, routing_key, mandatory: bits & 1 != 0, immediate: bits & 2 != 0 };
    Ok(Method::Publish(method))
}

/// Decodes a server method that carries content. Returns `None` for all other methods.
///
/// # Errors
/// Returns an [`ArgumentError`] if the arguments are malformed.
pub fn decode_server_content(payload: &Bytes) -> Option<Result<ServerContent, ArgumentError>> {
    let id = method_id(payload)?;
    let mut reader = Reader { payload, at: 4 };
    let decode: fn(&mut Reader<'_>) -> Result<ServerContent, ArgumentError> = match (id.class, id.method) {
        (60, 60) => |reader| {
            let consumer_tag = reader.short_string()?;
            let tag = reader.read_u64()?;
            let redelivered = reader.byte()? & 1 != 0;
            let (exchange, routing_key) = (reader.short_string()?, reader.short_string()?);
            let kind = ServerContentKind::Deliver { consumer_tag, tag, redelivered };
            Ok(ServerContent { kind, exchange, routing_key })
        },
        (60, 50) => |reader| {
            let code = u16::from_be_bytes(reader.array()?);
            let text = reader.short_string()?;
            let (exchange, routing_key) = (reader.short_string()?, reader.short_string()?);
            Ok(ServerContent { kind: ServerContentKind::Return { code, text }, exchange, routing_key })
        },
        (60, 71) => |reader| {
            let tag = reader.read_u64()?;
            let redelivered = reader.byte()? & 1 != 0;
            let (exchange, routing_key) = (reader.short_string()?, reader.short_string()?);
            let remaining = u32::from_be_bytes(reader.array()?);
            let kind = ServerContentKind::GetOk { tag, redelivered, remaining };
            Ok(ServerContent { kind, exchange, routing_key })
        },
        _ => return None,
    };
    Some(decode(&mut reader).and_then(|content| reader.finish().map(|()| content)))
}

/// Decodes a method with `amq-protocol`. Returns `Err(None)` if the method is unknown.
fn decode_other(id: MethodId, payload: &Bytes, arguments: &[u8]) -> Result<AMQPClass, Option<ArgumentError>> {
    if !shape::is_known(id) {
        return Err(None);
    }
    let Some(found) = shape::check(id, arguments)? else { return parse(payload) };
    // Replace the table with an empty one before parsing. The parser would recurse into nested tables, and
    // would keep the last value of a duplicate key.
    let FoundTable { table, start, end } = found;
    let mut without = Vec::with_capacity(payload.len() - (end - start) + 4);
    without.extend_from_slice(payload.get(..4 + start).unwrap_or_default());
    without.extend_from_slice(&[0; 4]);
    without.extend_from_slice(payload.get(4 + end..).unwrap_or_default());
    let mut class = parse(&without)?;
    put_table(&mut class, table);
    Ok(class)
}

fn parse(payload: &[u8]) -> Result<AMQPClass, Option<ArgumentError>> {
    match parse_class(payload) {
        Ok(([], class)) => Ok(class),
        Ok(_) => Err(Some(ArgumentError::Trailing)),
        Err(_) => Err(Some(ArgumentError::Truncated)),
    }
}

fn put_table(class: &mut AMQPClass, table: FieldTable) {
    match class {
        AMQPClass::Connection(connection::AMQPMethod::Start(method)) => method.server_properties = table,
        AMQPClass::Connection(connection::AMQPMethod::StartOk(method)) => method.client_properties = table,
        AMQPClass::Exchange(exchange::AMQPMethod::Declare(method)) => method.arguments = table,
        AMQPClass::Exchange(exchange::AMQPMethod::Bind(method)) => method.arguments = table,
        AMQPClass::Exchange(exchange::AMQPMethod::Unbind(method)) => method.arguments = table,
        AMQPClass::Queue(queue::AMQPMethod::Declare(method)) => method.arguments = table,
        AMQPClass::Queue(queue::AMQPMethod::Bind(method)) => method.arguments = table,
        AMQPClass::Queue(queue::AMQPMethod::Unbind(method)) => method.arguments = table,
        AMQPClass::Basic(basic::AMQPMethod::Consume(method)) => method.arguments = table,
        AMQPClass::Connection(_)
        | AMQPClass::Exchange(_)
        | AMQPClass::Queue(_)
        | AMQPClass::Basic(_)
        | AMQPClass::Channel(_)
        | AMQPClass::Access(_)
        | AMQPClass::Tx(_)
        | AMQPClass::Confirm(_) => debug_assert!(false, "a method without a table has one"),
    }
}

struct Reader<'a> {
    payload: &'a Bytes,
    at: usize,
}

impl Reader<'_> {
    fn byte(&mut self) -> Result<u8, ArgumentError> {
        let byte = self.payload.get(self.at).copied().ok_or(ArgumentError::Truncated)?;
        self.at += 1;
        Ok(byte)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], ArgumentError> {
        let array = self.payload.get(self.at..).and_then(|rest| rest.first_chunk::<N>()).copied();
        self.at += N;
        array.ok_or(ArgumentError::Truncated)
    }

    fn read_u64(&mut self) -> Result<u64, ArgumentError> {
        Ok(u64::from_be_bytes(self.array()?))
    }

    fn short_string(&mut self) -> Result<ShortStr, ArgumentError> {
        let length = usize::from(self.byte()?);
        let (start, end) = (self.at, self.at + length);
        if end > self.payload.len() {
            return Err(ArgumentError::Truncated);
        }
        self.at = end;
        if length == 0 {
            return Ok(ShortStr::default());
        }
        // RabbitMQ does not check the encoding of names that publishers choose. The one-byte length prefix
        // limits them to 255 bytes.
        ShortStr::from_raw(self.payload.slice(start..end)).map_err(|_| ArgumentError::Truncated)
    }

    fn finish(&self) -> Result<(), ArgumentError> {
        if self.at == self.payload.len() { Ok(()) } else { Err(ArgumentError::Trailing) }
    }
}
