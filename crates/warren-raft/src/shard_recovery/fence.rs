//! Keeps the replicas of a shard's generations apart, and keeps the earlier ones from serving.
//!
//! A replica's generation is that of its vote. Raft would make an old replica adopt a newer term, with which the old
//! majority could win an election. Such messages therefore never reach Raft, and get no response with a term.

use std::sync::Arc;
use std::time::Duration;

use warren_rpc::CallError;
use warren_types::{Generation, LogIndex, ShardId, Term};

use crate::context::Shared;
use crate::group::Group;
use crate::metadata::client;

const READ_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(50);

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

#[cfg(test)]
mod tests {
    use super::*;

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
