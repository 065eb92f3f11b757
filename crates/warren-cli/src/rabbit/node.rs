//! Finds the node that a command runs against: the one that `WARREN_NODE` names, or else a local one.

use std::path::Path;

use warren_api::{CurrentUser, Listener, Overview};

use super::command_line::CommandLine;
use super::error::{CommandError, EX_USAGE};
use crate::operator::api::{Api, Failure};
use crate::operator::socket::Socket;
use crate::operator::{DEFAULT_NODE, DEFAULT_USER, local};
use warren_config as config;

/// The default timeout for a request, in seconds.
pub(crate) const DEFAULT_TIMEOUT_S: u64 = 60;

/// The node that a command runs against, after it has responded to a first request.
pub(crate) struct Target {
    pub(crate) api: Api,
    pub(crate) name: String,
    /// Whether the node has started far enough to serve the HTTP API.
    pub(crate) is_up: bool,
    /// The listeners that were open when the node was found.
    pub(crate) listeners: Vec<Listener>,
}

/// Finds the node that the command line selects.
///
/// # Errors
/// Returns an error if no node is reachable or the choice is ambiguous.
pub(crate) fn find(line: &CommandLine) -> Result<Target, CommandError> {
    let timeout = line.timeout_s().unwrap_or(DEFAULT_TIMEOUT_S).max(1);
    let wanted = line.option("node");
    let variables = config::variables();
    let variable = |name: &str| variables.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let data_dir = line.option("data-dir").map(Path::new);
    if let (None, Some(url)) = (data_dir, variable("WARREN_NODE")) {
        let ca = variable("WARREN_CA").map(Path::new);
        let api = Api::new(url, variable("WARREN_USER").unwrap_or(DEFAULT_USER), timeout, ca)?;
        return open(api, wanted);
    }
    if let (Some(socket), true) = (local::named(data_dir), wanted.is_none() || data_dir.is_some()) {
        return open(Api::from_socket(socket, timeout), wanted);
    }
    if wanted.is_none() {
        let only =
            local::choose(local::sockets()).map_err(|sockets| ambiguous_node_error(sockets, timeout))?;
        if let Some(socket) = only {
            return open(Api::from_socket(socket, timeout), wanted);
        }
    }
    for socket in local::named(None).into_iter().chain(local::sockets()) {
        if let Ok(node) = open(Api::from_socket(socket, timeout), wanted) {
            return Ok(node);
        }
    }
    open(Api::new(DEFAULT_NODE, variable("WARREN_USER").unwrap_or(DEFAULT_USER), timeout, None)?, wanted)
}

fn open(api: Api, wanted: Option<&str>) -> Result<Target, CommandError> {
    let found = match api.socket() {
        Some(_) => api.get_as("/api/whoami").map(|user: CurrentUser| (user.node, user.listeners)),
        None => api.get_as("/api/overview").map(|overview: Overview| (overview.node, overview.listeners)),
    };
    let (name, is_up, listeners) = match found {
        Ok((name, listeners)) => (name.unwrap_or_default(), true, listeners.unwrap_or_default()),
        Err(Failure::Refused { status: 503, .. }) => {
            (wanted.map_or_else(default_name, str::to_owned), false, Vec::new())
        }
        Err(failure @ Failure::Unreachable { .. }) => {
            return Err(unreachable_node(wanted, &failure.to_string()));
        }
        Err(failure) => return Err(failure.into()),
    };
    match wanted {
        Some(wanted) if !refers_to(wanted, &name) => {
            Err(unreachable_node(Some(wanted), &format!("the reachable node is {name}")))
        }
        Some(_) | None => Ok(Target { api, name, is_up, listeners }),
    }
}

/// Returns the default node name.
fn default_name() -> String {
    format!("warren@{}", config::host_name())
}

/// Whether `wanted` refers to the node called `name`. Scripts use RabbitMQ's default name, `rabbit`, with or without a
/// host.
fn refers_to(wanted: &str, name: &str) -> bool {
    let (head, host) = wanted.split_once('@').unwrap_or((wanted, ""));
    let own = name.split_once('@').map_or(name, |(_, host)| host);
    let short = |host: &str| host.split('.').next().unwrap_or_default().to_owned();
    wanted == name
        || (head == "rabbit"
            && (matches!(host, "" | "localhost")
                || host == own
                || short(host) == short(&config::host_name())))
}

/// Whether a node name has a host part that is not this host.
pub(crate) fn is_on_another_host(name: &str) -> bool {
    name.split_once('@').is_some_and(|(_, host)| !is_local_host(host))
}

/// Whether a host name or address clearly refers to this host.
pub(crate) fn is_local_host(host: &str) -> bool {
    match host.parse::<std::net::IpAddr>() {
        Ok(address) => address.is_loopback(),
        Err(_) => {
            matches!(host, "" | "localhost")
                || host.split('.').next() == config::host_name().split('.').next()
        }
    }
}

fn unreachable_node(wanted: Option<&str>, reason: &str) -> CommandError {
    let node = wanted.map_or_else(default_name, str::to_owned);
    CommandError::plain(format!(
        "Error: unable to perform an operation on node '{node}': {reason}.\n\n\
         For a local node, run the command as root or as the node's user, and select its data directory with \
         --data-dir or WARREN_DATA_DIR.\nFor a remote node, set WARREN_NODE=http://HOST:15672 and \
         WARREN_USER=NAME:PASSWORD."
    ))
}

fn ambiguous_node_error(sockets: Vec<Socket>, timeout: u64) -> CommandError {
    let mut names: Vec<String> = sockets
        .into_iter()
        .filter_map(|socket| open(Api::from_socket(socket, timeout), None).ok())
        .map(|node| node.name)
        .collect();
    names.sort();
    let text =
        format!("several nodes are running on this host; select one with --node: {}", names.join(", "));
    CommandError::Argument { code: EX_USAGE, text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_rabbit_as_a_node_name_alias() {
        for (wanted, name, expected) in [
            ("warren@a", "warren@a", true),
            ("rabbit", "warren@a", true),
            ("rabbit@localhost", "warren@a", true),
            ("rabbit@a", "warren@a", true),
            ("rabbit@b", "warren@a", false),
            ("warren@b", "warren@a", false),
            ("n2", "n1", false),
        ] {
            assert_eq!(refers_to(wanted, name), expected, "{wanted} {name}");
        }
    }
}
