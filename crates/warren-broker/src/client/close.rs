//! Closes a connection: its deliveries are requeued, and its last publishes are still routed.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;
use tracing::debug;
use tracing::warn;
use warren_types::AmqpError;
use warren_types::connection::{Command, Event};
use warren_types::request::Publish;

use super::Client;
use super::commands::Work;
use super::publishing::publish::Routed;
use super::publishing::publisher::View;
use crate::connections::registry::ClientEvent;
use crate::session::handle::{SessionHandle, SessionInput};

/// How long a client's last publishes may wait for capacity after its connection has ended.
const PUBLISH_DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the last publishes of a session wait for a backend. This is less than the session's
/// next connection waits, so they cannot be stored after that connection's publishes.
const CLAIMED_CHECK_TIMEOUT: Duration = Duration::from_secs(4);

impl Client {
    /// Waits until every publish sent so far is stored or rejected, including publishes that need no confirm.
    /// Must be called when the outbox is empty. Waits indefinitely while a queue has no leader.
    pub(super) fn wait_for_publishes_stored(&self) -> impl Future<Output = ()> + Send + use<> {
        let broker = &self.caller.broker;
        let sessions: Vec<SessionHandle> =
            self.published_to.iter().map(|host| broker.session(*host)).collect();
        async move {
            join_all(sessions.iter().map(SessionHandle::publishes_confirmed)).await;
        }
    }

    /// Abandons all in-flight work except publishes. Called when the connection is closing.
    pub(super) fn abort(&mut self) {
        let scheduler = &mut self.scheduler;
        (scheduler.pending, scheduler.retry, scheduler.is_aborted) = (None, None, true);
        scheduler.backlog.retain(|work| matches!(work, Work::Command(Command::Publish(_))));
        self.abandon_requests();
        self.requeue_deferred();
    }

    /// Handles [`ClientEvent::GraceExpired`].
    pub(super) fn on_grace_expired(&mut self, error: AmqpError, events: &mut Vec<Event>) {
        if self.scheduler.is_aborted {
            // The close is held back until the exclusive queues are deleted.
            events.extend(self.scheduler.release.is_none().then_some(Event::Disconnect));
        } else if self.scheduler.close_when_stored.is_none() && self.requests.is_empty() {
            self.scheduler.close_when_stored = Some(Box::new(error));
            self.enqueue(Command::AwaitStored);
        }
    }

    /// Routes the remaining publishes. Those that this node's catalogue cannot route, or that a backend has not
    /// granted in time, are dropped, since there is no client left to notify.
    async fn route_last_publishes(&mut self) {
        let until =
            Instant::now() + if self.has_claimed { CLAIMED_CHECK_TIMEOUT } else { PUBLISH_DRAIN_TIMEOUT };
        loop {
            if let Routed::Held(history, deadline) = self.route(&View::Current, &mut Vec::new()) {
                self.caller.broker.replay_holds.wait(history, deadline).await;
                continue;
            }
            let Some(gate) = self.publisher.as_mut().map(|publisher| publisher.gate()) else { return };
            let Some(request) = gate.ask() else { return };
            match tokio::time::timeout_at(until, request).await {
                Ok(decisions) => gate.record(decisions),
                Err(_) => {
                    warn!(connection = %self.name, "dropping a closed connection's unauthorized publishes: the backend is too slow");
                    // The batch is still routed, because it also holds acks.
                    gate.give_up();
                }
            }
        }
    }

    /// Closes the connection. Routes its remaining publishes, requeues its deliveries and deletes its
    /// exclusive queues. Returns once all of these operations have been sent to the hosts.
    pub async fn close(&mut self) {
        // A client that only tries out a password never opens a virtual host.
        if self.publisher.is_none() && !self.caller.user.is_empty() {
            self.audit_session(None);
        }
        self.unsubscribe_all();
        self.requeue_unacked();
        self.abort();
        for work in std::mem::take(&mut self.scheduler.backlog) {
            if let Work::Command(Command::Publish(publish)) = work {
                // No client is left to slow down, so the virtual host's next publishes wait instead.
                drop(self.quota.admit(&publish.message));
                self.push(Publish { mandatory: false, ..publish });
            }
        }
        self.route_last_publishes().await;
        self.abandon_withheld();
        let until = Instant::now() + PUBLISH_DRAIN_TIMEOUT;
        self.count_channels(0);
        self.event_source = None;
        let mut late = Vec::new();
        while let Some((session, mut input)) = self.outbox.0.pop_front() {
            let place = async {
                session.reserve_capacity(&mut input).await;
                session.inputs().reserve().await
            };
            match tokio::time::timeout_at(until, place).await {
                Ok(Ok(place)) if late.is_empty() => place.send(input),
                // A session that has ended needs no notification.
                Ok(Err(_)) => {}
                // The client is gone and expects no confirm, so publishes that no leader accepts are dropped.
                Err(_) if matches!(input, SessionInput::Publish { .. }) => {}
                Ok(Ok(_)) | Err(_) => late.push((session.clone(), input)),
            }
        }
        if self.owns_queues {
            self.owns_queues = false;
            self.release_queues().await;
        }
        // Deliveries still in flight to this connection are requeued by their session when the mailbox
        // refuses them. Those already in the mailbox are requeued now.
        self.caller.mailbox.close();
        let mut events = Vec::new();
        self.caller.mailbox.try_recv_many(&mut events, usize::MAX);
        for event in events {
            if let ClientEvent::Deliver { host, queue, deliveries, .. } = event {
                let positions = deliveries.iter().map(|delivery| delivery.position).collect();
                let input = SessionInput::never_delivered(queue, positions);
                let session = self.caller.broker.session(host);
                let left = if late.is_empty() { session.offer(input) } else { Some(input) };
                late.extend(left.map(|input| (session, input)));
            }
        }
        if !late.is_empty() {
            // Requeue in the background once there is a leader, so that the socket and the connection slot
            // are released immediately.
            tokio::spawn(async move {
                for (session, input) in late {
                    let _stopping = session.inputs().send(input).await;
                }
            });
        }
        self.release_memory();
        debug!(connection = %self.name, "connection closed");
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // `close` has already done this, unless the connection's task was aborted.
        self.count_channels(0);
        self.release_memory();
        self.release_claim();
        self.share.close(&self.caller.broker.admission);
        self.caller.mailbox.close();
        self.share_counts();
        self.caller.broker.clients.remove(self.caller.connection);
    }
}
