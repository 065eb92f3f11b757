//! Property and SQL filters for stream consumers: the subset of AMQP Filter Expressions 1.0 that RabbitMQ
//! implements. This module does not know which queue types accept filters.

mod evaluator;
mod lexer;
mod like;
mod parser;
mod property;
mod scalar;
#[cfg(test)]
mod tests;
mod view;

use std::collections::BTreeSet;
use std::fmt::Display;

use warren_types::{Message, UnixMillis};

use self::parser::Expression;
use self::property::Condition;
use self::view::View;
use super::Value;
use super::descriptor::{APPLICATION_PROPERTIES_FILTER, PROPERTIES_FILTER, SQL_FILTER};

/// The maximum number of filters of one consumer. The queue's leader evaluates them for every message.
const FILTERS_MAX: usize = 16;

/// The reason why a filter is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FilterError(String);

impl FilterError {
    /// Creates an error in a SQL expression. `position` counts characters from 1.
    fn at(position: usize, cause: impl Display) -> Self {
        Self(format!("invalid SQL filter at position {position}: {cause}"))
    }
}

/// A compiled set of filters. A message must match all of them.
#[derive(Clone, Debug)]
pub struct Filter {
    conditions: Vec<Condition>,
    expression: Option<Expression>,
    /// The application properties that the filters refer to. No others are decoded.
    keys: BTreeSet<String>,
}

impl Filter {
    /// Compiles described values whose descriptors are those of SQL, properties or application properties
    /// filters.
    ///
    /// # Errors
    /// Returns a [`FilterError`] if a filter is malformed or exceeds a limit.
    pub fn parse(filters: &[Value]) -> Result<Self, FilterError> {
        if filters.len() > FILTERS_MAX {
            return Err(FilterError(format!("a link can have at most {FILTERS_MAX} filters")));
        }
        let (mut conditions, mut expression, mut keys) = (Vec::new(), None, BTreeSet::new());
        for filter in filters {
            let Value::Described(filter) = filter else {
                return Err(FilterError("a filter must be a described value".into()));
            };
            match (filter.descriptor.code(), &filter.value) {
                (Some(PROPERTIES_FILTER), map) => conditions.extend(property::parse_properties(map)?),
                (Some(APPLICATION_PROPERTIES_FILTER), map) => {
                    conditions.extend(property::parse_application_properties(map, &mut keys)?);
                }
                (Some(SQL_FILTER), _) if expression.is_some() => {
                    return Err(FilterError("a link can have only one SQL filter".into()));
                }
                (Some(SQL_FILTER), Value::String(sql)) => expression = Some(parser::parse(sql, &mut keys)?),
                (Some(SQL_FILTER), _) => return Err(FilterError("a SQL filter must be a string".into())),
                _ => return Err(FilterError(format!("unsupported filter {:?}", filter.descriptor))),
            }
        }
        Ok(Self { conditions, expression, keys })
    }

    /// Whether a message of any format matches. `now` is the value of `UTC()`.
    #[must_use]
    pub fn matches(&self, message: &Message, now: UnixMillis) -> bool {
        let view = View::new(message, &self.keys, now);
        self.conditions.iter().all(|condition| condition.matches(&view))
            && self.expression.as_ref().is_none_or(|expression| expression.truth(&view) == Some(true))
    }
}

/// Quotes a client's text for an error, which must fit in one frame.
fn quoted(text: &str) -> String {
    format!("'{}'", text.chars().take(40).collect::<String>())
}
