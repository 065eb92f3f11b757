//! `rabbitmq-queues grow`, `grow_to_count` and `shrink`. Warren places replicas itself, so these commands change
//! which nodes may host them, and fail if the requested result cannot be reached.

use warren_api::Shard;

use super::cluster::{member, nodes};
use crate::operator::NodeOperation;
use crate::rabbit::command_line::CommandLine;
use crate::rabbit::error::CommandError;
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

/// Default time limit for moving replicas, in seconds.
const TIMEOUT_S: u64 = 600;

pub(crate) fn grow(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let name = run_operation(line, node, NodeOperation::Undrain)?;
    Ok(Output::Notice(format!(
        "{name} can host replicas. Warren spreads them over all nodes; replication_factor sets their number."
    )))
}

pub(crate) fn shrink(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let name = run_operation(line, node, NodeOperation::Drain)?;
    let left = shards(node)?.iter().filter(|members| members.contains(&name)).count();
    if left > 0 {
        return Err(CommandError::failed(format!(
            "{name} is drained and leads no queues, but keeps its replicas of {left} shards, because no other node can \
             take them. Add a node first, or remove this one with `rabbitmqctl forget_cluster_node`."
        )));
    }
    Ok(Output::Done)
}

pub(crate) fn grow_to_count(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let wanted: usize = line
        .argument(0)
        .parse()
        .map_err(|_| CommandError::bad_argument("the count must be a positive integer"))?;
    let fewest = shards(node)?.iter().map(Vec::len).min().unwrap_or_default();
    if fewest < wanted {
        return Err(CommandError::failed(format!(
            "Some queues have only {fewest} replicas. Warren adds replicas as nodes join, up to the replication_factor \
             that the cluster was formed with."
        )));
    }
    Ok(Output::Notice(format!("All queues already have at least {wanted} replicas.")))
}

/// Runs the operation on the node that the first argument names, and returns that node's name.
fn run_operation(
    line: &CommandLine,
    node: &Target,
    operation: NodeOperation,
) -> Result<String, CommandError> {
    let nodes = nodes(node)?;
    let name = member(&nodes, line.argument(0));
    let name = name.ok_or_else(|| {
        CommandError::failed(format!("{} is not a member of the cluster", line.argument(0)))
    })?;
    operation.run(&node.api, name, line.timeout_s().unwrap_or(TIMEOUT_S))?;
    Ok(name.to_owned())
}

/// Returns the members of each shard, excluding the metadata group.
fn shards(node: &Target) -> Result<Vec<Vec<String>>, CommandError> {
    let groups: Vec<Shard> = node.api.get_as("/api/warren/shards")?;
    Ok(groups.into_iter().filter(|group| group.name != "metadata").map(|shard| shard.members).collect())
}
