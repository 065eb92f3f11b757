//! Keeps a follower up to date while it serves the readers of a stream. A leader normally delays entries and commit
//! notifications for followers, because no client waits for them.

use std::time::Duration;

use bytes::Bytes;
use warren_rpc::CallError;
use warren_types::{GroupId, LogIndex, NodeId, ShardId};

use crate::apply::Machine;
use crate::context::Shared;
use crate::group::Group;
use crate::kind;

/// How often a follower must repeat its request.
pub const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
/// How long the leader honours a request.
const FOLLOW_TTL: Duration = Duration::from_millis(1500);

/// Asks the shard's leader to report commits to this node without delay. Returns the leader's last applied entry, or
/// `None` if no other node responds as the leader.
pub(crate) async fn follow(shared: &Shared, shard: ShardId) -> Option<LogIndex> {
    let group = GroupId::from(shard);
    let leader = shared.leader_of(group).filter(|leader| *leader != shared.options.node)?;
    let response =
        shared.peers.call(leader, group, kind::FOLLOW_COMMITS, Bytes::new(), FOLLOW_TTL).await.ok()?;
    Some(LogIndex(u64::from_le_bytes(response.as_ref().try_into().ok()?)))
}

/// Responds to [`kind::FOLLOW_COMMITS`].
pub(crate) fn respond(group: &Group, from: NodeId) -> Result<Bytes, CallError> {
    let Machine::Shard(machine) = &group.machine else {
        return Err(CallError::NotUnderstood("the metadata group has no streams".to_owned()));
    };
    group.commit_waiters.register_for(from.0, FOLLOW_TTL);
    Ok(Bytes::copy_from_slice(&machine.replica().applied().0.0.to_le_bytes()))
}
