//! `rabbitmq-upgrade`: the steps of a rolling upgrade before and after a node's restart.

use std::time::{Duration, Instant};

use serde_json::json;
use warren_api::Shard;

use super::cluster::nodes;
use super::queues::leaders;
use super::suspension::{self, Suspension};
use crate::operator::api::{WriteMethod, encode};
use crate::operator::{NodeOperation, pluralize};
use crate::rabbit::command::{Action, Command, Tool};
use crate::rabbit::command_line::CommandLine;
use crate::rabbit::error::CommandError;
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

const UPGRADE: &[Tool] = &[Tool::Upgrade];
/// The default timeout for a drain, in seconds.
const DRAIN_TIMEOUT_S: u64 = 600;
/// The default timeout for waiting for replicas, in seconds.
const DEFAULT_TIMEOUT_S: u64 = 120;
/// Maximum wait for leaders to move, in seconds. The cluster operator passes a timeout of a week, and a follower
/// that cannot catch up must not delay the restart for that long.
const TRANSFER_TIMEOUT_S: u64 = 60;
/// Minimum duration of a drain in a pod. When a cluster is scaled to zero, every pod's `preStop` hook must pass its
/// quorum check before the first pod stops. Otherwise it waits for its whole grace period.
const POD_DRAIN_MIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("drain", UPGRADE)
        .about("Moves leaders off the node until it restarts; a single node disconnects its clients instead")
        .banner("Will put node {node} into maintenance mode.")
        .action(Action::OnNode(drain)),
    Command::new("revive", UPGRADE)
        .about("Returns a drained node to service")
        .banner(
            "Will put node {node} back into regular operating mode. The node will again serve client \
             traffic and host primary queue replicas.",
        )
        .action(Action::OnNode(revive)),
    Command::new("await_online_quorum_plus_one", UPGRADE)
        .about("Waits until every shard can tolerate the loss of one node")
        .usage("[--timeout <timeout>]")
        .banner("Will wait for a quorum + 1 of nodes to be online for all quorum queues and streams ...")
        .action(Action::OnNode(await_replicas)),
    Command::new("await_online_synchronized_mirror", UPGRADE)
        .about("Does nothing: Warren has no mirrored queues")
        .usage("[--timeout <timeout>]")
        .action(Action::NoOp("There is nothing to wait for: Warren has no mirrored queues.")),
    Command::new("post_upgrade", UPGRADE)
        .about("Shows how many queues each node leads; Warren rebalances leaders automatically")
        .banner("Executing post upgrade tasks...\nRebalancing queue masters...")
        .action(Action::OnNode(|_, node| leaders(node))),
];

fn drain(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    line.print_banner();
    if nodes(node)?.len() > 1 {
        return drain_member(node, line.timeout_s().unwrap_or(DRAIN_TIMEOUT_S));
    }
    // No other node can take over, so the only way to quiesce the queues is to disconnect the clients.
    suspension::suspend(node, Suspension::Maintenance)?;
    Ok(Output::Notice("The node has closed its client connections, and accepts no new ones.".to_owned()))
}

fn drain_member(node: &Target, timeout_s: u64) -> Result<Output, CommandError> {
    let path = format!("/api/warren/nodes/{}/maintenance", encode(&node.name));
    node.api.change(WriteMethod::Post, &path, &json!({}))?;
    let deadline = Instant::now() + Duration::from_secs(timeout_s.min(TRANSFER_TIMEOUT_S));
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        std::thread::sleep(POD_DRAIN_MIN.min(Duration::from_secs(timeout_s)));
    }
    loop {
        let nodes = nodes(node)?;
        let can_lead = |name: &String| {
            nodes.iter().any(|other| other.name == *name && other.running && !other.being_drained)
        };
        let mut led: Vec<Shard> = node.api.get_as("/api/warren/shards")?;
        led.retain(|group| group.leader.as_ref() == Some(&node.name));
        let movable = led.iter().filter(|group| group.members.iter().any(can_lead)).count();
        if movable == 0 {
            let rest = match led.len() {
                0 => "no queues".to_owned(),
                count => {
                    format!("{} that no other node can take over", pluralize(count as u64, "Raft group"))
                }
            };
            return Ok(Output::Notice(format!(
                "The node leads {rest}. Its clients stay connected until it stops."
            )));
        }
        if Instant::now() >= deadline {
            return Err(CommandError::failed(format!(
                "The node is in maintenance mode, but still leads {}. The transfer continues in the background.",
                pluralize(movable as u64, "Raft group")
            )));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn revive(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    NodeOperation::Undrain.run(&node.api, &node.name, DRAIN_TIMEOUT_S)?;
    suspension::resume_listeners(node)
}

/// Whether one of the node's Raft groups has stopped replicas, and would lose its majority if one more stopped.
fn is_any_group_at_risk(node: &Target) -> Result<bool, CommandError> {
    let nodes = nodes(node)?;
    // A node that has lost its data shares its name with its former self until it has received the replicas.
    let is_running = |name: &&String| {
        let mut named = nodes.iter().filter(|member| member.name == **name).peekable();
        named.peek().is_some() && named.all(|member| member.running)
    };
    let groups: Vec<Shard> = node.api.get_as("/api/warren/shards")?;
    Ok(groups.iter().any(|Shard { members, .. }| {
        members.contains(&node.name)
            && members.iter().filter(is_running).count() < (members.len() / 2 + 2).min(members.len())
    }))
}

fn await_replicas(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    if nodes(node)?.len() < 2 {
        let text =
            "Target node seems to be the only one in a single node cluster, the command does not apply";
        return Ok(Output::Text(text.to_owned()));
    }
    let timeout = Duration::from_secs(line.timeout_s().unwrap_or(DEFAULT_TIMEOUT_S));
    let started = Instant::now();
    line.print_banner();
    while is_any_group_at_risk(node)? {
        if started.elapsed() >= timeout {
            return Err(CommandError::failed(
                "time is up, no quorum + 1 online replicas came online for at least some quorum queues or streams",
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(Output::Done)
}
