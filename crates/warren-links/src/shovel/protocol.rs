//! An end of a shovel, in either protocol.

use warren_types::Message;

use super::cursor::Cursor;
use crate::amqp10::Amqp10End;
use crate::client::{ClientError, Delivery, Event};
use crate::pump::{End, LinkEnd};

/// A connected source or destination.
pub(super) struct ShovelEnd {
    pub(super) protocol: Protocol,
    /// Set for a source that may be a stream.
    pub(super) cursor: Option<Cursor>,
    /// The last tag that was acknowledged after its position had been committed. A second ack would close the channel.
    acked: Option<u64>,
    /// The result of [`Self::peek_delivery`].
    peeked: Option<Delivery>,
}

pub(super) enum Protocol {
    Amqp091(Box<End>),
    Amqp10(Box<Amqp10End>),
}

/// Evaluates the same expression for either variant.
macro_rules! either {
    ($this:expr, $end:ident => $body:expr) => {
        match $this {
            Protocol::Amqp091($end) => $body,
            Protocol::Amqp10($end) => $body,
        }
    };
}

impl ShovelEnd {
    pub(super) fn new(protocol: Protocol) -> Self {
        Self { protocol, cursor: None, acked: None, peeked: None }
    }

    /// Waits for the next delivery. This method is cancel safe.
    pub(super) async fn next_delivery(&mut self) -> Result<Delivery, ClientError> {
        loop {
            match self.take()?.map(Event::into_delivery) {
                Some(delivery) => {
                    if let Some(delivery) = delivery? {
                        return Ok(delivery);
                    }
                }
                None => self.wait(true).await?,
            }
        }
    }

    /// Waits for the next delivery without taking it. The cursor must not be set yet. This method is cancel safe.
    pub(super) async fn peek_delivery(&mut self) -> Result<&Delivery, ClientError> {
        let delivery = self.next_delivery().await?;
        Ok(self.peeked.insert(delivery))
    }

    pub(super) async fn close(self) {
        either!(self.protocol, end => end.connection.close().await);
    }
}

impl LinkEnd for ShovelEnd {
    fn take(&mut self) -> Result<Option<Event>, ClientError> {
        let event = match self.peeked.take() {
            None => either!(&mut self.protocol, end => end.take())?,
            Some(delivery) => Some(Event::Delivered(delivery)),
        };
        self.cursor.take_if(|cursor| !cursor.is_needed());
        if let (Some(Event::Delivered(delivery)), Some(cursor)) = (&event, &mut self.cursor)
            && !cursor.on_delivery(delivery)?
        {
            if !cursor.is_settled {
                either!(&mut self.protocol, end => end.ack(delivery.tag, false));
            }
            return self.take();
        }
        Ok(event)
    }

    async fn wait(&mut self, reads: bool) -> Result<(), ClientError> {
        let io = async { either!(&mut self.protocol, end => end.wait(reads).await) };
        let Some(committed) = self.cursor.as_mut().and_then(|cursor| cursor.committed.as_mut()) else {
            return io.await;
        };
        tokio::select! {
            result = io => return result,
            Ok(()) = committed.changed() => {}
        }
        let tag = *committed.borrow();
        if self.acked.replace(tag) != Some(tag) {
            either!(&mut self.protocol, end => end.ack(tag, true));
        }
        Ok(())
    }

    fn backlog(&self) -> usize {
        either!(&self.protocol, end => end.backlog())
    }

    fn publish(&mut self, message: &Message) -> u64 {
        either!(&mut self.protocol, end => end.publish(message))
    }

    fn ack(&mut self, tag: u64, multiple: bool) {
        self.cursor.iter_mut().for_each(|cursor| cursor.on_ack(tag, multiple));
        if self.cursor.as_ref().is_none_or(|cursor| cursor.committed.is_none()) {
            either!(&mut self.protocol, end => end.ack(tag, multiple));
        }
    }

    async fn requeue(&mut self) -> Result<(), ClientError> {
        either!(&mut self.protocol, end => end.requeue().await)
    }

    fn refusal(&self) -> &str {
        either!(&self.protocol, end => end.refusal())
    }

    fn stuck_message(&self) -> Option<String> {
        either!(&self.protocol, end => end.stuck_message())
    }
}
