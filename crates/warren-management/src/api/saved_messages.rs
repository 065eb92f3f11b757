//! Converts messages to the lines of a file and back, for a queue's export and for a standby's replay.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use warren_api::{OriginalMessage, UnshippedMessage};
use warren_broker::admin::{self, ReplayMessage, properties_table};
use warren_types::{Message, MessageFormat, ShortStr, UnixMillis};

use crate::field_table;

/// The largest body that is written as text. Escapes can make text six times as long, and a replay must fit a request.
const TEXT_MAX_BYTES: usize = 1 << 20;

pub(super) fn describe_message(unshipped: admin::UnshippedMessage) -> UnshippedMessage {
    let Message { exchange, routing_key, properties, body, .. } = unshipped.message.message;
    let (payload, encoding) = match std::str::from_utf8(&body) {
        Ok(text) if text.len() <= TEXT_MAX_BYTES => (text.to_owned(), "string"),
        Ok(_) | Err(_) => (STANDARD.encode(&body), "base64"),
    };
    UnshippedMessage {
        vhost: unshipped.vhost,
        queue: unshipped.queue,
        position: None,
        exchange: exchange.to_string_lossy().into(),
        routing_key: routing_key.to_string_lossy().into(),
        routing_key_base64: str::from_utf8(routing_key.bytes())
            .is_err()
            .then(|| STANDARD.encode(routing_key.bytes())),
        properties: field_table::to_map(&properties_table(&properties)),
        properties_base64: STANDARD.encode(&properties),
        payload,
        payload_encoding: encoding.to_owned(),
        due_at: unshipped.message.due_at.map(|time| time.0),
        original: unshipped.original.map(|original| OriginalMessage {
            format: original.message.format.0,
            properties_base64: STANDARD.encode(&original.message.properties),
            body_base64: match original.message.format.is_stamped() {
                true => String::new(),
                false => STANDARD.encode(&original.message.body),
            },
            cut_offset: unshipped.cut_offset,
        }),
    }
}

pub(super) fn read_message(saved: UnshippedMessage) -> Result<ReplayMessage, String> {
    let name = |field: &str, bytes: Vec<u8>| {
        ShortStr::from_raw(bytes.into()).map_err(|_| format!("{field} is longer than 255 bytes"))
    };
    let routing_key = match &saved.routing_key_base64 {
        Some(exact) => decode("routing_key_base64", exact)?,
        None => saved.routing_key.into_bytes(),
    };
    let original = saved.original.as_ref();
    let properties = original.map_or(&saved.properties_base64, |original| &original.properties_base64);
    let body = match original.filter(|original| has_own_body(original)) {
        Some(original) => decode("body_base64", &original.body_base64)?,
        None => read_payload(saved.payload, &saved.payload_encoding)?,
    };
    let message = Message {
        exchange: name("exchange", saved.exchange.into_bytes())?,
        routing_key: name("routing_key", routing_key)?,
        properties: decode("properties_base64", properties)?.into(),
        body: body.into(),
        format: original.map_or(MessageFormat::AMQP_091, |original| MessageFormat(original.format)),
    };
    Ok(ReplayMessage {
        vhost: saved.vhost,
        queue: saved.queue,
        message,
        due_at: saved.due_at.map(UnixMillis),
        cut_offset: original.map_or(0, |original| original.cut_offset),
    })
}

/// Whether the stored body differs from the line's `payload`.
pub(super) fn has_own_body(original: &OriginalMessage) -> bool {
    !MessageFormat(original.format).has_plain_body()
}

pub(super) fn read_payload(payload: String, encoding: &str) -> Result<Vec<u8>, String> {
    match encoding {
        "string" => Ok(payload.into_bytes()),
        "base64" => decode("payload", &payload),
        _ => Err("payload_encoding must be string or base64".to_owned()),
    }
}

pub(super) fn decode(field: &str, text: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(text).map_err(|_| format!("{field} is not base64"))
}
