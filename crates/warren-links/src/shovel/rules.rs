//! How a shovel changes messages, and when it has moved enough of them.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde_json::{Map, Value};
use tokio::time::{Duration, Instant};
use warren_message::{Properties, Property, PropertyValue, with_header, with_property};
use warren_types::table::{AMQPValue, FieldTable};
use warren_types::{Message, ShortStr};

use super::definition::{Definition, DeleteAfter, Destination, Source};
use super::ends;
use crate::client::{ClientError, Delivery};
use crate::headers::{passed_on, put_first};
use crate::json::IntoLong as _;
use crate::pump::{End, Goes, Rules};

/// Maximum number of hashes kept of messages whose acks a connection failure could undo.
const IN_DOUBT_MAX: usize = 2 * u16::MAX as usize;
/// How long a `queue-length` shovel is idle before it checks whether any messages are left.
const IDLE: Duration = Duration::from_secs(3);

/// The number of messages left to move. It survives reconnects.
#[derive(Debug, Default)]
pub(super) struct Count {
    left: Option<u64>,
    /// Hashes of the messages counted on this connection. A failure may undo some of their acks.
    counted: VecDeque<u64>,
    /// The same for the previous connection.
    in_doubt: VecDeque<u64>,
}

impl Count {
    /// Sets the number, unless it is set already.
    pub(super) fn begin(&mut self, definition: DeleteAfter, ready: u64) {
        let first = match definition {
            DeleteAfter::Never => None,
            DeleteAfter::Messages(count) => Some(count),
            DeleteAfter::QueueLength => Some(ready),
        };
        self.left = self.left.or(first);
        self.in_doubt = std::mem::take(&mut self.counted);
    }

    pub(super) fn left(&self) -> Option<u64> {
        self.left
    }

    fn stored(&mut self, message: &Message) {
        if let Some(left) = &mut self.left {
            *left = left.saturating_sub(1);
            self.counted.push_back(hash(message));
            if self.counted.len() > IN_DOUBT_MAX {
                self.counted.pop_front();
            }
        }
    }

    /// A redelivered message that was already counted will be counted again, so it is added back.
    fn redelivered(&mut self, message: &Message) {
        let Some(left) = &mut self.left else { return };
        let wanted = hash(message);
        if let Some(place) = self.in_doubt.iter().position(|known| *known == wanted) {
            self.in_doubt.remove(place);
            *left += 1;
        }
    }
}

/// Hashes the body, which a shovel does not change.
fn hash(message: &Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    message.body.hash(&mut hasher);
    hasher.finish()
}

/// The rules of a running shovel.
pub(super) struct ShovelRules<'a> {
    definition: &'a Definition,
    is_queue_length: bool,
    queue: String,
    count: &'a mut Count,
    properties: Vec<(Property, OwnedValue)>,
    /// The entry for `x-shovelled`, if asked for.
    mark: Option<FieldTable>,
    timestamp: bool,
    until: Option<Instant>,
    idle_since: Option<Instant>,
    /// Whether the last check found messages in the source queue that the shovel did not get.
    was_passed_over: bool,
}

enum OwnedValue {
    Text(ShortStr),
    Octet(u8),
    Time(u64),
}

impl<'a> ShovelRules<'a> {
    pub(super) fn new(
        definition: &'a Definition,
        count: &'a mut Count,
        queue: String,
        mark: FieldTable,
        until: Option<Instant>,
    ) -> Self {
        Self {
            definition,
            is_queue_length: definition.delete_after == DeleteAfter::QueueLength,
            queue,
            count,
            properties: properties(&definition.properties),
            mark: definition.forward_headers.then_some(mark),
            timestamp: definition.timestamp_header,
            until,
            idle_since: None,
            was_passed_over: false,
        }
    }

    fn properties_of(&self, message: &Message) -> Bytes {
        let mut properties = passed_on(&message.properties);
        for (property, value) in &self.properties {
            let value = match value {
                OwnedValue::Text(text) => PropertyValue::Text(text),
                OwnedValue::Octet(octet) => PropertyValue::Octet(*octet),
                OwnedValue::Time(seconds) => PropertyValue::Time(*seconds),
            };
            properties = with_property(&properties, *property, Some(value));
        }
        if let Some(mark) = &self.mark {
            let earlier = Properties::new(&properties).header("x-shovelled");
            let marks = put_first(AMQPValue::FieldTable(mark.clone()), earlier);
            properties = with_header(&properties, "x-shovelled", Some(&marks));
        }
        if self.timestamp {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            let now = AMQPValue::LongLongInt(i64::try_from(now).unwrap_or_default());
            properties = with_header(&properties, "x-shovelled-timestamp", Some(&now));
        }
        properties
    }
}

impl Rules for ShovelRules<'_> {
    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        let message = &delivery.message;
        if delivery.redelivered {
            self.count.redelivered(message);
        }
        let name = |text: &str| ShortStr::try_from(text).unwrap_or_default();
        let own_key = || message.routing_key.clone();
        let (exchange, routing_key) = match &self.definition.destination {
            Destination::Queue(queue) => (ShortStr::default(), name(queue)),
            Destination::Exchange(exchange, key) => {
                (name(exchange), key.as_deref().map_or_else(own_key, name))
            }
            Destination::Same(key) => (message.exchange.clone(), key.as_deref().map_or_else(own_key, name)),
        };
        let properties = self.properties_of(message);
        Some(Message { exchange, routing_key, properties, body: message.body.clone() })
    }

    /// An exchange drops what no binding matches, as it does for any other publisher.
    fn needs_queue(&self) -> bool {
        matches!(self.definition.destination, Destination::Queue(_))
    }

    async fn repair_destination(&mut self, destination: &mut End) -> Result<bool, ClientError> {
        ends::restore_queue(self.definition, &mut destination.connection).await
    }

    async fn check_source(
        &mut self,
        source: &mut End,
        is_quiet: bool,
    ) -> Result<Option<String>, ClientError> {
        let connection = &mut source.connection;
        if let Source::Exchange(exchange, key) = &self.definition.source {
            return ends::rebind(connection, &self.queue, exchange, key).await;
        }
        let is_passed_over = is_quiet && ends::has_backlog_for_others(connection, &self.queue).await?;
        // A single check could see messages that have only just arrived.
        let is_stalled = std::mem::replace(&mut self.was_passed_over, is_passed_over) && is_passed_over;
        Ok(is_stalled.then(|| format!("queue '{}' delivers its messages to another consumer", self.queue)))
    }

    fn wanted(&self) -> Option<u64> {
        self.count.left()
    }

    fn stored(&mut self, message: &Message) {
        self.count.stored(message);
    }

    fn tends(&self) -> bool {
        self.is_queue_length || self.until.is_some()
    }

    async fn tend(&mut self, source: &mut End, is_idle: bool) -> Result<Goes, ClientError> {
        if self.until.is_some_and(|until| until <= Instant::now()) {
            return Ok(Goes::ToItsEnd);
        }
        if !self.is_queue_length {
            return Ok(Goes::On);
        }
        // Other consumers may have taken messages that were counted at the start.
        let since = *self.idle_since.get_or_insert_with(Instant::now);
        if !is_idle || since.elapsed() < IDLE {
            self.idle_since = self.idle_since.filter(|_| is_idle);
            return Ok(Goes::On);
        }
        self.idle_since = None;
        let queue = source.connection.declare_passive(source.channel, &self.queue).await?;
        Ok(if queue.messages == 0 { Goes::ToItsEnd } else { Goes::On })
    }
}

/// The properties that the definition sets, under RabbitMQ's names. Their types are already validated.
fn properties(object: &Map<String, Value>) -> Vec<(Property, OwnedValue)> {
    let property = |key: &str| match key {
        "content_type" => Some(Property::ContentType),
        "content_encoding" => Some(Property::ContentEncoding),
        "delivery_mode" => Some(Property::DeliveryMode),
        "priority" => Some(Property::Priority),
        "correlation_id" => Some(Property::CorrelationId),
        "reply_to" => Some(Property::ReplyTo),
        "expiration" => Some(Property::Expiration),
        "message_id" => Some(Property::MessageId),
        "timestamp" => Some(Property::Timestamp),
        "type" => Some(Property::Type),
        "user_id" => Some(Property::UserId),
        "app_id" => Some(Property::AppId),
        "cluster_id" => Some(Property::ClusterId),
        _ => None,
    };
    let own = |property: Property, value: &Value| match (property, value) {
        (Property::DeliveryMode | Property::Priority, value) => {
            value.as_u64().and_then(|octet| u8::try_from(octet).ok()).map(OwnedValue::Octet)
        }
        (Property::Timestamp, value) => value.as_u64().map(OwnedValue::Time),
        (_, value) => ShortStr::try_from(value.as_str()?).ok().map(OwnedValue::Text),
    };
    let set = object.iter().filter_map(|(key, value)| {
        let property = property(key)?;
        Some((property, own(property, value)?))
    });
    set.collect()
}

/// The entry that a shovel puts into `x-shovelled`.
pub(super) fn mark(
    cluster: &str,
    (vhost, name): (&str, &str),
    (source_uri, destination_uri): (&str, &str),
    definition: &Definition,
) -> FieldTable {
    let mut mark = FieldTable::default();
    let mut put = |key: &str, value: &str| {
        mark.insert(key.into(), value.into_long());
    };
    put("shovelled-by", cluster);
    put("shovel-type", "dynamic");
    put("shovel-name", name);
    put("shovel-vhost", vhost);
    put("src-uri", source_uri);
    put("dest-uri", destination_uri);
    match &definition.source {
        Source::Queue(queue) => put("src-queue", queue),
        Source::Exchange(exchange, key) => {
            put("src-exchange", exchange);
            put("src-exchange-key", key);
        }
    }
    match &definition.destination {
        Destination::Queue(queue) => put("dest-queue", queue),
        Destination::Exchange(exchange, key) => {
            put("dest-exchange", exchange);
            if let Some(key) = key {
                put("dest-exchange-key", key);
            }
        }
        Destination::Same(Some(key)) => put("dest-exchange-key", key),
        Destination::Same(None) => {}
    }
    mark
}
