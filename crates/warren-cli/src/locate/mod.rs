//! Selects the node that a tool connects to. All bundled tools use this module, so they reach the same node.
//!
//! The order is: the tool's options, `WARREN_NODE`, the configured data directory, the nodes that run on this host,
//! and the default port. A node that was named is never replaced by another one, even if it is down.

mod dev;
pub(crate) mod listeners;
pub(crate) mod local;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use warren_config as config;

use self::dev::DevNode;
pub use self::dev::{DEV_VARIABLE, point_at_dev};
use crate::operator::api::{Api, Failure};
use crate::operator::socket::{Socket, Trust, socket_in_directory};

/// The URL to use if no node is given and none is found on this machine.
const DEFAULT_NODE: &str = "http://127.0.0.1:15672";
/// The default credentials, which work only on loopback.
pub const DEFAULT_USER: &str = "guest:guest";
const NODE_VARIABLE: &str = "WARREN_NODE";
const USER_VARIABLE: &str = "WARREN_USER";
const CA_VARIABLE: &str = "WARREN_CA";

/// The options of a command line that select a node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options<'a> {
    pub(crate) url: Option<&'a str>,
    pub(crate) user: Option<&'a str>,
    pub(crate) ca: Option<&'a Path>,
    pub(crate) data_dir: Option<&'a Path>,
}

/// The options, completed from the environment.
#[derive(Debug)]
pub(crate) struct Selection {
    url: Option<String>,
    data_dir: Option<PathBuf>,
    /// The credentials, as `NAME:PASSWORD`.
    pub(crate) user: Option<String>,
    pub(crate) ca: Option<PathBuf>,
    /// The nodes of `warren dev`, if the URL is one of theirs. The selected node is the first.
    pub(crate) dev_nodes: Vec<DevNode>,
}

/// Where the selected node is.
#[derive(Debug)]
pub(crate) enum Location {
    /// An option or `WARREN_NODE` has the node's URL.
    Url(String),
    /// An option or the configuration names the node's data directory. The node may be down.
    Named(Socket),
    /// The node of the configured data directory may be running, but this user cannot connect to its socket.
    Inaccessible(Socket),
    /// The node is in a standard location, or is the only one on this host.
    Found(Socket),
    /// Several nodes run on this host, and none is the standard one.
    Several(Vec<Socket>),
    /// Only the default port is left.
    Unknown,
}

impl Selection {
    pub(crate) fn new(options: Options<'_>) -> Self {
        Self::with_variables(options, &config::variables())
    }

    fn with_variables(options: Options<'_>, variables: &BTreeMap<String, String>) -> Self {
        let variable = |name: &str| variables.get(name).map(String::as_str).filter(|value| !value.is_empty());
        // With `--data-dir`, the variables describe another node.
        let inherited = |name: &str| variable(name).filter(|_| options.data_dir.is_none());
        let url = options.url.or_else(|| inherited(NODE_VARIABLE));
        Self {
            url: url.map(str::to_owned),
            data_dir: options.data_dir.map(Path::to_owned),
            user: options.user.or_else(|| inherited(USER_VARIABLE)).map(str::to_owned),
            ca: options.ca.map(Path::to_owned).or_else(|| variable(CA_VARIABLE).map(PathBuf::from)),
            dev_nodes: url
                .zip(variable(DEV_VARIABLE))
                .map(|(url, json)| dev::nodes(json, url))
                .unwrap_or_default(),
        }
    }

    /// Whether the node belongs to `warren dev`. The host's configuration then describes another broker.
    pub(crate) fn is_dev(&self) -> bool {
        !self.dev_nodes.is_empty()
    }

    /// Returns the URL to use if the admin socket is not.
    pub(crate) fn url(&self) -> &str {
        self.url.as_deref().unwrap_or(DEFAULT_NODE)
    }

    /// Returns the credentials to use over TCP.
    pub(crate) fn login(&self) -> &str {
        self.user.as_deref().unwrap_or(DEFAULT_USER)
    }

    /// Returns the node that an option, a variable or the configuration names, without searching this host.
    pub(crate) fn named(&self) -> Option<Location> {
        if let Some(directory) = &self.data_dir {
            return Some(Location::Named(socket_in_directory(directory, Trust::Explicit)));
        }
        if let Some(url) = &self.url {
            return Some(Location::Url(url.clone()));
        }
        let socket = local::configured()?;
        Some(if local::is_inaccessible(&socket) {
            Location::Inaccessible(socket)
        } else {
            Location::Named(socket)
        })
    }

    /// Returns the named node, or else searches this host.
    pub(crate) fn location(&self) -> Location {
        self.named().unwrap_or_else(|| match local::choose(local::sockets()) {
            Ok(only) => only.map_or(Location::Unknown, Location::Found),
            Err(sockets) => Location::Several(sockets),
        })
    }

    /// Returns the admin socket of the selected node, if it has one that this user can try.
    pub(crate) fn socket(&self) -> Option<Socket> {
        match self.location() {
            Location::Named(socket) | Location::Found(socket) => Some(socket),
            Location::Url(_) | Location::Inaccessible(_) | Location::Several(_) | Location::Unknown => None,
        }
    }

    /// Returns the data directory of the selected node, which need not be running.
    pub(crate) fn data_dir(&self) -> Option<PathBuf> {
        let chosen = match (&self.data_dir, &self.url) {
            (Some(directory), _) => directory.clone(),
            (None, Some(_)) => self.dev_nodes.first()?.data_dir.clone(),
            (None, None) => config::local_data_dir(&config::variables()),
        };
        config::data_files::has_identity(&chosen).then_some(chosen)
    }

    /// Creates a client for the selected node.
    pub(crate) fn api(&self, timeout_s: u64) -> Result<Api, Failure> {
        match (self.location(), &self.user) {
            (Location::Named(socket) | Location::Found(socket), None) => {
                Ok(Api::from_socket(socket, timeout_s))
            }
            (Location::Named(socket), Some(user)) => Api::from_socket_as(socket, user, timeout_s),
            // The node may serve only HTTPS.
            (Location::Found(socket), Some(user)) if !is_default_node_listening() => {
                Api::from_socket_as(socket, user, timeout_s)
            }
            _ => self.api_at(self.url(), timeout_s),
        }
    }

    /// Creates a client for `url`, with the selected credentials and CA.
    pub(crate) fn api_at(&self, url: &str, timeout_s: u64) -> Result<Api, Failure> {
        Api::new(url, self.login(), timeout_s, self.ca.as_deref())
    }
}

fn is_default_node_listening() -> bool {
    std::net::TcpStream::connect(DEFAULT_NODE.trim_start_matches("http://")).is_ok()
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

#[cfg(test)]
mod tests {
    use super::*;

    const DEV: &str = r#"{"nodes": [
        {"name": "dev1@localhost", "http_url": "http://127.0.0.1:1", "data_dir": "/dev1"},
        {"name": "dev2@localhost", "http_url": "http://127.0.0.1:2", "data_dir": "/dev2"}]}"#;

    fn select(options: Options<'_>, node: &str) -> Selection {
        let variables = [(NODE_VARIABLE, node), (USER_VARIABLE, "ann:secret"), (DEV_VARIABLE, DEV)];
        Selection::with_variables(
            options,
            &variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        )
    }

    #[test]
    fn options_override_variables() {
        let by_url = select(Options { url: Some("http://a"), ..Options::default() }, "http://127.0.0.1:1");
        assert_eq!((by_url.url(), by_url.login(), by_url.is_dev()), ("http://a", "ann:secret", false));
        let options = Options { data_dir: Some(Path::new("/srv/node")), ..Options::default() };
        let by_directory = select(options, "http://127.0.0.1:1");
        assert_eq!(by_directory.socket().unwrap().path, Path::new("/srv/node/admin.sock"));
        assert!(by_directory.user.is_none() && !by_directory.is_dev());
    }

    #[test]
    fn the_selected_node_of_warren_dev_comes_first() {
        let selection = select(Options::default(), "http://127.0.0.1:2/");
        let names: Vec<&str> = selection.dev_nodes.iter().map(|node| node.name.as_str()).collect();
        assert_eq!(names, ["dev2@localhost", "dev1@localhost"]);
        assert!(!select(Options::default(), "").is_dev());
    }
}
