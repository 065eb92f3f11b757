//! `rabbitmq-queues` and `rabbitmq-streams`, which manage replicas. Warren places replicas automatically.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use warren_api::{BrowseResult, Queue};

use super::checks::success_output;
use super::replicas;
use crate::operator::api::{Failure, encode};
use crate::rabbit::command::{Action, Command, QUEUES, STREAMS, Tool};
use crate::rabbit::command_line::{CommandLine, Flag, Kind, flag};
use crate::rabbit::error::{CommandError, EX_DATAERR, EX_USAGE};
use crate::rabbit::node::Target;
use crate::rabbit::output::{Cell, Output, Rows};

const QUEUES_AND_STREAMS: &[Tool] = &[Tool::Queues, Tool::Streams];
/// Number of payload characters that `peek` shows.
const PAYLOAD_PREVIEW_CHARS: usize = 64;

const NOTHING_TO_DO: &str = "There is nothing to do: Warren compacts its Raft logs automatically.";
const NO_MANUAL_PLACEMENT: &str = "Warren places replicas automatically, and cannot move those of a single queue. To move replicas, \
                       add a node or run `warren nodes drain NODE`.";

pub(super) const STATUS_COLUMNS: &[&str] = &[
    "Node Name",
    "Raft State",
    "Membership",
    "Last Log Index",
    "Last Written",
    "Last Applied",
    "Commit Index",
    "Snapshot Index",
    "Term",
    "Machine Version",
];

const PLACEMENT_FLAGS: &[Flag] = &[
    flag("vhost-pattern", Kind::Text),
    flag("queue-pattern", Kind::Text),
    flag("membership", Kind::Text),
    flag("errors-only", Kind::Switch),
];
const RESTART_FLAGS: &[Flag] = &[
    flag("preferred-leader-node", Kind::Text),
    flag("vhost-pattern", Kind::Text),
    flag("queue-pattern", Kind::Text),
    flag("membership", Kind::Text),
    flag("errors-only", Kind::Switch),
];

/// Defines a command that is a no-op on Warren.
const fn no_op(name: &'static str, tools: &'static [Tool], usage: &'static str, arity: usize) -> Command {
    let about = "Does nothing: Warren compacts its Raft logs automatically";
    Command::new(name, tools)
        .about(about)
        .usage(usage)
        .arity(arity, arity)
        .flags(PLACEMENT_FLAGS)
        .action(Action::NoOp(NOTHING_TO_DO))
}

/// Defines a command that Warren does not support because it would place the replicas of a single queue.
const fn unsupported(name: &'static str, tools: &'static [Tool], usage: &'static str) -> Command {
    let about = "Not supported: Warren places replicas automatically";
    Command::new(name, tools)
        .about(about)
        .usage(usage)
        .arity(2, 2)
        .flags(PLACEMENT_FLAGS)
        .action(Action::Unsupported(NO_MANUAL_PLACEMENT))
}

const fn adding(name: &'static str, tools: &'static [Tool], usage: &'static str) -> Command {
    let about = "Gives a queue one more replica, on this node if the placement allows";
    Command { about, action: Action::OnNode(replicas::add_member), ..no_op(name, tools, usage, 2) }
}

const fn removing(name: &'static str, tools: &'static [Tool], usage: &'static str) -> Command {
    let about =
        "Lowers a queue's number of replicas by one; its shard drops the replica after the repair delay";
    Command { about, action: Action::OnNode(replicas::delete_member), ..no_op(name, tools, usage, 2) }
}

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("quorum_status", &[Tool::Queues, Tool::Diagnostics])
        .about("Shows the replicas of a queue")
        .usage("[--vhost <vhost>] <queue>")
        .arity(1, 1)
        .banner("Status of queue {0} on node {node} ...")
        .action(Action::OnNode(status)),
    Command::new("rebalance", QUEUES)
        .about("Shows how many queues each node leads; Warren rebalances leaders automatically")
        .usage("< all | quorum | stream > [--vhost-pattern <pattern>] [--queue-pattern <pattern>]")
        .arity(1, 1)
        .flags(&[flag("vhost-pattern", Kind::Text), flag("queue-pattern", Kind::Text)])
        .banner("Re-balancing leaders of {0} queues...")
        .action(Action::OnNode(|line, node| match line.argument(0) {
            "all" | "quorum" | "stream" | "classic" => leaders(node),
            other => Err(CommandError::failed(format!(
                "type {other} is not supported. Try one of all, quorum, stream."
            ))),
        })),
    Command::new("check_if_node_is_quorum_critical", &[Tool::Queues, Tool::Diagnostics])
        .about("Health check that fails if stopping this node would make queues unavailable")
        .banner("Checking if node {node} is critical for quorum of any queues/streams ...")
        .action(Action::OnNode(check_quorum_critical)),
    Command::new("check_if_node_is_mirror_sync_critical", &[Tool::Queues, Tool::Diagnostics])
        .about("Does nothing: Warren has no mirrored queues")
        .banner("This command is DEPRECATED and is a no-op. It will be removed in a future version.")
        .action(Action::OnNode(|_, _| Ok(Output::Text("ok".to_owned())))),
    Command::new(
        "check_if_new_quorum_queue_replicas_have_finished_initial_sync",
        &[Tool::Queues, Tool::Diagnostics],
    )
    .about("Health check that fails while any of the node's replicas are moving")
    .banner("Checking if node {node} runs promotable replicas of any queues ...")
    .action(Action::OnNode(|line, node| {
        let nodes = super::cluster::nodes(node)?;
        match nodes.iter().find(|member| member.name == node.name).map_or(0, |member| member.moving) {
            0 => {
                let text = format!("Node {} reported no queues with promotable replicas", node.name);
                Ok(success_output(line, text))
            }
            moving => Err(CommandError::plain(format!(
                "Node {} has {moving} replicas that are still moving",
                node.name
            ))),
        }
    })),
    Command::new("peek", QUEUES)
        .about("Shows the message at a position, starting at 1, without consuming it")
        .usage("[--vhost <vhost>] <queue> <position>")
        .arity(2, 2)
        .banner("Peeking at quorum queue {0} at position {1} on node {node} ...")
        .action(Action::OnNode(peek)),
    Command {
        about: "Lets a node host replicas again after shrink",
        action: Action::OnNode(replicas::grow),
        ..no_op(
            "grow",
            QUEUES_AND_STREAMS,
            "<node> <all | even> [--vhost-pattern <pattern>] [--queue-pattern <pattern>]",
            2,
        )
    },
    Command {
        about: "Gives quorum queues at least this many replicas",
        action: Action::OnNode(replicas::grow_to_count),
        ..no_op(
            "grow_to_count",
            QUEUES,
            "<node_count> <all | even> [--vhost-pattern <pattern>] [--queue-pattern <pattern>]",
            2,
        )
    },
    Command {
        about: "Moves all replicas away from a node",
        action: Action::OnNode(replicas::shrink),
        ..no_op("shrink", QUEUES_AND_STREAMS, "<node> [--errors-only]", 1)
    },
    no_op("reclaim_quorum_memory", &[Tool::Queues, Tool::Diagnostics], "<queue>", 1),
    no_op("force_checkpoint", QUEUES, "[--vhost-pattern <pattern>] [--queue-pattern <pattern>]", 0),
    Command {
        about: "Not supported",
        flags: RESTART_FLAGS,
        action: Action::Unsupported(
            "Warren cannot restart a single stream. To move its leader, use `rabbitmq-upgrade drain`.",
        ),
        ..no_op("restart_stream", STREAMS, "[--vhost <vhost>] <stream> [--preferred-leader-node <node>]", 1)
    },
    adding("add_member", QUEUES, "[--vhost <vhost>] <queue> <node> [--membership <promotable|voter>]"),
    removing("delete_member", QUEUES, "[--vhost <vhost>] <queue> <node>"),
    unsupported("transfer_leadership", QUEUES_AND_STREAMS, "[--vhost <vhost>] <queue> <node>"),
    adding("add_replica", STREAMS, "[--vhost <vhost>] <stream> <node>"),
    removing("delete_replica", STREAMS, "[--vhost <vhost>] <stream> <node>"),
];

fn queue_not_found(line: &CommandLine) -> CommandError {
    let text = format!("queue '{}' was not found in virtual host '{}'", line.argument(0), line.vhost());
    CommandError::Plain { code: EX_DATAERR, text }
}

pub(super) fn status(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let path = format!("/api/queues/quorum/{}/{}/status", encode(line.vhost()), encode(line.argument(0)));
    let found: Vec<Value> = match node.api.get_as(&path) {
        Err(Failure::NotFound { .. }) => return Err(queue_not_found(line)),
        Err(Failure::Refused { reason, .. }) if reason.contains("not_supported") => {
            return Err(CommandError::failed("This queue is not replicated"));
        }
        found => found?,
    };
    Ok(Output::Rows(Rows { bordered: true, ..Rows::select(&found, STATUS_COLUMNS) }))
}

/// Counts the queues that each node leads.
pub(crate) fn leaders(node: &Target) -> Result<Output, CommandError> {
    let mut led: BTreeMap<String, u64> =
        super::cluster::nodes(node)?.into_iter().map(|member| (member.name, 0)).collect();
    for queue in node.api.get_as::<Vec<Queue>>("/api/queues?columns=leader")? {
        if let Some(count) = queue.leader.and_then(|leader| led.get_mut(&leader)) {
            *count += 1;
        }
    }
    let rows =
        led.into_iter().map(|(name, count)| vec![Cell::text(name), Cell::Plain(json!(count))]).collect();
    Ok(Output::Rows(Rows { columns: vec!["Node name", "Number of quorum queues"], rows, bordered: true }))
}

fn check_quorum_critical(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let result = node.api.health("/api/health/checks/node-is-quorum-critical")?;
    let name = &node.name;
    if result.is_ok() {
        let is_alone = result.reason.is_some_and(|reason| reason.contains("single node"));
        return Ok(success_output(
            line,
            match is_alone {
                true => format!(
                    "Node {name} seems to be the only one in a single node cluster, the check does not apply"
                ),
                false => format!("Node {name} reported no queues/streams with minimum quorum"),
            },
        ));
    }
    let lines = result
        .queues
        .iter()
        .flatten()
        .map(|group| format!("{} will become unavailable if node {name} stops", group.name));
    Err(CommandError::plain(lines.collect::<Vec<_>>().join("\n")))
}

fn peek(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let invalid = || CommandError::Argument {
        code: EX_USAGE,
        text: "position value must be a positive integer".to_owned(),
    };
    let position: usize =
        line.argument(1).parse().ok().filter(|position| *position > 0).ok_or_else(invalid)?;
    let queue = format!("/api/queues/{}/{}", encode(line.vhost()), encode(line.argument(0)));
    if let Err(Failure::NotFound { .. }) = node.api.get(&queue) {
        let text = format!("Target queue was not found in virtual host '{}'", line.vhost());
        return Err(CommandError::failed(text));
    }
    let path = format!(
        "/api/warren/queues/{}/{}/messages?count={position}",
        encode(line.vhost()),
        encode(line.argument(0))
    );
    let found: BrowseResult = node.api.get_as(&path)?;
    let none = || CommandError::failed("Target queue does not have a message at that position");
    let message = found.messages.get(position - 1).ok_or_else(none)?;
    let payload: String = message.payload.chars().take(PAYLOAD_PREVIEW_CHARS).collect();
    let mut fields = vec![
        ("payload (max 64 bytes)".to_owned(), Value::String(payload)),
        ("exchange".to_owned(), json!(message.exchange)),
        ("routing_keys".to_owned(), json!([message.routing_key])),
    ];
    for (name, value) in &message.properties {
        match value {
            Value::Object(headers) if name == "headers" => {
                fields.extend(headers.iter().map(|(name, value)| (format!("header.{name}"), value.clone())));
            }
            _ => fields.push((name.clone(), value.clone())),
        }
    }
    if line.is_json() {
        let message: serde_json::Map<String, Value> = fields.into_iter().collect();
        return Ok(Output::Structured {
            text: String::new(),
            json: json!({ "result": "ok", "message": message }),
        });
    }
    let rows = fields.into_iter().map(|(name, value)| vec![Cell::text(name), Cell::Plain(value)]).collect();
    Ok(Output::Rows(Rows { columns: vec!["keys", "values"], rows, bordered: true }))
}
