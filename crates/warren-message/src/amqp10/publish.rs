//! Turns the payload that an AMQP 1.0 client publishes into a stored message, and that message into an AMQP 0-9-1
//! message. The translation follows RabbitMQ's conversion table.

use std::collections::BTreeSet;

use bytes::Bytes;
use warren_types::{AMQPValue, Message, MessageFormat, ShortStr};

use super::deaths::with_published_deaths;
use super::fields::{to_field, to_seconds, uuid_text};
use super::sections::{
    BodyKind, MessageError, MessageProperties, Sections, annotation_name, decode_list, decode_map,
};
use super::uri::unescape;
use super::value::Value;
use crate::scheduling_headers::{DELIVERY_TIME, ON_DUPLICATE};
use crate::{OrderedHeaders, Properties, PropertiesBuilder, with_header};

/// The AMQP 0-9-1 `type` of a message whose body consists of AMQP 1.0 sections.
pub const ENCODED_BODY_TYPE: &str = "amqp-1.0";
/// The maximum size of the translated headers. AMQP 0-9-1 sends all properties in one frame, which has 128 KiB by
/// default, and the broker adds headers of its own.
const HEADERS_MAX_BYTES: usize = 96 * 1024;
/// Additional space for headers that queues act on, so that other headers cannot displace them.
const RESERVED_BYTES: usize = 256;
/// The headers of the identifiers that do not fit their properties.
pub(crate) const ID_HEADERS: [&str; 2] = ["x-message-id", "x-correlation-id"];

/// A message from an AMQP 1.0 publisher, before it has an exchange and a routing key.
#[derive(Clone, Debug, PartialEq)]
pub struct Published {
    /// The `to` property.
    pub to: Option<String>,
    /// The `subject` property.
    pub subject: Option<String>,
    properties: Bytes,
    body: Bytes,
}

impl Published {
    /// Validates the payload of a transfer. The body is not copied.
    ///
    /// # Errors
    /// Returns a [`MessageError`] if the payload is not a valid message.
    pub fn parse(payload: &Bytes) -> Result<Self, MessageError> {
        let sections = Sections::parse(payload)?;
        sections.body_kind.ok_or(MessageError::NoBody)?;
        Self::translate(payload, &sections, &decode_map(sections.annotations)?)
    }

    /// Converts a message in a stream's chunk. Such a message was confirmed without validation, so it may lack a body,
    /// and annotations that [`Self::parse`] rejects are only left out of the headers. The annotations `x-exchange` and
    /// `x-routing-key` take precedence over the default exchange and `routing_key`, as in RabbitMQ.
    pub(crate) fn from_entry(payload: &Bytes, routing_key: &ShortStr) -> Option<Message> {
        let sections = Sections::parse(payload).ok().filter(|_| !payload.is_empty())?;
        let mut annotations = decode_map(sections.annotations).ok()?;
        annotations.retain(|(key, value)| {
            annotation_name(key).is_ok_and(|name| name != "x-cc" || are_routing_keys(value))
        });
        let name = |wanted: &str| {
            let (_, value) = annotations.iter().find(|(key, _)| key.as_str() == Some(wanted))?;
            short(value.as_str()?)
        };
        let published = Self::translate(payload, &sections, &annotations).ok()?;
        let routing_key = name("x-routing-key").unwrap_or_else(|| routing_key.clone());
        Some(published.into_message(name("x-exchange").unwrap_or_default(), routing_key))
    }

    fn translate(
        payload: &Bytes,
        sections: &Sections<'_>,
        annotations: &[(Value, Value)],
    ) -> Result<Self, MessageError> {
        let is_data = sections.body_kind.is_none_or(|kind| kind == BodyKind::Data);
        let properties = sections.decode_properties()?;
        let mut translation = Translation::default();
        translation.header(&decode_list(sections.header)?)?;
        translation.properties(&properties)?;
        translation.annotations(annotations)?;
        for (key, value) in &decode_map(sections.application_properties)? {
            // In AMQP 0-9-1 these headers are routing keys, which only the `x-cc` annotation may set.
            if let Some(key) = key.as_str().filter(|key| !matches!(*key, "CC" | "BCC")) {
                translation.push(key, value);
            }
        }
        if !is_data {
            translation.builder.kind = short(ENCODED_BODY_TYPE);
        }
        Ok(Self {
            to: properties.to.as_str().map(str::to_owned),
            subject: properties.subject.as_str().map(str::to_owned),
            properties: translation.builder.build_with(&translation.headers),
            body: payload.slice_ref(sections.from_annotations),
        })
    }

    /// Returns the message to publish.
    #[must_use]
    pub fn into_message(self, exchange: ShortStr, routing_key: ShortStr) -> Message {
        let Self { properties, body, .. } = self;
        Message { exchange, routing_key, properties, body, format: MessageFormat::AMQP_10 }
    }
}

/// Converts a message for a consumer that does not speak AMQP 1.0. Data sections are joined, and any other body stays
/// encoded. Messages of other formats are left unchanged.
#[inline]
pub fn to_amqp_091(message: &mut Message) {
    if message.format == MessageFormat::AMQP_10 {
        if Properties::new(&message.properties).has_any_header(&ID_HEADERS) {
            restore_binary_ids(message);
        }
        if let Some(properties) = with_published_deaths(&message.properties, &message.body) {
            message.properties = properties;
        }
        (message.body, message.format) = (payload(&message.body), MessageFormat::AMQP_091);
    }
}

/// Turns the headers of binary identifiers into byte arrays. They are stored as strings, which every release can read.
fn restore_binary_ids(message: &mut Message) {
    let Ok(sections) = Sections::parse(&message.body) else { return };
    let Ok(MessageProperties { message_id, correlation_id, .. }) = sections.decode_properties() else {
        return;
    };
    for (key, id) in ID_HEADERS.into_iter().zip([message_id, correlation_id]) {
        if let Value::Binary(id) = id
            && Properties::new(&message.properties).has_any_header(&[key])
        {
            message.properties =
                with_header(&message.properties, key, Some(&AMQPValue::ByteArray(id.into())));
        }
    }
}

fn payload(body: &Bytes) -> Bytes {
    let Ok(sections) = Sections::parse(body) else { return body.clone() };
    let mut data = sections.data();
    match (data.next(), data.next()) {
        (None, _) => body.slice_ref(sections.from_body),
        (Some(only), None) => body.slice_ref(only),
        (Some(_), Some(_)) => sections.data().flatten().copied().collect(),
    }
}

#[derive(Default)]
struct Translation {
    builder: PropertiesBuilder,
    headers: OrderedHeaders,
    keys: BTreeSet<String>,
}

impl Translation {
    fn header(&mut self, fields: &[Value]) -> Result<(), MessageError> {
        let field = |index: usize| fields.get(index).filter(|field| **field != Value::Null);
        self.builder.delivery_mode = match field(0) {
            Some(Value::Bool(true)) => Some(2),
            Some(Value::Bool(false)) | None => Some(1),
            Some(_) => return Err(MessageError::Invalid("header field durable")),
        };
        if let Some(priority) = field(1) {
            let priority = priority.as_integer().and_then(|priority| u8::try_from(priority).ok());
            self.builder.priority = Some(priority.ok_or(MessageError::Invalid("header field priority"))?);
        }
        if let Some(ttl) = field(2) {
            let ttl = ttl.as_integer().and_then(|ttl| u32::try_from(ttl).ok());
            self.builder.expiration =
                short(&ttl.ok_or(MessageError::Invalid("header field ttl"))?.to_string());
        }
        Ok(())
    }

    fn properties(&mut self, properties: &MessageProperties) -> Result<(), MessageError> {
        let text = |value: &Value| value.as_str().and_then(short);
        self.builder.message_id = self.identifier("x-message-id", &properties.message_id);
        self.builder.correlation_id = self.identifier("x-correlation-id", &properties.correlation_id);
        // The broker checks this property against the login, so a user id that does not fit must not be dropped.
        self.builder.user_id = match &properties.user_id {
            Value::Null => None,
            Value::Binary(user) if user.is_empty() => None,
            Value::Binary(user) => {
                let user = ShortStr::from_raw(Bytes::copy_from_slice(user));
                Some(user.map_err(|_| MessageError::Invalid("user-id: longer than 255 bytes"))?)
            }
            other => Some(text(other).ok_or(MessageError::Invalid("user-id"))?),
        };
        let queue = properties.reply_to.as_str().and_then(|to| unescape(to.strip_prefix("/queues/")?));
        self.builder.reply_to = queue.as_deref().or(properties.reply_to.as_str()).and_then(short);
        self.builder.content_type = text(&properties.content_type);
        self.builder.content_encoding = text(&properties.content_encoding);
        self.builder.app_id = text(&properties.group_id);
        if let Value::Timestamp(ms) = properties.creation_time {
            self.builder.timestamp = to_seconds(ms);
        }
        Ok(())
    }

    /// Returns an identifier as a property, or adds it to the headers if it does not fit one.
    fn identifier(&mut self, header: &str, id: &Value) -> Option<ShortStr> {
        let property = match id {
            Value::Null => return None,
            Value::Uuid(bytes) => short(&uuid_text(bytes)),
            Value::ULong(number) => short(&number.to_string()),
            other => other.as_str().and_then(short),
        };
        if property.is_none() {
            self.push(header, id);
        }
        property
    }

    fn annotations(&mut self, annotations: &[(Value, Value)]) -> Result<(), MessageError> {
        for (key, value) in annotations {
            match (annotation_name(key)?, value) {
                ("x-exchange" | "x-routing-key" | "x-opt-deaths", _) => {}
                ("x-basic-type", kind) => self.builder.kind = kind.as_str().and_then(short),
                ("x-cc", keys) if are_routing_keys(keys) && self.push("CC", keys) => {}
                ("x-cc", _) => return Err(MessageError::RoutingKeys),
                (name, _) => {
                    self.push(name, value);
                }
            }
        }
        Ok(())
    }

    /// Adds a header, unless it exists already, cannot be converted or does not fit. Returns whether it was added.
    fn push(&mut self, key: &str, value: &Value) -> bool {
        let reserved = if matches!(key, DELIVERY_TIME | ON_DUPLICATE) { RESERVED_BYTES } else { 0 };
        let field = to_field(value).or(match (key, value) {
            // This time is out of range for an AMQP 0-9-1 timestamp, but it still schedules the message.
            (DELIVERY_TIME, Value::Timestamp(ms)) => Some(AMQPValue::LongLongInt(*ms)),
            _ => None,
        });
        let fits = |value: &AMQPValue| self.headers.push_within(key, value, HEADERS_MAX_BYTES + reserved);
        self.keys.insert(key.to_owned()) && field.as_ref().is_some_and(fits)
    }
}

fn are_routing_keys(value: &Value) -> bool {
    matches!(value, Value::List(keys) | Value::Array(keys) if keys.iter().all(|key| key.as_str().is_some()))
}

fn short(text: &str) -> Option<ShortStr> {
    ShortStr::try_from(text).ok()
}
