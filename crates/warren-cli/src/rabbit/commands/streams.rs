//! Commands that show a stream's replicas, offsets and tracking data.

use serde_json::{Value, json};

use super::lists::{list_in_vhost, text};
use super::queues;
use crate::operator::api::{Failure, encode};
use crate::rabbit::command::{Action, Command, STREAMS, Tool};
use crate::rabbit::command_line::{CommandLine, Kind, flag};
use crate::rabbit::error::{CommandError, EX_USAGE};
use crate::rabbit::node::Target;
use crate::rabbit::output::{Cell, Output, Rows};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("stream_status", &[Tool::Streams, Tool::Queues, Tool::Diagnostics])
        .about("Shows the replicas and offsets of a stream")
        .usage("[--vhost <vhost>] [--tracking] <stream>")
        .arity(1, 1)
        .flags(&[flag("tracking", Kind::Switch)])
        .banner("Status of stream {0} on node {node} ...")
        .action(Action::OnNode(status)),
    Command::new("list_stream_tracking", STREAMS)
        .about("Lists the stored offsets and producer sequence numbers of a stream")
        .usage("<stream> [--all | --offset | --writer] [--vhost <vhost>]")
        .arity(1, 1)
        .flags(&[flag("all", Kind::Switch), flag("offset", Kind::Switch), flag("writer", Kind::Switch)])
        .banner("Listing tracking information for stream {0} ...")
        .action(Action::OnNode(list_tracking)),
];

/// RabbitMQ's columns. They follow those of `quorum_status`, which scripts written for earlier releases read by name
/// or by position.
const STATUS_COLUMNS: &[&str] = &[
    "role",
    "node",
    "epoch",
    "offset",
    "committed_offset",
    "committed_chunk_id",
    "first_offset",
    "readers",
    "segments",
];

fn status(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    // RabbitMQ rejects other queue types, but earlier releases showed the replicas of any queue.
    if queue_type(line, node)?.as_deref() != Some("stream") {
        return queues::status(line, node);
    }
    if line.is_set("tracking") {
        let rows = tracking(line, node, &[("offsets", "offset"), ("writers", "sequence")])?;
        return Ok(Output::Rows(Rows { columns: vec!["type", "reference", "value"], rows, bordered: true }));
    }
    let replicas: Vec<Value> = node.api.get_as(&path("queues/quorum", line, "/status"))?;
    let leads = |replica: &Value| text(replica, "/Raft State") == "leader";
    // The replicas are shown even without the other values, which need a leader that responds.
    let offsets = match replicas.iter().any(leads) {
        true => node.api.get(&path("stream", line, "/status")).unwrap_or_default(),
        false => Value::Null,
    };
    let consumers = list_in_vhost(line, node, "stream/consumers").ok();
    let row = |replica: &Value| {
        let (name, is_leader) = (text(replica, "/Node Name"), leads(replica));
        // As in RabbitMQ, an empty stream is at offset -1.
        let of_leader = |key: &str, if_empty: i64| {
            let value = offsets.get(key).filter(|_| is_leader);
            value.map(|value| if value.is_null() { json!(if_empty) } else { value.clone() })
        };
        let is_reader = |consumer: &&Value| {
            text(consumer, "/queue/name") == line.argument(0)
                && text(consumer, "/connection_details/node") == name
        };
        json!({
            "role": if is_leader { "writer" } else { "replica" },
            "node": name,
            "epoch": replica.get("Term"),
            "offset": of_leader("last_offset", -1),
            "committed_offset": of_leader("last_offset", -1),
            "committed_chunk_id": of_leader("last_chunk_offset", -1),
            "first_offset": of_leader("first_offset", 0),
            "readers": consumers.as_ref().map(|consumers| consumers.iter().filter(is_reader).count()),
            "segments": of_leader("segments", 0),
        })
    };
    let added = Rows::select(&replicas.iter().map(row).collect::<Vec<_>>(), STATUS_COLUMNS);
    let mut table = Rows { bordered: true, ..Rows::select(&replicas, queues::STATUS_COLUMNS) };
    table.columns.extend(added.columns);
    table.rows.iter_mut().zip(added.rows).for_each(|(row, cells)| row.extend(cells));
    Ok(Output::Rows(table))
}

fn list_tracking(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let (offsets, writers) = (("offsets", "offset"), ("writers", "writer"));
    let kinds = match ["all", "offset", "writer"].map(|option| line.is_set(option)) {
        [_, false, false] => vec![writers, offsets],
        [false, true, false] => vec![offsets],
        [false, false, true] => vec![writers],
        _ => {
            let text = "Specify only one of --all, --offset, --writer.".to_owned();
            return Err(CommandError::Argument { code: EX_USAGE, text });
        }
    };
    if queue_type(line, node)?.as_deref() != Some("stream") {
        return Err(CommandError::failed("The stream does not exist."));
    }
    let rows = tracking(line, node, &kinds)?;
    Ok(Output::Rows(Rows { columns: vec!["type", "name", "tracking_value"], rows, bordered: true }))
}

/// Returns rows of type, name and value. Each of `kinds` is a field of the response and the type to show for it.
fn tracking(
    line: &CommandLine,
    node: &Target,
    kinds: &[(&str, &str)],
) -> Result<Vec<Vec<Cell>>, CommandError> {
    let tracking = node.api.get(&path("stream", line, "/tracking"))?;
    let mut rows = Vec::new();
    for (field, label) in kinds {
        for (name, value) in tracking.get(*field).and_then(Value::as_object).into_iter().flatten() {
            rows.push(vec![Cell::text(*label), Cell::text(name), Cell::Plain(value.clone())]);
        }
    }
    Ok(rows)
}

/// Returns the type of the queue that the first argument names, or `None` if it does not exist.
fn queue_type(line: &CommandLine, node: &Target) -> Result<Option<String>, CommandError> {
    match node.api.get(&path("queues", line, "")) {
        Err(Failure::NotFound { .. }) => Ok(None),
        found => Ok(Some(text(&found?, "/type").to_owned())),
    }
}

/// Builds the API path of the object that the first argument names.
pub(super) fn path(kind: &str, line: &CommandLine, suffix: &str) -> String {
    format!("/api/{kind}/{}/{}{suffix}", encode(line.vhost()), encode(line.argument(0)))
}
