//! `rabbitmq-queues` and `rabbitmq-streams`: the replicas of queues. Warren places them itself.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::answer::{Answer, Cell, Rows};
use super::checks::passed;
use super::cluster::text;
use super::command::{Act, Command, QUEUES, Tool};
use super::line::{Flag, Kind, Line, flag};
use super::node::Node;
use super::replicas;
use super::stop::{DATA, Stop, USAGE};
use crate::operator::api::{Failure, encode};

const STREAMS: &[Tool] = &[Tool::Streams];
const EITHER: &[Tool] = &[Tool::Queues, Tool::Streams];
/// The bytes of a payload that are shown.
const SHOWN: usize = 64;

const PLACED: &str = "Warren places the replicas of queues itself and spreads them over all nodes: there is nothing \
                      to do.";
const NOT_ONE: &str = "Warren places the replicas of queues itself, and not for single queues: add a node, or drain one \
                       (warren nodes drain NODE), and they move.";

const STATUS: &[&str] = &[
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

const PLACING: &[Flag] = &[
    flag("vhost-pattern", Kind::Text),
    flag("queue-pattern", Kind::Text),
    flag("membership", Kind::Text),
    flag("errors-only", Kind::Truth),
];

/// A command of which nothing is left to do.
const fn needless(name: &'static str, tools: &'static [Tool], usage: &'static str, words: usize) -> Command {
    let about = "Does nothing: replicas are placed by Warren itself";
    Command {
        name,
        tools,
        usage,
        words: (words, words),
        flags: PLACING,
        banner: "",
        about,
        act: Act::Needless(PLACED),
    }
}

/// A command for which there is another way.
const fn absent(name: &'static str, tools: &'static [Tool], usage: &'static str) -> Command {
    let about = "Refused: replicas are placed by Warren itself";
    Command {
        name,
        tools,
        usage,
        words: (2, 2),
        flags: PLACING,
        banner: "",
        about,
        act: Act::Absent(NOT_ONE),
    }
}

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "quorum_status",
        tools: &[Tool::Queues, Tool::Diagnostics],
        usage: "[--vhost <vhost>] <queue>",
        words: (1, 1),
        flags: &[],
        banner: "Status of queue {0} on node {node} ...",
        about: "Shows the replicas of a queue",
        act: Act::Ask(status),
    },
    Command {
        name: "stream_status",
        tools: STREAMS,
        usage: "[--vhost <vhost>] <stream> [--tracking]",
        words: (1, 1),
        flags: &[flag("tracking", Kind::Truth)],
        banner: "Status of stream {0} on node {node} ...",
        about: "Shows the replicas of a stream",
        act: Act::Ask(status),
    },
    Command {
        name: "rebalance",
        tools: QUEUES,
        usage: "< all | quorum | stream > [--vhost-pattern <pattern>] [--queue-pattern <pattern>]",
        words: (1, 1),
        flags: &[flag("vhost-pattern", Kind::Text), flag("queue-pattern", Kind::Text)],
        banner: "Re-balancing leaders of {0} queues...",
        about: "Shows how many queues each node leads: Warren balances them itself",
        act: Act::Ask(|line, node| match line.word(0) {
            "all" | "quorum" | "stream" | "classic" => leaders(node),
            other => {
                Err(Stop::failed(format!("type {other} is not supported. Try one of all, quorum, stream.")))
            }
        }),
    },
    Command {
        name: "check_if_node_is_quorum_critical",
        tools: &[Tool::Queues, Tool::Diagnostics],
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Checking if node {node} is critical for quorum of any queues/streams ...",
        about: "Health check: can this node stop without harm?",
        act: Act::Ask(critical),
    },
    Command {
        name: "check_if_node_is_mirror_sync_critical",
        tools: &[Tool::Queues, Tool::Diagnostics],
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "This command is DEPRECATED and is a no-op. It will be removed in a future version.",
        about: "Does nothing: there are no mirrored queues",
        act: Act::Ask(|_, _| Ok(Answer::Text("ok".to_owned()))),
    },
    Command {
        name: "check_if_new_quorum_queue_replicas_have_finished_initial_sync",
        tools: QUEUES,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Checking if node {node} runs promotable replicas of any queues ...",
        about: "Health check: has this node all of its replicas?",
        act: Act::Ask(|line, node| {
            let nodes = super::cluster::nodes(node)?;
            let moving = nodes.iter().find(|one| text(one, "name") == node.name);
            match moving.and_then(|one| one.get("moving")?.as_u64()).unwrap_or_default() {
                0 => {
                    let text = format!("Node {} reported no queues with promotable replicas", node.name);
                    Ok(passed(line, text))
                }
                moving => Err(Stop::no(format!("{moving} replicas are on their way to {}", node.name))),
            }
        }),
    },
    Command {
        name: "peek",
        tools: QUEUES,
        usage: "[--vhost <vhost>] <queue> <position>",
        words: (2, 2),
        flags: &[],
        banner: "Peeking at quorum queue {0} at position {1} on node {node} ...",
        about: "Shows a message without taking it; 1 is the first",
        act: Act::Ask(peek),
    },
    Command {
        about: "Lets a node host replicas again after shrink",
        act: Act::Ask(replicas::grow),
        ..needless(
            "grow",
            QUEUES,
            "<node> <all | even> [--vhost-pattern <pattern>] [--queue-pattern <pattern>]",
            2,
        )
    },
    Command {
        about: "Checks that all queues have at least this many replicas",
        act: Act::Ask(replicas::grow_to_count),
        ..needless(
            "grow_to_count",
            QUEUES,
            "<node_count> <all | even> [--vhost-pattern <pattern>] [--queue-pattern <pattern>]",
            2,
        )
    },
    Command {
        about: "Moves all replicas away from a node",
        act: Act::Ask(replicas::shrink),
        ..needless("shrink", QUEUES, "<node> [--errors-only]", 1)
    },
    needless("reclaim_quorum_memory", QUEUES, "<queue>", 1),
    needless("force_checkpoint", QUEUES, "[--vhost-pattern <pattern>] [--queue-pattern <pattern>]", 0),
    Command {
        about: "Not supported",
        act: Act::Absent(
            "Warren cannot restart a single stream. To move its leader, use `rabbitmq-upgrade drain`.",
        ),
        ..needless("restart_stream", STREAMS, "<stream>", 1)
    },
    absent("add_member", QUEUES, "[--vhost <vhost>] <queue> <node> [--membership <promotable|voter>]"),
    absent("delete_member", QUEUES, "[--vhost <vhost>] <queue> <node>"),
    absent("transfer_leadership", EITHER, "[--vhost <vhost>] <queue> <node>"),
    absent("add_replica", STREAMS, "[--vhost <vhost>] <stream> <node>"),
    absent("delete_replica", STREAMS, "[--vhost <vhost>] <stream> <node>"),
];

fn no_queue(line: &Line) -> Stop {
    let text = format!("queue '{}' was not found in virtual host '{}'", line.word(0), line.vhost());
    Stop::Plain { code: DATA, text }
}

fn status(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let path = format!("/api/queues/quorum/{}/{}/status", encode(line.vhost()), encode(line.word(0)));
    let found = match node.api.get(&path) {
        Err(Failure::NotFound { .. }) => return Err(no_queue(line)),
        Err(Failure::Refused { reason, .. }) if reason.contains("not_supported") => {
            return Err(Stop::failed("This queue is on one node only: it has no replicas"));
        }
        found => found?,
    };
    let cell = |replica: &Value, name: &str| Cell::Plain(replica.get(name).cloned().unwrap_or_default());
    let row = |replica: &Value| STATUS.iter().map(|name| cell(replica, name)).collect();
    let rows = found.as_array().into_iter().flatten().map(row).collect();
    Ok(Answer::Rows(Rows { columns: STATUS.to_vec(), rows, drawn: true }))
}

/// How many queues each node leads.
///
/// # Errors
/// [`Stop`] when the node cannot be asked.
pub(super) fn leaders(node: &Node) -> Result<Answer, Stop> {
    let mut led: BTreeMap<String, u64> =
        super::cluster::nodes(node)?.iter().map(|node| (text(node, "name").to_owned(), 0)).collect();
    let queues = node.api.get("/api/queues?columns=leader")?;
    for queue in queues.as_array().into_iter().flatten() {
        if let Some(count) = led.get_mut(text(queue, "leader")) {
            *count += 1;
        }
    }
    let rows =
        led.into_iter().map(|(name, count)| vec![Cell::text(name), Cell::Plain(json!(count))]).collect();
    Ok(Answer::Rows(Rows { columns: vec!["Node name", "Number of quorum queues"], rows, drawn: true }))
}

fn critical(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let (is_well, said) = node.api.verdict("/api/health/checks/node-is-quorum-critical")?;
    let name = &node.name;
    if is_well {
        let is_alone = text(&said, "reason").contains("single node");
        return Ok(passed(
            line,
            match is_alone {
                true => format!(
                    "Node {name} seems to be the only one in a single node cluster, the check does not apply"
                ),
                false => format!("Node {name} reported no queues/streams with minimum quorum"),
            },
        ));
    }
    let told = said.get("queues").and_then(Value::as_array).into_iter().flatten();
    let told = told.map(|one| format!("{} will become unavailable if node {name} stops", text(one, "name")));
    Err(Stop::no(told.collect::<Vec<_>>().join("\n")))
}

fn peek(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let bad = || Stop::Argument { code: USAGE, text: "position value must be a positive integer".to_owned() };
    let place: usize = line.word(1).parse().ok().filter(|place| *place > 0).ok_or_else(bad)?;
    let queue = format!("/api/queues/{}/{}", encode(line.vhost()), encode(line.word(0)));
    if let Err(Failure::NotFound { .. }) = node.api.get(&queue) {
        let text = format!("Target queue was not found in virtual host '{}'", line.vhost());
        return Err(Stop::failed(text));
    }
    let path = format!(
        "/api/warren/queues/{}/{}/messages?count={place}",
        encode(line.vhost()),
        encode(line.word(0))
    );
    let found = node.api.get(&path)?;
    let messages = found.get("messages").and_then(Value::as_array);
    let none = || Stop::failed("Target queue does not have a message at that position");
    let message = messages.and_then(|messages| messages.get(place - 1)).ok_or_else(none)?;
    let payload: String = text(message, "payload").chars().take(SHOWN).collect();
    let mut fields = vec![
        ("payload (max 64 bytes)".to_owned(), Value::String(payload)),
        ("exchange".to_owned(), message.get("exchange").cloned().unwrap_or_default()),
        ("routing_keys".to_owned(), json!([message.get("routing_key")])),
    ];
    for (name, value) in message.get("properties").and_then(Value::as_object).into_iter().flatten() {
        match value {
            Value::Object(headers) if name == "headers" => {
                fields.extend(headers.iter().map(|(name, value)| (format!("header.{name}"), value.clone())));
            }
            _ => fields.push((name.clone(), value.clone())),
        }
    }
    if line.is_json() {
        let message: serde_json::Map<String, Value> = fields.into_iter().collect();
        return Ok(Answer::Both { text: String::new(), json: json!({ "result": "ok", "message": message }) });
    }
    let rows = fields.into_iter().map(|(name, value)| vec![Cell::text(name), Cell::Plain(value)]).collect();
    Ok(Answer::Rows(Rows { columns: vec!["keys", "values"], rows, drawn: true }))
}
