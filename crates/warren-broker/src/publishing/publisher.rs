//! Sends the node's own messages to their queues and collects the confirms.
//!
//! This module neither routes nor authorizes. It passes each message on unchanged, in its native format.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use warren_types::{ChannelNumber, ConnectionId, PublishToken, QueueHost, SessionPublish};

use super::send_buffer::SendBuffer;
use crate::connections::registry::{Outcome, OutcomeMailbox};
use crate::session::Sessions;
use crate::session::handle::SessionInput;

/// A publisher without a client connection. It receives confirms until it is dropped or the node stops serving.
pub(crate) struct InternalPublisher {
    sessions: Arc<Sessions>,
    connection: ConnectionId,
    outcomes: Arc<OutcomeMailbox>,
    /// Numbers are never reused, so a late confirm cannot be mistaken for another message's.
    next_number: u64,
    unsent: BTreeMap<QueueHost, Vec<(PublishToken, SessionPublish)>>,
    buffers: BTreeMap<QueueHost, SendBuffer<(PublishToken, SessionPublish)>>,
    /// For each message, the number of outcomes that are missing, and the outcome of each of its publishes.
    in_flight: Mutex<BTreeMap<u64, (usize, Vec<Outcome>)>>,
}

impl InternalPublisher {
    pub(crate) fn new(sessions: &Arc<Sessions>) -> Self {
        let (connection, outcomes) = sessions.clients.register_internal_publisher();
        let (unsent, buffers, in_flight) = Default::default();
        Self {
            sessions: Arc::clone(sessions),
            connection,
            outcomes,
            next_number: 1,
            unsent,
            buffers,
            in_flight,
        }
    }

    /// Publishes messages, each given as its publishes, and returns the worst outcome of each. The outcome is `None` if
    /// a host has not responded in time, in which case the message may still be stored. A message without a
    /// destination is refused.
    pub(crate) async fn publish(
        mut self,
        messages: Vec<Vec<(QueueHost, SessionPublish)>>,
        timeout: Duration,
    ) -> Vec<Option<Outcome>> {
        let mut results = BTreeMap::new();
        for publishes in messages {
            results.insert(self.next_number, publishes.is_empty().then_some(Outcome::Refused));
            self.add(publishes);
        }
        let confirmed = async {
            self.send().await?;
            while !self.in_flight.get_mut().is_empty() {
                for (number, outcomes) in self.completed().await? {
                    results.insert(number, outcomes.into_iter().max());
                }
            }
            Some(())
        };
        let _late = tokio::time::timeout(timeout, confirmed).await;
        results.into_values().collect()
    }

    /// The number that the next message gets.
    pub(crate) fn next_number(&self) -> u64 {
        self.next_number
    }

    /// Adds the publishes of one message to the next batch.
    pub(crate) fn add(&mut self, publishes: Vec<(QueueHost, SessionPublish)>) {
        let (connection, number, count) = (self.connection, self.next_number, publishes.len());
        self.next_number += 1;
        if count > 0 {
            self.in_flight.get_mut().insert(number, (count, vec![Outcome::Refused; count]));
        }
        // `opening` distinguishes the publishes of one message. It is free because the node opens no channels.
        for (opening, (host, publish)) in (0..).zip(publishes) {
            let token = PublishToken { connection, channel: ChannelNumber(0), opening, number };
            self.unsent.entry(host).or_default().push((token, publish));
        }
    }

    /// Sends the batch. Returns `None` if the node has stopped serving.
    pub(crate) async fn send(&mut self) -> Option<()> {
        for (host, batch) in std::mem::take(&mut self.unsent) {
            self.sessions.get(host).inputs().send(SessionInput::publish(batch)).await.ok()?;
        }
        Some(())
    }

    /// Sends the batch without waiting, so that a busy host does not block the others.
    pub(crate) fn send_in_background(&mut self) {
        for (host, batch) in std::mem::take(&mut self.unsent) {
            let session = self.sessions.get(host);
            self.buffers.entry(host).or_default().send(session.inputs(), batch, SessionInput::publish);
        }
    }

    /// Waits for messages whose hosts have all responded. Returns their numbers, with the outcomes in the order of
    /// their publishes, or `None` if the node has stopped serving. Cancel safe.
    pub(crate) async fn completed(&self) -> Option<Vec<(u64, Vec<Outcome>)>> {
        let (mut received, mut completed) = (Vec::new(), Vec::new());
        while completed.is_empty() && self.outcomes.recv_many(&mut received, usize::MAX).await > 0 {
            let mut in_flight = self.in_flight.lock();
            completed.extend(received.drain(..).filter_map(|(token, outcome)| {
                let (missing, outcomes) = in_flight.get_mut(&token.number)?;
                *outcomes.get_mut(token.opening as usize)? = outcome;
                *missing -= 1;
                if *missing > 0 { None } else { Some((token.number, in_flight.remove(&token.number)?.1)) }
            }));
        }
        (!completed.is_empty()).then_some(completed)
    }
}

impl Drop for InternalPublisher {
    fn drop(&mut self) {
        self.sessions.clients.unregister_internal_publisher(self.connection);
    }
}
