//! An end of a shovel, in either protocol.

use std::ops::RangeInclusive;

use warren_types::Message;

use super::cursor::{Anchor, Cursor, Resume};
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
    /// The delivery that [`Self::peek_start`] has seen.
    peeked: Option<Delivery>,
    /// Whether the source is known not to be a stream.
    is_queue: bool,
    /// Whether deliveries were discarded that only a new consumer receives again.
    has_gap: bool,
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
        Self { protocol, cursor: None, acked: None, peeked: None, is_queue: false, has_gap: false }
    }

    /// Waits for the next delivery. Returns `None` if the source has stalled. This method is cancel safe.
    pub(super) async fn next_delivery(&mut self) -> Result<Option<Delivery>, ClientError> {
        loop {
            match self.take()?.map(Event::into_delivery) {
                Some(delivery) => {
                    if let Some(delivery) = delivery? {
                        return Ok(Some(delivery));
                    }
                }
                None if self.stalled_at().is_some() => return Ok(None),
                None => self.wait(true).await?,
            }
        }
    }

    /// Waits for the first delivery without taking it, and returns its position if it has one. The cursor must not be
    /// set yet. This method is cancel safe.
    pub(super) async fn peek_start(&mut self) -> Result<Option<Resume>, ClientError> {
        self.peeked = self.next_delivery().await?;
        let first = match &self.peeked {
            Some(first) => Anchor::of(&first.message),
            None => self.stalled_at().map(Anchor::invalid),
        };
        Ok(first.map(Resume::With))
    }

    /// Records that the source is not a stream.
    pub(super) fn set_queue(&mut self) {
        self.is_queue = true;
        self.never_stall();
    }

    /// Whether the messages have offsets, and the broker could not describe their source.
    fn may_be_stream(&self) -> bool {
        self.cursor.is_some() && !self.is_queue
    }

    /// See [`Amqp10End::never_stall`].
    pub(super) fn never_stall(&mut self) {
        if let Protocol::Amqp10(end) = &mut self.protocol {
            end.never_stall();
        }
    }

    /// The first and the last offset of the messages that could not be parsed.
    pub(super) fn invalid_offsets(&self) -> Option<(u64, u64)> {
        self.amqp10()?.invalid_offsets()
    }

    fn stalled_at(&self) -> Option<u64> {
        self.amqp10()?.stalled_at()
    }

    fn amqp10(&self) -> Option<&Amqp10End> {
        match &self.protocol {
            Protocol::Amqp091(_) => None,
            Protocol::Amqp10(end) => Some(end),
        }
    }
}

impl LinkEnd for ShovelEnd {
    fn take(&mut self) -> Result<Option<Event>, ClientError> {
        if self.has_gap {
            return Err(ClientError::Protocol("the stream sent more than the shovel can buffer".to_owned()));
        }
        let event = match self.peeked.take() {
            None => either!(&mut self.protocol, end => end.take())?,
            Some(delivery) => Some(Event::Delivered(delivery)),
        };
        self.cursor.take_if(|cursor| !cursor.is_needed());
        if let (None, Some(offset), Some(cursor)) = (&event, self.stalled_at(), &mut self.cursor) {
            cursor.on_stall(offset)?;
        }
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
        if self.has_gap {
            return Ok(());
        }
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

    fn set_prefetch(&mut self, count: u16) {
        // A second consumer of a stream would start at its own offset.
        if self.amqp10().is_some() || !self.may_be_stream() {
            either!(&mut self.protocol, end => end.set_prefetch(count));
        }
    }

    fn is_resizing(&self) -> bool {
        either!(&self.protocol, end => end.is_resizing())
    }

    async fn has_backlog(&mut self) -> Result<bool, ClientError> {
        either!(&mut self.protocol, end => end.has_backlog().await)
    }

    fn release(&mut self, tags: RangeInclusive<u64>) {
        self.has_gap = self.may_be_stream();
        either!(&mut self.protocol, end => end.release(tags));
    }

    fn end_subscription(&mut self) {
        either!(&mut self.protocol, end => end.end_subscription());
    }

    async fn close(self) {
        either!(self.protocol, end => end.connection.close().await);
    }

    fn refusal(&self) -> &str {
        either!(&self.protocol, end => end.refusal())
    }

    fn stuck_message(&self) -> Option<String> {
        either!(&self.protocol, end => end.stuck_message())
    }
}
