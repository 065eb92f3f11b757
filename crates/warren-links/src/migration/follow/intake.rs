//! Takes messages from the old broker, stores them in the local queue, and acknowledges them.

use warren_broker::Put;
use warren_broker::admin::AdminError;
use warren_types::{AMQPValue, FieldTable, Message, MessageFormat};

use super::{Follower, LinkError, PREFETCH};
use crate::client::{Consume, Event};
use crate::migration::demand::{CONSUMER_PRIORITY, Demand, FetchMode};
use crate::migration::old_queue;
use crate::migration::replies::{foreign_reply_queue, redirect_reply};
use crate::migration::transfer::{NotStored, Tag};

const CONSUMER_TAG: &str = "migration";
/// Maximum number of messages that are read with both protocols at a time. Batches cannot overlap, and each waits for
/// several commits on both brokers.
const BATCH_MAX: u16 = 2048;

impl Follower<'_> {
    /// Processes all events that have arrived from the old broker.
    pub(super) fn receive(&mut self) -> Result<(), LinkError> {
        while let Some(event) = self.old_broker.take()? {
            match event {
                Event::Delivered(delivery) => {
                    self.window.on_delivery(delivery.message.size());
                    self.transfer.receive(Tag::Amqp091(delivery.tag), delivery, self.has_priorities())
                }
                Event::Cancelled { .. } => self.is_consuming = false,
                Event::ChannelClosed { error, .. } => return Err(error.into()),
                Event::Confirmed { .. }
                | Event::Refused { .. }
                | Event::Returned { .. }
                | Event::Blocked(_)
                | Event::Unblocked => {}
            }
        }
        Ok(())
    }

    /// Sends the received messages to the local queue. During a resource alarm they stay buffered, up to the
    /// prefetch count.
    pub(super) async fn send(&mut self) -> Result<(), LinkError> {
        if self.transfer.unsent.is_empty() || self.local.is_blocked() {
            return Ok(());
        }
        match old_queue::with_heartbeats(&mut self.old_broker, self.counter.open(&self.local)).await? {
            Err(AdminError::Unavailable(_)) => return Ok(()),
            opened => opened?,
        };
        let (mut tags, mut messages) = (Vec::new(), Vec::new());
        for (tag, mut message) in std::mem::take(&mut self.transfer.unsent) {
            tags.push((tag, message.size()));
            self.redirect_reply(&mut message).await?;
            messages.push(message);
        }
        let first = self.local.put(messages).await?;
        self.transfer.sent(first, tags);
        Ok(())
    }

    /// Redirects the replies to a request. An AMQP 1.0 message is changed only if its reply queue exists on the old broker.
    async fn redirect_reply(&mut self, message: &mut Message) -> Result<(), LinkError> {
        let vhost = &self.definition.spec.vhost;
        if message.format == MessageFormat::AMQP_10
            && let Some(name) = foreign_reply_queue(self.admin, vhost, message)
            && (name == self.unused_reply_to
                || !old_queue::may_await_replies(&mut self.old_broker, name).await?)
        {
            name.clone_into(&mut self.unused_reply_to);
            return Ok(());
        }
        Ok(redirect_reply(self.admin, vhost, message).await?)
    }

    fn has_priorities(&self) -> bool {
        self.definition.settings.max_priority.is_some()
    }

    /// Counts the stored messages, and acknowledges them to the old broker.
    pub(super) async fn acknowledge(&mut self, results: &[Put]) -> Result<(), LinkError> {
        let settled = self.transfer.settle(results, |bytes| self.status.count_forwarded(bytes));
        let tags = settled.map_err(|NotStored| LinkError::NotStored)?;
        self.counter.add(tags.len() as u64, 0);
        match old_queue::with_heartbeats(&mut self.old_broker, self.counter.commit(&self.local)).await? {
            // The next call retries.
            Ok(()) | Err(AdminError::Unavailable(_)) => {}
            Err(error) => return Err(error.into()),
        }
        let (mut plain, mut native) = (Vec::new(), Vec::new());
        for tag in tags {
            match tag {
                Tag::Amqp091(tag) => plain.push(tag),
                Tag::Amqp10(tag) => native.push(tag),
            }
        }
        match plain.iter().max().filter(|last| self.transfer.is_stored_up_to(**last)) {
            Some(last) => self.old_broker.ack(self.channel, *last, true),
            None => plain.iter().for_each(|tag| self.old_broker.ack(self.channel, *tag, false)),
        }
        for run in native.chunk_by(|tag, next| tag + 1 == *next) {
            if let (Some(first), Some(last)) = (run.first(), run.last()) {
                self.dual.accept(*first..=*last);
            }
        }
        Ok(())
    }

    /// Gets up to `ready` messages without becoming a consumer.
    pub(super) async fn poll(&mut self, ready: u32) -> Result<(), LinkError> {
        let count = self.transfer.poll_limit(self.prefetch).min(usize::try_from(ready).unwrap_or(usize::MAX));
        for delivery in self.old_broker.get_many(self.channel, &self.definition.spec.name, count).await? {
            self.transfer.receive(Tag::Amqp091(delivery.tag), delivery, self.has_priorities());
        }
        Ok(())
    }

    /// Fetches a batch with both protocols, or waits for the next message. The old broker has `ready` messages.
    pub(super) async fn drive_dual(&mut self, demand: Demand, ready: u32) -> Result<(), LinkError> {
        self.dual.is_yielding &= demand.consumers > 0;
        let is_wanted = demand.fetch_mode() == FetchMode::Consume && !self.dual.is_yielding;
        if self.transfer.in_flight() == 0
            && (if is_wanted { ready > 0 } else { self.dual.may_hold_message() })
        {
            self.fetch().await?;
        }
        if self.transfer.in_flight() > 0 {
            self.wants_batch = is_wanted;
        } else if is_wanted && !self.dual.is_yielding {
            self.dual.watch().await?;
        } else if !demand.is_used && self.dual.held() == 0 && !self.is_attached_for_count {
            self.dual.detach().await;
        }
        self.is_consuming = self.dual.is_attached();
        Ok(())
    }

    pub(super) async fn fetch(&mut self) -> Result<(), LinkError> {
        // A large batch would take work from the old broker's consumers, or repeat a failure for more messages.
        let is_cautious = self.dual.is_shared || self.prefetch < PREFETCH;
        let count = self.transfer.poll_limit(if is_cautious { self.prefetch } else { BATCH_MAX });
        let has_byte_limit = self.definition.settings.max_length_bytes.is_some();
        for (tag, delivery) in
            Box::pin(self.dual.fetch(&mut self.old_broker, self.channel, count, has_byte_limit)).await?
        {
            self.transfer.receive(tag, delivery, self.has_priorities());
        }
        Ok(())
    }

    pub(super) async fn set_consuming(&mut self, should_consume: bool) -> Result<(), LinkError> {
        if should_consume && !self.is_consuming {
            let mut arguments = FieldTable::default();
            arguments.insert("x-priority".into(), AMQPValue::LongLongInt(CONSUMER_PRIORITY.into()));
            let consume = Consume { tag: CONSUMER_TAG.to_owned(), no_ack: false, arguments };
            self.old_broker.consume(self.channel, &self.definition.spec.name, consume).await?;
        } else if !should_consume && self.is_consuming {
            self.old_broker.cancel_all(self.channel).await?;
        }
        self.is_consuming = should_consume;
        Ok(())
    }

    /// Adjusts the consumer's prefetch to the size of its messages.
    pub(super) fn resize(&mut self, has_backlog: bool) {
        if !self.old_broker.is_replacing_consumer(self.channel)
            && let Some(count) = self.window.next_count(self.transfer.in_flight(), has_backlog)
        {
            self.old_broker.replace_consumer(self.channel, count);
        }
    }

    /// Stops consuming, and waits until all received messages are stored and acknowledged.
    pub(super) async fn flush(&mut self) -> Result<(), LinkError> {
        if !self.reads_both {
            self.set_consuming(false).await?;
        }
        self.receive()?;
        self.send().await?;
        while self.transfer.has_pending_results() {
            let results = self.local.results().await;
            if results.is_empty() {
                break;
            }
            self.acknowledge(&results).await?;
        }
        Ok(())
    }
}
