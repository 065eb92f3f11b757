//! Commands that list MQTT and STOMP connections.

use serde_json::Value;

use super::lists::{default_cell, pid_of, select_columns, table, text};
use crate::rabbit::command::{Action, CTL_AND_DIAGNOSTICS, Command, UNLIMITED_ARITY};
use crate::rabbit::command_line::{CommandLine, Kind, short};
use crate::rabbit::error::CommandError;
use crate::rabbit::node::Target;
use crate::rabbit::output::{Cell, Output};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "list_mqtt_connections",
        banner: "Listing MQTT connections ...",
        about: "Lists MQTT connections",
        action: Action::OnNode(|line, node| list(line, node, "MQTT", MQTT_COLUMNS)),
        ..LIST_STOMP
    },
    Command {
        name: "list_web_mqtt_connections",
        banner: "Listing Web MQTT connections ...",
        about: "Lists MQTT connections over WebSocket",
        action: Action::OnNode(|line, node| list(line, node, "Web MQTT", MQTT_COLUMNS)),
        ..LIST_STOMP
    },
    LIST_STOMP,
];

const LIST_STOMP: Command = Command::new("list_stomp_connections", CTL_AND_DIAGNOSTICS)
    .about("Lists STOMP connections")
    .usage("[--verbose] [<column> ...]")
    .arity(0, UNLIMITED_ARITY)
    .flags(&[short('V', "verbose", Kind::Switch)])
    .banner("Listing STOMP connections ...")
    .action(Action::OnNode(|line, node| list(line, node, "STOMP", STOMP_COLUMNS)));

const MQTT_COLUMNS: &[&str] = &[
    "client_id",
    "conn_name",
    "pid",
    "vhost",
    "user",
    "recv_cnt",
    "recv_oct",
    "send_cnt",
    "send_oct",
    "send_pend",
];
const STOMP_COLUMNS: &[&str] = &[
    "session_id",
    "conn_name",
    "connection",
    "version",
    "auth_login",
    "auth_mechanism",
    "peer_addr",
    "channels",
    "channel_max",
    "frame_max",
    "client_properties",
];
const SOCKET_COLUMNS: &[&str] = &[
    "connection_state",
    "protocol",
    "host",
    "port",
    "peer_host",
    "peer_port",
    "ssl",
    "ssl_protocol",
    "ssl_key_exchange",
    "ssl_cipher",
    "ssl_hash",
];

/// The first two of the protocol's own columns are the default.
fn list(
    line: &CommandLine,
    node: &Target,
    protocol: &str,
    own: &[&'static str],
) -> Result<Output, CommandError> {
    let known = [own, SOCKET_COLUMNS].concat();
    let default: &[&str] = if line.is_set("verbose") { &known } else { own.get(..2).unwrap_or_default() };
    let columns = select_columns(line, &known, default)?;
    let connections: Vec<Value> = node.api.get_as("/api/connections")?;
    let listed = connections.iter().filter(|connection| text(connection, "/protocol").starts_with(protocol));
    Ok(table(columns, listed, cell))
}

fn cell(connection: &Value, column: &str) -> Cell {
    let (protocol, version) = text(connection, "/protocol").rsplit_once(' ').unwrap_or_default();
    match column {
        "client_id" | "session_id" => Cell::text(text(connection, &format!("/client_properties/{column}"))),
        "pid" | "connection" => pid_of(connection, "/name"),
        "conn_name" => default_cell(connection, "name"),
        "connection_state" => default_cell(connection, "state"),
        "auth_login" => default_cell(connection, "user"),
        "peer_addr" => default_cell(connection, "peer_host"),
        "version" => Cell::text(version),
        "protocol" if protocol == "STOMP" => Cell::text(format!("{{'STOMP',\"{version}\"}}")),
        "protocol" => Cell::text(format!("{{'{protocol}', {{{}}}}}", version.replace('-', ", "))),
        _ => default_cell(connection, column),
    }
}
