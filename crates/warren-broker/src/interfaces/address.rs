//! Socket addresses of listeners and clients, and whether a client counts as local.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use http::header::{HOST, ORIGIN};
use http::{HeaderMap, HeaderValue, Uri};
use tokio::net::TcpListener;
use warren_auth::ClientAddress;
use warren_config::machine::{is_nearby, is_own_address, is_own_name};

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

/// Returns the source of an HTTP request that has arrived on a connection from `client`. The address in a proxy's header
/// is not used, because a proxy may pass on a header that its client wrote.
#[must_use]
pub fn request_origin(client: ClientAddress, headers: &HeaderMap) -> ClientAddress {
    let is_forwarded = CLIENT_HEADERS.iter().any(|name| headers.contains_key(*name));
    if is_forwarded || is_from_foreign_page(client, headers) { client.indirect() } else { client }
}

/// Like [`request_origin`], for a WebSocket. Any header of a reverse proxy makes it indirect.
#[must_use]
pub fn web_socket_origin(client: ClientAddress, headers: &HeaderMap) -> ClientAddress {
    let is_proxied = PROXY_HEADERS.iter().any(|name| headers.contains_key(*name));
    if is_proxied { client.indirect() } else { request_origin(client, headers) }
}

/// Whether a browser has sent the request for a page of another site. Such a page either names itself in `Origin`, or has
/// pointed its own name at this machine, and then names itself in `Host`.
fn is_from_foreign_page(client: ClientAddress, headers: &HeaderMap) -> bool {
    let target = headers.get(HOST).map(host_of);
    let is_known = |host: &str| host.parse::<IpAddr>().is_ok() || is_own_name(host);
    // Other machines reach a container under names that it cannot know.
    if client.is_local() && target.as_ref().is_some_and(|host| !host.as_deref().is_some_and(is_known)) {
        return true;
    }
    let is_own_page = |page: String| {
        target.as_ref().and_then(Option::as_ref) == Some(&page)
            || page.parse().map_or_else(|_| is_own_name(&page), is_own_address)
            // No public site has such a name or address. Other containers do.
            || !client.is_local() && page.parse().map_or_else(|_| !page.contains('.'), is_nearby)
    };
    // A sandboxed page of any site has the origin `null`, which has no scheme.
    let page = |origin: &HeaderValue| host_of(origin).filter(|_| origin.as_bytes().contains(&b'/'));
    headers.get_all(ORIGIN).iter().any(|origin| origin != "file://" && !page(origin).is_some_and(is_own_page))
}

/// Returns the host in a `Host` or `Origin` header, in lower case and without the brackets of an IPv6 address.
fn host_of(header: &HeaderValue) -> Option<String> {
    Some(Uri::try_from(header.as_bytes()).ok()?.host()?.trim_matches(['[', ']']).to_ascii_lowercase())
}

/// Returns the source of a connection whose PROXY header, sent by `peer`, names the client `claimed`. The client is never
/// closer to this machine than the peer is.
#[must_use]
pub fn balanced_origin(peer: IpAddr, claimed: IpAddr) -> ClientAddress {
    let client = ClientAddress::from(claimed);
    if is_nearby(peer) { client } else { client.indirect() }
}

/// Whether a PROXY header from another host claims that its client is local.
pub fn claims_loopback(peer: IpAddr, claimed: IpAddr) -> bool {
    claimed.to_canonical().is_loopback() && !peer.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_or_a_page_of_another_site_makes_a_request_indirect() {
        let own_name = format!("host: {}:15672", warren_config::host_name());
        for (peer, lines, is_indirect) in [
            ("127.0.0.1", "", false),
            ("127.0.0.1", own_name.as_str(), false),
            ("::1", "host: [::1]:15672\norigin: http://LOCALHOST:3000", false),
            ("127.0.0.1", "host: localhost\norigin: http://127.0.0.1:3000", false),
            ("127.0.0.1", "host: mq.localhost\norigin: file://", false),
            ("127.0.0.1", "host: news.example:15672", true),
            ("127.0.0.1", "host: localhost.news.example", true),
            ("127.0.0.1", "host: news.example\norigin: http://news.example", true),
            ("127.0.0.1", "host: localhost\norigin: https://news.example", true),
            ("127.0.0.1", "host: localhost\norigin: http://203.0.113.9", true),
            ("127.0.0.1", "host: localhost\norigin: null", true),
            ("127.0.0.1", "host: localhost\nx-forwarded-for: 127.0.0.1", true),
            ("172.17.0.1", "host: mq.example\norigin: http://mq.example", false),
            ("172.17.0.1", "host: rabbitmq\norigin: http://frontend:3000", false),
            ("172.17.0.1", "host: localhost\norigin: https://news.example", true),
            ("172.17.0.1", "host: localhost\norigin: null", true),
            ("172.17.0.1", "forwarded: for=10.0.0.1", true),
        ] {
            let pairs = lines.lines().filter_map(|line| line.split_once(": "));
            let headers: HeaderMap = pairs
                .map(|(name, value)| (name.parse::<http::HeaderName>().unwrap(), value.parse().unwrap()))
                .collect();
            let origin = request_origin(peer.parse::<IpAddr>().unwrap().into(), &headers);
            assert_eq!(origin.is_indirect, is_indirect, "{peer}: {lines}");
            assert!(!(origin.is_indirect && origin.ip.is_loopback()), "{peer}: {lines}");
        }
    }

    #[test]
    fn a_public_peer_cannot_claim_a_private_client() {
        let origin = |peer: [u8; 4]| balanced_origin(peer.into(), [10, 0, 0, 2].into());
        assert!(origin([203, 0, 113, 9]).is_indirect);
        assert!(!origin([10, 0, 0, 1]).is_indirect);
    }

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
