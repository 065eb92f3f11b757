//! Reads a queue with both AMQP 1.0 and AMQP 0-9-1, so that every message arrives as it was published.
//!
//! Each protocol loses parts of the other's messages, and a delivery does not name the publisher's protocol. The link
//! therefore receives a batch with AMQP 1.0, and keeps the messages that only AMQP 1.0 can have produced. It releases the
//! others, and gets them again with AMQP 0-9-1. A message is always acknowledged on the connection that delivered it
//! last, so one that another consumer takes in between is neither lost nor duplicated.

mod batch;
mod reread;
mod view;

use std::ops::RangeInclusive;
use std::time::Duration;

use warren_amqp10::Value;
use warren_amqp10::client::{Event, LinkOptions, ReceiverOptions};
use warren_message::amqp10::uri::queue_address;
use warren_types::{BODY_MAX_BYTES, QueueSettings, RetryScope};

use self::batch::Batch;
pub(super) use self::view::{convert_if_lossless, entries};
use super::demand::CONSUMER_PRIORITY;
use super::transfer::Tag;
use crate::amqp10;
use crate::client::{ClientError, Connection, Delivery, REQUEST_TIMEOUT};
use crate::cluster::{Cluster, Identity};
use crate::pump::PREFETCH_BYTES;
use crate::uri::AmqpUri;

/// The delays before each attempt to get the released messages.
const GET_DELAYS: [Duration; 3] = [Duration::ZERO, Duration::from_millis(20), Duration::from_millis(100)];
/// The size up to which a batch grows to include all of a quorum queue's requeued messages.
const BATCH_MAX_BYTES: usize = 128 << 20;
/// Maximum number of messages that are requested before their size is known.
const CREDIT_MAX: usize = 256;

/// Whether AMQP 1.0 messages move unchanged from a queue of a broker that reports this RabbitMQ version. That needs a
/// queue in which a released message keeps its place, and can be fetched again at once.
#[must_use]
pub(crate) fn preserves_amqp10(
    version: &str,
    queue: &str,
    auto_delete: bool,
    settings: &QueueSettings,
) -> bool {
    requeues_in_place(version, settings)
        && !auto_delete
        && !settings.single_active_consumer
        && settings.message_ttl_ms.is_none_or(|ttl_ms| ttl_ms >= view::TTL_MIN_MS)
        && settings.max_length != Some(0)
        && settings.delivery_rate.is_none()
        && settings.grouping.is_none()
        // These messages are only ever delivered with MQTT.
        && !queue.starts_with("mqtt-subscription-")
}

/// Whether a requeued message keeps its place in the old queue, and does not count as a failed delivery.
pub(super) fn requeues_in_place(version: &str, settings: &QueueSettings) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().unwrap_or_default());
    let version = (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default());
    // Before 4.3, a requeue counts towards a quorum queue's delivery limit.
    version >= (4, if settings.is_quorum { 3 } else { 0 })
        && settings.delayed_retry.is_none_or(|retry| retry.scope == RetryScope::Failed)
}

/// The AMQP 1.0 consumer of a link.
pub(super) struct DualReader<'a> {
    cluster: &'a Cluster,
    uri: AmqpUri,
    identity: Identity,
    queue: &'a str,
    /// Whether a released message goes behind those that were requeued before, as in RabbitMQ's quorum queues.
    requeues_in_turn: bool,
    connection: Option<Box<amqp10::Connection>>,
    /// The messages that have arrived, and that no fetch has returned.
    batch: Batch,
    /// Whether the broker has credit for a message, which may be in transit.
    has_credit: bool,
    /// How many more messages are read one at a time, to find one that the broker cannot convert.
    suspects: usize,
    /// Whether the broker has failed to convert the next message to AMQP 1.0.
    is_next_unconvertible: bool,
    /// Whether the link leaves the messages to the queue's other consumers, until they have gone.
    pub(super) is_yielding: bool,
    /// Whether the queue had other consumers when the last messages arrived.
    pub(super) is_shared: bool,
}

impl<'a> DualReader<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        uri: &str,
        identity: Identity,
        queue: &'a str,
        requeues_in_turn: bool,
    ) -> Result<Self, ClientError> {
        let mut uri = AmqpUri::parse_amqp10(uri).map_err(|error| ClientError::Protocol(error.to_string()))?;
        uri.vhost = Some(identity.vhost.clone());
        Ok(Self {
            cluster,
            uri,
            identity,
            queue,
            requeues_in_turn,
            connection: None,
            batch: Batch::default(),
            has_credit: false,
            suspects: 0,
            is_next_unconvertible: false,
            is_yielding: false,
            is_shared: false,
        })
    }

    pub(super) fn is_attached(&self) -> bool {
        self.connection.is_some()
    }

    /// Whether a message may be missing from both the old broker's count and the results of [`Self::fetch`].
    pub(super) fn may_hold_message(&self) -> bool {
        self.has_credit
    }

    /// The number of messages that the broker has delivered, and that [`Self::fetch`] has not returned yet.
    pub(super) fn held(&self) -> u32 {
        self.batch.len().try_into().unwrap_or(u32::MAX)
    }

    /// Whether a message is waiting for [`Self::fetch`].
    pub(super) fn has_message(&self) -> bool {
        self.batch.len() > 0 || self.is_next_unconvertible
    }

    /// Asks the broker to send the next message as soon as there is one. No delivery may be unacknowledged.
    pub(super) async fn watch(&mut self) -> Result<(), ClientError> {
        if !self.has_credit && !self.has_message() {
            self.attach().await?.client.grant(1, false);
            self.has_credit = true;
        }
        Ok(())
    }

    /// Sends pending output, and returns after any progress. This method is cancel safe.
    pub(super) async fn wait(&mut self) -> Result<(), ClientError> {
        let Some(connection) = &mut self.connection else { return std::future::pending().await };
        connection.drive_io(true).await?;
        loop {
            match connection.take() {
                Ok(Some(Event::Delivery { tag, payload })) => self.batch.push(tag, &payload),
                Ok(Some(_)) => {}
                Ok(None) => return Ok(()),
                Err(error) if self.has_credit => return self.recover(error, 1),
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes about `count` messages, in their order. No delivery may be unacknowledged.
    pub(super) async fn fetch(
        &mut self,
        old: &mut Connection,
        channel: u16,
        count: usize,
        has_byte_limit: bool,
    ) -> Result<Vec<(Tag, Delivery)>, ClientError> {
        if std::mem::take(&mut self.is_next_unconvertible) {
            // The broker requeues the message when it notices that the session has failed.
            tokio::time::sleep(GET_DELAYS.iter().sum()).await;
            let deliveries = old.get_many(channel, self.queue, 1).await?.into_iter();
            return Ok(deliveries.map(|delivery| (Tag::Amqp091(delivery.tag), delivery)).collect());
        }
        let count = if self.suspects > 0 { 1 } else { count.max(1) };
        let has_leftovers = self.held() > 0 && !self.has_credit;
        if !has_leftovers && let Err(error) = self.receive(count).await {
            return self.recover(error, count.min(CREDIT_MAX)).map(|()| Vec::new());
        }
        let mut batch =
            if self.requeues_in_turn { self.batch.take_oldest() } else { std::mem::take(&mut self.batch) };
        // A quorum queue counts the previous batch's consumer until its acks are applied, which precedes these deliveries.
        if !has_leftovers && batch.len() > 0 {
            let info = old.declare_passive(channel, self.queue).await?;
            self.is_shared = info.consumers > 1 || !info.is_reliable();
        }
        batch.is_shared = self.is_shared;
        self.release(&batch).await?;
        self.suspects = self.suspects.saturating_sub(batch.len());
        // Warren's own conversions give the same result here.
        let keeps_size = (has_byte_limit || self.is_shared) && !old.is_warren;
        // Other messages stay unacknowledged until the end, so that each attempt reads further.
        let mut others = Vec::new();
        for delay in GET_DELAYS {
            let missing = batch.missing().count();
            if missing > 0 {
                if !delay.is_zero() {
                    tokio::time::sleep(delay).await;
                }
                others.extend(
                    batch.pair(reread::receive(old, channel, self.queue, missing).await?, keeps_size),
                );
            }
        }
        if batch.is_unverifiable() {
            old.requeue(channel, 0, true);
            self.detach().await;
            self.is_yielding = true;
            return Ok(Vec::new());
        }
        batch.unpair_ambiguous().into_iter().chain(others).for_each(|tag| old.requeue(channel, tag, false));
        Ok(batch.into_deliveries())
    }

    pub(super) fn accept(&mut self, tags: RangeInclusive<u64>) {
        if let Some(connection) = &mut self.connection {
            connection.client.accept(tags);
        }
    }

    /// Closes the connection, which releases its unacknowledged deliveries.
    pub(super) async fn detach(&mut self) {
        (self.batch, self.has_credit) = Default::default();
        if let Some(connection) = self.connection.take() {
            connection.close().await;
        }
    }

    /// Attaches a consumer without credit, unless there is one.
    pub(super) async fn attach(&mut self) -> Result<&mut amqp10::Connection, ClientError> {
        if let Some(connection) = self.connection.take() {
            return Ok(self.connection.insert(connection));
        }
        let connecting = self.cluster.connect_amqp10(std::slice::from_ref(&self.uri), &self.identity);
        let (mut connection, _) = Box::pin(connecting).await?;
        let link = LinkOptions {
            name: self.identity.name.clone(),
            address: queue_address(self.queue),
            properties: Value::Map(vec![(Value::symbol("rabbitmq:priority"), Value::Int(CONSUMER_PRIORITY))]),
            ..LinkOptions::default()
        };
        connection
            .attach(
                link,
                Some(ReceiverOptions { prefetch: 0, max_message_size: BODY_MAX_BYTES, filter: None }),
            )
            .await?;
        Ok(self.connection.insert(Box::new(connection)))
    }

    async fn receive(&mut self, count: usize) -> Result<(), ClientError> {
        loop {
            let (before, credit) = (self.batch.len(), count.min(CREDIT_MAX));
            self.attach().await?.client.grant(credit.try_into().unwrap_or(u32::MAX), true);
            self.receive_until_stopped().await?;
            let (len, bytes) = (self.batch.len(), self.batch.bytes());
            let has_capacity = len + credit <= count && bytes < PREFETCH_BYTES;
            let may_have_more_requeued =
                self.requeues_in_turn && self.batch.ends_with_requeued() && bytes <= BATCH_MAX_BYTES;
            if len - before != credit || self.suspects > 0 || !(has_capacity || may_have_more_requeued) {
                break;
            }
        }
        self.has_credit = false;
        Ok(())
    }

    async fn release(&mut self, batch: &Batch) -> Result<(), ClientError> {
        if let Some(connection) = self.connection.as_mut().filter(|_| batch.missing().next().is_some()) {
            connection.client.release(batch.missing());
            // The response shows that the broker has processed the release.
            connection.client.stop_receiving();
            self.receive_until_stopped().await?;
        }
        Ok(())
    }

    async fn receive_until_stopped(&mut self) -> Result<(), ClientError> {
        while let Some(connection) = &mut self.connection
            && let Event::Delivery { tag, payload } = connection.wait_for(REQUEST_TIMEOUT, Some).await?
        {
            self.batch.push(tag, &payload);
        }
        Ok(())
    }

    /// Handles a failure while the broker had `credit`. RabbitMQ ends the session if it cannot convert a message, such as
    /// one with a decimal header. That message must not block the others.
    fn recover(&mut self, error: ClientError, credit: usize) -> Result<(), ClientError> {
        if !matches!(&error, ClientError::Protocol(text) if text.contains("amqp:internal-error")) {
            return Err(error);
        }
        self.is_next_unconvertible = credit == 1 && self.batch.len() == 0;
        self.suspects = self.suspects.max(credit + self.batch.len());
        (self.connection, self.batch, self.has_credit) = Default::default();
        Ok(())
    }
}
