//! The end of a connection: its deliveries are requeued, and what its client sent before is still carried
//! out.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::Client;
use super::registry::ClientEvent;
use crate::session::handle::{SessionHandle, SessionInput};

/// How long a client's last publishes may wait for capacity after its connection has ended.
const LEFTOVER_WAIT: Duration = Duration::from_secs(30);

impl Client {
    /// The deadline of a graceful close, if [`ClientEvent::Close`] asks for one. Until then the protocol accepts
    /// no new publishes, processes acks, and sends the outstanding confirms; only then does it close.
    #[must_use]
    pub fn drain_deadline(&self) -> Option<Instant> {
        self.entry.drain_deadline.get().copied()
    }

    /// Waits until every publish sent so far is stored or refused, including those that get no confirm. Call it
    /// when [`Client::has_sent`] is true. It waits for as long as a queue has no leader.
    pub fn publishes_stored(&self) -> impl Future<Output = ()> + Send + use<> {
        let broker = &self.caller.broker;
        let sessions: Vec<SessionHandle> =
            self.published_to.iter().map(|host| broker.session(*host)).collect();
        async move {
            join_all(sessions.iter().map(SessionHandle::publishes_confirmed)).await;
        }
    }

    /// Ends the client's connection, after its protocol has returned the channels' deliveries. Returns once
    /// all remaining work has been sent to the hosts.
    pub async fn close(&mut self) {
        self.count_channels(0);
        let until = Instant::now() + LEFTOVER_WAIT;
        let mut late = Vec::new();
        while let Some((session, mut input)) = self.outbox.0.pop_front() {
            let place = async {
                session.make_room(&mut input).await;
                session.inputs().reserve().await
            };
            match tokio::time::timeout_at(until, place).await {
                Ok(Ok(place)) if late.is_empty() => place.send(input),
                // A session that has ended needs no notification.
                Ok(Err(_)) => {}
                // The client is gone and waits for no confirm, so that publishes that no leader takes are
                // dropped.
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
            // Returns go out when there is a leader: neither the socket nor the connection's place waits for
            // that.
            tokio::spawn(async move {
                for (session, input) in late {
                    let _stopping = session.inputs().send(input).await;
                }
            });
        }
        self.forget_memory();
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.release_claim();
        self.caller.mailbox.close();
        self.caller.broker.clients().remove(self.caller.connection);
    }
}
