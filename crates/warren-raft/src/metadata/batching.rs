//! Batches commands to the metadata group that arrive while others are in flight, so that they share one
//! entry, one round trip and one fsync. Each command keeps its own result.
//!
//! Commands are batched only if every node announced support for it at its last start. During an upgrade they
//! are proposed one by one.

use std::sync::Arc;

use bytes::Bytes;
use openraft::errors::RaftError;
use tokio::sync::oneshot;

use crate::apply::Machine;
use crate::group::Group;
use crate::metadata::attempt::Tried;
use crate::metadata::pending_commands::{Outcome, UNDER_WAY_MAX, encode};
use crate::types::{ClientWriteError, Data, Response};

/// The log format that this build understands. Version 1 adds entries with several commands.
pub(crate) const LOG_FORMAT: u32 = 1;

/// Proposes an encoded command to the metadata group, which this node leads. If the future is dropped, a
/// pending command is discarded, and one in flight still takes effect.
pub(crate) async fn write(metadata: &Arc<Group>, command: Bytes) -> Outcome {
    let (tell, told) = oneshot::channel();
    let begins = {
        let mut inner = metadata.gathering.0.lock();
        // Without a majority nothing commits, and callers time out and retry. Drop their abandoned commands.
        while inner.waiting.front().is_some_and(|(_, asker)| asker.is_closed()) {
            inner.waiting.pop_front();
        }
        inner.waiting.push_back((command, tell));
        let begins = inner.under_way < UNDER_WAY_MAX;
        inner.under_way += usize::from(begins);
        begins
    };
    if begins {
        tokio::spawn(carry_out(Arc::clone(metadata)));
    }
    told.await.unwrap_or(Tried::Stopping)
}

/// Proposes commands until none is pending.
async fn carry_out(metadata: Arc<Group>) {
    loop {
        let together = match &metadata.machine {
            Machine::Catalogue(machine) => machine.all_understand(LOG_FORMAT),
            Machine::Shard(_) => false,
        };
        let (commands, askers): (Vec<Bytes>, Vec<oneshot::Sender<Outcome>>) =
            metadata.gathering.take(together).into_iter().unzip();
        let data = match commands.as_slice() {
            [] => return,
            [command] => Data::command(command.clone()),
            commands => Data::commands(encode(commands)),
        };
        let answers = match metadata.raft.client_write(data).await {
            Ok(written) => match written.data {
                Response::Outcome(outcome) => vec![Tried::Done(outcome)],
                Response::Outcomes(outcomes) => outcomes.into_iter().map(Tried::Done).collect(),
                Response::Done => Vec::new(),
            },
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            )) => Vec::new(),
            Err(RaftError::Fatal(_)) => askers.iter().map(|_| Tried::Stopping).collect(),
        };
        let answers = answers.into_iter().chain(std::iter::repeat_with(|| Tried::Again));
        for (asker, answer) in askers.into_iter().zip(answers) {
            // The caller may have given up.
            let _gone = asker.send(answer);
        }
    }
}
