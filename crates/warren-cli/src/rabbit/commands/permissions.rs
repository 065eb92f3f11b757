//! Commands for permissions and topic permissions.

use serde_json::Value;
use warren_api::{PermissionRequest, TopicPermissionRequest};

use super::{users, vhosts};
use crate::operator::api::{Failure, encode};
use crate::rabbit::command::{Action, CTL, CTL_AND_DIAGNOSTICS, Command};
use crate::rabbit::command_line::CommandLine;
use crate::rabbit::error::{CommandError, EX_NOUSER};
use crate::rabbit::node::Target;
use crate::rabbit::output::{Output, Rows};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("set_permissions", CTL)
        .about("Sets a user's configure, write and read permissions in a virtual host")
        .usage("[--vhost <vhost>] <username> <conf> <write> <read>")
        .arity(4, 4)
        .banner("Setting permissions for user \"{0}\" in vhost \"{vhost}\" ...")
        .action(Action::OnNode(|line, node| set(line, node, line.vhost()))),
    Command::new("set_permissions_globally", CTL)
        .about("Sets a user's permissions in all existing virtual hosts")
        .usage("<username> <conf> <write> <read>")
        .arity(4, 4)
        .banner("Setting permissions for user \"{0}\" in all virtual hosts ...")
        .action(Action::OnNode(set_globally)),
    Command::new("clear_permissions", CTL)
        .about("Revokes a user's permissions in a virtual host")
        .usage("[--vhost <vhost>] <username>")
        .arity(1, 1)
        .banner("Clearing permissions for user \"{0}\" in vhost \"{vhost}\" ...")
        .action(Action::OnNode(clear)),
    Command::new("list_permissions", CTL_AND_DIAGNOSTICS)
        .about("Lists the permissions in a virtual host")
        .usage("[--vhost <vhost>] [--no-table-headers]")
        .banner("Listing permissions for vhost \"{vhost}\" ...")
        .action(Action::OnNode(|line, node| {
            list_for_vhost(line, node, "permissions", &["user", "configure", "write", "read"])
        })),
    Command::new("list_user_permissions", CTL_AND_DIAGNOSTICS)
        .about("Lists a user's permissions in all virtual hosts")
        .usage("[--no-table-headers] <username>")
        .arity(1, 1)
        .banner("Listing permissions for user \"{0}\" ...")
        .action(Action::OnNode(|line, node| {
            list_for_user(line, node, "permissions", &["vhost", "configure", "write", "read"])
        })),
    Command::new("set_topic_permissions", CTL)
        .about("Restricts the routing keys that a user may use with a topic exchange")
        .usage("[--vhost <vhost>] <username> <exchange> <write> <read>")
        .arity(4, 4)
        .banner("Setting topic permissions on \"{1}\" for user \"{0}\" in vhost \"{vhost}\" ...")
        .action(Action::OnNode(set_topics)),
    Command::new("clear_topic_permissions", CTL)
        .about("Removes a user's topic permissions")
        .usage("[--vhost <vhost>] <username> [<exchange>]")
        .arity(1, 2)
        .banner("Clearing topic permissions for user \"{0}\" in vhost \"{vhost}\" ...")
        .action(Action::OnNode(clear_topics)),
    Command::new("list_topic_permissions", CTL_AND_DIAGNOSTICS)
        .about("Lists the topic permissions in a virtual host")
        .usage("[--vhost <vhost>] [--no-table-headers]")
        .banner("Listing topic permissions for vhost \"{vhost}\" ...")
        .action(Action::OnNode(|line, node| {
            list_for_vhost(line, node, "topic-permissions", &["user", "exchange", "write", "read"])
        })),
    Command::new("list_user_topic_permissions", CTL_AND_DIAGNOSTICS)
        .about("Lists a user's topic permissions")
        .usage("[--no-table-headers] <username>")
        .arity(1, 1)
        .banner("Listing topic permissions for user \"{0}\" ...")
        .action(Action::OnNode(|line, node| {
            list_for_user(line, node, "topic-permissions", &["vhost", "exchange", "write", "read"])
        })),
];

/// Finds out whether the user or the virtual host is missing, since the node's error does not say which.
fn explain_failure(node: &Target, vhost: &str, user: &str, failure: Failure) -> CommandError {
    match failure {
        Failure::Refused { status: 400, reason } if !reason.contains("not_found") => {
            CommandError::failed(reason)
        }
        Failure::Refused { .. } | Failure::NotFound { .. } => {
            if let Err(Failure::NotFound { .. }) = node.api.get(&users::path(user)) {
                return CommandError::Failed { code: EX_NOUSER, text: format!("User {user} does not exist") };
            }
            if let Err(Failure::NotFound { .. }) = node.api.get(&format!("/api/vhosts/{}", encode(vhost))) {
                return CommandError::failed(format!("Virtual host {vhost} does not exist"));
            }
            failure.into()
        }
        other => other.into(),
    }
}

fn set(line: &CommandLine, node: &Target, vhost: &str) -> Result<Output, CommandError> {
    let user = line.argument(0);
    let path = format!("/api/permissions/{}/{}", encode(vhost), encode(user));
    let [configure, write, read] = [1, 2, 3].map(|index| line.argument(index).to_owned());
    let set = node.api.put(&path, &PermissionRequest { configure, write, read });
    set.map_err(|failure| explain_failure(node, vhost, user, failure))?;
    Ok(Output::Done)
}

fn set_globally(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    for vhost in vhosts::names(node)? {
        set(line, node, &vhost)?;
    }
    Ok(Output::Done)
}

fn clear(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let path = format!("/api/permissions/{}/{}", encode(line.vhost()), encode(line.argument(0)));
    map_clear_result(node, line.vhost(), node.api.delete(&path))
}

/// Converts the result of clearing permissions. It is not an error if there were no permissions, unless the
/// virtual host is missing.
fn map_clear_result(node: &Target, vhost: &str, result: Result<(), Failure>) -> Result<Output, CommandError> {
    match result {
        Ok(()) => Ok(Output::Done),
        Err(Failure::NotFound { .. }) => match node.api.get(&format!("/api/vhosts/{}", encode(vhost))) {
            Err(Failure::NotFound { .. }) => {
                Err(CommandError::failed(format!("Virtual host {vhost} does not exist")))
            }
            _ => Ok(Output::Done),
        },
        Err(failure) => Err(failure.into()),
    }
}

fn list_for_vhost(
    line: &CommandLine,
    node: &Target,
    kind: &str,
    columns: &[&'static str],
) -> Result<Output, CommandError> {
    match node.api.get_as::<Vec<Value>>(&format!("/api/vhosts/{}/{kind}", encode(line.vhost()))) {
        Err(Failure::NotFound { .. }) => Err(CommandError::vhost_not_found(line.vhost())),
        found => Ok(Output::Rows(Rows::select(&found?, columns))),
    }
}

fn list_for_user(
    line: &CommandLine,
    node: &Target,
    kind: &str,
    columns: &[&'static str],
) -> Result<Output, CommandError> {
    let user = line.argument(0);
    match node.api.get_as::<Vec<Value>>(&format!("{}/{kind}", users::path(user))) {
        Err(Failure::NotFound { .. }) => Err(CommandError::failed(format!("User \"{user}\" does not exist"))),
        found => Ok(Output::Rows(Rows::select(&found?, columns))),
    }
}

fn topic_path(line: &CommandLine) -> String {
    format!("/api/topic-permissions/{}/{}", encode(line.vhost()), encode(line.argument(0)))
}

fn set_topics(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let [exchange, write, read] = [1, 2, 3].map(|index| line.argument(index).to_owned());
    let set = node.api.put(&topic_path(line), &TopicPermissionRequest { exchange, write, read });
    set.map_err(|failure| explain_failure(node, line.vhost(), line.argument(0), failure))?;
    Ok(Output::Done)
}

fn clear_topics(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let mut path = topic_path(line);
    if let Some(exchange) = line.arguments.get(1) {
        path += &format!("/{}", encode(exchange));
    }
    map_clear_result(node, line.vhost(), node.api.delete(&path))
}
