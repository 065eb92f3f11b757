//! Property filters: maps from field names to the values that a message must have.

use std::collections::BTreeSet;

use super::scalar::Scalar;
use super::view::{Field, View};
use super::{FilterError, quoted};
use crate::amqp10::Value;

/// The maximum number of fields in one filter, as in RabbitMQ.
const FIELDS_MAX: usize = 16;

/// One entry of a property filter.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    field: Field,
    test: Test,
}

#[derive(Clone, Debug)]
enum Test {
    Exists,
    Equals(Value),
    Prefix(String),
    Suffix(String),
}

impl Condition {
    pub(super) fn matches(&self, view: &View<'_>) -> bool {
        match (&self.test, view.get(&self.field)) {
            (Test::Exists, Some(_)) => true,
            (Test::Equals(expected), Some(value)) => Scalar::of(expected).equals(value),
            (Test::Prefix(prefix), Some(Scalar::Bytes(bytes))) => bytes.starts_with(prefix.as_bytes()),
            (Test::Suffix(suffix), Some(Scalar::Bytes(bytes))) => bytes.ends_with(suffix.as_bytes()),
            _ => false,
        }
    }
}

/// Compiles the map of an `amqp:properties-filter`.
pub(super) fn parse_properties(map: &Value) -> Result<Vec<Condition>, FilterError> {
    parse_map("properties", map, |key, value| {
        let Value::Symbol(name) = key else { return Err("the key must be a symbol".into()) };
        let field = Field::property(name).ok_or("unknown property")?;
        let (is_valid, expected) = match name.as_str() {
            "message-id" | "correlation-id" => (
                matches!(value, Value::ULong(_) | Value::Uuid(_) | Value::Binary(_) | Value::String(_)),
                "a ulong, UUID, binary or string",
            ),
            "user-id" => (matches!(value, Value::Binary(_)), "binary"),
            "content-type" | "content-encoding" => (matches!(value, Value::Symbol(_)), "a symbol"),
            "absolute-expiry-time" | "creation-time" => (matches!(value, Value::Timestamp(_)), "a timestamp"),
            "group-sequence" => (matches!(value, Value::UInt(_)), "a uint"),
            _ => (matches!(value, Value::String(_)), "a string"),
        };
        if !is_valid {
            return Err(format!("the value must be {expected}"));
        }
        Ok(Condition { field, test: parse_test(value)? })
    })
}

/// Compiles the map of an `amqp:application-properties-filter`, and adds its keys to `keys`.
pub(super) fn parse_application_properties(
    map: &Value,
    keys: &mut BTreeSet<String>,
) -> Result<Vec<Condition>, FilterError> {
    parse_map("application properties", map, |key, value| {
        let Value::String(key) = key else { return Err("the key must be a string".into()) };
        keys.insert(key.clone());
        Ok(Condition { field: Field::Application(key.clone()), test: parse_test(value)? })
    })
}

fn parse_map(
    section: &str,
    map: &Value,
    mut parse_entry: impl FnMut(&Value, &Value) -> Result<Condition, String>,
) -> Result<Vec<Condition>, FilterError> {
    let invalid = |cause: String| FilterError(format!("invalid {section} filter: {cause}"));
    let entries = match map {
        Value::Map(entries) if (1..=FIELDS_MAX).contains(&entries.len()) => entries,
        _ => return Err(invalid(format!("expected a map with 1 to {FIELDS_MAX} fields"))),
    };
    let conditions = entries.iter().zip(1_usize..).map(|((key, value), number)| {
        parse_entry(key, value).map_err(|cause| {
            let name = key.as_str().map_or_else(|| number.to_string(), quoted);
            invalid(format!("field {name}: {cause}"))
        })
    });
    conditions.collect()
}

fn parse_test(value: &Value) -> Result<Test, String> {
    match value {
        Value::Null => Ok(Test::Exists),
        Value::String(text) if text.starts_with('&') => {
            let after = |modifier: &str| text.strip_prefix(modifier).map(str::to_owned);
            let escaped = || after("&&").map(|rest| Test::Equals(Value::String(format!("&{rest}"))));
            let test = after("&p:").map(Test::Prefix).or_else(|| after("&s:").map(Test::Suffix));
            test.or_else(escaped).ok_or_else(|| "unknown modifier; expected '&p:', '&s:' or '&&'".into())
        }
        _ if Scalar::of(value).is_unknown() => Err("the value cannot be compared".into()),
        _ => Ok(Test::Equals(value.clone())),
    }
}
