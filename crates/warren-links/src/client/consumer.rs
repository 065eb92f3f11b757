//! Starts, replaces and cancels consumers.

use std::time::Duration;

use warren_amqp::client::calls;
use warren_amqp::methods::{AMQPClass, basic};
use warren_types::table::{FieldTable, ShortString};

use super::calls::short_string;
use super::{ClientError, Connection, Response, protocol_error};

/// The tags of a replaced consumer: the first if it has none of its own, and the second while its own is in use.
const REPLACEMENT_TAGS: [&str; 2] = ["warren-link-a", "warren-link-b"];
/// How long a requeue waits for the consumer's cancellation, whose response follows all deliveries in flight.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);

/// Options for `basic.consume`.
#[derive(Clone, Debug, Default)]
pub struct Consume {
    /// The consumer tag. The server generates one if it is empty.
    pub tag: String,
    /// Whether a message counts as acknowledged when it is sent.
    pub no_ack: bool,
    /// Arguments, such as `x-priority`.
    pub arguments: FieldTable,
}

/// A running consumer.
#[derive(Debug)]
pub(super) struct Consumer {
    tag: ShortString,
    /// The request that started it.
    request: basic::Consume,
}

impl Connection {
    /// Sets the prefetch count for consumers that start later. A count of 0 means no limit.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn prefetch(&mut self, channel: u16, count: u16) -> Result<(), ClientError> {
        self.call(channel, calls::qos(count)).await.map(drop)
    }

    /// Starts a consumer and returns its tag. Its messages arrive as [`Event::Delivered`](super::Event::Delivered).
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn consume(
        &mut self,
        channel: u16,
        queue: &str,
        consume: Consume,
    ) -> Result<String, ClientError> {
        let Consume { tag, no_ack, arguments } = consume;
        let request = basic::Consume {
            queue: short_string(queue)?,
            consumer_tag: short_string(&tag)?,
            no_local: false,
            no_ack,
            exclusive: false,
            nowait: false,
            arguments,
        };
        let method = AMQPClass::Basic(basic::AMQPMethod::Consume(request.clone()));
        if let Response::Method(response) = self.call(channel, method).await?
            && let AMQPClass::Basic(basic::AMQPMethod::ConsumeOk(ok)) = *response
        {
            let tag = ok.consumer_tag.to_string();
            self.channels
                .entry(channel)
                .or_default()
                .consumers
                .push(Consumer { tag: ok.consumer_tag, request });
            return Ok(tag);
        }
        Err(protocol_error("unexpected response to basic.consume"))
    }

    /// Sets the prefetch count, and replaces the channel's consumer, because a running one keeps its count. The new
    /// consumer starts first, so an auto-delete queue remains.
    ///
    /// This does not wait for the responses, which would buffer every delivery that precedes them.
    pub(crate) fn replace_consumer(&mut self, channel: u16, prefetch: u16) {
        let Some(open) = self.channels.get_mut(&channel) else { return };
        let mut methods = vec![calls::qos(prefetch)];
        if let Some(Consumer { tag, request }) = open.consumers.first_mut() {
            let [first, second] = REPLACEMENT_TAGS;
            let mut candidates = [request.consumer_tag.as_str(), first, second].into_iter();
            let free = candidates.find(|other| !other.is_empty() && *other != tag.as_str());
            let consumer_tag = ShortString::from(free.unwrap_or(second));
            let old = std::mem::replace(tag, consumer_tag.clone());
            methods.extend([
                AMQPClass::Basic(basic::AMQPMethod::Consume(basic::Consume {
                    consumer_tag,
                    ..request.clone()
                })),
                AMQPClass::Basic(basic::AMQPMethod::Cancel(basic::Cancel {
                    consumer_tag: old,
                    nowait: false,
                })),
            ]);
        }
        // The ID of each response follows that of its request.
        let response_id = |method: &AMQPClass| (method.get_amqp_class_id(), method.get_amqp_method_id() + 1);
        open.unawaited.extend(methods.iter().map(response_id));
        methods.into_iter().for_each(|method| self.send(channel, method));
    }

    /// Whether the broker has yet to confirm [`Self::replace_consumer`].
    pub(crate) fn is_replacing_consumer(&self, channel: u16) -> bool {
        self.channels.get(&channel).is_some_and(|open| !open.unawaited.is_empty())
    }

    /// Whether the queue of the channel's consumer has ready messages.
    pub(crate) async fn has_backlog(&mut self, channel: u16) -> Result<bool, ClientError> {
        let consumer = self.channels.get(&channel).and_then(|open| open.consumers.first());
        let Some(queue) = consumer.map(|consumer| consumer.request.queue.to_string()) else {
            return Ok(false);
        };
        Ok(self.declare_passive(channel, &queue).await?.messages > 0)
    }

    /// Cancels a consumer. Deliveries that were sent before the response still arrive.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn cancel(&mut self, channel: u16, tag: &str) -> Result<(), ClientError> {
        let method = basic::Cancel { consumer_tag: short_string(tag)?, nowait: false };
        self.remove_consumer(channel, tag);
        self.call(channel, AMQPClass::Basic(basic::AMQPMethod::Cancel(method))).await.map(drop)
    }

    /// Cancels the channel's consumers.
    pub(crate) async fn cancel_all(&mut self, channel: u16) -> Result<(), ClientError> {
        while let Some(consumer) = self.channels.get_mut(&channel).and_then(|open| open.consumers.pop()) {
            self.cancel(channel, consumer.tag.as_str()).await?;
        }
        Ok(())
    }

    pub(super) fn remove_consumer(&mut self, channel: u16, tag: &str) {
        if let Some(channel) = self.channels.get_mut(&channel) {
            channel.consumers.retain(|other| other.tag.as_str() != tag);
        }
    }

    /// Cancels the channel's consumers, and requeues all of its unacknowledged deliveries. The nack is
    /// buffered, and the connection must be closed next.
    pub(crate) async fn cancel_and_requeue(&mut self, channel: u16) -> Result<(), ClientError> {
        // A slow broker still handles the nack after the cancellation.
        tokio::time::timeout(CANCEL_TIMEOUT, self.cancel_all(channel)).await.unwrap_or(Ok(()))?;
        if self.channels.contains_key(&channel) {
            self.requeue(channel, 0, true);
        }
        Ok(())
    }

    /// Requeues the deliveries of all channels, and closes the connection. Closing alone counts as a failed delivery.
    pub(crate) async fn requeue_and_close(mut self) {
        for channel in self.channels.keys().copied().collect::<Vec<_>>() {
            if self.cancel_and_requeue(channel).await.is_err() {
                break;
            }
        }
        self.close().await;
    }
}
