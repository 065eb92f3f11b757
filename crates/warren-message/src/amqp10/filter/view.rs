//! Reads the fields of a stored message as an AMQP 1.0 consumer would see them. A section is decoded when a
//! filter first needs it.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use warren_types::{Message, MessageFormat, UnixMillis};

use super::scalar::Scalar;
use crate::Properties;
use crate::amqp10::decode::{raw_bytes, raw_entries};
use crate::amqp10::deliver::convert_properties;
use crate::amqp10::{MessageProperties, Sections, Value, decode, from_field};

/// The priority of a message that has none (§3.2.1).
const DEFAULT_PRIORITY: u8 = 4;

/// A field that a filter can refer to.
#[derive(Clone, Debug)]
pub(super) enum Field {
    Priority,
    Property(fn(&MessageProperties) -> &Value),
    Application(String),
}

impl Field {
    /// Returns the field of the properties section with this name, in which hyphens separate words.
    pub(super) fn property(name: &str) -> Option<Self> {
        Some(Self::Property(match name {
            "message-id" => |section| &section.message_id,
            "user-id" => |section| &section.user_id,
            "to" => |section| &section.to,
            "subject" => |section| &section.subject,
            "reply-to" => |section| &section.reply_to,
            "correlation-id" => |section| &section.correlation_id,
            "content-type" => |section| &section.content_type,
            "content-encoding" => |section| &section.content_encoding,
            "absolute-expiry-time" => |section| &section.absolute_expiry_time,
            "creation-time" => |section| &section.creation_time,
            "group-id" => |section| &section.group_id,
            "group-sequence" => |section| &section.group_sequence,
            "reply-to-group-id" => |section| &section.reply_to_group_id,
            _ => return None,
        }))
    }
}

/// The input of one evaluation.
pub(super) struct View<'a> {
    pub(super) now: UnixMillis,
    message: &'a Message,
    keys: &'a BTreeSet<String>,
    sections: OnceCell<Option<Sections<'a>>>,
    properties: OnceCell<MessageProperties>,
    application: OnceCell<BTreeMap<&'a str, Value>>,
}

impl<'a> View<'a> {
    /// Creates a view that has only the application properties in `keys`.
    pub(super) fn new(message: &'a Message, keys: &'a BTreeSet<String>, now: UnixMillis) -> Self {
        let (sections, properties, application) = Default::default();
        Self { now, message, keys, sections, properties, application }
    }

    /// Returns a field's value, or `None` for an application property that the message does not have.
    pub(super) fn get(&self, field: &Field) -> Option<Scalar<'_>> {
        Some(match field {
            Field::Priority => Scalar::Integer(self.stored().priority().unwrap_or(DEFAULT_PRIORITY).into()),
            Field::Property(select) => Scalar::of(select(self.properties.get_or_init(|| self.properties()))),
            Field::Application(key) => {
                Scalar::of(self.application.get_or_init(|| self.application()).get(key.as_str())?)
            }
        })
    }

    fn stored(&self) -> Properties<'a> {
        Properties::new(&self.message.properties)
    }

    /// Returns the sections if the message is from an AMQP 1.0 publisher.
    fn sections(&self) -> Option<&Sections<'a>> {
        let Message { format, body, .. } = self.message;
        let parse = || (*format == MessageFormat::AMQP_10).then(|| Sections::parse(body).ok()).flatten();
        self.sections.get_or_init(parse).as_ref()
    }

    fn header(&self, key: &str) -> Option<Value> {
        self.stored().header(key).as_ref().map(from_field)
    }

    fn properties(&self) -> MessageProperties {
        if let Some(sections) = self.sections() {
            return sections.decode_properties().unwrap_or_default();
        }
        convert_properties(self.message)
    }

    fn application(&self) -> BTreeMap<&'a str, Value> {
        let Some(sections) = self.sections() else {
            // The other headers become annotations.
            let keys = self.keys.iter().filter(|key| !(key.starts_with("x-") && key.is_ascii()));
            let headers = keys.filter_map(|key| Some((key.as_str(), self.header(key)?)));
            return headers.filter(|(_, value)| !matches!(value, Value::List(_) | Value::Map(_))).collect();
        };
        let mut found = BTreeMap::new();
        for (key, mut value) in raw_entries(sections.application_properties.unwrap_or_default()) {
            let key = raw_bytes(key).and_then(|key| self.keys.get(str::from_utf8(key).ok()?));
            // Lists, maps, arrays and described values are not valid application properties (§3.2.5).
            if let (Some(key), [0x40..0xc0, ..]) = (key, value) {
                found.entry(key.as_str()).or_insert_with(|| decode(&mut value).unwrap_or_default());
            }
        }
        found
    }
}
