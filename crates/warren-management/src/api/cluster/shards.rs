//! The status of the Raft groups, and the number of shards. RabbitMQ has no such routes.

use std::collections::HashMap;

use warren_api::Shard;
use warren_broker::admin::{SHARD_COUNT_MAX, ShardInfo};

use crate::api::{ApiRequest, NodeNames};
use crate::error::ApiError;
use crate::request::body;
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
        let mut shards = self.admin.current_shards();
        for shard in &mut shards {
            // Use only the current leader's report, because a former leader may still report a lag.
            shard.lag =
                shard.leader.and_then(|leader| lags.remove(&(shard.shard, leader))).unwrap_or_default();
        }
        let names = self.node_names();
        Ok(Reply::list(shards.iter().map(|shard| describe_shard(shard, &names))))
    }

    /// Adds shards until the cluster has the requested number.
    pub(crate) async fn put_shard_count(&self) -> Result<Reply, ApiError> {
        self.body.require_keys(&["count"])?;
        self.body.deny_unknown_keys(&["count"])?;
        let count = self.body.get("count").and_then(body::integer).and_then(|count| count.try_into().ok());
        let invalid =
            || ApiError::BadRequest(format!("count must be an integer from 1 to {SHARD_COUNT_MAX}"));
        self.admin.set_shard_count(count.ok_or_else(invalid)?).await?;
        Ok(Reply::NoContent)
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
