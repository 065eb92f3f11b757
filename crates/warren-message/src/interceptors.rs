//! RabbitMQ's interceptors for incoming messages, which add the time of arrival and the node's name.
//!
//! The time is the header `timestamp_in_ms`, which AMQP 1.0 consumers receive as an annotation. Publishers use that header
//! too, so the message's format records that it is the broker's. An AMQP 1.0 message gets the annotation itself.

use warren_types::{AMQPValue, HeaderInterceptor, Message, MessageFormat, UnixMillis};

use crate::amqp10::{RECEIVED_TIME, Value, annotation, replace_annotations};
use crate::mqtt_expiry::PUBLISHED_AT;
use crate::{Properties, Property, PropertyValue, with_header, with_property};

const ROUTED_BY: &str = "x-routed-by";

/// The interceptors of one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interceptors {
    /// Sets the `timestamp` property and the header `timestamp_in_ms`.
    pub timestamp: HeaderInterceptor,
    /// Sets the header `x-routed-by`.
    pub routing_node: HeaderInterceptor,
    /// Whether the connection speaks MQTT.
    pub is_mqtt: bool,
}

impl Interceptors {
    /// Whether any interceptor is enabled.
    #[must_use]
    pub fn is_enabled(self) -> bool {
        (self.timestamp, self.routing_node) != (HeaderInterceptor::Off, HeaderInterceptor::Off)
    }

    /// Adds the headers to a message that `node` has received at `now`. As in RabbitMQ, the stream protocol's messages
    /// stay unchanged.
    pub fn apply(self, message: &mut Message, now: UnixMillis, node: &str) {
        if message.format.is_for_streams() {
            return;
        }
        let (now_ms, is_native) = (now.0.cast_signed(), message.format == MessageFormat::AMQP_10);
        let mut annotations = Vec::new();
        if sets(self.timestamp, || Properties::new(&message.properties).timestamp().is_some()) {
            let seconds = Some(PropertyValue::Time(now.0 / 1000));
            message.properties = with_property(&message.properties, Property::Timestamp, seconds);
        }
        // MQTT and AMQP 1.0 clients have no header of this name to keep.
        if sets(self.timestamp, || !self.is_mqtt && !is_native && has_header(message, PUBLISHED_AT)) {
            message.properties =
                with_header(&message.properties, PUBLISHED_AT, Some(&AMQPValue::LongLongInt(now_ms)));
            match message.format {
                MessageFormat::AMQP_10 => {
                    annotations.push((Value::symbol(RECEIVED_TIME), Value::Timestamp(now_ms)))
                }
                format if format.is_mqtt_rpc() => message.format = MessageFormat::STAMPED_MQTT_RPC,
                _ if self.is_mqtt => message.format = MessageFormat::STAMPED_MQTT,
                _ => message.format = MessageFormat::STAMPED,
            }
        }
        if sets(self.routing_node, || has_header(message, ROUTED_BY)) {
            message.properties =
                with_header(&message.properties, ROUTED_BY, Some(&AMQPValue::LongString(node.into())));
            annotations.extend(is_native.then(|| (Value::symbol(ROUTED_BY), Value::string(node))));
        }
        if !annotations.is_empty() {
            replace_annotations(message, &Value::Map(annotations).to_bytes());
        }
    }
}

fn sets(interceptor: HeaderInterceptor, is_present: impl FnOnce() -> bool) -> bool {
    match interceptor {
        HeaderInterceptor::Off => false,
        HeaderInterceptor::IfAbsent => !is_present(),
        HeaderInterceptor::Overwrite => true,
    }
}

fn has_header(message: &Message, name: &str) -> bool {
    Properties::new(&message.properties).has_any_header(&[name])
}

/// Whether this is an AMQP 1.0 message that has the time of its arrival.
#[must_use]
pub fn has_received_time(message: &Message) -> bool {
    message.format == MessageFormat::AMQP_10 && annotation(&message.body, RECEIVED_TIME).is_some()
}
