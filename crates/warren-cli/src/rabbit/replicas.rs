//! `rabbitmq-queues grow`, `grow_to_count` and `shrink`. Warren places replicas itself, so these commands change
//! which nodes may host them, and fail if the requested result cannot be reached.

use serde_json::Value;

use super::answer::Answer;
use super::cluster::{member, nodes, text};
use super::line::Line;
use super::node::Node;
use super::stop::Stop;
use crate::operator::{Duty, change_duty};

/// Default time limit for moving replicas, in seconds.
const TIMEOUT_S: u64 = 600;

pub(super) fn grow(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let name = set_duty(line, node, Duty::Undrain)?;
    Ok(Answer::Remark(format!(
        "{name} can host replicas. Warren spreads them over all nodes; replication_factor sets their number."
    )))
}

pub(super) fn shrink(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let name = set_duty(line, node, Duty::Drain)?;
    let left = shards(node)?.iter().filter(|members| members.contains(&Value::from(name.as_str()))).count();
    if left > 0 {
        return Err(Stop::failed(format!(
            "{name} is drained and leads no queues, but keeps its replicas of {left} shards, because no other node can \
             take them. Add a node first, or remove this one with `rabbitmqctl forget_cluster_node`."
        )));
    }
    Ok(Answer::Done)
}

pub(super) fn grow_to_count(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let wanted: usize =
        line.word(0).parse().map_err(|_| Stop::bad_argument("the count must be a positive integer"))?;
    let fewest = shards(node)?.iter().map(Vec::len).min().unwrap_or_default();
    if fewest < wanted {
        return Err(Stop::failed(format!(
            "Some queues have only {fewest} replicas. Warren adds replicas as nodes join, up to the replication_factor \
             that the cluster was formed with."
        )));
    }
    Ok(Answer::Remark(format!("All queues have at least {wanted} replicas already.")))
}

/// Changes the duty of the node that the first argument names, and returns its name.
fn set_duty(line: &Line, node: &Node, duty: Duty) -> Result<String, Stop> {
    let nodes = nodes(node)?;
    let name = member(&nodes, line.word(0));
    let name =
        name.ok_or_else(|| Stop::failed(format!("{} is not a member of the cluster", line.word(0))))?;
    change_duty(&node.api, name, duty, line.timeout_s().unwrap_or(TIMEOUT_S))?;
    Ok(name.to_owned())
}

/// The members of each shard.
fn shards(node: &Node) -> Result<Vec<Vec<Value>>, Stop> {
    let groups = node.api.get("/api/warren/shards")?;
    let shards = groups.as_array().into_iter().flatten().filter(|group| text(group, "name") != "metadata");
    Ok(shards.filter_map(|shard| shard.get("members")?.as_array().cloned()).collect())
}
