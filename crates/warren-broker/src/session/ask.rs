//! Sends requests to a queue's leader, with a timeout.

use std::sync::Arc;
use std::time::Duration;

use warren_catalogue::no_queue;
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::{AmqpError, QueueHost, QueueSpec, ReplyCode};

use super::Sessions;

/// Timeout for a request to a queue's leader. It is longer than a failover takes.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the 541 error for a leader that did not respond in time.
pub(crate) fn leader_timeout(spec: &QueueSpec) -> AmqpError {
    AmqpError::new(
        ReplyCode::InternalError,
        format!("the leader of queue '{}' in vhost '{}' did not respond in time", spec.name, spec.vhost),
    )
}

/// Sends a request to a queue's leader, and waits up to [`LEADER_TIMEOUT`] for the response.
///
/// # Errors
/// Returns 541 on a timeout, or 404 if the queue has been deleted.
pub(crate) async fn ask(
    sessions: &Arc<Sessions>,
    spec: &QueueSpec,
    ask: SessionRequest,
) -> Result<SessionResponse, AmqpError> {
    request_with_host(sessions, spec, ask).await.map(|(response, _)| response)
}

/// Like [`ask`], but also returns the host that responded. A transient queue moves when its node is lost, in
/// which case the request is resent to the new host.
///
/// # Errors
/// Returns the same errors as [`ask`].
pub(crate) async fn request_with_host(
    sessions: &Arc<Sessions>,
    spec: &QueueSpec,
    ask: SessionRequest,
) -> Result<(SessionResponse, QueueHost), AmqpError> {
    request_within(sessions, spec, ask, LEADER_TIMEOUT).await
}

async fn request_within(
    sessions: &Arc<Sessions>,
    spec: &QueueSpec,
    ask: SessionRequest,
    deadline: Duration,
) -> Result<(SessionResponse, QueueHost), AmqpError> {
    let mut revisions = sessions.cluster.catalogue().revision();
    let asked = async {
        loop {
            revisions.borrow_and_update();
            let now = sessions.cluster.catalogue().read().queue_by_id(spec.id).map(|spec| spec.host);
            let host = match (spec.host, now) {
                (QueueHost::Shard(_), _) => spec.host,
                (QueueHost::Node(..), Some(host)) => host,
                (QueueHost::Node(..), None) => return Some((SessionResponse::NoQueue, spec.host)),
            };
            let session = sessions.get(host);
            let moved = async {
                while sessions.cluster.catalogue().read().queue_by_id(spec.id).map(|spec| spec.host)
                    == Some(host)
                {
                    if revisions.changed().await.is_err() {
                        std::future::pending().await
                    }
                }
            };
            tokio::select! {
                biased;
                response = session.ask(ask.clone()) => return Some((response?, host)),
                () = moved, if matches!(host, QueueHost::Node(..)) => {}
            }
        }
    };
    match tokio::time::timeout(deadline, asked).await {
        Ok(Some((SessionResponse::NoQueue, _))) => Err(no_queue(&spec.vhost, &spec.name)),
        Ok(Some(answered)) => Ok(answered),
        Ok(None) | Err(_) => Err(leader_timeout(spec)),
    }
}

/// Returns a queue's ready message count and consumer count. `request` is an `Info` or a `Declare`.
///
/// # Errors
/// Returns 541 on a timeout, or 404 if the queue has been deleted.
pub(crate) async fn leader_counts(
    sessions: &Arc<Sessions>,
    spec: &QueueSpec,
    request: SessionRequest,
    timeout: Duration,
) -> Result<(u64, u32), AmqpError> {
    match request_within(sessions, spec, request, timeout).await? {
        (SessionResponse::Info(counts), _) => Ok((counts.ready, counts.consumers)),
        (other, _) => Err(unexpected(&other)),
    }
}

/// Returns the 541 error for a response that does not match its request.
pub(crate) fn unexpected(response: &SessionResponse) -> AmqpError {
    AmqpError::new(
        ReplyCode::InternalError,
        format!("unexpected response from a queue's leader: {response:?}"),
    )
}
