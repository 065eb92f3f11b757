//! The client side of the codec, for links, load generators and tests. Its only state is the incomplete
//! content of each channel.

pub mod calls;

use std::collections::BTreeMap;

use amq_protocol::protocol::AMQPClass;
use bytes::BytesMut;
use warren_types::{ChannelNumber, Message, MessageFormat, ShortStr};

use crate::content::{Complete, Incoming};
pub use crate::frame::PROTOCOL_HEADER;
use crate::frame::{self, Frame, Method, ServerContent, ServerContentKind, decode_method, next_frame};

pub use crate::frame::{
    ack as encode_ack, heartbeat as encode_heartbeat, method as encode_method, nack as encode_nack,
    publish as encode_publish, reject as encode_reject,
};

/// A frame or message from the server.
#[derive(Clone, Debug, PartialEq)]
pub enum ServerFrame {
    /// `basic.deliver`.
    Deliver {
        /// The channel.
        channel: ChannelNumber,
        /// The consumer tag.
        consumer_tag: ShortStr,
        /// The delivery tag.
        tag: u64,
        /// Whether the message may have been delivered before.
        redelivered: bool,
        /// The message.
        message: Message,
    },
    /// `basic.return`.
    Return {
        /// The channel.
        channel: ChannelNumber,
        /// The reply code.
        code: u16,
        /// The reply text.
        text: ShortStr,
        /// The message.
        message: Message,
    },
    /// `basic.get-ok`.
    GetOk {
        /// The channel.
        channel: ChannelNumber,
        /// The delivery tag.
        tag: u64,
        /// Whether the message may have been delivered before.
        redelivered: bool,
        /// The number of messages left in the queue.
        remaining: u32,
        /// The message.
        message: Message,
    },
    /// A positive publisher confirm (`basic.ack`).
    Ack {
        /// The channel.
        channel: ChannelNumber,
        /// The sequence number of the publish.
        tag: u64,
        /// Whether the ack also covers all lower sequence numbers.
        multiple: bool,
    },
    /// A negative publisher confirm (`basic.nack`).
    Nack {
        /// The channel.
        channel: ChannelNumber,
        /// The sequence number of the publish.
        tag: u64,
        /// Whether the nack also covers all lower sequence numbers.
        multiple: bool,
    },
    /// A heartbeat.
    Heartbeat,
    /// A protocol header, which the server sends if it does not support the requested version.
    ProtocolHeader([u8; 8]),
    /// Any other method, with its channel.
    Method(ChannelNumber, AMQPClass),
}

/// Invalid data from the server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server sent {0}")]
pub struct ClientError(String);

/// Decodes the server's frames and assembles their content.
#[derive(Debug, Default)]
pub struct Decoder {
    incoming: BTreeMap<u16, Incoming<ServerContent>>,
    frame_max: Option<u32>,
}

impl Decoder {
    /// Creates a decoder that accepts frames of any size until [`Self::set_frame_max`] is called.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the maximum frame size. Larger frames are rejected.
    pub fn set_frame_max(&mut self, frame_max: u32) {
        self.frame_max = Some(frame_max);
    }

    /// Returns the number of bytes buffered for incomplete messages.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        self.incoming.values().map(Incoming::held_bytes).sum()
    }

    /// Consumes frames from `input` until a method or message is complete. Returns `None` if more bytes are
    /// needed.
    ///
    /// # Errors
    /// Returns [`ClientError`] if the server sent invalid data.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<ServerFrame>, ClientError> {
        if input.starts_with(b"AMQP")
            && let Some(header) = input.first_chunk::<8>().copied()
        {
            input.clear();
            return Ok(Some(ServerFrame::ProtocolHeader(header)));
        }
        loop {
            let frame_max = self.frame_max.unwrap_or(u32::MAX);
            let frame =
                next_frame(input, frame_max).map_err(|error| ClientError(error.error().to_string()))?;
            let (channel, complete) = match frame {
                None => return Ok(None),
                Some(Frame::Heartbeat) => return Ok(Some(ServerFrame::Heartbeat)),
                Some(Frame::Method(channel, payload)) => match frame::decode_server_content(&payload) {
                    None => return decode(channel, &payload).map(Some),
                    Some(Err(error)) => return Err(ClientError(error.to_string())),
                    Some(Ok(method)) => {
                        self.incoming.entry(channel.0).or_default().begin(method);
                        continue;
                    }
                },
                Some(Frame::Header(channel, payload)) => {
                    (channel, self.incoming.entry(channel.0).or_default().on_header(&payload, u64::MAX))
                }
                Some(Frame::Body(channel, payload)) => {
                    (channel, self.incoming.entry(channel.0).or_default().on_body(payload))
                }
            };
            match complete {
                Ok(None) => {}
                Ok(Some(complete)) => return Ok(Some(to_server_frame(channel, complete))),
                Err(error) => return Err(ClientError(error.to_string())),
            }
        }
    }
}

fn decode(channel: ChannelNumber, payload: &bytes::Bytes) -> Result<ServerFrame, ClientError> {
    match decode_method(payload) {
        Ok(Method::Ack { tag, multiple }) => Ok(ServerFrame::Ack { channel, tag, multiple }),
        Ok(Method::Nack { tag, multiple, requeue: _ }) => Ok(ServerFrame::Nack { channel, tag, multiple }),
        Ok(Method::Other(method)) => Ok(ServerFrame::Method(channel, method)),
        Ok(Method::Publish(_) | Method::Reject { .. } | Method::Qos { .. }) => {
            Err(ClientError("a method that only clients may send".to_owned()))
        }
        Err(error) => Err(ClientError(error.to_string())),
    }
}

fn to_server_frame(channel: ChannelNumber, complete: Complete<ServerContent>) -> ServerFrame {
    let Complete { method: ServerContent { kind, exchange, routing_key }, properties, body } = complete;
    let message = Message { exchange, routing_key, properties, body, format: MessageFormat::AMQP_091 };
    match kind {
        ServerContentKind::Deliver { consumer_tag, tag, redelivered } => {
            ServerFrame::Deliver { channel, consumer_tag, tag, redelivered, message }
        }
        ServerContentKind::Return { code, text } => ServerFrame::Return { channel, code, text, message },
        ServerContentKind::GetOk { tag, redelivered, remaining } => {
            ServerFrame::GetOk { channel, tag, redelivered, remaining, message }
        }
    }
}
