//! Buffers events until the hosts of their queues accept them. Each host has its own bounded buffer, so a shard
//! without a leader delays neither other queues nor the operation that caused the event.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;
use tracing::warn;
use warren_catalogue::routing::RouteSet;
use warren_types::{ChannelNumber, Message, PublishToken, QueueHost, SessionPublish};

use crate::client::registry::INTERNAL;
use crate::context::Broker;
use crate::session::handle::SessionInput;

/// Maximum size of the events that wait for one host, and of the events that a host gets during a resource alarm.
const BACKLOG_MAX_BYTES: usize = 8 << 20;
/// Maximum number of events in one input of a session.
const BATCH_MAX: usize = 256;
/// Events are published without confirms.
const TOKEN: PublishToken =
    PublishToken { connection: INTERNAL, channel: ChannelNumber(0), opening: 0, number: 0 };

#[derive(Default)]
pub(super) struct Backlogs {
    by_host: Mutex<BTreeMap<QueueHost, Backlog>>,
    senders: TaskTracker,
}

#[derive(Default)]
struct Backlog {
    waiting: std::collections::VecDeque<SessionPublish>,
    bytes: usize,
    /// The size of the events that were accepted since an alarm began to block the host's publishers.
    bytes_during_alarm: usize,
    has_sender: bool,
    /// The number of events that were dropped since the last one was accepted.
    dropped: u64,
}

impl Backlog {
    /// Adds an event, unless that would exceed a limit. `is_blocked` is true if an alarm applies to the event.
    fn push(&mut self, publish: SessionPublish, is_blocked: bool) -> bool {
        let size = publish.message.size();
        if self.bytes + size > BACKLOG_MAX_BYTES
            || (is_blocked && self.bytes_during_alarm + size > BACKLOG_MAX_BYTES)
        {
            return false;
        }
        self.bytes_during_alarm = if is_blocked { self.bytes_during_alarm + size } else { 0 };
        self.bytes += size;
        self.waiting.push_back(publish);
        true
    }

    fn take_batch(&mut self) -> Vec<(PublishToken, SessionPublish)> {
        let count = self.waiting.len().min(BATCH_MAX);
        let batch: Vec<_> = self.waiting.drain(..count).map(|publish| (TOKEN, publish)).collect();
        self.bytes -= batch.iter().map(|(_, publish)| publish.message.size()).sum::<usize>();
        batch
    }
}

impl Broker {
    /// Buffers an event for the queues that it is routed to.
    pub(super) fn enqueue_event(&self, message: &Message, routes: &RouteSet) {
        // Both are missing only while the process exits.
        let (Ok(runtime), Some(broker)) = (Handle::try_current(), self.this().upgrade()) else { return };
        let is_about_alarm = message.routing_key.as_str().starts_with("alarm.");
        let (routes, backlogs) = (Vec::from_iter(routes.iter()), &self.events().backlogs);
        for routes in routes.chunk_by(|a, b| a.0 == b.0) {
            let Some((host, _)) = routes.first().copied() else { continue };
            let queues = routes.iter().map(|(_, queue)| *queue).collect();
            let publish = SessionPublish { queues, message: message.clone(), ..SessionPublish::default() };
            let is_blocked = !is_about_alarm && self.alarms().blocks(host);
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
                backlogs.senders.spawn_on(send(Arc::clone(&broker), host), &runtime);
            }
        }
    }

    /// Waits until the buffered events have been passed to their sessions. Called when the node stops.
    pub(crate) async fn flush_events(&self) {
        let senders = &self.events().backlogs.senders;
        senders.close();
        senders.wait().await;
    }
}

/// Passes a host's events to its session, in order, until none are left.
async fn send(broker: Arc<Broker>, host: QueueHost) {
    let session = broker.session(host);
    loop {
        let batch = {
            let mut by_host = broker.events().backlogs.by_host.lock();
            let backlog = by_host.entry(host).or_default();
            if backlog.waiting.is_empty() {
                backlog.has_sender = false;
                backlog.waiting.shrink_to(BATCH_MAX);
                return;
            }
            backlog.take_batch()
        };
        let mut input = SessionInput::publish(batch);
        session.reserve_capacity(&mut input).await;
        let _stopping = session.inputs().send(input).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn megabyte() -> SessionPublish {
        let message = Message { body: vec![0; 1 << 20].into(), ..Message::default() };
        SessionPublish { message, ..SessionPublish::default() }
    }

    #[test]
    fn a_full_backlog_drops_events_until_it_is_drained() {
        let mut backlog = Backlog::default();
        assert_eq!((0..20).filter(|_| backlog.push(megabyte(), false)).count(), 8);
        assert_eq!(backlog.take_batch().len(), 8);
        assert!(backlog.push(megabyte(), false));
    }

    #[test]
    fn an_alarm_limits_events_even_if_the_host_accepts_them() {
        let mut backlog = Backlog::default();
        let mut send = |is_blocked| backlog.push(megabyte(), is_blocked) && backlog.take_batch().len() == 1;
        assert_eq!((0..20).filter(|_| send(true)).count(), 8);
        assert!(send(false));
        assert!(send(true), "the next alarm has its own limit");
    }
}
