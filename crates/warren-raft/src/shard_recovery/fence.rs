//! Keeps the replicas of a shard's generations apart, and keeps the earlier ones from serving.
//!
//! A replica's generation is that of its vote. Raft would make an old replica adopt a newer term, with which the old
//! majority could win an election. Such messages therefore never reach Raft, and get no response with a term.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;
use warren_proto::catalogue::ShardRecovery;
use warren_rpc::{CallError, PeerStatus};
use warren_types::{Generation, LogIndex, NodeId, ShardId, Term};

use crate::context::Shared;
use crate::group::Group;
use crate::membership::change;
use crate::metadata::client;

const READ_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a replica must have been without a majority before it may have missed a recovery.
const ISOLATION_MIN: Duration = Duration::from_secs(5);

/// Whether a replica may learn of a term. One without a log may join a later generation.
pub(crate) fn admits(group: &Group, term: u64) -> bool {
    let is_empty = || group.log.last_index() == LogIndex(0);
    group.id.shard().is_none() || are_compatible(group.log.committed().term, term, is_empty)
}

fn are_compatible(own: u64, other: u64, is_empty: impl FnOnce() -> bool) -> bool {
    let (own, other) = (Generation::of(Term(own)), Generation::of(Term(other)));
    own == other || (own < other && is_empty())
}

/// Like [`admits`], for a request.
pub(crate) fn check(group: &Group, term: u64) -> Result<(), CallError> {
    if admits(group, term) {
        return Ok(());
    }
    Err(CallError::Refused("this replica is of another generation of the shard".to_owned()))
}

/// Whether a leader may open its shard. A node that has just started may have missed a recovery.
pub(crate) fn may_serve(shared: &Shared, shard: ShardId, term: Term) -> bool {
    shared.catalogue_confirmed.is_cancelled()
        && Generation::of(term) >= shared.catalogue.read().shard_generation(shard)
}

/// Waits until this node's catalogue has everything that was committed before its start, and records that.
pub(crate) async fn confirm_catalogue(shared: Arc<Shared>) {
    let confirm = async {
        while client::linearize(&shared, READ_TIMEOUT).await.is_err() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        shared.catalogue_confirmed.cancel();
    };
    shared.stop.run_until_cancelled(confirm).await;
}

/// Whether `recovery` is its shard's record after a linearizable read.
pub(super) async fn is_current(shared: &Shared, recovery: ShardRecovery) -> Result<bool, String> {
    client::linearize(shared, READ_TIMEOUT).await.map_err(|error| error.to_string())?;
    Ok(shared.catalogue.read().shard_recovery(recovery.shard) == Some(recovery))
}

/// Detects that a running replica may have missed a recovery, because it was partitioned from its shard's majority, or
/// paused. A shard that keeps its majority does not depend on the metadata group for a failover.
pub(crate) struct Isolation {
    /// The last time at which a majority of the voters was connected.
    connected_at: Instant,
    /// The end of the last isolation, until a later read of the catalogue has succeeded.
    ended_at: Option<Instant>,
    read: Option<JoinHandle<()>>,
}

impl Isolation {
    pub(crate) fn new() -> Self {
        Self { connected_at: Instant::now(), ended_at: None, read: None }
    }

    /// Returns whether the catalogue has been read since the last isolation, and otherwise starts a read. It must be
    /// called much more often than [`ISOLATION_MIN`].
    pub(crate) fn poll(&mut self, shared: &Arc<Shared>, group: &Group) -> bool {
        let has_majority = has_connected_majority(shared, group);
        self.observe(Instant::now(), has_majority);
        self.ended_at.take_if(|ended_at| shared.catalogue_lease.read().was_renewed_since(*ended_at));
        if self.ended_at.is_some() && has_majority && self.read.as_ref().is_none_or(JoinHandle::is_finished) {
            let shared = Arc::clone(shared);
            self.read = Some(tokio::spawn(async move {
                // The next poll repeats a failed read.
                shared.stop.run_until_cancelled(client::linearize(&shared, READ_TIMEOUT)).await;
            }));
        }
        self.ended_at.is_none()
    }

    fn observe(&mut self, now: Instant, has_majority: bool) {
        if now.saturating_duration_since(self.connected_at) >= ISOLATION_MIN {
            self.ended_at = Some(now);
        }
        if has_majority {
            self.connected_at = now;
        }
    }
}

/// Whether a majority of a group's voters is connected to this node.
pub(crate) fn has_connected_majority(shared: &Shared, group: &Group) -> bool {
    let (me, table, voters) = (shared.options.node, shared.peers.table(), change::voters(group));
    let is_connected = |node: &&NodeId| **node == me || table.get(node).is_some_and(PeerStatus::is_connected);
    voters.iter().filter(is_connected).count() * 2 > voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_partition_or_pause_is_an_isolation() {
        let end = |polls: &[(u64, bool)]| {
            let mut isolation = Isolation::new();
            let start = isolation.connected_at;
            for (second, has_majority) in polls {
                isolation.observe(start + Duration::from_secs(*second), *has_majority);
            }
            isolation.ended_at.map(|end| (end - start).as_secs())
        };
        assert_eq!(end(&[(2, false), (4, true), (8, true)]), None);
        assert_eq!(end(&[(3, false), (6, false), (7, true), (8, true)]), Some(7));
        assert_eq!(end(&[(1, true), (9, true)]), Some(9));
    }

    #[test]
    fn only_an_empty_replica_joins_another_generation_and_never_an_earlier_one() {
        let next = Generation(1).first_term().0;
        for (own, other, expected) in [
            (3, next - 1, [true, true]),
            (next + 2, next, [true, true]),
            (3, next, [true, false]),
            (next, 3, [false, false]),
        ] {
            assert_eq!([true, false].map(|is_empty| are_compatible(own, other, || is_empty)), expected);
        }
    }
}
