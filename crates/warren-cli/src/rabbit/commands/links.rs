//! The commands that RabbitMQ's shovel and federation plugins add.

use serde_json::Value;
use warren_api::FederationLink;

use crate::operator::api::{Failure, encode};
use crate::rabbit::command::{Action, CTL, CTL_AND_DIAGNOSTICS, Command};
use crate::rabbit::command_line::{CommandLine, Kind, flag};
use crate::rabbit::error::CommandError;
use crate::rabbit::node::Target;
use crate::rabbit::output::{Cell, Output, Rows};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("shovel_status", CTL_AND_DIAGNOSTICS)
        .about("Lists shovels and their state")
        .banner("Shovel status on node {node}")
        .action(Action::OnNode(|_, node| rows(node, "/api/shovels", SHOVEL_COLUMNS))),
    Command::new("restart_shovel", CTL)
        .about("Restarts a shovel, on whichever node runs it")
        .usage("[--vhost <vhost>] <name>")
        .arity(1, 1)
        .banner("Restarting dynamic Shovel {0} in virtual host {vhost} on node {node}")
        .action(Action::OnNode(restart_shovel)),
    Command::new("delete_shovel", CTL)
        .about("Deletes a shovel")
        .usage("[--vhost <vhost>] <name>")
        .arity(1, 1)
        .flags(&[flag("force", Kind::Switch)])
        .banner("Deleting shovel {0} in vhost {vhost}")
        .action(Action::OnNode(|line, node| {
            let path =
                format!("/api/parameters/shovel/{}/{}", encode(line.vhost()), encode(line.argument(0)));
            match node.api.delete(&path) {
                Err(Failure::NotFound { .. }) => Err(shovel_not_found(line)),
                deleted => Ok(deleted.map(|_| Output::Done)?),
            }
        })),
    Command::new("federation_status", CTL_AND_DIAGNOSTICS)
        .about("Lists the links of federated exchanges and queues")
        .usage("[--only-down]")
        .flags(&[flag("only-down", Kind::Switch)])
        .banner("Listing federation links on node {node}...")
        .action(Action::OnNode(|line, node| {
            let only = if line.is_set("only-down") { "/state/down" } else { "" };
            rows(node, &format!("/api/federation-links{only}"), FEDERATION_COLUMNS)
        })),
    Command::new("restart_federation_link", CTL)
        .about("Restarts a federation link, given its ID from federation_status")
        .usage("<link_id>")
        .arity(1, 1)
        .banner("Restarting federation link {0} on node {node}")
        .action(Action::OnNode(restart_link)),
];

/// Column names, each with the API fields to try in order.
type Columns = &'static [(&'static str, &'static [&'static str])];

const SHOVEL_COLUMNS: Columns = &[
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
const FEDERATION_COLUMNS: Columns = &[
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

fn rows(node: &Target, path: &str, columns: Columns) -> Result<Output, CommandError> {
    let links: Vec<Value> = node.api.get_as(path)?;
    let cell = |link: &Value, fields: &[&str]| {
        let value = fields.iter().find_map(|field| link.get(field)).cloned();
        Cell::Plain(value.unwrap_or_else(|| "".into()))
    };
    let row = |link: &Value| columns.iter().map(|(_, fields)| cell(link, fields)).collect();
    Ok(Output::Rows(Rows {
        columns: columns.iter().map(|(name, _)| *name).collect(),
        rows: links.iter().map(row).collect(),
        bordered: false,
    }))
}

fn shovel_not_found(line: &CommandLine) -> CommandError {
    CommandError::failed(format!(
        "Shovel with the given name was not found: {} in vhost {}",
        line.argument(0),
        line.vhost()
    ))
}

fn restart_shovel(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let path = format!("/api/shovels/vhost/{}/{}/restart", encode(line.vhost()), encode(line.argument(0)));
    match node.api.delete(&path) {
        Err(Failure::NotFound { .. }) => Err(shovel_not_found(line)),
        done => Ok(done.map(|_| Output::Done)?),
    }
}

fn restart_link(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let links: Vec<FederationLink> = node.api.get_as("/api/federation-links")?;
    let not_found = || CommandError::failed("Link with the given ID was not found".to_owned());
    let link = links.iter().find(|link| link.id == line.argument(0)).ok_or_else(not_found)?;
    let vhost = &link.vhost;
    let path =
        format!("/api/federation-links/vhost/{}/{}/any/restart", encode(vhost), encode(line.argument(0)));
    node.api.delete(&path)?;
    Ok(Output::Done)
}
