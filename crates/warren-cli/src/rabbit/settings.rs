//! Runtime parameters, of components in a virtual host and global ones.

use serde_json::{Value, json};

use super::answer::{Answer, Cell, Rows};
use super::command::{Act, BOTH, CTL, Command};
use super::line::Line;
use super::node::Node;
use super::stop::Stop;
use crate::operator::api::{Change, Failure, encode};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "set_parameter",
        tools: CTL,
        usage: "[--vhost <vhost>] <component_name> <name> <value>",
        words: (3, 3),
        flags: &[],
        banner: "Setting runtime parameter \"{1}\" for component \"{0}\" to \"{2}\" in vhost \"{vhost}\" ...",
        about: "Sets a parameter of a component, in JSON",
        act: Act::Ask(|line, node| put(node, &of_component(line, line.word(0), line.word(1)), line.word(2))),
    },
    Command {
        name: "clear_parameter",
        tools: CTL,
        usage: "[--vhost <vhost>] <component_name> <name>",
        words: (2, 2),
        flags: &[],
        banner: "Clearing runtime parameter \"{1}\" for component \"{0}\" on vhost \"{vhost}\" ...",
        about: "Forgets a parameter of a component",
        act: Act::Ask(|line, node| forget(node, &of_component(line, line.word(0), line.word(1)))),
    },
    Command {
        name: "list_parameters",
        tools: BOTH,
        usage: "[--vhost <vhost>] [--no-table-headers]",
        words: (0, 0),
        flags: &[],
        banner: "Listing runtime parameters for vhost \"{vhost}\" ...",
        about: "Lists the parameters in a virtual host",
        act: Act::Ask(list),
    },
    Command {
        name: "set_global_parameter",
        tools: CTL,
        usage: "<name> <value>",
        words: (2, 2),
        flags: &[],
        banner: "Setting global runtime parameter \"{0}\" to \"{1}\" ...",
        about: "Sets a global parameter, in JSON",
        act: Act::Ask(|line, node| put(node, &global(line.word(0)), line.word(1))),
    },
    Command {
        name: "clear_global_parameter",
        tools: CTL,
        usage: "<name>",
        words: (1, 1),
        flags: &[],
        banner: "Clearing global runtime parameter \"{0}\" ...",
        about: "Forgets a global parameter",
        act: Act::Ask(|line, node| forget(node, &global(line.word(0)))),
    },
    Command {
        name: "list_global_parameters",
        tools: BOTH,
        usage: "[--no-table-headers]",
        words: (0, 0),
        flags: &[],
        banner: "Listing global runtime parameters ...",
        about: "Lists the global parameters",
        act: Act::Ask(|_, node| {
            Ok(with_json(&node.api.get("/api/global-parameters")?, &["name", "value"], "value"))
        }),
    },
    Command {
        name: "set_cluster_name",
        tools: CTL,
        usage: "<name>",
        words: (1, 1),
        flags: &[],
        banner: "Setting cluster name to {0} ...",
        about: "Names the cluster",
        act: Act::Ask(|line, node| {
            node.api.change(Change::Put, "/api/cluster-name", &json!({ "name": line.word(0) }))?;
            Ok(Answer::Done)
        }),
    },
];

/// JSON from the command line.
///
/// # Errors
/// [`Stop`] for what is none.
pub(super) fn parse(text: &str) -> Result<Value, Stop> {
    serde_json::from_str(text)
        .map_err(|error| Stop::failed(format!("Could not parse JSON document: {error}")))
}

fn of_component(line: &Line, component: &str, name: &str) -> String {
    format!("/api/parameters/{}/{}/{}", encode(component), encode(line.vhost()), encode(name))
}

fn global(name: &str) -> String {
    format!("/api/global-parameters/{}", encode(name))
}

fn put(node: &Node, path: &str, value: &str) -> Result<Answer, Stop> {
    node.api.change(Change::Put, path, &json!({ "value": parse(value)? }))?;
    Ok(Answer::Done)
}

/// Deletes a parameter or a policy.
///
/// # Errors
/// [`Stop`] in RabbitMQ's words when there is none.
pub(super) fn forget(node: &Node, path: &str) -> Result<Answer, Stop> {
    match node.api.change(Change::Delete, path, &Value::Null) {
        Err(Failure::NotFound { .. }) => Err(Stop::failed("Parameter does not exist")),
        forgotten => {
            forgotten?;
            Ok(Answer::Done)
        }
    }
}

fn list(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let mut all = node.api.get("/api/parameters")?;
    if let Value::Array(all) = &mut all {
        all.retain(|one| one.get("vhost").and_then(Value::as_str) == Some(line.vhost()));
    }
    Ok(with_json(&all, &["component", "name", "value"], "value"))
}

/// These fields of every object, of which one is shown as JSON.
pub(super) fn with_json(found: &Value, columns: &[&'static str], shown: &str) -> Answer {
    let cell = |object: &Value, name: &str| {
        let value = object.get(name).cloned().unwrap_or_default();
        if name == shown { Cell::text(value.to_string()) } else { Cell::Plain(value) }
    };
    let row = |object: &Value| columns.iter().map(|name| cell(object, name)).collect();
    let rows = found.as_array().into_iter().flatten().map(row).collect();
    Answer::Rows(Rows { columns: columns.to_vec(), rows, drawn: false })
}
