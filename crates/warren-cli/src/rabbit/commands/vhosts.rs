//! Commands for virtual hosts: their metadata, deletion protection, tracing and limits.

use serde_json::{Value, json};
use warren_api::{Limits, Vhost, VhostLimits, VhostRequest};

use super::lists::select_columns;
use super::parameters::parse;
use crate::operator::api::{Failure, encode};
use crate::operator::split_tags;
use crate::rabbit::command::{Action, CTL, CTL_AND_DIAGNOSTICS, Command, UNLIMITED_ARITY};
use crate::rabbit::command_line::{CommandLine, Flag, Kind, flag, short};
use crate::rabbit::error::{CommandError, EX_DATAERR, EX_USAGE};
use crate::rabbit::node::Target;
use crate::rabbit::output::{Cell, Output, Rows};

const METADATA_FLAGS: &[Flag] = &[
    short('d', "description", Kind::Text),
    flag("tags", Kind::Text),
    flag("default-queue-type", Kind::Text),
    flag("protected-from-deletion", Kind::Switch),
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

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("add_vhost", CTL)
        .about("Creates a virtual host")
        .usage(
            "<vhost> [--description <description> --tags \"<tag1>,<tag2>,<...>\" --default-queue-type \
             <quorum|classic|stream>]",
        )
        .arity(1, 1)
        .flags(METADATA_FLAGS)
        .banner("Adding vhost \"{0}\" ...")
        .action(Action::OnNode(|line, node| put(node, line.argument(0), &metadata(line)?))),
    Command::new("delete_vhost", CTL)
        .about("Deletes a virtual host with all its queues, exchanges and messages")
        .usage("<vhost>")
        .arity(1, 1)
        .banner("Deleting vhost \"{0}\" ...")
        .action(Action::OnNode(delete)),
    Command::new("list_vhosts", CTL_AND_DIAGNOSTICS)
        .about("Lists the virtual hosts")
        .usage("[--no-table-headers] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .banner("Listing vhosts ...")
        .action(Action::OnNode(list)),
    Command::new("set_vhost_tags", CTL)
        .about("Sets the tags of a virtual host")
        .usage("<vhost> <tag> [...]")
        .arity(1, UNLIMITED_ARITY)
        .banner("Setting tags for virtual host \"{0}\" to [{rest}] ...")
        .action(Action::OnNode(|line, node| {
            let tags = line.arguments.get(1..).unwrap_or_default();
            update(
                node,
                line.argument(0),
                &VhostRequest { tags: Some(tags.to_vec()), ..VhostRequest::default() },
            )
        })),
    Command::new("update_vhost_metadata", CTL)
        .about("Updates the description, tags or default queue type of a virtual host")
        .usage(
            "<vhost> [--description=<description>] [--tags=\"<tag1>,<tag2>,<...>\"] \
             [--default-queue-type=<quorum|classic|stream>] [--protected-from-deletion=<true|false>]",
        )
        .arity(1, 1)
        .flags(METADATA_FLAGS)
        .banner("Updating metadata of vhost \"{0}\" ...")
        .action(Action::OnNode(|line, node| {
            if METADATA_FLAGS.iter().all(|flag| line.option(flag.name).is_none()) {
                return Err(CommandError::Argument {
                    code: EX_USAGE,
                    text: "not enough arguments.".to_owned(),
                });
            }
            update(node, line.argument(0), &metadata(line)?)
        })),
    Command::new("enable_vhost_deletion_protection", CTL)
        .about("Protects a virtual host from deletion")
        .usage("<vhost>")
        .arity(1, 1)
        .banner("Protecting virtual host \"{0}\" from removal by updating its metadata...")
        .action(Action::OnNode(|line, node| protect(line, node, true))),
    Command::new("disable_vhost_deletion_protection", CTL)
        .about("Removes the deletion protection of a virtual host")
        .usage("<vhost>")
        .arity(1, 1)
        .banner("Removing deletion protection from virtual host \"{0}\" by updating its metadata...")
        .action(Action::OnNode(|line, node| protect(line, node, false))),
    Command::new("trace_on", CTL)
        .about("Copies the messages of a virtual host to the exchange amq.rabbitmq.trace")
        .usage("[--vhost <vhost>]")
        .banner("Starting tracing for vhost \"{vhost}\" ...")
        .action(Action::OnNode(|line, node| trace(line, node, true))),
    Command::new("trace_off", CTL)
        .about("Stops tracing a virtual host")
        .usage("[--vhost <vhost>]")
        .banner("Stopping tracing for vhost \"{vhost}\" ...")
        .action(Action::OnNode(|line, node| trace(line, node, false))),
    Command::new("restart_vhost", CTL)
        .about("Checks that a virtual host exists; virtual hosts never need a restart")
        .usage("[--vhost <vhost>]")
        .banner("Trying to restart vhost '{vhost}' on node '{node}' ...")
        .action(Action::OnNode(|line, node| {
            require(node, line.vhost())?;
            let (vhost, node) = (line.vhost(), &node.name);
            Ok(Output::Text(format!("Vhost '{vhost}' is already running on node '{node}'")))
        })),
    Command::new("set_vhost_limits", CTL)
        .about("Limits connections and queues, for example: '{\"max-queues\": 100}'")
        .usage("[--vhost <vhost>] <definition>")
        .arity(1, 1)
        .banner("Setting vhost limits to \"{0}\" for vhost \"{vhost}\" ...")
        .action(Action::OnNode(set_limits)),
    Command::new("clear_vhost_limits", CTL)
        .about("Removes all limits of a virtual host")
        .usage("[--vhost <vhost>]")
        .banner("Clearing vhost \"{vhost}\" limits ...")
        .action(Action::OnNode(|line, node| {
            clear_limits(node, line.vhost())?;
            Ok(Output::Done)
        })),
    Command::new("list_vhost_limits", CTL_AND_DIAGNOSTICS)
        .about("Lists the limits of one or all virtual hosts")
        .usage("[--vhost <vhost>] [--global] [--no-table-headers]")
        .flags(&[flag("global", Kind::Switch)])
        .banner("Listing limits for vhost \"{vhost}\" ...")
        .action(Action::OnNode(list_limits)),
];

fn path(vhost: &str) -> String {
    format!("/api/vhosts/{}", encode(vhost))
}

/// Returns the names of all virtual hosts.
pub(crate) fn names(node: &Target) -> Result<Vec<String>, CommandError> {
    let vhosts: Vec<Vhost> = node.api.get_as("/api/vhosts?columns=name")?;
    Ok(vhosts.into_iter().map(|vhost| vhost.name).collect())
}

/// Fails unless the virtual host exists.
fn require(node: &Target, vhost: &str) -> Result<(), CommandError> {
    match node.api.get(&path(vhost)) {
        Err(Failure::NotFound { .. }) => Err(CommandError::vhost_not_found(vhost)),
        found => Ok(found.map(drop)?),
    }
}

/// Builds a request from the metadata options.
fn metadata(line: &CommandLine) -> Result<VhostRequest, CommandError> {
    let queue_type = line.option("default-queue-type");
    if let Some(kind) = queue_type.filter(|kind| !matches!(*kind, "quorum" | "stream" | "classic")) {
        return Err(CommandError::bad_argument(&format!(
            "Default queue type must be one of: quorum, stream, classic. Provided: {kind}"
        )));
    }
    Ok(VhostRequest {
        description: line.option("description").map(str::to_owned),
        tags: line.option("tags").map(split_tags),
        default_queue_type: queue_type.map(str::to_owned),
        protected_from_deletion: line.option("protected-from-deletion").map(|value| value == "true"),
        tracing: None,
    })
}

fn put(node: &Target, vhost: &str, request: &VhostRequest) -> Result<Output, CommandError> {
    node.api.put(&path(vhost), request)?;
    Ok(Output::Done)
}

/// Like [`put`], but does not create the virtual host.
fn update(node: &Target, vhost: &str, request: &VhostRequest) -> Result<Output, CommandError> {
    require(node, vhost)?;
    put(node, vhost, request)
}

fn protect(line: &CommandLine, node: &Target, protected: bool) -> Result<Output, CommandError> {
    update(
        node,
        line.argument(0),
        &VhostRequest { protected_from_deletion: Some(protected), ..VhostRequest::default() },
    )
}

fn trace(line: &CommandLine, node: &Target, traced: bool) -> Result<Output, CommandError> {
    update(node, line.vhost(), &VhostRequest { tracing: Some(traced), ..VhostRequest::default() })?;
    let state = if traced { "enabled" } else { "disabled" };
    Ok(Output::Text(format!("Trace {state} for vhost {}", line.vhost())))
}

fn delete(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let vhost = line.argument(0);
    match node.api.delete(&path(vhost)) {
        Err(Failure::NotFound { .. }) => Err(CommandError::vhost_not_found(vhost)),
        Err(Failure::Refused { status: 412, .. }) => Err(CommandError::Failed {
            code: EX_DATAERR,
            text: "Cannot delete this virtual host: it is protected from deletion. To lift the protection, \
                   inspect and update its metadata"
                .to_owned(),
        }),
        deleted => {
            deleted?;
            Ok(Output::Done)
        }
    }
}

fn list(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let columns = select_columns(line, COLUMNS, &["name"])?;
    Ok(Output::Rows(Rows::select(&node.api.get_as::<Vec<Value>>("/api/vhosts")?, &columns)))
}

fn limits(node: &Target, vhost: &str) -> Result<Limits, CommandError> {
    require(node, vhost)?;
    let mut found: Vec<VhostLimits> = node.api.get_as(&format!("/api/vhost-limits/{}", encode(vhost)))?;
    Ok(found.pop().map(|limits| limits.value).unwrap_or_default())
}

fn limit_path(vhost: &str, limit: &str) -> String {
    format!("/api/vhost-limits/{}/{}", encode(vhost), encode(limit))
}

fn clear_limits(node: &Target, vhost: &str) -> Result<(), CommandError> {
    for limit in limits(node, vhost)?.keys() {
        node.api.delete(&limit_path(vhost, limit))?;
    }
    Ok(())
}

/// Replaces all limits of the virtual host.
fn set_limits(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let Value::Object(wanted) = parse(line.argument(0))? else {
        return Err(CommandError::failed("limits must be a JSON object, for example {\"max-queues\": 100}"));
    };
    let before = limits(node, line.vhost())?;
    for (limit, value) in &wanted {
        node.api.put(&limit_path(line.vhost(), limit), &json!({ "value": value }))?;
    }
    for limit in before.keys().filter(|limit| !wanted.contains_key(*limit)) {
        node.api.delete(&limit_path(line.vhost(), limit))?;
    }
    Ok(Output::Done)
}

fn list_limits(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    if !line.is_set("global") {
        let limits = limits(node, line.vhost())?;
        let text = if limits.is_empty() { String::new() } else { json!(limits).to_string() };
        let json = json!({ "result": "ok", "node": node.name, "value": text });
        // RabbitMQ prints an empty line if there are no limits, and Ansible reads it.
        return Ok(Output::Structured { text: text + "\n", json });
    }
    let all: Vec<VhostLimits> = node.api.get_as("/api/vhost-limits")?;
    let row =
        |limits: VhostLimits| vec![Cell::text(limits.vhost), Cell::text(json!(limits.value).to_string())];
    let rows = all.into_iter().map(row).collect();
    Ok(Output::Rows(Rows { columns: vec!["vhost", "limits"], rows, bordered: false }))
}
