//! `rabbitmq-upgrade`: what a rolling upgrade asks of a node before and after its restart.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::answer::Answer;
use super::cluster::{nodes, text};
use super::command::{Act, Command, Tool};
use super::line::Line;
use super::node::Node;
use super::queues::leaders;
use super::stop::Stop;
use crate::operator::{Duty, change_duty};

const UPGRADE: &[Tool] = &[Tool::Upgrade];
/// How long to wait until a node is drained, in seconds.
const DRAIN_S: u64 = 600;
/// How long to wait for replicas, in seconds.
const PATIENCE_S: u64 = 120;
/// Pause between two looks.
const LOOK: Duration = Duration::from_millis(500);

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "drain",
        tools: UPGRADE,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Will put node {node} into maintenance mode. Its leaders move to other nodes; clients stay until it \
                 stops.",
        about: "Moves leaders and replicas away from a node",
        act: Act::Ask(drain),
    },
    Command {
        name: "revive",
        tools: UPGRADE,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Will put node {node} back into regular operating mode. The node will again serve client traffic and \
                 host primary queue replicas.",
        about: "Lets a drained node take part in everything again",
        act: Act::Ask(|_, node| {
            change_duty(&node.api, &node.name, Duty::Undrain, DRAIN_S)?;
            Ok(Answer::Done)
        }),
    },
    Command {
        name: "await_online_quorum_plus_one",
        tools: UPGRADE,
        usage: "[--timeout <timeout>]",
        words: (0, 0),
        flags: &[],
        banner: "Will wait for a quorum + 1 of nodes to be online for all quorum queues and streams ...",
        about: "Waits until every group of queues can lose a node",
        act: Act::Ask(await_replicas),
    },
    Command {
        name: "post_upgrade",
        tools: UPGRADE,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Executing post upgrade tasks...\nRebalancing queue masters...",
        about: "Shows how many queues each node leads: Warren balances them itself",
        act: Act::Ask(|_, node| leaders(node)),
    },
];

fn drain(line: &Line, node: &Node) -> Result<Answer, Stop> {
    if nodes(node)?.len() < 2 {
        return Ok(Answer::Remark("This is the only node: there is none that could take over.".to_owned()));
    }
    line.begin();
    change_duty(&node.api, &node.name, Duty::Drain, line.timeout_s().unwrap_or(DRAIN_S))?;
    Ok(Answer::Done)
}

/// The groups that would lose their majority with one more node, of those that could do without one.
fn at_risk(node: &Node) -> Result<Vec<String>, Stop> {
    let nodes = nodes(node)?;
    let runs = |name: &Value| {
        let known = |one: &&Value| one.get("name") == Some(name);
        nodes.iter().find(known).is_some_and(|one| one.get("running") == Some(&Value::Bool(true)))
    };
    let groups = node.api.get("/api/warren/shards")?;
    let is_at_risk = |group: &&Value| {
        let members = group.get("members").and_then(Value::as_array).cloned().unwrap_or_default();
        let online = members.iter().filter(|member| runs(member)).count();
        online < (members.len() / 2 + 2).min(members.len())
    };
    Ok(groups
        .as_array()
        .into_iter()
        .flatten()
        .filter(is_at_risk)
        .map(|group| text(group, "name").to_owned())
        .collect())
}

fn await_replicas(line: &Line, node: &Node) -> Result<Answer, Stop> {
    if nodes(node)?.len() < 2 {
        let text =
            "Target node seems to be the only one in a single node cluster, the command does not apply";
        return Ok(Answer::Text(text.to_owned()));
    }
    let patience = Duration::from_secs(line.timeout_s().unwrap_or(PATIENCE_S));
    let began = Instant::now();
    line.begin();
    while !at_risk(node)?.is_empty() {
        if began.elapsed() >= patience {
            return Err(Stop::failed(
                "time is up, no quorum + 1 online replicas came online for at least some quorum queues or streams",
            ));
        }
        std::thread::sleep(LOOK);
    }
    Ok(Answer::Done)
}
