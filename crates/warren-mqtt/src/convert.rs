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
/// in `x-mqtt-user-properties`.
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
        Ok(Message {
            exchange: self.exchange.clone(),
            routing_key,
            properties,
            body: message.payload.clone(),
            format: MessageFormat::AMQP_091,
        })
    }

    fn properties(&self, message: &Outbound<'_>, key_is_exact: bool, now: UnixMillis) -> Bytes {
        let nothing = Properties::default();
        let properties = message.properties.unwrap_or(&nothing);
        let short = |text: &Text| ShortStr::new(text.bytes().clone()).ok();
        let expiry_ms =
            properties.message_expiry_s.map(|s| (u64::from(s) * 1000).min(EXPIRATION_MAX_MS).to_string());
        let correlation = properties.correlation_data.as_ref();
        let correlation_id = correlation.and_then(|data| ShortStr::new(data.clone()).ok());
        let mut headers = OrderedHeaders::default();
        put_user_properties(&mut headers, &properties.user);
        if let Some(topic) = &properties.response_topic {
            // An invalid response topic is forwarded unchanged.
            let key = topic::routing_key(topic.bytes(), self.sparkplug);
            headers.push_text(REPLY_TO, key.as_ref().map_or(topic.bytes(), |key| key.bytes()));
        }
        if let (Some(data), None) = (correlation, &correlation_id) {
            headers.push_text(CORRELATION, data);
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
                properties.correlation_id().map(|id| Bytes::copy_from_slice(id.as_bytes()));
        }
        if properties.headers_bytes().is_some() {
            received.read_headers(&properties, &message.routing_key, version, sparkplug, now);
        }
        received
    }

    fn read_headers(
        &mut self,
        properties: &AmqpProperties<'_>,
        routing_key: &ShortStr,
        version: Version,
        sparkplug: Sparkplug,
        now: UnixMillis,
    ) {
        let text = |key: &str| match properties.header(key) {
            Some(AMQPValue::LongString(text)) => Some(Bytes::copy_from_slice(text.as_bytes())),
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
            [Sparkplug::Off, Sparkplug::On]
                .into_iter()
                .any(|sparkplug| topic::routing_key(topic, sparkplug).is_ok_and(|key| key == *routing_key))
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
        if let (Some(at), Ok(Some(ttl_ms))) = (number(PUBLISHED_AT), properties.expiration_ms()) {
            let exact_s = exact.get("expiry").and_then(integer).and_then(|s| u32::try_from(s).ok());
            let ttl_ms = exact_s.map_or(ttl_ms, |seconds| u64::from(seconds) * 1000);
            let waited_ms = now.0.saturating_sub(u64::try_from(at).unwrap_or_default());
            self.is_expired = waited_ms >= ttl_ms;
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
        if let Some(data) = text(CORRELATION) {
            self.properties.correlation_data = Some(data);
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
        self.properties.user = user_properties(properties);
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
    let others = headers.filter(|(name, _)| name != DEDUPLICATION_KEY && !is_reserved(name));
    let texts = others.filter_map(|(name, value)| {
        scalar_text(&value).map(|value| (Text::from(name.as_str()), Text::from(value.as_str())))
    });
    texts.collect()
}

#[cfg(test)]
mod tests {
    use warren_types::FieldTable;

    use super::*;

    const NOW: UnixMillis = UnixMillis(1_700_000_000_000);

    fn sender(version: Version) -> Sender {
        Sender::new(
            (version == Version::V5).then_some("me"),
            ShortStr::try_from("amq.topic").unwrap(),
            Sparkplug::Off,
        )
    }

    fn sent(topic: &str, qos: Qos, retain: bool, properties: Option<&Properties>) -> Message {
        let (topic, payload) = (Text::from(topic), Bytes::from_static(b"x"));
        let outbound = Outbound { topic: &topic, qos, retain, properties, payload: &payload };
        let message = sender(Version::V5).message(outbound, NOW).unwrap();
        warren_message::check(&message.properties).unwrap();
        message
    }

    fn received(message: &Message, later_ms: u64) -> Received {
        Received::new(message, Version::V5, Sparkplug::Off, UnixMillis(NOW.0 + later_ms))
    }

    #[test]
    fn a_message_with_all_properties_survives_the_round_trip() {
        let pair = |name: &str, value: &str| (Text::from(name), Text::from(value));
        let properties = Properties {
            payload_is_text: Some(true),
            message_expiry_s: Some(10),
            content_type: Some("text/plain".into()),
            response_topic: Some("answers/me".into()),
            correlation_data: Some(Bytes::from_static(b"\xff\x00")),
            user: vec![pair("z", "1"), pair("a", "2"), pair("z", "3"), pair("CC", "x")],
            ..Properties::default()
        };
        let message = sent("a.b/c", Qos::ExactlyOnce, true, Some(&properties));
        let back = received(&message, 3100);
        let wanted = Properties { message_expiry_s: Some(7), ..properties };
        assert_eq!(back.properties, wanted);
        assert_eq!((back.qos, back.retain), (Qos::ExactlyOnce, true));
        assert_eq!(back.topic, "a.b/c");
        let seen = AmqpProperties::new(&message.properties);
        assert_eq!(
            seen.header("z"),
            Some(AMQPValue::LongString("1".into())),
            "the first value of a repeated name"
        );
        assert_eq!(seen.extra_routing_keys(), Ok(vec![]), "a user property named CC does not route");
        assert_eq!(seen.expiration(), Some("10000"));
    }

    #[test]
    fn user_properties_show_the_changes_of_a_queue_even_if_a_name_is_repeated() {
        let pair = |name: &str, value: &str| (Text::from(name), Text::from(value));
        for others in [vec![pair("a", "1")], vec![pair("a", "1"), pair("a", "2")]] {
            let user = [&[pair(ON_DUPLICATE, "drop"), pair(GROUP_SEQUENCE, "99")], &others[..]].concat();
            let properties = Properties { user, ..Properties::default() };
            let mut message = sent("a", Qos::AtLeastOnce, false, Some(&properties));
            assert_eq!(received(&message, 0).properties, properties);
            warren_message::scheduling::remove_on_duplicate(&mut message);
            warren_message::scheduling::set_group_sequence(&mut message, 7);
            assert_eq!(
                received(&message, 0).properties.user,
                [others, vec![pair(GROUP_SEQUENCE, "7")]].concat()
            );
        }
    }

    #[test]
    fn properties_that_amqp_cannot_hold_arrive_unchanged() {
        let properties = Properties {
            payload_is_text: Some(false),
            message_expiry_s: Some(u32::MAX),
            content_type: Some("t".repeat(300).as_str().into()),
            response_topic: Some("replies/10.0.0.1".into()),
            user: vec![("x-mqtt-retained-version".into(), "9/9".into())],
            ..Properties::default()
        };
        let message = sent("a", Qos::AtMostOnce, false, Some(&properties));
        assert_eq!(received(&message, 0).properties, properties);
        assert_eq!(AmqpProperties::new(&message.properties).header("x-mqtt-retained-version"), None);
    }

    #[test]
    fn a_topic_header_that_contradicts_the_routing_key_is_ignored() {
        let mut message = sent("devices/d1", Qos::AtMostOnce, false, None);
        let forged = AMQPValue::LongString("devices/d2".into());
        message.properties = warren_message::with_header(&message.properties, TOPIC, Some(&forged));
        assert_eq!(received(&message, 0).topic, "devices/d1");
    }

    #[test]
    fn a_plain_mqtt_3_message_has_only_a_delivery_mode() {
        let (topic, payload) = (Text::from("a"), Bytes::new());
        for (qos, mode) in [(Qos::AtMostOnce, 1), (Qos::AtLeastOnce, 2)] {
            let outbound =
                Outbound { topic: &topic, qos, retain: false, properties: None, payload: &payload };
            let message = sender(Version::V3_1_1).message(outbound, NOW).unwrap();
            assert_eq!(&message.properties[..], [0x10, 0, mode]);
            let back = Received::new(&message, Version::V3_1_1, Sparkplug::Off, NOW);
            assert_eq!(back, Received { topic: Bytes::from_static(b"a"), qos, ..Received::default() });
        }
    }

    #[test]
    fn scalar_headers_of_other_protocols_become_user_properties() {
        let mut headers = FieldTable::default();
        headers.insert("n".into(), AMQPValue::LongInt(5));
        headers.insert("b".into(), AMQPValue::Boolean(true));
        headers.insert("t".into(), AMQPValue::FieldTable(FieldTable::default()));
        let properties = PropertiesBuilder {
            headers: Some(headers),
            expiration: ShortStr::try_from("60000").ok(),
            correlation_id: ShortStr::try_from("c1").ok(),
            ..PropertiesBuilder::default()
        };
        let message = Message {
            routing_key: ShortStr::try_from("a.b").unwrap(),
            properties: properties.build(),
            ..Message::default()
        };
        let back = received(&message, 0);
        let shown: Vec<_> = back.properties.user.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
        assert_eq!(shown, [("b", "true"), ("n", "5")]);
        assert_eq!(back.properties.message_expiry_s, None, "an AMQP expiration is not forwarded");
        assert_eq!(back.properties.correlation_data.as_deref(), Some(&b"c1"[..]));
        assert_eq!(back.qos, Qos::AtMostOnce);
    }
}
