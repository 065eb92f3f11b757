//! Text search in a message, for operators.

use warren_types::{AMQPValue, Message};

use crate::ordered::scalar_text;
use crate::properties::Properties;

/// Whether the routing key, a property, a header or the body contains these bytes. Numbers in headers match
/// their decimal form.
///
/// The cost is linear in the size of the message.
#[must_use]
pub fn contains_text(message: &Message, wanted: &[u8]) -> bool {
    contains(message.routing_key.bytes(), wanted)
        || contains(&message.properties, wanted)
        || contains(&message.body, wanted)
        || has_number(message, wanted)
}

fn has_number(message: &Message, wanted: &[u8]) -> bool {
    let is_number = wanted.iter().all(|byte| byte.is_ascii_digit() || matches!(byte, b'-' | b'.'));
    if !is_number {
        return false;
    }
    let headers = Properties::new(&message.properties).headers().unwrap_or_default();
    headers.inner().values().any(|value| contains(number_text(value).as_bytes(), wanted))
}

fn number_text(value: &AMQPValue) -> String {
    match value {
        // Strings were already searched in the encoded properties.
        AMQPValue::Boolean(_) | AMQPValue::ShortString(_) | AMQPValue::LongString(_) => String::new(),
        other => scalar_text(other).unwrap_or_default(),
    }
}

fn contains(text: &[u8], wanted: &[u8]) -> bool {
    let Some((first, rest)) = wanted.split_first() else { return true };
    let mut from = text;
    while let Some(index) = from.iter().position(|byte| byte == first) {
        from = from.get(index + 1..).unwrap_or_default();
        if from.starts_with(rest) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use warren_types::{FieldTable, ShortStr};

    use super::*;
    use crate::PropertiesBuilder;

    #[test]
    fn search_covers_all_message_parts() {
        let mut headers = FieldTable::default();
        headers.insert("tenant".into(), AMQPValue::LongString("acme".into()));
        headers.insert("attempt".into(), AMQPValue::LongLongInt(4711));
        let builder = PropertiesBuilder {
            headers: Some(headers),
            message_id: Some(ShortStr::try_from("id-9").unwrap()),
            ..PropertiesBuilder::default()
        };
        let message = Message {
            exchange: ShortStr::default(),
            routing_key: ShortStr::try_from("orders.eu").unwrap(),
            properties: builder.build(),
            body: Bytes::from_static(b"aaab \xff"),
            ..Message::default()
        };
        for present in ["", "orders", "tenant", "acme", "4711", "71", "id-9", "aab"] {
            assert!(contains_text(&message, present.as_bytes()), "{present}");
        }
        for absent in ["orders.us", "4712", "aaaab", "ACME"] {
            assert!(!contains_text(&message, absent.as_bytes()), "{absent}");
        }
    }
}
