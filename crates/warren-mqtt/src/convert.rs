//! Converts between MQTT messages and the broker's messages. As in RabbitMQ, an MQTT property maps to an AMQP
//! property if there is one. The others become headers, which AMQP clients can see.
//!
//! | MQTT | AMQP 0-9-1 |
//! | --- | --- |
//! | QoS 0; 1 and 2 | `delivery-mode` 1; 2 |
//! | content type | `content-type` |
//! | expiry | `expiration`, with the time of the publish: `timestamp` and the header `timestamp_in_ms` |
//! | payload format 1 | `content-encoding` `utf-8` |
//! | response topic | header `x-reply-to-topic`, a routing key |
//! | correlation data | `correlation-id`, or the header `x-correlation-id` |
//! | user properties | headers; also `x-mqtt-user-properties` where a table cannot hold them all |
//! | client identifier (5.0) | `app-id` |
//! | QoS 2; retain | headers `x-mqtt-publish-qos`, `x-mqtt-retain` |
//! | a topic with dots | header `x-mqtt-topic` |
//! | properties that the above would change | header `x-mqtt-properties` |
//!
//! Headers that begin with `x-mqtt-` belong to the broker: a user property never becomes one.

use std::collections::BTreeSet;

use bytes::Bytes;
use warren_message::amqp10::uri::unescape;
use warren_message::amqp10::{ENCODED_BODY_TYPE, ENCODED_CONTENT_TYPE};
use warren_message::scheduling::{GROUP_SEQUENCE, ON_DUPLICATE};
use warren_message::{
    EXPIRATION_MAX_MS, OrderedHeaders, Properties as AmqpProperties, PropertiesBuilder, scalar_text,
};
use warren_types::table::{FieldArray, integer};
use warren_types::{AMQPValue, FieldTable, Message, MessageFormat, ShortStr, UnixMillis};

use crate::packet::{Qos, Version};
use crate::property::Properties;
use crate::reason::Reason;
use crate::text::Text;
use crate::topic::{self, Sparkplug};

const PUBLISH_QOS: &str = "x-mqtt-publish-qos";
const RETAIN: &str = "x-mqtt-retain";
const TOPIC: &str = "x-mqtt-topic";
const USER_PROPERTIES: &str = "x-mqtt-user-properties";
const EXACT_PROPERTIES: &str = "x-mqtt-properties";
const REPLY_TO: &str = "x-reply-to-topic";
const CORRELATION: &str = "x-correlation-id";
pub(crate) const PUBLISHED_AT: &str = "timestamp_in_ms";

/// The header that queues use to detect duplicates. It is set by either the client or the broker.
pub(crate) const DEDUPLICATION_KEY: &str = "x-deduplication-header";

/// Returns whether a header name is reserved by the broker. A user property with such a name is stored only
/// in `x-mqtt-user-properties`, except for [`user_correlation_id`].
fn is_reserved(name: &str) -> bool {
    name.starts_with("x-mqtt-")
        || ["CC", "BCC", "x-death", REPLY_TO, CORRELATION, PUBLISHED_AT].contains(&name)
}

/// Whether the publisher set the retain flag.
pub(crate) fn has_retain_flag(message: &Message) -> bool {
    AmqpProperties::new(&message.properties).header(RETAIN) == Some(AMQPValue::Boolean(true))
}

/// Converts the publishes of one client to the broker's messages.
#[derive(Clone, Debug)]
pub struct Sender {
    exchange: ShortStr,
    sparkplug: Sparkplug,
    /// The client identifier, which No Local subscriptions use to recognise the client's own messages.
    client_id: Option<ShortStr>,
    /// The pre-encoded AMQP properties for transient and for persistent messages that have no MQTT
    /// properties.
    plain: [Bytes; 2],
}

/// An MQTT message to be published to the broker.
#[derive(Clone, Copy, Debug)]
pub struct Outbound<'a> {
    /// The topic.
    pub topic: &'a Text,
    /// The QoS.
    pub qos: Qos,
    /// The retain flag.
    pub retain: bool,
    /// The properties.
    pub properties: Option<&'a Properties>,
    /// The payload.
    pub payload: &'a Bytes,
}

impl Sender {
    /// Creates a sender that publishes to `exchange`. If `client_id` is given, messages are tagged with it
    /// for No Local subscriptions.
    #[must_use]
    pub fn new(client_id: Option<&str>, exchange: ShortStr, sparkplug: Sparkplug) -> Self {
        let client_id = client_id.and_then(|id| ShortStr::try_from(id).ok());
        let plain = [1, 2].map(|mode| {
            let app_id = client_id.clone();
            PropertiesBuilder { delivery_mode: Some(mode), app_id, ..PropertiesBuilder::default() }.build()
        });
        Self { exchange, sparkplug, client_id, plain }
    }

    /// Converts an MQTT publish to a broker message.
    ///
    /// # Errors
    /// Returns [`Reason::TopicNameInvalid`] if the topic is not a valid topic name or cannot be converted to
    /// a routing key.
    pub fn message(&self, message: Outbound<'_>, now: UnixMillis) -> Result<Message, Reason> {
        let routing_key = topic::routing_key(message.topic.bytes(), self.sparkplug)?;
        let key_is_exact =
            topic::from_routing_key(routing_key.bytes(), self.sparkplug) == *message.topic.bytes();
        let is_plain = key_is_exact
            && !message.retain
            && message.qos < Qos::ExactlyOnce
            && message.properties.is_none_or(|properties| !has_any_property(properties));
        let [transient, persistent] = &self.plain;
        let properties = match (is_plain, message.qos) {
            (true, Qos::AtMostOnce) => transient.clone(),
            (true, Qos::AtLeastOnce | Qos::ExactlyOnce) => persistent.clone(),
            (false, _) => self.properties(&message, key_is_exact, now),
        };
        let is_rpc = message.properties.is_some_and(|properties| {
            properties.correlation_data.is_some() || properties.response_topic.is_some()
        });
        Ok(Message {
            exchange: self.exchange.clone(),
            routing_key,
            properties,
            body: message.payload.clone(),
            format: if is_rpc { MessageFormat::MQTT_RPC } else { MessageFormat::AMQP_091 },
        })
    }

    fn properties(&self, message: &Outbound<'_>, key_is_exact: bool, now: UnixMillis) -> Bytes {
        let nothing = Properties::default();
        let properties = message.properties.unwrap_or(&nothing);
        let short = |text: &Text| ShortStr::new(text.bytes().clone()).ok();
        let expiry_ms =
            properties.message_expiry_s.map(|s| (u64::from(s) * 1000).min(EXPIRATION_MAX_MS).to_string());
        let correlation = properties.correlation_data.as_ref();
        let correlation_id =
            correlation.filter(|data| !data.contains(&0)).and_then(|data| ShortStr::new(data.clone()).ok());
        let mut headers = OrderedHeaders::default();
        put_user_properties(&mut headers, &properties.user);
        if let Some(topic) = &properties.response_topic {
            // An invalid response topic is forwarded unchanged.
            let key = topic::routing_key(topic.bytes(), self.sparkplug);
            headers.push_text(REPLY_TO, key.as_ref().map_or(topic.bytes(), |key| key.bytes()));
        }
        if let (Some(data), None) = (correlation, &correlation_id) {
            headers.push_text(CORRELATION, data);
        } else if let Some(id) = user_correlation_id(&properties.user) {
            headers.push_text(CORRELATION, id);
        }
        if expiry_ms.is_some() {
            let now = i64::try_from(now.0).unwrap_or(i64::MAX);
            headers.push(PUBLISHED_AT, &AMQPValue::LongLongInt(now));
        }
        if message.qos == Qos::ExactlyOnce {
            headers.push(PUBLISH_QOS, &AMQPValue::ShortShortUInt(2));
        }
        if message.retain {
            headers.push(RETAIN, &AMQPValue::Boolean(true));
        }
        if !key_is_exact {
            headers.push_text(TOPIC, message.topic.bytes());
        }
        let exact = self.exact_properties(properties);
        if !exact.inner().is_empty() {
            headers.push(EXACT_PROPERTIES, &AMQPValue::FieldTable(exact));
        }
        let is_text = properties.payload_is_text == Some(true);
        PropertiesBuilder {
            content_type: properties.content_type.as_ref().and_then(short),
            content_encoding: is_text.then(|| ShortStr::try_from("utf-8").ok()).flatten(),
            delivery_mode: Some(if message.qos == Qos::AtMostOnce { 1 } else { 2 }),
            correlation_id,
            expiration: expiry_ms.and_then(|text| ShortStr::try_from(text.as_str()).ok()),
            app_id: self.client_id.clone(),
            // As in RabbitMQ, the timestamp is set only for messages that expire.
            timestamp: properties.message_expiry_s.map(|_| now.0 / 1000),
            ..PropertiesBuilder::default()
        }
        .build_with(&headers)
    }

    /// Returns the original values of the properties that the conversion would alter.
    fn exact_properties(&self, properties: &Properties) -> FieldTable {
        let mut exact = FieldTable::default();
        let text = |text: &Text| AMQPValue::LongString(text.as_str().into());
        if let Some(content_type) = properties.content_type.as_ref().filter(|text| text.bytes().len() > 255) {
            exact.insert("content-type".into(), text(content_type));
        }
        if let Some(response) = &properties.response_topic {
            let key = topic::routing_key(response.bytes(), self.sparkplug);
            if !key.is_ok_and(|key| topic::from_routing_key(key.bytes(), self.sparkplug) == response.bytes())
            {
                exact.insert("response-topic".into(), text(response));
            }
        }
        if properties.payload_is_text == Some(false) {
            exact.insert("payload-is-text".into(), AMQPValue::Boolean(false));
        }
        if let Some(seconds) =
            properties.message_expiry_s.filter(|s| u64::from(*s) * 1000 > EXPIRATION_MAX_MS)
        {
            exact.insert("expiry".into(), AMQPValue::LongUInt(seconds));
        }
        exact
    }
}

/// Whether any property of a message is set; a topic alias is not forwarded, so it does not count.
fn has_any_property(properties: &Properties) -> bool {
    properties.payload_is_text.is_some()
        || properties.message_expiry_s.is_some()
        || properties.content_type.is_some()
        || properties.response_topic.is_some()
        || properties.correlation_data.is_some()
        || !properties.user.is_empty()
}

/// Returns the user property `x-correlation-id`, which applications use for tracing. It is short text, so it cannot be
/// mistaken for correlation data that needs the header of that name.
fn user_correlation_id(user: &[(Text, Text)]) -> Option<&Bytes> {
    let (_, id) = user.iter().find(|(name, _)| name.as_str() == CORRELATION)?;
    Some(id.bytes()).filter(|id| id.len() <= 255)
}

fn put_user_properties(headers: &mut OrderedHeaders, user: &[(Text, Text)]) {
    let mut seen = BTreeSet::new();
    let mut fits = true;
    for (name, value) in user {
        let name = name.as_str();
        fits &= name != DEDUPLICATION_KEY;
        if name.len() > 255 || is_reserved(name) || !seen.insert(name) {
            fits = false;
        } else {
            headers.push_text(name, value.bytes());
        }
    }
    if !fits {
        let texts = user.iter().flat_map(|(name, value)| [name, value]);
        let list: Vec<AMQPValue> =
            texts.map(|text| AMQPValue::LongString(text.bytes().as_ref().into())).collect();
        headers.push(USER_PROPERTIES, &AMQPValue::FieldArray(FieldArray::from(list)));
    }
}

/// Converts the reply-to address of an AMQP 1.0 publisher, if it names a routing key of the message's own exchange.
fn amqp_10_response_topic(message: &Message, sparkplug: Sparkplug) -> Option<Text> {
    let address = AmqpProperties::new(&message.properties).reply_to()?;
    let (exchange, key) = address.strip_prefix("/exchanges/")?.split_once('/')?;
    let key = unescape(key).filter(|_| unescape(exchange).as_deref() == Some(message.exchange.as_str()))?;
    Text::new(topic::from_routing_key(key.as_bytes(), sparkplug))
}

/// A message from a queue, converted to MQTT.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Received {
    /// The topic. It may be invalid if the publisher used another protocol.
    pub topic: Bytes,
    /// The publisher's QoS.
    pub qos: Qos,
    /// Whether the publisher has set the retain flag.
    pub retain: bool,
    /// Whether the message has expired.
    pub is_expired: bool,
    /// The properties, for MQTT 5.0 clients.
    pub properties: Properties,
}

impl Received {
    /// Converts a message for a client with this protocol version.
    #[must_use]
    pub fn new(message: &Message, version: Version, sparkplug: Sparkplug, now: UnixMillis) -> Self {
        let properties = AmqpProperties::new(&message.properties);
        let mut received = Self {
            topic: topic::from_routing_key(message.routing_key.bytes(), sparkplug),
            qos: if properties.is_persistent() { Qos::AtLeastOnce } else { Qos::AtMostOnce },
            ..Self::default()
        };
        if version == Version::V5 {
            received.properties.content_type = properties.content_type().map(Text::from);
            if properties.kind() == Some(ENCODED_BODY_TYPE) {
                received.properties.content_type = Some(Text::from(ENCODED_CONTENT_TYPE));
            }
            received.properties.response_topic = amqp_10_response_topic(message, sparkplug);
            received.properties.payload_is_text =
                (properties.content_encoding() == Some("utf-8")).then_some(true);
            received.properties.correlation_data =
                properties.correlation_id_bytes().map(Bytes::copy_from_slice);
        }
        if properties.headers_bytes().is_some() {
            received.read_headers(&properties, message, version, sparkplug, now);
        }
        received
    }

    fn read_headers(
        &mut self,
        properties: &AmqpProperties<'_>,
        message: &Message,
        version: Version,
        sparkplug: Sparkplug,
        now: UnixMillis,
    ) {
        let text = |key: &str| match properties.header(key) {
            Some(AMQPValue::LongString(text)) => Some(Bytes::copy_from_slice(text.as_bytes())),
            Some(AMQPValue::ByteArray(bytes)) => Some(Bytes::copy_from_slice(bytes.as_slice())),
            _ => None,
        };
        let number = |key: &str| properties.header(key).as_ref().and_then(integer);
        if number(PUBLISH_QOS) == Some(2) {
            self.qos = Qos::ExactlyOnce;
        }
        self.retain = properties.header(RETAIN) == Some(AMQPValue::Boolean(true));
        // Trust the topic header only if it matches the routing key. Permissions were checked against the
        // key, and any AMQP or STOMP client can set this header.
        let has_this_key = |topic: &Bytes| {
            [Sparkplug::Off, Sparkplug::On].into_iter().any(|sparkplug| {
                topic::routing_key(topic, sparkplug).is_ok_and(|key| key == message.routing_key)
            })
        };
        if let Some(topic) = text(TOPIC).filter(has_this_key) {
            self.topic = topic;
        }
        let exact = match properties.header(EXACT_PROPERTIES) {
            Some(AMQPValue::FieldTable(exact)) => exact,
            _ => FieldTable::default(),
        };
        let exact = exact.inner();
        let mut left_s = None;
        // The TTL of another protocol's message does not start at its arrival if the message is delayed.
        let published_at = number(PUBLISHED_AT).filter(|_| message.format != MessageFormat::STAMPED);
        if let (Some(at), Ok(Some(ttl_ms))) = (published_at, properties.expiration_ms()) {
            let exact_s = exact.get("expiry").and_then(integer).and_then(|s| u32::try_from(s).ok());
            let ttl_ms = exact_s.map_or(ttl_ms, |seconds| u64::from(seconds) * 1000);
            let waited_ms = now.0.saturating_sub(u64::try_from(at).unwrap_or_default());
            // A link drops the format, so only the other properties show then who has set the header.
            let is_from_mqtt = || {
                message.format.is_stamped() || warren_message::without_mqtt_publish_time(message).is_some()
            };
            self.is_expired = waited_ms >= ttl_ms && is_from_mqtt();
            // Rounded to the nearest second, as in RabbitMQ.
            let left = (ttl_ms / 1000).saturating_sub(waited_ms.saturating_add(500) / 1000);
            left_s = Some(u32::try_from(left).unwrap_or(u32::MAX));
        }
        if version != Version::V5 {
            return;
        }
        if let Some(key) = text(REPLY_TO) {
            self.properties.response_topic = Text::new(topic::from_routing_key(&key, sparkplug));
        }
        self.properties.user = user_properties(properties);
        if self.properties.correlation_data.is_none() {
            let own = user_correlation_id(&self.properties.user);
            self.properties.correlation_data = text(CORRELATION).filter(|data| Some(data) != own);
        }
        let exact_text = |key: &str| match exact.get(key) {
            Some(AMQPValue::LongString(text)) => Text::new(Bytes::copy_from_slice(text.as_bytes())),
            _ => None,
        };
        if let Some(content_type) = exact_text("content-type") {
            self.properties.content_type = Some(content_type);
        }
        if let Some(response_topic) = exact_text("response-topic") {
            self.properties.response_topic = Some(response_topic);
        }
        if exact.contains_key("payload-is-text") {
            self.properties.payload_is_text = Some(false);
        }
        self.properties.message_expiry_s = left_s;
    }
}

fn user_properties(properties: &AmqpProperties<'_>) -> Vec<(Text, Text)> {
    if let Some(AMQPValue::FieldArray(list)) = properties.header(USER_PROPERTIES) {
        let texts: Vec<Text> =
            list.as_slice().iter().filter_map(scalar_text).map(|text| Text::from(text.as_str())).collect();
        let (pairs, _) = texts.as_chunks::<2>();
        let mut user: Vec<_> = pairs.iter().map(|[name, value]| (name.clone(), value.clone())).collect();
        // The list is as it was published, but a queue may since have removed one header and set the other.
        if !properties.has_any_header(&[ON_DUPLICATE]) {
            user.retain(|(name, _)| name.as_str() != ON_DUPLICATE);
        }
        if let Some(sequence) = properties.integer_header(GROUP_SEQUENCE) {
            user.retain(|(name, _)| name.as_str() != GROUP_SEQUENCE);
            user.push((Text::from(GROUP_SEQUENCE), Text::from(sequence.to_string().as_str())));
        }
        return user;
    }
    let headers = properties.ordered_headers().into_iter();
    let others = headers.filter(|(name, _)| match name.as_str() {
        CORRELATION => properties.correlation_id_bytes().is_some(),
        // The broker adds a key only to QoS 2 messages.
        DEDUPLICATION_KEY => !properties.has_any_header(&[PUBLISH_QOS]),
        name => !is_reserved(name),
    });
    let texts = others.filter_map(|(name, value)| {
        let text = if value == AMQPValue::Void { Some(String::new()) } else { scalar_text(&value) };
        text.map(|value| (Text::from(name.as_str()), Text::from(value.as_str())))
    });
    texts.collect()
}

#[cfg(test)]
mod tests;
