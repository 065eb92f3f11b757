//! Closes all client connections of a node that keeps running, and lets the workers of a stopping node finish.
//!
//! Clients cannot reconnect anywhere until a promotion has finished, so a drain waits for slow clients much less than
//! a shutdown does.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};
use warren_types::{AmqpError, ReplyCode};

use super::Broker;
use crate::connections::registry::{ClientEntry, ClientEvent};

/// How long links may take to settle their messages in flight. Other clients are still served in the meantime.
const LINKS_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a client may take to acknowledge its deliveries and to respond to the close.
const CLIENT_GRACE: Duration = Duration::from_millis(50);
/// A stopping node's consumers count as finished once they have sent nothing for this long.
const WORKERS_QUIET: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Broker {
    /// Closes the gate, stops the links, and closes all connections with 320. Returns when their publishes are stored
    /// and their acks are committed, or after `timeout`. The hosts must still be running.
    pub async fn drain_clients(&self, reason: &str, timeout: Duration) {
        self.drain_clients_with_grace(reason, timeout, CLIENT_GRACE).await;
    }

    /// Like [`Self::drain_clients`]. A client has `grace` to acknowledge its deliveries and to respond to the close.
    pub(super) async fn drain_clients_with_grace(&self, reason: &str, timeout: Duration, grace: Duration) {
        let started = Instant::now();
        self.refuse_clients(reason);
        if timeout.is_zero() {
            return self.close_clients_now();
        }
        let links = self.links_stopped();
        // A link whose connections are closed redelivers its messages in flight, as after a crash.
        let _slow = timeout_at(started + LINKS_TIMEOUT.min(timeout / 4), links).await;
        let connections = self.clients.len();
        let drain = async {
            let error = AmqpError::new(ReplyCode::ConnectionForced, reason);
            // The rest of the time is needed to close the connections whose confirms have timed out.
            self.close_clients(&error, grace, started + timeout / 4 * 3).await;
            self.events.flush_events().await;
            self.sessions.publishes_confirmed().await;
            self.sessions.settlements_committed().await;
        };
        if timeout_at(started + timeout, drain).await.is_ok() {
            info!(connections, elapsed_ms = started.elapsed().as_millis(), "drained clients");
        } else {
            let connections = self.open_clients().count();
            warn!(connections, "timed out draining clients; some messages may be redelivered or republished");
        }
    }

    /// Stops deliveries, and waits until the consumers are quiet or `timeout` has passed. All connections still store and
    /// confirm meanwhile, because a worker may publish its results on another one.
    pub(crate) async fn finish_deliveries(&self, timeout: Duration) {
        let workers = Vec::from_iter(self.open_clients().filter(|client| client.has_consumers()));
        for worker in &workers {
            let _gone = worker.mailbox.push(ClientEvent::StopDeliveries);
        }
        let (deadline, mut before) = (Instant::now() + timeout, 0);
        while Instant::now() < deadline {
            let received: u64 = workers.iter().map(|worker| worker.flow.read()).sum();
            if std::mem::replace(&mut before, received) == received {
                break;
            }
            sleep(WORKERS_QUIET).await;
        }
    }

    /// Closes the remaining connections without waiting for their confirms, and gives them a moment to send the reason.
    pub(super) async fn force_close_clients(&self) {
        self.close_clients_now();
        let deadline = Instant::now() + CLIENT_GRACE;
        while self.open_clients().next().is_some() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn close_clients_now(&self) {
        let error =
            AmqpError::new(ReplyCode::ConnectionForced, self.client_refusal().as_deref().unwrap_or_default());
        for client in self.open_clients() {
            let _gone = client.mailbox.push_urgent(ClientEvent::Close(error.clone()));
        }
    }

    /// Returns the connections that may still pass publishes or acks to the sessions.
    fn open_clients(&self) -> impl Iterator<Item = Arc<ClientEntry>> {
        self.clients.all().into_iter().filter(|client| !client.mailbox.is_closed())
    }

    /// Closes every connection, and waits until it has passed its last publishes and acks to the sessions. Its socket
    /// may stay open for longer.
    async fn close_clients(&self, error: &AmqpError, grace: Duration, confirms_deadline: Instant) {
        let grace_end = Instant::now() + grace;
        let mut open = self.clients.all();
        for client in &open {
            let _gone = client.close_gracefully(error.clone(), confirms_deadline);
        }
        loop {
            open.retain(|client| !client.mailbox.is_closed());
            if open.is_empty() {
                // A connection that was still in its handshake closes itself when it registers.
                open.extend(self.open_clients());
            }
            if open.is_empty() {
                return;
            }
            if Instant::now() >= grace_end {
                for client in &open {
                    let _gone = client.mailbox.push_urgent(ClientEvent::GraceExpired(error.clone()));
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
