//! A read-only client of the old broker's HTTP API.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
use serde_json::Value;
use warren_api::migrate::RETAINED_IMPORT_CLIENT;
use warren_config::uri::{AmqpUri, Endpoint};
use warren_types::log_format::MINIMUM_LOG_FORMAT;

use super::queue::{self, Queue};
use super::text::{number, text};
use crate::operator::api::{Api, Failure};

/// Request timeout. A broker that is being replaced may be slow.
const TIMEOUT_S: u64 = 60;
/// Timeout for a node whose address the old broker has reported, and that may not be reachable from here.
const NODE_TIMEOUT_S: u64 = 10;
/// The prefix of the connection names of migration links.
const LINK_NAME_PREFIX: &str = "Migration of ";
const SHOVEL_NAME_PREFIX: &str = "Shovel ";

/// The broker that is being replaced.
pub(super) struct OldBroker {
    api: Api,
    http: HttpAccess,
    /// The AMQP URI, with credentials.
    pub(super) uri: String,
    /// The URI's host. An IPv6 address has brackets.
    pub(super) host: String,
    pub(super) uses_tls: bool,
    /// The user that the links log in as.
    pub(super) user: String,
    /// The virtual host to migrate, or `None` to migrate all of them.
    pub(super) vhost: Option<String>,
}

/// How to log in to the HTTP API of any of the old broker's nodes.
#[derive(Clone)]
struct HttpAccess {
    scheme: &'static str,
    login: String,
    ca: Option<PathBuf>,
}

/// A client that is connected to a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Client {
    pub(super) name: String,
    pub(super) user: String,
    pub(super) address: String,
    pub(super) protocol: String,
    /// The queues that the client consumes from.
    pub(super) consumes: BTreeSet<String>,
    /// Whether the client has published any message.
    pub(super) publishes: bool,
}

impl Client {
    /// Whether the client uses AMQP 1.0. RabbitMQ 3 and 4 spell the version differently.
    pub(super) fn uses_amqp10(&self) -> bool {
        ["AMQP 1-0", "AMQP 1.0"].iter().any(|name| self.protocol.contains(name))
    }

    /// Whether this is a link of the broker that defines these `shovels`. Another broker's link is a client.
    fn is_own_link(&self, shovels: &BTreeSet<String>) -> bool {
        let is_direct = self.protocol.starts_with("Direct");
        match self.name.strip_prefix(SHOVEL_NAME_PREFIX) {
            Some(shovel) => is_direct || shovels.contains(shovel),
            None => is_direct && self.name.starts_with("Federation link"),
        }
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, user, address, .. } = self;
        if name.starts_with(address.as_str()) {
            write!(f, "{address} (user {user})")
        } else {
            write!(f, "{name} at {address} (user {user})")
        }
    }
}

impl OldBroker {
    /// Creates a client for the broker at the given AMQP URI. `http` is the URL of the broker's HTTP API, and
    /// defaults to the standard port on the same host.
    ///
    /// # Errors
    /// Returns [`Failure::Usage`] if either address is malformed.
    pub(super) fn new(given: &str, http: Option<&str>) -> Result<Self, Failure> {
        let uri = warren_config::uri::parse_migration_source(given).map_err(|reason| {
            Failure::Usage(format!("invalid URI: {}", warren_api::without_terms(&reason)))
        })?;
        let (host, uses_tls) = endpoint(&uri);
        let (base, login) = match http.filter(|http| !http.is_empty()) {
            Some(http) => split_login(http),
            None => (default_http_url(&uri), None),
        };
        let user = uri.user.as_deref().unwrap_or("guest").to_owned();
        let password = uri.password.as_ref().map_or("guest", |password| password.reveal());
        let login = login.unwrap_or_else(|| format!("{user}:{password}"));
        let mut api = Api::new(&base, &login, TIMEOUT_S, None)?;
        let scheme = if base.starts_with("https://") { "https" } else { "http" };
        let mut http = HttpAccess { scheme, login, ca: None };
        // The HTTP API usually has the same private CA as the AMQP listener, unless a proxy serves it.
        if let Some(ca) = local_ca_file(&uri).filter(|_| scheme == "https")
            && api.get("/api/whoami").is_err_and(|failure| failure.is_unknown_ca())
        {
            api = Api::new(&base, &http.login, TIMEOUT_S, Some(ca))?;
            http.ca = Some(ca.to_owned());
        }
        Ok(Self { api, http, uri: given.to_owned(), host, uses_tls, user, vhost: uri.vhost })
    }

    /// Returns a client for the HTTP API of another node of the same broker, at `HOST:PORT`.
    pub(super) fn at(&self, address: &str) -> Result<Self, Failure> {
        let HttpAccess { scheme, login, ca } = &self.http;
        Ok(Self {
            api: Api::new(&format!("{scheme}://{address}"), login, NODE_TIMEOUT_S, ca.as_deref())?,
            http: self.http.clone(),
            uri: self.uri.clone(),
            host: self.host.clone(),
            uses_tls: self.uses_tls,
            user: self.user.clone(),
            vhost: self.vhost.clone(),
        })
    }

    /// Returns `http` or `https`.
    pub(super) fn http_scheme(&self) -> &'static str {
        self.http.scheme
    }

    /// Fetches the JSON document at `path`.
    pub(super) fn get(&self, path: &str) -> Result<Value, Failure> {
        self.api.get(path).map_err(attribute_to_old_broker)
    }

    pub(super) fn is_warren(&self) -> Result<bool, Failure> {
        Ok(text(&self.get("/api/overview")?, "product_name") == "Warren")
    }

    /// Refuses a Warren broker that is too old. It would convert AMQP 1.0 messages, and not export the state of its hash
    /// exchanges.
    pub(super) fn check_release(&self) -> Result<(), Failure> {
        if !self.is_warren()? {
            return Ok(());
        }
        let enabled = match self.api.get("/api/warren/upgrade") {
            Err(Failure::NotFound { .. }) => None,
            status => number(&status.map_err(attribute_to_old_broker)?, "enabled_format"),
        };
        if enabled < Some(MINIMUM_LOG_FORMAT.into()) {
            let text =
                "the old broker must run Warren 0.4.0 or later, with its upgrade finalized; upgrade it first";
            return Err(Failure::Failed(text.to_owned()));
        }
        Ok(())
    }

    /// Fetches the list at `path`, omitting objects in virtual hosts that are not migrated.
    pub(super) fn list(&self, path: &str) -> Result<Vec<Value>, Failure> {
        list(&self.api, self.vhost.as_deref(), path).map_err(attribute_to_old_broker)
    }

    pub(super) fn queues(&self) -> Result<Vec<Queue>, Failure> {
        queue::list(&self.api, self.vhost.as_deref()).map_err(attribute_to_old_broker)
    }

    /// Returns the connected clients, excluding the migration's links and those of [`Self::own_links`].
    pub(super) fn clients(&self) -> Result<Vec<Client>, Failure> {
        Ok(self.connections()?.1)
    }

    /// Returns the names of the broker's own shovels and federation links that are connected to it.
    pub(super) fn own_links(&self) -> Result<BTreeSet<String>, Failure> {
        Ok(self.connections()?.0.into_iter().map(|link| link.name).collect())
    }

    /// Returns the effective configuration of a Warren broker, or `None` if it cannot be read.
    pub(super) fn configuration(&self) -> Option<String> {
        self.api.get_protected_text("/api/config/effective")
    }

    /// Returns the broker's own links, and its clients.
    fn connections(&self) -> Result<(Vec<Client>, Vec<Client>), Failure> {
        let all = connected_clients(&self.api, self.vhost.as_deref()).map_err(attribute_to_old_broker)?;
        let mut shovels = BTreeSet::new();
        if all.iter().any(|client| client.name.starts_with(SHOVEL_NAME_PREFIX)) {
            // A shovel can connect to another virtual host than its own.
            let parameters = self.get("/api/parameters")?;
            let defined =
                parameters.as_array().into_iter().flatten().filter(|one| text(one, "component") == "shovel");
            shovels.extend(defined.map(|one| text(one, "name").to_owned()));
        }
        Ok(all.into_iter().partition(|client| client.is_own_link(&shovels)))
    }
}

/// Fetches the list at `path`, restricted to one virtual host if `only_vhost` is set.
fn list(api: &Api, only_vhost: Option<&str>, path: &str) -> Result<Vec<Value>, Failure> {
    let Value::Array(mut list) = api.get(path)? else {
        return Err(Failure::InvalidResponse(format!("{path} is not a list")));
    };
    if let Some(only) = only_vhost {
        list.retain(|object| object.get("vhost").and_then(Value::as_str).is_none_or(|vhost| vhost == only));
    }
    Ok(list)
}

/// Returns the clients connected to the broker behind `api`, excluding the migration's own links.
pub(super) fn connected_clients(api: &Api, only_vhost: Option<&str>) -> Result<Vec<Client>, Failure> {
    let details = |path: &str| match list(api, only_vhost, path) {
        // RabbitMQ refuses these requests when its management statistics are disabled.
        Err(Failure::Refused { status: 400, .. }) => Ok(Vec::new()),
        result => result,
    };
    let connections = list(api, only_vhost, "/api/connections")?;
    Ok(clients(&connections, &details("/api/channels")?, &details("/api/consumers")?))
}

/// Rewords an error so that it does not refer to `--node` and `--user`, which apply to this cluster.
fn attribute_to_old_broker(failure: Failure) -> Failure {
    match failure {
        Failure::Unreachable { node, reason } => {
            Failure::Unreachable { node: format!("the old broker at {node}"), reason }
        }
        Failure::AccessDenied(reason) => Failure::AccessDenied(format!("the old broker responded: {reason}")),
        other => other,
    }
}

/// Builds the list of clients by joining connections, channels and consumers on the connection name.
fn clients(connections: &[Value], channels: &[Value], consumers: &[Value]) -> Vec<Client> {
    let nested = |value: &'_ Value, outer: &str, key: &str| {
        value.get(outer).map(|inner| text(inner, key).to_owned()).unwrap_or_default()
    };
    let mut consumed: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for consumer in consumers {
        let connection = nested(consumer, "channel_details", "connection_name");
        consumed.entry(connection).or_default().insert(nested(consumer, "queue", "name"));
    }
    let publishers: BTreeSet<String> = channels
        .iter()
        .filter(|channel| channel.get("message_stats").and_then(|stats| number(stats, "publish")) > Some(0))
        .map(|channel| nested(channel, "connection_details", "connection_name"))
        .collect();
    let mut clients = Vec::new();
    for connection in connections {
        let name = text(connection, "name");
        let given_name = nested(connection, "client_properties", "connection_name");
        // Warren also lists connections that have not logged in, such as a link that is just reconnecting.
        let is_logging_in = connection.get("user").and_then(Value::as_str) == Some("");
        let is_link = [given_name.as_str(), text(connection, "container_id")]
            .iter()
            .any(|name| name.starts_with(LINK_NAME_PREFIX))
            || nested(connection, "client_properties", "client_id") == RETAINED_IMPORT_CLIENT;
        if is_link || is_logging_in {
            continue;
        }
        let port = number(connection, "peer_port").unwrap_or_default();
        clients.push(Client {
            name: if given_name.is_empty() { name.to_owned() } else { given_name },
            user: text(connection, "user").to_owned(),
            address: format!("{}:{port}", text(connection, "peer_host")),
            protocol: text(connection, "protocol").to_owned(),
            consumes: consumed.remove(name).unwrap_or_default(),
            publishes: publishers.contains(name),
        });
    }
    clients
}

/// Splits a URL into the URL without credentials, and the credentials.
fn split_login(url: &str) -> (String, Option<String>) {
    let Some((scheme, rest)) = url.split_once("://") else { return (url.to_owned(), None) };
    match rest.rsplit_once('@') {
        Some((login, rest)) => {
            (format!("{scheme}://{rest}"), Some(percent_decode_str(login).decode_utf8_lossy().into_owned()))
        }
        None => (url.to_owned(), None),
    }
}

/// Returns the URI's `cacertfile` if this machine has that file. The path is meant for the cluster's nodes.
fn local_ca_file(uri: &AmqpUri) -> Option<&Path> {
    let Endpoint::Remote { tls, .. } = &uri.endpoint else { return None };
    Some(Path::new(tls.as_ref()?.cacertfile.as_deref()?)).filter(|path| path.is_file())
}

/// Returns the URI's host in a form that a port can follow, and whether the URI uses TLS.
fn endpoint(uri: &AmqpUri) -> (String, bool) {
    let Endpoint::Remote { host, tls, .. } = &uri.endpoint else { return Default::default() };
    (if host.contains(':') { format!("[{host}]") } else { host.clone() }, tls.is_some())
}

fn default_http_url(uri: &AmqpUri) -> String {
    match endpoint(uri) {
        (host, true) => format!("https://{host}:15671"),
        (host, false) => format!("http://{host}:15672"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn clients_are_listed_with_their_activity_and_links_are_not() {
        let connections = [
            json!({ "name": "10.0.0.1:5 -> 10.0.0.2:5672", "user": "ann", "peer_host": "10.0.0.1",
                "peer_port": 5, "protocol": "AMQP 0-9-1", "client_properties": { "connection_name": "billing" } }),
            json!({ "name": "b", "user": "bob", "client_properties": {} }),
            json!({ "name": "not logged in", "user": "", "client_properties": {} }),
            json!({ "name": "c", "client_properties": { "connection_name": "Migration of q" } }),
        ];
        let channels =
            [json!({ "connection_details": { "connection_name": "b" }, "message_stats": { "publish": 3 } })];
        let consumers = [json!({ "queue": { "name": "q" },
            "channel_details": { "connection_name": "10.0.0.1:5 -> 10.0.0.2:5672" } })];
        let found = clients(&connections, &channels, &consumers);
        let summary: Vec<_> =
            found.iter().map(|one| (one.name.as_str(), one.consumes.contains("q"), one.publishes)).collect();
        assert_eq!(summary, [("billing", true, false), ("b", false, true)]);
        assert_eq!(found[0].to_string(), "billing at 10.0.0.1:5 (user ann)");
    }

    #[test]
    fn only_the_brokers_own_links_are_no_clients() {
        for (name, protocol, is_own) in [
            ("Shovel static", "Direct 0-9-1", true),
            ("Shovel defined", "AMQP 0-9-1", true),
            ("Shovel remote", "AMQP 0-9-1", false),
            ("Federation link (upstream: u, policy: p)", "Direct 0-9-1", true),
            ("Federation link (upstream: u, policy: p)", "AMQP 0-9-1", false),
            ("plugin", "Direct 0-9-1", false),
        ] {
            let client = Client { name: name.to_owned(), protocol: protocol.to_owned(), ..Client::default() };
            assert_eq!(client.is_own_link(&["defined".to_owned()].into()), is_own, "{name} {protocol}");
        }
    }

    #[test]
    fn the_http_api_defaults_to_the_same_host_and_login() {
        assert_eq!(split_login("http://a:b@old:1"), ("http://old:1".to_owned(), Some("a:b".to_owned())));
        assert_eq!(split_login("http://a:p%40ss@old").1.as_deref(), Some("a:p@ss"));
        let default = |uri: &str| default_http_url(&AmqpUri::parse(uri).unwrap());
        assert_eq!(default("amqp://u:p@old"), "http://old:15672");
        assert_eq!(default("amqps://old:5700/v"), "https://old:15671");
        assert_eq!(default("amqp://[::1]"), "http://[::1]:15672");
    }
}
