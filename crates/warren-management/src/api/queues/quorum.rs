//! The replicas of a queue in the format of RabbitMQ's quorum status.

use serde_json::Value;
use warren_api::{HealthCheck, ReplicaStatus};
use warren_types::QueueHost;

use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    /// Returns the status of each of a queue's replicas. This node knows the progress of other nodes only for
    /// shards that it leads.
    pub(crate) async fn quorum_status(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let queue = self.admin.queue(vhost, name).await.ok_or(ApiError::ObjectNotFound)?;
        let QueueHost::Shard(shard) = queue.spec.host else {
            return Ok(Reply::check(&HealthCheck::failed("classic_queue_not_supported")));
        };
        let groups = self.admin.current_shards();
        let group = groups.iter().find(|group| group.shard == Some(shard)).ok_or(ApiError::ObjectNotFound)?;
        let names = self.node_names();
        let this = self.admin.nodes().into_iter().find(|node| node.this).map(|node| node.id);
        let status = group.members.iter().map(|member| {
            let lag = group.lag.iter().find(|(node, _)| node == member).map(|(_, entries)| *entries);
            let last = match lag {
                Some(entries) => group.last_log.map(|last| last.saturating_sub(entries)),
                None if this == Some(*member) => group.last_log,
                None => None,
            };
            let applied = group.applied.filter(|_| this == Some(*member));
            let state = match (queue.online.contains(member), group.leader == Some(*member)) {
                (false, _) => "noproc",
                (true, true) => "leader",
                (true, false) => "follower",
            };
            ReplicaStatus {
                node: names.get(*member),
                state: state.into(),
                membership: "voter".into(),
                last_log_index: number(last),
                last_written: number(last),
                last_applied: number(applied),
                commit_index: number(applied),
                snapshot_index: number((this == Some(*member)).then(|| group.purged.unwrap_or_default())),
                term: group.term,
                machine_version: 0,
            }
        });
        Ok(Reply::document(&status.collect::<Vec<_>>()))
    }
}

/// Converts a number to JSON. An unknown number becomes an empty string, as in RabbitMQ.
fn number(value: Option<u64>) -> Value {
    value.map_or_else(|| "".into(), Value::from)
}
