//! Postpones the deletion of a queue that has no consumers while a client may be about to consume from it.
//!
//! That client has either just declared the queue, or was consuming through a node that now refuses connections. Only
//! the leader's memory has these reservations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_types::history::Actor;
use warren_types::{NodeId, QueueId, SessionId, UnixMillis};

use super::HostLeader;
use crate::{Output, QueueDirectory};

/// How long a declaration reserves an auto-delete queue. A client binds and consumes within a few round trips.
const DECLARATION_MS: u64 = 5_000;
/// How long the queues of a refusing node's consumers are reserved. The node keeps its own transient queues as long.
const REFUSAL_MS: u64 = 10_000;

/// A home node's session, and the name of one of its connections, or `None` for all of them.
type Holder = (SessionId, Option<Arc<str>>);

#[derive(Debug, Default)]
pub(super) struct Reservations {
    /// The end of each reservation.
    by_queue: BTreeMap<QueueId, BTreeMap<Holder, UnixMillis>>,
    /// A new leader does not know which queues a refusing node was using. It reserves those up to this id until this time.
    unclaimed: (QueueId, UnixMillis),
    /// The auto-delete queues that only a reservation keeps.
    postponed: BTreeSet<QueueId>,
}

impl Reservations {
    /// Returns whether the queue is reserved, and if so schedules another check.
    pub(super) fn postpone_auto_delete(&mut self, now: UnixMillis, id: QueueId) -> bool {
        let is_reserved =
            self.by_queue.get(&id).is_some_and(|holders| holders.values().any(|end| now < *end));
        self.postponed.extend(is_reserved.then_some(id));
        is_reserved
    }

    /// Returns the time before which the queue must not expire, because a refusing node may have consumers.
    pub(super) fn earliest_expiry(&self, id: QueueId) -> UnixMillis {
        let holders = self.by_queue.get(&id).into_iter().flatten();
        let ends = holders.filter(|((_, connection), _)| connection.is_none()).map(|(_, end)| *end);
        let (newest, unclaimed_end) = self.unclaimed;
        ends.chain((id <= newest).then_some(unclaimed_end)).max().unwrap_or_default()
    }

    /// Ends the reservations that were waiting for this consumer.
    pub(super) fn on_subscribed(&mut self, id: QueueId, session: SessionId, consumer: &Actor) {
        self.release(id, &(session, None));
        self.on_unsubscribed(id, session, consumer);
    }

    /// Ends the reservation of a connection that has declared the queue while it was consuming.
    pub(super) fn on_unsubscribed(&mut self, id: QueueId, session: SessionId, consumer: &Actor) {
        if let Some(connection) = &consumer.connection {
            self.release(id, &(session, Some(Arc::clone(&connection.name))));
        }
    }

    fn reserve(&mut self, id: QueueId, holder: Holder, end: UnixMillis) {
        self.by_queue.entry(id).or_default().insert(holder, end);
    }

    fn release(&mut self, id: QueueId, holder: &Holder) {
        if let Some(holders) = self.by_queue.get_mut(&id) {
            holders.remove(holder);
        }
    }
}

impl HostLeader {
    /// Reserves a queue for the connection that is declaring it.
    pub(super) fn reserve_for_declarer(
        &mut self,
        now: UnixMillis,
        id: QueueId,
        session: SessionId,
        connection: Arc<str>,
    ) {
        // If the last consumer has left before this declaration, the client expects a new queue.
        if !self.phase.postpones_auto_delete(id) {
            self.reservations.reserve(
                id,
                (session, Some(connection)),
                UnixMillis(now.0.saturating_add(DECLARATION_MS)),
            );
        }
    }

    /// Requeues the node's deliveries at once, but keeps its consumers' queues.
    pub(super) fn on_node_refusing(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        node: NodeId,
        outputs: &mut Vec<Output>,
    ) {
        let end = UnixMillis(now.0.saturating_add(REFUSAL_MS));
        let mut is_known = false;
        for (id, session) in self.sessions.iter().filter(|(_, session)| session.node == Some(node)) {
            is_known = true;
            for queue in session.subscriptions.values() {
                self.reservations.reserve(*queue, (*id, None), end);
            }
        }
        if !is_known && self.phase.is_taking_over() {
            self.reservations.unclaimed = (directory.newest(), end);
            self.expiry_checks.check_abandoned_at(end);
        }
        self.on_node_dead(now, directory, node, outputs);
    }

    /// Drops the reservations that have ended, and deletes the auto-delete queues that only they kept.
    pub(super) fn expire_reservations(&mut self, now: UnixMillis, directory: &dyn QueueDirectory) {
        self.reservations.by_queue.retain(|_, holders| {
            holders.retain(|_, end| now < *end);
            !holders.is_empty()
        });
        for id in std::mem::take(&mut self.reservations.postponed) {
            self.auto_delete(now, directory, id);
        }
    }
}
