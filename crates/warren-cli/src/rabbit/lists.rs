//! Lists of queues, exchanges, bindings, connections, channels and consumers, with the columns that are asked
//! for.

use serde_json::{Value, json};

use super::answer::{Answer, Cell, Rows};
use super::command::{ANY, Act, BOTH, Command};
use super::line::{Kind, Line, flag};
use super::node::Node;
use super::stop::{Stop, USAGE};
use crate::operator::api::{Failure, encode};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "list_queues",
        tools: BOTH,
        usage: "[--vhost <vhost>] [--online] [--offline] [--local] [--no-table-headers] [<column>, ...] \
                [--timeout <timeout>]",
        words: (0, ANY),
        flags: &[flag("online", Kind::Truth), flag("offline", Kind::Truth), flag("local", Kind::Truth)],
        banner: "Timeout: {timeout}.0 seconds ...\nListing queues for vhost {vhost} ...",
        about: "Lists the queues of a virtual host",
        act: Act::Ask(queues),
    },
    Command {
        name: "list_unresponsive_queues",
        tools: BOTH,
        usage: "[--local] [--queue-timeout <seconds>] [<column> ...] [--no-table-headers]",
        words: (0, ANY),
        flags: &[flag("local", Kind::Truth), flag("queue-timeout", Kind::Whole)],
        banner: "Listing unresponsive queues for vhost {vhost} ...",
        about: "Lists the queues that nobody leads or whose leader does not answer",
        act: Act::Ask(|line, node| {
            let columns = checked(line, QUEUE, &["name"])?;
            let silent = of_vhost(line, node, "queues")?;
            let silent = silent.iter().filter(|queue| queue.get("messages").is_none());
            Ok(table(columns, silent, queue_cell))
        }),
    },
    Command {
        name: "list_exchanges",
        tools: BOTH,
        usage: "[--vhost <vhost>] [--no-table-headers] [<column> ...]",
        words: (0, ANY),
        flags: &[],
        banner: "Listing exchanges for vhost {vhost} ...",
        about: "Lists the exchanges of a virtual host",
        act: Act::Ask(|line, node| {
            let columns = checked(line, EXCHANGE, &["name", "type"])?;
            Ok(table(columns, of_vhost(line, node, "exchanges")?.iter(), plain))
        }),
    },
    Command {
        name: "list_bindings",
        tools: BOTH,
        usage: "[--vhost <vhost>] [--no-table-headers] [<column> ...]",
        words: (0, ANY),
        flags: &[],
        banner: "Listing bindings for vhost {vhost}...",
        about: "Lists the bindings of a virtual host",
        act: Act::Ask(|line, node| {
            let columns = checked(line, BINDING, BINDING)?;
            Ok(table(columns, of_vhost(line, node, "bindings")?.iter(), binding_cell))
        }),
    },
    Command {
        name: "list_connections",
        tools: BOTH,
        usage: "[--no-table-headers] [<column> ...]",
        words: (0, ANY),
        flags: &[],
        banner: "Listing connections ...",
        about: "Lists the clients' connections to all nodes",
        act: Act::Ask(|line, node| {
            let columns = checked(line, CONNECTION, &["user", "peer_host", "peer_port", "state"])?;
            Ok(table(columns, rows(&node.api.get("/api/connections")?).iter(), connection_cell))
        }),
    },
    Command {
        name: "list_channels",
        tools: BOTH,
        usage: "[--no-table-headers] [<column> ...]",
        words: (0, ANY),
        flags: &[],
        banner: "Listing channels ...",
        about: "Lists the clients' channels",
        act: Act::Ask(|line, node| {
            let usual = &["pid", "user", "consumer_count", "messages_unacknowledged"];
            let columns = checked(line, CHANNEL, usual)?;
            Ok(table(columns, rows(&node.api.get("/api/channels")?).iter(), channel_cell))
        }),
    },
    Command {
        name: "list_consumers",
        tools: BOTH,
        usage: "[--vhost <vhost>] [--no-table-headers] [<column> ...]",
        words: (0, ANY),
        flags: &[],
        banner: "Listing consumers in vhost {vhost} ...",
        about: "Lists the consumers of a virtual host",
        act: Act::Ask(|line, node| {
            let usual: Vec<&str> =
                CONSUMER.iter().copied().filter(|column| *column != "activity_status").collect();
            let columns = checked(line, CONSUMER, &usual)?;
            Ok(table(columns, of_vhost(line, node, "consumers")?.iter(), consumer_cell))
        }),
    },
];

pub(super) const QUEUE: &[&str] = &[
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
const EXCHANGE: &[&str] = &["name", "type", "durable", "auto_delete", "internal", "arguments", "policy"];
const BINDING: &[&str] =
    &["source_name", "source_kind", "destination_name", "destination_kind", "routing_key", "arguments"];
const CONNECTION: &[&str] = &[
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
const CHANNEL: &[&str] = &[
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
const CONSUMER: &[&str] = &[
    "queue_name",
    "channel_pid",
    "consumer_tag",
    "ack_required",
    "prefetch_count",
    "active",
    "activity_status",
    "arguments",
];

/// The columns that the arguments name, or the usual ones.
///
/// # Errors
/// [`Stop::Argument`] for columns that there are not.
pub(super) fn checked<'a>(
    line: &Line,
    known: &[&'static str],
    usual: &[&'a str],
) -> Result<Vec<&'static str>, Stop>
where
    'static: 'a,
{
    // Also with commas between, as RabbitMQ's help shows it.
    let named: Vec<&str> =
        line.words.iter().flat_map(|word| word.split(',')).filter(|word| !word.is_empty()).collect();
    let unknown: Vec<&str> = named.iter().copied().filter(|name| !known.contains(name)).collect();
    if !unknown.is_empty() {
        let text = format!("Info key(s) {} are not supported", unknown.join(","));
        return Err(Stop::Argument { code: USAGE, text });
    }
    let wanted = if named.is_empty() { usual } else { named.as_slice() };
    Ok(wanted.iter().filter_map(|name| known.iter().copied().find(|known| known == name)).collect())
}

fn rows(list: &Value) -> Vec<Value> {
    list.as_array().cloned().unwrap_or_default()
}

/// What there is of a kind in the virtual host.
///
/// # Errors
/// [`Stop`] when there is no such virtual host.
pub(super) fn of_vhost(line: &Line, node: &Node, kind: &str) -> Result<Vec<Value>, Stop> {
    match node.api.get(&format!("/api/{kind}/{}", encode(line.vhost()))) {
        Err(Failure::NotFound { .. }) => Err(Stop::no_vhost(line.vhost())),
        found => Ok(rows(&found?)),
    }
}

fn table<'a>(
    columns: Vec<&'static str>,
    objects: impl Iterator<Item = &'a Value>,
    cell: fn(&Value, &str) -> Cell,
) -> Answer {
    let rows = objects.map(|object| columns.iter().map(|column| cell(object, column)).collect()).collect();
    Answer::Rows(Rows { columns, rows, drawn: false })
}

/// The field of the same name.
fn plain(object: &Value, column: &str) -> Cell {
    let value = object.get(column).cloned().unwrap_or_default();
    match column {
        "arguments" | "client_properties" | "effective_policy_definition" => Cell::Typed(value),
        _ => Cell::Plain(value),
    }
}

fn queues(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let columns = checked(line, QUEUE, &["name", "messages"])?;
    let queues = of_vhost(line, node, "queues")?;
    let is_online = |queue: &Value| queue.get("messages").is_some();
    let is_shown = |queue: &&Value| {
        let led_here = || queue.get("leader").and_then(Value::as_str) == Some(&node.name);
        match (line.is("local"), line.is("online"), line.is("offline")) {
            (true, _, _) => led_here(),
            (false, true, false) => is_online(queue),
            (false, false, true) => !is_online(queue),
            (false, _, _) => true,
        }
    };
    Ok(table(columns, queues.iter().filter(is_shown), queue_cell))
}

/// All columns that a queue has.
pub(super) fn queue_cell(queue: &Value, column: &str) -> Cell {
    match column {
        // RabbitMQ says only of replicated queues which replicas are online.
        "online" if queue.get("type").and_then(Value::as_str) == Some("classic") => Cell::text(""),
        "pid" => queue.get("leader").map_or_else(|| Cell::text(""), |leader| Cell::Plain(leader.clone())),
        _ => plain(queue, column),
    }
}

fn binding_cell(binding: &Value, column: &str) -> Cell {
    let of = |key: &str| Cell::Plain(binding.get(key).cloned().unwrap_or_default());
    match column {
        "source_name" => of("source"),
        "source_kind" => Cell::text("exchange"),
        "destination_name" => of("destination"),
        "destination_kind" => of("destination_type"),
        _ => plain(binding, column),
    }
}

/// What `close_connection` takes: the connection's name as one word.
pub(super) fn pid(name: &str) -> String {
    format!("<{}>", name.replace(' ', ""))
}

fn pid_of(object: &Value, pointer: &str) -> Cell {
    Cell::text(object.pointer(pointer).and_then(Value::as_str).map(pid).unwrap_or_default())
}

fn connection_cell(connection: &Value, column: &str) -> Cell {
    match column {
        "pid" => pid_of(connection, "/name"),
        "protocol" => Cell::Plain(match connection.get("protocol").and_then(Value::as_str) {
            Some("AMQP 0-9-1") => "{0,9,1}".into(),
            other => json!(other),
        }),
        _ => plain(connection, column),
    }
}

fn channel_cell(channel: &Value, column: &str) -> Cell {
    match column {
        "pid" => pid_of(channel, "/name"),
        "connection" => pid_of(channel, "/connection_details/name"),
        _ => plain(channel, column),
    }
}

fn consumer_cell(consumer: &Value, column: &str) -> Cell {
    match column {
        "queue_name" => Cell::Plain(consumer.pointer("/queue/name").cloned().unwrap_or_default()),
        "channel_pid" => pid_of(consumer, "/channel_details/name"),
        _ => plain(consumer, column),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_the_usual_ones_unless_others_are_named() {
        let of = |text: &str| {
            let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
            checked(&Line::read(&words, &[]), QUEUE, &["name", "messages"])
        };
        assert_eq!(of("").unwrap(), ["name", "messages"]);
        assert_eq!(of("state name").unwrap(), ["state", "name"]);
        assert_eq!(of("state,name,").unwrap(), ["state", "name"]);
        let text = "Info key(s) nosuch,slave_pids are not supported".to_owned();
        assert_eq!(of("name nosuch slave_pids").unwrap_err(), Stop::Argument { code: 64, text });
    }

    #[test]
    fn a_connection_is_named_by_one_word() {
        let connection = json!({ "name": "127.0.0.1:5 -> 127.0.0.1:5672", "protocol": "AMQP 0-9-1" });
        assert_eq!(connection_cell(&connection, "pid"), Cell::text("<127.0.0.1:5->127.0.0.1:5672>"));
        assert_eq!(connection_cell(&connection, "protocol"), Cell::text("{0,9,1}"));
    }
}
