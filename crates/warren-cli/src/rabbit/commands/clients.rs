//! Commands that close connections, and that purge or delete queues.

use std::time::Duration;

use warren_api::{Connection, Queue};

use super::lists::pid;
use crate::operator::api::{Failure, encode};
use crate::rabbit::command::{Action, CTL, Command};
use crate::rabbit::command_line::{CommandLine, Kind, flag, short};
use crate::rabbit::error::{CommandError, EX_USAGE};
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("close_connection", CTL)
        .about("Closes a connection, given its pid or name from list_connections")
        .usage("<connection pid> <explanation>")
        .arity(2, 2)
        .banner("Closing connection {0}, reason: {1}...")
        .action(Action::OnNode(close)),
    Command::new("close_all_connections", CTL)
        .about("Closes all connections to a virtual host, or to this node")
        .usage(
            "[--vhost <vhost> --limit <limit>] [-n <node> --global] [--per-connection-delay <delay>] \
             <explanation>",
        )
        .arity(1, 1)
        .flags(&[
            flag("global", Kind::Switch),
            flag("per-connection-delay", Kind::Integer),
            flag("limit", Kind::Integer),
        ])
        .banner("Closing connections, reason: {0}...")
        .action(Action::OnNode(close_all)),
    Command::new("close_all_user_connections", CTL)
        .about("Closes all connections of a user")
        .usage("<username> <explanation>")
        .arity(2, 2)
        .banner("Closing connections of user {0}, reason: {1}...")
        .action(Action::OnNode(|line, node| {
            node.api.close(
                &format!("/api/connections/username/{}", encode(line.argument(0))),
                line.argument(1),
            )?;
            Ok(Output::Done)
        })),
    Command::new("purge_queue", CTL)
        .about("Deletes all ready messages from a queue")
        .usage("[--vhost <vhost>] <queue>")
        .arity(1, 1)
        .banner("Purging queue '{0}' in vhost '{vhost}' ...")
        .action(Action::OnNode(|line, node| {
            let path = format!("{}/contents", queue(line));
            node.api.delete(&path)?;
            Ok(Output::Done)
        })),
    Command::new("delete_queue", CTL)
        .about("Deletes a queue with its messages")
        .usage("[--vhost <vhost>] <queue_name> [--if-empty|-e] [--if-unused|-u] [--force]")
        .arity(1, 1)
        .flags(&[
            short('e', "if-empty", Kind::Switch),
            short('u', "if-unused", Kind::Switch),
            flag("force", Kind::Switch),
        ])
        .banner("Deleting queue '{0}' on vhost '{vhost}' ...")
        .action(Action::OnNode(delete)),
];

fn queue(line: &CommandLine) -> String {
    format!("/api/queues/{}/{}", encode(line.vhost()), encode(line.argument(0)))
}

fn path(connection: &str) -> String {
    format!("/api/connections/{}", encode(connection))
}

fn close(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let wanted = line.argument(0);
    // The pid of a network connection is its name without the spaces.
    let pid_content = wanted.strip_prefix('<').and_then(|rest| rest.strip_suffix('>'));
    let name = pid_content.map_or_else(|| wanted.to_owned(), |content| content.replacen("->", " -> ", 1));
    if name.contains(" -> ") {
        match node.api.close(&path(&name), line.argument(1)) {
            Err(Failure::NotFound { .. }) => {}
            closed => return Ok(closed.map(|()| Output::Done)?),
        }
    }
    let all: Vec<Connection> = node.api.get_as("/api/connections?columns=name")?;
    let found = all
        .iter()
        .map(|connection| connection.name.as_str())
        .find(|name| *name == wanted || pid(name) == wanted);
    let not_found = || {
        CommandError::failed(format!(
            "connection {wanted} was not found; see `rabbitmqctl list_connections pid name`"
        ))
    };
    node.api.close(&path(found.ok_or_else(not_found)?), line.argument(1))?;
    Ok(Output::Done)
}

/// Closes this node's client connections whose protocol starts with `protocol`.
pub(crate) fn close_local_connections(
    node: &Target,
    protocol: &str,
    reason: &str,
) -> Result<(), CommandError> {
    // A client that was still logging in when its listener closed appears only in the second pass.
    for delay in [Duration::ZERO, Duration::from_millis(200)] {
        std::thread::sleep(delay);
        for connection in node.api.get_as::<Vec<Connection>>("/api/connections?columns=name,node,protocol")? {
            if connection.node == node.name && connection.protocol.starts_with(protocol) {
                match node.api.close(&path(&connection.name), reason) {
                    Ok(()) | Err(Failure::NotFound { .. }) => {}
                    Err(failure) => return Err(failure.into()),
                }
            }
        }
    }
    Ok(())
}

fn close_all(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let number =
        |option: &str| line.option(option).and_then(|number| number.parse::<u64>().ok()).unwrap_or(0);
    let all: Vec<Connection> = node.api.get_as("/api/connections?columns=name,vhost,node")?;
    let wanted = all.iter().filter(|connection| match line.is_set("global") {
        true => connection.node == node.name,
        false => connection.vhost == line.vhost(),
    });
    let limit = match number("limit") {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    };
    let mut closed = 0;
    line.print_banner();
    for connection in wanted.take(limit) {
        match node.api.close(&path(&connection.name), line.argument(0)) {
            Ok(()) => closed += 1,
            // The client has already disconnected.
            Err(Failure::NotFound { .. }) => {}
            Err(failure) => return Err(failure.into()),
        }
        std::thread::sleep(Duration::from_millis(number("per-connection-delay")));
    }
    Ok(Output::Text(format!("Closed {closed} connections")))
}

fn delete(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    if line.argument(0).is_empty() {
        return Err(CommandError::bad_argument("queue name cannot be an empty string"));
    }
    let not_found = || CommandError::Failed { code: EX_USAGE, text: "No such queue was found".to_owned() };
    let queue = queue(line);
    let found: Queue = match node.api.get_as(&queue) {
        Err(Failure::NotFound { .. }) => return Err(not_found()),
        found => found?,
    };
    let query = format!("?if-empty={}&if-unused={}", line.is_set("if-empty"), line.is_set("if-unused"));
    match node.api.delete(&(queue + &query)) {
        Err(Failure::NotFound { .. }) => return Err(not_found()),
        deleted => deleted?,
    }
    let ready = found.messages_ready.unwrap_or_default();
    Ok(Output::Text(format!("Queue was successfully deleted with {ready} ready messages")))
}
