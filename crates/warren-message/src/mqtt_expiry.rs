//! The header in which an MQTT message with an expiry interval keeps the time of its publish.

use warren_types::{AMQPValue, Message, MessageFormat};

use crate::format::{CLUSTER_ID, MESSAGE_ID, PRIORITY, REPLY_TO, TYPE, USER_ID};
use crate::life::X_DEATH;
use crate::{Properties, without_header};

/// The header with the time from which MQTT counts a message's expiry.
pub(crate) const PUBLISHED_AT: &str = "timestamp_in_ms";
/// The properties that no MQTT message has.
const NEVER_SET: [usize; 6] = [PRIORITY, REPLY_TO, MESSAGE_ID, TYPE, USER_ID, CLUSTER_ID];

/// Returns the message without that header if the broker has added it, and `None` otherwise. Stream clients would
/// receive it as a 64-bit application property, which some of them cannot decode.
#[must_use]
pub fn without_mqtt_publish_time(message: &Message) -> Option<Message> {
    let properties = Properties::new(&message.properties);
    // Other publishers use the header too, and a stored message does not record its protocol. The MQTT conversion sets
    // these properties together. Dead-lettering moves the expiration to `x-death`.
    let is_property = message.format != MessageFormat::AMQP_10 && !message.format.is_stamped();
    let seconds = properties.timestamp().filter(|_| is_property)?;
    let is_from_mqtt = properties.app_id().is_some()
        && properties.delivery_mode().is_some()
        && properties.content_encoding().is_none_or(|encoding| encoding == "utf-8")
        && !NEVER_SET.into_iter().any(|index| properties.has(index))
        && properties
            .expiration()
            .map_or_else(|| properties.has_any_header(&[X_DEATH]), |ms| ms == "0" || ms.ends_with("000"))
        // The header is later than the timestamp in a will, and after a replay.
        && matches!(
            properties.header(PUBLISHED_AT),
            Some(AMQPValue::LongLongInt(ms)) if u64::try_from(ms / 1000).is_ok_and(|at| at >= seconds)
        );
    is_from_mqtt
        .then(|| Message { properties: without_header(&message.properties, PUBLISHED_AT), ..message.clone() })
}

#[cfg(test)]
mod tests {
    use warren_types::{FieldTable, ShortStr};

    use super::*;
    use crate::PropertiesBuilder;

    fn short(text: &str) -> Option<ShortStr> {
        ShortStr::try_from(text).ok()
    }

    fn from_mqtt(published_at: i64) -> PropertiesBuilder {
        let mut headers = FieldTable::default();
        headers.insert(PUBLISHED_AT.into(), AMQPValue::LongLongInt(published_at));
        PropertiesBuilder {
            headers: Some(headers),
            delivery_mode: Some(2),
            expiration: short("600000"),
            timestamp: Some(7),
            app_id: short("device"),
            ..PropertiesBuilder::default()
        }
    }

    fn is_removed(builder: &PropertiesBuilder) -> bool {
        without_mqtt_publish_time(&Message { properties: builder.build(), ..Message::default() }).is_some()
    }

    #[test]
    fn the_time_is_removed_after_the_expiry_has_restarted() {
        assert!(is_removed(&from_mqtt(7_123)) && is_removed(&from_mqtt(99_000)));
    }

    #[test]
    fn the_header_of_another_publisher_is_kept() {
        for builder in [
            from_mqtt(6_000),
            PropertiesBuilder { delivery_mode: None, ..from_mqtt(7_123) },
            PropertiesBuilder { content_encoding: short("gzip"), ..from_mqtt(7_123) },
            PropertiesBuilder { message_id: short("m-1"), ..from_mqtt(7_123) },
        ] {
            assert!(!is_removed(&builder));
        }
    }
}
