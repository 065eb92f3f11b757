//! Handles the `x-delay` header for exchanges of type `x-delayed-message`. The header holds a delay in
//! milliseconds, as in RabbitMQ's community plugin. This module runs after `router`, and the queue's leader
//! holds the message until it is due. If a message also reaches a queue through an undelayed route, the queue
//! gets a single copy immediately, whereas the plugin delivers it twice.
//!
//! A message that matches nothing yet waits in its exchange's holding queue, and is routed when it is due.

use warren_catalogue::Catalogue;
use warren_catalogue::routing::RouteSet;
use warren_message::{Properties, with_header};
use warren_types::{AMQPValue, Message, QueueHost, QueueId, SessionPublish, scalar};

use super::routing::route_message;
use crate::queues::internal::is_internal_target;

const HEADER: &str = "x-delay";
/// The header with the routing keys that consumers must not see.
const HIDDEN_KEYS: &str = "BCC";

/// The two variants of a message, one for queues that get it immediately and one for queues behind a delayed
/// exchange.
pub(crate) struct MessageVariants {
    immediate: Message,
    /// The delayed variant of the message, and its delay in milliseconds.
    delayed: Option<(Message, u32)>,
}

impl MessageVariants {
    /// Prepares the variants of a message. `delays` is true if any destination is behind a delayed exchange.
    pub(crate) fn new(message: Message, delays: bool) -> Self {
        let delayed = delays.then(|| {
            let mut delayed = message.clone();
            let delay_ms = take_delay(&mut delayed);
            (delayed, delay_ms)
        });
        Self { immediate: message, delayed }
    }

    /// Builds the publish for `queues`, which are all on one host. Uses the delayed variant if `delayed` is
    /// true.
    pub(crate) fn publish(&self, queues: Vec<QueueId>, delayed: bool) -> SessionPublish {
        let (message, delay_ms) = match &self.delayed {
            Some((message, delay_ms)) if delayed => (message, *delay_ms),
            Some(_) | None => (&self.immediate, 0),
        };
        SessionPublish { queues, message: message.clone(), delay_ms, ..SessionPublish::default() }
    }

    /// Like [`Self::publish`], but moves the message instead of cloning it.
    pub(crate) fn into_publish(self, queues: Vec<QueueId>, delayed: bool) -> SessionPublish {
        let (message, delay_ms) = self.delayed.filter(|_| delayed).unwrap_or((self.immediate, 0));
        SessionPublish { queues, message, delay_ms, ..SessionPublish::default() }
    }

    /// Builds the publishes for `queues`, one per host. A host gets two publishes if only some of its queues
    /// are behind a delayed exchange.
    pub(crate) fn publishes(
        &self,
        queues: impl IntoIterator<Item = (QueueHost, QueueId)>,
        route: &RouteSet,
    ) -> Vec<(QueueHost, SessionPublish)> {
        let mut publishes: Vec<(QueueHost, SessionPublish)> = Vec::new();
        for (host, queue) in queues {
            let publish = self.publish(vec![queue], route.is_delayed(queue));
            let same = publishes
                .iter_mut()
                .find(|(known, other)| *known == host && other.delay_ms == publish.delay_ms);
            match same {
                Some((_, other)) => other.queues.push(queue),
                None => publishes.push((host, publish)),
            }
        }
        publishes
    }
}

/// Returns the message's delay in milliseconds, unless the header is missing, not a number, or outside the range 1 to
/// 2^32 - 1.
pub(crate) fn delay_ms(message: &Message) -> Option<u32> {
    let delay = number(&Properties::new(&message.properties).header(HEADER)?)?;
    u32::try_from(delay).ok().filter(|delay| *delay > 0)
}

/// Returns the message's delay in milliseconds, or 0. Negates the header, so that the next delayed exchange does not
/// delay the message again.
fn take_delay(message: &mut Message) -> u32 {
    let Some(delay) = delay_ms(message) else { return 0 };
    // The plugin always writes 32 bits, which can overflow. Use 64 bits when necessary.
    let negated = match i32::try_from(delay) {
        Ok(delay) => AMQPValue::LongInt(-delay),
        Err(_) => AMQPValue::LongLongInt(-i64::from(delay)),
    };
    message.properties = with_header(&message.properties, HEADER, Some(&negated));
    delay
}

/// Stores a publish's extra routing keys in its copy for a holding queue, because routing has removed `BCC`.
pub(crate) fn keep_extra_keys(message: &mut Message, keys: &[String]) {
    if !keys.is_empty() {
        let keys: Vec<_> = keys.iter().map(|key| AMQPValue::LongString(key.as_str().into())).collect();
        let keys = AMQPValue::FieldArray(keys.into());
        message.properties = with_header(&message.properties, HIDDEN_KEYS, Some(&keys));
    }
}

/// Routes a message that is due in the holding queue of `exchange`. Returns one publish for each destination.
pub(crate) fn route_due(
    catalogue: &Catalogue,
    vhost: &str,
    exchange: &str,
    held: &Message,
) -> Vec<(QueueHost, SessionPublish)> {
    let extra = Properties::new(&held.properties).extra_routing_keys().unwrap_or_default();
    let mut message = held.clone();
    if !extra.is_empty() {
        message.properties = with_header(&held.properties, HIDDEN_KEYS, None);
    }
    let extra = extra.iter().map(|key| String::from_utf8_lossy(key));
    let keys: Vec<_> = std::iter::once(held.routing_key.to_string_lossy()).chain(extra).collect();
    let keys: Vec<&str> = keys.iter().map(|key| &**key).collect();
    let set = route_message(catalogue, vhost, exchange, &keys, &message, None).unwrap_or_default();
    let queues =
        set.iter().filter(|(_, queue)| !is_internal_target(catalogue, &keys, *queue)).chain(set.histories());
    let variants = MessageVariants::new(message, false);
    queues.map(|(host, queue)| (host, variants.publish(vec![queue], false))).collect()
}

/// Converts an integer of any width, a numeric string or a float to an integer. Floats are truncated.
fn number(value: &AMQPValue) -> Option<i64> {
    match value {
        AMQPValue::Float(v) => truncate_float(f64::from(*v)),
        AMQPValue::Double(v) => truncate_float(*v),
        other => scalar::integer(other),
    }
}

#[expect(clippy::cast_possible_truncation, reason = "truncated on purpose; what is out of range saturates")]
fn truncate_float(value: f64) -> Option<i64> {
    value.is_finite().then_some(value as i64)
}

#[cfg(test)]
mod tests {
    use warren_message::PropertiesBuilder;
    use warren_types::FieldTable;
    use warren_types::table::ShortString;

    use super::*;

    fn message(delay: AMQPValue) -> Message {
        let mut headers = FieldTable::default();
        headers.insert(ShortString::try_new(HEADER).unwrap(), delay);
        let properties = PropertiesBuilder { headers: Some(headers), ..PropertiesBuilder::default() }.build();
        Message { properties, ..Message::default() }
    }

    #[test]
    fn any_numeric_delay_is_parsed_and_negated() {
        for delay in [
            AMQPValue::LongInt(300),
            AMQPValue::LongLongInt(300),
            AMQPValue::ShortUInt(300),
            AMQPValue::LongString("300".into()),
            AMQPValue::Double(300.9),
        ] {
            let mut message = message(delay.clone());
            assert_eq!(take_delay(&mut message), 300, "{delay:?}");
            let left = Properties::new(&message.properties).header(HEADER);
            assert_eq!(left, Some(AMQPValue::LongInt(-300)), "{delay:?}");
            assert_eq!(take_delay(&mut message), 0, "not a second time");
        }
    }

    #[test]
    fn an_invalid_delay_is_left_unchanged() {
        for value in [
            AMQPValue::LongInt(0),
            AMQPValue::LongInt(-5),
            AMQPValue::LongLongInt(1 << 32),
            AMQPValue::LongString("soon".into()),
            AMQPValue::Boolean(true),
            AMQPValue::Double(f64::NAN),
        ] {
            let mut message = message(value.clone());
            let before = message.clone();
            assert_eq!(take_delay(&mut message), 0, "{value:?}");
            assert_eq!(message, before);
        }
        assert_eq!(take_delay(&mut Message::default()), 0);
    }

    #[test]
    fn maximum_delay_is_u32_max() {
        let mut message = message(AMQPValue::LongLongInt(u32::MAX.into()));
        assert_eq!(take_delay(&mut message), u32::MAX);
        let left = Properties::new(&message.properties).header(HEADER);
        assert_eq!(left, Some(AMQPValue::LongLongInt(-4_294_967_295)));
    }
}
