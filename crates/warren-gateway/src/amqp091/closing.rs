//! How a connection ends, from either side, and what happens to its deliveries then.

use std::time::Duration;

use tokio::time::Instant;
use tracing::debug;
use warren_amqp::{Action, Ending};
use warren_broker::client::View;
use warren_types::request::ReturnReason;
use warren_types::{DeliveryRef, SubscriptionId};

use super::pending::Done;
use super::{Connection, LINGER, READ_MAX};

/// How long a server's `connection.close` waits for the deletion of the connection's exclusive queues.
const RELEASE_WAIT: Duration = Duration::from_secs(2);
/// How long the server waits for the answer to its `connection.close`.
const CLOSE_OK_WAIT: Duration = Duration::from_secs(10);

/// How a connection ends, and the deadline for it.
pub(super) struct Ended {
    pub(super) deadline: Instant,
    /// Whether to close the sending side once everything is written, so that the client sees the end.
    pub(super) half_closes: bool,
    pub(super) discard_input: bool,
}

impl Connection {
    pub(super) fn end(&mut self, ending: Ending) {
        // Half-closed only when no virtual host was opened. After a `close-ok` the client closes the socket,
        // and some clients take an earlier end by the server for an error.
        let half_closes = ending == Ending::Graceful && !self.client.vhost_is_open();
        let (wait, discard_input) = match ending {
            Ending::Graceful => (LINGER, true),
            Ending::ByServer => (CLOSE_OK_WAIT, true),
            Ending::Done => (Duration::ZERO, false),
            Ending::Silent { delay_ms } => (Duration::from_millis(delay_ms), true),
        };
        if ending == Ending::ByServer && self.client.owns_queues() && self.pending.is_none() {
            // A client that sees the close may declare its exclusive queues again at once.
            self.holds_back = true;
            let released = self.client.release_queues();
            self.wait_for(async move {
                Done::ReleasedBeforeClose(tokio::time::timeout(RELEASE_WAIT, released).await.is_ok())
            });
        }
        self.ending = Some(Ended { deadline: Instant::now() + wait, half_closes, discard_input });
    }

    /// Handles the loss of the socket without a `close`. What the client sent before is still carried out, if
    /// that does not take long.
    pub(super) fn vanish(&mut self) {
        if self.vanished.is_none() {
            self.vanished = Some(Instant::now() + LINGER);
            // Other consumers can get the messages for this client.
            let consumers = self.client.subscriptions();
            self.channel_closed(&[], &[], &consumers);
        }
    }

    /// Discards input after the end, except for a close-ok.
    pub(super) fn discard(&mut self) {
        while let Some(action) = self.machine.next(&mut self.input, &mut self.out) {
            match action {
                Action::Closed(ending) => self.end(ending),
                Action::ChannelClosed { returned, waiting, subscriptions, .. } => {
                    self.channel_closed(&returned, &waiting, &subscriptions);
                }
                Action::Publish(_)
                | Action::CheckPublish(_)
                | Action::RolledBack { .. }
                | Action::Route
                | Action::Authenticate { .. }
                | Action::OpenVhost { .. }
                | Action::Settle { .. }
                | Action::Prefetch { .. }
                | Action::Request { .. }
                | Action::Closing => {}
            }
        }
        // A closed machine does not read all of its input.
        if self.input.len() > READ_MAX {
            self.input.clear();
        }
    }

    /// Requeues the deliveries of a closed channel and ends its consumers.
    pub(super) fn channel_closed(
        &mut self,
        returned: &[DeliveryRef],
        waiting: &[DeliveryRef],
        subscriptions: &[SubscriptionId],
    ) {
        // Consumers end first: the requeued messages must not be delivered to them again.
        for subscription in subscriptions {
            self.client.unsubscribe(*subscription);
        }
        self.client.return_deliveries(returned, ReturnReason::Failed);
        self.client.return_deliveries(waiting, ReturnReason::NeverDelivered);
        self.note_state();
    }

    /// The socket is gone, or the close is done: everything the connection held goes back.
    pub(super) async fn clean_up(&mut self) {
        self.pending = None;
        self.give_up_requests();
        for action in self.machine.disconnected() {
            match action {
                Action::ChannelClosed { channel, returned, waiting, subscriptions, .. } => {
                    self.client.forget_transaction(channel);
                    self.channel_closed(&returned, &waiting, &subscriptions);
                }
                // What the client sent before the end is still carried out.
                Action::Publish(_) | Action::Settle { .. } => self.act(action),
                Action::CheckPublish(_)
                | Action::RolledBack { .. }
                | Action::Route
                | Action::Authenticate { .. }
                | Action::OpenVhost { .. }
                | Action::Request { .. }
                | Action::Prefetch { .. }
                | Action::Closing
                | Action::Closed(_) => {}
            }
        }
        // Publishes that this node's catalogue cannot route are dropped: there is no client left to tell.
        self.route(&View::Current);
        let leftover = self.client.subscriptions();
        self.channel_closed(&[], &[], &leftover);
        self.requeue_deferred();
        self.client.close().await;
        debug!(connection = %self.client.name(), "closed");
    }
}
