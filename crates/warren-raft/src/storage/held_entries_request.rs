//! The leader's side of [`kind::HELD_ENTRIES`].

use std::time::Duration;

use warren_rpc::{Peers, RpcError};
use warren_store::shard::LiveSet;
use warren_types::{GroupId, NodeId};

use super::live_set_codec;
use crate::kind;

/// The follower may have to verify all files of a corrupt store. It continues with that after a timeout.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the ranges of entries that a follower holds.
///
/// # Errors
/// Fails if the follower does not respond.
pub(crate) async fn ask(
    peers: &Peers,
    target: NodeId,
    group: GroupId,
    live: &LiveSet,
) -> Result<Vec<(u64, u64)>, RpcError> {
    let response =
        peers.call(target, group, kind::HELD_ENTRIES, live_set_codec::encode(live), TIMEOUT).await?;
    let decode = |numbers: &[[u8; 8]; 2]| numbers.map(u64::from_le_bytes).into();
    Ok(response.as_chunks().0.as_chunks().0.iter().map(decode).collect())
}
