//! Commands about shovels and federation, as RabbitMQ's plugins add them.

use serde_json::Value;

use super::answer::{Answer, Cell, Rows};
use super::command::{Act, CTL, Command};
use super::line::{Kind, Line, flag};
use super::node::Node;
use super::stop::Stop;
use crate::operator::api::{Change, Failure, encode};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "shovel_status",
        tools: CTL,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Shovel status on node {node}",
        about: "Lists shovels and whether they run",
        act: Act::Ask(|_, node| rows(node, "/api/shovels", SHOVEL)),
    },
    Command {
        name: "restart_shovel",
        tools: CTL,
        usage: "[--vhost <vhost>] <name>",
        words: (1, 1),
        flags: &[],
        banner: "Restarting dynamic Shovel {0} in virtual host {vhost} on node {node}",
        about: "Has a shovel start anew, whichever node runs it",
        act: Act::Ask(|line, node| delete(line, node, "/restart")),
    },
    Command {
        name: "delete_shovel",
        tools: CTL,
        usage: "[--vhost <vhost>] <name>",
        words: (1, 1),
        flags: &[flag("force", Kind::Truth)],
        banner: "Deleting shovel {0} in vhost {vhost}",
        about: "Deletes a shovel",
        act: Act::Ask(|line, node| {
            let path = format!("/api/parameters/shovel/{}/{}", encode(line.vhost()), encode(line.word(0)));
            match node.api.change(Change::Delete, &path, &Value::Null) {
                Err(Failure::NotFound { .. }) => Err(absent(line)),
                deleted => Ok(deleted.map(|_| Answer::Done)?),
            }
        }),
    },
    Command {
        name: "federation_status",
        tools: CTL,
        usage: "[--only-down]",
        words: (0, 0),
        flags: &[flag("only-down", Kind::Truth)],
        banner: "Listing federation links on node {node}...",
        about: "Lists the links of federated exchanges and queues",
        act: Act::Ask(|line, node| {
            let only = if line.is("only-down") { "/state/down" } else { "" };
            rows(node, &format!("/api/federation-links{only}"), FEDERATION)
        }),
    },
    Command {
        name: "restart_federation_link",
        tools: CTL,
        usage: "<link_id>",
        words: (1, 1),
        flags: &[],
        banner: "Restarting federation link {0} on node {node}",
        about: "Has a link of federation start anew, by its id in federation_status",
        act: Act::Ask(restart_link),
    },
];

/// The columns, with the fields of the HTTP API of which each is the first that a link has.
type Columns = &'static [(&'static str, &'static [&'static str])];

const SHOVEL: Columns = &[
    ("name", &["name"]),
    ("pending", &["pending"]),
    ("type", &["type"]),
    ("state", &["state"]),
    ("source", &["src_uri"]),
    ("destination", &["dest_uri"]),
    ("vhost", &["vhost"]),
    ("last_changed", &["timestamp"]),
    ("termination_reason", &["reason"]),
    ("destination_protocol", &["dest_protocol"]),
    ("source_protocol", &["src_protocol"]),
    ("source_queue", &["src_queue"]),
    ("source_exchange", &["src_exchange"]),
    ("destination_queue", &["dest_queue"]),
    ("destination_exchange", &["dest_exchange"]),
    ("remaining", &["remaining"]),
    ("remaining_unacked", &["remaining_unacked"]),
    ("forwarded", &["forwarded"]),
    ("node", &["node"]),
];
const FEDERATION: Columns = &[
    ("error", &["error"]),
    ("id", &["id"]),
    ("status", &["status"]),
    ("type", &["type"]),
    ("exchange", &["exchange"]),
    ("queue", &["queue"]),
    ("uri", &["uri"]),
    ("vhost", &["vhost"]),
    ("consumer_tag", &["consumer_tag"]),
    ("last_changed", &["timestamp"]),
    ("local_connection", &["local_connection"]),
    ("upstream_exchange", &["upstream_exchange"]),
    ("upstream_queue", &["upstream_queue"]),
    ("upstream", &["upstream"]),
    ("node", &["node"]),
];

fn rows(node: &Node, path: &str, columns: Columns) -> Result<Answer, Stop> {
    let links = node.api.get(path)?;
    let cell = |link: &Value, fields: &[&str]| {
        let value = fields.iter().find_map(|field| link.get(field)).cloned();
        Cell::Plain(value.unwrap_or_else(|| "".into()))
    };
    let row = |link: &Value| columns.iter().map(|(_, fields)| cell(link, fields)).collect();
    Ok(Answer::Rows(Rows {
        columns: columns.iter().map(|(name, _)| *name).collect(),
        rows: links.as_array().into_iter().flatten().map(row).collect(),
        drawn: false,
    }))
}

fn absent(line: &Line) -> Stop {
    Stop::failed(format!(
        "Shovel with the given name was not found: {} in vhost {}",
        line.word(0),
        line.vhost()
    ))
}

fn delete(line: &Line, node: &Node, what: &str) -> Result<Answer, Stop> {
    let path = format!("/api/shovels/vhost/{}/{}{what}", encode(line.vhost()), encode(line.word(0)));
    match node.api.change(Change::Delete, &path, &Value::Null) {
        Err(Failure::NotFound { .. }) => Err(absent(line)),
        done => Ok(done.map(|_| Answer::Done)?),
    }
}

fn restart_link(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let links = node.api.get("/api/federation-links")?;
    let is_it = |link: &&Value| link.get("id").and_then(Value::as_str) == Some(line.word(0));
    let gone = || Stop::failed("Link with the given ID was not found".to_owned());
    let link = links.as_array().into_iter().flatten().find(is_it).ok_or_else(gone)?;
    let vhost = link.get("vhost").and_then(Value::as_str).unwrap_or_default();
    let path = format!("/api/federation-links/vhost/{}/{}/any/restart", encode(vhost), encode(line.word(0)));
    node.api.change(Change::Delete, &path, &Value::Null)?;
    Ok(Answer::Done)
}
