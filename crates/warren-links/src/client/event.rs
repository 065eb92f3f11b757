//! The events that a broker sends asynchronously.

use warren_types::{Message, ShortStr};

use super::error::ClientError;

/// A message delivered to a consumer or fetched with `basic.get`.
#[derive(Clone, Debug, PartialEq)]
pub struct Delivery {
    /// The channel.
    pub channel: u16,
    /// The consumer tag. It is empty for a `basic.get`.
    pub consumer_tag: ShortStr,
    /// The delivery tag.
    pub tag: u64,
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// The message. Its properties are the raw bytes that the broker sent.
    pub message: Message,
}

/// An event on a connection.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The broker delivered a message to a consumer.
    Delivered(Delivery),
    /// The broker confirmed one or more publishes.
    Confirmed {
        /// The channel.
        channel: u16,
        /// The publish sequence number that [`publish`](super::Connection::publish) returned.
        number: u64,
        /// Whether all earlier publishes are confirmed too.
        multiple: bool,
    },
    /// The broker nacked one or more publishes, for example because a queue is full.
    Refused {
        /// The channel.
        channel: u16,
        /// The publish sequence number.
        number: u64,
        /// Whether all earlier unconfirmed publishes are nacked too.
        multiple: bool,
    },
    /// A mandatory message was unroutable. Its confirm follows.
    Returned {
        /// The channel.
        channel: u16,
        /// The reply code, such as 312 (`NO_ROUTE`).
        code: u16,
        /// The reply text.
        text: String,
        /// The message.
        message: Message,
    },
    /// The broker cancelled a consumer, for example because its queue was deleted.
    Cancelled {
        /// The channel.
        channel: u16,
        /// The consumer tag.
        consumer_tag: String,
    },
    /// The broker closed a channel.
    ChannelClosed {
        /// The channel.
        channel: u16,
        /// The reason.
        error: ClientError,
    },
    /// The broker has a resource alarm, and accepts no publishes until [`Event::Unblocked`].
    Blocked(String),
    /// The broker accepts publishes again.
    Unblocked,
}

impl Event {
    /// The approximate memory use of the event.
    pub(super) fn held_bytes(&self) -> u64 {
        let message = match self {
            Self::Delivered(Delivery { message, .. }) | Self::Returned { message, .. } => message.size(),
            Self::Confirmed { .. }
            | Self::Refused { .. }
            | Self::Cancelled { .. }
            | Self::ChannelClosed { .. }
            | Self::Blocked(_)
            | Self::Unblocked => 0,
        };
        (size_of::<Self>() + message) as u64
    }
}

impl Event {
    /// Returns a consumer's delivery, or `None` for an event that does not concern consumers.
    ///
    /// # Errors
    /// Returns the cause if the event has ended the consumer.
    pub fn into_delivery(self) -> Result<Option<Delivery>, ClientError> {
        match self {
            Self::Delivered(delivery) => Ok(Some(delivery)),
            Self::ChannelClosed { error, .. } => Err(error),
            Self::Cancelled { .. } => Err(ClientError::Cancelled),
            Self::Confirmed { .. }
            | Self::Refused { .. }
            | Self::Returned { .. }
            | Self::Blocked(_)
            | Self::Unblocked => Ok(None),
        }
    }
}
