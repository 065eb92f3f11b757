//! Virtual hosts: what they are for, whether they may be deleted, and their limits.

use serde_json::{Map, Value, json};

use super::answer::{Answer, Cell, Rows};
use super::command::{ANY, Act, BOTH, CTL, Command};
use super::line::{Flag, Kind, Line, flag, short};
use super::lists::checked;
use super::node::Node;
use super::settings::parse;
use super::stop::{DATA, Stop, USAGE};
use crate::operator::api::{Change, Failure, encode};

const METADATA: &[Flag] = &[
    short('d', "description", Kind::Text),
    flag("tags", Kind::Text),
    flag("default-queue-type", Kind::Text),
    flag("protected-from-deletion", Kind::Truth),
];

/// The columns of `list_vhosts`.
const COLUMNS: &[&str] = &[
    "name",
    "description",
    "tags",
    "default_queue_type",
    "protected_from_deletion",
    "tracing",
    "cluster_state",
    "metadata",
];

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "add_vhost",
        tools: CTL,
        usage: "<vhost> [--description <description> --tags \"<tag1>,<tag2>,<...>\" --default-queue-type \
                <quorum|classic|stream>]",
        words: (1, 1),
        flags: METADATA,
        banner: "Adding vhost \"{0}\" ...",
        about: "Makes a virtual host",
        act: Act::Ask(|line, node| put(node, line.word(0), metadata(line)?)),
    },
    Command {
        name: "delete_vhost",
        tools: CTL,
        usage: "<vhost>",
        words: (1, 1),
        flags: &[],
        banner: "Deleting vhost \"{0}\" ...",
        about: "Deletes a virtual host with everything in it",
        act: Act::Ask(delete),
    },
    Command {
        name: "list_vhosts",
        tools: BOTH,
        usage: "[--no-table-headers] [<column> ...]",
        words: (0, ANY),
        flags: &[],
        banner: "Listing vhosts ...",
        about: "Lists the virtual hosts",
        act: Act::Ask(list),
    },
    Command {
        name: "set_vhost_tags",
        tools: CTL,
        usage: "<vhost> <tag> [...]",
        words: (1, ANY),
        flags: &[],
        banner: "Setting tags for virtual host \"{0}\" to [{rest}] ...",
        about: "Sets the tags of a virtual host",
        act: Act::Ask(|line, node| {
            let tags = line.words.get(1..).unwrap_or_default();
            change(node, line.word(0), Map::from_iter([("tags".to_owned(), json!(tags))]))
        }),
    },
    Command {
        name: "update_vhost_metadata",
        tools: CTL,
        usage: "<vhost> [--description=<description>] [--tags=\"<tag1>,<tag2>,<...>\"] \
                [--default-queue-type=<quorum|classic|stream>] [--protected-from-deletion=<true|false>]",
        words: (1, 1),
        flags: METADATA,
        banner: "Updating metadata of vhost \"{0}\" ...",
        about: "Changes what is said of a virtual host",
        act: Act::Ask(|line, node| {
            let metadata = metadata(line)?;
            if metadata.is_empty() {
                return Err(Stop::Argument { code: USAGE, text: "not enough arguments.".to_owned() });
            }
            change(node, line.word(0), metadata)
        }),
    },
    Command {
        name: "enable_vhost_deletion_protection",
        tools: CTL,
        usage: "<vhost>",
        words: (1, 1),
        flags: &[],
        banner: "Protecting virtual host \"{0}\" from removal by updating its metadata...",
        about: "Protects a virtual host from deletion",
        act: Act::Ask(|line, node| protect(line, node, true)),
    },
    Command {
        name: "disable_vhost_deletion_protection",
        tools: CTL,
        usage: "<vhost>",
        words: (1, 1),
        flags: &[],
        banner: "Removing deletion protection from virtual host \"{0}\" by updating its metadata...",
        about: "Lets a virtual host be deleted again",
        act: Act::Ask(|line, node| protect(line, node, false)),
    },
    Command {
        name: "trace_on",
        tools: CTL,
        usage: "[--vhost <vhost>]",
        words: (0, 0),
        flags: &[],
        banner: "Starting tracing for vhost \"{vhost}\" ...",
        about: "Copies the messages of a virtual host to the exchange amq.rabbitmq.trace",
        act: Act::Ask(|line, node| trace(line, node, true)),
    },
    Command {
        name: "trace_off",
        tools: CTL,
        usage: "[--vhost <vhost>]",
        words: (0, 0),
        flags: &[],
        banner: "Stopping tracing for vhost \"{vhost}\" ...",
        about: "Ends that",
        act: Act::Ask(|line, node| trace(line, node, false)),
    },
    Command {
        name: "restart_vhost",
        tools: CTL,
        usage: "[--vhost <vhost>]",
        words: (0, 0),
        flags: &[],
        banner: "Trying to restart vhost '{vhost}' on node '{node}' ...",
        about: "Does nothing: a virtual host runs as long as its node does",
        act: Act::Ask(|line, node| {
            known(node, line.vhost())?;
            let (vhost, node) = (line.vhost(), &node.name);
            Ok(Answer::Text(format!("Vhost '{vhost}' is already running on node '{node}'")))
        }),
    },
    Command {
        name: "set_vhost_limits",
        tools: CTL,
        usage: "[--vhost <vhost>] <definition>",
        words: (1, 1),
        flags: &[],
        banner: "Setting vhost limits to \"{0}\" for vhost \"{vhost}\" ...",
        about: "Limits connections and queues, for example: '{\"max-queues\": 100}'",
        act: Act::Ask(set_limits),
    },
    Command {
        name: "clear_vhost_limits",
        tools: CTL,
        usage: "[--vhost <vhost>]",
        words: (0, 0),
        flags: &[],
        banner: "Clearing vhost \"{vhost}\" limits ...",
        about: "Takes the limits of a virtual host away",
        act: Act::Ask(|line, node| {
            clear_limits(node, line.vhost())?;
            Ok(Answer::Done)
        }),
    },
    Command {
        name: "list_vhost_limits",
        tools: BOTH,
        usage: "[--vhost <vhost>] [--global] [--no-table-headers]",
        words: (0, 0),
        flags: &[flag("global", Kind::Truth)],
        banner: "Listing limits for vhost \"{vhost}\" ...",
        about: "Shows the limits of a virtual host, or of all",
        act: Act::Ask(list_limits),
    },
];

fn path(vhost: &str) -> String {
    format!("/api/vhosts/{}", encode(vhost))
}

/// # Errors
/// [`Stop`] when there is none.
fn known(node: &Node, vhost: &str) -> Result<Value, Stop> {
    match node.api.get(&path(vhost)) {
        Err(Failure::NotFound { .. }) => Err(Stop::no_vhost(vhost)),
        found => Ok(found?),
    }
}

/// What the options say of a virtual host.
fn metadata(line: &Line) -> Result<Map<String, Value>, Stop> {
    let mut said = Map::new();
    for (option, key) in [("description", "description"), ("tags", "tags")] {
        if let Some(value) = line.text(option) {
            said.insert(key.to_owned(), value.into());
        }
    }
    if let Some(kind) = line.text("default-queue-type") {
        if !matches!(kind, "quorum" | "stream" | "classic") {
            return Err(Stop::bad_argument(&format!(
                "Default queue type must be one of: quorum, stream, classic. Provided: {kind}"
            )));
        }
        said.insert("default_queue_type".to_owned(), kind.into());
    }
    if let Some(value) = line.text("protected-from-deletion") {
        said.insert("protected_from_deletion".to_owned(), (value == "true").into());
    }
    Ok(said)
}

fn put(node: &Node, vhost: &str, metadata: Map<String, Value>) -> Result<Answer, Stop> {
    node.api.change(Change::Put, &path(vhost), &Value::Object(metadata))?;
    Ok(Answer::Done)
}

/// As [`put`], where there is one.
fn change(node: &Node, vhost: &str, metadata: Map<String, Value>) -> Result<Answer, Stop> {
    known(node, vhost)?;
    put(node, vhost, metadata)
}

fn protect(line: &Line, node: &Node, protected: bool) -> Result<Answer, Stop> {
    let metadata = Map::from_iter([("protected_from_deletion".to_owned(), protected.into())]);
    change(node, line.word(0), metadata)
}

fn trace(line: &Line, node: &Node, traced: bool) -> Result<Answer, Stop> {
    change(node, line.vhost(), Map::from_iter([("tracing".to_owned(), traced.into())]))?;
    let state = if traced { "enabled" } else { "disabled" };
    Ok(Answer::Text(format!("Trace {state} for vhost {}", line.vhost())))
}

fn delete(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let vhost = line.word(0);
    match node.api.change(Change::Delete, &path(vhost), &Value::Null) {
        Err(Failure::NotFound { .. }) => Err(Stop::no_vhost(vhost)),
        Err(Failure::Refused { status: 412, .. }) => Err(Stop::Failed {
            code: DATA,
            text: "Cannot delete this virtual host: it is protected from deletion. To lift the protection, \
                   inspect and update its metadata"
                .to_owned(),
        }),
        deleted => {
            deleted?;
            Ok(Answer::Done)
        }
    }
}

fn list(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let columns = checked(line, COLUMNS, &["name"])?;
    let vhosts = node.api.get("/api/vhosts")?;
    let cell = |vhost: &Value, name: &&str| Cell::Plain(vhost.get(*name).cloned().unwrap_or_default());
    let row = |vhost: &Value| columns.iter().map(|name| cell(vhost, name)).collect();
    let rows = vhosts.as_array().into_iter().flatten().map(row).collect();
    Ok(Answer::Rows(Rows { columns, rows, drawn: false }))
}

fn limits(node: &Node, vhost: &str) -> Result<Map<String, Value>, Stop> {
    known(node, vhost)?;
    let found = node.api.get(&format!("/api/vhost-limits/{}", encode(vhost)))?;
    let limits = found.pointer("/0/value").and_then(Value::as_object);
    Ok(limits.cloned().unwrap_or_default())
}

fn limit_path(vhost: &str, limit: &str) -> String {
    format!("/api/vhost-limits/{}/{}", encode(vhost), encode(limit))
}

fn clear_limits(node: &Node, vhost: &str) -> Result<(), Stop> {
    for limit in limits(node, vhost)?.keys() {
        node.api.change(Change::Delete, &limit_path(vhost, limit), &Value::Null)?;
    }
    Ok(())
}

/// Sets these limits; others that there were are gone.
fn set_limits(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let Value::Object(wanted) = parse(line.word(0))? else {
        return Err(Stop::failed("limits must be a JSON object, for example {\"max-queues\": 100}"));
    };
    let before = limits(node, line.vhost())?;
    for (limit, value) in &wanted {
        node.api.change(Change::Put, &limit_path(line.vhost(), limit), &json!({ "value": value }))?;
    }
    for limit in before.keys().filter(|limit| !wanted.contains_key(*limit)) {
        node.api.change(Change::Delete, &limit_path(line.vhost(), limit), &Value::Null)?;
    }
    Ok(Answer::Done)
}

fn list_limits(line: &Line, node: &Node) -> Result<Answer, Stop> {
    if !line.is("global") {
        let limits = limits(node, line.vhost())?;
        let text = if limits.is_empty() { String::new() } else { Value::Object(limits).to_string() };
        let json = json!({ "result": "ok", "node": node.name, "value": text });
        // RabbitMQ prints an empty line if there are no limits, and Ansible reads it.
        return Ok(Answer::Both { text: text + "\n", json });
    }
    let all = node.api.get("/api/vhost-limits")?;
    let row = |one: &Value| {
        let of = |key: &str| one.get(key).cloned().unwrap_or_default();
        vec![Cell::Plain(of("vhost")), Cell::text(of("value").to_string())]
    };
    let rows = all.as_array().into_iter().flatten().map(row).collect();
    Ok(Answer::Rows(Rows { columns: vec!["vhost", "limits"], rows, drawn: false }))
}
