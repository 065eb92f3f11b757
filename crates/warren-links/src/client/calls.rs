//! Requests for channels and messages. A request waits for its response and queues the events that
//! arrive in the meantime. Requests are not cancel safe, so the connection must be dropped if one is
//! cancelled.

use warren_amqp::client::{calls, encode_ack, encode_nack, encode_publish};
use warren_amqp::methods::{AMQPClass, basic};
use warren_types::table::ShortString;
use warren_types::{ChannelNumber, Message};

use super::{
    Channel, ClientError, Connection, Delivery, Event, REQUEST_TIMEOUT, Reading, Response, protocol_error,
};

/// The outcome of a publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The broker confirmed the message.
    Stored,
    /// The broker nacked the message, for example because a queue is full.
    Refused,
    /// The broker returned the message as unroutable, with this reply text.
    Unroutable(String),
}

pub(super) fn short_string(text: &str) -> Result<ShortString, ClientError> {
    ShortString::try_new(text).map_err(|_| ClientError::TooLong)
}

impl Connection {
    /// Sends a request and waits for its response.
    pub(super) async fn call(&mut self, channel: u16, method: AMQPClass) -> Result<Response, ClientError> {
        self.send(channel, method);
        self.response(channel).await
    }

    /// Waits for the next response on a channel.
    async fn response(&mut self, channel: u16) -> Result<Response, ClientError> {
        let receiving = async {
            loop {
                while let Some(frame) = self.decoder.next(&mut self.input).map_err(protocol_error)? {
                    if let Some((number, response)) = self.dispatch(frame)? {
                        return if number == channel {
                            Ok(response)
                        } else {
                            Err(super::unexpected_response(&response))
                        };
                    }
                    if matches!(self.events.back(), Some(Event::ChannelClosed { channel: closed, .. }) if *closed == channel)
                        && let Some(Event::ChannelClosed { error, .. }) = self.events.back().cloned()
                    {
                        self.remove_event(self.events.len() - 1);
                        return Err(error);
                    }
                }
                self.drive_io(Reading::Yes).await?;
            }
        };
        match tokio::time::timeout(REQUEST_TIMEOUT, receiving).await {
            Ok(response) => response,
            Err(_) => Err(ClientError::TimedOut(REQUEST_TIMEOUT.as_secs())),
        }
    }

    /// Opens a channel and returns its number.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the connection fails, or if it already has the maximum number of
    /// channels.
    pub async fn open_channel(&mut self) -> Result<u16, ClientError> {
        let free = (1..=self.channel_max).find(|number| !self.channels.contains_key(number));
        let number = free.ok_or_else(|| protocol_error("channel_max reached"))?;
        self.call(number, calls::open_channel()).await?;
        self.channels.insert(number, Channel::default());
        Ok(number)
    }

    /// Returns a separate channel for requests that may fail, since a failure closes the channel. It is
    /// opened on demand. Returns `None` if the channel limit has been reached.
    pub(crate) async fn spare_channel(&mut self) -> Result<Option<u16>, ClientError> {
        if let Some((number, _)) = self.channels.iter().find(|(_, channel)| channel.is_spare) {
            return Ok(Some(*number));
        }
        if self.channels.len() >= usize::from(self.channel_max) {
            return Ok(None);
        }
        let number = self.open_channel().await?;
        self.channels.entry(number).or_default().is_spare = true;
        Ok(Some(number))
    }

    /// Closes a channel. The broker requeues its unacknowledged deliveries.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker has already closed the channel, or if the connection fails.
    pub async fn close_channel(&mut self, channel: u16) -> Result<(), ClientError> {
        self.call(channel, calls::close_channel()).await?;
        self.channels.remove(&channel);
        let is_of_channel =
            |event: &Event| matches!(event, Event::Delivered(delivery) if delivery.channel == channel);
        self.events.retain(|event| !is_of_channel(event));
        self.events_bytes = self.events.iter().map(Event::held_bytes).sum();
        Ok(())
    }

    /// Fetches one message with `basic.get` and manual acknowledgement. Returns the message and the number of
    /// messages left, or `None` if the queue is empty.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn get(&mut self, channel: u16, queue: &str) -> Result<Option<(Delivery, u32)>, ClientError> {
        let method = basic::Get { queue: short_string(queue)?, no_ack: false };
        match self.call(channel, AMQPClass::Basic(basic::AMQPMethod::Get(method))).await? {
            Response::GetOk(delivery, left) => Ok(Some((*delivery, left))),
            Response::Method(_) => Ok(None),
        }
    }

    /// Gets up to `count` messages with manual acknowledgement. The requests are pipelined, so they take one
    /// round trip.
    pub(crate) async fn get_many(
        &mut self,
        channel: u16,
        queue: &str,
        count: usize,
    ) -> Result<Vec<Delivery>, ClientError> {
        let method = basic::Get { queue: short_string(queue)?, no_ack: false };
        for _ in 0..count {
            self.send(channel, AMQPClass::Basic(basic::AMQPMethod::Get(method.clone())));
        }
        let mut deliveries = Vec::new();
        for _ in 0..count {
            if let Response::GetOk(delivery, _) = self.response(channel).await? {
                deliveries.push(*delivery);
            }
        }
        Ok(deliveries)
    }

    /// Acknowledges a delivery, or all deliveries up to `tag` if `multiple` is true. The frame is buffered
    /// until the connection next performs I/O.
    pub fn ack(&mut self, channel: u16, tag: u64, multiple: bool) {
        encode_ack(ChannelNumber(channel), tag, multiple, &mut self.output);
    }

    /// Requeues a delivery, or all deliveries up to `tag` if `multiple` is true. The frame is buffered until
    /// the connection next performs I/O.
    pub fn requeue(&mut self, channel: u16, tag: u64, multiple: bool) {
        encode_nack(ChannelNumber(channel), tag, multiple, true, &mut self.output);
    }

    /// Puts the channel into confirm mode.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn select_confirms(&mut self, channel: u16) -> Result<(), ClientError> {
        self.call(channel, calls::select_confirms()).await?;
        if let Some(channel) = self.channels.get_mut(&channel) {
            channel.confirms = true;
        }
        Ok(())
    }

    /// Publishes a message with its own exchange and routing key. Returns the publish sequence number, or 0
    /// if [`Self::select_confirms`] has not been called.
    ///
    /// Every publish is mandatory, so an unroutable message comes back as [`Event::Returned`]. The frames are
    /// buffered until the connection next performs I/O (see [`Self::backlog`]).
    pub fn publish(&mut self, channel: u16, message: &Message) -> u64 {
        encode_publish(ChannelNumber(channel), true, message, self.frame_max, &mut self.output);
        match self.channels.get_mut(&channel) {
            Some(channel) if channel.confirms => {
                channel.published += 1;
                channel.published
            }
            Some(_) | None => 0,
        }
    }

    /// Publishes a message and waits for the confirm. No other publish may be in flight on the channel.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the channel is not in confirm mode, or if the channel or the connection
    /// fails. After such a failure, the message may or may not have been stored.
    pub async fn publish_confirmed(
        &mut self,
        channel: u16,
        message: &Message,
    ) -> Result<Outcome, ClientError> {
        let published = self.publish(channel, message);
        if published == 0 {
            return Err(protocol_error("the channel is not in confirm mode"));
        }
        let mut returned = None;
        let mut index = self.events.len();
        loop {
            while let Some(event) = self.events.get(index) {
                let outcome = match event {
                    Event::Confirmed { channel: event_channel, number, .. }
                        if (*event_channel, *number) == (channel, published) =>
                    {
                        Outcome::Stored
                    }
                    Event::Refused { channel: event_channel, number, .. }
                        if (*event_channel, *number) == (channel, published) =>
                    {
                        Outcome::Refused
                    }
                    Event::Returned { channel: event_channel, text, .. } if *event_channel == channel => {
                        returned = Some(Outcome::Unroutable(text.clone()));
                        self.remove_event(index);
                        continue;
                    }
                    Event::ChannelClosed { channel: event_channel, error } if *event_channel == channel => {
                        let error = error.clone();
                        self.remove_event(index);
                        return Err(error);
                    }
                    _ => {
                        index += 1;
                        continue;
                    }
                };
                self.remove_event(index);
                return Ok(returned.unwrap_or(outcome));
            }
            match self.decoder.next(&mut self.input).map_err(protocol_error)? {
                Some(frame) => {
                    if let Some((_, response)) = self.dispatch(frame)? {
                        return Err(super::unexpected_response(&response));
                    }
                }
                None => self.drive_io(Reading::Yes).await?,
            }
        }
    }

    /// Removes an event that a request has handled.
    fn remove_event(&mut self, index: usize) {
        if let Some(event) = self.events.remove(index) {
            self.events_bytes = self.events_bytes.saturating_sub(event.held_bytes());
        }
    }
}
