//! Handles operators' requests to drain, remove or replace nodes, and to add shards. This module only records the
//! request. `warren-raft` then starts and moves replicas and leaders.

use warren_catalogue::Duty;
use warren_proto::catalogue::{Command, NodeState};
use warren_types::{AmqpError, NodeId, ReplyCode};

use super::Operator;
use super::admin::{AdminError, NodeChange};
use crate::context::Broker;
use crate::limits::troubles::conditions_of;

fn precondition_failed(text: String) -> AdminError {
    AdminError::Refused(AmqpError::new(ReplyCode::PreconditionFailed, text))
}

/// Applies a change to a node unless the change would lose messages.
///
/// # Errors
/// Returns [`AdminError::NotFound`] if no node has this name or ID, or [`AdminError::Refused`] with the
/// reason if the change is not possible.
pub(crate) async fn change_node(broker: &Broker, name: &str, change: NodeChange) -> Result<(), AdminError> {
    let node = check(broker, name, change)?;
    let not_applied = |reason: String| {
        precondition_failed(format!("failed to change the maintenance mode of '{name}': {reason}"))
    };
    let duty = match change {
        NodeChange::Drain => Duty::Drained,
        NodeChange::Maintenance => {
            return broker.raft().set_maintenance(node, true).await.map_err(not_applied);
        }
        NodeChange::Undrain => {
            if broker.raft().is_in_maintenance(node) {
                broker.raft().set_maintenance(node, false).await.map_err(not_applied)?;
            }
            Duty::Full
        }
        NodeChange::Remove | NodeChange::Replace => Duty::Leaving,
    };
    broker.change(Command::SetDuty { node, duty }).await?;
    Ok(())
}

impl Operator {
    /// Returns the node that a change applies to, and changes nothing.
    ///
    /// # Errors
    /// Returns the error with which [`Self::change_node`] would refuse the change.
    pub fn check_node_change(&self, name: &str, change: NodeChange) -> Result<NodeId, AdminError> {
        let node = check(&self.broker, name, change)?;
        let duty = match change {
            NodeChange::Drain => Duty::Drained,
            NodeChange::Remove | NodeChange::Replace => Duty::Leaving,
            NodeChange::Maintenance | NodeChange::Undrain => return Ok(node),
        };
        let draft = self.broker.catalogue().read().draft_for(&[]);
        draft.open().rehearse(&Command::SetDuty { node, duty })?;
        Ok(node)
    }
}

fn check(broker: &Broker, name: &str, change: NodeChange) -> Result<NodeId, AdminError> {
    let node = find(broker, name)?;
    if matches!(change, NodeChange::Remove | NodeChange::Replace)
        && let Some(hazard) = broker.raft().removal_hazard(node)
    {
        return Err(precondition_failed(hazard));
    }
    if change == NodeChange::Replace {
        check_replacement_exists(broker, node)?;
    }
    Ok(node)
}

/// Adds shards until the cluster has `total`.
///
/// # Errors
/// Returns [`AdminError::Refused`] with the reason if the shards cannot be added.
pub(crate) async fn set_shard_count(broker: &Broker, total: u32) -> Result<(), AdminError> {
    // An outdated catalogue could miss a higher count, or a node that the command would stop.
    broker.linearize().await.map_err(AdminError::Refused)?;
    let command = broker.catalogue().read().plan_shards(total, |node| broker.is_reachable(node));
    if let Some(command) = command.map_err(AdminError::Refused)?
        && broker.change(command).await?.created
    {
        tracing::info!(total, "shards added");
    }
    Ok(())
}

/// Finds a node by name or by ID (16 hexadecimal digits). The ID is needed if two nodes have the same name.
pub(super) fn find(broker: &Broker, name: &str) -> Result<NodeId, AdminError> {
    let catalogue = broker.catalogue().read();
    let number = u64::from_str_radix(name, 16).ok().filter(|_| name.len() == 16).map(NodeId);
    let mut named: Vec<&NodeState> =
        catalogue.nodes().filter(|node| node.name == name || number == Some(node.id)).collect();
    if named.iter().any(|node| node.duty != Duty::Leaving) {
        // A node that has lost its data briefly shares its name with its old entry.
        named.retain(|node| node.duty != Duty::Leaving || number == Some(node.id));
    }
    match named.as_slice() {
        [] => Err(AdminError::NotFound),
        [one] => Ok(one.id),
        [..] => Err(precondition_failed(format!(
            "{} nodes are named '{name}'; specify one by its id: {}",
            named.len(),
            named.iter().map(|node| format!("{:016x}", node.id.0)).collect::<Vec<_>>().join(" or ")
        ))),
    }
}

/// Checks that the other nodes can hold all replicas of this node's shards.
fn check_replacement_exists(broker: &Broker, node: NodeId) -> Result<(), AdminError> {
    let catalogue = broker.catalogue().read();
    let held = catalogue.shards().filter(|shard| shard.replicas.contains(&node));
    let needed = held.map(|shard| shard.replicas.len()).max().unwrap_or_default();
    let is_sound = |other: NodeId| {
        broker.is_reachable(other)
            && conditions_of(broker, &broker.alarms, other).of_running_replicas().is_sound()
    };
    let others = catalogue
        .nodes()
        .filter(|other| other.id != node && other.duty == Duty::Full && is_sound(other.id))
        .count();
    if others < needed {
        return Err(precondition_failed(format!(
            "its shards need {needed} replicas, but only {others} other nodes could hold them; start a new \
             node first, which joins automatically"
        )));
    }
    Ok(())
}
