//! Validates and parses a shovel's parameter.

use serde_json::{Map, Value};
use warren_amqp10::address::Address;
use warren_types::FieldTable;

use super::cursor::STREAM_OFFSET;
use crate::fields::{Field, FieldType, UriParser, parse_uris, uri_texts, validate_object};
use crate::json::table_at;
use crate::pump::AckMode;
use crate::records::Id;
use crate::uri::{AmqpUri, Secret};

/// The default prefetch count.
const DEFAULT_PREFETCH: u16 = 1000;
/// The default delay between two connection attempts.
const RECONNECT_DELAY_S: u64 = 5;

const PROTOCOLS: FieldType = FieldType::OneOf(&["amqp091", "local", "amqp10"]);

const GENERAL_FIELDS: &[Field] = &[
    ("internal", FieldType::Boolean, false),
    ("internal_owner", FieldType::Object, false),
    ("reconnect-delay", FieldType::Number, false),
    ("ack-mode", FieldType::OneOf(&["no-ack", "on-publish", "on-confirm"]), false),
    ("src-protocol", PROTOCOLS, false),
    ("dest-protocol", PROTOCOLS, false),
];
const SOURCE_FIELDS: &[Field] = &[
    ("src-uri", FieldType::Uris, true),
    ("src-exchange", FieldType::Text, false),
    ("src-exchange-key", FieldType::Text, false),
    ("src-temporary-queue", FieldType::Boolean, false),
    ("src-queue", FieldType::Text, false),
    ("src-queue-args", FieldType::Object, false),
    ("src-consumer-args", FieldType::Object, false),
    ("src-consumer-name", FieldType::Text, false),
    ("prefetch-count", FieldType::Number, false),
    ("src-prefetch-count", FieldType::Number, false),
    ("delete-after", FieldType::DeleteAfter { queue_length: true }, false),
    ("src-delete-after", FieldType::DeleteAfter { queue_length: true }, false),
    ("src-delete-after-duration", FieldType::Seconds, false),
    ("src-predeclared", FieldType::Boolean, false),
];
const DESTINATION_FIELDS: &[Field] = &[
    ("dest-uri", FieldType::Uris, true),
    ("dest-exchange", FieldType::Text, false),
    ("dest-exchange-key", FieldType::Text, false),
    ("dest-queue", FieldType::Text, false),
    ("dest-queue-args", FieldType::Object, false),
    ("add-forward-headers", FieldType::Boolean, false),
    ("add-timestamp-header", FieldType::Boolean, false),
    ("dest-add-forward-headers", FieldType::Boolean, false),
    ("dest-add-timestamp-header", FieldType::Boolean, false),
    ("publish-properties", FieldType::Properties, false),
    ("dest-publish-properties", FieldType::Properties, false),
    ("dest-predeclared", FieldType::Boolean, false),
];
const AMQP10_SOURCE_FIELDS: &[Field] = &[
    ("src-uri", FieldType::Amqp10Uris, true),
    ("src-address", FieldType::Text, true),
    ("src-prefetch-count", FieldType::Number, false),
    ("src-consumer-name", FieldType::Text, false),
    ("src-delete-after", FieldType::DeleteAfter { queue_length: false }, false),
    ("src-delete-after-duration", FieldType::Seconds, false),
    ("src-predeclared", FieldType::Boolean, false),
    ("src-consumer-args", FieldType::Object, false),
];
const AMQP10_DESTINATION_FIELDS: &[Field] = &[
    ("dest-uri", FieldType::Amqp10Uris, true),
    ("dest-address", FieldType::Text, true),
    ("dest-add-forward-headers", FieldType::Boolean, false),
    ("dest-add-timestamp-header", FieldType::Boolean, false),
    // These three have no effect, as in RabbitMQ since 4.2.
    ("dest-application-properties", FieldType::Object, false),
    ("dest-message-annotations", FieldType::Object, false),
    ("dest-properties", FieldType::Object, false),
    ("dest-predeclared", FieldType::Boolean, false),
];

/// The condition on which a shovel finishes and is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeleteAfter {
    /// The shovel runs indefinitely.
    Never,
    /// The shovel finishes after moving this many messages.
    Messages(u64),
    /// The shovel finishes after moving as many messages as the source queue held when the shovel started.
    QueueLength,
}

impl DeleteAfter {
    /// The number of messages to move, if the definition gives one.
    pub(crate) fn messages(self) -> Option<u64> {
        match self {
            Self::Messages(count) => Some(count),
            Self::Never | Self::QueueLength => None,
        }
    }
}

/// The source of a shovel's messages.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Source {
    /// A queue.
    Queue(String),
    /// An exchange, with a binding key.
    Exchange(String, String),
    /// An AMQP 1.0 address.
    Address(String),
}

impl Source {
    /// The name of the queue or exchange, or the address.
    pub(crate) fn name(&self) -> &str {
        let (Self::Queue(name) | Self::Address(name) | Self::Exchange(name, _)) = self;
        name
    }

    /// The queue's name, if the source is known to be a queue or a stream.
    pub(crate) fn queue(&self) -> Option<String> {
        match self {
            Self::Queue(queue) => Some(queue.clone()),
            Self::Address(address) => match Address::parse(address) {
                Some(Address::Queue(queue) | Address::DeclaredQueue(queue)) => Some(queue),
                Some(Address::Exchange { .. }) | None => None,
            },
            Self::Exchange(..) => None,
        }
    }
}

/// The destination of a shovel's messages.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Destination {
    /// A queue.
    Queue(String),
    /// An exchange, with an optional routing key. If there is no key, each message keeps its own.
    Exchange(String, Option<String>),
    /// The exchange that each message was originally published to, with an optional routing key that replaces
    /// the message's own.
    OriginalExchange(Option<String>),
    /// An AMQP 1.0 address.
    Address(String),
}

/// The parsed definition of a shovel.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Definition {
    pub(crate) source_uris: Vec<AmqpUri>,
    /// The source's URIs as they were written.
    pub(crate) source_uri_texts: Vec<Secret>,
    pub(crate) source: Source,
    pub(crate) source_arguments: FieldTable,
    pub(crate) source_predeclared: bool,
    /// Whether the shovel reads its source exchange through an exclusive queue.
    pub(crate) is_queue_temporary: bool,
    pub(crate) consumer_tag: String,
    pub(crate) consumer_arguments: FieldTable,
    /// The consumer argument `x-stream-offset` as JSON, or empty.
    pub(crate) stream_offset: String,
    /// A hash of the other consumer arguments, any of which may filter a stream.
    pub(crate) filter: Option<String>,
    pub(crate) prefetch: u16,
    pub(crate) delete_after: DeleteAfter,
    pub(crate) delete_after_s: Option<u64>,
    pub(crate) destination_uris: Vec<AmqpUri>,
    pub(crate) destination: Destination,
    pub(crate) destination_arguments: FieldTable,
    pub(crate) destination_predeclared: bool,
    pub(crate) forward_headers: bool,
    pub(crate) timestamp_header: bool,
    pub(crate) properties: Map<String, Value>,
    pub(crate) ack_mode: AckMode,
    /// Seconds between two connection attempts; 0 disables reconnecting.
    pub(crate) reconnect_delay_s: u64,
}

/// Validates a shovel's parameter, and returns all errors with RabbitMQ's texts and in RabbitMQ's order.
pub(crate) fn validate(name: &str, value: &Value) -> Vec<String> {
    let Some(object) = value.as_object() else {
        return vec![format!("{name} not a list {}", crate::json::term(value))];
    };
    let is_amqp10 = |key: &str| object.get(key).and_then(Value::as_str) == Some("amqp10");
    let has = |key: &str| object.contains_key(key);
    let mut errors = Vec::new();
    match (has("src-exchange"), has("src-queue")) {
        _ if is_amqp10("src-protocol") => {}
        (false, false) => errors.push("Must specify 'src-exchange' or 'src-queue'".to_owned()),
        (true, true) => errors.push("Cannot specify 'src-exchange' and 'src-queue'".to_owned()),
        (true, false) | (false, true) => {}
    }
    let delete_after = object.get("src-delete-after").or_else(|| object.get("delete-after"));
    let is_counted = delete_after.is_some_and(Value::is_number);
    if is_counted && object.get("ack-mode").and_then(Value::as_str) == Some("no-ack") {
        errors.push("Cannot specify 'no-ack' and numerical 'delete-after'".to_owned());
    }
    if has("dest-exchange") && has("dest-queue") {
        errors.push("Cannot specify 'dest-exchange' and 'dest-queue'".to_owned());
    }
    let source = if is_amqp10("src-protocol") { AMQP10_SOURCE_FIELDS } else { SOURCE_FIELDS };
    let destination = if is_amqp10("dest-protocol") { AMQP10_DESTINATION_FIELDS } else { DESTINATION_FIELDS };
    let fields: Vec<Field> = [GENERAL_FIELDS, source, destination].concat();
    errors.extend(validate_object(name, &fields, object));
    errors
}

impl Definition {
    /// Returns the prefetch count for a shovel that needs this many more messages. Surplus deliveries are requeued
    /// at the end, which some brokers count as a failed delivery.
    pub(crate) fn prefetch_for(&self, needed: Option<u64>) -> u16 {
        let needed = needed.and_then(|needed| u16::try_from(needed.max(1)).ok());
        needed.filter(|needed| self.prefetch == 0 || *needed < self.prefetch).unwrap_or(self.prefetch)
    }

    /// Parses a parameter. Returns `None` unless [`validate`] accepts it.
    pub(crate) fn parse(value: &Value) -> Option<Self> {
        if !validate("", value).is_empty() {
            return None;
        }
        let object = value.as_object()?;
        let text = |key: &str| object.get(key).and_then(Value::as_str).map(str::to_owned);
        let either = |new: &str, old: &str| object.get(new).or_else(|| object.get(old));
        let boolean = |new: &str, old: &str| either(new, old).and_then(Value::as_bool).unwrap_or_default();
        let number = |value: Option<&Value>| {
            // RabbitMQ accepts any number, such as 1.0. A fraction is rounded up, since 0 means "never" or "no
            // limit".
            value.and_then(|value| {
                value.as_u64().or_else(|| value.as_f64().map(|number| number.ceil() as u64))
            })
        };
        let delete_after = match either("src-delete-after", "delete-after") {
            Some(Value::String(text_value)) if text_value == "queue-length" => DeleteAfter::QueueLength,
            Some(Value::Number(count)) => DeleteAfter::Messages(count.as_u64().unwrap_or_default()),
            Some(_) | None => DeleteAfter::Never,
        };
        let source = match (text("src-address"), text("src-queue")) {
            (Some(address), _) => Source::Address(address),
            (None, Some(queue)) => Source::Queue(queue),
            (None, None) => Source::Exchange(
                text("src-exchange").unwrap_or_default(),
                text("src-exchange-key").unwrap_or_default(),
            ),
        };
        let destination = match (text("dest-queue"), text("dest-exchange"), text("dest-exchange-key")) {
            (Some(queue), _, _) => Destination::Queue(queue),
            (None, Some(exchange), key) => Destination::Exchange(exchange, key),
            (None, None, key) => Destination::OriginalExchange(key),
        };
        let destination = text("dest-address").map_or(destination, Destination::Address);
        let uris = |key: &str, address: &str| {
            let parse: UriParser =
                if object.contains_key(address) { AmqpUri::parse_amqp10 } else { AmqpUri::parse };
            parse_uris(object, key, parse)
        };
        let prefetch = number(either("src-prefetch-count", "prefetch-count"));
        let properties = either("dest-publish-properties", "publish-properties");
        let delete_after_s = number(object.get("src-delete-after-duration"));
        let ack_mode = match AckMode::parse(object.get("ack-mode").and_then(Value::as_str)) {
            // Without acks, the messages that are still buffered when the shovel ends would be lost.
            AckMode::NoAck if delete_after != DeleteAfter::Never || delete_after_s.is_some() => {
                AckMode::OnPublish
            }
            mode => mode,
        };
        Some(Self {
            source_uris: uris("src-uri", "src-address"),
            source_uri_texts: uri_texts(object, "src-uri"),
            source,
            source_arguments: table_at(object, "src-queue-args"),
            source_predeclared: boolean("src-predeclared", ""),
            is_queue_temporary: boolean("src-temporary-queue", ""),
            consumer_tag: text("src-consumer-name").unwrap_or_default(),
            stream_offset: value
                .pointer("/src-consumer-args/x-stream-offset")
                .map(Value::to_string)
                .unwrap_or_default(),
            filter: object.get("src-consumer-args").and_then(Value::as_object).and_then(hash_filter),
            consumer_arguments: table_at(object, "src-consumer-args"),
            prefetch: prefetch.map_or(DEFAULT_PREFETCH, |count| u16::try_from(count).unwrap_or(u16::MAX)),
            delete_after,
            delete_after_s,
            destination_uris: uris("dest-uri", "dest-address"),
            destination,
            destination_arguments: table_at(object, "dest-queue-args"),
            destination_predeclared: boolean("dest-predeclared", ""),
            forward_headers: boolean("dest-add-forward-headers", "add-forward-headers"),
            timestamp_header: boolean("dest-add-timestamp-header", "add-timestamp-header"),
            properties: properties.and_then(Value::as_object).cloned().unwrap_or_default(),
            ack_mode,
            reconnect_delay_s: number(object.get("reconnect-delay")).unwrap_or(RECONNECT_DELAY_S),
        })
    }
}

fn hash_filter(arguments: &Map<String, Value>) -> Option<String> {
    let mut filter = arguments.clone();
    filter.remove(STREAM_OFFSET);
    (!filter.is_empty()).then(|| Id::of(&[&Value::Object(filter).to_string()]).to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_invalid_shovel_is_refused_with_rabbitmqs_error_text() {
        let ends = |more: Value| {
            let mut shovel = json!({ "src-uri": "amqp://", "dest-uri": "amqp://", "src-queue": "q" });
            let (Some(shovel_map), Value::Object(more)) = (shovel.as_object_mut(), more) else { panic!() };
            shovel_map.extend(more);
            shovel_map.retain(|_, value| !value.is_null());
            shovel
        };
        for (shovel, expected) in [
            (ends(json!({})), vec![]),
            (ends(json!({ "dest-publish-properties": [] })), vec![]),
            (ends(json!({ "src-uri": null })), vec!["Key \"src-uri\" not found in n"]),
            (ends(json!({ "k": 1 })), vec!["Unrecognised terms [{<<\"k\">>,1}] in n"]),
            (ends(json!({ "src-queue": null })), vec!["Must specify 'src-exchange' or 'src-queue'"]),
            (ends(json!({ "src-exchange": "x" })), vec!["Cannot specify 'src-exchange' and 'src-queue'"]),
            (
                ends(json!({ "dest-exchange": "x", "dest-queue": "y" })),
                vec!["Cannot specify 'dest-exchange' and 'dest-queue'"],
            ),
            (
                ends(json!({ "ack-mode": "no-ack", "delete-after": 3 })),
                vec!["Cannot specify 'no-ack' and numerical 'delete-after'"],
            ),
            (
                ends(json!({ "ack-mode": "x" })),
                vec![
                    "ack-mode should be one of [<<\"no-ack\">>,<<\"on-publish\">>,<<\"on-confirm\">>], \
                     actually was <<\"x\">>",
                ],
            ),
            (
                ends(json!({ "src-prefetch-count": "1" })),
                vec!["src-prefetch-count should be a number, actually was <<\"1\">>"],
            ),
            (
                ends(json!({ "src-uri": "http://u:p@h" })),
                vec!["\"http://h\" not a valid URI: {{unexpected_uri_scheme,\"http\"},\"http://h\"}"],
            ),
            (
                ends(json!({ "src-delete-after": -1 })),
                vec![
                    "src-delete-after should be a number greater than or equal to 0, \"never\" or \
                     \"queue-length\", actually was -1",
                ],
            ),
        ] {
            assert_eq!(validate("n", &shovel), expected, "{shovel}");
            assert_eq!(Definition::parse(&shovel).is_some(), expected.is_empty(), "{shovel}");
        }
    }

    #[test]
    fn an_amqp10_end_has_its_own_keys() {
        let errors = |key: &str, value: Value| {
            let mut shovel = json!({
                "src-protocol": "amqp10", "src-uri": "amqp://", "src-address": "/queues/a",
                "dest-protocol": "amqp10", "dest-uri": "amqp://", "dest-address": "/queues/b",
            });
            shovel[key] = value;
            shovel.as_object_mut().unwrap().retain(|_, value| !value.is_null());
            validate("n", &shovel).join("; ")
        };
        assert_eq!(errors("dest-properties", json!({ "subject": "s" })), "");
        for (key, value, expected) in [
            ("src-address", Value::Null, "Key \"src-address\" not found in n"),
            ("dest-address", Value::Null, "Key \"dest-address\" not found in n"),
            ("src-queue", json!("q"), "Unrecognised terms [{<<\"src-queue\">>"),
            ("dest-protocol", json!("local"), "Unrecognised terms [{<<\"dest-address\">>"),
            ("src-delete-after", json!("queue-length"), "or \"never\", actually was"),
            ("dest-uri", json!("amqp://h?sasl=plain"), "plain_sasl_missing_userinfo"),
        ] {
            let found = errors(key, value);
            assert!(found.contains(expected), "{key}: {found}");
        }
    }

    #[test]
    fn legacy_keys_are_equivalent_to_current_keys() {
        let ends = json!({ "src-uri": "amqp://", "dest-uri": ["amqp://a", "amqp://b"], "src-exchange": "x" });
        let parse = |more: Value| {
            let mut shovel = ends.clone();
            if let (Some(shovel), Value::Object(more)) = (shovel.as_object_mut(), more) {
                shovel.extend(more);
            }
            Definition::parse(&shovel).unwrap()
        };
        let old = parse(json!({
            "prefetch-count": 7, "delete-after": "queue-length", "add-forward-headers": true,
            "add-timestamp-header": true, "publish-properties": { "priority": 3 },
        }));
        let new = parse(json!({
            "src-prefetch-count": 7, "src-delete-after": "queue-length", "dest-add-forward-headers": true,
            "dest-add-timestamp-header": true, "dest-publish-properties": { "priority": 3 },
        }));
        assert_eq!(old, new);
        assert_eq!((old.prefetch, old.delete_after), (7, DeleteAfter::QueueLength));
        assert!(old.forward_headers && old.timestamp_header);
        assert_eq!(old.destination, Destination::OriginalExchange(None));
        assert_eq!(old.source, Source::Exchange("x".to_owned(), String::new()));
    }
}
