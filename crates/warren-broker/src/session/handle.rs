//! The input queue of a session, which is bounded both in items and in message bytes.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use warren_proto::session::{SessionRequest, SessionResponse, Subscribe, SubscribeOutcome};
use warren_types::request::{Grant, ReturnReason};
use warren_types::{Position, PublishToken, QueueHost, QueueId, SessionPublish, SubscriptionId};

use crate::client::registry::ClientEvent;
use crate::mailbox::Mailbox;

/// Inputs that may wait for a session; each is a batch of one connection's read.
const INPUTS_MAX: usize = 128;
/// Bytes of messages that may wait for a session; one batch always may.
const WAITING_MAX_BYTES: usize = 16 * 1024 * 1024;
/// The unit in which buffer capacity for messages is counted.
const PIECE_BYTES: usize = 1024;

/// An input that a connection sends to a session.
pub(crate) enum SessionInput {
    Publish {
        batch: Vec<(PublishToken, SessionPublish)>,
        /// The permit for the messages' buffer space, once it is acquired.
        room: Option<OwnedSemaphorePermit>,
    },
    Subscribe {
        subscribe: Subscribe,
        mailbox: Arc<Mailbox<ClientEvent>>,
        outcome: oneshot::Sender<SubscribeOutcome>,
    },
    Unsubscribe(SubscriptionId),
    SetPrefetch {
        subscription: SubscriptionId,
        prefetch: u32,
    },
    Grant(SubscriptionId, Grant),
    Settle {
        queue: QueueId,
        positions: Vec<Position>,
        rejected: bool,
    },
    /// Deliveries return to their queue.
    Return {
        queue: QueueId,
        positions: Vec<Position>,
        reason: ReturnReason,
    },
    Credit {
        subscription: SubscriptionId,
        messages: u32,
        bytes: u64,
    },
    Request {
        ask: SessionRequest,
        answer: oneshot::Sender<SessionResponse>,
    },
    /// Answers when all settlements and returns so far are recorded.
    Recorded(oneshot::Sender<()>),
    /// Answers when the host has confirmed or refused all publishes so far.
    PublishBarrier(oneshot::Sender<()>),
}

impl SessionInput {
    /// Messages to publish.
    pub(crate) fn publish(batch: Vec<(PublishToken, SessionPublish)>) -> Self {
        Self::Publish { batch, room: None }
    }

    /// Deliveries that no client has seen.
    pub(crate) fn never_delivered(queue: QueueId, positions: Vec<Position>) -> Self {
        Self::Return { queue, positions, reason: ReturnReason::NeverDelivered }
    }

    /// Bytes of the messages in the input.
    pub(crate) fn message_bytes(&self) -> usize {
        let Self::Publish { batch, .. } = self else { return 0 };
        batch.iter().map(|(_, publish)| publish.message.size()).sum()
    }

    /// The capacity that the input needs, in units. It is 0 for inputs without messages and for those that
    /// already have a permit.
    fn pieces(&self) -> u32 {
        let Self::Publish { room: None, .. } = self else { return 0 };
        let bytes = self.message_bytes().clamp(1, WAITING_MAX_BYTES);
        u32::try_from(bytes.div_ceil(PIECE_BYTES)).unwrap_or(u32::MAX)
    }

    fn give_room(&mut self, permit: OwnedSemaphorePermit) {
        if let Self::Publish { room, .. } = self {
            *room = Some(permit);
        }
    }
}

/// A node's sessions, one per host.
#[derive(Default)]
pub(crate) struct Sessions(RwLock<HashMap<QueueHost, SessionHandle>>);

impl Sessions {
    /// The session with a host; `start` starts it at the first use.
    pub(super) fn get_or_start(
        &self,
        host: QueueHost,
        start: impl FnOnce() -> SessionHandle,
    ) -> SessionHandle {
        if let Some(session) = self.0.read().get(&host) {
            return session.clone();
        }
        self.0.write().entry(host).or_insert_with(start).clone()
    }

    pub(super) fn all(&self) -> Vec<SessionHandle> {
        self.0.read().values().cloned().collect()
    }
}

/// A handle to a session's task.
#[derive(Clone)]
pub(crate) struct SessionHandle {
    inputs: mpsc::Sender<SessionInput>,
    /// The buffer capacity for messages that are waiting for the session.
    room: Arc<Semaphore>,
}

impl SessionHandle {
    /// The handle of a new session, and the receiver of its inputs.
    pub(super) fn new() -> (Self, mpsc::Receiver<SessionInput>) {
        let (inputs, receiver) = mpsc::channel(INPUTS_MAX);
        (Self { inputs, room: Arc::new(Semaphore::new(WAITING_MAX_BYTES / PIECE_BYTES)) }, receiver)
    }

    /// A session that takes nothing: the node is stopping.
    pub(crate) fn stopped() -> Self {
        Self { inputs: mpsc::channel(1).0, room: Arc::new(Semaphore::new(1)) }
    }

    /// Sends the input if there is capacity now, and otherwise returns it. An input for a session that has
    /// ended is dropped.
    pub(crate) fn offer(&self, mut input: SessionInput) -> Option<SessionInput> {
        let pieces = input.pieces();
        if pieces > 0 && !self.inputs.is_closed() {
            match Arc::clone(&self.room).try_acquire_many_owned(pieces) {
                Ok(permit) => input.give_room(permit),
                Err(_) => return Some(input),
            }
        }
        match self.inputs.try_send(input) {
            Ok(()) | Err(TrySendError::Closed(_)) => None,
            Err(TrySendError::Full(input)) => Some(input),
        }
    }

    /// Waits for capacity for the input's messages. Cancel safe.
    pub(crate) async fn make_room(&self, input: &mut SessionInput) {
        let pieces = input.pieces();
        if pieces == 0 {
            return;
        }
        tokio::select! {
            permit = Arc::clone(&self.room).acquire_many_owned(pieces) => {
                if let Ok(permit) = permit {
                    input.give_room(permit);
                }
            }
            () = self.inputs.closed() => {}
        }
    }

    pub(crate) fn inputs(&self) -> &mpsc::Sender<SessionInput> {
        &self.inputs
    }

    /// Waits until all settlements and returns so far are recorded, or the node is stopping.
    pub(crate) async fn recorded(&self) {
        let (told, recorded) = oneshot::channel();
        if self.inputs.send(SessionInput::Recorded(told)).await.is_ok() {
            let _stopping = recorded.await;
        }
    }

    /// Waits until the host has confirmed or refused all publishes so far, or the session has ended.
    pub(crate) async fn publishes_confirmed(&self) {
        let (sender, confirmed) = oneshot::channel();
        if self.inputs.send(SessionInput::PublishBarrier(sender)).await.is_ok() {
            let _stopping = confirmed.await;
        }
    }

    /// Asks and waits. `None` when the node is stopping.
    pub(crate) async fn ask(&self, ask: SessionRequest) -> Option<SessionResponse> {
        let (answer, answered) = oneshot::channel();
        self.inputs.send(SessionInput::Request { ask, answer }).await.ok()?;
        answered.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn messages_that_wait_for_a_session_have_a_bound_in_bytes_and_one_batch_always_passes() {
        let batch = |bytes: usize| {
            let message = warren_types::Message { body: vec![0; bytes].into(), ..Default::default() };
            let token = PublishToken {
                connection: warren_types::ConnectionId(1),
                channel: warren_types::ChannelNumber(1),
                opening: 1,
                number: 0,
            };
            SessionInput::publish(vec![(token, SessionPublish { message, ..SessionPublish::default() })])
        };
        let (session, mut taken) = SessionHandle::new();
        assert!(session.offer(batch(2 * WAITING_MAX_BYTES)).is_none(), "larger than the bound, and alone");
        let mut second = session.offer(batch(1)).unwrap();
        assert!(session.offer(SessionInput::Unsubscribe(SubscriptionId(1))).is_none(), "no message");
        {
            let room = session.make_room(&mut second);
            tokio::pin!(room);
            assert!(tokio::time::timeout(Duration::from_millis(20), &mut room).await.is_err());
            drop(taken.recv().await);
            room.await;
        }
        assert!(session.offer(second).is_none());
    }
}
