//! Checks the guarantee of a graceful shutdown: a publish that is unconfirmed at `connection.close` is not
//! stored. The client's retry therefore creates no duplicate and cannot be overtaken by the original.

use warren_broker::BrokerConfig;

use super::{MessageId, Observations, PublishState};
use crate::network::Host;

impl Observations {
    /// Records that a node was asked to shut down.
    pub(crate) fn record_shutdown(&self, host: Host) {
        let mut inner = self.0.lock();
        let now = inner.trace.now_ms();
        inner.fault_timeline.stopped.entry(host).or_default().push(now);
    }

    /// Records the publishes that were unconfirmed when a stopping node closed a connection opened at
    /// `connected_ms`. The guarantee does not apply if the node may have timed out waiting for confirms.
    pub(crate) fn closed_by_shutdown(
        &self,
        host: Host,
        connected_ms: u64,
        unconfirmed: impl Iterator<Item = MessageId>,
    ) {
        let mut guard = self.0.lock();
        let inner = &mut *guard;
        let stops = inner.fault_timeline.stopped.get(&host).into_iter().flatten();
        let started_ms = stops.copied().find(|at| *at >= connected_ms);
        let drain_timeout_ms = BrokerConfig::default().shutdown_timeout_ms / 2;
        if started_ms.is_none_or(|started_ms| inner.trace.now_ms() >= started_ms + drain_timeout_ms) {
            return;
        }
        for id in unconfirmed {
            let Some(message) = inner.messages.get_mut(&id) else { continue };
            message.state = PublishState::Discarded;
            if message.published.queues.iter().any(|queue| inner.copies.contains_key(&(*queue, id))) {
                inner.violation(format_args!(
                    "shutdown: {id} was delivered, but not confirmed before the close"
                ));
            }
        }
    }
}
