//! Commands that list queues, exchanges, bindings, connections, channels and consumers, with selectable columns.

use serde_json::{Value, json};

use crate::operator::api::{Failure, encode};
use crate::rabbit::command::{Action, CTL_AND_DIAGNOSTICS, Command, UNLIMITED_ARITY};
use crate::rabbit::command_line::{CommandLine, Kind, flag};
use crate::rabbit::error::{CommandError, EX_USAGE};
use crate::rabbit::node::Target;
use crate::rabbit::output::{Cell, Output, Rows};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("list_queues", CTL_AND_DIAGNOSTICS)
        .about("Lists the queues of a virtual host")
        .usage(
            "[--vhost <vhost>] [--online] [--offline] [--local] [--no-table-headers] [<column>, ...] \
             [--timeout <timeout>]",
        )
        .arity(0, UNLIMITED_ARITY)
        .flags(&[flag("online", Kind::Switch), flag("offline", Kind::Switch), flag("local", Kind::Switch)])
        .banner("Timeout: {timeout}.0 seconds ...\nListing queues for vhost {vhost} ...")
        .action(Action::OnNode(queues)),
    Command::new("list_unresponsive_queues", CTL_AND_DIAGNOSTICS)
        .about("Lists queues that have no leader, or whose leader does not respond")
        .usage("[--local] [--queue-timeout <seconds>] [<column> ...] [--no-table-headers]")
        .arity(0, UNLIMITED_ARITY)
        .flags(&[flag("local", Kind::Switch), flag("queue-timeout", Kind::Integer)])
        .banner("Listing unresponsive queues for vhost {vhost} ...")
        .action(Action::OnNode(|line, node| {
            let columns = select_columns(line, QUEUE_COLUMNS, &["name"])?;
            let queues = list_in_vhost(line, node, "queues")?;
            let queues = queues.iter().filter(|queue| queue.get("messages").is_none());
            Ok(table(columns, queues, queue_cell))
        })),
    Command::new("list_exchanges", CTL_AND_DIAGNOSTICS)
        .about("Lists the exchanges of a virtual host")
        .usage("[--vhost <vhost>] [--no-table-headers] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .banner("Listing exchanges for vhost {vhost} ...")
        .action(Action::OnNode(|line, node| {
            let columns = select_columns(line, EXCHANGE_COLUMNS, &["name", "type"])?;
            Ok(table(columns, list_in_vhost(line, node, "exchanges")?.iter(), default_cell))
        })),
    Command::new("list_bindings", CTL_AND_DIAGNOSTICS)
        .about("Lists the bindings of a virtual host")
        .usage("[--vhost <vhost>] [--no-table-headers] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .banner("Listing bindings for vhost {vhost}...")
        .action(Action::OnNode(|line, node| {
            let columns = select_columns(line, BINDING_COLUMNS, BINDING_COLUMNS)?;
            Ok(table(columns, list_in_vhost(line, node, "bindings")?.iter(), binding_cell))
        })),
    Command::new("list_connections", CTL_AND_DIAGNOSTICS)
        .about("Lists AMQP connections on all nodes")
        .usage("[--no-table-headers] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .banner("Listing connections ...")
        .action(Action::OnNode(|line, node| {
            let columns =
                select_columns(line, CONNECTION_COLUMNS, &["user", "peer_host", "peer_port", "state"])?;
            let connections: Vec<Value> = node.api.get_as("/api/connections")?;
            // Other protocols have their own commands, and links have no socket.
            let is_amqp =
                |one: &&Value| text(one, "/protocol").contains("AMQP") && text(one, "/type") == "network";
            Ok(table(columns, connections.iter().filter(is_amqp), connection_cell))
        })),
    Command::new("list_channels", CTL_AND_DIAGNOSTICS)
        .about("Lists channels on all nodes")
        .usage("[--no-table-headers] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .banner("Listing channels ...")
        .action(Action::OnNode(|line, node| {
            let default = &["pid", "user", "consumer_count", "messages_unacknowledged"];
            let columns = select_columns(line, CHANNEL_COLUMNS, default)?;
            Ok(table(columns, node.api.get_as::<Vec<Value>>("/api/channels")?.iter(), channel_cell))
        })),
    Command::new("list_consumers", CTL_AND_DIAGNOSTICS)
        .about("Lists the consumers of a virtual host")
        .usage("[--vhost <vhost>] [--no-table-headers] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .banner("Listing consumers in vhost {vhost} ...")
        .action(Action::OnNode(|line, node| {
            let default: Vec<&str> =
                CONSUMER_COLUMNS.iter().copied().filter(|column| *column != "activity_status").collect();
            let columns = select_columns(line, CONSUMER_COLUMNS, &default)?;
            Ok(table(columns, list_in_vhost(line, node, "consumers")?.iter(), consumer_cell))
        })),
];

pub(crate) const QUEUE_COLUMNS: &[&str] = &[
    "name",
    "durable",
    "auto_delete",
    "arguments",
    "policy",
    "operator_policy",
    "effective_policy_definition",
    "pid",
    "owner_pid",
    "exclusive",
    "exclusive_consumer_pid",
    "exclusive_consumer_tag",
    "messages_ready",
    "messages_unacknowledged",
    "messages",
    "messages_ready_ram",
    "messages_unacknowledged_ram",
    "messages_ram",
    "messages_persistent",
    "message_bytes",
    "message_bytes_ready",
    "message_bytes_unacknowledged",
    "message_bytes_ram",
    "message_bytes_persistent",
    "head_message_timestamp",
    "disk_reads",
    "disk_writes",
    "consumers",
    "consumer_utilisation",
    "consumer_capacity",
    "memory",
    "state",
    "type",
    "leader",
    "members",
    "online",
];
const EXCHANGE_COLUMNS: &[&str] =
    &["name", "type", "durable", "auto_delete", "internal", "arguments", "policy"];
const BINDING_COLUMNS: &[&str] =
    &["source_name", "source_kind", "destination_name", "destination_kind", "routing_key", "arguments"];
const CONNECTION_COLUMNS: &[&str] = &[
    "pid",
    "name",
    "port",
    "host",
    "peer_port",
    "peer_host",
    "ssl",
    "ssl_protocol",
    "ssl_key_exchange",
    "ssl_cipher",
    "ssl_hash",
    "peer_cert_subject",
    "peer_cert_issuer",
    "peer_cert_serial_number",
    "peer_cert_validity",
    "state",
    "channels",
    "protocol",
    "auth_mechanism",
    "user",
    "vhost",
    "container_id",
    "timeout",
    "frame_max",
    "channel_max",
    "client_properties",
    "recv_oct",
    "recv_cnt",
    "send_oct",
    "send_cnt",
    "send_pend",
    "connected_at",
];
const CHANNEL_COLUMNS: &[&str] = &[
    "pid",
    "connection",
    "name",
    "number",
    "user",
    "vhost",
    "transactional",
    "confirm",
    "consumer_count",
    "messages_unacknowledged",
    "messages_uncommitted",
    "acks_uncommitted",
    "messages_unconfirmed",
    "prefetch_count",
];
const CONSUMER_COLUMNS: &[&str] = &[
    "queue_name",
    "channel_pid",
    "consumer_tag",
    "ack_required",
    "prefetch_count",
    "active",
    "activity_status",
    "arguments",
];

/// Returns the columns that the arguments select, or the default ones.
///
/// # Errors
/// Returns an error if a column is unknown.
pub(crate) fn select_columns<'a>(
    line: &CommandLine,
    known: &[&'static str],
    default: &[&'a str],
) -> Result<Vec<&'static str>, CommandError>
where
    'static: 'a,
{
    // RabbitMQ's help shows the columns separated by commas, so accept that too.
    let named: Vec<&str> = line
        .arguments
        .iter()
        .flat_map(|argument| argument.split(','))
        .filter(|argument| !argument.is_empty())
        .collect();
    let unknown: Vec<&str> = named.iter().copied().filter(|name| !known.contains(name)).collect();
    if !unknown.is_empty() {
        let text = format!("Info key(s) {} are not supported", unknown.join(","));
        return Err(CommandError::Argument { code: EX_USAGE, text });
    }
    let wanted = if named.is_empty() { default } else { named.as_slice() };
    Ok(wanted.iter().filter_map(|name| known.iter().copied().find(|known| known == name)).collect())
}

/// Lists the objects of one kind in the selected virtual host.
pub(crate) fn list_in_vhost(
    line: &CommandLine,
    node: &Target,
    kind: &str,
) -> Result<Vec<Value>, CommandError> {
    match node.api.get_as(&format!("/api/{kind}/{}", encode(line.vhost()))) {
        Err(Failure::NotFound { .. }) => Err(CommandError::vhost_not_found(line.vhost())),
        found => Ok(found?),
    }
}

pub(super) fn table<'a>(
    columns: Vec<&'static str>,
    objects: impl Iterator<Item = &'a Value>,
    cell: fn(&Value, &str) -> Cell,
) -> Output {
    let rows = objects.map(|object| columns.iter().map(|column| cell(object, column)).collect()).collect();
    Output::Rows(Rows { columns, rows, bordered: false })
}

/// Returns the field with the column's name.
pub(super) fn default_cell(object: &Value, column: &str) -> Cell {
    let value = object.get(column).cloned().unwrap_or_default();
    match column {
        "arguments" | "client_properties" => Cell::Typed(value),
        "effective_policy_definition" => Cell::Definition(value),
        // RabbitMQ's tools show an absent value as an empty string, in JSON too.
        _ if value.is_null() => Cell::text(""),
        _ => Cell::Plain(value),
    }
}

fn queues(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let columns = select_columns(line, QUEUE_COLUMNS, &["name", "messages"])?;
    let queues = list_in_vhost(line, node, "queues")?;
    let is_online = |queue: &Value| queue.get("messages").is_some();
    let is_shown = |queue: &&Value| {
        let led_here = || queue.get("leader").and_then(Value::as_str) == Some(&node.name);
        match (line.is_set("local"), line.is_set("online"), line.is_set("offline")) {
            (true, _, _) => led_here(),
            (false, true, false) => is_online(queue),
            (false, false, true) => !is_online(queue),
            (false, _, _) => true,
        }
    };
    Ok(table(columns, queues.iter().filter(is_shown), queue_cell))
}

/// Returns a cell of `list_queues`.
pub(crate) fn queue_cell(queue: &Value, column: &str) -> Cell {
    match column {
        // RabbitMQ reports online replicas only for replicated queues.
        "online" if queue.get("type").and_then(Value::as_str) == Some("classic") => Cell::text(""),
        "pid" => queue.get("leader").map_or_else(|| Cell::text(""), |leader| Cell::Plain(leader.clone())),
        _ => default_cell(queue, column),
    }
}

fn binding_cell(binding: &Value, column: &str) -> Cell {
    let of = |key: &str| Cell::Plain(binding.get(key).cloned().unwrap_or_default());
    match column {
        "source_name" => of("source"),
        "source_kind" => Cell::text("exchange"),
        "destination_name" => of("destination"),
        "destination_kind" => of("destination_type"),
        _ => default_cell(binding, column),
    }
}

/// Returns a substitute for an Erlang pid, which `close_connection` accepts. It is the name without spaces,
/// in angle brackets.
pub(crate) fn pid(name: &str) -> String {
    format!("<{}>", name.replace(' ', ""))
}

pub(super) fn pid_of(object: &Value, pointer: &str) -> Cell {
    Cell::text(object.pointer(pointer).and_then(Value::as_str).map(pid).unwrap_or_default())
}

fn connection_cell(connection: &Value, column: &str) -> Cell {
    match column {
        "pid" => pid_of(connection, "/name"),
        "protocol" => Cell::Plain(match connection.get("protocol").and_then(Value::as_str) {
            Some("AMQP 0-9-1") => "{0,9,1}".into(),
            Some("AMQP 1-0") => "{1,0}".into(),
            other => json!(other),
        }),
        _ => default_cell(connection, column),
    }
}

fn channel_cell(channel: &Value, column: &str) -> Cell {
    match column {
        "pid" => pid_of(channel, "/name"),
        "connection" => pid_of(channel, "/connection_details/name"),
        _ => default_cell(channel, column),
    }
}

fn consumer_cell(consumer: &Value, column: &str) -> Cell {
    match column {
        "queue_name" => Cell::Plain(consumer.pointer("/queue/name").cloned().unwrap_or_default()),
        "channel_pid" => pid_of(consumer, "/channel_details/name"),
        _ => default_cell(consumer, column),
    }
}

/// Returns the string at a JSON pointer, or an empty string if there is none.
pub(super) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_columns_apply_unless_others_are_selected() {
        let of = |text: &str| {
            let arguments: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
            select_columns(&CommandLine::parse(&arguments, &[]), QUEUE_COLUMNS, &["name", "messages"])
        };
        assert_eq!(of("").unwrap(), ["name", "messages"]);
        assert_eq!(of("state name").unwrap(), ["state", "name"]);
        assert_eq!(of("state,name,").unwrap(), ["state", "name"]);
        let text = "Info key(s) nosuch,slave_pids are not supported".to_owned();
        assert_eq!(of("name nosuch slave_pids").unwrap_err(), CommandError::Argument { code: 64, text });
    }

    #[test]
    fn a_connection_pid_has_no_spaces() {
        let connection = json!({ "name": "127.0.0.1:5 -> 127.0.0.1:5672", "protocol": "AMQP 0-9-1" });
        assert_eq!(connection_cell(&connection, "pid"), Cell::text("<127.0.0.1:5->127.0.0.1:5672>"));
        assert_eq!(connection_cell(&connection, "protocol"), Cell::text("{0,9,1}"));
    }
}
