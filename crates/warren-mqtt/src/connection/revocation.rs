//! Suspends the subscriptions that the user may no longer read. The connection and its other subscriptions continue.
//!
//! The bindings stay, because the session's queue may still hold messages for them. The next connection finds the
//! filters there, and checks them again. Without them it would deliver those messages, like any that were queued before
//! an UNSUBSCRIBE.
//!
//! The messages that were already queued stay unsettled until the permission returns. Later ones are kept only up to a
//! limit, because a permanent revocation would otherwise fill the disk.

use bytes::BytesMut;
use warren_types::DeliveryRef;

use super::session::SessionQueueKind;
use super::{Action, Connection, Delivery};
use crate::subscriptions::Subscription;

/// The number of deliveries of revoked subscriptions that a connection keeps even if its queue had no backlog.
const SET_ASIDE_MIN: u64 = 1000;

/// The deliveries of revoked subscriptions that are kept unsettled.
#[derive(Debug, Default)]
pub(super) struct SetAside {
    deliveries: Vec<DeliveryRef>,
    /// The largest length that the queue had at a revocation. Those messages are delivered before any later one.
    backlog: u64,
    /// The number of [`Action::CountBacklog`] without a response. Until then, every delivery is kept.
    counts_in_flight: u32,
}

impl Connection {
    pub(super) fn check_access(&mut self) {
        let session = &self.session;
        let has_consumer =
            |kind: &SessionQueueKind| session.queue(*kind).is_some_and(|queue| queue.consumer.is_some());
        let queues =
            SessionQueueKind::ALL.into_iter().filter(has_consumer).map(|kind| kind.queue(&self.client.id));
        let with_binding = |filter: &str, subscription: &Subscription| {
            Some((filter.to_owned(), self.routing_binding(filter, subscription)?.0))
        };
        let groups = session.groups.iter().map(|(filter, group)| (filter.as_str(), &group.subscription));
        let filters =
            session.subscriptions.iter().chain(groups).filter_map(|(filter, one)| with_binding(filter, one));
        let revoked = session.revoked.iter().filter_map(|(filter, one)| with_binding(filter, one));
        let action = Action::CheckAccess {
            queues: queues.collect(),
            filters: filters.collect(),
            revoked: revoked.collect(),
        };
        self.actions.push_back(action);
    }

    pub(super) fn on_revoked(&mut self, filters: Vec<String>, out: &mut BytesMut) {
        self.revoke(filters);
        self.withdraw_waiting();
        self.send_waiting(out);
    }

    pub(super) fn revoke(&mut self, filters: Vec<String>) {
        let before = self.session.revoked.len();
        for filter in filters {
            if let Some(group) = self.session.groups.remove(&filter) {
                self.actions.extend(group.consumer.map(Action::Cancel));
            } else if let Some(subscription) = self.session.subscriptions.remove(&filter) {
                self.session.revoked.insert(filter, subscription);
            }
        }
        let kind = SessionQueueKind::Acknowledged;
        if self.session.revoked.len() > before && self.session.queue(kind).is_some() {
            self.outbound.set_aside.counts_in_flight += 1;
            self.actions.push_back(Action::CountBacklog(kind.queue(&self.client.id)));
        }
    }

    pub(super) fn on_backlog(&mut self, messages: Option<u64>) {
        let kept = &mut self.outbound.set_aside;
        kept.counts_in_flight = kept.counts_in_flight.saturating_sub(1);
        kept.backlog = kept.backlog.max(messages.unwrap_or(u64::MAX));
    }

    pub(super) fn on_restored(&mut self, filters: &[String]) {
        for filter in filters {
            self.restore(filter);
        }
        // The permission may have been revoked again since its check.
        self.check_access();
    }

    /// Keeps a delivery of a revoked subscription in its queue. Returns `false` if the limit is reached.
    pub(super) fn set_aside(&mut self, delivery: &Delivery) -> bool {
        let kept = &mut self.outbound.set_aside;
        let limit = usize::try_from(kept.backlog.max(SET_ASIDE_MIN)).unwrap_or(usize::MAX);
        if kept.counts_in_flight == 0 && kept.deliveries.len() >= limit {
            return false;
        }
        kept.deliveries.push(delivery.source);
        let count = u16::try_from(kept.deliveries.len()).unwrap_or(u16::MAX);
        let prefetch = self.client.in_flight_max.saturating_add(count);
        self.actions.push_back(Action::SetAside(delivery.source, delivery.message.size(), prefetch));
        true
    }

    /// Resumes a filter if it is revoked, and requeues all kept messages. Those of other revoked filters are set aside
    /// again.
    pub(super) fn restore(&mut self, filter: &str) {
        let Some(subscription) = self.session.revoked.remove(filter) else { return };
        self.session.subscriptions.insert(filter, subscription);
        let deliveries = std::mem::take(&mut self.outbound.set_aside.deliveries);
        if !deliveries.is_empty() {
            self.actions.push_back(Action::ReturnSetAside(deliveries, self.client.in_flight_max));
        }
    }
}
