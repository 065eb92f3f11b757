//! Asks a stream's leader about the stream. A follower's answer could be out of date.

use warren_proto::session::SessionRequest;
use warren_proto::stream::status_request::Extra;
use warren_proto::stream::{Status, StatusRequest, request, response};
use warren_types::stream::StreamOffset;
use warren_types::{AmqpError, Position, QueueSpec};

use super::rpc::{call_leader, stream_id};
use super::state::Streams;
use crate::session::ask::{LEADER_TIMEOUT, ask, leader_timeout};

impl Streams {
    /// Returns a stream's offsets and size, with its producers and stored offsets.
    ///
    /// # Errors
    /// Returns 404 if the stream has been deleted, or 541 if its leader does not respond.
    pub async fn stream_status(&self, spec: &QueueSpec) -> Result<Status, AmqpError> {
        Box::pin(status(self, spec, Some(Extra::References(true)))).await
    }
}

/// Waits until the leader has applied the chunks and stored offsets that this node has sent it so far.
pub(super) async fn await_writes(streams: &Streams, spec: &QueueSpec) -> Result<(), AmqpError> {
    ask(&streams.sessions, spec, SessionRequest::Info { queue: spec.id, uses: false, after_deaths: false })
        .await
        .map(drop)
}

/// Waits until the leader has committed a new record. Later statuses then reflect every publish that was confirmed
/// before this call. Otherwise they may come from a leader that has just been deposed.
pub(crate) async fn confirm_leader(streams: &Streams, spec: &QueueSpec) -> Result<(), AmqpError> {
    // A browse waits for a commit even if it reads nothing.
    let browse = SessionRequest::Browse { queue: spec.id, after: Position(u64::MAX), max_messages: 0 };
    ask(&streams.sessions, spec, browse).await.map(drop)
}

/// Returns a stream's status, which reflects everything that this node has sent to it.
pub(crate) async fn status(
    streams: &Streams,
    spec: &QueueSpec,
    extra: Option<Extra>,
) -> Result<Status, AmqpError> {
    await_writes(streams, spec).await?;
    let request = request::Kind::Status(StatusRequest { stream: stream_id(spec), extra });
    let retried = async {
        loop {
            if let Some(response::Kind::Status(status)) = call_leader(streams, spec, request.clone()).await {
                return status;
            }
        }
    };
    tokio::time::timeout(LEADER_TIMEOUT, retried).await.map_err(|_| leader_timeout(spec))
}

/// Returns the first offset of the chunk at which a subscription starts.
pub(crate) async fn resolve(
    streams: &Streams,
    spec: &QueueSpec,
    offset: StreamOffset,
) -> Result<u64, AmqpError> {
    let extra = match offset {
        StreamOffset::Offset(offset) => Some(Extra::ChunkAtOffset(offset)),
        StreamOffset::Since(time) => Some(Extra::ChunkAtTimeMs(time.0)),
        StreamOffset::First | StreamOffset::Last | StreamOffset::Next => None,
    };
    let status = status(streams, spec, extra).await?;
    Ok(match offset {
        StreamOffset::First => status.first,
        StreamOffset::Last => status.last_chunk,
        StreamOffset::Next | StreamOffset::Offset(_) | StreamOffset::Since(_) => {
            status.found.unwrap_or(status.next)
        }
    })
}
