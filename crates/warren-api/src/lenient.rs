//! Lenient parsing of responses from RabbitMQ and other Warren versions, which may omit fields or encode them
//! differently.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Map, Value};

/// Converts a response to one of this crate's types.
///
/// Unknown fields are ignored. A field that is absent or null gets its default value. RabbitMQ's irregular
/// encodings are accepted too:
///
/// | Expected | Also accepted |
/// | --- | --- |
/// | object | an empty list |
/// | list | a comma-separated string |
/// | number | a string; a placeholder such as `unknown` becomes 0 |
/// | string | a number |
///
/// # Errors
/// Returns an error for any other type mismatch.
pub fn from_value<T: DeserializeOwned>(value: Value) -> Result<T, Error> {
    T::deserialize(Lenient(value))
}

struct Lenient(Value);

impl Lenient {
    fn number(self) -> Value {
        match self.0 {
            Value::Null => 0.into(),
            Value::String(text) => text.parse().map_or_else(|_| 0.into(), Value::Number),
            other => other,
        }
    }
}

impl IntoDeserializer<'_, Error> for Lenient {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! deserialize_numbers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.number().$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Lenient {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    deserialize_numbers!(deserialize_u16 deserialize_u32 deserialize_u64 deserialize_i64 deserialize_f64);

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_bool(false) } else { self.0.deserialize_bool(visitor) }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_str(""),
            Value::Number(number) => visitor.visit_string(number.to_string()),
            other => other.deserialize_string(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let items = match self.0 {
            Value::Array(items) => items,
            Value::Null => Vec::new(),
            Value::String(text) => text.split_terminator(',').map(|item| item.trim().into()).collect(),
            other => return Err(mismatch(&other, "a list")),
        };
        visitor.visit_seq(SeqDeserializer::new(items.into_iter().map(Self)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let fields = match self.0 {
            Value::Object(fields) => fields,
            Value::Null => Map::new(),
            Value::Array(items) if items.is_empty() => Map::new(),
            other => return Err(mismatch(&other, "an object")),
        };
        visitor.visit_map(MapDeserializer::new(fields.into_iter().map(lenient_field)))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    forward_to_deserialize_any! {
        i8 i16 i32 u8 f32 char str bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct enum
        identifier ignored_any
    }
}

/// Wraps a field's value in `Lenient`. This is a function because a closure would make `MapDeserializer` a
/// different type for every struct.
fn lenient_field((name, value): (String, Value)) -> (String, Lenient) {
    (name, Lenient(value))
}

fn mismatch(found: &Value, expected: &str) -> Error {
    serde::de::Error::custom(format_args!("expected {expected}, found {:.80}", found.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Consumer, Queue, User};

    #[test]
    fn absent_null_and_unknown_fields_are_tolerated() {
        let queue =
            json!({ "name": "q", "state": null, "members": null, "durable": null, "slave_nodes": [] });
        let queue: Queue = from_value(queue).unwrap();
        assert_eq!((&*queue.name, &*queue.state, queue.members.len(), queue.durable), ("q", "", 0, false));
        assert_eq!(queue.messages, None, "an unknown count is not 0");
    }

    #[test]
    fn irregular_encodings_are_accepted() {
        let user: User = from_value(json!({ "name": 7, "tags": "a, b", "limits": [] })).unwrap();
        assert_eq!((&*user.name, user.tags.join("+"), user.limits.len()), ("7", "a+b".to_owned(), 0));
        let channel = json!({ "peer_port": "unknown", "number": "3" });
        let consumer: Consumer = from_value(json!({ "channel_details": channel, "queue": [] })).unwrap();
        assert_eq!((consumer.channel_details.peer_port, consumer.channel_details.number), (0, 3));
    }

    #[test]
    fn arguments_are_not_coerced() {
        let arguments = json!({ "a": null, "b": [], "c": "1,2", "d": 1.0 });
        let queue: Queue = from_value(json!({ "arguments": arguments })).unwrap();
        assert_eq!(Value::Object(queue.arguments), arguments);
    }

    #[test]
    fn other_mismatches_are_errors() {
        for queue in [json!("q"), json!([1]), json!({ "messages": -1 }), json!({ "members": {} })] {
            assert!(from_value::<Queue>(queue.clone()).is_err(), "{queue}");
        }
    }
}
