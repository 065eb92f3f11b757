//! Keeps histories from filling this node's disk or memory. They may use the disk only while they leave as much space
//! free above the disk limit and [`MARGIN_BYTES`] as they take themselves, up to [`HEADROOM_BYTES`]. The oldest entries
//! thus go well before an alarm. Evictable parked messages count as history here, but go only once the others are gone.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use warren_proto::history::{HistoryUsage, Reclaimable};
use warren_proto::operate::history::HistoryRequest;
use warren_proto::operate::{OperatorRequest, Reply};
use warren_queue::share_evictable;
use warren_raft::blocking;
use warren_types::{GroupId, ShardId};

use crate::session::Sessions;

/// The headroom above the disk limit that is enough for any history. Erased entries leave the disk at a later
/// checkpoint, and publishers fill it meanwhile.
const HEADROOM_BYTES: u64 = 4 << 30;
/// Histories get none of this space above the disk limit. If publishers outrun the erasures and reach it, they wait.
pub(crate) const MARGIN_BYTES: u64 = 64 << 20;
/// Histories may take this fraction of the memory limit.
const MEMORY_DIVISOR: u64 = 4;
/// Timeout for a leader's response. The next measurement repeats the request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a check of this node's histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// There are none, or there is plenty of space.
    Unconcerned,
    /// They fit for now.
    Fitting,
    /// They are too large, and their leaders have been asked to shrink them.
    Shrinking,
}

/// Shrinks the histories if they are too large for `headroom`, which is the free space above the disk limit.
pub(crate) async fn relieve_disk(sessions: &Arc<Sessions>, headroom: u64) -> Verdict {
    let headroom = headroom.saturating_sub(MARGIN_BYTES);
    if headroom >= HEADROOM_BYTES {
        return Verdict::Unconcerned;
    }
    shrink(sessions, false, |total| allowed_bytes(total, headroom)).await
}

/// Shrinks the histories if they take more than their share of the memory limit, which is 0 if there is none.
pub(crate) async fn relieve_memory(sessions: &Arc<Sessions>, used: u64, limit: u64) {
    let share = limit / MEMORY_DIVISOR;
    if limit > 0 && used > share {
        shrink(sessions, true, |_| share).await;
    }
}

/// Asks the leaders of this node's shards to shrink their histories to what is allowed of their total size, in memory
/// or on disk.
async fn shrink(sessions: &Arc<Sessions>, is_memory: bool, allowed: impl FnOnce(u64) -> u64) -> Verdict {
    let cluster = &sessions.cluster;
    if !cluster.is_admitting_clients() {
        return Verdict::Unconcerned;
    }
    let shards: Vec<ShardId> = cluster.catalogue().read().shards().map(|shard| shard.shard).collect();
    let replicas: Vec<_> = shards.into_iter().filter_map(|shard| cluster.raft().replica(shard)).collect();
    let measure =
        move || Vec::from_iter(replicas.iter().map(|replica| (replica.shard(), replica.reclaimable())));
    let sizes: Vec<(ShardId, Reclaimable)> = blocking(measure).await.unwrap_or_default();
    let size = |usage: HistoryUsage| if is_memory { usage.memory } else { usage.disk_bytes() };
    let sum = |part: fn(&Reclaimable) -> HistoryUsage| {
        sizes.iter().map(|(_, sizes)| part(sizes)).fold(HistoryUsage::default(), HistoryUsage::saturating_add)
    };
    let (history, parked) = (sum(|sizes| sizes.history), sum(|sizes| sizes.parked));
    let total = size(history.saturating_add(parked));
    let keep = allowed(total);
    if keep >= total {
        return if total == 0 { Verdict::Unconcerned } else { Verdict::Fitting };
    }
    let evictable = Vec::from_iter(sizes.iter().map(|(_, sizes)| sizes.evictable));
    let keep_parked = (keep < size(parked)).then(|| parked.scaled(keep, size(parked)).disk_bytes());
    let shares = keep_parked.map(|keep_bytes| share_evictable(&evictable, keep_bytes)).unwrap_or_default();
    let requests = sizes.iter().enumerate().filter_map(|(at, &(shard, sizes))| {
        let keep_bytes = size(sizes.history.scaled(keep.saturating_sub(size(parked)), size(history)));
        let keep_evictable_bytes = shares.get(at).copied().filter(|share| *share < sizes.evictable.bytes);
        let request = HistoryRequest::Shrink { shard, keep_bytes, is_memory, keep_evictable_bytes };
        (sizes.history.messages > 0 || keep_evictable_bytes.is_some()).then_some((shard, request))
    });
    let shrink = |(shard, request): (ShardId, HistoryRequest)| async move {
        match cluster.leader_of(GroupId::from(shard))? {
            leader if leader == cluster.node() => {
                super::handle_request(sessions, request).await.map(Reply::History)
            }
            leader => {
                cluster
                    .request_node(leader, OperatorRequest::History(request).encode(), RESPONSE_TIMEOUT)
                    .await
            }
        }
    };
    join_all(Vec::from_iter(requests).into_iter().map(shrink)).await;
    Verdict::Shrinking
}

/// Returns how much of `total` the histories may keep. Only half of an excess goes, because it adds to the headroom.
fn allowed_bytes(total: u64, headroom: u64) -> u64 {
    let excess = total.min(HEADROOM_BYTES).saturating_sub(headroom);
    total - if headroom == 0 { excess } else { excess.div_ceil(2) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_yield_once_they_exceed_the_headroom() {
        const GIB: u64 = 1 << 30;
        let cases = [
            (100, 100, 100),
            (100, 60, 80),
            (100, 0, 0),
            (500 * GIB, 4 * GIB, 500 * GIB),
            (500 * GIB, 2 * GIB, 499 * GIB),
        ];
        for (total, headroom, allowed) in cases {
            assert_eq!(allowed_bytes(total, headroom), allowed, "{total} with {headroom} free");
        }
    }
}
