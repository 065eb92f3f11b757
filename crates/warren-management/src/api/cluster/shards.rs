//! The status of the Raft groups, and the number of shards. RabbitMQ has no such routes.

use std::collections::HashMap;

use warren_api::{Redundancy, ReplicaMove, Shard};
use warren_broker::admin::{SHARD_COUNT_MAX, ShardDetails, ShardInfo};
use warren_types::rates::PERIOD_MS;
use warren_types::{QueueHost, ShardId};

use crate::api::{ApiRequest, NodeNames};
use crate::error::ApiError;
use crate::request::body;
use crate::response::reply::Reply;
use crate::stats::per_second;

impl ApiRequest<'_> {
    /// Lists the Raft groups. Queries all nodes, because only a group's leader knows its replication lag and its load.
    pub(crate) async fn shards(&self) -> Result<Reply, ApiError> {
        let mut shards = self.admin.current_shards();
        let (statuses, mut details, directory) = tokio::join!(
            self.admin.node_statuses(),
            self.admin.shard_details(&shards),
            self.stats.queues.directory(self.admin),
        );
        let mut lags: HashMap<_, Vec<_>> = HashMap::new();
        for (reporter, status) in statuses {
            for lag in status.lags {
                lags.entry((lag.shard, reporter)).or_default().push((lag.node, lag.entries));
            }
        }
        for shard in &mut shards {
            // Use only the current leader's report, because a former leader may still report a lag.
            shard.lag =
                shard.leader.and_then(|leader| lags.remove(&(shard.shard, leader))).unwrap_or_default();
        }
        let (names, queues) = (self.node_names(), directory?.count_by_host());
        let count_on = |shard| queues.get(&QueueHost::Shard(shard)).map_or(0, |count| *count as u64);
        Ok(Reply::list(shards.iter().map(|shard| Shard {
            queues: shard.shard.map(count_on),
            ..describe_shard(shard, &details.remove(&shard.shard).unwrap_or_default(), &names)
        })))
    }

    /// Returns the number of node failures that the cluster tolerates.
    pub(crate) async fn redundancy(&self) -> Result<Reply, ApiError> {
        let (shards, names) = (self.admin.current_shards(), self.node_names());
        let details = self.admin.shard_voters(&shards).await;
        let describe = |shard: &ShardInfo| Some(describe_shard(shard, details.get(&shard.shard)?, &names));
        let redundancy = Redundancy::of(&Vec::from_iter(shards.iter().filter_map(describe)));
        let unformed =
            || Redundancy { text: "The cluster has not formed yet".into(), ..Redundancy::default() };
        Ok(Reply::document(&redundancy.unwrap_or_else(unformed)))
    }

    /// Returns the shard to which the `shard` query parameter limits a list of queues.
    pub(crate) fn requested_shard(&self) -> Result<Option<QueueHost>, ApiError> {
        let Some((_, text)) = self.query.iter().find(|(key, value)| key == "shard" && !value.is_empty())
        else {
            return Ok(None);
        };
        let exists = |shard: &ShardId| self.admin.shards().iter().any(|group| group.shard == Some(*shard));
        match text.parse().ok().map(ShardId).filter(exists) {
            Some(shard) => Ok(Some(QueueHost::Shard(shard))),
            None => Err(ApiError::BadRequest(format!("the cluster has no shard '{text}'"))),
        }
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

fn describe_shard(shard: &ShardInfo, details: &ShardDetails, names: &NodeNames) -> Shard {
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
        queues: None,
        bytes: details.bytes,
        load: details.load.map(|load| per_second(load, PERIOD_MS)),
        copies: details.voter_count().sound,
        wanted_copies: details.wanted_copies as u64,
        voters: names.all(&details.voters),
        unsound: names.all(&details.unsound),
        replica_move: details.replica_move.as_ref().map(|found| ReplicaMove {
            from: names.all(&found.from),
            to: names.all(&found.to),
            progress_percent: found.progress_percent,
        }),
    }
}
