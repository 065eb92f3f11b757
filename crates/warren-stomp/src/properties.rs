//! Maps SEND headers to message properties, and properties to MESSAGE headers, as RabbitMQ does.

use bytes::{Bytes, BytesMut};
use warren_message::{Properties, PropertiesBuilder, with_counts};
use warren_types::history::REPLAYED_HEADER;
use warren_types::scalar::parse_integer;
use warren_types::table::ShortString;
use warren_types::{AMQPValue, FieldTable, Message, ShortStr};

use crate::delivery::Delivery;
use crate::destination;
use crate::error::ErrorFrame;
use crate::frame::{Frame, FrameWriter};

/// The MESSAGE headers that the broker sets. A message's own headers cannot override them.
const RESERVED: [&str; 7] =
    ["subscription", "destination", "message-id", "redelivered", "ack", "content-length", "persistent"];

/// Encodes the properties of a SEND frame.
pub(crate) fn from_send_frame(frame: &Frame) -> Result<Bytes, ErrorFrame> {
    let mut properties = PropertiesBuilder::default();
    let mut headers = FieldTable::default();
    for (key, value) in &frame.headers {
        let key = String::from_utf8_lossy(key);
        let short = || {
            let value = ShortStr::from_raw(value.clone());
            value.map(Some).map_err(|_| ErrorFrame::invalid_header(&key, "at most 255 bytes long"))
        };
        // If a header is repeated, the first one wins.
        let text = |known: &mut Option<ShortStr>| {
            if known.is_none() {
                *known = short()?;
            }
            Ok::<(), ErrorFrame>(())
        };
        match &*key {
            "destination" | "content-length" | "transaction" => {}
            "persistent" => {
                if frame.flag("persistent") == Some(true) {
                    properties.delivery_mode = Some(2);
                }
            }
            "content-type" => text(&mut properties.content_type)?,
            "content-encoding" => text(&mut properties.content_encoding)?,
            "correlation-id" => text(&mut properties.correlation_id)?,
            "reply-to" => text(&mut properties.reply_to)?,
            "expiration" => text(&mut properties.expiration)?,
            "amqp-message-id" => text(&mut properties.message_id)?,
            "type" => text(&mut properties.kind)?,
            "user-id" => text(&mut properties.user_id)?,
            "app-id" => text(&mut properties.app_id)?,
            "priority" => properties.priority = number(frame, "priority")?,
            "timestamp" => properties.timestamp = number(frame, "timestamp")?,
            _ => {
                let name = ShortString::try_new(&*key).ok();
                let name =
                    name.ok_or_else(|| ErrorFrame::new("Invalid header", "a header's name is too long\n"))?;
                if !headers.contains_key(&key) {
                    headers.insert(name, AMQPValue::LongString(value.to_vec().into()));
                }
            }
        }
    }
    properties.headers = Some(headers).filter(|headers| !headers.inner().is_empty());
    Ok(properties.build())
}

/// Parses a numeric header.
pub(crate) fn number<N: std::str::FromStr>(frame: &Frame, key: &str) -> Result<Option<N>, ErrorFrame> {
    let Some(text) = frame.text(key) else { return Ok(None) };
    parse_integer(&*text)
        .map(Some)
        .ok_or_else(|| ErrorFrame::invalid_header(key, &format!("a number, not '{text}'")))
}

/// The headers of a MESSAGE frame that do not come from the message.
pub(crate) struct Envelope<'a> {
    /// The subscription's id, if the client gave one.
    pub(crate) subscription: Option<&'a str>,
    pub(crate) message_id: &'a str,
    /// Whether to send `message_id` in an `ack` header, which the client echoes in the `id` header of its
    /// ACK.
    pub(crate) has_ack: bool,
    pub(crate) topic_exchange: &'a str,
}

/// Writes a delivery as a MESSAGE frame.
pub(crate) fn write_message(delivery: &Delivery, envelope: &Envelope<'_>, out: &mut BytesMut) {
    let Message { exchange, routing_key, properties, body, .. } = &delivery.message;
    let counted;
    let bytes = if delivery.redelivered {
        counted = with_counts(properties, delivery.counts);
        &counted
    } else {
        properties
    };
    let properties = Properties::new(bytes);
    let mut frame = FrameWriter::new(out, "MESSAGE");
    if let Some(subscription) = envelope.subscription {
        frame = frame.header("subscription", subscription);
    }
    let destination =
        destination::for_message(exchange.bytes(), routing_key.bytes(), envelope.topic_exchange);
    frame = frame
        .header("destination", destination)
        .header("message-id", envelope.message_id)
        .header("redelivered", if delivery.redelivered { "true" } else { "false" });
    if envelope.has_ack {
        frame = frame.header("ack", envelope.message_id);
    }
    let numbers = [("timestamp", properties.timestamp()), ("priority", properties.priority().map(u64::from))];
    let texts = [
        ("app-id", properties.app_id()),
        ("user-id", properties.user_id()),
        ("type", properties.kind()),
        ("amqp-message-id", properties.message_id()),
        ("expiration", properties.expiration()),
        ("correlation-id", properties.correlation_id()),
        ("content-encoding", properties.content_encoding()),
        ("content-type", properties.content_type()),
    ];
    let reply_to = properties.reply_to().map(destination::for_reply_to);
    let is_set = |key: &str| {
        RESERVED.contains(&key)
            || key == "reply-to" && reply_to.is_some()
            || numbers.iter().any(|(known, value)| *known == key && value.is_some())
            || texts.iter().any(|(known, value)| *known == key && value.is_some())
    };
    for (key, value) in properties.headers().unwrap_or_default().inner() {
        if is_set(key.as_str()) {
            continue;
        }
        frame = match value {
            AMQPValue::LongString(text) => frame.header(key.as_str(), text.as_bytes()),
            AMQPValue::ByteArray(bytes) if str::from_utf8(bytes.as_slice()).is_ok() => {
                frame.header(key.as_str(), bytes.as_slice())
            }
            AMQPValue::LongInt(number) => frame.header(key.as_str(), number.to_string()),
            AMQPValue::LongLongInt(number) => frame.header(key.as_str(), number.to_string()),
            AMQPValue::Boolean(true) if key.as_str() == REPLAYED_HEADER => {
                frame.header(REPLAYED_HEADER, "true")
            }
            // RabbitMQ omits headers of other types.
            _ => frame,
        };
    }
    for (key, value) in numbers {
        if let Some(value) = value {
            frame = frame.header(key, value.to_string());
        }
    }
    for (key, value) in texts {
        if let Some(value) = value {
            frame = frame.header(key, value);
        }
    }
    if let Some(reply_to) = reply_to {
        frame = frame.header("reply-to", &*reply_to);
    }
    if properties.is_persistent() {
        frame = frame.header("persistent", "true");
    }
    frame.body(body);
}
