//! The forwarding rules of a shovel: how it rewrites messages, and when it has finished.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde_json::{Map, Value};
use tokio::time::{Duration, Instant};
use warren_message::amqp10;
use warren_message::{Properties, Property, PropertyValue, with_header, with_property};
use warren_types::table::{AMQPValue, FieldTable};
use warren_types::{Message, ShortStr};

use super::countdown::Countdown;
use super::cursor::Anchor;
use super::definition::{Definition, DeleteAfter, Destination, Source};
use super::exchange_queue::ExchangeQueue;
use super::parking::{Parking, Routing};
use super::protocol::{Protocol, ShovelEnd};
use super::{ends, probe};
use crate::client::{ClientError, Delivery};
use crate::headers::{prepend, sanitize_properties};
use crate::json::ToLongString as _;
use crate::pump::{Control, Returned, Rules, Unroutable};

/// How long a `queue-length` shovel is idle before it checks whether any messages are left.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// The rules of a running shovel.
pub(super) struct ShovelRules<'a> {
    definition: &'a Definition,
    is_queue_length: bool,
    queue: String,
    exchange_queue: Option<ExchangeQueue<'a>>,
    count: &'a mut Countdown,
    /// Set if the shovel parks the messages that its destination returns.
    parking: Option<(Arc<Parking>, &'a mut Routing)>,
    properties: Vec<(Property, OwnedValue)>,
    /// The entry for `x-shovelled`, if that header is enabled.
    shovelled_entry: Option<FieldTable>,
    timestamp: bool,
    idle_since: Option<Instant>,
    /// Whether the last check found messages in the source queue that the shovel did not get.
    was_starved: bool,
    /// Whether the shovel has finished only with its exclusive queue, and continues with the durable one.
    pub(super) has_switched: bool,
    /// Whether the offset of the next delivery decides the count.
    pub(super) aligns_count: bool,
}

enum OwnedValue {
    Text(ShortStr),
    Octet(u8),
    Time(u64),
}

impl<'a> ShovelRules<'a> {
    pub(super) fn new(
        definition: &'a Definition,
        count: &'a mut Countdown,
        (queue, exchange_queue): (String, Option<ExchangeQueue<'a>>),
        parking: Option<(Arc<Parking>, &'a mut Routing)>,
        shovelled_entry: FieldTable,
    ) -> Self {
        Self {
            definition,
            is_queue_length: definition.delete_after == DeleteAfter::QueueLength,
            queue,
            exchange_queue,
            count,
            parking,
            properties: properties(&definition.properties),
            shovelled_entry: definition.forward_headers.then_some(shovelled_entry),
            timestamp: definition.timestamp_header,
            idle_since: None,
            was_starved: false,
            has_switched: false,
            aligns_count: false,
        }
    }

    fn properties_of(&self, message: &Message) -> Bytes {
        let mut properties = sanitize_properties(&message.properties);
        for (property, value) in &self.properties {
            let value = match value {
                OwnedValue::Text(text) => PropertyValue::Text(text),
                OwnedValue::Octet(octet) => PropertyValue::Octet(*octet),
                OwnedValue::Time(seconds) => PropertyValue::Time(*seconds),
            };
            properties = with_property(&properties, *property, Some(value));
        }
        if let Some(shovelled_entry) = &self.shovelled_entry {
            let earlier = Properties::new(&properties).header("x-shovelled");
            let entries = prepend(AMQPValue::FieldTable(shovelled_entry.clone()), earlier);
            properties = with_header(&properties, "x-shovelled", Some(&entries));
        }
        if self.timestamp {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            let now = AMQPValue::LongLongInt(i64::try_from(now).unwrap_or_default());
            properties = with_header(&properties, "x-shovelled-timestamp", Some(&now));
        }
        properties
    }

    /// Returns the message for an AMQP 0-9-1 destination.
    fn republished(&self, message: &Message, exchange: Option<&str>, key: Option<&str>) -> Message {
        let name = |text: &str| ShortStr::try_from(text).unwrap_or_default();
        let mut republished = Message {
            exchange: exchange.map_or_else(|| message.exchange.clone(), name),
            routing_key: key.map_or_else(|| message.routing_key.clone(), name),
            properties: self.properties_of(message),
            body: message.body.clone(),
            format: message.format,
        };
        amqp10::to_amqp_091(&mut republished);
        republished
    }

    /// Returns the message for an AMQP 1.0 destination. Only its annotations change.
    fn annotated(&self, message: &Message) -> Message {
        use amqp10::Value;
        let mut added = Vec::new();
        if let Some(keys) = Properties::new(&message.properties).header("CC") {
            added.push((Value::symbol("x-original-cc"), amqp10::from_field(&keys)));
        }
        for key in ["shovelled-by", "shovel-type", "shovel-name"] {
            if let Some(value) = self.shovelled_entry.as_ref().and_then(|entry| entry.inner().get(key)) {
                added.push((Value::symbol(format!("x-opt-{key}")), amqp10::from_field(value)));
            }
        }
        if self.timestamp {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
            let now = Value::Long(now.try_into().unwrap_or_default());
            added.push((Value::symbol("x-opt-shovelled-timestamp"), now));
        }
        let mut annotated =
            Message { properties: sanitize_properties(&message.properties), ..message.clone() };
        if !added.is_empty() {
            amqp10::annotate(&mut annotated, &Value::Map(added).to_bytes());
        }
        annotated
    }
}

impl Rules<ShovelEnd> for ShovelRules<'_> {
    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        let message = &delivery.message;
        let forwarded = match &self.definition.destination {
            Destination::Queue(queue) => self.republished(message, Some(""), Some(queue)),
            Destination::Exchange(exchange, key) => self.republished(message, Some(exchange), key.as_deref()),
            Destination::OriginalExchange(key) => self.republished(message, None, key.as_deref()),
            Destination::Address(_) => self.annotated(message),
        };
        if std::mem::take(&mut self.aligns_count)
            && let Some(first) = Anchor::of(message)
        {
            self.count.align(first.offset);
        }
        if delivery.redelivered {
            self.count.redelivered(&forwarded);
        }
        Some(forwarded)
    }

    fn unroutable(&self) -> Unroutable {
        match (&self.definition.destination, &self.parking) {
            (Destination::Queue(_), _) => Unroutable::Retry,
            (_, Some(_)) => Unroutable::Park,
            (_, None) => Unroutable::Drop,
        }
    }

    fn park(&mut self, messages: Vec<Returned>) -> BoxFuture<'static, Result<(), String>> {
        let Some((parking, routing)) = &mut self.parking else {
            return Box::pin(std::future::ready(Err("this shovel does not park messages".to_owned())));
        };
        let now = Instant::now();
        let with_cause =
            |one: Returned| (routing.on_returned(&one.published.routing_key, now), one.delivered);
        Arc::clone(parking).park(messages.into_iter().map(with_cause).collect())
    }

    fn parked(&mut self, message: &Message) {
        self.count.moved(message);
    }

    async fn repair_destination(&mut self, destination: &mut ShovelEnd) -> Result<bool, ClientError> {
        let Protocol::Amqp091(destination) = &mut destination.protocol else { return Ok(false) };
        ends::restore_queue(self.definition, &mut destination.connection).await
    }

    async fn check_source(
        &mut self,
        source: &mut ShovelEnd,
        is_quiet: bool,
    ) -> Result<Option<String>, ClientError> {
        let info = match (&mut source.protocol, &self.exchange_queue) {
            (Protocol::Amqp091(end), Some(queue)) => return queue.rebind(&mut end.connection).await,
            (Protocol::Amqp091(end), _) if is_quiet => {
                probe::inspect(&mut end.connection, &self.queue).await?
            }
            _ => None,
        };
        if let Some(cursor) = source.cursor.as_mut().filter(|_| is_quiet) {
            cursor.on_silence()?;
        }
        // The shovel is waiting behind a single active consumer.
        let is_starved = info.is_some_and(|info| info.messages > 0 && info.consumers > 1);
        // Require two consecutive checks, since a single check could see messages that have only just
        // arrived.
        let is_stalled = std::mem::replace(&mut self.was_starved, is_starved) && is_starved;
        Ok(is_stalled.then(|| format!("queue '{}' delivers its messages to another consumer", self.queue)))
    }

    fn remaining(&self) -> Option<u64> {
        self.count.remaining()
    }

    fn is_source_temporary(&self) -> bool {
        self.exchange_queue.as_ref().is_some_and(ExchangeQueue::is_temporary)
    }

    fn stored(&mut self, message: &Message) {
        self.count.moved(message);
        if let Some((_, routing)) = &mut self.parking {
            routing.on_routed(&message.routing_key);
        }
    }

    fn needs_polling(&self) -> bool {
        self.is_queue_length
            || self.count.until().is_some()
            || self.exchange_queue.as_ref().is_some_and(ExchangeQueue::needs_polling)
    }

    async fn poll(&mut self, source: &mut ShovelEnd, is_idle: bool) -> Result<Control, ClientError> {
        if self.count.until().is_some_and(|until| until <= Instant::now()) {
            return Ok(Control::Finished);
        }
        if let (Protocol::Amqp091(end), Some(queue)) = (&mut source.protocol, &mut self.exchange_queue)
            && Box::pin(queue.poll(&mut end.connection, &self.queue, is_idle)).await?
        {
            self.has_switched = true;
            return Ok(Control::Finished);
        }
        let (Protocol::Amqp091(source), true) = (&mut source.protocol, self.is_queue_length) else {
            return Ok(Control::Continue);
        };
        // Other consumers may have taken messages that were counted at the start.
        let since = *self.idle_since.get_or_insert_with(Instant::now);
        if !is_idle || since.elapsed() < IDLE_TIMEOUT {
            self.idle_since = self.idle_since.filter(|_| is_idle);
            return Ok(Control::Continue);
        }
        self.idle_since = None;
        let queue = source.connection.declare_passive(source.channel, &self.queue).await?;
        Ok(if queue.is_reliable() && queue.messages == 0 { Control::Finished } else { Control::Continue })
    }
}

/// Parses the message properties that the definition sets, by their RabbitMQ names. Their types have already
/// been validated.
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
    let convert = |property: Property, value: &Value| match (property, value) {
        (Property::DeliveryMode | Property::Priority, value) => {
            value.as_u64().and_then(|octet| u8::try_from(octet).ok()).map(OwnedValue::Octet)
        }
        (Property::Timestamp, value) => value.as_u64().map(OwnedValue::Time),
        (_, value) => ShortStr::try_from(value.as_str()?).ok().map(OwnedValue::Text),
    };
    let set = object.iter().filter_map(|(key, value)| {
        let property = property(key)?;
        Some((property, convert(property, value)?))
    });
    set.collect()
}

/// The entry that a shovel adds to the `x-shovelled` header.
pub(super) fn shovelled_entry(
    cluster: &str,
    (vhost, name): (&str, &str),
    (source_uri, destination_uri): (&str, &str),
    definition: &Definition,
) -> FieldTable {
    let mut shovelled_entry = FieldTable::default();
    let mut put = |key: &str, value: &str| {
        shovelled_entry.insert(key.into(), value.to_long_string());
    };
    put("shovelled-by", cluster);
    put("shovel-type", "dynamic");
    put("shovel-name", name);
    put("shovel-vhost", vhost);
    put("src-uri", source_uri);
    put("dest-uri", destination_uri);
    match &definition.source {
        Source::Queue(queue) => put("src-queue", queue),
        Source::Address(address) => put("src-address", address),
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
        Destination::OriginalExchange(Some(key)) => put("dest-exchange-key", key),
        Destination::Address(address) => put("dest-address", address),
        Destination::OriginalExchange(None) => {}
    }
    shovelled_entry
}
