//! Closes a connection on the broker's request. A graceful close (shutdown, or an operator) drains first:
//!
//! 1. Deliveries stop, and so do publishes that the client would retry. Acks are still processed.
//! 2. The outstanding confirms are sent.
//! 3. Reading stops until publishes without confirms are stored too, so that publishes on the client's next
//!    connection cannot overtake them.
//! 4. `connection.close` is sent.

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;
use warren_broker::client::ClientEvent;
use warren_types::AmqpError;

use super::Connection;
use super::pending::Done;

/// How long a shutdown waits for the acks of deliveries that a client still holds. A client that acks once its
/// own publish is confirmed needs one round trip; a slow consumer must not delay the shutdown.
const ACK_GRACE: Duration = Duration::from_millis(250);

/// A graceful close in progress.
pub(super) struct Drain {
    error: AmqpError,
    /// When the connection is closed even if confirms are outstanding.
    deadline: Instant,
    /// The end of the wait for acks, once that has begun.
    acks_until: Option<Instant>,
}

impl Drain {
    /// When [`Connection::continue_drain`] is due at the latest.
    pub(super) fn wake_at(&self) -> Instant {
        self.acks_until.map_or(self.deadline, |until| until.min(self.deadline))
    }
}

impl Connection {
    /// Handles [`ClientEvent::Close`]. A second request ends the drain, since it may revoke the user's access.
    pub(super) fn on_close_request(&mut self, error: AmqpError) {
        match self.client.drain_deadline() {
            Some(deadline) if self.drain.is_none() && self.client.vhost_is_open() => {
                self.machine.start_drain();
                self.drain = Some(Box::new(Drain { error, deadline, acks_until: None }));
            }
            Some(_) | None => self.close_now(error),
        }
    }

    /// Takes the next step of a drain, if there is one.
    pub(super) fn continue_drain(&mut self) {
        if self.ending.is_some() {
            self.drain = None;
        }
        let is_confirmed = self.drain.is_some() && self.has_acted() && self.machine.is_drained();
        let Some(drain) = &mut self.drain else { return };
        let now = Instant::now();
        if now >= drain.deadline {
            warn!(
                connection = %self.client.name(),
                "timed out waiting for confirms; the client's retries may create duplicates"
            );
            return self.finish_drain();
        }
        if !is_confirmed {
            // An expired grace period must not keep waking the task.
            drain.acks_until = drain.acks_until.filter(|until| *until > now);
            return;
        }
        let awaits_acks = self.client.broker().is_stopping()
            && self.machine.channels().any(|channel| channel.unacknowledged > 0);
        if awaits_acks && now < *drain.acks_until.get_or_insert(now + ACK_GRACE) {
            return;
        }
        drain.acks_until = None;
        let stored = self.client.publishes_stored();
        self.wait_for(async move {
            stored.await;
            Done::Drained
        });
    }

    pub(super) fn finish_drain(&mut self) {
        if let Some(drain) = self.drain.take() {
            // Confirms wait in the mailbox while the client reads too slowly.
            let mut confirms = Vec::new();
            self.client.events().take(&mut confirms, |event| {
                matches!(event, ClientEvent::Confirmed(_) | ClientEvent::Rejected(_))
            });
            self.take_events(&mut confirms);
            self.close_now(drain.error);
        }
    }

    fn close_now(&mut self, error: AmqpError) {
        self.drain = None;
        self.machine.close_connection(error, &mut self.out);
        // Outstanding responses are not needed any more.
        self.pending = None;
        self.give_up_requests();
        self.stashed = None;
        self.discard();
        // Requeued together with the unacknowledged deliveries, so that the next consumer gets all in order.
        self.requeue_deferred();
    }

    /// Requeues the deliveries that were never written to the client.
    pub(super) fn requeue_deferred(&mut self) {
        for (_, host, queue, deliveries) in std::mem::take(&mut self.deferred.deliveries) {
            self.client.return_unseen(host, queue, &deliveries);
        }
    }
}
