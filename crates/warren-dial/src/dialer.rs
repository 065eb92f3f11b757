//! Decides which addresses of a name are dialed, and when its last addresses replace a lookup.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::race::{Outcome, race};
use crate::resolver::{Lookup, LookupError, Resolver, Target};

/// Opens TCP connections, with Nagle's algorithm disabled.
///
/// Each dialer has its own limit of lookups. A component keeps one in a `static`, so that the names in users' links
/// cannot delay the lookups for peers or logins.
pub struct Dialer {
    resolver: Arc<Resolver>,
    profile: Profile,
}

#[derive(Clone, Copy)]
struct Profile {
    /// How long a lookup may take before the name's last addresses are dialed.
    lookup_wait: Duration,
    /// The maximum age of those addresses.
    max_age: Duration,
    /// Timeout for a lookup of a name without such addresses.
    lookup_timeout: Duration,
    /// Timeout for the TCP handshake with one address.
    attempt_timeout: Duration,
    /// Whether a failure is reported as soon as it is likely, because the caller retries.
    fails_fast: bool,
}

const SERVERS: Profile = Profile {
    lookup_wait: Duration::from_millis(500),
    // A server without TLS does not prove its identity, and its address may be reassigned.
    max_age: Duration::from_secs(3600),
    lookup_timeout: Duration::MAX,
    attempt_timeout: Duration::MAX,
    fails_fast: false,
};

const PEERS: Profile = Profile {
    lookup_wait: Duration::from_millis(100),
    // A connection lasts for months, and the handshake shows which node has the address now.
    max_age: Duration::MAX,
    lookup_timeout: Duration::from_secs(3),
    attempt_timeout: Duration::from_secs(1),
    fails_fast: true,
};

/// The reason why a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The name has no known address.
    #[error("failed to resolve {host}: {reason}")]
    Resolve {
        /// The name.
        host: String,
        /// The resolver's error.
        reason: String,
    },
    /// The caller's filter refused every address, so none was dialed.
    #[error("none of the host's addresses is allowed")]
    NotAllowed,
    /// No address accepted the connection.
    #[error(transparent)]
    Connect(io::Error),
}

impl From<DialError> for io::Error {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Connect(error) => error,
            DialError::Resolve { .. } | DialError::NotAllowed => Self::other(error),
        }
    }
}

impl Dialer {
    /// Creates a dialer for other brokers, clusters and authentication servers. It tries everything, and has no timeout
    /// of its own.
    #[must_use]
    pub fn for_servers() -> Self {
        Self::new(SERVERS, Box::new(system_lookup))
    }

    /// Creates a dialer for the nodes of this cluster. It has short timeouts, and reports at once that a peer has
    /// stopped listening, which starts a failover. The caller must retry.
    #[must_use]
    pub fn for_peers() -> Self {
        Self::new(PEERS, Box::new(system_lookup))
    }

    fn new(profile: Profile, lookup: Box<Lookup>) -> Self {
        Self { resolver: Resolver::new(lookup), profile }
    }

    /// Connects to a host name or an IP address. An IPv6 address may have brackets. Cancel safe.
    ///
    /// # Errors
    /// Fails if the name cannot be resolved, or if no address accepts the connection.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        Ok(self.connect_filtered(host, port, &|_| true).await?)
    }

    /// Like [`Self::connect`], for `HOST:PORT`.
    ///
    /// # Errors
    /// Also fails if the address has no port.
    pub async fn connect_address(&self, address: &str) -> io::Result<TcpStream> {
        let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let invalid = || io::Error::new(io::ErrorKind::InvalidInput, format!("{address:?} is not HOST:PORT"));
        let (host, port) = parts.ok_or_else(invalid)?;
        self.connect(host, port).await
    }

    /// Like [`Self::connect`], but dials only the addresses that `allows` accepts. It sees each address just as it is
    /// dialed, so a name cannot resolve differently for the check.
    ///
    /// # Errors
    /// Returns [`DialError`] with the cause.
    pub fn connect_filtered<'a>(
        &'a self,
        host: &'a str,
        port: u16,
        allows: &'a (dyn Fn(SocketAddr) -> bool + Sync),
    ) -> BoxFuture<'a, Result<TcpStream, DialError>> {
        let attempt = |address: SocketAddr| async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(stream)
        };
        Box::pin(self.dial(host, port, allows, attempt))
    }

    async fn dial<T, F: Future<Output = io::Result<T>>>(
        &self,
        host: &str,
        port: u16,
        allows: &(dyn Fn(SocketAddr) -> bool + Sync),
        attempt: impl Fn(SocketAddr) -> F,
    ) -> Result<T, DialError> {
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let target = (host.to_owned(), port);
        let dial_all = |addresses| self.dial_all(&target, addresses, allows, &attempt);
        if let Ok(ip) = host.parse::<IpAddr>() {
            return dial_all(vec![SocketAddr::new(ip, port)]).await;
        }
        let unresolved = |reason: String| DialError::Resolve { host: host.to_owned(), reason };
        let mut lookup = pin!(self.resolver.resolve(&target));
        let Some(last) = self.resolver.last_addresses(&target, self.profile.max_age) else {
            return match timeout(self.profile.lookup_timeout, lookup).await {
                Ok(Ok(addresses)) => dial_all(addresses).await,
                Ok(Err(LookupError::Unavailable(reason) | LookupError::NotFound(reason))) => {
                    Err(unresolved(reason))
                }
                Err(_) => Err(unresolved("the name servers have not responded yet".to_owned())),
            };
        };
        match timeout(self.profile.lookup_wait, &mut lookup).await {
            Ok(Ok(addresses)) => return dial_all(addresses).await,
            Ok(Err(LookupError::NotFound(reason))) => return Err(unresolved(reason)),
            Ok(Err(LookupError::Unavailable(_))) => return dial_all(last).await,
            Err(_slow) => {}
        }
        let has_moved = |addresses: &[SocketAddr]| addresses.iter().any(|address| !last.contains(address));
        match select(pin!(dial_all(last.clone())), lookup).await {
            Either::Left((Err(error), lookup)) if !self.profile.fails_fast => match lookup.await {
                Ok(addresses) if has_moved(&addresses) => dial_all(addresses).await,
                Ok(_) | Err(_) => Err(error),
            },
            Either::Left((result, _)) => result,
            Either::Right((Ok(addresses), _)) if has_moved(&addresses) => dial_all(addresses).await,
            Either::Right((Err(LookupError::NotFound(reason)), _)) => Err(unresolved(reason)),
            Either::Right((Ok(_) | Err(LookupError::Unavailable(_)), dialing)) => dialing.await,
        }
    }

    async fn dial_all<T, F: Future<Output = io::Result<T>>>(
        &self,
        target: &Target,
        mut addresses: Vec<SocketAddr>,
        allows: &(dyn Fn(SocketAddr) -> bool + Sync),
        attempt: impl Fn(SocketAddr) -> F,
    ) -> Result<T, DialError> {
        addresses.retain(|address| allows(*address));
        let (addresses, running_at) = self
            .resolver
            .with_outcomes(target, |outcomes| (outcomes.order(&addresses), outcomes.running_at()));
        let limited = |address| {
            let connecting = timeout(self.profile.attempt_timeout, attempt(address));
            let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "connection timed out"));
            async move { connecting.await.unwrap_or_else(timed_out) }
        };
        let outcome = race(&addresses, running_at.filter(|_| self.profile.fails_fast), limited).await;
        self.resolver.with_outcomes(target, |outcomes| match outcome {
            Outcome::Connected { stream, address, silent } => {
                outcomes.on_connected(address, silent);
                Ok(stream)
            }
            Outcome::Failed(failures) => {
                Err(outcomes.on_failed(failures).map_or(DialError::NotAllowed, DialError::Connect))
            }
        })
    }
}

fn system_lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let addresses: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    if addresses.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(addresses) }
}

#[cfg(test)]
mod tests;
