//! The statuses and bodies of management responses.

use warren_message::amqp10::from_table;
use warren_types::link::{BindingPath, QueueDetails, QueueType};
use warren_types::uri::escape;
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode, fnv, table};

use crate::Value;

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) body: Value,
}

fn map<const N: usize>(entries: [(&str, Value); N]) -> Value {
    let present = entries.into_iter().filter(|(_, value)| *value != Value::Null);
    Value::Map(present.map(|(key, value)| (Value::string(key), value)).collect())
}

impl Response {
    pub(super) const NO_CONTENT: Self = Self { status: 204, body: Value::Null };

    pub(super) fn text(status: u16, text: impl Into<String>) -> Self {
        Self { status, body: Value::string(text) }
    }

    /// Translates the broker's error. `not_found` is the status for a missing queue or exchange.
    pub(super) fn error(error: AmqpError, not_found: u16) -> Self {
        let is_conflict =
            ["inequivalent arg", "invalid arg"].iter().any(|start| error.text.starts_with(start));
        let status = match error.code {
            ReplyCode::NotFound => not_found,
            ReplyCode::AccessRefused => 403,
            ReplyCode::PreconditionFailed if error.is_limit_reached() => 403,
            ReplyCode::PreconditionFailed if is_conflict => 409,
            ReplyCode::InternalError => 503,
            _ => 400,
        };
        Self::text(status, error.text)
    }

    pub(super) fn message_count(count: u64) -> Self {
        Self { status: 200, body: map([("message_count", Value::ULong(count))]) }
    }

    pub(super) fn queue(status: u16, details: QueueDetails) -> Self {
        let QueueDetails { spec, queue_type, messages, consumers, leader, replicas } = details;
        let type_name = match queue_type {
            QueueType::Classic => "classic",
            QueueType::Quorum => "quorum",
            QueueType::Stream => "stream",
        };
        let mut arguments = (*spec.arguments).clone();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString(type_name.into()));
        let body = map([
            ("name", Value::string(&*spec.name)),
            ("vhost", Value::string(&*spec.vhost)),
            ("type", Value::string(type_name)),
            ("durable", Value::Bool(spec.durable)),
            ("auto_delete", Value::Bool(spec.auto_delete)),
            ("exclusive", Value::Bool(spec.exclusive.is_some())),
            ("arguments", from_table(&arguments)),
            ("leader", leader.map_or(Value::Null, Value::String)),
            ("replicas", Value::Array(replicas.into_iter().map(Value::String).collect())),
            ("message_count", Value::ULong(messages)),
            ("consumer_count", Value::UInt(consumers)),
        ]);
        Self { status, body }
    }

    pub(super) fn bindings(path: &BindingPath, bindings: &[FieldTable]) -> Self {
        let (field, letter) =
            if path.is_to_queue { ("destination_queue", 'q') } else { ("destination_exchange", 'e') };
        let [source, destination, key] =
            [&path.source, &path.destination, &path.key].map(|name| escape(name));
        let binding = |arguments: &FieldTable| {
            let hash = arguments_hash(arguments);
            map([
                ("source", Value::string(&path.source)),
                (field, Value::string(&path.destination)),
                ("binding_key", Value::string(&path.key)),
                ("arguments", from_table(arguments)),
                (
                    "location",
                    Value::String(format!(
                        "/bindings/src={source};dst{letter}={destination};key={key};args={hash}"
                    )),
                ),
            ])
        };
        Self { status: 200, body: Value::List(bindings.iter().map(binding).collect()) }
    }
}

/// Identifies a binding's arguments in its location, with a 64-bit FNV-1a hash. It is empty without arguments.
pub(super) fn arguments_hash(arguments: &FieldTable) -> String {
    if arguments.inner().is_empty() {
        return String::new();
    }
    let mut encoded = Vec::new();
    table::encode(arguments, &mut encoded);
    format!("{:016x}", fnv::hash64(encoded))
}
