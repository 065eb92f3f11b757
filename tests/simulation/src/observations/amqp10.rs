//! The records and checks that only AMQP 1.0 clients need. Their links check credit and windows themselves.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{MessageId, Observations};
use crate::network::Host;

#[derive(Default)]
pub(super) struct Amqp10Records {
    /// Each published message, from its properties to its footer.
    bare_messages: BTreeMap<MessageId, Bytes>,
    /// The sessions that have sent a drain or an echo, and have not received the flow for it.
    awaiting_flow: BTreeSet<u64>,
    accepted: u64,
    deliveries: u64,
    drains: u64,
}

impl Amqp10Records {
    pub(super) fn record_confirm(&mut self, id: MessageId) {
        self.accepted += u64::from(self.bare_messages.contains_key(&id));
    }
}

/// What the AMQP 1.0 clients have achieved so far.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub(crate) published: usize,
    pub(crate) accepted: u64,
    pub(crate) deliveries: u64,
    pub(crate) drains: u64,
}

impl Observations {
    pub(crate) fn record_bare_message(&self, id: MessageId, bare: Bytes) {
        self.0.lock().amqp10.bare_messages.insert(id, bare);
    }

    /// Checks that a delivery has the bytes that were published. Returns false if the message was published with
    /// AMQP 0-9-1, and so had no bare message.
    pub(crate) fn check_bare_message(&self, id: MessageId, bare: &[u8]) -> bool {
        let mut inner = self.0.lock();
        inner.amqp10.deliveries += 1;
        let Some(published) = inner.amqp10.bare_messages.get(&id) else { return false };
        if published != bare {
            inner.violation(format_args!("changed: the bare message of {id} differs from the published one"));
        }
        true
    }

    /// Records that a session has sent a drain or an echo.
    pub(crate) fn record_flow_request(&self, session: u64) {
        self.0.lock().amqp10.awaiting_flow.insert(session);
    }

    /// Records the response to a session's drain or echo.
    pub(crate) fn record_flow(&self, session: u64, is_drain: bool) {
        let mut inner = self.0.lock();
        inner.trace.record(format_args!("session {session} receives its flow"));
        inner.amqp10.awaiting_flow.remove(&session);
        inner.amqp10.drains += u64::from(is_drain);
    }

    /// Returns an attached session whose drain or echo has no response yet.
    pub(crate) fn session_awaiting_flow(&self) -> Option<u64> {
        let inner = self.0.lock();
        let is_attached = |session: &u64| inner.sessions.get(session).is_some_and(|of| of.ended.is_none());
        inner.amqp10.awaiting_flow.iter().copied().find(is_attached)
    }

    pub(crate) fn amqp10_progress(&self) -> Progress {
        let inner = self.0.lock();
        Progress {
            published: inner.messages.len(),
            accepted: inner.amqp10.accepted,
            deliveries: inner.amqp10.deliveries,
            drains: inner.amqp10.drains,
        }
    }

    /// Whether a fault has affected the machine at or after `since_ms`.
    pub(crate) fn had_fault_since(&self, host: Host, since_ms: u64) -> bool {
        self.0.lock().fault_timeline.last_fault_ms(host).is_some_and(|at| at >= since_ms)
    }
}
