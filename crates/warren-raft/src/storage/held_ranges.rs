//! Asks a follower which messages of its streams it already has, so that its snapshot can leave them out.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use warren_rpc::{CallError, Peers, RpcError};
use warren_store::{HeldRange, Replica};
use warren_types::{GroupId, NodeId, Position, QueueId};

use crate::kind;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns what a follower holds.
///
/// # Errors
/// Fails if the follower does not respond. It may be just starting, and would then receive all of its streams again.
pub(crate) async fn ask(
    peers: &Peers,
    target: NodeId,
    group: GroupId,
) -> Result<BTreeMap<QueueId, HeldRange>, RpcError> {
    let response = peers.call(target, group, kind::HELD_RANGES, Bytes::new(), TIMEOUT).await?;
    let decode = |numbers: &[[u8; 8]; 4]| {
        let [queue, opened_at, first, end] = numbers.map(u64::from_le_bytes);
        (QueueId(queue), HeldRange { opened_at, first: Position(first), end: Position(end) })
    };
    Ok(response.as_chunks().0.as_chunks().0.iter().map(decode).collect())
}

/// Responds to [`kind::HELD_RANGES`].
pub(crate) fn respond(replica: Option<&Replica>) -> Result<Bytes, CallError> {
    let replica =
        replica.ok_or_else(|| CallError::NotUnderstood("the metadata group has no streams".to_owned()))?;
    let ranges = replica.held_ranges().into_iter();
    let numbers = ranges.flat_map(|(queue, held)| [queue.0, held.opened_at, held.first.0, held.end.0]);
    Ok(numbers.flat_map(u64::to_le_bytes).collect())
}
