//! The input queue of a session, which is bounded both in items and in message bytes.

use std::sync::Arc;

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use warren_proto::session::{SessionRequest, SessionResponse, Subscribe, SubscribeOutcome};
use warren_types::request::{Grant, ReturnReason};
use warren_types::{Position, PublishToken, QueueId, SessionPublish, SubscriptionId};

use crate::connections::registry::ClientEvent;
use crate::limits::admission::Turn;
use crate::mailbox::Mailbox;

/// The capacity of a session's input channel. The publishes from one socket read count as one input.
const INPUTS_MAX: usize = 128;
/// The maximum total size of the messages queued for a session. A single batch may exceed it.
const WAITING_MAX_BYTES: usize = 16 * 1024 * 1024;
/// The number of bytes of buffer capacity that one semaphore permit represents.
const BYTES_PER_PERMIT: usize = 1024;

/// An input that a connection sends to a session.
pub(crate) enum SessionInput {
    Publish {
        batch: Vec<(PublishToken, SessionPublish)>,
        /// The permit for the messages' buffer space, once it is acquired.
        capacity: Option<OwnedSemaphorePermit>,
        /// A bulk publisher's turn, which lasts until the messages are confirmed.
        turn: Option<Arc<Turn>>,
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
    /// Asks for the length of a consumer's queue, which is reported in its connection's mailbox.
    QueryAvailable(SubscriptionId),
    Modify {
        queue: QueueId,
        positions: Vec<Position>,
        modification: Box<warren_types::link::Modification>,
    },
    Settle {
        queue: QueueId,
        positions: Vec<Position>,
        rejected: bool,
    },
    /// Rejects deliveries without counting them as failed.
    Discard {
        queue: QueueId,
        positions: Vec<Position>,
    },
    /// Returns deliveries to their queue.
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
    /// Notifies the sender once all earlier settlements and returns are committed.
    Recorded(oneshot::Sender<()>),
    /// Like `Recorded`, but does not expedite the commit.
    RecordedLater(oneshot::Sender<()>),
    /// Notifies the sender once the host has confirmed or rejected all earlier publishes.
    PublishBarrier(oneshot::Sender<()>),
}

impl SessionInput {
    /// Creates an input that publishes a batch of messages.
    pub(crate) fn publish(batch: Vec<(PublishToken, SessionPublish)>) -> Self {
        Self::Publish { batch, capacity: None, turn: None }
    }

    /// Creates an input that requeues deliveries that no client has received.
    pub(crate) fn never_delivered(queue: QueueId, positions: Vec<Position>) -> Self {
        Self::Return { queue, positions, reason: ReturnReason::NeverDelivered }
    }

    /// Returns the total size of the messages in the input, in bytes.
    pub(crate) fn message_bytes(&self) -> usize {
        let Self::Publish { batch, .. } = self else { return 0 };
        batch.iter().map(|(_, publish)| publish.message.size()).sum()
    }

    /// Returns the number of permits that the input needs. This is 0 if the input has no messages or already
    /// holds its permits.
    fn permits_needed(&self) -> u32 {
        let Self::Publish { capacity: None, .. } = self else { return 0 };
        let bytes = self.message_bytes().clamp(1, WAITING_MAX_BYTES);
        u32::try_from(bytes.div_ceil(BYTES_PER_PERMIT)).unwrap_or(u32::MAX)
    }

    fn set_permit(&mut self, permit: OwnedSemaphorePermit) {
        if let Self::Publish { capacity, .. } = self {
            *capacity = Some(permit);
        }
    }
}

/// A handle to a session's task.
#[derive(Clone)]
pub(crate) struct SessionHandle {
    inputs: mpsc::Sender<SessionInput>,
    /// The buffer capacity for messages that are waiting for the session.
    capacity: Arc<Semaphore>,
}

impl SessionHandle {
    /// Creates the handle for a new session, and the receiver for its inputs.
    pub(super) fn new() -> (Self, mpsc::Receiver<SessionInput>) {
        let (inputs, receiver) = mpsc::channel(INPUTS_MAX);
        (Self { inputs, capacity: Arc::new(Semaphore::new(WAITING_MAX_BYTES / BYTES_PER_PERMIT)) }, receiver)
    }

    /// Creates a closed handle that accepts no inputs, for use while the node is not serving.
    pub(crate) fn stopped() -> Self {
        Self { inputs: mpsc::channel(1).0, capacity: Arc::new(Semaphore::new(1)) }
    }

    /// Sends the input if there is capacity now, and otherwise returns it. An input for a session that has
    /// ended is dropped.
    pub(crate) fn offer(&self, mut input: SessionInput) -> Option<SessionInput> {
        let permits_needed = input.permits_needed();
        if permits_needed > 0 && !self.inputs.is_closed() {
            match Arc::clone(&self.capacity).try_acquire_many_owned(permits_needed) {
                Ok(permit) => input.set_permit(permit),
                Err(_) => return Some(input),
            }
        }
        match self.inputs.try_send(input) {
            Ok(()) | Err(TrySendError::Closed(_)) => None,
            Err(TrySendError::Full(input)) => Some(input),
        }
    }

    /// Waits for capacity for the input's messages. Cancel safe.
    pub(crate) async fn reserve_capacity(&self, input: &mut SessionInput) {
        let permits_needed = input.permits_needed();
        if permits_needed == 0 {
            return;
        }
        tokio::select! {
            permit = Arc::clone(&self.capacity).acquire_many_owned(permits_needed) => {
                if let Ok(permit) = permit {
                    input.set_permit(permit);
                }
            }
            () = self.inputs.closed() => {}
        }
    }

    pub(crate) fn inputs(&self) -> &mpsc::Sender<SessionInput> {
        &self.inputs
    }

    /// Waits until all earlier settlements and returns are committed, or the node is stopping.
    pub(crate) async fn recorded(&self) {
        let (told, recorded) = oneshot::channel();
        if self.inputs.send(SessionInput::Recorded(told)).await.is_ok() {
            let _stopping = recorded.await;
        }
    }

    /// Waits until the host has confirmed or rejected all earlier publishes, or the session has ended.
    pub(crate) async fn publishes_confirmed(&self) {
        let (sender, confirmed) = oneshot::channel();
        if self.inputs.send(SessionInput::PublishBarrier(sender)).await.is_ok() {
            let _stopping = confirmed.await;
        }
    }

    /// Sends a request to the host and waits for the response. Returns `None` if the node is stopping.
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
    async fn queued_bytes_are_bounded_but_one_batch_always_fits() {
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
            let capacity = session.reserve_capacity(&mut second);
            tokio::pin!(capacity);
            assert!(tokio::time::timeout(Duration::from_millis(20), &mut capacity).await.is_err());
            drop(taken.recv().await);
            capacity.await;
        }
        assert!(session.offer(second).is_none());
    }
}
