//! Undoes the effects of dead-lettering for a message that returns to its original queue. This module has no
//! side effects.

use bytes::Bytes;
use warren_types::{AMQPValue, FieldTable, Message, MessageFormat, ShortStr};

use crate::amqp10::lookup::remove_header;
use crate::amqp10::{DEATHS_ANNOTATION, with_published_deaths};
use crate::life::X_DEATH;
use crate::properties::{Properties, with_header};

const DEATH_HEADERS: [&str; 6] = [
    "x-first-death-exchange",
    "x-first-death-queue",
    "x-first-death-reason",
    "x-last-death-exchange",
    "x-last-death-queue",
    "x-last-death-reason",
];

/// Restores a dead-lettered message to its original state, and returns it with the name of the queue that
/// first dead-lettered it. The original exchange and routing key are restored, and the death headers are
/// removed so that counting restarts. Returns `None` if the message was never dead-lettered.
///
/// A per-message TTL is not restored, because the message would expire again before it could be handled.
#[must_use]
pub fn restore_dead_lettered(message: &Message) -> Option<(String, Message)> {
    let properties = properties_with_deaths(message);
    let headers = Properties::new(&properties).headers()?;
    let queue = first_queue(&headers)?;
    let revived = revive(message, properties, &headers, &queue);
    Some((queue, revived))
}

/// Returns the queue to which [`restore_dead_lettered`] returns a message.
#[must_use]
pub fn original_queue(message: &Message) -> Option<String> {
    first_queue(&Properties::new(&properties_with_deaths(message)).headers()?)
}

/// Like [`restore_dead_lettered`], for a message that has failed in `queue` or was first dead-lettered from it. Returns
/// `None` for any other: a queue that only collects or delays dead letters needs their headers and routing keys.
#[must_use]
pub fn reset_failures(message: &Message, queue: &str) -> Option<Message> {
    let properties = properties_with_deaths(message);
    let parsed = Properties::new(&properties);
    let headers = parsed.has_any_header(&[X_DEATH]).then(|| parsed.headers())??;
    let has_failed = |death: &AMQPValue| {
        let is = |key, value: &str| field(death, key).and_then(text).is_some_and(|found| found == value);
        is("queue", queue) && (is("reason", "rejected") || is("reason", "delivery_limit"))
    };
    (first_queue(&headers)? == queue || deaths(&headers).iter().any(has_failed))
        .then(|| revive(message, properties.clone(), &headers, queue))
}

/// A dead letter that was copied with AMQP 1.0 has its deaths in an annotation.
fn properties_with_deaths(message: &Message) -> Bytes {
    let copied = (message.format == MessageFormat::AMQP_10)
        .then(|| with_published_deaths(&message.properties, &message.body))
        .flatten();
    copied.unwrap_or_else(|| message.properties.clone())
}

fn deaths(headers: &FieldTable) -> &[AMQPValue] {
    match headers.inner().get(X_DEATH) {
        Some(AMQPValue::FieldArray(deaths)) => deaths.as_slice(),
        Some(_) | None => &[],
    }
}

fn first_queue(headers: &FieldTable) -> Option<String> {
    let named = headers.inner().get("x-first-death-queue").and_then(text);
    named.or_else(|| field(deaths(headers).last()?, "queue").and_then(text))
}

/// Returns the message without its death headers, and with the route by which it first reached `queue`.
fn revive(message: &Message, mut properties: Bytes, headers: &FieldTable, queue: &str) -> Message {
    // The list is ordered newest first.
    let death = deaths(headers)
        .iter()
        .rev()
        .find(|death| field(death, "queue").and_then(text).as_deref() == Some(queue));
    let exchange = death.and_then(|death| field(death, "exchange")).and_then(short);
    let key = death.and_then(|death| match field(death, "routing-keys")? {
        AMQPValue::FieldArray(keys) => keys.as_slice().first().and_then(short),
        _ => None,
    });
    for header in DEATH_HEADERS.into_iter().chain([X_DEATH]) {
        if headers.inner().contains_key(header) {
            properties = with_header(&properties, header, None);
        }
    }
    let mut revived = Message {
        exchange: exchange.unwrap_or_else(|| message.exchange.clone()),
        routing_key: key.unwrap_or_else(|| message.routing_key.clone()),
        properties,
        body: message.body.clone(),
        format: message.format,
    };
    remove_header(&mut revived, DEATHS_ANNOTATION);
    revived
}

fn field<'a>(death: &'a AMQPValue, key: &str) -> Option<&'a AMQPValue> {
    match death {
        AMQPValue::FieldTable(death) => death.inner().get(key),
        _ => None,
    }
}

fn text(value: &AMQPValue) -> Option<String> {
    short(value).map(|text| text.to_string_lossy().into_owned())
}

fn short(value: &AMQPValue) -> Option<ShortStr> {
    match value {
        AMQPValue::LongString(text) => ShortStr::from_raw(Bytes::copy_from_slice(text.as_bytes())).ok(),
        AMQPValue::ShortString(text) => ShortStr::try_from(text.as_str()).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use warren_types::FieldTable;

    use super::*;
    use crate::{Death, PropertiesBuilder, dead_letter};

    fn short(text: &str) -> ShortStr {
        ShortStr::try_from(text).unwrap()
    }

    fn dead_letter_from(message: &Message, queue: &str, exchange: &str, key: &str) -> Message {
        let (exchange, key) = (short(exchange), short(key));
        let death =
            Death { queue, reason: "rejected", time: 1, exchange: &exchange, routing_key: Some(&key) };
        dead_letter(message, &death).message
    }

    #[test]
    fn restores_message_to_its_original_queue() {
        let mut headers = FieldTable::default();
        headers.insert("tenant".into(), AMQPValue::LongLongInt(7));
        let builder = PropertiesBuilder { headers: Some(headers), ..PropertiesBuilder::default() };
        let message = Message {
            exchange: short("orders"),
            routing_key: short("eu.new"),
            properties: builder.build(),
            body: Bytes::from_static(b"body"),
            format: warren_types::MessageFormat(1),
        };
        assert_eq!(restore_dead_lettered(&message), None);
        let once = dead_letter_from(&message, "work", "", "dead");
        assert_eq!(restore_dead_lettered(&once), Some(("work".to_owned(), message.clone())));
        let twice = dead_letter_from(&once, "dead", "graves", "old");
        assert_eq!(restore_dead_lettered(&twice), Some(("work".to_owned(), message.clone())));
        // Another round through the same queue.
        let again = dead_letter_from(&dead_letter_from(&once, "dead", "orders", "retry"), "work", "", "dead");
        assert_eq!(restore_dead_lettered(&again), Some(("work".to_owned(), message)));
    }
}
