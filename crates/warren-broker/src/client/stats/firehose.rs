//! RabbitMQ's firehose tracer. In a traced virtual host, every published or delivered message is copied to
//! the exchange `amq.rabbitmq.trace`, with details of the event in its headers. The copies are not confirmed.

use bytes::Bytes;
use warren_catalogue::Catalogue;
use warren_message::{Properties, PropertiesBuilder, to_table};
use warren_types::table::{FieldArray, ShortString};
use warren_types::{
    AMQPValue, ChannelNumber, ConnectionId, FieldTable, Message, PublishToken, QueueHost, SessionPublish,
    ShortStr,
};

use crate::client::publishing::publisher::HostBatch;
use crate::publishing::routing::route_message;

/// The exchange that receives trace messages. It exists in every virtual host, and messages published to it
/// are not traced.
const EXCHANGE: &str = "amq.rabbitmq.trace";

/// The publisher or consumer of a traced message.
#[derive(Clone, Copy)]
pub(crate) struct TraceContext<'a> {
    /// The connection's ID and name.
    pub(crate) connection: (ConnectionId, &'a str),
    pub(crate) channel: ChannelNumber,
    pub(crate) user: &'a str,
    pub(crate) vhost: &'a str,
    /// The name of this node.
    pub(crate) node: &'a str,
}

/// The event that is traced.
pub(crate) enum TraceEvent<'a> {
    /// The message was published and routed to these queues.
    Published { queues: &'a [String] },
    /// The message was delivered from a queue.
    Delivered { queue: &'a str, redelivered: bool },
}

impl TraceContext<'_> {
    /// Builds the trace message for an event, and adds it to the batches of the queues that it is routed to.
    pub(crate) fn copy(
        &self,
        catalogue: &Catalogue,
        message: &Message,
        seen: &TraceEvent<'_>,
        hosts: &mut Vec<HostBatch>,
    ) {
        if message.exchange.bytes() == EXCHANGE.as_bytes() {
            return;
        }
        let Some(copy) = self.build_trace_message(message, seen) else { return };
        let token =
            PublishToken { connection: self.connection.0, channel: ChannelNumber(0), opening: 0, number: 0 };
        for (host, queue) in route_trace_message(catalogue, self.vhost, &copy) {
            let publish =
                SessionPublish { queues: vec![queue], message: copy.clone(), ..SessionPublish::default() };
            match hosts.iter_mut().find(|(known, _)| *known == host) {
                Some((_, batch)) => batch.push((token, publish)),
                None => hosts.push((host, vec![(token, publish)])),
            }
        }
    }

    /// Builds the trace message. Returns `None` if its routing key would be too long.
    fn build_trace_message(&self, message: &Message, seen: &TraceEvent<'_>) -> Option<Message> {
        let properties = Properties::new(&message.properties);
        let mut headers = FieldTable::default();
        let mut put = |key: &str, value| {
            headers.insert(ShortString::from(key), value);
        };
        let more = properties.extra_routing_keys().unwrap_or_default();
        let more = more.iter().map(|key| text(&String::from_utf8_lossy(key)));
        let keys: Vec<AMQPValue> =
            std::iter::once(text(&message.routing_key.to_string_lossy())).chain(more).collect();
        put("exchange_name", text(&message.exchange.to_string_lossy()));
        put("routing_keys", AMQPValue::FieldArray(FieldArray::from(keys)));
        put("properties", AMQPValue::FieldTable(as_table(&message.properties)));
        put("node", text(self.node));
        put("vhost", text(self.vhost));
        put("connection", text(self.connection.1));
        put("channel", AMQPValue::LongInt(self.channel.0.into()));
        put("user", text(self.user));
        let key = match seen {
            TraceEvent::Published { queues } => {
                let queues: Vec<AMQPValue> = queues.iter().map(|queue| text(queue)).collect();
                put("routed_queues", AMQPValue::FieldArray(FieldArray::from(queues)));
                format!("publish.{}", message.exchange)
            }
            TraceEvent::Delivered { queue, redelivered } => {
                put("redelivered", AMQPValue::LongInt((*redelivered).into()));
                format!("deliver.{queue}")
            }
        };
        let mut converted = message.clone();
        warren_message::amqp10::to_amqp_091(&mut converted);
        Some(Message {
            exchange: ShortStr::try_from(EXCHANGE).ok()?,
            routing_key: ShortStr::try_from(key.as_str()).ok()?,
            properties: PropertiesBuilder { headers: Some(headers), ..PropertiesBuilder::default() }.build(),
            ..converted
        })
    }
}

fn route_trace_message(
    catalogue: &Catalogue,
    vhost: &str,
    copy: &Message,
) -> Vec<(QueueHost, warren_types::QueueId)> {
    let routed = route_message(catalogue, vhost, EXCHANGE, &[copy.routing_key.as_str()], copy, None);
    // The virtual host may have been deleted.
    routed.map(|set| set.iter().collect()).unwrap_or_default()
}

fn text(value: &str) -> AMQPValue {
    AMQPValue::LongString(value.as_bytes().into())
}

/// Converts a message's properties to a table keyed by property name. Numbers have the same types as in
/// RabbitMQ's firehose, except for the timestamp, which RabbitMQ limits to 32 bits.
fn as_table(properties: &Bytes) -> FieldTable {
    let mut table = FieldTable::default();
    for (key, value) in to_table(properties).inner() {
        let value = match value {
            AMQPValue::ShortShortUInt(number) => AMQPValue::LongInt((*number).into()),
            AMQPValue::Timestamp(seconds) => {
                AMQPValue::LongLongInt(i64::try_from(*seconds).unwrap_or(i64::MAX))
            }
            other => other.clone(),
        };
        table.insert(key.clone(), value);
    }
    table
}
