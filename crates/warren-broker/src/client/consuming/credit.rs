//! Consumers whose clients grant credit themselves.

use warren_types::connection::Event;
use warren_types::link::{LinkEvent, Modification};
use warren_types::request::Grant;
use warren_types::{DeliveryRef, SubscriptionId};

use super::consumers::by_queue;
use crate::client::Client;
use crate::session::handle::SessionInput;

/// The requests of a consumer that must be repeated if its transient queue moves. While the consumer is between two
/// sessions, neither would accept them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CreditRequests {
    grant: Option<Grant>,
    awaits_available: bool,
}

impl Client {
    /// Updates a consumer's credit.
    pub(in crate::client) fn grant(&mut self, subscription: SubscriptionId, grant: Grant) {
        if let Some(consumer) = self.update_credit(subscription, |credit| credit.grant = Some(grant)) {
            self.send_to_consumer_host(&consumer, || SessionInput::Grant(subscription, grant));
        }
    }

    pub(in crate::client) fn query_available(&mut self, subscription: SubscriptionId) {
        if let Some(consumer) = self.update_credit(subscription, |credit| credit.awaits_available = true) {
            self.send_to_consumer_host(&consumer, || SessionInput::QueryAvailable(subscription));
        }
    }

    pub(in crate::client) fn on_credit_drained(&mut self, subscription: SubscriptionId, limit: u64) {
        self.update_credit(subscription, |credit| {
            credit.grant.take_if(|grant| grant.limit == limit);
        });
    }

    pub(in crate::client) fn repeat_credit_requests(&mut self, subscription: SubscriptionId) {
        let Some(CreditRequests { grant, awaits_available }) =
            self.consumer(subscription).map(|one| one.credit)
        else {
            return;
        };
        if let Some(grant) = grant {
            self.grant(subscription, grant);
        }
        if awaits_available {
            self.query_available(subscription);
        }
    }

    pub(in crate::client) fn on_link_event(&mut self, event: LinkEvent, events: &mut Vec<Event>) {
        match event {
            LinkEvent::Active(subscription, _) if self.requests.is_starting_consumer(subscription) => {
                return self.inbox.link_events.push(event);
            }
            LinkEvent::Available(subscription, _) => {
                self.update_credit(subscription, |credit| credit.awaits_available = false);
            }
            LinkEvent::Active(..)
            | LinkEvent::Overflowed(..)
            | LinkEvent::QueueDeleted(_)
            | LinkEvent::AccessLost(_) => {}
        }
        events.push(Event::Link(event));
    }

    /// Requeues or rejects deliveries, with changes to the messages.
    pub(in crate::client) fn modify(&mut self, deliveries: &[DeliveryRef], modification: &Modification) {
        deliveries.iter().for_each(|delivery| self.barrier.rejected(delivery));
        for (host, queue, positions) in by_queue(deliveries) {
            let modification = Box::new(modification.clone());
            self.send(host, SessionInput::Modify { queue, positions, modification });
        }
    }
}
