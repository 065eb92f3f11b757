//! An event, and its encoding as a message.

use bytes::BytesMut;
use warren_catalogue::{EVENT_EXCHANGE, erlang_term};
use warren_config::EventProtocol;
use warren_message::PropertiesBuilder;
use warren_message::amqp10::{Published, Value, descriptor, from_field, from_table};
use warren_types::table::{self, FieldArray, ShortString};
use warren_types::{AMQPValue, FieldTable, Message, ShortStr, UnixMillis};

use super::redact;

/// RabbitMQ's user name for the broker's own actions.
pub(super) const INTERNAL_USER: &str = "rmq-internal";
/// Maximum encoded size of a header. All headers must fit in one frame, and users control some of them, so a larger
/// header is omitted instead of breaking the subscriber's connection.
const HEADER_MAX_BYTES: usize = 8 * 1024;
const PERSISTENT: u8 = 2;
/// The position of `creation-time` among the fields of AMQP 1.0's properties section.
const CREATION_TIME_INDEX: usize = 9;

/// An event's routing key and details.
pub(super) struct Event {
    key: &'static str,
    fields: Vec<(ShortString, Field)>,
}

enum Field {
    Value(AMQPValue),
    /// Arguments or client properties. For AMQP 0-9-1, RabbitMQ formats each entry as an Erlang term.
    Arguments(FieldTable),
}

impl Event {
    pub(super) fn new(key: &'static str) -> Self {
        Self { key, fields: Vec::new() }
    }

    /// Sets the user who caused the event.
    pub(super) fn by(self, user: &str) -> Self {
        self.text("user_who_performed_action", user)
    }

    /// Sets the name and virtual host of the object that the event is about.
    pub(super) fn about(self, vhost: &str, name: &str) -> Self {
        self.text("name", name).text("vhost", vhost)
    }

    pub(super) fn text(self, name: &str, value: &str) -> Self {
        self.value(name, text(value))
    }

    pub(super) fn texts<'a>(self, name: &str, values: impl IntoIterator<Item = &'a String>) -> Self {
        self.value(name, array(values.into_iter().map(|value| text(value))))
    }

    pub(super) fn flag(self, name: &str, value: bool) -> Self {
        self.value(name, AMQPValue::Boolean(value))
    }

    pub(super) fn number(self, name: &str, value: impl TryInto<i64>) -> Self {
        self.value(name, AMQPValue::LongLongInt(value.try_into().unwrap_or(i64::MAX)))
    }

    /// Adds a JSON value without its credentials.
    pub(super) fn json(self, name: &str, value: &serde_json::Value) -> Self {
        self.value(name, redact::json(value))
    }

    /// Adds a table of arguments without its credentials.
    pub(super) fn arguments(self, name: &str, table: &FieldTable) -> Self {
        self.field(name, Field::Arguments(redact::table(table)))
    }

    pub(super) fn value(self, name: &str, value: AMQPValue) -> Self {
        self.field(name, Field::Value(value))
    }

    /// Applies `add` if there is a value.
    pub(super) fn optional<T>(self, value: Option<T>, add: impl FnOnce(Self, T) -> Self) -> Self {
        match value {
            Some(value) => add(self, value),
            None => self,
        }
    }

    fn field(mut self, name: &str, field: Field) -> Self {
        self.fields.extend(ShortString::try_new(name).ok().map(|name| (name, field)));
        self
    }

    pub(super) fn into_message(mut self, protocol: EventProtocol, now: UnixMillis) -> Option<Message> {
        self.fields.retain(|(name, field)| {
            let mut encoded = Vec::new();
            table::encode(&single_entry(name, field.to_header()), &mut encoded);
            encoded.len() <= HEADER_MAX_BYTES
        });
        let exchange = ShortStr::try_from(EVENT_EXCHANGE).ok()?;
        let routing_key = ShortStr::try_from(self.key).ok()?;
        match protocol {
            EventProtocol::Amqp091 => {
                let mut headers = FieldTable::default();
                for (name, field) in self.number("timestamp_in_ms", now.0).fields {
                    headers.insert(name, field.to_header());
                }
                let properties = PropertiesBuilder {
                    headers: Some(headers),
                    delivery_mode: Some(PERSISTENT),
                    timestamp: Some(now.0 / 1000),
                    ..PropertiesBuilder::default()
                };
                Some(Message { exchange, routing_key, properties: properties.build(), ..Message::default() })
            }
            EventProtocol::Amqp10 => Some(self.to_amqp_10(now)?.into_message(exchange, routing_key)),
        }
    }

    fn to_amqp_10(&self, now: UnixMillis) -> Option<Published> {
        let annotations = self.fields.iter().map(|(name, field)| {
            let value = match field {
                Field::Value(value) => from_field(value),
                Field::Arguments(table) if table.inner().is_empty() => Value::List(Vec::new()),
                Field::Arguments(table) => from_table(table),
            };
            (Value::symbol(format!("x-opt-{}", name.as_str().replace('_', "-"))), value)
        });
        let mut properties = vec![Value::Null; CREATION_TIME_INDEX];
        properties.push(Value::Timestamp(now.0.try_into().ok()?));
        let mut payload = BytesMut::new();
        for section in [
            Value::composite(descriptor::HEADER, vec![Value::Bool(true)]),
            Value::described(descriptor::MESSAGE_ANNOTATIONS, Value::Map(annotations.collect())),
            Value::composite(descriptor::PROPERTIES, properties),
            Value::described(descriptor::DATA, Value::Binary(Vec::new())),
        ] {
            section.encode(&mut payload);
        }
        Published::parse(&payload.freeze()).ok()
    }
}

impl Field {
    fn to_header(&self) -> AMQPValue {
        match self {
            Self::Value(value) => value.clone(),
            Self::Arguments(table) => array(table.inner().iter().map(|(name, value)| {
                let list = erlang_term(&AMQPValue::FieldTable(single_entry(name, value.clone())));
                text(list.strip_prefix('[').and_then(|list| list.strip_suffix(']')).unwrap_or(&list))
            })),
        }
    }
}

fn single_entry(name: &ShortString, value: AMQPValue) -> FieldTable {
    let mut table = FieldTable::default();
    table.insert(name.clone(), value);
    table
}

pub(super) fn text(value: &str) -> AMQPValue {
    AMQPValue::LongString(value.as_bytes().into())
}

pub(super) fn array(values: impl Iterator<Item = AMQPValue>) -> AMQPValue {
    AMQPValue::FieldArray(FieldArray::from(values.collect::<Vec<_>>()))
}
