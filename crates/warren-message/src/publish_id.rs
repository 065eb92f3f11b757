//! The identity of a message that the broker may route more than once, but that each queue must store only once.

use warren_types::table::{FieldArray, integer};
use warren_types::{AMQPValue, Message};

use crate::properties::{Properties, with_header};

/// The header that holds the publish ID. Its value is an array, as in the messages that earlier releases
/// have stored.
const HEADER: &str = "x-mqtt-publish-id";

/// Identifies an MQTT QoS 2 message or will. After a crash, another node routes it again with the same id.
///
/// A connection gives each unfinished message a slot, and reuses the slot only after the message is finished.
/// A queue therefore needs only the latest sequence number of each slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublishId {
    /// A hash of the client identifier.
    pub client: u64,
    /// A random ID of the connection that received the message.
    pub connection: u64,
    /// The slot that the message occupies on its connection until it is finished.
    pub slot: u32,
    /// A sequence number that increases with each message on the connection.
    pub sequence: u64,
    /// How long a queue must remember the id, in seconds.
    pub ttl_s: u32,
}

impl PublishId {
    /// The slot reserved for a connection's will message.
    pub const WILL_SLOT: u32 = u32::MAX;
    /// How long a duplicate may still arrive from a node that was paused or partitioned, in seconds.
    pub const DUPLICATE_WINDOW_S: u32 = 600;

    /// Reads the publish ID from a message's headers. Note that AMQP and STOMP clients can also set this
    /// header.
    #[must_use]
    pub fn of(message: &Message) -> Option<Self> {
        let AMQPValue::FieldArray(values) = Properties::new(&message.properties).header(HEADER)? else {
            return None;
        };
        let numbers = values.as_slice().iter().map(|value| integer(value).map(i64::cast_unsigned));
        Self::from_numbers(&numbers.collect::<Option<Vec<u64>>>()?)
    }

    /// Returns a copy of the message with this ID added to its headers.
    #[must_use]
    pub fn attach_to(self, message: &Message) -> Message {
        let values = self.to_numbers().map(|number| AMQPValue::LongLongInt(number.cast_signed()));
        let value = AMQPValue::FieldArray(FieldArray::from(values.to_vec()));
        Message { properties: with_header(&message.properties, HEADER, Some(&value)), ..message.clone() }
    }

    /// Returns the fields in the order in which they are stored.
    #[must_use]
    pub fn to_numbers(self) -> [u64; 5] {
        [self.client, self.connection, self.slot.into(), self.sequence, self.ttl_s.into()]
    }

    /// The inverse of [`Self::to_numbers`].
    #[must_use]
    pub fn from_numbers(numbers: &[u64]) -> Option<Self> {
        let &[client, connection, slot, sequence, ttl_s] = numbers else { return None };
        Some(Self {
            client,
            connection,
            slot: slot.try_into().ok()?,
            sequence,
            ttl_s: ttl_s.try_into().ok()?,
        })
    }
}
