//! A message that is being delivered to the client.

use warren_types::{DeliveryCounts, DeliveryRef, Message, SubscriptionId};

/// A message for a subscription.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The subscription.
    pub subscription: SubscriptionId,
    /// Identifies the delivery when it is settled.
    pub source: DeliveryRef,
    /// Whether the message was delivered before.
    pub redelivered: bool,
    /// How many times the message was previously delivered and returned to its queue.
    pub counts: DeliveryCounts,
    /// The message.
    pub message: Message,
}
