//! The operations that the pump needs from either end of a link, whichever protocol it speaks.

use std::ops::RangeInclusive;
use std::time::Duration;

use warren_types::Message;

use crate::client::{ClientError, Connection, Event};

/// The cause of a refusal by an AMQP 0-9-1 broker, whose `basic.nack` has no reason.
const NACKED: &str = "the broker rejects messages; a queue is full or unavailable";

/// How long a source may take to accept the return of its deliveries.
const REQUEUE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns all unacknowledged deliveries before a link disconnects from its source. Closing the connection would count
/// as a failed delivery, and a quorum queue drops a message after 20 of those.
pub(crate) async fn requeue_all(source: &mut impl LinkEnd) {
    // If this fails, closing the connection requeues them.
    drop(tokio::time::timeout(REQUEUE_TIMEOUT, source.requeue()).await);
}

/// A connected source or destination.
pub(crate) trait LinkEnd: Send {
    /// Returns an event that has already arrived.
    fn take(&mut self) -> Result<Option<Event>, ClientError>;

    /// Sends pending output, and reads if `reads` is true. Returns after any progress. It is cancel safe.
    fn wait(&mut self, reads: bool) -> impl Future<Output = Result<(), ClientError>> + Send;

    /// The number of unsent bytes.
    fn backlog(&self) -> usize;

    /// Publishes a message, and returns the number that its confirm will have.
    fn publish(&mut self, message: &Message) -> u64;

    /// Acknowledges a delivery, or all deliveries up to `tag` if `multiple` is true.
    fn ack(&mut self, tag: u64, multiple: bool);

    /// Stops consuming, and returns the unacknowledged deliveries to the broker before the connection closes.
    fn requeue(&mut self) -> impl Future<Output = Result<(), ClientError>> + Send;

    /// Changes the consumer's prefetch count. Its unacknowledged deliveries stay valid.
    fn set_prefetch(&mut self, count: u16);

    /// Whether deliveries may still arrive under the previous prefetch count.
    fn is_resizing(&self) -> bool {
        false
    }

    /// Whether messages may be waiting for the consumer's prefetch.
    fn has_backlog(&mut self) -> impl Future<Output = Result<bool, ClientError>> + Send {
        std::future::ready(Ok(true))
    }

    /// Requeues these deliveries. All earlier ones must have been acknowledged.
    fn release(&mut self, tags: RangeInclusive<u64>);

    /// Makes [`Self::close`] delete the source's durable subscription, if it has one and that is empty.
    fn end_subscription(&mut self) {}

    /// Closes the connection gracefully.
    fn close(self) -> impl Future<Output = ()> + Send;

    /// The cause of the last [`Event::Refused`].
    fn refusal(&self) -> &str {
        NACKED
    }

    /// Describes a message that this end cannot move until an operator intervenes.
    fn stuck_message(&self) -> Option<String> {
        None
    }
}

/// An AMQP 0-9-1 end: a connection and its channel for messages.
#[derive(Debug)]
pub(crate) struct End {
    pub(crate) connection: Connection,
    pub(crate) channel: u16,
}

impl LinkEnd for End {
    fn take(&mut self) -> Result<Option<Event>, ClientError> {
        self.connection.take()
    }

    async fn wait(&mut self, reads: bool) -> Result<(), ClientError> {
        self.connection.wait(reads).await
    }

    fn backlog(&self) -> usize {
        self.connection.backlog()
    }

    fn publish(&mut self, message: &Message) -> u64 {
        self.connection.publish(self.channel, message)
    }

    fn ack(&mut self, tag: u64, multiple: bool) {
        self.connection.ack(self.channel, tag, multiple);
    }

    async fn requeue(&mut self) -> Result<(), ClientError> {
        self.connection.cancel_and_requeue(self.channel).await
    }

    fn set_prefetch(&mut self, count: u16) {
        self.connection.replace_consumer(self.channel, count);
    }

    fn is_resizing(&self) -> bool {
        self.connection.is_replacing_consumer(self.channel)
    }

    async fn has_backlog(&mut self) -> Result<bool, ClientError> {
        self.connection.has_backlog(self.channel).await
    }

    fn release(&mut self, tags: RangeInclusive<u64>) {
        self.connection.requeue(self.channel, *tags.end(), true);
    }

    async fn close(self) {
        self.connection.close().await;
    }
}
