//! Tracks a connection's subscriptions by ID and by consumer tag.

use std::collections::BTreeMap;

use warren_types::SubscriptionId;

use super::acknowledge::AckScope;

/// RabbitMQ's consumer tag prefixes, for subscriptions with and without an ID.
pub(super) const ID_TAG_PREFIX: &str = "T_";
pub(super) const DESTINATION_TAG_PREFIX: &str = "Q_";

#[derive(Clone, Debug)]
pub(super) struct Subscription {
    pub(super) tag: String,
    pub(super) queue: String,
    /// The scope of an ACK; `None` with automatic acknowledgement.
    pub(super) ack: Option<AckScope>,
    pub(super) is_topic: bool,
    /// The `/temp-queue/` ID, if this subscription consumes a private reply queue.
    pub(super) temp_queue_id: Option<String>,
}

impl Subscription {
    /// Returns the subscription ID if the client provided one. It is sent in the `subscription` header.
    pub(super) fn id(&self) -> Option<&str> {
        self.tag.strip_prefix(ID_TAG_PREFIX)
    }

    /// Returns the subscription's ID or destination, and a description of it for error messages.
    pub(super) fn describe(&self) -> (&str, String) {
        match self.id() {
            Some(id) => (id, format!("id='{id}'")),
            None => {
                let destination = self.tag.strip_prefix(DESTINATION_TAG_PREFIX).unwrap_or_default();
                (destination, format!("destination='{destination}'"))
            }
        }
    }
}

/// A connection's subscriptions.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    by_id: BTreeMap<SubscriptionId, Subscription>,
    by_tag: BTreeMap<String, SubscriptionId>,
}

impl Subscriptions {
    pub(super) fn insert(&mut self, id: SubscriptionId, subscription: Subscription) {
        self.by_tag.insert(subscription.tag.clone(), id);
        self.by_id.insert(id, subscription);
    }

    pub(super) fn get(&self, id: SubscriptionId) -> Option<&Subscription> {
        self.by_id.get(&id)
    }

    pub(super) fn has_tag(&self, tag: &str) -> bool {
        self.by_tag.contains_key(tag)
    }

    pub(super) fn remove(&mut self, id: SubscriptionId) -> Option<Subscription> {
        let subscription = self.by_id.remove(&id)?;
        self.by_tag.remove(&subscription.tag);
        Some(subscription)
    }

    pub(super) fn remove_tag(&mut self, tag: &str) -> Option<(SubscriptionId, Subscription)> {
        let id = *self.by_tag.get(tag)?;
        Some((id, self.remove(id)?))
    }
}
