//! Commands that list the connections, publishers, consumers and consumer groups of the stream protocol.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::lists::{default_cell, list_in_vhost, pid_of, select_columns, text};
use super::super_streams::partition_index;
use crate::rabbit::command::{Action, Command, Tool, UNLIMITED_ARITY};
use crate::rabbit::command_line::{CommandLine, Flag, Kind, flag, short};
use crate::rabbit::error::{CommandError, EX_USAGE};
use crate::rabbit::node::Target;
use crate::rabbit::output::{Cell, Output, Rows};

const TOOLS: &[Tool] = &[Tool::Streams, Tool::Ctl, Tool::Diagnostics];
const VERBOSE: Flag = short('V', "verbose", Kind::Switch);

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("list_stream_connections", TOOLS)
        .about("Lists stream protocol connections on all nodes")
        .usage("[--verbose] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .flags(&[VERBOSE])
        .banner("Listing stream connections ...")
        .action(Action::OnNode(connections)),
    Command::new("list_stream_consumers", TOOLS)
        .about("Lists the stream protocol consumers of a virtual host")
        .usage("[--vhost <vhost>] [--verbose] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .flags(&[VERBOSE])
        .banner("Listing stream consumers ...")
        .action(Action::OnNode(|line, node| clients(line, node, "stream/consumers", CONSUMER_COLUMNS))),
    Command::new("list_stream_publishers", TOOLS)
        .about("Lists the stream protocol publishers of a virtual host")
        .usage("[--vhost <vhost>] [--verbose] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .flags(&[VERBOSE])
        .banner("Listing stream publishers ...")
        .action(Action::OnNode(|line, node| clients(line, node, "stream/publishers", PUBLISHER_COLUMNS))),
    Command::new("list_stream_consumer_groups", TOOLS)
        .about("Lists the single active consumer groups of a virtual host")
        .usage("[--vhost <vhost>] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .flags(&[VERBOSE])
        .banner("Listing stream consumer groups ...")
        .action(Action::OnNode(groups)),
    Command::new("list_stream_group_consumers", TOOLS)
        .about("Lists the members of a single active consumer group")
        .usage("--stream <stream> --reference <reference> [--vhost <vhost>] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .flags(&[VERBOSE, flag("stream", Kind::Text), flag("reference", Kind::Text)])
        .banner("Listing group consumers ...")
        .action(Action::OnNode(group_members)),
];

const CONNECTION_COLUMNS: &[&str] = &[
    "conn_name",
    "pid",
    "node",
    "port",
    "peer_port",
    "host",
    "peer_cert_issuer",
    "peer_cert_subject",
    "peer_cert_serial_number",
    "peer_cert_validity",
    "peer_host",
    "user",
    "vhost",
    "subscriptions",
    "ssl",
    "ssl_cipher",
    "ssl_hash",
    "ssl_key_exchange",
    "ssl_protocol",
    "connection_state",
    "auth_mechanism",
    "heartbeat",
    "frame_max",
    "client_properties",
    "connected_at",
];
const CONSUMER_COLUMNS: &[&str] = &[
    "connection_pid",
    "node",
    "subscription_id",
    "stream",
    "messages_consumed",
    "offset",
    "offset_lag",
    "credits",
    "active",
    "activity_status",
    "properties",
];
const PUBLISHER_COLUMNS: &[&str] = &[
    "connection_pid",
    "node",
    "publisher_id",
    "stream",
    "reference",
    "messages_published",
    "messages_confirmed",
    "messages_errored",
];
const GROUP_COLUMNS: &[&str] = &["stream", "reference", "partition_index", "consumers"];
const MEMBER_COLUMNS: &[&str] = &["subscription_id", "connection_name", "state"];

fn connections(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let columns = columns(line, CONNECTION_COLUMNS, &["node", "conn_name"])?;
    let connections: Vec<Value> = node.api.get_as("/api/stream/connections")?;
    let consumers: Vec<Value> = match columns.contains(&"subscriptions") {
        true => node.api.get_as("/api/stream/consumers")?,
        false => Vec::new(),
    };
    let mut subscriptions: BTreeMap<&str, u64> = BTreeMap::new();
    for consumer in &consumers {
        *subscriptions.entry(text(consumer, "/connection_details/name")).or_default() += 1;
    }
    Ok(table(columns, &connections, |connection, column| match column {
        "conn_name" => field(connection, "/name"),
        "pid" => pid_of(connection, "/name"),
        "connection_state" => field(connection, "/state"),
        "heartbeat" => field(connection, "/timeout"),
        "subscriptions" => Cell::Plain(json!(subscriptions.get(text(connection, "/name")).unwrap_or(&0))),
        _ => default_cell(connection, column),
    }))
}

/// Lists publishers or consumers.
fn clients(
    line: &CommandLine,
    node: &Target,
    kind: &str,
    known: &[&'static str],
) -> Result<Output, CommandError> {
    let default: Vec<&str> =
        known.iter().copied().filter(|column| !["connection_pid", "node"].contains(column)).collect();
    let columns = columns(line, known, &default)?;
    Ok(table(columns, &list_in_vhost(line, node, kind)?, |client, column| match column {
        "connection_pid" => pid_of(client, "/connection_details/name"),
        "node" => field(client, "/connection_details/node"),
        "stream" => field(client, "/queue/name"),
        _ => default_cell(client, column.trim_start_matches("messages_")),
    }))
}

fn groups(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let columns = columns(line, GROUP_COLUMNS, GROUP_COLUMNS)?;
    let consumers = list_in_vhost(line, node, "stream/consumers")?;
    // The member count and the super stream of each group.
    let mut groups: BTreeMap<(&str, &str), (u64, &str)> = BTreeMap::new();
    for consumer in &consumers {
        if let Some(group) = group_of(consumer) {
            groups.entry(group).or_insert_with(|| (0, text(consumer, "/properties/super-stream"))).0 += 1;
        }
    }
    let mut rows = Vec::new();
    for ((stream, reference), (members, super_stream)) in groups {
        let index = partition_index(line, node, super_stream, stream)?.unwrap_or(-1);
        rows.push(
            json!({ "stream": stream, "reference": reference, "partition_index": index, "consumers": members }),
        );
    }
    Ok(table(columns, &rows, default_cell))
}

fn group_members(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let Some(group) = line.option("stream").zip(line.option("reference")) else {
        return Err(CommandError::Argument { code: EX_USAGE, text: "not enough arguments.".to_owned() });
    };
    let columns = columns(line, MEMBER_COLUMNS, MEMBER_COLUMNS)?;
    let mut members = list_in_vhost(line, node, "stream/consumers")?;
    members.retain(|consumer| group_of(consumer) == Some(group));
    if members.is_empty() {
        return Err(CommandError::failed("The group does not exist"));
    }
    Ok(table(columns, &members, |member, column| match column {
        "connection_name" => field(member, "/connection_details/name"),
        "state" if member.get("active") == Some(&Value::Bool(true)) => Cell::text("active (connected)"),
        "state" => Cell::text("waiting (connected)"),
        _ => default_cell(member, column),
    }))
}

/// Returns the stream and the name of a single active consumer's group.
fn group_of(consumer: &Value) -> Option<(&str, &str)> {
    ["single_active", "waiting"]
        .contains(&text(consumer, "/activity_status"))
        .then(|| (text(consumer, "/queue/name"), text(consumer, "/properties/name")))
}

/// Like [`select_columns`], but `--verbose` selects all columns.
fn columns(
    line: &CommandLine,
    known: &[&'static str],
    default: &[&str],
) -> Result<Vec<&'static str>, CommandError> {
    let selected = select_columns(line, known, default)?;
    Ok(if line.is_set("verbose") { known.to_vec() } else { selected })
}

fn table(columns: Vec<&'static str>, objects: &[Value], cell: impl Fn(&Value, &str) -> Cell) -> Output {
    let rows =
        objects.iter().map(|object| columns.iter().map(|column| cell(object, column)).collect()).collect();
    Output::Rows(Rows { columns, rows, bordered: true })
}

fn field(object: &Value, pointer: &str) -> Cell {
    Cell::Plain(object.pointer(pointer).cloned().unwrap_or_default())
}
