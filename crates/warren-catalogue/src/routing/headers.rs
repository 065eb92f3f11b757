//! The `headers` exchange matches a binding's arguments against the message's headers (AMQP 0-9-1, section
//! 3.1.3.4, with RabbitMQ's `x-match`).

use std::collections::BTreeMap;

use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode};

use super::Target;
use crate::arguments::{self, term};
use crate::binding_key::BindingKey;
use crate::names::amqp_error;

const MATCH: &str = "x-match";

#[derive(Clone, Debug, Default)]
pub(crate) struct Headers(BTreeMap<BindingKey, Criteria>);

/// Whether all criteria must match, or any one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    All,
    Any,
}

/// A binding's conditions on the headers.
#[derive(Clone, Debug)]
struct Criteria {
    mode: Mode,
    /// The expected headers and their values. A void value only requires the header to be present.
    headers: Vec<(String, AMQPValue)>,
}

impl Headers {
    /// Adds a binding.
    ///
    /// # Errors
    /// Returns a 406 error if `x-match` is invalid.
    pub(super) fn insert(&mut self, key: &BindingKey, arguments: &FieldTable) -> Result<(), AmqpError> {
        let criteria = Criteria::parse(arguments)?;
        self.0.insert(key.clone(), criteria);
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &BindingKey) {
        self.0.remove(key);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn visit<'a>(&'a self, headers: &FieldTable, found: &mut impl FnMut(&'a Target)) {
        for (key, criteria) in &self.0 {
            if criteria.is_satisfied_by(headers) {
                found(&key.target);
            }
        }
    }
}

impl Criteria {
    fn parse(arguments: &FieldTable) -> Result<Self, AmqpError> {
        let (mode, with_x) = match arguments.inner().get(MATCH) {
            None => (Mode::All, false),
            Some(AMQPValue::LongString(value)) => match value.as_bytes() {
                b"all" => (Mode::All, false),
                b"any" => (Mode::Any, false),
                b"all-with-x" => (Mode::All, true),
                b"any-with-x" => (Mode::Any, true),
                _ => {
                    return Err(amqp_error(
                        ReplyCode::PreconditionFailed,
                        format!(
                            "Invalid x-match field value {}; expected all, any, all-with-x, or any-with-x",
                            term(&AMQPValue::LongString(value.clone()))
                        ),
                    ));
                }
            },
            Some(other) => {
                return Err(amqp_error(
                    ReplyCode::PreconditionFailed,
                    format!(
                        "Invalid x-match field type {} (value {}); expected longstr",
                        arguments::type_name(other),
                        term(other)
                    ),
                ));
            }
        };
        let headers = arguments
            .inner()
            .iter()
            .filter(|(key, _)| {
                let key = key.as_str();
                key != MATCH && (with_x || !key.starts_with("x-"))
            })
            .map(|(key, value)| (key.as_str().to_owned(), value.clone()))
            .collect();
        Ok(Self { mode, headers })
    }

    fn is_satisfied_by(&self, headers: &FieldTable) -> bool {
        let mut each = self.headers.iter().map(|(key, wanted)| {
            headers.inner().get(key.as_str()).is_some_and(|value| value_matches(wanted, value))
        });
        match self.mode {
            Mode::All => each.all(|holds| holds),
            Mode::Any => each.any(|holds| holds),
        }
    }
}

fn value_matches(wanted: &AMQPValue, value: &AMQPValue) -> bool {
    matches!(wanted, AMQPValue::Void) || arguments::same_value(wanted, value)
}
