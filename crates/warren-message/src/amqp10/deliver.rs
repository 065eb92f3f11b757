//! Encodes a stored message for an AMQP 1.0 consumer. The broker rebuilds the header and the message annotations. The
//! bare message of an AMQP 1.0 publisher is returned byte for byte, and any other message is converted.

use bytes::{BufMut, Bytes, BytesMut};
use warren_types::history::REPLAYED_HEADER;
use warren_types::scalar::integer;
use warren_types::uri::escape;
use warren_types::{AMQPValue, DeliveryCounts, FieldTable, Message, MessageFormat};

use super::decode::{raw_bytes, raw_entries};
use super::descriptor::{APPLICATION_PROPERTIES, HEADER, MESSAGE_ANNOTATIONS};
use super::encode;
use super::fields::{from_field, from_seconds, parse_uuid, text_or_binary};
use super::publish::ENCODED_BODY_TYPE;
use super::sections::{MessageProperties, Sections};
use super::uri::queue_address;
use super::value::Value;
use crate::Properties;
use crate::format::{CORRELATION_ID, MESSAGE_ID};
use crate::life::X_DEATH;
use crate::mqtt_expiry::PUBLISHED_AT;
use crate::scheduling_headers::GROUP_SEQUENCE;

/// The annotation with the time of arrival.
pub(crate) const RECEIVED_TIME: &str = "x-opt-rabbitmq-received-time";
/// The content type with which MQTT clients mark a payload of AMQP 1.0 sections.
pub const ENCODED_CONTENT_TYPE: &str = "message/vnd.rabbitmq.amqp";

/// What has happened to a message in its queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct PriorDeliveries {
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// The number of failed deliveries.
    pub failures: u32,
    /// The counts for the annotations `x-acquired-count` and `x-delivery-count`.
    pub counts: DeliveryCounts,
}

impl PriorDeliveries {
    /// The history that a stream client sees. A stream counts no deliveries, so only earlier rejections are known.
    pub(crate) fn in_stream(message: &Message) -> Self {
        let Some(AMQPValue::FieldArray(deaths)) = Properties::new(&message.properties).header(X_DEATH) else {
            return Self::default();
        };
        let is_rejection = |death: &&FieldTable| {
            field(death, "reason").is_some_and(|reason| reason.as_str() == Some("rejected"))
        };
        let rejections =
            tables(deaths.as_slice()).filter(is_rejection).map(count_of).fold(0, u64::saturating_add);
        Self { failures: rejections.try_into().unwrap_or(u32::MAX), ..Self::default() }
    }
}

type Annotations = Vec<(String, Value)>;

/// Appends the first part of the encoded message to `head`, and returns the rest, which is not copied.
#[must_use]
pub fn encode_delivery(message: &Message, history: PriorDeliveries, head: &mut BytesMut) -> Bytes {
    let properties = Properties::new(&message.properties);
    let headers = properties.ordered_headers();
    let deaths = match headers.iter().find(|(key, _)| key == X_DEATH) {
        Some((_, AMQPValue::FieldArray(deaths))) => deaths.as_slice(),
        _ => &[],
    };
    put_header(&properties, history, deaths, head);
    let mut annotations = broker_annotations(history.counts, deaths);
    let native =
        (message.format == MessageFormat::AMQP_10).then(|| Sections::parse(&message.body).ok()).flatten();
    let Some(sections) = native else {
        return convert(message, &headers, annotations, head);
    };
    let changed = headers.iter().filter(|(key, _)| is_set_by_broker(key));
    annotations.extend(changed.map(|(key, value)| (key.clone(), from_field(value))));
    let is_kept = |key: &str| match key {
        "x-cc" => headers.iter().any(|(key, _)| key == "CC"),
        "x-opt-deaths" => deaths.is_empty(),
        _ => !is_set_by_broker(key) && !is_set_per_delivery(key),
    };
    let published = raw_entries(sections.annotations.unwrap_or_default())
        .filter(|(key, _)| raw_bytes(key).and_then(|key| str::from_utf8(key).ok()).is_some_and(is_kept));
    put_annotations(message, &annotations, published, head);
    message.body.slice_ref(sections.from_properties)
}

/// Whether the broker may change this header of a stored message. Its value then replaces the published annotation.
pub(super) fn is_set_by_broker(key: &str) -> bool {
    matches!(key, "x-stream-offset" | "x-delay" | GROUP_SEQUENCE | REPLAYED_HEADER)
        || key.starts_with("x-first-death-")
        || key.starts_with("x-last-death-")
}

fn is_set_per_delivery(key: &str) -> bool {
    matches!(key, "x-exchange" | "x-routing-key" | "x-acquired-count" | "x-delivery-count")
}

fn put_header(
    properties: &Properties<'_>,
    history: PriorDeliveries,
    deaths: &[AMQPValue],
    out: &mut BytesMut,
) {
    encode::descriptor(HEADER, out);
    encode::list(out, |out| {
        encode::boolean(properties.is_persistent(), out);
        properties.priority().map_or(Value::Null, Value::UByte).encode(out);
        ttl(properties.expiration()).encode(out);
        encode::boolean(!history.redelivered && deaths.is_empty(), out);
        encode::uint(history.failures, out);
        5
    });
}

fn ttl(expiration: Option<&str>) -> Value {
    let ms = expiration.and_then(|text| text.parse::<u64>().ok());
    ms.map_or(Value::Null, |ms| Value::UInt(ms.try_into().unwrap_or(u32::MAX)))
}

fn broker_annotations(counts: DeliveryCounts, deaths: &[AMQPValue]) -> Annotations {
    let mut annotations = Vec::new();
    for (key, count) in [("x-acquired-count", counts.acquired), ("x-delivery-count", counts.failed)] {
        if count > 0 {
            annotations.push((key.to_owned(), Value::Long(count.into())));
        }
    }
    if !deaths.is_empty() {
        annotations.push(("x-opt-deaths".to_owned(), Value::Array(tables(deaths).map(death).collect())));
    }
    annotations
}

fn tables(values: &[AMQPValue]) -> impl Iterator<Item = &FieldTable> {
    values.iter().filter_map(|value| match value {
        AMQPValue::FieldTable(table) => Some(table),
        _ => None,
    })
}

fn field(table: &FieldTable, key: &str) -> Option<Value> {
    table.inner().get(key).map(from_field)
}

fn count_of(death: &FieldTable) -> u64 {
    death.inner().get("count").and_then(integer).and_then(|count| count.try_into().ok()).unwrap_or(1)
}

/// Converts an entry of `x-death` to one of `x-opt-deaths`.
fn death(entry: &FieldTable) -> Value {
    let keys = match field(entry, "routing-keys") {
        Some(Value::List(keys)) => keys.into_iter().filter(|key| matches!(key, Value::String(_))).collect(),
        _ => Vec::new(),
    };
    let fields = [
        ("queue", field(entry, "queue")),
        ("reason", field(entry, "reason").and_then(|reason| reason.as_str().map(Value::symbol))),
        ("count", Some(Value::ULong(count_of(entry)))),
        ("first-time", field(entry, "time")),
        ("last-time", field(entry, "time")),
        ("exchange", field(entry, "exchange")),
        ("routing-keys", Some(Value::Array(keys))),
        ("ttl", field(entry, "original-expiration").map(|text| ttl(text.as_str()))),
    ];
    Value::Map(fields.into_iter().filter_map(|(key, value)| Some((Value::symbol(key), value?))).collect())
}

fn put_annotations<'a>(
    message: &Message,
    annotations: &Annotations,
    encoded: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    out: &mut BytesMut,
) {
    encode::descriptor(MESSAGE_ANNOTATIONS, out);
    encode::map(out, |out| {
        for (key, name) in [("x-exchange", &message.exchange), ("x-routing-key", &message.routing_key)] {
            encode::symbol(key, out);
            encode::string(&name.to_string_lossy(), out);
        }
        for (key, value) in annotations {
            encode::symbol(key, out);
            value.encode(out);
        }
        encoded.fold(2 + annotations.len(), |count, (key, value)| {
            out.put_slice(key);
            out.put_slice(value);
            count + 1
        })
    });
}

/// Converts a message that was published with another protocol.
fn convert(
    message: &Message,
    headers: &[(String, AMQPValue)],
    mut annotations: Annotations,
    head: &mut BytesMut,
) -> Bytes {
    let properties = Properties::new(&message.properties);
    let (section, mut application) = (convert_properties(message), Vec::new());
    let is_mqtt = message.format.is_mqtt_rpc();
    for (key, value) in headers {
        match (key.as_str(), from_field(value)) {
            (X_DEATH | "x-opt-deaths" | "x-cc" | "x-basic-type", _) => {}
            (key, _) if is_set_per_delivery(key) || key.starts_with("x-mqtt-") => {}
            // These only carry MQTT's properties. Applications also use `x-correlation-id` as a header of their own.
            ("x-correlation-id", id) if is_mqtt && id.as_str().is_none_or(|id| id.len() > 255) => {}
            ("x-reply-to-topic", _) if is_mqtt => {}
            (PUBLISHED_AT, Value::Long(ms)) if message.format.is_stamped() => {
                annotations.push((RECEIVED_TIME.to_owned(), Value::Timestamp(ms)));
            }
            (RECEIVED_TIME, _) if message.format.is_stamped() => {}
            ("CC", keys @ Value::List(_)) => annotations.push(("x-cc".to_owned(), keys)),
            // A symbol must be ASCII, and some clients fail on any other.
            (key, value) if key.starts_with("x-") && key.is_ascii() => {
                annotations.push((key.to_owned(), value))
            }
            (_, Value::List(_) | Value::Map(_)) => {}
            (key, value) => application.push((Value::string(key), value)),
        }
    }
    let claims_encoded = properties.kind() == Some(ENCODED_BODY_TYPE)
        || properties.content_type() == Some(ENCODED_CONTENT_TYPE);
    let is_encoded = claims_encoded && is_body(&message.body);
    if let Some(kind) = properties.kind().filter(|_| !is_encoded) {
        annotations.push(("x-basic-type".to_owned(), Value::string(kind)));
    }
    put_annotations(message, &annotations, std::iter::empty(), head);
    if section != MessageProperties::default() {
        section.into_section().encode(head);
    }
    if !application.is_empty() {
        Value::described(APPLICATION_PROPERTIES, Value::Map(application)).encode(head);
    }
    if !is_encoded {
        encode::data_prefix(message.body.len(), head);
    }
    message.body.clone()
}

/// Whether the bytes are body sections, with or without a footer.
fn is_body(bytes: &[u8]) -> bool {
    Sections::parse(bytes)
        .is_ok_and(|sections| sections.body_kind.is_some() && sections.from_body.len() == bytes.len())
}

/// Builds the properties section of a message that was published with another protocol.
pub(super) fn convert_properties(message: &Message) -> MessageProperties {
    let properties = Properties::new(&message.properties);
    let header = |key| properties.header(key).as_ref().map(from_field);
    let identifier = |index, key| match properties.find(index).and_then(|encoded| encoded.get(1..)) {
        Some(id) => parse_uuid(id).map_or_else(|| text_or_binary(id), Value::Uuid),
        None => {
            header(key).filter(|id| matches!(id, Value::String(_) | Value::Binary(_))).unwrap_or_default()
        }
    };
    let correlation_id = match identifier(CORRELATION_ID, "x-correlation-id") {
        Value::String(id) if message.format.is_mqtt_rpc() => Value::Binary(id.into_bytes()),
        id => id,
    };
    let reply_to = properties.reply_to().map(queue_address).or_else(|| {
        let key = escape(header("x-reply-to-topic")?.as_str()?);
        Some(format!("/exchanges/{}/{key}", escape(&message.exchange.to_string_lossy())))
    });
    let symbol = |text: Option<&str>| text.filter(|text| text.is_ascii()).map_or(Value::Null, Value::symbol);
    MessageProperties {
        message_id: identifier(MESSAGE_ID, "x-message-id"),
        user_id: properties.user_id_bytes().map_or(Value::Null, |user| Value::Binary(user.to_vec())),
        reply_to: reply_to.map_or(Value::Null, Value::String),
        correlation_id,
        content_type: symbol(properties.content_type()),
        content_encoding: symbol(properties.content_encoding()),
        creation_time: properties.timestamp().map_or(Value::Null, from_seconds),
        group_id: properties.app_id().map_or(Value::Null, Value::string),
        ..MessageProperties::default()
    }
}
