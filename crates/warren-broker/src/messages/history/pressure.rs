//! Keeps histories from filling this node's disk. They may use the disk only while they leave as much space free above
//! the disk limit as they take themselves, up to [`HEADROOM_BYTES`]. The oldest entries thus go well before the alarm.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use warren_proto::history::HistoryUsage;
use warren_proto::operate::history::HistoryRequest;
use warren_proto::operate::{OperatorRequest, Reply};
use warren_raft::blocking;
use warren_types::{GroupId, ShardId};

use crate::session::Sessions;

/// The headroom above the disk limit that is enough for any history. Erased entries leave the disk at a later
/// checkpoint, and publishers fill it meanwhile.
const HEADROOM_BYTES: u64 = 4 << 30;
/// Timeout for a leader's response. The next measurement repeats the request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the leaders of this node's shards to shrink their histories, if they are too large for `headroom`, which is
/// the free space above the disk limit. Returns whether they are.
pub(crate) async fn relieve(sessions: &Arc<Sessions>, headroom: u64) -> bool {
    let cluster = &sessions.cluster;
    if headroom >= HEADROOM_BYTES || !cluster.is_admitting_clients() {
        return false;
    }
    let shards: Vec<ShardId> = cluster.catalogue().read().shards().map(|shard| shard.shard).collect();
    let replicas: Vec<_> = shards.into_iter().filter_map(|shard| cluster.raft().replica(shard)).collect();
    let measure =
        move || Vec::from_iter(replicas.iter().map(|replica| (replica.shard(), replica.total_history())));
    let sizes: Vec<(ShardId, HistoryUsage)> = blocking(measure).await.unwrap_or_default();
    let total = sizes.iter().map(|(_, usage)| usage.disk_bytes()).fold(0, u64::saturating_add);
    let keep = allowed_bytes(total, headroom);
    if keep >= total {
        return false;
    }
    let shrink = |(shard, usage): (ShardId, HistoryUsage)| async move {
        let request = HistoryRequest::Shrink { shard, keep_bytes: usage.scaled(keep, total).disk_bytes() };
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
    join_all(sizes.into_iter().filter(|(_, usage)| usage.messages > 0).map(shrink)).await;
    true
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
