//! Tests which nodes may connect to the cluster port, and that other clients cannot disrupt it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use warren_rpc::tls::{Credentials, Encryption, Secrets, Security};
use warren_rpc::{
    CallError, ClusterId, Hello, HelloError, Inbound, MemberService, PeerState, Peers, Rope, RpcError,
    Services, serve,
};
use warren_types::{GroupId, NodeId};

const TIMEOUT: Duration = Duration::from_secs(20);
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const FIRST_SECRET: &str = "the first secret of this cluster";
const SECOND_SECRET: &str = "the second secret of this cluster";

/// Opens a stream of appends.
async fn open_appends(
    peers: &Peers,
    node: NodeId,
    group: u32,
) -> Result<(mpsc::Sender<Rope>, Inbound), RpcError> {
    let (sender, appends) = mpsc::channel(16);
    let answers = peers.append_stream(node, GroupId(group), ReceiverStream::new(appends)).await?;
    Ok((sender, answers))
}

pub(crate) struct Echo;

#[async_trait]
impl MemberService for Echo {
    async fn call(&self, _: NodeId, _: GroupId, _: u32, payload: Bytes) -> Result<Bytes, CallError> {
        Ok(payload)
    }

    async fn append_stream(&self, _: NodeId, _: GroupId, inbound: Inbound) -> BoxStream<'static, Bytes> {
        let next = |mut inbound: Inbound| async move { Some((inbound.recv().await?, inbound)) };
        stream::unfold(inbound, next).boxed()
    }
}

fn secret(secret: &str) -> Security {
    with_secret(secret, Encryption::Always)
}

pub(crate) fn with_secret(secret: &str, encryption: Encryption) -> Security {
    let secrets = Secrets::parse(secret.as_bytes()).unwrap();
    Security::load(Credentials::Secret(secrets), encryption).unwrap()
}

async fn node_in(node: NodeId, security: Security, cluster: Option<u64>) -> (Peers, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let hello = Hello {
        node,
        incarnation: 7,
        cluster: cluster.map(ClusterId),
        address: address.to_string(),
        name: format!("n{node}"),
        fresh: false,
        sees: Vec::new(),
        zone: None,
    };
    let peers = Peers::secured(hello, security);
    let services = Services { member: Arc::new(Echo), session: None };
    let serving = peers.clone();
    tokio::spawn(
        async move { serve(listener, serving, services, 2048, std::future::pending()).await.unwrap() },
    );
    (peers, address)
}

async fn node(node: NodeId, security: Security) -> (Peers, SocketAddr) {
    node_in(node, security, Some(5)).await
}

pub(crate) async fn connect(peers: &Peers, node: NodeId, address: SocketAddr) {
    peers.set(node, &address.to_string());
    let mut liveness = peers.liveness();
    let reached = liveness.wait_for(|table| table[&node].state == PeerState::Connected);
    drop(tokio::time::timeout(TIMEOUT, reached).await.expect("connected in time").unwrap());
}

/// Checks that a call and a large stream succeed.
pub(crate) async fn assert_round_trip(peers: &Peers, node: NodeId) {
    let answer = peers.call(node, GroupId(3), 7, Bytes::from_static(b"x"), TIMEOUT).await;
    assert_eq!(answer.unwrap(), "x");
    let (outbound, mut inbound) = open_appends(peers, node, 1).await.unwrap();
    let sending = tokio::spawn(async move {
        for number in 0..200_u32 {
            outbound.send(Bytes::from(number.to_le_bytes().repeat(20_000)).into()).await.unwrap();
        }
    });
    for number in 0..200_u32 {
        let frame = tokio::time::timeout(TIMEOUT, inbound.recv()).await.unwrap().unwrap();
        assert_eq!(frame, number.to_le_bytes().repeat(20_000));
    }
    sending.await.unwrap();
}

fn text(result: Result<Hello, HelloError>) -> String {
    result.unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_secret_works_with_any_encryption_mode() {
    for (theirs, ours) in [
        (Encryption::Always, Encryption::Always),
        (Encryption::AuthenticateOnly, Encryption::AuthenticateOnly),
        (Encryption::Always, Encryption::AuthenticateOnly),
        (Encryption::AuthenticateOnly, Encryption::Always),
    ] {
        let (a, _) = node(A, with_secret(FIRST_SECRET, ours)).await;
        let (_b, b_address) = node(B, with_secret(FIRST_SECRET, theirs)).await;
        connect(&a, B, b_address).await;
        assert_round_trip(&a, B).await;
    }
}

/// Relays everything between a client and `to`, and records it.
pub(crate) async fn wiretap(to: SocketAddr) -> (SocketAddr, Arc<parking_lot::Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let heard = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let ears = Arc::clone(&heard);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let ears = Arc::clone(&ears);
            tokio::spawn(async move {
                let (mut from, mut back) = client.into_split();
                let (mut answers, mut on) = TcpStream::connect(to).await.unwrap().into_split();
                tokio::spawn(async move { tokio::io::copy(&mut answers, &mut back).await });
                let mut buffer = vec![0; 65536];
                while let Ok(count @ 1..) = from.read(&mut buffer).await {
                    ears.lock().extend_from_slice(&buffer[..count]);
                    on.write_all(&buffer[..count]).await.unwrap();
                }
            });
        }
    });
    (address, heard)
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_is_encrypted_unless_both_sides_opt_out() {
    for (encryption, readable) in [(Encryption::Always, false), (Encryption::AuthenticateOnly, true)] {
        let (a, _) = node(A, with_secret(FIRST_SECRET, encryption)).await;
        let (_b, b_address) = node(B, with_secret(FIRST_SECRET, encryption)).await;
        let (tap, heard) = wiretap(b_address).await;
        connect(&a, B, tap).await;
        let said = b"a needle in the hay";
        a.call(B, GroupId(3), 7, Bytes::from_static(said), TIMEOUT).await.unwrap();
        let found = heard.lock().windows(said.len()).any(|window| window == said);
        assert_eq!(found, readable);
        assert!(!heard.lock().windows(FIRST_SECRET.len()).any(|window| window == FIRST_SECRET.as_bytes()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_or_missing_secret_is_rejected_with_the_reason() {
    let (a, a_address) = node(A, secret(FIRST_SECRET)).await;
    let (other, other_address) = node(B, secret(SECOND_SECRET)).await;
    let (plain, plain_address) = node(NodeId(3), Security::plain()).await;
    let greeted = text(a.hello(&other_address.to_string()).await);
    assert!(greeted.contains("different cluster secret"), "{greeted}");
    let greeted = text(other.hello(&a_address.to_string()).await);
    assert!(greeted.contains("different cluster secret"), "{greeted}");
    let greeted = text(a.hello(&plain_address.to_string()).await);
    assert!(greeted.contains("no cluster secret"), "{greeted}");
    let greeted = text(plain.hello(&a_address.to_string()).await);
    assert!(greeted.contains("cluster secret"), "{greeted}");
    // A rejected connection does not affect later ones.
    let (c, _) = node(NodeId(4), secret(FIRST_SECRET)).await;
    connect(&c, A, a_address).await;
    assert_round_trip(&c, A).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn different_clusters_are_rejected_despite_a_shared_secret() {
    let (a, _) = node_in(A, secret(FIRST_SECRET), Some(5)).await;
    let (_b, b_address) = node_in(B, secret(FIRST_SECRET), Some(6)).await;
    let error = a.hello(&b_address.to_string()).await.unwrap_err();
    // The other side refuses first.
    assert!(error.to_string().contains("belongs to cluster"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn non_member_can_call_but_cannot_open_streams() {
    let (stranger, _) = node_in(A, secret(FIRST_SECRET), None).await;
    let (_b, b_address) = node_in(B, secret(FIRST_SECRET), Some(5)).await;
    connect(&stranger, B, b_address).await;
    let asked = stranger.call(B, GroupId(0), 9, Bytes::from_static(b"join"), TIMEOUT).await;
    assert_eq!(asked.unwrap(), "join");
    let refused = open_appends(&stranger, B, 1).await.unwrap_err();
    assert!(refused.to_string().contains("is not a member of cluster"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_secret_rotation_needs_no_restart() {
    let folder = tempfile::tempdir().unwrap();
    let (a_file, b_file) = (folder.path().join("a"), folder.path().join("b"));
    let write = |path: &Path, text: &str| std::fs::write(path, text).unwrap();
    let load =
        |path: &Path| Security::load(Credentials::SecretFile(path.to_owned()), Encryption::Always).unwrap();
    write(&a_file, FIRST_SECRET);
    write(&b_file, FIRST_SECRET);
    let (a_security, b_security) = (load(&a_file), load(&b_file));
    let (a, a_address) = node(A, a_security.clone()).await;
    let (b, b_address) = node(B, b_security.clone()).await;
    let both_ways = async || {
        (a.hello(&b_address.to_string()).await.is_ok(), b.hello(&a_address.to_string()).await.is_ok())
    };
    assert_eq!(both_ways().await, (true, true));
    assert!(!a_security.reload().unwrap(), "nothing has changed");
    let (new_and_old, new) = (format!("{SECOND_SECRET}\n{FIRST_SECRET}\n"), format!("{SECOND_SECRET}\n"));
    for (path, security, text) in [
        (&a_file, &a_security, &new_and_old),
        (&b_file, &b_security, &new_and_old),
        (&a_file, &a_security, &new),
        (&b_file, &b_security, &new),
    ] {
        write(path, text);
        assert!(security.reload().unwrap());
        assert_eq!(both_ways().await, (true, true), "after {text:?} in {path:?}");
    }
    // An invalid file changes nothing.
    write(&a_file, "short");
    assert!(a_security.reload().is_err());
    assert_eq!(both_ways().await, (true, true));
    // A node with only the old secret is refused.
    write(&a_file, FIRST_SECRET);
    assert!(a_security.reload().unwrap());
    assert_eq!(both_ways().await, (false, false));
}

/// A CA with PEM files in a folder.
pub(crate) struct TestCa<'a> {
    folder: &'a Path,
    name: String,
    pub(crate) file: PathBuf,
    issuer: rcgen::Issuer<'static, rcgen::KeyPair>,
}

fn pem(kind: &str, der: &[u8]) -> String {
    use base64::Engine as _;
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines: Vec<&str> =
        text.as_bytes().chunks(64).map(|line| std::str::from_utf8(line).unwrap()).collect();
    format!("-----BEGIN {kind}-----\n{}\n-----END {kind}-----\n", lines.join("\n"))
}

impl<'a> TestCa<'a> {
    /// Creates a CA that is self-signed or signed by another.
    pub(crate) fn new(folder: &'a Path, name: &str, above: Option<&Self>) -> Self {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        let certificate = match above {
            None => params.self_signed(&key).unwrap(),
            Some(above) => params.signed_by(&key, &above.issuer).unwrap(),
        };
        let file = folder.join(format!("{name}.pem"));
        std::fs::write(&file, pem("CERTIFICATE", certificate.der())).unwrap();
        Self { folder, name: name.to_owned(), file, issuer: rcgen::Issuer::new(params, key) }
    }

    /// Issues a certificate for a host. Returns the paths of the chain, which includes this CA's certificate,
    /// and of the key.
    fn issue_certificate(&self, host: &str) -> (PathBuf, PathBuf) {
        let key = rcgen::KeyPair::generate().unwrap();
        let leaf = rcgen::CertificateParams::new(vec![host.to_owned()]).unwrap();
        let leaf = leaf.signed_by(&key, &self.issuer).unwrap();
        let file = |kind: &str, text: String| {
            let path = self.folder.join(format!("{}-{host}-{kind}.pem", self.name));
            std::fs::write(&path, text).unwrap();
            path
        };
        let chain = pem("CERTIFICATE", leaf.der()) + &std::fs::read_to_string(&self.file).unwrap();
        (file("certificate", chain), file("key", pem("PRIVATE KEY", &key.serialize_der())))
    }

    /// Returns the credentials of a node that has a certificate from this CA and trusts `authority`.
    pub(crate) fn credentials(&self, host: &str, authority: &Path) -> Credentials {
        let (certificate, key) = self.issue_certificate(host);
        Credentials::Certificate {
            certificate,
            key,
            authority: authority.to_owned(),
            clients: None,
            names: Vec::new(),
        }
    }
}

/// Adds the clients' CAs, and the names that distinguish nodes from clients, to `credentials`.
fn with_clients(credentials: Credentials, of_clients: &Path, nodes: &[&str]) -> Credentials {
    let Credentials::Certificate { certificate, key, authority, .. } = credentials else { panic!() };
    let names = nodes.iter().map(|name| (*name).to_owned()).collect();
    Credentials::Certificate { certificate, key, authority, clients: Some(of_clients.to_owned()), names }
}

fn load(credentials: Credentials) -> Security {
    Security::load(credentials, Encryption::Always).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_from_the_same_ca_authenticate_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let ours = TestCa::new(folder.path(), "ours", None);
    let theirs = TestCa::new(folder.path(), "theirs", None);
    let (a, _) = node(A, load(ours.credentials("node.example", &ours.file))).await;
    let (_b, b_address) = node(B, load(ours.credentials("node.example", &ours.file))).await;
    connect(&a, B, b_address).await;
    assert_round_trip(&a, B).await;
    let (_c, c_address) = node(NodeId(3), load(theirs.credentials("node.example", &theirs.file))).await;
    let greeted = text(a.hello(&c_address.to_string()).await);
    assert!(greeted.contains("different cluster secret or CA"), "{greeted}");
    let missing = Credentials::Certificate {
        certificate: folder.path().join("nothing.pem"),
        key: folder.path().join("nothing.pem"),
        authority: theirs.file.clone(),
        clients: None,
        names: Vec::new(),
    };
    let error = Security::load(missing, Encryption::Always).unwrap_err().to_string();
    assert!(error.contains("nothing.pem"), "{error}");
}

/// Returns whether a node accepts a client's certificate on an incoming connection, and on an outgoing one.
async fn is_accepted_as_node(client: Credentials, security: &Security) -> (bool, bool) {
    let (stranger, stranger_address) = node(NodeId(8), load(client)).await;
    let (member, member_address) = node(A, security.clone()).await;
    let comes_in = stranger.hello(&member_address.to_string()).await.is_ok();
    (comes_in, member.hello(&stranger_address.to_string()).await.is_ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_ca_requires_a_node_name_in_the_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let one = TestCa::new(folder.path(), "one", None);
    // The same CA certificate, copied to another file.
    let copy = folder.path().join("copy.pem");
    std::fs::copy(&one.file, &copy).unwrap();
    let own = || one.credentials("node.example", &one.file);
    let client = || one.credentials("client.example", &one.file);
    assert_eq!(is_accepted_as_node(client(), &load(own())).await, (true, true), "what is to be kept out");

    let refused = with_clients(own(), &copy, &[]).check().unwrap_err().to_string();
    assert!(refused.contains("cluster_tls_names") && refused.contains("copy.pem"), "{refused}");
    let nameless = with_clients(own(), &copy, &["other.example"]).check().unwrap_err().to_string();
    assert!(nameless.contains("(other.example)"), "{nameless}");

    let named = || load(with_clients(own(), &copy, &["other.example", "node.example"]));
    assert_eq!(is_accepted_as_node(client(), &named()).await, (false, false));
    let (a, _) = node(A, named()).await;
    let (_b, b_address) = node(B, named()).await;
    connect(&a, B, b_address).await;
    assert_round_trip(&a, B).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_client_certificates_from_bundled_or_intermediate_cas() {
    let folder = tempfile::tempdir().unwrap();
    let root = TestCa::new(folder.path(), "root", None);
    let nodes = TestCa::new(folder.path(), "nodes", Some(&root));
    let clients = TestCa::new(folder.path(), "clients", Some(&root));
    let bundle = folder.path().join("bundle.pem");
    let text = |path: &Path| std::fs::read_to_string(path).unwrap();
    std::fs::write(&bundle, text(&nodes.file) + &text(&clients.file)).unwrap();
    for (authority, of_clients) in [
        (&bundle, &clients.file),
        (&root.file, &clients.file),
        // Nodes and clients have separate CAs under one root, as recommended.
        (&nodes.file, &clients.file),
        (&nodes.file, &root.file),
    ] {
        let own = || load(with_clients(nodes.credentials("node.example", authority), of_clients, &[]));
        let client = clients.credentials("client.example", &root.file);
        assert!(!is_accepted_as_node(client, &own()).await.0, "{authority:?} {of_clients:?}");
        let (a, _) = node(A, own()).await;
        let (_b, b_address) = node(B, own()).await;
        connect(&a, B, b_address).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_rejects_a_ca_shared_with_clients() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = TestCa::new(folder.path(), "nodes", None);
    let clients = TestCa::new(folder.path(), "clients", None);
    let own = || with_clients(nodes.credentials("node.example", &nodes.file), &clients.file, &[]);
    let (security, other) = (load(own()), load(own()));
    std::fs::copy(&nodes.file, &clients.file).unwrap();
    let refused = security.reload().unwrap_err().to_string();
    assert!(refused.contains("also issues client certificates"), "{refused}");
    let (a, _) = node(A, security).await;
    let (_b, b_address) = node(B, other).await;
    connect(&a, B, b_address).await;
}

/// Sends various kinds of input from an unauthenticated client, to ports with and without authentication.
#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_connections_are_closed_without_harm() {
    for security in [Security::plain(), secret(FIRST_SECRET)] {
        let (_a, address) = node(A, security.clone()).await;
        let (b, _) = node(B, security).await;
        connect(&b, A, address).await;
        let garbage: Vec<u8> = (0..5000_u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
        let tls_garbage = [b"\x16\x03\x01\x02\x00".as_slice(), &garbage].concat();
        let http = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n".to_vec();
        let http2_garbage = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".as_slice(), &garbage].concat();
        for bytes in [garbage, tls_garbage, http, http2_garbage, b"AMQP\0\0\x09\x01".to_vec()] {
            let mut stranger = TcpStream::connect(address).await.unwrap();
            let _closed = stranger.write_all(&bytes).await;
            let mut answer = Vec::new();
            let _reset = tokio::time::timeout(TIMEOUT, stranger.read_to_end(&mut answer))
                .await
                .expect("closed in time");
        }
        // Open more silent connections than are allowed. The oldest are closed before their timeout, and a
        // node can still connect.
        let mut silent = Vec::new();
        for _ in 0..400 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        assert_round_trip(&b, A).await;
        b.hello(&address.to_string()).await.unwrap();
        let mut octet = [0];
        let ended = tokio::time::timeout(TIMEOUT, silent[399].read(&mut octet)).await;
        assert!(matches!(ended.expect("silence is not waited for"), Ok(0) | Err(_)));
        assert_round_trip(&b, A).await;
    }
}
