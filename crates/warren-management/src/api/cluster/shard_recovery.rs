//! The recovery of a shard that has lost its majority. RabbitMQ has no such route.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_broker::admin::{RecoveryPlan, Subject, is_stream};
use warren_types::dates::format_time;
use warren_types::{QueueSpec, ShardId};

use crate::api::ApiRequest;
use crate::api::plan::Plan;
use crate::error::ApiError;
use crate::response::reply::Reply;

/// Maximum number of queues that a plan names. `Preview::selected` has too few for publishers to act on.
const NAMED_MAX: usize = 1000;

impl ApiRequest<'_> {
    /// Restarts a shard from its best remaining copy.
    pub(crate) async fn recover_shard(&self, shard: &str) -> Result<Reply, ApiError> {
        let invalid = |_| ApiError::BadRequest(format!("'{shard}' is not the number of a shard"));
        let shard = ShardId(shard.parse().map_err(invalid)?);
        let run = |plan: Plan<RecoveryPlan>| async move {
            self.require_force(&plan)?;
            self.admin.recover_shard(&plan.work).await?;
            self.details.add(format!("restarted from {}", self.describe_copy(&plan.work)));
            Ok(Reply::NoContent)
        };
        self.planned(|| self.plan_recovery(shard), run).await
    }

    async fn plan_recovery(&self, shard: ShardId) -> Result<Plan<RecoveryPlan>, ApiError> {
        let (chosen, queues) = self.admin.plan_shard_recovery(shard).await?;
        let (mut plan, names) = (self.plan(Vec::<Subject>::new()).await?, self.node_names());
        plan.depend_on(&(chosen.recovery.node.0, chosen.recovery.generation.0));
        plan.select(queues.iter().map(|queue| queue.name.to_string()));
        plan.preview.selected_description = Some(describe_queues(shard, &queues));
        plan.lose(format!(
            "shard {shard} restarts from {}; messages that were confirmed after that copy's last write may be lost",
            self.describe_copy(&chosen)
        ));
        plan.lose("messages that were dead-lettered or moved into the shard after that time may be lost too");
        if !chosen.is_sound {
            plan.lose("that node's data is corrupt, reverted or diverged, so older messages may be lost too");
        }
        if chosen.copies.len() > 1 {
            let copies = chosen.copies.iter().map(|(node, term, index)| {
                format!("{} (term {}, index {})", names.get(*node), term.0, index.0)
            });
            plan.warn(format!("the reachable copies end at: {}", Vec::from_iter(copies).join(", ")));
        }
        plan.warn("a standby cluster replaces its copy of the shard, even if that copy is newer");
        if queues.iter().any(|queue| is_stream(&queue.arguments)) {
            plan.lose("streams assign the offsets of their lost messages again");
        }
        plan.warn(
            "acknowledged messages may be delivered again, and the acks of current deliveries settle nothing",
        );
        if !chosen.missing.is_empty() {
            plan.warn(format!(
                "the replicas on {} never serve again; if one of these nodes can still start, start it instead, which \
                 loses nothing",
                names.all(&chosen.missing).join(", ")
            ));
        }
        Ok(plan.with(chosen))
    }

    fn describe_copy(&self, chosen: &RecoveryPlan) -> String {
        let time = chosen.last_write.map(|time| format!(" (last write at {})", format_time(time.0)));
        format!("the copy on {}{}", self.node_names().get(chosen.recovery.node), time.unwrap_or_default())
    }
}

/// Returns the words that follow the number of queues.
fn describe_queues(shard: ShardId, queues: &[Arc<QueueSpec>]) -> String {
    let mut by_vhost: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for queue in queues.iter().take(NAMED_MAX) {
        by_vhost.entry(&queue.vhost).or_default().push(format!("'{}'", queue.name));
    }
    let list = |(vhost, names): (&str, Vec<String>)| format!("{} in vhost '{vhost}'", names.join(", "));
    let mut lists = Vec::from_iter(by_vhost.into_iter().map(list));
    lists.extend((queues.len() > NAMED_MAX).then(|| format!("and {} more", queues.len() - NAMED_MAX)));
    let noun = if queues.len() == 1 { "queue" } else { "queues" };
    format!("{noun} on shard {shard}{}{}", if lists.is_empty() { "" } else { ": " }, lists.join("; "))
}
