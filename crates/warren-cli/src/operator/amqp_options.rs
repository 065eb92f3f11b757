//! Selects the AMQP listener or admin socket for `warren publish` and `warren consume`, so that they use the same node as other commands.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use clap::Args;
use warren_api::{CurrentUser, Listener, Overview};
use warren_config::uri::{AmqpUri, Endpoint, Secret};

use super::api::{Api, Failure};
use super::socket::Upgrade;
use super::{Connection, DEFAULT_NODE, DEFAULT_USER, Output};

const URI_HINT: &str =
    "pass the AMQP address and credentials with --uri amqp://NAME:PASSWORD@HOST:PORT, or amqps:// for TLS";

/// The options of commands that connect over AMQP.
#[derive(Debug, Args)]
pub struct AmqpOptions {
    /// The virtual host [default: the one in --uri, or /]
    #[arg(long, short = 'p', value_name = "NAME")]
    vhost: Option<String>,
    /// Connect to this AMQP URI [default: the node that the common options select]
    #[arg(long, value_name = "URI")]
    uri: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl AmqpOptions {
    /// Returns the address, credentials and virtual host to connect with. On a node's host, it returns a connection
    /// through the admin socket, which replaces the address.
    ///
    /// # Errors
    /// Returns an error if an option is malformed, or if the node does not report a usable listener.
    pub fn resolve(&self) -> Result<(AmqpUri, Option<UnixStream>), Failure> {
        let stream = if self.uri.is_none() { self.open_admin_socket()? } else { None };
        let text = match (&self.uri, &stream) {
            (Some(uri), _) => uri.clone(),
            (None, Some(_)) if self.connection.user.is_some() => "amqp://localhost".to_owned(),
            (None, Some(_)) => "amqp://localhost?auth_mechanism=external".to_owned(),
            (None, None) => self.discover()?,
        };
        let invalid =
            |reason: &str| Failure::Usage(format!("invalid --uri: {}", warren_api::without_terms(reason)));
        let mut uri = AmqpUri::parse(&text).map_err(|error| invalid(&error.to_string()))?;
        let Endpoint::Remote { tls, .. } = &mut uri.endpoint else { return Err(invalid("it has no host")) };
        if let (Some(tls), Some(ca)) = (tls, &self.connection.ca) {
            tls.cacertfile.get_or_insert_with(|| ca.display().to_string());
        }
        if uri.user.is_none() {
            let (user, password) =
                super::api::split_user(self.connection.user.as_deref().unwrap_or(DEFAULT_USER))?;
            (uri.user, uri.password) = (Some(user.to_owned()), Some(Secret::new(password)));
        }
        uri.vhost = self.vhost.clone().or_else(|| uri.vhost.take().filter(|vhost| !vhost.is_empty()));
        uri.connection_timeout_ms = self.connection.timeout.saturating_mul(1000);
        Ok((uri, stream))
    }

    /// The timeout for each request.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.connection.timeout)
    }

    /// Whether the output format is JSON.
    pub fn is_json(&self) -> bool {
        self.connection.output == Output::Json
    }

    fn open_admin_socket(&self) -> Result<Option<UnixStream>, Failure> {
        let Some(socket) = self.connection.local_socket() else { return Ok(None) };
        let vhost = self.connection.user.is_none().then(|| self.vhost.as_deref().unwrap_or("/"));
        match socket.open_amqp(vhost, self.timeout()) {
            Ok(Upgrade::Accepted(stream)) => Ok(Some(stream)),
            Ok(Upgrade::Refused(reason)) => {
                Err(Failure::Failed(format!("the node refuses clients: {reason}")))
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(Failure::Timeout {
                node: socket.path.display().to_string(),
                timeout_s: self.connection.timeout,
            }),
            // Discovery reports why the socket is unusable.
            Ok(Upgrade::Unsupported) | Err(_) => Ok(None),
        }
    }

    fn discover(&self) -> Result<String, Failure> {
        let address = if let Some(socket) = self.connection.local_socket() {
            let user: CurrentUser =
                Api::from_socket(socket, self.connection.timeout).get_as("/api/whoami")?;
            local_address(&user.listeners.unwrap_or_default()).ok_or("the node has no AMQP listener")
        } else {
            let overview: Overview = match self.connection.api()?.get_as("/api/overview") {
                Err(failure @ Failure::AccessDenied(_)) => return Err(failure.with_hint(URI_HINT)),
                result => result?,
            };
            let node = self.connection.node.as_deref().unwrap_or(DEFAULT_NODE);
            let listeners = overview.listeners.ok_or("finding the AMQP port requires the monitoring tag");
            listeners.and_then(|listeners| remote_address(node, &listeners))
        };
        address.map_err(|reason| Failure::Failed(reason.to_owned()).with_hint(URI_HINT))
    }
}

fn find<'a>(listeners: &'a [Listener], protocol: &str) -> Option<&'a Listener> {
    listeners.iter().find(|listener| listener.protocol == protocol)
}

fn local_address(listeners: &[Listener]) -> Option<String> {
    let Some(plain) = find(listeners, "amqp") else {
        return find(listeners, "amqp/ssl").map(|secure| format!("amqps://localhost:{}", secure.port));
    };
    let ip = plain.ip_address.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified());
    Some(format!("amqp://{}", SocketAddr::new(ip.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)), plain.port)))
}

fn remote_address(node: &str, listeners: &[Listener]) -> Result<String, &'static str> {
    let url = if node.contains("://") { node.to_owned() } else { format!("http://{node}") };
    let url: ureq::http::Uri = url.parse().map_err(|_| "--node is not a valid URL")?;
    let (host, is_secure) = (url.host().unwrap_or_default(), url.scheme_str() == Some("https"));
    let port = url.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
    // Behind a proxy or a port mapping, the node's AMQP port on that host may belong to another broker.
    if !listeners.iter().any(|listener| listener.port == port) {
        return Err("the node is behind a proxy or a port mapping, so its AMQP address is unknown");
    }
    // A password that was given for HTTPS must not be sent in plain text.
    match (find(listeners, "amqp").filter(|_| !is_secure), find(listeners, "amqp/ssl")) {
        (Some(plain), _) => Ok(format!("amqp://{host}:{}", plain.port)),
        (None, Some(secure)) => Ok(format!("amqps://{host}:{}", secure.port)),
        (None, None) if is_secure => Err("the node has no AMQP listener with TLS"),
        (None, None) => Err("the node has no AMQP listener"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovery_never_drops_tls_or_guesses_a_mapped_port() {
        let listeners = [("http", 1), ("https", 2), ("amqp", 3), ("amqp/ssl", 4)]
            .map(|(protocol, port)| Listener { protocol: protocol.to_owned(), port, ..Listener::default() });
        assert_eq!(remote_address("[::1]:1", &listeners).unwrap(), "amqp://[::1]:3");
        assert_eq!(remote_address("https://a:2/prefix", &listeners).unwrap(), "amqps://a:4");
        assert!(remote_address("https://a:2", &listeners[..3]).is_err());
        assert!(remote_address("http://a:9", &listeners).is_err());
    }
}
