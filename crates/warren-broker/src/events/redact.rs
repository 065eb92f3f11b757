//! Removes credentials from the user-supplied values in events. Subscribers need no management tag, so they must not
//! learn the passwords in the URIs of shovels and federation upstreams.

use serde_json::Value;
use warren_types::table::ShortString;
use warren_types::{AMQPValue, FieldTable};

use super::event::{array, text};

/// A value is replaced if its key contains one of these words.
const SECRET_WORDS: &[&str] = &["password", "passwd", "secret", "token", "credential", "authorization"];
const REDACTED: &str = "[redacted]";
/// Maximum nesting depth. Client libraries limit the depth of the tables that they decode.
const DEPTH_MAX: usize = 8;

/// Converts a JSON value to a header value without credentials.
pub(super) fn json(value: &Value) -> AMQPValue {
    redact(&from_json(value), 0)
}

/// Copies a table without credentials.
pub(super) fn table(table: &FieldTable) -> FieldTable {
    redact_table(table, 0)
}

fn from_json(value: &Value) -> AMQPValue {
    match value {
        Value::Null => text("null"),
        Value::Bool(flag) => AMQPValue::Boolean(*flag),
        Value::Number(number) => number
            .as_i64()
            .map_or_else(|| AMQPValue::Double(number.as_f64().unwrap_or_default()), AMQPValue::LongLongInt),
        Value::String(value) => text(value),
        Value::Array(values) => array(values.iter().map(from_json)),
        Value::Object(object) => {
            let mut table = FieldTable::default();
            for (key, value) in object {
                if let Ok(key) = ShortString::try_new(key.as_str()) {
                    table.insert(key, from_json(value));
                }
            }
            AMQPValue::FieldTable(table)
        }
    }
}

fn redact_table(table: &FieldTable, depth: usize) -> FieldTable {
    let mut redacted = FieldTable::default();
    for (key, value) in table.inner() {
        let name = key.as_str().to_ascii_lowercase();
        let is_secret = SECRET_WORDS.iter().any(|word| name.contains(word));
        redacted.insert(key.clone(), if is_secret { text(REDACTED) } else { redact(value, depth + 1) });
    }
    redacted
}

fn redact(value: &AMQPValue, depth: usize) -> AMQPValue {
    match value {
        AMQPValue::FieldTable(_) | AMQPValue::FieldArray(_) if depth >= DEPTH_MAX => text(REDACTED),
        AMQPValue::FieldTable(table) => AMQPValue::FieldTable(redact_table(table, depth)),
        AMQPValue::FieldArray(values) => {
            array(values.as_slice().iter().map(|value| redact(value, depth + 1)))
        }
        AMQPValue::LongString(string) => {
            let redacted = without_uri_credentials(&String::from_utf8_lossy(string.as_bytes()));
            redacted.map_or_else(|| value.clone(), |redacted| text(&redacted))
        }
        other => other.clone(),
    }
}

/// Removes the user information and the query from a text that contains a URI. Returns `None` for other texts.
fn without_uri_credentials(value: &str) -> Option<String> {
    let (scheme, rest) = value.split_once("://")?;
    let (before_query, query) = rest.split_once('?').unwrap_or((rest, ""));
    // A password may contain unescaped delimiters. An @ after a ? may be part of either a password or a query, so
    // no part of such a URI is safe to show.
    let location = match query.contains('@') {
        true => "",
        false => before_query.rsplit_once('@').map_or(before_query, |(_, location)| location),
    };
    Some(format!("{scheme}://{location}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_are_removed_at_any_depth() {
        for (value, expected) in [
            (json!("amqp://u:p@h:1/v"), json!("amqp://h:1/v")),
            (json!("amqp://u:p/@x@h"), json!("amqp://h")),
            (json!("amqp://u:p?x=y@h"), json!("amqp://")),
            (json!("amqps://h?password=p"), json!("amqps://h")),
            (json!("amqp://u:p@a amqp://u:q@b"), json!("amqp://b")),
            (json!({"uri": ["amqp://u:p@a"], "n": 1}), json!({"uri": ["amqp://a"], "n": 1})),
            (json!([{"API-Token": {"a": 1}}]), json!([{"API-Token": REDACTED}])),
            (json!("ann@example.com?"), json!("ann@example.com?")),
        ] {
            assert_eq!(super::json(&value), from_json(&expected), "{value}");
        }
    }
}
