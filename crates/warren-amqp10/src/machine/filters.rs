//! Translates a source's filters and a link's properties into consumer arguments.
//!
//! A filter that selects messages is either applied or refused. Ignoring it would hand the client messages that it
//! did not ask for. Filters of unknown kinds are left out of the reply, as the specification requires (§3.5.3).

use bytes::Bytes;
use warren_message::amqp10::filter::Filter;
use warren_message::amqp10::to_field;
use warren_types::{AMQPValue, FieldTable};

use crate::descriptor::{APPLICATION_PROPERTIES_FILTER, PROPERTIES_FILTER, SELECTOR_FILTER, SQL_FILTER};
use crate::error::{INVALID_FIELD, NOT_IMPLEMENTED};
use crate::performative::Fields;
use crate::{Descriptor, Error, Value};

const OFFSET: &str = "rabbitmq:stream-offset-spec";
const FILTER_VALUES: &str = "rabbitmq:stream-filter";
const MATCH_UNFILTERED: &str = "rabbitmq:stream-match-unfiltered";

/// The filters of a source.
#[derive(Debug, Default)]
pub(super) struct Filters {
    pub(super) arguments: FieldTable,
    /// The property and SQL filters as an encoded list; empty if there are none.
    pub(super) expressions: Bytes,
    /// The filters that are in effect, for the reply.
    pub(super) accepted: Fields,
}

impl Filters {
    pub(super) fn parse(filters: Fields, link_properties: &Value) -> Result<Self, Error> {
        let (mut parsed, mut expressions) = (Self::default(), Vec::new());
        for (key, filter) in filters {
            let Value::Described(described) = &filter else {
                match key.as_str() {
                    Some(name @ (OFFSET | FILTER_VALUES | MATCH_UNFILTERED | "sql-filter"))
                        if filter != Value::Null =>
                    {
                        return Err(invalid(&format!("{name} must be a described value")));
                    }
                    Some(_) | None => continue,
                }
            };
            match (described.descriptor.code(), &described.descriptor) {
                (Some(SQL_FILTER | PROPERTIES_FILTER | APPLICATION_PROPERTIES_FILTER), _) => {
                    expressions.push(filter.clone());
                }
                (Some(SELECTOR_FILTER), _) if described.value.as_str() != Some("") => {
                    let text = "JMS selectors are not supported; streams support amqp:sql-filter";
                    return Err(Error::new(NOT_IMPLEMENTED, text));
                }
                (_, Descriptor::Name(name)) if parsed.add_stream_argument(name, &described.value)? => {}
                _ => continue,
            }
            parsed.accepted.push((key, filter));
        }
        if !expressions.is_empty() {
            Filter::parse(&expressions).map_err(|error| invalid(&error.to_string()))?;
            parsed.expressions = Value::List(expressions).to_bytes();
        }
        let number = |key| link_properties.get(key).and_then(Value::to_integer);
        if let Some(priority) = number("rabbitmq:priority").and_then(|priority| priority.try_into().ok()) {
            parsed.arguments.insert("x-priority".into(), AMQPValue::LongInt(priority));
        }
        if let Some(ms) = number("rabbitmq:consumer-timeout").and_then(|ms| u32::try_from(ms).ok()) {
            parsed.arguments.insert("x-consumer-timeout".into(), AMQPValue::LongLongInt(ms.into()));
        }
        Ok(parsed)
    }

    /// Adds the argument for one of RabbitMQ's stream filters. Returns false for any other name.
    fn add_stream_argument(&mut self, name: &str, value: &Value) -> Result<bool, Error> {
        let is_text = |value: &Value| value.as_str().is_some();
        let (argument, is_valid) = match (name, value) {
            (OFFSET, value) => (
                "x-stream-offset",
                is_text(value) || value.as_integer().is_some() || matches!(value, Value::Timestamp(_)),
            ),
            (FILTER_VALUES, Value::List(values) | Value::Array(values)) => {
                ("x-stream-filter", !values.is_empty() && values.iter().all(is_text))
            }
            (FILTER_VALUES, value) => ("x-stream-filter", is_text(value)),
            (MATCH_UNFILTERED, value) => ("x-stream-match-unfiltered", matches!(value, Value::Bool(_))),
            _ => return Ok(false),
        };
        let value =
            to_field(value).filter(|_| is_valid).ok_or_else(|| invalid(&format!("bad value for {name}")))?;
        self.arguments.insert(argument.into(), value);
        Ok(true)
    }
}

fn invalid(reason: &str) -> Error {
    Error::new(INVALID_FIELD, format!("Attach refused: invalid filter: {reason}"))
}
