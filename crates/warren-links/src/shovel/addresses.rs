//! Sets up the ends of a shovel that speak AMQP 1.0.

use warren_amqp10::address::Address;
use warren_amqp10::client::{LinkOptions, ReceiverOptions};
use warren_amqp10::{Described, Descriptor, Value};
use warren_message::amqp10::from_field;
use warren_types::BODY_MAX_BYTES;
use warren_types::table::{FieldTable, integer};

use super::definition::Definition;
use crate::amqp10::Amqp10End;
use crate::client::ClientError;
use crate::cluster::{Cluster, Identity};
use crate::pump::AckMode;
use crate::uri::AmqpUri;

/// The consumer argument that becomes a link property. All others become filters.
const PRIORITY: &str = "x-priority";

/// A link to attach.
pub(super) struct Attachment<'a> {
    uris: &'a [AmqpUri],
    link: LinkOptions,
    receiver: Option<ReceiverOptions>,
    is_predeclared: bool,
}

impl<'a> Attachment<'a> {
    pub(super) fn source(
        definition: &'a Definition,
        name: &str,
        address: &str,
        prefetch: u16,
        arguments: &FieldTable,
        is_stream: bool,
    ) -> Self {
        let arguments = arguments.inner();
        let priority = arguments.get(PRIORITY).and_then(integer).and_then(|number| number.try_into().ok());
        let filters = arguments.iter().filter(|(key, _)| key.as_str() != PRIORITY);
        let filters: Vec<_> = filters.map(|(key, value)| filter(key.as_str(), from_field(value))).collect();
        let given_name = Some(definition.consumer_tag.clone()).filter(|name| !name.is_empty());
        let link = LinkOptions {
            name: given_name.unwrap_or_else(|| format!("{name}-receiver")),
            address: address.to_owned(),
            local_address: None,
            is_settled: definition.ack_mode == AckMode::NoAck,
            properties: priority.map_or(Value::Null, |priority| {
                Value::Map(vec![(Value::symbol("rabbitmq:priority"), Value::Int(priority))])
            }),
        };
        let receiver = Some(ReceiverOptions {
            // Link credit cannot be unlimited.
            prefetch: if prefetch == 0 { u16::MAX } else { prefetch },
            max_message_size: BODY_MAX_BYTES,
            filter: Some(filters).filter(|filters| !filters.is_empty()),
        });
        // A missing stream would be declared as a queue.
        let is_predeclared = definition.source_predeclared || is_stream;
        Self { uris: &definition.source_uris, link, receiver, is_predeclared }
    }

    /// Makes the source keep every message that is not acknowledged, whatever the shovel's `ack-mode`.
    pub(super) fn unsettled(mut self) -> Self {
        self.link.is_settled = false;
        self
    }

    pub(super) fn destination(definition: &'a Definition, name: &str, address: &str) -> Self {
        let link = LinkOptions {
            name: format!("{name}-sender"),
            address: address.to_owned(),
            is_settled: definition.ack_mode != AckMode::OnConfirm,
            ..LinkOptions::default()
        };
        let is_predeclared = definition.destination_predeclared;
        Self { uris: &definition.destination_uris, link, receiver: None, is_predeclared }
    }

    /// Connects and attaches the link. A queue is declared only if it is missing, so an existing one needs no
    /// configure permission.
    pub(super) async fn open(
        &self,
        cluster: &Cluster,
        identity: &Identity,
    ) -> Result<(Amqp10End, &'a AmqpUri), ClientError> {
        match self.attach(cluster, identity).await {
            Err(ClientError::AddressNotFound(_)) if self.is_queue() && !self.is_predeclared => {}
            attached => return attached,
        }
        let (mut connection, _) = cluster.connect_amqp10(self.uris, identity).await?;
        let declared = connection.declare_queue(&self.link.address).await;
        connection.close().await;
        declared?;
        self.attach(cluster, identity).await
    }

    async fn attach(
        &self,
        cluster: &Cluster,
        identity: &Identity,
    ) -> Result<(Amqp10End, &'a AmqpUri), ClientError> {
        let (mut connection, uri) = cluster.connect_amqp10(self.uris, identity).await?;
        if let Err(error) = connection.attach(self.link.clone(), self.receiver.clone()).await {
            connection.close().await;
            return Err(error);
        }
        Ok((Amqp10End::new(connection, self.is_queue()), uri))
    }

    fn is_queue(&self) -> bool {
        matches!(Address::parse(&self.link.address), Some(Address::Queue(_)))
    }
}

/// Converts a consumer argument to an entry of a filter set. An unknown key is the filter's descriptor.
fn filter(key: &str, value: Value) -> (Value, Value) {
    let (name, descriptor) = match key {
        "x-stream-offset" => (None, "rabbitmq:stream-offset-spec"),
        "x-stream-filter" => (None, "rabbitmq:stream-filter"),
        "x-stream-match-unfiltered" => (None, "rabbitmq:stream-match-unfiltered"),
        // RabbitMQ accepts an SQL filter only under this name.
        "amqp:sql-filter" => (Some("sql-filter"), key),
        _ => (None, key),
    };
    let described = Described { descriptor: Descriptor::Name(descriptor.to_owned()), value };
    (Value::symbol(name.unwrap_or(descriptor)), Value::Described(Box::new(described)))
}
