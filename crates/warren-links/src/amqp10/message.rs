//! Converts between the payloads of transfers and the messages that the pump moves.

use bytes::{Bytes, BytesMut};
use warren_message::amqp10::{
    MessageError, PriorDeliveries, Published, Sections, Value, annotation, decode, encode_delivery,
};
use warren_types::{Message, MessageFormat, ShortStr};

use crate::client::Delivery;

/// The index of `first-acquirer` in the header section.
const FIRST_ACQUIRER: usize = 3;

/// Parses a received message. RabbitMQ and Warren report its exchange and routing key in annotations. For other
/// brokers, the subject serves as the routing key.
pub(crate) fn parse(tag: u64, payload: &Bytes) -> Result<Delivery, MessageError> {
    let published = Published::parse(payload)?;
    let sections = Sections::parse(payload)?;
    let value = |section: Option<&[u8]>| section.map(|mut bytes| decode(&mut bytes)).transpose();
    let annotations = value(sections.annotations)?.unwrap_or_default();
    let annotation = |key| annotations.get(key).and_then(Value::as_str);
    let name = |text: Option<&str>| ShortStr::try_from(text.unwrap_or_default()).unwrap_or_default();
    let exchange = name(annotation("x-exchange"));
    let routing_key = name(annotation("x-routing-key").or(published.subject.as_deref()));
    let is_first = matches!(
        value(sections.header)?,
        Some(Value::List(header)) if header.get(FIRST_ACQUIRER) == Some(&Value::Bool(true))
    );
    let message = published.into_message(exchange, routing_key);
    Ok(Delivery { channel: 0, consumer_tag: ShortStr::default(), tag, redelivered: !is_first, message })
}

/// Returns the offset of a message from a stream, even if [`parse`] refuses the message.
pub(super) fn stream_offset(payload: &[u8]) -> Option<u64> {
    annotation(payload, "x-stream-offset")?.as_integer()?.try_into().ok()
}

/// Encodes a message of any format in two parts. The second one is not copied.
pub(crate) fn encode(message: &Message) -> [Bytes; 2] {
    let mut head = BytesMut::new();
    let rest = encode_delivery(message, PriorDeliveries::default(), &mut head);
    [head.freeze(), rest]
}

/// Returns the `user-id` of an AMQP 1.0 message. Links remove it from other messages.
pub(super) fn user_id(message: &Message) -> Option<Value> {
    let sections = (message.format == MessageFormat::AMQP_10).then(|| Sections::parse(&message.body))?;
    Some(sections.ok()?.decode_properties().ok()?.user_id).filter(|user| *user != Value::Null)
}
