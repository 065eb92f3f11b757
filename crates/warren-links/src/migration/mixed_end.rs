//! An end of a rollback link that publishes each message with the protocol of its format. Only one protocol has
//! unconfirmed messages at a time, which preserves their order.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use futures_util::future::BoxFuture;
use warren_types::{Message, MessageFormat};

use crate::amqp10::Amqp10End;
use crate::client::{ClientError, Event};
use crate::pump::{End, LinkEnd};

type Opening<'a> = BoxFuture<'a, Result<Amqp10End, ClientError>>;

pub(super) struct MixedEnd<'a> {
    pub(super) plain: End,
    native: Option<Box<Amqp10End>>,
    /// Opens `native`. It is not polled until a message needs it.
    opening: Opening<'a>,
    /// Runs beside the connections, and fails this end if it fails.
    watchdog: BoxFuture<'a, ClientError>,
    unsent: VecDeque<Message>,
    sent: u64,
    /// Whether the last message was sent with AMQP 1.0.
    is_native: bool,
    /// The difference between this end's confirm numbers and those of the connection in use.
    offset: u64,
    unconfirmed: BTreeSet<u64>,
}

impl<'a> MixedEnd<'a> {
    pub(super) fn new(plain: End, opening: Opening<'a>, watchdog: BoxFuture<'a, ClientError>) -> Self {
        let (unsent, unconfirmed) = Default::default();
        Self {
            plain,
            native: None,
            opening,
            watchdog,
            unsent,
            sent: 0,
            is_native: false,
            offset: 0,
            unconfirmed,
        }
    }

    fn send(&mut self) {
        while let Some(message) = self.unsent.front() {
            let is_native = message.format == MessageFormat::AMQP_10;
            let number = match &mut self.native {
                _ if is_native != self.is_native && !self.unconfirmed.is_empty() => return,
                _ if !is_native => self.plain.publish(message),
                Some(native) => native.publish(message),
                None => return,
            };
            self.sent += 1;
            (self.is_native, self.offset) = (is_native, self.sent - number);
            self.unconfirmed.insert(self.sent);
            self.unsent.pop_front();
        }
    }
}

impl LinkEnd for MixedEnd<'_> {
    fn take(&mut self) -> Result<Option<Event>, ClientError> {
        self.send();
        let mut event = match (self.plain.take()?, &mut self.native) {
            (None, Some(native)) => native.take()?,
            (event, _) => event,
        };
        if let Some(Event::Confirmed { number, multiple, .. } | Event::Refused { number, multiple, .. }) =
            &mut event
        {
            *number = number.saturating_add(self.offset);
            if *multiple {
                self.unconfirmed = self.unconfirmed.split_off(number);
            }
            self.unconfirmed.remove(number);
        }
        Ok(event)
    }

    async fn wait(&mut self, reads: bool) -> Result<(), ClientError> {
        let native = async {
            match &mut self.native {
                Some(native) => native.wait(reads).await?,
                None if self.unsent.is_empty() || !self.unconfirmed.is_empty() => {
                    std::future::pending().await
                }
                None => self.native = Some(Box::new(self.opening.as_mut().await?)),
            }
            Ok(())
        };
        tokio::select! {
            waited = self.plain.wait(reads) => waited,
            waited = native => waited,
            error = self.watchdog.as_mut() => Err(error),
        }
    }

    fn backlog(&self) -> usize {
        self.plain.backlog() + self.native.as_ref().map_or(0, |native| native.backlog())
    }

    fn publish(&mut self, message: &Message) -> u64 {
        self.unsent.push_back(message.clone());
        self.send();
        self.sent + self.unsent.len() as u64
    }

    fn ack(&mut self, tag: u64, multiple: bool) {
        self.plain.ack(tag, multiple);
    }

    async fn requeue(&mut self) -> Result<(), ClientError> {
        self.plain.requeue().await
    }

    fn set_prefetch(&mut self, count: u16) {
        self.plain.set_prefetch(count);
    }

    fn release(&mut self, tags: RangeInclusive<u64>) {
        self.plain.release(tags);
    }

    async fn close(self) {
        if let Some(native) = self.native {
            native.connection.close().await;
        }
        self.plain.connection.close().await;
    }

    fn stuck_message(&self) -> Option<String> {
        self.native.as_ref()?.stuck_message()
    }
}
