//! The status of the Raft groups. RabbitMQ has no such route.

use std::collections::HashMap;

use warren_api::Shard;
use warren_broker::admin::ShardInfo;

use crate::api::{ApiRequest, NodeNames};
use crate::error::ApiError;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    /// Lists the Raft groups. Queries all nodes, because only a group's leader knows its replication lag.
    pub(crate) async fn shards(&self) -> Result<Reply, ApiError> {
        let mut lags: HashMap<_, Vec<_>> = HashMap::new();
        for (reporter, status) in self.admin.node_statuses().await {
            for lag in status.lags {
                lags.entry((lag.shard, reporter)).or_default().push((lag.node, lag.entries));
            }
        }
        let mut shards = self.admin.shards();
        for shard in &mut shards {
            // Use only the current leader's report, because a former leader may still report a lag.
            shard.lag =
                shard.leader.and_then(|leader| lags.remove(&(shard.shard, leader))).unwrap_or_default();
        }
        let names = self.node_names();
        Ok(Reply::list(shards.iter().map(|shard| describe_shard(shard, &names))))
    }
}

fn describe_shard(shard: &ShardInfo, names: &NodeNames) -> Shard {
    Shard {
        name: shard.shard.map_or("metadata".to_owned(), |number| number.to_string()),
        shard: shard.shard.map(|number| number.0),
        leader: shard.leader.map(|node| names.get(node)),
        members: names.all(&shard.members),
        preferred: shard.preferred.map(|node| names.get(node)),
        term: shard.term,
        last_log: shard.last_log,
        applied: shard.applied,
        settled: shard.settled,
        lag: shard.lag.iter().map(|(node, entries)| (names.get(*node), *entries)).collect(),
    }
}
