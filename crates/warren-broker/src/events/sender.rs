//! Passes routed events through their backlogs to the sessions of their queues' hosts.

use std::sync::Arc;

use tokio::runtime::Handle;
use tracing::warn;
use warren_catalogue::routing::RouteSet;
use warren_types::{ChannelNumber, ConnectionId, Message, PublishToken, QueueHost, SessionPublish};

use super::state::Events;
use crate::session::handle::SessionInput;

/// Events are published without confirms. No connection has the ID 0.
const TOKEN: PublishToken =
    PublishToken { connection: ConnectionId(0), channel: ChannelNumber(0), opening: 0, number: 0 };

impl Events {
    /// Buffers an event for the queues that it is routed to.
    pub(super) fn enqueue_event(self: &Arc<Self>, message: &Message, routes: &RouteSet) {
        let period = self.cluster.serving_period();
        // The runtime is missing only while the process exits.
        if period.has_ended() || Handle::try_current().is_err() {
            return;
        }
        let is_about_alarm = message.routing_key.as_str().starts_with("alarm.");
        let (routes, backlogs) = (Vec::from_iter(routes.iter()), &self.backlogs);
        for routes in routes.chunk_by(|a, b| a.0 == b.0) {
            let Some((host, _)) = routes.first().copied() else { continue };
            let queues = routes.iter().map(|(_, queue)| *queue).collect();
            let publish = SessionPublish { queues, message: message.clone(), ..SessionPublish::default() };
            let is_blocked = !is_about_alarm && self.alarms.blocks(host);
            let mut by_host = backlogs.by_host.lock();
            let backlog = by_host.entry(host).or_default();
            if !backlog.push(publish, is_blocked) {
                backlog.dropped += 1;
                // Logging only at powers of ten limits the number of lines.
                if backlog.dropped == 10_u64.pow(backlog.dropped.ilog10()) {
                    warn!(
                        ?host,
                        dropped = backlog.dropped,
                        "dropping events; their queue is unavailable or blocked"
                    );
                }
            } else if !std::mem::replace(&mut backlog.has_sender, true) {
                backlog.dropped = 0;
                period.spawn(backlogs.senders.track_future(send(Arc::clone(self), host)));
            }
        }
    }

    /// Drops the buffered events. The tasks that send them must have ended.
    pub(crate) fn discard_events(&self) {
        self.backlogs.by_host.lock().clear();
    }

    /// Waits until the buffered events have been passed to their sessions.
    pub(crate) async fn flush_events(&self) {
        let senders = &self.backlogs.senders;
        senders.close();
        senders.wait().await;
    }
}

/// Passes a host's events to its session, in order, until none are left.
async fn send(events: Arc<Events>, host: QueueHost) {
    let session = events.sessions.get(host);
    loop {
        let batch = {
            let mut by_host = events.backlogs.by_host.lock();
            let backlog = by_host.entry(host).or_default();
            let batch = backlog.take_batch();
            if batch.is_empty() {
                backlog.has_sender = false;
                return;
            }
            batch
        };
        let mut input = SessionInput::publish(batch.into_iter().map(|publish| (TOKEN, publish)).collect());
        session.reserve_capacity(&mut input).await;
        let _stopping = session.inputs().send(input).await;
    }
}
