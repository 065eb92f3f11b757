//! Selects the messages that a stream's reader receives.

use warren_message::Properties;
use warren_message::amqp10::filter::Filter;
use warren_message::amqp10::{Value, decode};
use warren_proto::session::StreamFilter;
use warren_types::{AMQPValue, Message, UnixMillis};

/// The header that filter values are compared with.
const FILTER_VALUE_HEADER: &str = "x-stream-filter-value";

/// A reader's compiled filter.
#[derive(Debug)]
pub(super) struct ReaderFilter {
    filter: StreamFilter,
    /// The compiled expressions. `None` if there are none, or if they are invalid, in which case nothing matches.
    expressions: Option<Filter>,
}

impl ReaderFilter {
    pub(super) fn new(filter: &StreamFilter) -> Self {
        let expressions = match decode(&mut &filter.expressions[..]) {
            Ok(Value::List(filters)) => Filter::parse(&filters).ok(),
            Ok(_) | Err(_) => None,
        };
        Self { filter: filter.clone(), expressions }
    }

    pub(super) fn accepts(&self, message: &Message, now: UnixMillis) -> bool {
        if self.filter.expressions.is_empty() {
            return self.accepts_value(message);
        }
        (self.filter.values.is_empty() || self.accepts_value(message))
            && self.expressions.as_ref().is_some_and(|expressions| expressions.matches(message, now))
    }

    fn accepts_value(&self, message: &Message) -> bool {
        match Properties::new(&message.properties).header(FILTER_VALUE_HEADER) {
            Some(AMQPValue::LongString(value)) => {
                self.filter.values.iter().any(|wanted| wanted == value.as_bytes())
            }
            // The filter value of a migrated message may be unknown.
            Some(AMQPValue::Void) => true,
            Some(_) | None => self.filter.unfiltered,
        }
    }
}
