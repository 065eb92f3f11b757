//! Opens the node that `locate` selects, or the one that `--node` names in RabbitMQ's notation.

use std::path::Path;

use warren_api::{CurrentUser, Listener, Overview};

use super::command_line::CommandLine;
use super::error::{CommandError, EX_USAGE};
use crate::locate::{DEFAULT_USER, Location, Options, Selection, is_local_host, local};
use crate::operator::api::{Api, Failure};
use crate::operator::socket::{Socket, Trust, socket_in_directory};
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

pub(crate) fn selection(line: &CommandLine) -> Selection {
    Selection::new(Options { data_dir: line.option("data-dir").map(Path::new), ..Options::default() })
}

/// Finds the node that the command line selects.
///
/// # Errors
/// Returns an error if no node is reachable or the choice is ambiguous.
pub(crate) fn find(line: &CommandLine) -> Result<Target, CommandError> {
    let timeout = line.timeout_s().unwrap_or(DEFAULT_TIMEOUT_S).max(1);
    let (selection, option) = (selection(line), line.option("node"));
    if selection.is_dev() {
        return open(dev_api(&selection, option, timeout)?, option);
    }
    // As in RabbitMQ, the variable is the default of `--node`.
    let variable = config::rabbitmq_node_name(&config::variables());
    let wanted = option.or(variable.as_deref());
    let connect = |socket: Socket| open(Api::from_socket(socket, timeout), wanted);
    let over_tcp = |wanted: Option<&str>| open(selection.api_at(selection.url(), timeout)?, wanted);
    let default = match selection.location() {
        Location::Url(_) => return over_tcp(option),
        Location::Named(socket) if line.option("data-dir").is_some() => {
            return open(Api::from_socket(socket, timeout), option);
        }
        Location::Named(socket) | Location::Inaccessible(socket) if option.is_none() => {
            return connect(socket);
        }
        Location::Named(socket) | Location::Inaccessible(socket) | Location::Found(socket) => connect(socket),
        Location::Several(sockets) if wanted.is_none() => return Err(ambiguous_node_error(sockets, timeout)),
        Location::Several(sockets) => Err(ambiguous_node_error(sockets, timeout)),
        Location::Unknown => return over_tcp(wanted),
    };
    let Some(wanted) = wanted else { return default };
    // A node that has the name comes before one for which it is an alias.
    let has_name = |node: &Target| is_name_of(wanted, &node.name);
    if default.as_ref().is_ok_and(has_name) {
        return default;
    }
    let mut has_match = default.is_ok();
    for node in local::sockets().into_iter().filter_map(|socket| connect(socket).ok()) {
        if has_name(&node) {
            return Ok(node);
        }
        has_match = true;
    }
    if has_match { default } else { over_tcp(Some(wanted)) }
}

/// Creates a client for a node of `warren dev`. Commands such as `stop_app` need its admin socket.
fn dev_api(selection: &Selection, wanted: Option<&str>, timeout: u64) -> Result<Api, Failure> {
    let named =
        selection.dev_nodes.iter().find(|node| wanted.is_some_and(|wanted| is_name_of(wanted, &node.name)));
    let node = named.or(selection.dev_nodes.first());
    match node.map(|node| socket_in_directory(&node.data_dir, Trust::Explicit)) {
        // A script that has chosen another login expects that user's permissions.
        Some(socket) if selection.login() == DEFAULT_USER && socket.connect().is_ok() => {
            Ok(Api::from_socket(socket, timeout))
        }
        Some(_) | None => selection.api_at(node.map_or(selection.url(), |node| &node.http_url), timeout),
    }
}

fn open(api: Api, wanted: Option<&str>) -> Result<Target, CommandError> {
    let found = match api.socket() {
        Some(_) => api.get_as("/api/whoami").map(|user: CurrentUser| (user.node, user.listeners)),
        None => api
            .get_as("/api/overview?columns=node,listeners")
            .map(|overview: Overview| (overview.node, overview.listeners)),
    };
    let (name, is_up, listeners) = match found {
        Ok((name, listeners)) => (name.unwrap_or_default(), true, listeners.unwrap_or_default()),
        Err(Failure::Refused { status: 503, .. }) => {
            let name = api.socket().and_then(|_| api.local_node_name());
            (name.unwrap_or_else(|| wanted.map_or_else(default_name, str::to_owned)), false, Vec::new())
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

/// Whether `wanted` is the node's name. As in RabbitMQ, it may omit the host.
fn is_name_of(wanted: &str, name: &str) -> bool {
    let (head, host) = wanted.split_once('@').unwrap_or((wanted, ""));
    wanted == name
        || name.split_once('@').is_some_and(|(own_head, own_host)| {
            head == own_head && (host.is_empty() || (is_local_host(host) && is_local_host(own_host)))
        })
}

/// Whether `wanted` refers to the node called `name`. Scripts use RabbitMQ's default name, `rabbit`, with or without a
/// host.
fn refers_to(wanted: &str, name: &str) -> bool {
    let (head, host) = wanted.split_once('@').unwrap_or((wanted, ""));
    let own = name.split_once('@').map_or(name, |(_, host)| host);
    let short = |host: &str| host.split('.').next().unwrap_or_default().to_owned();
    is_name_of(wanted, name)
        || (head == "rabbit"
            && (matches!(host, "" | "localhost")
                || host == own
                || short(host) == short(&config::host_name())))
}

/// Whether a node name has a host part that is not this host.
pub(crate) fn is_on_another_host(name: &str) -> bool {
    name.split_once('@').is_some_and(|(_, host)| !is_local_host(host))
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
            ("hare", "hare@a", true),
            ("hare", "warren@a", false),
        ] {
            assert_eq!(refers_to(wanted, name), expected, "{wanted} {name}");
        }
    }
}
