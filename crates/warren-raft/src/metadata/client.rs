//! Commands to the metadata group and linearizable reads of the catalogue, from any node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use warren_proto::catalogue::{Applied, Command, Outcome};
use warren_rpc::{CallError, Peers};
use warren_types::{AmqpError, GroupId, LogIndex, NodeId};

use crate::ProposeError;
use crate::context::Shared;
use crate::group::Group;
use crate::kind;
use crate::metadata::attempt::Tried;
use crate::metadata::batching::write;
use crate::metadata::read_index::read_index;

/// Timeout for one attempt, after which the leader is looked up again.
const TRY: Duration = Duration::from_secs(3);
/// Delay before a failed request is retried.
const PAUSE: Duration = Duration::from_millis(40);

/// A request to the metadata leader.
enum Question {
    Propose { encoded: Bytes, counts: Counts },
    ReadIndex,
}

/// When a change must be in effect on the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Counts {
    /// The change may arrive a little later, because a node that misses a declaration asks the cluster.
    Soon,
    /// Every node must have the change before the client receives a response.
    AtOnce,
}

impl From<&Command> for Counts {
    fn from(command: &Command) -> Self {
        if matches!(command, Command::DeclareQueue(_)) { Self::Soon } else { Self::AtOnce }
    }
}

/// The metadata leader's response.
enum Answer {
    Outcome(Result<Applied, AmqpError>),
    Index(LogIndex),
}

/// Executes a command and waits until this node's catalogue shows the result.
pub(crate) async fn propose(
    shared: &Shared,
    command: &Command,
    deadline: Duration,
) -> Result<Result<Applied, AmqpError>, ProposeError> {
    let until = Instant::now() + deadline;
    let question = Question::Propose { encoded: command.encode(), counts: command.into() };
    match ask(shared, &question, until).await? {
        Answer::Outcome(Ok(applied)) => {
            let seen = shared.catalogue.wait_for(applied.revision);
            in_time(shared, until, seen).await?;
            Ok(Ok(applied))
        }
        Answer::Outcome(Err(refusal)) => Ok(Err(refusal)),
        Answer::Index(_) => Err(timed_out(shared)),
    }
}

/// Waits until this node's catalogue is as new as the cluster's at the moment of the call.
pub(crate) async fn linearize(shared: &Shared, deadline: Duration) -> Result<(), ProposeError> {
    let until = Instant::now() + deadline;
    match ask(shared, &Question::ReadIndex, until).await? {
        Answer::Index(index) => in_time(shared, until, shared.catalogue.wait_applied(index)).await,
        Answer::Outcome(_) => Err(timed_out(shared)),
    }
}

fn timed_out(shared: &Shared) -> ProposeError {
    ProposeError::TimedOut { leader: shared.leader_of(GroupId::METADATA) }
}

async fn in_time(
    shared: &Shared,
    until: Instant,
    wait: impl Future<Output = ()>,
) -> Result<(), ProposeError> {
    tokio::select! {
        () = wait => Ok(()),
        () = tokio::time::sleep_until(until) => Err(timed_out(shared)),
        () = shared.stop.cancelled() => Err(ProposeError::Stopping),
    }
}

/// Sends a request to the current metadata leader, retrying until the deadline.
async fn ask(shared: &Shared, question: &Question, until: Instant) -> Result<Answer, ProposeError> {
    let mut leaders = shared.leaders.subscribe();
    loop {
        if shared.stop.is_cancelled() {
            return Err(ProposeError::Stopping);
        }
        let leader = leaders.borrow_and_update().get(GroupId::METADATA);
        if let (Some(leader), Some(metadata)) = (leader, shared.groups.get(GroupId::METADATA)) {
            let left = until.saturating_duration_since(Instant::now()).min(TRY);
            let tried = if leader == shared.options.node {
                let answer = ask_here(&shared.peers, &metadata, question);
                tokio::time::timeout(left, answer).await.unwrap_or(Tried::Again)
            } else {
                ask_there(shared, leader, question, left).await
            };
            match tried {
                Tried::Done(answer) => return Ok(answer),
                Tried::Stopping => return Err(ProposeError::Stopping),
                Tried::Again => {}
            }
        }
        if Instant::now() >= until {
            return Err(ProposeError::TimedOut { leader });
        }
        tokio::select! {
            () = tokio::time::sleep(PAUSE) => {}
            _ = leaders.changed() => {}
            () = shared.stop.cancelled() => {}
        }
    }
}

async fn ask_here(peers: &Peers, metadata: &Arc<Group>, question: &Question) -> Tried<Answer> {
    match question {
        Question::Propose { encoded, counts } => {
            await_news(metadata, *counts);
            write(metadata, encoded.clone()).await.map(Answer::Outcome)
        }
        Question::ReadIndex => read_index(peers, metadata).await.map(Answer::Index),
    }
}

fn await_news(metadata: &Group, counts: Counts) {
    if counts == Counts::AtOnce {
        metadata.news.awaited_by_all();
    }
}

async fn ask_there(shared: &Shared, leader: NodeId, question: &Question, left: Duration) -> Tried<Answer> {
    let (kind, payload) = match question {
        Question::Propose { encoded, .. } => (kind::PROPOSE, encoded.clone()),
        Question::ReadIndex => (kind::READ_INDEX, Bytes::new()),
    };
    let answer = match shared.peers.call(leader, GroupId::METADATA, kind, payload, left).await {
        Ok(answer) => answer,
        Err(error) => {
            tracing::debug!(node = %leader, %error, "request to the metadata leader failed; retrying");
            return Tried::Again;
        }
    };
    let understood = match question {
        Question::Propose { .. } => {
            Outcome::decode(&answer).ok().map(|Outcome(outcome)| Answer::Outcome(outcome))
        }
        Question::ReadIndex => {
            answer.as_ref().try_into().ok().map(|index| Answer::Index(LogIndex(u64::from_le_bytes(index))))
        }
    };
    match understood {
        Some(answer) => Tried::Done(answer),
        None => {
            tracing::warn!(node = %leader, "failed to decode the metadata leader's response");
            Tried::Again
        }
    }
}

fn answer<T>(tried: Tried<T>) -> Result<T, CallError> {
    match tried {
        Tried::Done(answer) => Ok(answer),
        Tried::Again => Err(CallError::Refused("not the metadata leader now".to_owned())),
        Tried::Stopping => Err(CallError::Stopping),
    }
}

/// The metadata leader's side of [`propose`].
pub(crate) async fn answer_propose(
    metadata: &Arc<Group>,
    from: NodeId,
    payload: Bytes,
) -> Result<Bytes, CallError> {
    // The command is decoded before it is in the log, where a malformed one would stop every node.
    let decoded = Command::decode(&payload).map_err(|error| CallError::NotUnderstood(error.to_string()))?;
    metadata.news.awaited_by(from.0);
    await_news(metadata, Counts::from(&decoded));
    // The command is copied: the log keeps it for a while, and a slice would keep the whole receive buffer.
    let command = Bytes::copy_from_slice(&payload);
    answer(write(metadata, command).await).map(|outcome| Outcome(outcome).encode())
}

/// The metadata leader's side of [`linearize`].
pub(crate) async fn answer_read_index(
    peers: &Peers,
    metadata: &Arc<Group>,
    from: NodeId,
) -> Result<Bytes, CallError> {
    metadata.news.awaited_by(from.0);
    let index = answer(read_index(peers, metadata).await)?;
    Ok(Bytes::copy_from_slice(&index.0.to_le_bytes()))
}
