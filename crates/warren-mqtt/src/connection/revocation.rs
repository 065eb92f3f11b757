//! Ends the subscriptions that the user may no longer read. The connection and its other subscriptions continue.
//!
//! The bindings stay, because the session's queue may still hold messages for them. The next connection finds the
//! filters there, and checks them again. Without them it would deliver those messages, like any that were queued before
//! an UNSUBSCRIBE.

use bytes::BytesMut;

use super::session::SessionQueueKind;
use super::{Action, Connection};

impl Connection {
    pub(super) fn check_access(&mut self) {
        let session = &self.session;
        let has_consumer =
            |kind: &SessionQueueKind| session.queue(*kind).is_some_and(|queue| queue.consumer.is_some());
        let queues =
            SessionQueueKind::ALL.into_iter().filter(has_consumer).map(|kind| kind.queue(&self.client.id));
        let groups = session.groups.iter().map(|(filter, group)| (filter.as_str(), &group.subscription));
        let filters = session.subscriptions.iter().chain(groups).filter_map(|(filter, subscription)| {
            Some((filter.to_owned(), self.routing_binding(filter, subscription)?.0))
        });
        let action = Action::CheckAccess { queues: queues.collect(), filters: filters.collect() };
        self.actions.push_back(action);
    }

    pub(super) fn on_revoked(&mut self, filters: Vec<String>, out: &mut BytesMut) {
        self.revoke(filters);
        self.withdraw_waiting();
        self.send_waiting(out);
    }

    pub(super) fn revoke(&mut self, filters: Vec<String>) {
        for filter in filters {
            if let Some(group) = self.session.groups.remove(&filter) {
                self.actions.extend(group.consumer.map(Action::Cancel));
            } else if self.session.subscriptions.remove(&filter).is_some() {
                self.session.revoked.insert(filter);
            }
        }
    }
}
