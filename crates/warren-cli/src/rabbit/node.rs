//! The node that a command asks: one on this machine without a password, else the one that `WARREN_NODE`
//! names.

use std::path::Path;

use serde_json::Value;

use super::line::Line;
use super::stop::{Stop, USAGE};
use crate::operator::api::{Api, Failure};
use crate::operator::socket::Socket;
use crate::operator::{NODE, USER, local};
use warren_config as config;

/// How long an answer may take where no time limit is given, in seconds.
pub(super) const PATIENCE_S: u64 = 60;

/// A node that can be asked.
pub(super) struct Node {
    /// Its API.
    pub(super) api: Api,
    /// Its name.
    pub(super) name: String,
    /// Whether it has started so far that it knows what is declared.
    pub(super) is_up: bool,
    /// What it listens at: objects with `protocol`, `ip_address` and `port`.
    pub(super) listeners: Vec<Value>,
}

/// Finds the node that the command line means.
///
/// # Errors
/// [`Stop`] when none can be reached, or several could be meant.
pub(super) fn find(line: &Line) -> Result<Node, Stop> {
    let patience = line.timeout_s().unwrap_or(PATIENCE_S).max(1);
    let wanted = line.text("node");
    let variables = config::variables();
    let variable = |name: &str| variables.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let data_dir = line.text("data-dir").map(Path::new);
    if let (None, Some(url)) = (data_dir, variable("WARREN_NODE")) {
        let ca = variable("WARREN_CA").map(Path::new);
        let api = Api::new(url, variable("WARREN_USER").unwrap_or(USER), patience, ca)?;
        return open(api, wanted);
    }
    if let (Some(socket), true) = (local::named(data_dir), wanted.is_none() || data_dir.is_some()) {
        return open(Api::at(socket, patience), wanted);
    }
    if wanted.is_none() {
        let only = local::choose(local::sockets()).map_err(|several| too_many(several, patience))?;
        if let Some(socket) = only {
            return open(Api::at(socket, patience), wanted);
        }
    }
    for socket in local::named(None).into_iter().chain(local::sockets()) {
        if let Ok(node) = open(Api::at(socket, patience), wanted) {
            return Ok(node);
        }
    }
    open(Api::new(NODE, variable("WARREN_USER").unwrap_or(USER), patience, None)?, wanted)
}

fn open(api: Api, wanted: Option<&str>) -> Result<Node, Stop> {
    let path = if api.socket().is_some() { "/api/whoami" } else { "/api/overview" };
    let found = api.get(path);
    let named = |value: &Value| value.get("node").and_then(Value::as_str).map(str::to_owned);
    let listeners = |value: &Value| value.get("listeners").and_then(Value::as_array).cloned();
    let (name, is_up, listeners) = match found {
        Ok(answer) => (named(&answer).unwrap_or_default(), true, listeners(&answer).unwrap_or_default()),
        Err(Failure::Refused { status: 503, .. }) => {
            (wanted.map_or_else(built_in, str::to_owned), false, Vec::new())
        }
        Err(failure @ Failure::Unreachable { .. }) => return Err(down(wanted, &failure.to_string())),
        Err(failure) => return Err(failure.into()),
    };
    match wanted {
        Some(wanted) if !is_meant(wanted, &name) => {
            Err(down(Some(wanted), &format!("the node that answers here is {name}")))
        }
        Some(_) | None => Ok(Node { api, name, is_up, listeners }),
    }
}

/// The name that a node has when none was given to it.
fn built_in() -> String {
    format!("warren@{}", config::host_name())
}

/// Whether scripts mean this node by that name. They know only RabbitMQ's usual one: `rabbit`, with or without
/// the host.
fn is_meant(wanted: &str, name: &str) -> bool {
    let (head, host) = wanted.split_once('@').unwrap_or((wanted, ""));
    let own = name.split_once('@').map_or(name, |(_, host)| host);
    let short = |host: &str| host.split('.').next().unwrap_or_default().to_owned();
    wanted == name
        || (head == "rabbit"
            && (matches!(host, "" | "localhost")
                || host == own
                || short(host) == short(&config::host_name())))
}

fn down(wanted: Option<&str>, why: &str) -> Stop {
    let node = wanted.map_or_else(built_in, str::to_owned);
    Stop::no(format!(
        "Error: unable to perform an operation on node '{node}': {why}.\n\n\
         Commands reach a node on their own machine through the socket in its data directory (--data-dir, or \
         WARREN_DATA_DIR), as root or as the node's user.\nOther nodes are reached with WARREN_NODE=http://HOST:15672 \
         and WARREN_USER=NAME:PASSWORD."
    ))
}

fn too_many(several: Vec<Socket>, patience: u64) -> Stop {
    let mut names: Vec<String> = several
        .into_iter()
        .filter_map(|socket| open(Api::at(socket, patience), None).ok())
        .map(|node| node.name)
        .collect();
    names.sort();
    let text = format!("several nodes run on this machine, say which with --node: {}", names.join(", "));
    Stop::Argument { code: USAGE, text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_may_call_the_node_rabbit() {
        for (wanted, name, meant) in [
            ("warren@a", "warren@a", true),
            ("rabbit", "warren@a", true),
            ("rabbit@localhost", "warren@a", true),
            ("rabbit@a", "warren@a", true),
            ("rabbit@b", "warren@a", false),
            ("warren@b", "warren@a", false),
            ("n2", "n1", false),
        ] {
            assert_eq!(is_meant(wanted, name), meant, "{wanted} {name}");
        }
    }
}
