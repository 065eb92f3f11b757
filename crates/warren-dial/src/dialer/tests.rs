//! The name server and the hosts are mocks, so only one test opens a socket.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use futures_util::FutureExt as _;
use parking_lot::Mutex;

use super::*;

const NAME: &str = "broker.test";
const PORT: u16 = 1;

/// A dialer whose lookups block until the test responds to them.
struct World {
    dialer: Dialer,
    responses: mpsc::SyncSender<io::Result<Vec<SocketAddr>>>,
    lookups: Arc<AtomicUsize>,
    dialed: Mutex<Vec<SocketAddr>>,
}

fn address(host: u8) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, host], PORT))
}

impl World {
    fn new(profile: Profile) -> Self {
        let (responses, queue) = mpsc::sync_channel(8);
        let (queue, lookups) = (Mutex::new(queue), Arc::new(AtomicUsize::new(0)));
        let count = Arc::clone(&lookups);
        let lookup = move |_: &str, _| {
            count.fetch_add(1, Ordering::SeqCst);
            queue.lock().recv().unwrap_or_else(|_| Err(io::Error::other("the test has ended")))
        };
        // The lookups run on real threads, so they must not compete with a short timeout.
        let profile = Profile { lookup_timeout: Duration::MAX, ..profile };
        Self { dialer: Dialer::new(profile, Box::new(lookup)), responses, lookups, dialed: Mutex::default() }
    }

    fn respond(&self, hosts: &[u8]) {
        self.responses.send(Ok(hosts.iter().copied().map(address).collect())).unwrap();
    }

    /// Completes a lookup, so that the dialer remembers its result.
    async fn resolve(&self, response: Result<&[u8], &str>) {
        match response {
            Ok(hosts) => self.respond(hosts),
            Err(text) => self.responses.send(Err(io::Error::other(text))).unwrap(),
        }
        let outcome = self.dialer.resolver.resolve(&(NAME.to_owned(), PORT)).await;
        assert_eq!(outcome.is_ok(), response.is_ok());
    }

    /// Hosts in neither list are silent.
    async fn dial(&self, accepting: &[u8], refusing: &[u8]) -> Result<SocketAddr, ErrorKind> {
        self.dialed.lock().clear();
        let attempt = |to: SocketAddr| async move {
            self.dialed.lock().push(to);
            let is_among = |hosts: &[u8]| hosts.iter().any(|host| address(*host) == to);
            match (is_among(accepting), is_among(refusing)) {
                (true, _) => Ok(to),
                (false, true) => Err(ErrorKind::ConnectionRefused.into()),
                (false, false) => std::future::pending().await,
            }
        };
        let allows = |to| to != address(99);
        self.dialer.dial(NAME, PORT, &allows, attempt).await.map_err(|error| io::Error::from(error).kind())
    }

    fn dialed(&self) -> Vec<SocketAddr> {
        self.dialed.lock().clone()
    }
}

#[tokio::test]
async fn silent_addresses_do_not_hide_the_others_and_are_then_dialed_last() {
    for profile in [SERVERS, PEERS] {
        let world = World::new(profile);
        world.respond(&[1, 2, 3]);
        assert_eq!(world.dial(&[3], &[]).await, Ok(address(3)));
        assert_eq!(world.dialed(), [1, 2, 3].map(address));
        assert_eq!(world.dial(&[3], &[]).await, Ok(address(3)));
        assert_eq!(world.dialed(), [address(3)]);
    }
}

#[test]
fn address_families_alternate() {
    let [a, b, c, d] = ["[2001:db8::2]:1", "[2001:db8::1]:1", "192.0.2.2:1", "192.0.2.1:1"]
        .map(|text| text.parse::<SocketAddr>().unwrap());
    assert_eq!(crate::outcomes::Outcomes::default().order(&[a, b, a, c, d]), [a, c, b, d]);
}

#[tokio::test]
async fn callers_share_a_lookup_that_outlives_them() {
    let world = World::new(SERVERS);
    for _ in 0..1000 {
        assert_eq!(world.dial(&[1], &[]).now_or_never(), None);
    }
    let mut last = pin!(world.dial(&[1], &[]));
    assert_eq!((&mut last).now_or_never(), None);
    world.respond(&[1]);
    assert_eq!(last.await, Ok(address(1)));
    assert_eq!(world.lookups.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn the_last_addresses_outlast_an_outage_but_not_the_name() {
    let world = World::new(PEERS);
    world.resolve(Ok(&[1])).await;
    world.resolve(Err("Temporary failure in name resolution")).await;
    assert_eq!(world.dial(&[1], &[]).await, Ok(address(1)), "while the next lookup hangs");

    let world = World::new(PEERS);
    world.resolve(Ok(&[1])).await;
    world.resolve(Err("Name or service not known")).await;
    world.responses.send(Err(io::Error::other("Name or service not known"))).unwrap();
    assert_eq!(world.dial(&[1], &[]).await, Err(ErrorKind::Other));
    assert_eq!(world.dialed(), []);
}

#[tokio::test]
async fn a_server_that_has_moved_is_found_by_the_slow_lookup() {
    for refusing in [&[][..], &[1]] {
        let world = World::new(Profile { lookup_wait: Duration::ZERO, ..SERVERS });
        world.resolve(Ok(&[1])).await;
        let respond = async {
            while world.dialed().is_empty() {
                tokio::task::yield_now().await;
            }
            world.respond(&[2]);
        };
        assert_eq!(tokio::join!(world.dial(&[2], refusing), respond).0, Ok(address(2)));
        assert_eq!(world.dialed(), [1, 2].map(address));
    }
}

#[tokio::test]
async fn a_peer_that_stops_listening_is_reported_without_waiting_for_lookups_or_other_addresses() {
    let world = World::new(PEERS);
    world.respond(&[1, 2]);
    assert_eq!(world.dial(&[2], &[]).await, Ok(address(2)));
    assert_eq!(world.dial(&[], &[2]).await, Err(ErrorKind::ConnectionRefused));
    assert_eq!(world.dialed(), [address(2)]);
    assert_eq!(world.dial(&[], &[2]).await, Err(ErrorKind::ConnectionRefused));
    assert_eq!(world.dial(&[1], &[2]).await, Ok(address(1)), "it may return at another address");
}

#[tokio::test]
async fn a_refusal_at_an_unused_address_does_not_stand_for_a_silent_peer() {
    let world = World::new(PEERS);
    world.respond(&[1, 2]);
    assert_eq!(world.dial(&[], &[1]).await, Err(ErrorKind::TimedOut));
    assert_eq!(world.dial(&[], &[1, 2]).await, Err(ErrorKind::ConnectionRefused));
}

#[tokio::test]
async fn a_filtered_address_is_never_dialed() {
    let world = World::new(SERVERS);
    world.respond(&[99, 1]);
    assert_eq!(world.dial(&[99], &[1]).await, Err(ErrorKind::ConnectionRefused));
    assert_eq!(world.dialed(), [address(1)]);
    let attempt = |to| async move { Ok(to) };
    let literal = world.dialer.dial("[::1]", PORT, &|to| !to.ip().is_loopback(), attempt).await;
    assert!(matches!(literal, Err(DialError::NotAllowed)), "{literal:?}");
}

#[tokio::test]
async fn the_systems_resolver_finds_a_listener() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (dialer, port) = (Dialer::for_servers(), listener.local_addr().unwrap().port());
    let stream = dialer.connect_filtered("localhost", port, &|to| to.is_ipv4()).await.unwrap();
    assert!(stream.nodelay().unwrap());
    dialer.connect_address(&format!("127.0.0.1:{port}")).await.unwrap();
    assert_eq!(dialer.connect_address("localhost").await.unwrap_err().kind(), ErrorKind::InvalidInput);
}
