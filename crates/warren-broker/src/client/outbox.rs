//! Sends a connection's inputs to the host sessions, in order. An input is sent immediately if its session
//! has capacity, and is queued otherwise.

use std::collections::VecDeque;

use tokio::sync::oneshot;
use tokio::time::Instant;
use warren_types::{PublishToken, QueueHost, SessionPublish};

use super::Client;
use super::publishing::bulk::BulkDetector;
use super::publishing::publisher::HostBatch;
use super::publishing::transactions::COMMIT_FLAG;
use crate::session::admission::weigh;
use crate::session::handle::{SessionHandle, SessionInput};

/// The work for an empty message, expressed in bytes.
const MESSAGE_COST_BYTES: usize = 256;

/// Inputs that are waiting for capacity in their sessions.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) queued: VecDeque<(SessionHandle, SessionInput)>,
    /// The batches that sessions have not admitted yet. No input may overtake them.
    turns: Vec<oneshot::Receiver<()>>,
    /// The size of those batches.
    held_bytes: usize,
    bulk: BulkDetector,
}

impl Outbox {
    pub(super) fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.turns.is_empty()
    }

    /// Returns the total size of the queued messages, in bytes.
    pub(super) fn message_bytes(&self) -> usize {
        self.queued.iter().map(|(_, input)| input.message_bytes()).sum::<usize>() + self.held_bytes
    }

    /// Waits until the sessions have admitted all batches that were sent. Cancel safe.
    pub(super) async fn admitted(&mut self) {
        while let Some(turn) = self.turns.last_mut() {
            let _dropped = turn.await;
            self.turns.pop();
        }
        self.held_bytes = 0;
    }

    /// Sends a batch that its session may hold back. If the session is full, the batch is queued like any input.
    fn send_bulk(&mut self, session: SessionHandle, batch: Vec<(PublishToken, SessionPublish)>) {
        let (turn, admitted) = oneshot::channel();
        let input = SessionInput::Publish { batch, capacity: None, turn: Some(turn) };
        let bytes = input.message_bytes();
        if let Some(SessionInput::Publish { batch, .. }) = session.offer(input) {
            self.queued.push_back((session, SessionInput::publish(batch)));
        } else {
            self.turns.push(admitted);
            self.held_bytes += bytes;
        }
    }

    /// Waits until the first input's session has capacity, then sends that input and any following ones that
    /// fit. Cancel safe.
    pub(super) async fn send_some(&mut self) {
        self.admitted().await;
        let Some((session, input)) = self.queued.front_mut() else { return };
        session.reserve_capacity(input).await;
        if let Ok(permit) = session.clone().inputs().reserve().await {
            if let Some((_, input)) = self.queued.pop_front() {
                permit.send(input);
            }
        } else {
            self.queued.pop_front();
        }
        while let Some((session, input)) = self.queued.pop_front() {
            if let Some(input) = session.offer(input) {
                self.queued.push_front((session, input));
                break;
            }
        }
    }
}

impl Client {
    /// Sends routed publishes to their sessions, marked as bulk traffic if the connection publishes a lot.
    pub(super) fn send_batches(&mut self, batches: Vec<HostBatch>) {
        for (host, batch) in batches {
            let bytes = batch
                .iter()
                .map(|(_, publish)| (publish.message.size() + MESSAGE_COST_BYTES) * publish.queues.len());
            let is_bulk = matches!(host, QueueHost::Shard(_))
                && self.outbox.bulk.record(Instant::now(), weigh(bytes.sum()))
                // Admission would split a transaction.
                && batch.first().is_some_and(|(token, _)| token.number & COMMIT_FLAG == 0);
            if is_bulk && self.outbox.queued.is_empty() {
                self.outbox.send_bulk(self.caller.broker.session(host), batch);
            } else {
                self.send(host, SessionInput::publish(batch));
            }
        }
    }

    /// Sends an input to a host's session, immediately if there is capacity and nothing is queued before it.
    pub(super) fn send(&mut self, host: QueueHost, input: SessionInput) {
        let session = self.caller.broker.session(host);
        let left = if self.outbox.is_empty() { session.offer(input) } else { Some(input) };
        self.outbox.queued.extend(left.map(|input| (session, input)));
    }
}
