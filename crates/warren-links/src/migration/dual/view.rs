//! A message as the old broker delivers it with AMQP 1.0, and its merge with the AMQP 0-9-1 delivery of the same
//! message. This module performs no I/O.

use bytes::{Bytes, BytesMut};
use warren_message::amqp10::descriptor::MESSAGE_ANNOTATIONS;
use warren_message::amqp10::{
    BodyKind, ENCODED_BODY_TYPE, ENCODED_CONTENT_TYPE, MessageProperties, Sections, Value, decode,
    to_amqp_091,
};
use warren_message::{Properties, scalar_text, with_header, without_header};
use warren_types::{AMQPValue, Message, MessageFormat};

use crate::amqp10::message;
use crate::client::Delivery;

/// A message with a shorter TTL is not released, because it could expire before its second delivery.
pub(super) const TTL_MIN_MS: u64 = 100;
const ACQUIRED_COUNT: &str = "x-acquired-count";
const DEATHS: &str = "x-opt-deaths";
/// The annotations that a broker adds to each delivery.
const PER_DELIVERY: [&str; 4] = ["x-exchange", "x-routing-key", ACQUIRED_COUNT, "x-delivery-count"];
/// The largest encoding of a data section's descriptor and length that clients use.
const DATA_PREFIX_MAX_BYTES: usize = 8;

/// An AMQP 1.0 delivery.
pub(super) struct View {
    pub(super) delivery: Delivery,
    content: Content,
    /// The body that an AMQP 0-9-1 consumer receives.
    payload: Bytes,
    is_data: bool,
    is_dead_letter: bool,
}

/// The parts of a message that its publisher has set, independent of their encoding.
#[derive(PartialEq)]
struct Content {
    properties: MessageProperties,
    annotations: Vec<(Value, Value)>,
    application: Vec<(Value, Value)>,
    /// The body and the footer, unless they are a single data section.
    sections: Option<Bytes>,
}

impl View {
    pub(super) fn parse(tag: u64, payload: &Bytes) -> Option<Self> {
        let (mut delivery, sections) = (message::parse(tag, payload).ok()?, Sections::parse(payload).ok()?);
        let mut annotations = entries(sections.annotations)?;
        // These would count towards the queue's size limit.
        annotations.retain(|(key, _)| key.as_str().is_none_or(|key| !PER_DELIVERY.contains(&key)));
        let is_dead_letter = annotations.iter().any(|(key, _)| key.as_str() == Some(DEATHS));
        delivery.message.body = if annotations.is_empty() {
            payload.slice_ref(sections.from_properties)
        } else {
            let mut body = BytesMut::new();
            Value::described(MESSAGE_ANNOTATIONS, Value::Map(annotations)).encode(&mut body);
            body.extend_from_slice(sections.from_properties);
            body.freeze()
        };
        let mut converted = delivery.message.clone();
        to_amqp_091(&mut converted);
        let is_data = sections.body_kind == Some(BodyKind::Data);
        let content = Content::parse(&delivery.message.body)?;
        Some(Self { delivery, content, payload: converted.body, is_data, is_dead_letter })
    }

    /// Whether a quorum queue has delivered the message before.
    pub(super) fn was_acquired(&self) -> bool {
        self.properties().has_any_header(&[ACQUIRED_COUNT])
    }

    /// How often a quorum queue has taken the message back.
    pub(super) fn acquired_count(&self) -> i64 {
        self.properties().integer_header(ACQUIRED_COUNT).unwrap_or_default()
    }

    /// Whether a second delivery is impossible, or would add nothing.
    pub(super) fn is_final(&self) -> bool {
        let Content { properties, annotations, application, .. } = &self.content;
        let MessageProperties {
            to, subject, absolute_expiry_time, group_sequence, reply_to_group_id, ..
        } = properties;
        let is_native = [to, subject, absolute_expiry_time, group_sequence, reply_to_group_id]
            .iter()
            .any(|field| **field != Value::Null);
        // Only the second delivery of a dead letter has the header `x-death`.
        (is_native && !self.is_dead_letter)
            || annotations.iter().chain(application).any(|(_, value)| is_unconvertible(value))
            || matches!(self.properties().expiration_ms(), Ok(Some(..TTL_MIN_MS)))
    }

    /// Whether the bodies are equal, or are encoded so differently that they cannot be compared.
    pub(super) fn has_body_of(&self, second: &Message) -> bool {
        let properties = Properties::new(&second.properties);
        self.payload == second.body
            || !self.is_data
            || properties.kind() == Some(ENCODED_BODY_TYPE)
            || properties.content_type() == Some(ENCODED_CONTENT_TYPE)
    }

    /// Combines both deliveries, so that consumers of either protocol receive what the old broker would have sent them.
    /// Returns `None` if they may be different messages.
    ///
    /// With `keeps_size`, a message that the old broker may have converted is not stored as AMQP 1.0. Its sections would
    /// count towards `max-length-bytes`, and a full queue would drop messages.
    pub(super) fn merge(&self, second: &Delivery, keeps_size: bool) -> Option<Delivery> {
        if !self.has_body_of(&second.message) || !self.agrees_with(&second.message) {
            return None;
        }
        let mut message = second.message.clone();
        let is_counted = Properties::new(&message.properties).has_any_header(&[ACQUIRED_COUNT]);
        if is_counted {
            message.properties = match self.properties().header(ACQUIRED_COUNT) {
                Some(count) => with_header(&message.properties, ACQUIRED_COUNT, Some(&count)),
                None => without_header(&message.properties, ACQUIRED_COUNT),
            };
        }
        if self.payload == message.body && !self.is_conversion_of(&message, keeps_size) {
            message.format = MessageFormat::MQTT_RPC;
            if !self.is_conversion_of(&message, keeps_size) {
                (message.body, message.format) = (self.delivery.message.body.clone(), MessageFormat::AMQP_10);
            }
        }
        // AMQP 1.0 reports every dead letter as redelivered.
        let redelivered =
            if self.is_dead_letter && is_counted { self.was_acquired() } else { self.delivery.redelivered };
        Some(Delivery { redelivered, message, ..second.clone() })
    }

    /// Whether an AMQP 1.0 consumer of `message` would receive this content.
    fn is_conversion_of(&self, message: &Message, allows_symbol_keys: bool) -> bool {
        let is_same = |has_symbol_keys| Content::of(message, has_symbol_keys).as_ref() == Some(&self.content);
        is_same(false) || (allows_symbol_keys && is_same(true))
    }

    /// Whether the messages differ, although the second delivery of one could be paired with the other.
    pub(super) fn is_confusable_with(&self, other: &Self) -> bool {
        self.payload == other.payload
            && self.agrees_with(&other.delivery.message)
            && self.content != other.content
    }

    /// Whether the identifiers and headers that both deliveries have are equal.
    fn agrees_with(&self, second: &Message) -> bool {
        fn agree<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
            one.is_none() || other.is_none() || one == other
        }
        let (ours, theirs) = (self.properties(), Properties::new(&second.properties));
        let headers = theirs.headers().unwrap_or_default();
        agree(ours.message_id(), theirs.message_id())
            && agree(ours.correlation_id(), theirs.correlation_id())
            && ours.ordered_headers().iter().all(|(key, value)| {
                is_set_by_broker(key)
                    || agree(scalar_text(value), headers.inner().get(key.as_str()).and_then(scalar_text))
            })
    }

    fn properties(&self) -> Properties<'_> {
        Properties::new(&self.delivery.message.properties)
    }
}

impl Content {
    /// Returns the content that an AMQP 1.0 consumer of `message` receives.
    fn of(message: &Message, has_symbol_keys: bool) -> Option<Self> {
        let mut content = Self::parse(&message::encode(message).concat::<u8>().into())?;
        if has_symbol_keys {
            content.annotations.iter_mut().for_each(|(_, value)| use_symbol_keys(value));
        }
        Some(content)
    }

    fn parse(payload: &Bytes) -> Option<Self> {
        let sections = Sections::parse(payload).ok()?;
        let (mut annotations, mut application) =
            (entries(sections.annotations)?, entries(sections.application_properties)?);
        annotations.retain(|(key, _)| !key.as_str().is_some_and(is_set_by_broker));
        for map in [&mut annotations, &mut application] {
            map.sort_by(|(one, _), (other, _)| one.as_str().cmp(&other.as_str()));
        }
        let is_plain = sections
            .data()
            .next()
            .is_some_and(|data| sections.from_body.len() <= data.len() + DATA_PREFIX_MAX_BYTES);
        Some(Self {
            properties: sections.decode_properties().ok()?,
            annotations,
            application,
            sections: (!is_plain).then(|| payload.slice_ref(sections.from_body)),
        })
    }
}

/// Converts an AMQP 1.0 message to AMQP 0-9-1 if the old broker would convert it back to the same content, or if an
/// AMQP 0-9-1 client has published it and [`View::merge`] has added the sections.
pub(in crate::migration) fn convert_if_lossless(message: &Message, is_warren: bool) -> Message {
    let mut converted = message.clone();
    to_amqp_091(&mut converted);
    let content = (message.format == MessageFormat::AMQP_10).then(|| Content::parse(&message.body));
    let Some(content) = content.flatten() else { return message.clone() };
    let was_merged = Properties::new(&message.properties).ordered_headers().iter().any(|(name, value)| {
        matches!(value, AMQPValue::FieldTable(_) | AMQPValue::FieldArray(_))
            && !name.starts_with("x-")
            && name != "CC"
            && content.application.iter().all(|(key, _)| key.as_str() != Some(name.as_str()))
    });
    if was_merged || Content::of(&converted, !is_warren) == Some(content) {
        converted
    } else {
        message.clone()
    }
}

/// Changes the keys of nested maps to symbols, as in RabbitMQ's conversion of an AMQP 0-9-1 table.
fn use_symbol_keys(value: &mut Value) {
    if let Value::List(items) = value {
        items.iter_mut().for_each(use_symbol_keys);
    } else if let Value::Map(entries) = value {
        for (key, value) in entries {
            if let Value::String(name) = key {
                *key = Value::Symbol(std::mem::take(name));
            }
            use_symbol_keys(value);
        }
    }
}

fn is_set_by_broker(key: &str) -> bool {
    PER_DELIVERY.contains(&key) || matches!(key, DEATHS | "x-death")
}

/// Decodes a section that is a map.
pub(in crate::migration) fn entries(section: Option<&[u8]>) -> Option<Vec<(Value, Value)>> {
    let Some(mut bytes) = section else { return Some(Vec::new()) };
    Some(if let Value::Map(entries) = decode(&mut bytes).ok()? { entries } else { Vec::new() })
}

/// Whether RabbitMQ closes an AMQP 0-9-1 connection on which it has to deliver this value.
fn is_unconvertible(value: &Value) -> bool {
    if let Value::List(items) | Value::Array(items) = value {
        items.iter().any(|item| matches!(item, Value::ULong(_) | Value::Array(_)) || is_unconvertible(item))
    } else if let Value::Map(entries) = value {
        entries.iter().any(|(key, value)| key.as_str().is_none() || is_unconvertible(value))
    } else {
        matches!(value, Value::Uuid(_) | Value::Char(_) | Value::Described(_))
    }
}
