//! Tests the link between two clusters: who may use it, what a caller learns from each failure, and when the client
//! reconnects.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::metadata::MetadataValue;
use tonic::transport::Endpoint;
use tonic::{Code, Request};
use warren_rpc::network::{Network, Wire};
use warren_rpc::remote::{Identity, Keys, RemoteClient, RemoteError, RemoteService};
use warren_rpc::tls::{Encryption, Security};
use warren_rpc::{CallError, ClusterId, Hello, Peers, Services, serve, serve_incoming};
use warren_types::{GroupId, NodeId};

use crate::security::{Echo, TestCa, assert_round_trip, connect, wiretap, with_secret};

const TIMEOUT: Duration = Duration::from_secs(60);
const SECRET: &str = "the secret of the primary cluster";
const PRIMARY: NodeId = NodeId(1);
const MEMBER_HELLO: &str = "/warren.member.v1.Member/Hello";
const REMOTE_CALL: &str = "/warren.remote.v1.Remote/Call";

/// Echoes requests. It refuses "refuse" and never responds to "hang".
#[derive(Default)]
struct Paired {
    keys: Mutex<Option<Keys>>,
    handled: AtomicUsize,
}

#[async_trait]
impl RemoteService for Paired {
    fn keys(&self) -> Option<Keys> {
        self.keys.lock().clone()
    }

    async fn handle(&self, request: Bytes) -> Result<Bytes, CallError> {
        self.handled.fetch_add(1, Ordering::Relaxed);
        match &request[..] {
            b"refuse" => Err(CallError::Refused("the epoch is too low".to_owned())),
            b"hang" => std::future::pending().await,
            _ => Ok(request),
        }
    }
}

/// Returns the keys of the server and of the client.
fn pairing() -> (Keys, Keys) {
    let (one, two) = (Identity::generate().unwrap(), Identity::generate().unwrap());
    let keys = |own: &Identity, other: &Identity| Keys {
        identity: own.clone(),
        peer_certificate: other.certificate.clone(),
    };
    (keys(&one, &two), keys(&two, &one))
}

fn peers(node: NodeId, security: Security) -> Peers {
    let hello = Hello {
        node,
        incarnation: 7,
        cluster: Some(ClusterId(5)),
        address: String::new(),
        name: format!("n{node}"),
        fresh: false,
        sees: Vec::new(),
        zone: None,
    };
    Peers::secured(hello, security)
}

fn client() -> RemoteClient {
    RemoteClient::new(&peers(NodeId(9), Security::plain()))
}

fn services() -> Services {
    Services { member: Arc::new(Echo), session: None }
}

fn register(peers: &Peers, keys: &Keys) -> Arc<Paired> {
    let service = Arc::new(Paired { keys: Mutex::new(Some(keys.clone())), ..Paired::default() });
    peers.serve_remote(service.clone());
    service
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

struct Node {
    peers: Peers,
    address: SocketAddr,
    service: Arc<Paired>,
    server: JoinHandle<()>,
}

async fn node(security: Security, keys: &Keys) -> Node {
    let (listener, address) = listen().await;
    let peers = peers(PRIMARY, security);
    let service = register(&peers, keys);
    let serving = serve(listener, peers.clone(), services(), 2048, std::future::pending());
    Node { peers, address, service, server: tokio::spawn(async move { serving.await.unwrap() }) }
}

async fn call(
    client: &RemoteClient,
    address: impl ToString,
    keys: &Keys,
    request: &'static str,
) -> Result<Bytes, RemoteError> {
    client.call(&address.to_string(), keys, request.into(), TIMEOUT).await
}

/// A proxy that counts its connections.
struct Proxy {
    address: SocketAddr,
    connections: Arc<AtomicUsize>,
    /// While this is true, the proxy keeps its sockets open and forwards nothing.
    is_frozen: tokio::sync::watch::Sender<bool>,
}

async fn proxy(to: SocketAddr) -> Proxy {
    let (listener, address) = listen().await;
    let (is_frozen, frozen) = tokio::sync::watch::channel(false);
    let connections = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            count.fetch_add(1, Ordering::Relaxed);
            let mut frozen = frozen.clone();
            tokio::spawn(async move {
                let mut server = TcpStream::connect(to).await.unwrap();
                tokio::select! {
                    biased;
                    _ = frozen.wait_for(|is_frozen| *is_frozen) => {}
                    _ = tokio::io::copy_bidirectional(&mut client, &mut server) => return,
                }
                std::future::pending::<()>().await;
            });
        }
    });
    Proxy { address, connections, is_frozen }
}

#[test]
fn identities_differ_but_have_a_fixed_length_and_hide_their_key() {
    let first = Identity::generate().unwrap();
    for _ in 0..300 {
        let other = Identity::generate().unwrap();
        assert_ne!(other.key, first.key);
        assert_eq!((other.certificate.len(), other.key.len()), (first.certificate.len(), first.key.len()));
    }
    let other_key = Identity { key: Bytes::from_static(b"another key"), ..first.clone() };
    assert_eq!(format!("{first:?}"), format!("{other_key:?}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_is_encrypted_and_members_still_connect_in_every_security_mode() {
    let folder = tempfile::tempdir().unwrap();
    let ca = TestCa::new(folder.path(), "nodes", None);
    for security in [
        Security::plain(),
        with_secret(SECRET, Encryption::Always),
        with_secret(SECRET, Encryption::AuthenticateOnly),
        Security::load(ca.credentials("node.example", &ca.file), Encryption::Always).unwrap(),
    ] {
        let (theirs, ours) = pairing();
        let node = node(security.clone(), &theirs).await;
        let (tap, recorded) = wiretap(node.address).await;
        let needle = "a needle in the hay";
        assert_eq!(call(&client(), tap, &ours, needle).await.unwrap(), needle, "{security:?}");
        assert!(!recorded.lock().is_empty());
        assert!(!recorded.lock().windows(needle.len()).any(|window| window == needle.as_bytes()));

        // A member's credentials do not replace the pinned certificate.
        let member = peers(NodeId(2), security);
        let stranger = Keys { identity: Identity::generate().unwrap(), ..ours };
        let refused = call(&RemoteClient::new(&member), node.address, &stranger, "x").await;
        assert_eq!(refused, Err(RemoteError::NotPaired { address: node.address.to_string() }));
        assert_eq!(node.service.handled.load(Ordering::Relaxed), 1);
        connect(&member, PRIMARY, node.address).await;
        assert_round_trip(&member, PRIMARY).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_may_exceed_the_flow_control_window() {
    let (theirs, ours) = pairing();
    let node = node(Security::plain(), &theirs).await;
    let large = Bytes::from(b"0123456789".repeat(4 * 1024 * 1024));
    let response = client().call(&node.address.to_string(), &ours, large.clone(), TIMEOUT).await;
    assert!(response.unwrap() == large);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_pairing_applies_to_open_and_new_connections() {
    let (theirs, ours) = pairing();
    let node = node(Security::plain(), &theirs).await;
    let proxy = proxy(node.address).await;
    let (address, other) = (proxy.address.to_string(), Identity::generate().unwrap());
    let not_paired = RemoteError::NotPaired { address: address.clone() };
    for (keys, expected) in [
        (None, not_paired.clone()),
        (Some(Keys { peer_certificate: other.certificate.clone(), ..theirs.clone() }), not_paired),
        (Some(Keys { identity: other, ..theirs.clone() }), RemoteError::OtherCertificate { address }),
    ] {
        let client = client();
        *node.service.keys.lock() = Some(theirs.clone());
        call(&client, proxy.address, &ours, "x").await.unwrap();
        *node.service.keys.lock() = keys;
        let connections = proxy.connections.load(Ordering::Relaxed);
        for new_connections in [0, 1] {
            assert_eq!(call(&client, proxy.address, &ours, "x").await, Err(expected.clone()));
            assert_eq!(proxy.connections.load(Ordering::Relaxed), connections + new_connections);
        }
    }
    assert_eq!(node.service.handled.load(Ordering::Relaxed), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connection_is_replaced_only_after_a_timeout_or_a_change_of_address_or_keys() {
    let (theirs, ours) = pairing();
    let node = node(Security::plain(), &theirs).await;
    let (first, second, client) = (proxy(node.address).await, proxy(node.address).await, client());
    let connections = || [&first, &second].map(|proxy| proxy.connections.load(Ordering::Relaxed));
    call(&client, first.address, &ours, "x").await.unwrap();
    let refused = call(&client, first.address, &ours, "refuse").await;
    assert_eq!(refused, Err(RemoteError::Refused("the epoch is too low".to_owned())));
    call(&client, first.address, &ours, "x").await.unwrap();
    assert_eq!(connections(), [1, 0]);

    let (address, timeout) = (first.address.to_string(), Duration::from_millis(50));
    let late = client.call(&address, &ours, "hang".into(), timeout).await;
    assert_eq!(late, Err(RemoteError::TimedOut { address, timeout }));
    call(&client, first.address, &ours, "x").await.unwrap();
    assert_eq!(connections(), [2, 0]);

    call(&client, second.address, &ours, "x").await.unwrap();
    assert_eq!(connections(), [2, 1]);

    let (theirs, ours) = pairing();
    *node.service.keys.lock() = Some(theirs);
    call(&client, second.address, &ours, "x").await.unwrap();
    assert_eq!(connections(), [2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_peer_fails_the_call_before_its_timeout() {
    let (theirs, ours) = pairing();
    let node = node(Security::plain(), &theirs).await;
    let (proxy, connected, new) = (proxy(node.address).await, client(), client());
    call(&connected, proxy.address, &ours, "x").await.unwrap();
    proxy.is_frozen.send_replace(true);
    let (open, opening) =
        tokio::join!(call(&connected, proxy.address, &ours, "x"), call(&new, proxy.address, &ours, "x"));
    assert!(
        matches!(&open, Err(RemoteError::Broken { reason, .. }) if reason.contains("timed out")),
        "{open:?}"
    );
    let reason = "connection timed out".to_owned();
    assert_eq!(opening, Err(RemoteError::Unreachable { address: proxy.address.to_string(), reason }));
    proxy.is_frozen.send_replace(false);
    call(&connected, proxy.address, &ours, "x").await.unwrap();
}

/// Starts a server that reads the ClientHello, writes `response` and closes the connection.
async fn server_that_responds(response: &'static [u8]) -> SocketAddr {
    let (listener, address) = listen().await;
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
        stream.write_all(response).await.unwrap();
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_their_cause() {
    let (_, ours) = pairing();
    // The socket reserves the port, but does not listen.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let no_application_protocol = b"\x15\x03\x03\x00\x02\x02\x78";
    for (address, expected) in [
        (closed.local_addr().unwrap().to_string(), "refused"),
        ("no port".to_owned(), "no port is unreachable"),
        // Older releases respond like this, with and without a cluster secret.
        (server_that_responds(no_application_protocol).await.to_string(), "older release"),
        (server_that_responds(b"").await.to_string(), "older release"),
        (server_that_responds(b"AMQP\0\0\x09\x01").await.to_string(), "may not be its cluster port"),
    ] {
        let error = call(&client(), &address, &ours, "x").await.unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains(&address), "{error}");
    }
    let broken = Keys { identity: Identity { key: "not a key".into(), ..ours.identity.clone() }, ..ours };
    let error = call(&client(), server_that_responds(b"").await, &broken, "x").await;
    assert!(matches!(error, Err(RemoteError::InvalidKeys(_))), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_is_released_when_the_port_closes() {
    let (theirs, ours) = pairing();
    let Node { peers, address, service, server } = node(Security::plain(), &theirs).await;
    let client = client();
    call(&client, address, &ours, "x").await.unwrap();
    server.abort();
    assert!(server.await.unwrap_err().is_cancelled());
    assert_eq!(Arc::strong_count(&service), 1);
    peers.serve_remote(service.clone());
    assert_eq!(Arc::strong_count(&service), 1);
    call(&client, address, &ours, "x").await.unwrap_err();
}

/// Accepts any server, because these tests are about the server's checks.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

/// Performs a TLS handshake with `identity`, whose key need not match its certificate.
async fn handshake(address: SocketAddr, protocol: &str, identity: &Identity) -> io::Result<Box<dyn Wire>> {
    let key = PrivatePkcs8KeyDer::from(identity.key.to_vec()).into();
    let key = default_provider().key_provider.load_private_key(key).unwrap();
    let own = CertifiedKey::new(vec![identity.certificate.to_vec().into()], key);
    let mut config = rustls::ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.alpn_protocols = vec![protocol.into()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let mut tls = connector.connect(address.ip().into(), TcpStream::connect(address).await?).await?;
    tls.read_u8().await?;
    Ok(Box::new(tls))
}

/// Sends an empty message to a gRPC method, with the simulator's headers, and returns the status code.
async fn status_of(wire: Box<dyn Wire>, path: &'static str, keys: &Keys) -> Code {
    let mut wire = Some(wire);
    let connector = tower::service_fn(move |_| {
        std::future::ready(wire.take().map(TokioIo::new).ok_or_else(|| io::Error::other("reconnected")))
    });
    let channel = Endpoint::from_static("http://test").connect_with_connector(connector).await.unwrap();
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.unwrap();
    let mut request = Request::new(());
    for (name, certificate) in [
        ("warren-client-certificate-bin", &keys.identity.certificate),
        ("warren-server-certificate-bin", &keys.peer_certificate),
    ] {
        request.metadata_mut().insert_bin(name, MetadataValue::from_bytes(certificate));
    }
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    grpc.unary(request, path.parse().unwrap(), codec).await.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_connection_reaches_only_its_own_service() {
    let (theirs, ours) = pairing();
    let node = node(Security::plain(), &theirs).await;
    let remote = async || handshake(node.address, "warren-remote/1", &ours.identity).await.unwrap();
    let member = async || Box::new(TcpStream::connect(node.address).await.unwrap());
    assert_eq!(status_of(remote().await, REMOTE_CALL, &ours).await, Code::Ok);
    assert_eq!(status_of(remote().await, MEMBER_HELLO, &ours).await, Code::Unimplemented);
    // The members' service rejects the empty greeting's protocol version.
    assert_eq!(status_of(member().await, MEMBER_HELLO, &ours).await, Code::FailedPrecondition);
    assert_eq!(status_of(member().await, REMOTE_CALL, &ours).await, Code::Unimplemented);
    assert_eq!(node.service.handled.load(Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pinned_certificate_needs_its_key_and_is_not_a_members_certificate() {
    let (theirs, ours) = pairing();
    let node = node(with_secret(SECRET, Encryption::Always), &theirs).await;
    assert!(handshake(node.address, "warren-remote/1", &ours.identity).await.is_ok());
    assert!(handshake(node.address, "warren/1", &ours.identity).await.is_err());
    let wrong_key = Identity { key: Identity::generate().unwrap().key, ..ours.identity };
    assert!(handshake(node.address, "warren-remote/1", &wrong_key).await.is_err());
}

/// An in-memory network with one server.
struct Memory(mpsc::Sender<Box<dyn Wire>>);

impl Network for Memory {
    fn connect(&self, _: &str) -> BoxFuture<'static, io::Result<Box<dyn Wire>>> {
        let ((near, far), server) = (tokio::io::duplex(65536), self.0.clone());
        Box::pin(async move {
            server.send(Box::new(far)).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
            Ok(Box::new(near) as Box<dyn Wire>)
        })
    }
}

#[tokio::test]
async fn a_simulated_network_checks_the_pins_without_tls() {
    let (theirs, ours) = pairing();
    let (sender, incoming) = mpsc::channel(1);
    let security = Security::over(Arc::new(Memory(sender)));
    let server = peers(PRIMARY, security.clone());
    tokio::spawn(serve_incoming(incoming, server.clone(), services(), std::future::pending()));
    let (client, address) = (RemoteClient::new(&peers(NodeId(9), security)), "east:1".to_owned());
    let not_paired = Err(RemoteError::NotPaired { address: address.clone() });
    assert_eq!(call(&client, &address, &ours, "x").await, not_paired);
    register(&server, &theirs);
    assert_eq!(call(&client, &address, &ours, "x").await.unwrap(), "x");
    let other = Identity::generate().unwrap();
    let stranger = Keys { identity: other.clone(), ..ours.clone() };
    assert_eq!(call(&client, &address, &stranger, "x").await, not_paired);
    let stale = Keys { peer_certificate: other.certificate, ..ours };
    assert_eq!(call(&client, &address, &stale, "x").await, Err(RemoteError::OtherCertificate { address }));
}

type Recording = Arc<Mutex<Vec<u8>>>;

/// A network that records the bytes that the client writes on each connection.
#[derive(Clone, Default)]
struct Tapped(Arc<Mutex<Vec<Recording>>>);

impl Network for Tapped {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Wire>>> {
        let (tapped, address) = (self.clone(), address.parse().unwrap());
        Box::pin(async move {
            let (tap, recorded) = wiretap(address).await;
            tapped.0.lock().push(recorded);
            Ok(Box::new(TcpStream::connect(tap).await?) as Box<dyn Wire>)
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_bulk_does_not_use_the_urgent_connection() {
    let node = node(Security::plain(), &pairing().0).await;
    let tapped = Tapped::default();
    let member = peers(NodeId(2), Security::over(Arc::new(tapped.clone())));
    connect(&member, PRIMARY, node.address).await;
    member.call(PRIMARY, GroupId(3), 7, "small and urgent".into(), TIMEOUT).await.unwrap();
    let response = member.call_bulk(PRIMARY, GroupId(3), 7, "small but bulky".into(), TIMEOUT).await;
    assert_eq!(response.unwrap(), "small but bulky");
    let connection_with = |text: &str| {
        let has_text = |bytes: &[u8]| bytes.windows(text.len()).any(|window| window == text.as_bytes());
        tapped.0.lock().iter().position(|recorded| has_text(&recorded.lock())).unwrap()
    };
    assert_eq!(connection_with("small but bulky"), connection_with("small and urgent") + 1);
}
