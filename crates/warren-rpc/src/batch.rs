//! Batches requests to a peer into one message. The heartbeats of all groups are due at the same time, and
//! sent one by one they would be most of an idle node's work.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::oneshot;
use tonic::Request;
use warren_types::{GroupId, NodeId};

use crate::generated::{CallReply, CallRequest, Calls, Replies};
use crate::shared::{Link, Shared, broken};
use crate::{CallError, MemberService, Peers, RpcError};

/// The reserved group id that marks a request as a batch. No shard has this id.
pub(crate) const BATCH_GROUP: GroupId = GroupId(u32::MAX - 1);
/// How long a batch collects further requests after the first one.
const BATCH_DELAY: Duration = Duration::from_millis(2);
/// How long the receiver waits for the requests in a batch to complete. A slower request is retried on its
/// own, so that a group that is waiting for its disk does not delay the others.
const RESPONSE_WINDOW: Duration = Duration::from_millis(20);
/// Timeout for a whole batch. Callers have their own deadlines, and a slow network may need several seconds.
const BATCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of requests in a batch.
const BATCH_MAX: usize = 1024;

/// The result of one request, or `None` if it must be resent outside a batch.
type Outcome = Option<Result<CallReply, RpcError>>;

/// The pending requests to one peer, which will form the next batch.
#[derive(Default)]
pub(crate) struct PendingCalls {
    waiting: Mutex<Vec<(CallRequest, oneshot::Sender<Outcome>)>>,
    /// The incarnation of the peer that was found not to support batches, if any.
    unsupported_by: AtomicU64,
}

/// Converts a reply to a result.
pub(crate) fn result(node: NodeId, reply: CallReply) -> Result<Bytes, RpcError> {
    match reply.error {
        0 => Ok(reply.payload),
        number => Err(RpcError::Remote { node, error: CallError::from_wire(number, reply.text) }),
    }
}

impl Peers {
    /// Like [`Peers::call`], but batches requests that several groups send at the same time and that can be
    /// delayed briefly. The peer may receive a request twice.
    ///
    /// # Errors
    /// Returns the same errors as [`Peers::call`].
    pub async fn call_batched(
        &self,
        node: NodeId,
        group: GroupId,
        kind: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, RpcError> {
        let (shared, began) = (self.shared(), Instant::now());
        let link = shared.links.lock().get(&node).cloned().ok_or(RpcError::NotConnected(node))?;
        let incarnation = shared.table.borrow().get(&node).map_or(0, |peer| peer.incarnation);
        if link.pending_calls.unsupported_by.load(Ordering::Relaxed) != incarnation {
            let request = CallRequest { group: group.0, kind, payload: payload.clone() };
            let (sender, receiver) = oneshot::channel();
            let is_first = {
                let mut waiting = link.pending_calls.waiting.lock();
                waiting.push((request, sender));
                waiting.len() == 1
            };
            if is_first {
                tokio::spawn(send(Arc::clone(shared), link, incarnation));
            }
            match tokio::time::timeout(deadline, receiver).await {
                Ok(Ok(Some(outcome))) => return outcome.and_then(|reply| result(node, reply)),
                Ok(Ok(None) | Err(_)) => {}
                Err(_) => return Err(RpcError::TimedOut(node)),
            }
        }
        self.call(node, group, kind, payload, deadline.saturating_sub(began.elapsed())).await
    }
}

/// Sends the pending batch and distributes the responses.
async fn send(shared: Arc<Shared>, link: Arc<Link>, incarnation: u64) {
    tokio::time::sleep(BATCH_DELAY).await;
    let mut batch = std::mem::take(&mut *link.pending_calls.waiting.lock());
    // The callers of requests that are dropped here resend them individually.
    batch.truncate(BATCH_MAX);
    if batch.len() < 2 {
        return;
    }
    let (calls, callers): (Vec<CallRequest>, Vec<oneshot::Sender<Outcome>>) = batch.into_iter().unzip();
    let outcomes: Vec<Outcome> = match call_batch(&shared, link.node, calls).await {
        Ok(replies) => replies.into_iter().map(|reply| (!reply.late).then_some(Ok(reply))).collect(),
        Err(RpcError::Remote { .. }) => {
            link.pending_calls.unsupported_by.store(incarnation, Ordering::Relaxed);
            return;
        }
        Err(error) => vec![Some(Err(error)); callers.len()],
    };
    for (caller, outcome) in callers.into_iter().zip(outcomes) {
        // The caller may have given up.
        let _gone = caller.send(outcome);
    }
}

async fn call_batch(
    shared: &Shared,
    node: NodeId,
    calls: Vec<CallRequest>,
) -> Result<Vec<CallReply>, RpcError> {
    let mut client = shared.connection(node)?.urgent;
    let payload = Calls { calls }.encode_to_vec().into();
    let mut request = Request::new(CallRequest { group: BATCH_GROUP.0, kind: 0, payload });
    shared.hello.read().caller().write(request.metadata_mut());
    let reply = match tokio::time::timeout(BATCH_TIMEOUT, client.call(request)).await {
        Ok(Ok(reply)) => reply.into_inner(),
        Ok(Err(status)) => return Err(broken(node, &status)),
        Err(_) => return Err(RpcError::TimedOut(node)),
    };
    let reason = |error: prost::DecodeError| RpcError::Broken { node, reason: error.to_string() };
    Replies::decode(result(node, reply)?).map(|replies| replies.replies).map_err(reason)
}

/// Handles a batch. Requests that the service does not finish promptly are marked as late.
///
/// # Errors
/// Returns [`CallError::NotUnderstood`] if the batch is malformed or contains too many requests.
pub(crate) async fn handle(
    member: &dyn MemberService,
    from: NodeId,
    payload: Bytes,
) -> Result<Bytes, CallError> {
    let calls = Calls::decode(payload).map_err(|error| CallError::NotUnderstood(error.to_string()))?.calls;
    if calls.len() > BATCH_MAX {
        return Err(CallError::NotUnderstood(format!("{} requests in one batch", calls.len())));
    }
    let mut replies = vec![CallReply { late: true, ..CallReply::default() }; calls.len()];
    let mut running: FuturesUnordered<_> = replies
        .iter_mut()
        .zip(calls)
        .map(|(reply, CallRequest { group, kind, payload })| async move {
            *reply = encode_reply(member.call(from, GroupId(group), kind, payload).await);
        })
        .collect();
    let all = async { while running.next().await.is_some() {} };
    let _late = tokio::time::timeout(RESPONSE_WINDOW, all).await;
    drop(running);
    Ok(Replies { replies }.encode_to_vec().into())
}

/// Encodes a service's result.
pub(crate) fn encode_reply(result: Result<Bytes, CallError>) -> CallReply {
    match result {
        Ok(payload) => CallReply { payload, ..CallReply::default() },
        Err(error) => {
            let (number, text) = error.to_wire();
            CallReply { error: number, text, ..CallReply::default() }
        }
    }
}
