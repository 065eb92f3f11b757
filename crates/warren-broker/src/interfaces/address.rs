//! Socket addresses of listeners and clients, and whether a client counts as local.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use http::HeaderMap;
use tokio::net::TcpListener;

/// A placeholder for an unknown client address. It is not a loopback address.
pub const UNKNOWN_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The headers in which a reverse proxy reports the client's address.
const CLIENT_HEADERS: [&str; 3] = ["forwarded", "x-forwarded-for", "x-real-ip"];
/// Other headers that only a reverse proxy adds.
const PROXY_HEADERS: [&str; 3] = ["x-forwarded-proto", "x-forwarded-host", "via"];

/// Binds a TCP listener. `[::]` accepts both IPv6 and IPv4, and falls back to IPv4 on a system without IPv6.
///
/// # Errors
/// Returns the OS error if the address cannot be bound.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    match warren_rpc::bind(address) {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != io::ErrorKind::AddrInUse => {
            warren_rpc::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())))
        }
        bound => bound,
    }
}

/// Converts `[::ffff:10.0.0.1]`, which a dual-stack socket reports for an IPv4 client, to `10.0.0.1`.
#[must_use]
pub fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Whether the request has a header in which a reverse proxy reports the client's address. The address itself
/// is not trusted, because a proxy may pass on a header that the client wrote.
#[must_use]
pub fn has_forwarded_header(headers: &HeaderMap) -> bool {
    CLIENT_HEADERS.iter().any(|name| headers.contains_key(*name))
}

/// Whether the request has any header that a reverse proxy adds.
pub fn is_proxied(headers: &HeaderMap) -> bool {
    has_forwarded_header(headers) || PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
}

/// Returns the address to use in the loopback-only user check for a request that was forwarded by a reverse
/// proxy at `peer`. The result is never a loopback address.
#[must_use]
pub fn proxied_origin(peer: IpAddr) -> IpAddr {
    if peer.to_canonical().is_loopback() { UNKNOWN_CLIENT } else { peer }
}

/// Whether a PROXY header from another host claims that its client is local.
pub fn claims_loopback(peer: IpAddr, claimed: IpAddr) -> bool {
    claimed.to_canonical().is_loopback() && !peer.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_loopback_client_from_remote_proxy() {
        for (peer, claimed, refused) in [
            ("10.0.0.1", "127.0.0.1", true),
            ("10.0.0.1", "::1", true),
            ("10.0.0.1", "::ffff:127.0.0.1", true),
            ("10.0.0.1", "10.0.0.2", false),
            ("::ffff:127.0.0.1", "127.0.0.1", false),
        ] {
            assert_eq!(
                claims_loopback(peer.parse().unwrap(), claimed.parse().unwrap()),
                refused,
                "{claimed}"
            );
        }
    }
}
