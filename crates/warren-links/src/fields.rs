//! Validates the fields of a parameter, with the same error texts as RabbitMQ's `rabbit_parameter_validation`.

use serde_json::{Map, Value};

use crate::json::{term, text_term};
use crate::uri::{AmqpUri, Secret, UriError, without_credentials};

/// The required type of a field's value.
#[derive(Clone, Copy)]
pub(crate) enum FieldType {
    /// A string.
    Text,
    /// A number.
    Number,
    /// `true` or `false`.
    Boolean,
    /// One of these strings.
    OneOf(&'static [&'static str]),
    /// A URI or a list of URIs.
    Uris,
    /// A URI or a list of URIs, with the query parameters of AMQP 1.0.
    Amqp10Uris,
    /// An object, whose keys are validated elsewhere.
    Object,
    /// A positive number of seconds.
    Seconds,
    /// The value of `delete-after`. `queue_length` allows the value `queue-length`.
    DeleteAfter { queue_length: bool },
    /// Message properties.
    Properties,
}

/// A field's name, its type, and whether it is mandatory.
pub(crate) type Field = (&'static str, FieldType, bool);

/// Parses the URIs of one protocol.
pub(crate) type UriParser = fn(&str) -> Result<AmqpUri, UriError>;

const PROPERTIES: &[Field] = &[
    ("content_type", FieldType::Text, false),
    ("content_encoding", FieldType::Text, false),
    ("delivery_mode", FieldType::Number, false),
    ("priority", FieldType::Number, false),
    ("correlation_id", FieldType::Text, false),
    ("reply_to", FieldType::Text, false),
    ("expiration", FieldType::Text, false),
    ("message_id", FieldType::Text, false),
    ("timestamp", FieldType::Number, false),
    ("type", FieldType::Text, false),
    ("user_id", FieldType::Text, false),
    ("app_id", FieldType::Text, false),
    ("cluster_id", FieldType::Text, false),
];

/// Validates an object and returns all errors in RabbitMQ's order, with unknown keys first.
pub(crate) fn validate_object(name: &str, fields: &[Field], object: &Map<String, Value>) -> Vec<String> {
    let unknown = object.iter().filter(|(key, _)| !fields.iter().any(|(known, ..)| known == key));
    let unknown: Vec<String> =
        unknown.map(|(key, value)| format!("{{{},{}}}", text_term(key), term(value))).collect();
    let mut errors = Vec::new();
    if !unknown.is_empty() {
        errors.push(format!("Unrecognised terms [{}] in {name}", unknown.join(",")));
    }
    for (key, field_type, mandatory) in fields.iter().rev() {
        match object.get(*key) {
            Some(value) => errors.extend(validate(key, *field_type, value)),
            None if *mandatory => errors.push(format!("Key \"{key}\" not found in {name}")),
            None => {}
        }
    }
    errors
}

fn validate(key: &str, field_type: FieldType, value: &Value) -> Option<String> {
    let (is_valid, kind) = match field_type {
        FieldType::Text => (value.is_string(), "binary".to_owned()),
        FieldType::Number => (value.is_number(), "a number".to_owned()),
        FieldType::Boolean => (value.is_boolean(), "boolean".to_owned()),
        FieldType::Object => {
            (value.is_object() || value.as_array().is_some_and(Vec::is_empty), "a map".to_owned())
        }
        FieldType::OneOf(choices) => {
            let Some(choice) = value.as_str() else {
                return Some(format!("{key} should be binary, actually was {}", term(value)));
            };
            let known: Vec<String> = choices.iter().map(|choice| text_term(choice)).collect();
            (choices.contains(&choice), format!("one of [{}]", known.join(",")))
        }
        FieldType::Seconds => {
            (value.as_u64().is_some_and(|seconds| seconds > 0), "a positive integer (seconds)".to_owned())
        }
        FieldType::DeleteAfter { queue_length } => {
            let is_valid = match value.as_str() {
                Some(choice) => choice == "never" || (queue_length && choice == "queue-length"),
                None => value.as_u64().is_some(),
            };
            let kinds = if queue_length { ", \"never\" or \"queue-length\"" } else { " or \"never\"" };
            (is_valid, format!("a number greater than or equal to 0{kinds}"))
        }
        // RabbitMQ exports empty properties as an empty list.
        FieldType::Properties if value.as_array().is_some_and(Vec::is_empty) => return None,
        FieldType::Properties => {
            let Some(properties) = value.as_object() else {
                return Some(format!("{key} not a list {}", term(value)));
            };
            return validate_object(key, PROPERTIES, properties).into_iter().next();
        }
        FieldType::Uris => return validate_uris(key, value, AmqpUri::parse),
        FieldType::Amqp10Uris => return validate_uris(key, value, AmqpUri::parse_amqp10),
    };
    (!is_valid).then(|| format!("{key} should be {kind}, actually was {}", term(value)))
}

fn validate_uris(key: &str, value: &Value, parse: UriParser) -> Option<String> {
    match value {
        Value::String(uri) => parse(uri).err().map(|error| {
            let redacted = without_credentials(uri);
            format!("\"{redacted}\" not a valid URI: {{{error},\"{redacted}\"}}")
        }),
        Value::Array(uris) if uris.is_empty() => Some(format!("{key} should not be an empty list")),
        Value::Array(uris) => uris.iter().find_map(|uri| validate_uris(key, uri, parse)),
        other => Some(format!("{key} should be list, actually was {}", term(other))),
    }
}

/// The URIs in a field that [`validate_object`] has accepted.
pub(crate) fn uris(object: &Map<String, Value>, key: &str) -> Vec<AmqpUri> {
    parse_uris(object, key, AmqpUri::parse)
}

/// Like [`uris`], with the parser of a given protocol.
pub(crate) fn parse_uris(object: &Map<String, Value>, key: &str, parse: UriParser) -> Vec<AmqpUri> {
    uri_texts(object, key).iter().filter_map(|uri| parse(uri.reveal()).ok()).collect()
}

/// Returns the URIs under `key` as they were written.
pub(crate) fn uri_texts(object: &Map<String, Value>, key: &str) -> Vec<Secret> {
    match object.get(key) {
        Some(Value::Array(uris)) => uris.iter().filter_map(Value::as_str).map(Secret::new).collect(),
        Some(uri) => uri.as_str().into_iter().map(Secret::new).collect(),
        None => Vec::new(),
    }
}
