//! Executes the state machine's reads. Messages in memory are read at once, and all others on another thread.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use warren_queue::{Input, ReadTicket, detach_if_scattered, read_ranges};
use warren_raft::blocking;
use warren_store::Replica;
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::{Backend, HostTask};
use crate::queues::transient::TransientStore;

/// Delay before retrying a read that failed on a corrupt message.
const CORRUPT_RETRY_DELAY: Duration = Duration::from_secs(10);

impl HostTask {
    pub(super) fn load(
        &mut self,
        queue: QueueId,
        after: Position,
        max_messages: u32,
        max_bytes: u64,
        responses: &mut Vec<Input>,
    ) {
        match &self.backend {
            Backend::Transient(store) => self.read_transient(store, queue, responses, move |store| {
                let (messages, end) = store.load(queue, after, max_messages, max_bytes);
                Input::Loaded { queue, messages, end }
            }),
            Backend::Raft { .. } => {
                let (loader, max_bytes) =
                    (Arc::clone(&self.loader), usize::try_from(max_bytes).unwrap_or(usize::MAX));
                self.read_replica(queue, move |replica| {
                    let (messages, end) =
                        loader.load(replica, queue, after, max_messages as usize, max_bytes)?;
                    Ok(Input::Loaded { queue, messages, end })
                });
            }
        }
    }

    pub(super) fn read_ranges(
        &self,
        lane: QueueId,
        ticket: ReadTicket,
        ranges: Vec<PositionRange>,
        limits: (u32, u64),
        responses: &mut Vec<Input>,
    ) {
        match &self.backend {
            Backend::Transient(store) => self.read_transient(store, lane, responses, move |store| {
                let load =
                    |after, messages, bytes| Ok::<_, Infallible>(store.load(lane, after, messages, bytes));
                let Ok((messages, end)) = read_ranges(&ranges, limits, load);
                Input::Read { lane, ticket, messages, end }
            }),
            Backend::Raft { .. } => self.read_replica(lane, move |replica| {
                let max_bytes = usize::try_from(limits.1).unwrap_or(usize::MAX);
                let (messages, end) = replica.load_ranges(lane, &ranges, limits.0 as usize, max_bytes)?;
                let messages =
                    messages.into_iter().map(|stored| detach_if_scattered(&ranges, stored)).collect();
                Ok(Input::Read { lane, ticket, messages, end })
            }),
        }
    }

    pub(super) fn find_head(
        &self,
        queue: QueueId,
        max_bytes: Option<u64>,
        oldest: Option<(UnixMillis, Position)>,
        responses: &mut Vec<Input>,
    ) {
        match &self.backend {
            Backend::Raft { replica, .. } if replica.may_exceed_retention(queue, max_bytes, oldest) => {
                self.read_replica(queue, move |replica| {
                    Ok(Input::HeadFound { queue, head: replica.find_stream_head(queue, max_bytes, oldest)? })
                });
            }
            Backend::Raft { .. } | Backend::Transient(_) => {
                responses.push(Input::HeadFound { queue, head: None })
            }
        }
    }

    fn read_transient(
        &self,
        store: &Arc<TransientStore>,
        queue: QueueId,
        responses: &mut Vec<Input>,
        read: impl FnOnce(&TransientStore) -> Input + Send + 'static,
    ) {
        if !store.has_spilled(queue) {
            return responses.push(read(store));
        }
        let (store, loads) = (Arc::clone(store), self.loads.clone());
        tokio::spawn(async move {
            // The read is cancelled only if the runtime is shutting down.
            if let Ok(input) = blocking(move || read(&store)).await {
                let _stopped = loads.send((queue, Ok(input))).await;
            }
        });
    }

    /// Reads from the replica on another thread, and passes the result to the state machine.
    fn read_replica(
        &self,
        queue: QueueId,
        read: impl FnOnce(&Replica) -> Result<Input, warren_store::StoreError> + Clone + Send + 'static,
    ) {
        let Backend::Raft { replica, .. } = &self.backend else { return };
        let (replica, loads) = (replica.clone(), self.loads.clone());
        tokio::spawn(async move {
            loop {
                let (from, read) = (replica.clone(), read.clone());
                // The read is cancelled only if the runtime is shutting down.
                let Ok(result) = blocking(move || read(&from)).await else { return };
                let is_tolerated =
                    result.as_ref().is_err_and(|error| error.is_corruption() && !replica.has_failed());
                if !is_tolerated || loads.is_closed() {
                    // The host may have stopped in the meantime.
                    let _stopped = loads.send((queue, result)).await;
                    return;
                }
                // The corruption is tolerated because no other node can rebuild this one. This queue is blocked until
                // it is purged or deleted, while other queues continue.
                tokio::time::sleep(CORRUPT_RETRY_DELAY).await;
            }
        });
    }
}
