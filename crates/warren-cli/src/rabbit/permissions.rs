//! What users may do in virtual hosts, and with which routing keys.

use serde_json::{Value, json};

use super::answer::{Answer, Cell, Rows};
use super::command::{Act, BOTH, CTL, Command};
use super::line::Line;
use super::node::Node;
use super::stop::{NO_USER, Stop};
use super::users;
use crate::operator::api::{Change, Failure, encode};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "set_permissions",
        tools: CTL,
        usage: "[--vhost <vhost>] <username> <conf> <write> <read>",
        words: (4, 4),
        flags: &[],
        banner: "Setting permissions for user \"{0}\" in vhost \"{vhost}\" ...",
        about: "Says what a user may configure, write and read: regular expressions on names",
        act: Act::Ask(|line, node| set(line, node, line.vhost())),
    },
    Command {
        name: "set_permissions_globally",
        tools: CTL,
        usage: "<username> <conf> <write> <read>",
        words: (4, 4),
        flags: &[],
        banner: "Setting permissions for user \"{0}\" in all virtual hosts ...",
        about: "The same in every virtual host that there is",
        act: Act::Ask(set_everywhere),
    },
    Command {
        name: "clear_permissions",
        tools: CTL,
        usage: "[--vhost <vhost>] <username>",
        words: (1, 1),
        flags: &[],
        banner: "Clearing permissions for user \"{0}\" in vhost \"{vhost}\" ...",
        about: "Takes a user's permissions in a virtual host away",
        act: Act::Ask(clear),
    },
    Command {
        name: "list_permissions",
        tools: BOTH,
        usage: "[--vhost <vhost>] [--no-table-headers]",
        words: (0, 0),
        flags: &[],
        banner: "Listing permissions for vhost \"{vhost}\" ...",
        about: "Lists who may do what in a virtual host",
        act: Act::Ask(|line, node| {
            of_vhost(line, node, "permissions", &["user", "configure", "write", "read"])
        }),
    },
    Command {
        name: "list_user_permissions",
        tools: BOTH,
        usage: "[--no-table-headers] <username>",
        words: (1, 1),
        flags: &[],
        banner: "Listing permissions for user \"{0}\" ...",
        about: "Lists what a user may do in which virtual hosts",
        act: Act::Ask(|line, node| {
            of_user(line, node, "permissions", &["vhost", "configure", "write", "read"])
        }),
    },
    Command {
        name: "set_topic_permissions",
        tools: CTL,
        usage: "[--vhost <vhost>] <username> <exchange> <write> <read>",
        words: (4, 4),
        flags: &[],
        banner: "Setting topic permissions on \"{1}\" for user \"{0}\" in vhost \"{vhost}\" ...",
        about: "Says which routing keys a user may use with a topic exchange",
        act: Act::Ask(set_topics),
    },
    Command {
        name: "clear_topic_permissions",
        tools: CTL,
        usage: "[--vhost <vhost>] <username> [<exchange>]",
        words: (1, 2),
        flags: &[],
        banner: "Clearing topic permissions for user \"{0}\" in vhost \"{vhost}\" ...",
        about: "Lets a user use every routing key again",
        act: Act::Ask(clear_topics),
    },
    Command {
        name: "list_topic_permissions",
        tools: BOTH,
        usage: "[--vhost <vhost>] [--no-table-headers]",
        words: (0, 0),
        flags: &[],
        banner: "Listing topic permissions for vhost \"{vhost}\" ...",
        about: "Lists who may use which routing keys in a virtual host",
        act: Act::Ask(|line, node| {
            of_vhost(line, node, "topic-permissions", &["user", "exchange", "write", "read"])
        }),
    },
    Command {
        name: "list_user_topic_permissions",
        tools: BOTH,
        usage: "[--no-table-headers] <username>",
        words: (1, 1),
        flags: &[],
        banner: "Listing topic permissions for user \"{0}\" ...",
        about: "Lists which routing keys a user may use",
        act: Act::Ask(|line, node| {
            of_user(line, node, "topic-permissions", &["vhost", "exchange", "write", "read"])
        }),
    },
];

/// Says which of the two is missing, where the node only says that one is.
fn missing(node: &Node, vhost: &str, user: &str, failure: Failure) -> Stop {
    match failure {
        Failure::Refused { status: 400, reason } if !reason.contains("not_found") => Stop::failed(reason),
        Failure::Refused { .. } | Failure::NotFound { .. } => {
            if let Err(Failure::NotFound { .. }) = node.api.get(&users::path(user)) {
                return Stop::Failed { code: NO_USER, text: format!("User {user} does not exist") };
            }
            if let Err(Failure::NotFound { .. }) = node.api.get(&format!("/api/vhosts/{}", encode(vhost))) {
                return Stop::failed(format!("Virtual host {vhost} does not exist"));
            }
            failure.into()
        }
        other => other.into(),
    }
}

fn set(line: &Line, node: &Node, vhost: &str) -> Result<Answer, Stop> {
    let user = line.word(0);
    let path = format!("/api/permissions/{}/{}", encode(vhost), encode(user));
    let body = json!({ "configure": line.word(1), "write": line.word(2), "read": line.word(3) });
    let set = node.api.change(Change::Put, &path, &body);
    set.map_err(|failure| missing(node, vhost, user, failure))?;
    Ok(Answer::Done)
}

fn set_everywhere(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let vhosts = node.api.get("/api/vhosts?columns=name")?;
    for vhost in vhosts.as_array().into_iter().flatten().filter_map(|vhost| vhost.get("name")?.as_str()) {
        set(line, node, vhost)?;
    }
    Ok(Answer::Done)
}

fn clear(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let path = format!("/api/permissions/{}/{}", encode(line.vhost()), encode(line.word(0)));
    forgotten(node, line.vhost(), node.api.change(Change::Delete, &path, &Value::Null))
}

/// Nothing to take away is as good as taken away, except in a virtual host that there is not.
fn forgotten(node: &Node, vhost: &str, result: Result<(), Failure>) -> Result<Answer, Stop> {
    match result {
        Ok(()) => Ok(Answer::Done),
        Err(Failure::NotFound { .. }) => match node.api.get(&format!("/api/vhosts/{}", encode(vhost))) {
            Err(Failure::NotFound { .. }) => {
                Err(Stop::failed(format!("Virtual host {vhost} does not exist")))
            }
            _ => Ok(Answer::Done),
        },
        Err(failure) => Err(failure.into()),
    }
}

fn of_vhost(line: &Line, node: &Node, what: &str, columns: &[&'static str]) -> Result<Answer, Stop> {
    match node.api.get(&format!("/api/vhosts/{}/{what}", encode(line.vhost()))) {
        Err(Failure::NotFound { .. }) => Err(Stop::no_vhost(line.vhost())),
        found => Ok(table(&found?, columns)),
    }
}

fn of_user(line: &Line, node: &Node, what: &str, columns: &[&'static str]) -> Result<Answer, Stop> {
    let user = line.word(0);
    match node.api.get(&format!("{}/{what}", users::path(user))) {
        Err(Failure::NotFound { .. }) => Err(Stop::failed(format!("User \"{user}\" does not exist"))),
        found => Ok(table(&found?, columns)),
    }
}

/// These fields of every object.
pub(super) fn table(found: &Value, columns: &[&'static str]) -> Answer {
    let cell = |object: &Value, name: &&str| Cell::Plain(object.get(*name).cloned().unwrap_or_default());
    let row = |object: &Value| columns.iter().map(|name| cell(object, name)).collect();
    let rows = found.as_array().into_iter().flatten().map(row).collect();
    Answer::Rows(Rows { columns: columns.to_vec(), rows, drawn: false })
}

fn topic_path(line: &Line) -> String {
    format!("/api/topic-permissions/{}/{}", encode(line.vhost()), encode(line.word(0)))
}

fn set_topics(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let exchange = line.word(1);
    let body = json!({ "exchange": exchange, "write": line.word(2), "read": line.word(3) });
    let set = node.api.change(Change::Put, &topic_path(line), &body);
    set.map_err(|failure| missing(node, line.vhost(), line.word(0), failure))?;
    Ok(Answer::Done)
}

fn clear_topics(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let mut path = topic_path(line);
    if let Some(exchange) = line.words.get(1) {
        path += &format!("/{}", encode(exchange));
    }
    forgotten(node, line.vhost(), node.api.change(Change::Delete, &path, &Value::Null))
}
