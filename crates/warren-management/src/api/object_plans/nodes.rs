//! The plans for draining, removing and replacing a node: the redundancy that is left.

use warren_broker::admin::{NodeChange, Subject};

use super::plural;
use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::response::reply::Reply;

/// A shard that has a replica on the node, and what the other nodes offer it.
#[derive(Clone, Copy)]
struct Replicas {
    /// The number of replicas, including the node's own.
    total: usize,
    /// The number of other replicas that are running.
    running: usize,
    /// Whether another node can take over the node's replica.
    can_move: bool,
}

impl ApiRequest<'_> {
    pub(crate) async fn planned_node_change(
        &self,
        name: &str,
        change: NodeChange,
    ) -> Result<Reply, ApiError> {
        let plan = || async move {
            // Without a majority, the reason for a refusal is more useful than the timeout of the plan.
            self.admin.check_node_change(name, change)?;
            let mut plan = self.plan(Vec::<Subject>::new()).await?;
            let id = self.admin.check_node_change(name, change)?;
            let nodes = self.admin.nodes();
            let node = nodes.iter().find(|node| node.id == id).ok_or(ApiError::ObjectNotFound)?;
            plan.select([format!("node '{}'", node.name)]);
            plan.depend_on(&(id.0, Vec::from_iter(nodes.iter().map(|node| (node.id.0, node.duty)))));
            let others = || nodes.iter().filter(|other| other.id != id && other.duty != "leaving");
            let shards = self.admin.shards().into_iter();
            let shards: Vec<Replicas> = shards
                .filter(|shard| shard.shard.is_some() && shard.members.contains(&id))
                .map(|shard| Replicas {
                    total: shard.members.len(),
                    running: others()
                        .filter(|other| other.running && shard.members.contains(&other.id))
                        .count(),
                    can_move: others().any(|other| {
                        other.running && other.duty == "full" && !shard.members.contains(&other.id)
                    }),
                })
                .collect();
            if change == NodeChange::Drain {
                drain_warning(&shards).into_iter().for_each(|text| plan.warn(text));
            } else {
                let loss = removal_loss(&shards);
                // A node that could have taken the replicas may have stopped since the preview.
                plan.depend_on(&loss.is_some());
                loss.into_iter().for_each(|text| plan.give_up(text));
                if node.has_saved_messages && !node.running {
                    let text = "the node's saved messages of transient queues are lost; to keep them, start it first";
                    plan.lose(text);
                }
            }
            Ok(plan)
        };
        self.planned_if_asked(plan, self.change_node(name, change)).await
    }
}

/// Describes the shards that lose a replica with the node.
fn removal_loss(shards: &[Replicas]) -> Option<String> {
    let reduced = || shards.iter().filter(|shard| !shard.can_move);
    let total = reduced().map(|shard| shard.total).min()?;
    let spare = reduced().map(|shard| shard.running.saturating_sub(majority(shard.total - 1))).min()?;
    Some(format!(
        "no other node can take over the replicas of {}, which are left with {} of {total}; the cluster then \
         tolerates {}; to avoid this, start a new node first",
        plural(reduced().count(), "shard"),
        total - 1,
        failures(spare)
    ))
}

/// Describes the redundancy that is left if the node stops after it has been drained.
fn drain_warning(shards: &[Replicas]) -> Option<String> {
    let kept = || shards.iter().filter(|shard| !shard.can_move);
    let outcome = match kept().map(|shard| shard.running.checked_sub(majority(shard.total))).min()? {
        Some(spare) => format!("the cluster tolerates {}", failures(spare)),
        None => "their queues are unavailable".to_owned(),
    };
    Some(format!(
        "the node keeps its replicas of {}; while it is stopped, {outcome}",
        plural(kept().count(), "shard")
    ))
}

fn majority(replicas: usize) -> usize {
    replicas / 2 + 1
}

fn failures(count: usize) -> String {
    if count == 0 { "no node failure".to_owned() } else { plural(count, "node failure") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_names_the_failures_that_the_cluster_still_tolerates() {
        for (total, running, can_move, removed, drained) in [
            (3, 2, false, Some("tolerates no node failure"), Some("tolerates no node failure")),
            (5, 4, false, Some("tolerates 1 node failure"), Some("tolerates 1 node failure")),
            (3, 1, false, Some("tolerates no node failure"), Some("unavailable")),
            (3, 2, true, None, None),
        ] {
            let shards = [Replicas { total, running, can_move }];
            for (text, expected) in [(removal_loss(&shards), removed), (drain_warning(&shards), drained)] {
                assert_eq!(text.is_some(), expected.is_some(), "{text:?}");
                assert!(text.unwrap_or_default().contains(expected.unwrap_or_default()), "{total} {running}");
            }
        }
    }
}
