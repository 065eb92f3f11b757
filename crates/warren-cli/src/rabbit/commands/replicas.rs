//! RabbitMQ's commands for replicas. Warren places replicas itself, so these commands change which nodes may host them
//! or how many a queue asks for, and fail if the requested result cannot be reached.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use serde_json::json;
use warren_api::{Queue, Shard};
use warren_catalogue::Pattern;

use super::cluster::{member, nodes};
use crate::operator::api::{Failure, encode};
use crate::operator::replicas::wait_for_shards;
use crate::operator::{NodeOperation, pluralize};
use crate::rabbit::command_line::CommandLine;
use crate::rabbit::error::CommandError;
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

/// Default time limit for moving replicas, in seconds.
const TIMEOUT_S: u64 = 600;

pub(crate) fn grow(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let name = run_operation(line, node, NodeOperation::Undrain)?;
    Ok(Output::Notice(format!(
        "{name} can host replicas. Warren spreads them over all nodes; `warren shards replicas` sets their number."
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
    let count = line.argument(0).parse::<NonZeroU32>();
    let count = count.map_err(|_| CommandError::bad_argument("the count must be a positive integer"))?.get();
    let is_only_even = match line.argument(1) {
        "all" => false,
        "even" => true,
        _ => return Err(CommandError::bad_argument("the strategy must be all or even")),
    };
    let pattern = |flag| {
        let compiled = line.option(flag).map(|pattern| Pattern::for_policy(pattern, false)).transpose();
        compiled.map_err(|error| CommandError::bad_argument(&format!("--{flag}: {}", error.text)))
    };
    let (vhosts, names) = (pattern("vhost-pattern")?, pattern("queue-pattern")?);
    let matches =
        |pattern: &Option<Pattern>, name: &str| pattern.as_ref().is_none_or(|pattern| pattern.matches(name));
    let mut queues: Vec<Queue> = node.api.get_as("/api/queues?columns=name,vhost,type,members,shard")?;
    queues.retain(|queue| {
        queue.kind == "quorum"
            && matches(&vhosts, &queue.vhost)
            && matches(&names, &queue.name)
            && (!is_only_even || queue.members.len().is_multiple_of(2))
    });
    for queue in &queues {
        match node.api.put(&replicas_path(&queue.vhost, &queue.name), &json!({ "count": count })) {
            // The queue was deleted meanwhile.
            Ok(()) | Err(Failure::NotFound { .. }) => {}
            Err(failure) => return Err(failure.into()),
        }
    }
    let shards: BTreeSet<u32> = queues.iter().filter_map(|queue| queue.shard).collect();
    wait_for_copies(line, node, &shards, count)?;
    let subject = pluralize(queues.len() as u64, "quorum queue");
    Ok(Output::Notice(format!("{subject} matched, each with at least {count} replicas now.")))
}

pub(crate) fn add_member(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let (queue, name) = change_member(line, node, "add")?;
    if !queue.members.contains(&name) {
        let is_done = |shard: &Shard| shard.shard != queue.shard || shard.members.contains(&name);
        if wait_for_shards(&node.api, line.timeout_s().unwrap_or(TIMEOUT_S), is_done)?.is_some() {
            return Err(CommandError::failed(format!(
                "The queue asks for one more replica, but {name} has not got it, because of its zone, its disk space or a \
                 replica that `delete_member` has yet to drop. `warren shards` shows the replicas."
            )));
        }
    }
    Ok(Output::Done)
}

pub(crate) fn delete_member(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let (queue, name) = change_member(line, node, "remove")?;
    Ok(Output::Notice(if queue.members.contains(&name) {
        "The queue asks for one replica fewer. Its shard drops one after the repair delay, unless another queue needs it."
            .to_owned()
    } else {
        format!("{name} has no replica of this queue.")
    }))
}

fn replicas_path(vhost: &str, queue: &str) -> String {
    format!("/api/warren/queues/{}/{}/replicas", encode(vhost), encode(queue))
}

/// Adds or removes the node that the second argument names. Returns the queue as it was before, and the node's name.
fn change_member(line: &CommandLine, node: &Target, change: &str) -> Result<(Queue, String), CommandError> {
    let (vhost, queue) = (line.vhost(), line.argument(0));
    let before = match node.api.get_as(&format!("/api/queues/{}/{}", encode(vhost), encode(queue))) {
        Err(Failure::NotFound { .. }) => {
            return Err(CommandError::failed(format!(
                "queue '{queue}' was not found in virtual host '{vhost}'"
            )));
        }
        found => found?,
    };
    let name = find_member(node, line.argument(1))?;
    node.api.put(&replicas_path(vhost, queue), &json!({ change: name }))?;
    Ok((before, name))
}

/// Waits until these shards have `count` replicas.
fn wait_for_copies(
    line: &CommandLine,
    node: &Target,
    shards: &BTreeSet<u32>,
    count: u32,
) -> Result<(), CommandError> {
    let is_done = |shard: &Shard| {
        shard.members.len() as u64 >= u64::from(count) || !shard.shard.is_some_and(|id| shards.contains(&id))
    };
    match wait_for_shards(&node.api, line.timeout_s().unwrap_or(TIMEOUT_S), is_done)? {
        Some(reason) => {
            Err(CommandError::failed(format!("The request for {count} replicas is stored, but {reason}.")))
        }
        None => Ok(()),
    }
}

fn find_member(node: &Target, wanted: &str) -> Result<String, CommandError> {
    let found = member(&nodes(node)?, wanted).map(str::to_owned);
    found.ok_or_else(|| CommandError::failed(format!("{wanted} is not a member of the cluster")))
}

/// Runs the operation on the node that the first argument names, and returns that node's name.
fn run_operation(
    line: &CommandLine,
    node: &Target,
    operation: NodeOperation,
) -> Result<String, CommandError> {
    let name = find_member(node, line.argument(0))?;
    operation.run(&node.api, &name, line.timeout_s().unwrap_or(TIMEOUT_S))?;
    Ok(name)
}

/// Returns the members of each shard, excluding the metadata group.
fn shards(node: &Target) -> Result<Vec<Vec<String>>, CommandError> {
    let groups: Vec<Shard> = node.api.get_as("/api/warren/shards")?;
    Ok(groups.into_iter().filter(|group| group.name != "metadata").map(|shard| shard.members).collect())
}
