//! Commands that end connections, and those that empty or delete queues.

use serde_json::{Value, json};

use super::answer::Answer;
use super::command::{Act, CTL, Command};
use super::line::{Kind, Line, flag, short};
use super::lists::pid;
use super::node::Node;
use super::stop::{Stop, USAGE};
use crate::operator::api::{Change, Failure, encode};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "close_connection",
        tools: CTL,
        usage: "<connection pid> <explanation>",
        words: (2, 2),
        flags: &[],
        banner: "Closing connection {0}, reason: {1}...",
        about: "Closes a connection, by its pid or name in list_connections",
        act: Act::Ask(close),
    },
    Command {
        name: "close_all_connections",
        tools: CTL,
        usage: "[--vhost <vhost> --limit <limit>] [-n <node> --global] [--per-connection-delay <delay>] \
                <explanation>",
        words: (1, 1),
        flags: &[
            flag("global", Kind::Truth),
            flag("per-connection-delay", Kind::Whole),
            flag("limit", Kind::Whole),
        ],
        banner: "Closing connections, reason: {0}...",
        about: "Closes all connections to a virtual host, or to this node",
        act: Act::Ask(close_all),
    },
    Command {
        name: "close_all_user_connections",
        tools: CTL,
        usage: "<username> <explanation>",
        words: (2, 2),
        flags: &[],
        banner: "Closing connections of user {0}, reason: {1}...",
        about: "Closes all connections of a user",
        act: Act::Ask(|line, node| {
            node.api.close(&format!("/api/connections/username/{}", encode(line.word(0))), line.word(1))?;
            Ok(Answer::Done)
        }),
    },
    Command {
        name: "purge_queue",
        tools: CTL,
        usage: "[--vhost <vhost>] <queue>",
        words: (1, 1),
        flags: &[],
        banner: "Purging queue '{0}' in vhost '{vhost}' ...",
        about: "Deletes the messages of a queue that are ready",
        act: Act::Ask(|line, node| {
            let path = format!("{}/contents", queue(line));
            node.api.change(Change::Delete, &path, &Value::Null)?;
            Ok(Answer::Done)
        }),
    },
    Command {
        name: "delete_queue",
        tools: CTL,
        usage: "[--vhost <vhost>] <queue_name> [--if-empty|-e] [--if-unused|-u] [--force]",
        words: (1, 1),
        flags: &[
            short('e', "if-empty", Kind::Truth),
            short('u', "if-unused", Kind::Truth),
            flag("force", Kind::Truth),
        ],
        banner: "Deleting queue '{0}' on vhost '{vhost}' ...",
        about: "Deletes a queue with its messages",
        act: Act::Ask(delete),
    },
];

fn queue(line: &Line) -> String {
    format!("/api/queues/{}/{}", encode(line.vhost()), encode(line.word(0)))
}

fn name(connection: &Value) -> &str {
    connection.get("name").and_then(Value::as_str).unwrap_or_default()
}

fn path(connection: &str) -> String {
    format!("/api/connections/{}", encode(connection))
}

fn close(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let wanted = line.word(0);
    let all = node.api.get("/api/connections?columns=name")?;
    let mut all = all.as_array().into_iter().flatten().map(name);
    let found = all.find(|name| *name == wanted || pid(name) == wanted);
    let absent = || Stop::failed(format!("there is no connection {wanted}: see list_connections pid name"));
    node.api.close(&path(found.ok_or_else(absent)?), line.word(1))?;
    Ok(Answer::Done)
}

fn close_all(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let number = |option: &str| line.text(option).and_then(|number| number.parse::<u64>().ok()).unwrap_or(0);
    let all = node.api.get("/api/connections?columns=name,vhost,node")?;
    let of = |connection: &Value, key: &str, value: &str| {
        connection.get(key).and_then(Value::as_str) == Some(value)
    };
    let wanted = all.as_array().into_iter().flatten().filter(|connection| match line.is("global") {
        true => of(connection, "node", &node.name),
        false => of(connection, "vhost", line.vhost()),
    });
    let most = match number("limit") {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    };
    let mut closed = 0;
    line.begin();
    for connection in wanted.take(most) {
        match node.api.close(&path(name(connection)), line.word(0)) {
            Ok(()) => closed += 1,
            // It has ended by itself.
            Err(Failure::NotFound { .. }) => {}
            Err(failure) => return Err(failure.into()),
        }
        std::thread::sleep(std::time::Duration::from_millis(number("per-connection-delay")));
    }
    Ok(Answer::Text(format!("Closed {closed} connections")))
}

fn delete(line: &Line, node: &Node) -> Result<Answer, Stop> {
    if line.word(0).is_empty() {
        return Err(Stop::bad_argument("queue name cannot be an empty string"));
    }
    let absent = || Stop::Failed { code: USAGE, text: "No such queue was found".to_owned() };
    let queue = queue(line);
    let found = match node.api.get(&queue) {
        Err(Failure::NotFound { .. }) => return Err(absent()),
        found => found?,
    };
    let query = format!("?if-empty={}&if-unused={}", line.is("if-empty"), line.is("if-unused"));
    match node.api.change(Change::Delete, &(queue + &query), &Value::Null) {
        Err(Failure::NotFound { .. }) => return Err(absent()),
        deleted => deleted?,
    }
    let ready = found.get("messages_ready").cloned().unwrap_or(json!(0));
    Ok(Answer::Text(format!("Queue was successfully deleted with {ready} ready messages")))
}
