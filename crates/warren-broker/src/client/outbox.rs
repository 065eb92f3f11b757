//! Sends a connection's inputs to the host sessions, in order. An input is sent immediately if its session
//! has capacity, and is queued otherwise.

use std::collections::VecDeque;

use warren_types::QueueHost;

use super::Client;
use crate::session::handle::{SessionHandle, SessionInput};

/// Inputs that are waiting for capacity in their sessions.
#[derive(Default)]
pub(super) struct Outbox(pub(super) VecDeque<(SessionHandle, SessionInput)>);

impl Outbox {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the total size of the queued messages, in bytes.
    pub(super) fn message_bytes(&self) -> usize {
        self.0.iter().map(|(_, input)| input.message_bytes()).sum()
    }

    /// Waits until the first input's session has capacity, then sends that input and any following ones that
    /// fit. Cancel safe.
    pub(super) async fn send_some(&mut self) {
        let Some((session, input)) = self.0.front_mut() else { return };
        session.reserve_capacity(input).await;
        if let Ok(permit) = session.clone().inputs().reserve().await {
            if let Some((_, input)) = self.0.pop_front() {
                permit.send(input);
            }
        } else {
            self.0.pop_front();
        }
        while let Some((session, input)) = self.0.pop_front() {
            if let Some(input) = session.offer(input) {
                self.0.push_front((session, input));
                break;
            }
        }
    }
}

impl Client {
    /// Sends an input to a host's session, immediately if there is capacity and nothing is queued before it.
    pub(super) fn send(&mut self, host: QueueHost, input: SessionInput) {
        let session = self.caller.broker.session(host);
        let left = if self.outbox.0.is_empty() { session.offer(input) } else { Some(input) };
        self.outbox.0.extend(left.map(|input| (session, input)));
    }
}
