//! Finds the address at which the selected node serves a messaging protocol.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use warren_api::{CurrentUser, Listener, Overview};
use warren_types::uri::escape;

use super::{Location, Options, Selection};
use crate::operator::api::{Api, Failure, split_user};

/// The timeout for the request for a node's listeners, in seconds.
const TIMEOUT_S: u64 = 10;
const URIS_HINT: &str = "pass the broker's address and credentials with --uris";

/// A protocol's names. Each pair has the plain one first, and then the one with TLS.
#[derive(Clone, Copy)]
pub(crate) struct Protocol {
    label: &'static str,
    listeners: [&'static str; 2],
    schemes: [&'static str; 2],
}

pub(crate) const AMQP: Protocol =
    Protocol { label: "AMQP", listeners: ["amqp", "amqp/ssl"], schemes: ["amqp", "amqps"] };
const STREAM: Protocol = Protocol {
    label: "stream",
    listeners: ["stream", "stream/ssl"],
    schemes: ["rabbitmq-stream", "rabbitmq-stream+tls"],
};

/// Returns the URI with `scheme` that `warren bench` uses, or `None` if nothing names a node.
///
/// # Errors
/// Returns an error if the named node is unreachable, or has no such listener.
pub fn bench_uri(scheme: &str) -> Result<Option<String>, Failure> {
    let selection = Selection::new(Options::default());
    let protocol = [AMQP, STREAM].into_iter().find(|protocol| protocol.schemes.contains(&scheme));
    let (Some(protocol), Some(Location::Url(_) | Location::Named(_))) = (protocol, selection.named()) else {
        return Ok(None);
    };
    let uri = discover(&selection, protocol, TIMEOUT_S).map_err(|failure| failure.with_hint(URIS_HINT))?;
    let address = uri.strip_prefix(&format!("{scheme}://")).ok_or_else(|| {
        Failure::Failed("the selected node needs TLS, which the benchmark lacks".to_owned())
            .with_hint(URIS_HINT)
    })?;
    let (user, password) = split_user(selection.login())?;
    Ok(Some(format!("{scheme}://{}:{}@{address}", escape(user), escape(password))))
}

/// Returns the URI of the selected node's listener, without credentials.
pub(crate) fn discover(selection: &Selection, protocol: Protocol, timeout_s: u64) -> Result<String, Failure> {
    let address = if let Some(socket) = selection.socket() {
        let user: CurrentUser = Api::from_socket(socket, timeout_s).get_as("/api/whoami")?;
        protocol.local_address(&user.listeners.unwrap_or_default())
    } else {
        let overview: Overview =
            selection.api_at(selection.url(), timeout_s)?.get_as("/api/overview?columns=listeners")?;
        match overview.listeners {
            Some(listeners) => protocol.remote_address(selection.url(), &listeners),
            None => Err(format!("finding the {} port requires the monitoring tag", protocol.label)),
        }
    };
    address.map_err(Failure::Failed)
}

impl Protocol {
    fn find(self, listeners: &[Listener]) -> [Option<&Listener>; 2] {
        self.listeners.map(|name| listeners.iter().find(|listener| listener.protocol == name))
    }

    fn local_address(self, listeners: &[Listener]) -> Result<String, String> {
        let [plain_scheme, secure_scheme] = self.schemes;
        match self.find(listeners) {
            [Some(plain), _] => {
                let ip = plain.ip_address.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified());
                let address = SocketAddr::new(ip.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)), plain.port);
                Ok(format!("{plain_scheme}://{address}"))
            }
            [None, Some(secure)] => Ok(format!("{secure_scheme}://localhost:{}", secure.port)),
            [None, None] => Err(format!("the node has no {} listener", self.label)),
        }
    }

    fn remote_address(self, node: &str, listeners: &[Listener]) -> Result<String, String> {
        let (label, [plain_scheme, secure_scheme]) = (self.label, self.schemes);
        let url = if node.contains("://") { node.to_owned() } else { format!("http://{node}") };
        let url: ureq::http::Uri = url.parse().map_err(|_| "--node is not a valid URL".to_owned())?;
        let (host, is_secure) = (url.host().unwrap_or_default(), url.scheme_str() == Some("https"));
        let port = url.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        // Behind a proxy or a port mapping, the node's port on that host may belong to another broker.
        if !listeners.iter().any(|listener| listener.port == port) {
            return Err(format!(
                "the node is behind a proxy or a port mapping, so its {label} address is unknown"
            ));
        }
        let [plain, secure] = self.find(listeners);
        // A password that was given for HTTPS must not be sent in plain text.
        match (plain.filter(|_| !is_secure), secure) {
            (Some(plain), _) => Ok(format!("{plain_scheme}://{host}:{}", plain.port)),
            (None, Some(secure)) => Ok(format!("{secure_scheme}://{host}:{}", secure.port)),
            (None, None) if is_secure => Err(format!("the node has no {label} listener with TLS")),
            (None, None) => Err(format!("the node has no {label} listener")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovery_never_drops_tls_or_guesses_a_mapped_port() {
        let listeners = [("http", 1), ("https", 2), ("amqp", 3), ("amqp/ssl", 4)]
            .map(|(protocol, port)| Listener { protocol: protocol.to_owned(), port, ..Listener::default() });
        assert_eq!(AMQP.remote_address("[::1]:1", &listeners).unwrap(), "amqp://[::1]:3");
        assert_eq!(AMQP.remote_address("https://a:2/prefix", &listeners).unwrap(), "amqps://a:4");
        assert!(AMQP.remote_address("https://a:2", &listeners[..3]).is_err());
        assert!(AMQP.remote_address("http://a:9", &listeners).is_err());
        assert!(STREAM.remote_address("http://a:1", &listeners).is_err());
    }
}
