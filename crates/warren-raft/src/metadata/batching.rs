//! Batches commands to the metadata group that arrive while others are in flight, so that they share one
//! entry, one round trip and one fsync. Each command keeps its own result.

use std::sync::Arc;

use bytes::Bytes;
use openraft::errors::RaftError;
use tokio::sync::oneshot;

use crate::group::Group;
use crate::metadata::attempt::Attempt;
use crate::metadata::pending_commands::{IN_FLIGHT_MAX, Outcome, encode};
use crate::types::{ClientWriteError, Data, Response};

/// Proposes an encoded command to the metadata group, which this node leads. If the future is dropped, a
/// pending command is discarded, and one in flight still takes effect.
pub(crate) async fn write(metadata: &Arc<Group>, command: Bytes) -> Outcome {
    let (sender, receiver) = oneshot::channel();
    let has_slot = {
        let mut inner = metadata.pending_commands.0.lock();
        // Without a majority nothing commits, and callers time out and retry. Drop their abandoned commands.
        while inner.waiting.front().is_some_and(|(_, caller)| caller.is_closed()) {
            inner.waiting.pop_front();
        }
        inner.waiting.push_back((command, sender));
        let has_slot = inner.in_flight < IN_FLIGHT_MAX;
        inner.in_flight += usize::from(has_slot);
        has_slot
    };
    if has_slot {
        tokio::spawn(propose_pending(Arc::clone(metadata)));
    }
    receiver.await.unwrap_or(Attempt::Stopping)
}

/// Proposes commands until none is pending.
async fn propose_pending(metadata: Arc<Group>) {
    loop {
        let (commands, callers): (Vec<Bytes>, Vec<oneshot::Sender<Outcome>>) =
            metadata.pending_commands.take().into_iter().unzip();
        let data = match commands.as_slice() {
            [] => return,
            [command] => Data::command(command.clone()),
            commands => Data::commands(encode(commands)),
        };
        let results = match metadata.raft.client_write(data).await {
            Ok(written) => match written.data {
                Response::Outcome(outcome) => vec![Attempt::Done(outcome)],
                Response::Outcomes(outcomes) => outcomes.into_iter().map(Attempt::Done).collect(),
                Response::Done => Vec::new(),
            },
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            )) => Vec::new(),
            Err(RaftError::Fatal(_)) => callers.iter().map(|_| Attempt::Stopping).collect(),
        };
        let results = results.into_iter().chain(std::iter::repeat_with(|| Attempt::Retry));
        for (caller, result) in callers.into_iter().zip(results) {
            // The caller may have given up.
            let _gone = caller.send(result);
        }
    }
}
