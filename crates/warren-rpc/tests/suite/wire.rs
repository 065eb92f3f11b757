//! Tests admission, message delivery and failure detection with two or three nodes over loopback.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use warren_rpc::{
    CallError, ClusterId, Hello, HelloError, Inbound, MemberService, PeerState, PeerStatus, Peers, Rope,
    RpcError, Services, SessionService, serve,
};
use warren_types::{GroupId, NodeId, QueueHost, ShardId};

const TIMEOUT: Duration = Duration::from_secs(20);
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
/// A group whose streams are never read.
const UNREAD: GroupId = GroupId(9);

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

/// A service that echoes requests. It refuses requests of kind 1 and never responds to kind 2.
struct Echo;

#[async_trait]
impl MemberService for Echo {
    async fn call(
        &self,
        from: NodeId,
        group: GroupId,
        kind: u32,
        payload: Bytes,
    ) -> Result<Bytes, CallError> {
        match kind {
            1 => Err(CallError::NoGroup(group)),
            2 => std::future::pending().await,
            _ => Ok([format!("{from} {group} {kind} ").as_bytes(), &payload].concat().into()),
        }
    }

    async fn append_stream(&self, _: NodeId, group: GroupId, inbound: Inbound) -> BoxStream<'static, Bytes> {
        stream::unfold(inbound, move |mut inbound| async move {
            if group == UNREAD {
                std::future::pending::<()>().await;
            }
            Some((inbound.recv().await?, inbound))
        })
        .boxed()
    }
}

#[async_trait]
impl SessionService for Echo {
    async fn session(
        &self,
        from: NodeId,
        host: QueueHost,
        mut inbound: Inbound,
        outbound: mpsc::Sender<Bytes>,
    ) {
        let _sent = outbound.send(format!("{from} at {host}").into()).await;
        while let Some(frame) = inbound.recv().await {
            if outbound.send(frame).await.is_err() {
                return;
            }
        }
    }
}

struct Node {
    peers: Peers,
    address: SocketAddr,
    server: JoinHandle<()>,
}

fn hello(node: NodeId, address: SocketAddr, cluster: Option<u64>) -> Hello {
    Hello {
        node,
        incarnation: 7,
        cluster: cluster.map(ClusterId),
        address: address.to_string(),
        name: format!("n{node}"),
        fresh: false,
        sees: Vec::new(),
        zone: None,
    }
}

async fn node_at(node: NodeId, listener: TcpListener, cluster: Option<u64>) -> Node {
    let address = listener.local_addr().unwrap();
    let peers = Peers::new(hello(node, address, cluster));
    let services = Services { member: Arc::new(Echo), session: Some(Arc::new(Echo)) };
    let serving = peers.clone();
    let server = tokio::spawn(async move {
        serve(listener, serving, services, 2048, std::future::pending()).await.unwrap();
    });
    Node { peers, address, server }
}

async fn node(node: NodeId, cluster: Option<u64>) -> Node {
    node_at(node, TcpListener::bind("127.0.0.1:0").await.unwrap(), cluster).await
}

async fn wait_state(peers: &Peers, node: NodeId, wanted: impl Fn(PeerState) -> bool) {
    let mut liveness = peers.liveness();
    let reached = liveness.wait_for(|table| table.get(&node).is_some_and(|peer| wanted(peer.state)));
    drop(tokio::time::timeout(TIMEOUT, reached).await.expect("in time").unwrap());
}

async fn connected_pair() -> (Node, Node) {
    let (a, b) = (node(A, Some(5)).await, node(B, Some(5)).await);
    a.peers.set(B, &b.address.to_string());
    wait_state(&a.peers, B, |state| state == PeerState::Connected).await;
    (a, b)
}

#[tokio::test(flavor = "multi_thread")]
async fn call_succeeds_fails_or_times_out() {
    let (a, _b) = connected_pair().await;
    let call = |kind, payload: &'static [u8], deadline| {
        a.peers.call(B, GroupId(3), kind, Bytes::from_static(payload), deadline)
    };
    assert_eq!(call(7, b"x", TIMEOUT).await.unwrap(), "1 3 7 x");
    let refused = RpcError::Remote { node: B, error: CallError::NoGroup(GroupId(3)) };
    assert_eq!(call(1, b"x", TIMEOUT).await, Err(refused));
    let short = Duration::from_millis(50);
    assert_eq!(call(2, b"x", short).await, Err(RpcError::TimedOut(B)));
    let stranger = a.peers.call(NodeId(9), GroupId(3), 7, Bytes::new(), TIMEOUT).await;
    assert_eq!(stranger, Err(RpcError::NotConnected(NodeId(9))));
}

#[tokio::test(flavor = "multi_thread")]
async fn batched_calls_get_individual_responses() {
    let (a, _b) = connected_pair().await;
    let call = |group, kind| {
        let (peers, payload) = (a.peers.clone(), Bytes::from_static(b"x"));
        async move { peers.call_batched(B, GroupId(group), kind, payload, TIMEOUT).await }
    };
    for _ in 0..3 {
        let silent = tokio::spawn(call(5, 2));
        let (answered, refused, other) = tokio::join!(call(3, 7), call(4, 1), call(6, 7));
        assert_eq!((answered.unwrap(), other.unwrap()), ("1 3 7 x".into(), "1 6 7 x".into()));
        assert_eq!(refused, Err(RpcError::Remote { node: B, error: CallError::NoGroup(GroupId(4)) }));
        assert!(!silent.is_finished(), "they did not wait for it");
        silent.abort();
    }
    assert_eq!(call(3, 7).await.unwrap(), "1 3 7 x", "one alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_and_streams_carry_large_payloads() {
    let (a, _b) = connected_pair().await;
    let body = Bytes::from(vec![7; 20 << 20]);
    let answer = a.peers.call(B, GroupId(3), 7, body.clone(), TIMEOUT).await.unwrap();
    assert_eq!(answer.len(), body.len() + 6);
    let (sender, mut receiver) = open_appends(&a.peers, B, 1).await.unwrap();
    for _ in 0..3 {
        sender.send(body.clone().into()).await.unwrap();
    }
    for _ in 0..3 {
        assert_eq!(receiver.recv().await.unwrap(), body);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_with_adjacent_large_pieces_do_not_break_the_connection() {
    let (a, _b) = connected_pair().await;
    let (appends, mut answers) = open_appends(&a.peers, B, 1).await.unwrap();
    // A fanout's entry and the list of its omitted bodies are such pieces.
    let pieces = vec![Bytes::from(vec![7; 4096]); 2];
    for sent in 0..300 {
        appends.send(pieces.clone().into()).await.unwrap();
        assert_eq!(answers.recv().await.map(|answer| answer.len()), Some(8192), "frame {sent}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn session_carries_its_host_and_closes_with_either_half() {
    let (a, _b) = connected_pair().await;
    for host in [QueueHost::Shard(ShardId(12)), QueueHost::Node(B, Default::default())] {
        let (sender, mut receiver) = a.peers.open_session(B, host).await.unwrap();
        assert_eq!(receiver.recv().await.unwrap(), format!("1 at {host}"));
        sender.send(Bytes::from_static(b"frame").into()).await.unwrap();
        assert_eq!(receiver.recv().await.unwrap(), "frame");
        drop(sender);
        assert_eq!(receiver.recv().await, None);
        let (sender, receiver) = a.peers.open_session(B, host).await.unwrap();
        drop(receiver);
        tokio::time::timeout(TIMEOUT, sender.closed()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_stream_does_not_block_other_streams_or_calls() {
    let (a, _b) = connected_pair().await;
    let (stalled, _answers) = open_appends(&a.peers, B, UNREAD.0).await.unwrap();
    let body = Bytes::from(vec![1; 1 << 20]);
    let mut sent = 0;
    while let Ok(result) =
        tokio::time::timeout(Duration::from_millis(300), stalled.send(body.clone().into())).await
    {
        result.unwrap();
        sent += 1;
        assert!(sent < 200, "what waits must be bounded");
    }
    let (sender, mut receiver) = open_appends(&a.peers, B, 1).await.unwrap();
    sender.send(body.clone().into()).await.unwrap();
    assert_eq!(tokio::time::timeout(TIMEOUT, receiver.recv()).await.unwrap().unwrap(), body);
    a.peers.call(B, GroupId(3), 7, Bytes::new(), TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_other_clusters_but_admits_fresh_nodes() {
    let (a, b) = (node(A, Some(5)).await, node(B, Some(6)).await);
    let refused = a.peers.hello(&b.address.to_string()).await;
    assert!(
        matches!(refused, Err(HelloError::OtherCluster { .. } | HelloError::Refused { .. })),
        "{refused:?}"
    );
    a.peers.set(B, &b.address.to_string());
    wait_state(&a.peers, B, |state| matches!(state, PeerState::Suspect { .. })).await;
    let fresh = node(NodeId(3), None).await;
    assert_eq!(fresh.peers.hello(&b.address.to_string()).await.unwrap(), b.peers.own_hello());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_sends_garbage_is_closed() {
    let (a, b) = connected_pair().await;
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 300], b"AMQP\x00\x00\x09\x01"] {
        let mut stream = TcpStream::connect(b.address).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        let mut read = Vec::new();
        let closed = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut read)).await;
        // The connection ends or is reset.
        drop(closed.expect("closed in time"));
    }
    assert!(a.peers.call(B, GroupId(3), 7, Bytes::new(), TIMEOUT).await.is_ok());
}

#[test]
fn peer_crash_and_restart_are_detected() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let other = tokio::runtime::Runtime::new().unwrap();
    let b = other.block_on(node(B, Some(5)));
    let (a, waited) = runtime.block_on(async {
        let a = node(A, Some(5)).await;
        a.peers.set(B, &b.address.to_string());
        wait_state(&a.peers, B, |state| state == PeerState::Connected).await;
        let peers = a.peers.clone();
        let waited = tokio::spawn(async move {
            wait_state(&peers, B, |state| matches!(state, PeerState::Refusing { .. })).await
        });
        (a, waited)
    });
    let address = b.address;
    drop(b);
    other.shutdown_timeout(Duration::from_secs(1));
    runtime.block_on(async {
        waited.await.unwrap();
        let listener = TcpListener::bind(address).await.unwrap();
        let b = node_at(B, listener, Some(5)).await;
        wait_state(&a.peers, B, |state| state == PeerState::Connected).await;
        // A different node at the same address must not be mistaken for the previous one.
        b.server.abort();
        drop(b.server.await);
        drop(a);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn different_node_at_a_peer_address_is_rejected() {
    let (a, other) = (node(A, Some(5)).await, node(NodeId(3), Some(5)).await);
    a.peers.set(B, &other.address.to_string());
    wait_state(&a.peers, B, |state| matches!(state, PeerState::Refusing { .. })).await;
    let call = a.peers.call(B, GroupId(3), 7, Bytes::new(), TIMEOUT).await;
    assert_eq!(call, Err(RpcError::NotConnected(B)));
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_bulk_connection_does_not_reach_the_next_node_at_the_address() {
    let (a, b, successor) = (node(A, Some(5)).await, node(B, Some(5)).await, node(NodeId(3), Some(5)).await);
    let front = TcpListener::bind("127.0.0.1:0").await.unwrap();
    a.peers.set(B, &front.local_addr().unwrap().to_string());
    // The urgent and the bulk connection reach B, and all later ones reach its successor.
    let backs = [b.address; 2].into_iter().chain(std::iter::repeat(successor.address));
    let (opened, mut connections) = mpsc::channel(2);
    tokio::spawn(async move {
        for back in backs {
            let (mut near, _) = front.accept().await.unwrap();
            let mut far = TcpStream::connect(back).await.unwrap();
            let copy = async move { tokio::io::copy_bidirectional(&mut near, &mut far).await };
            let _full = opened.try_send(tokio::spawn(copy));
        }
    });
    wait_state(&a.peers, B, |state| state == PeerState::Connected).await;
    let large_call = || a.peers.call(B, GroupId(3), 7, vec![0; 100_000].into(), TIMEOUT);
    assert!(large_call().await.is_ok());

    let (_urgent, bulk) = (connections.recv().await.unwrap(), connections.recv().await.unwrap());
    bulk.abort();
    assert!(bulk.await.unwrap_err().is_cancelled());
    let began = Instant::now();
    while !a.peers.table()[&B].is_refusing() {
        assert!(large_call().await.is_err(), "the successor responded in B's place");
        assert!(began.elapsed() < TIMEOUT, "the handshake was not repeated");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Starts a proxy to `back`. Returns its address and a sender that pauses forwarding.
async fn pausable_proxy(back: SocketAddr) -> (SocketAddr, tokio::sync::watch::Sender<bool>) {
    let pausable_proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = pausable_proxy.local_addr().unwrap();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    tokio::spawn(async move {
        while let Ok((mut outer, _)) = pausable_proxy.accept().await {
            let mut stopped = stopped.clone();
            tokio::spawn(async move {
                let mut inner = TcpStream::connect(back).await.unwrap();
                tokio::select! {
                    biased;
                    () = async { drop(stopped.wait_for(|stop| *stop).await) } => {
                        std::future::pending::<()>().await
                    }
                    _ = tokio::io::copy_bidirectional(&mut outer, &mut inner) => {}
                }
            });
        }
    });
    (address, stop)
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_peer_is_relayed_until_the_link_heals() {
    let relay = NodeId(3);
    let (a, b, c) = (node(A, Some(5)).await, node(B, Some(5)).await, node(relay, Some(5)).await);
    let (address, cut) = pausable_proxy(b.address).await;
    c.peers.set(B, &b.address.to_string());
    a.peers.set(relay, &c.address.to_string());
    a.peers.set(B, &address.to_string());
    let reached = |through: Option<NodeId>| {
        let mut liveness = a.peers.liveness();
        async move {
            let is_reached = |peer: &PeerStatus| peer.is_connected() && peer.relay == through;
            let reached = liveness.wait_for(|table| table.get(&B).is_some_and(is_reached));
            drop(tokio::time::timeout(TIMEOUT, reached).await.expect("in time").unwrap());
        }
    };
    reached(None).await;
    let (waiting, mut ended) = open_appends(&a.peers, B, 1).await.unwrap();
    cut.send(true).unwrap();
    reached(Some(relay)).await;
    assert_eq!(ended.recv().await, None, "what was asked over the cut link does not wait for it");
    assert_eq!(a.peers.seen_by(A), Some(vec![A, relay]));
    drop(waiting);
    let body = Bytes::from(vec![7; 3 << 20]);
    for _ in 0..2 {
        assert_eq!(
            a.peers.call(B, GroupId(3), 7, body.clone(), TIMEOUT).await.unwrap().len(),
            body.len() + 6
        );
        let (sender, mut receiver) = open_appends(&a.peers, B, 1).await.unwrap();
        sender.send(body.clone().into()).await.unwrap();
        assert_eq!(receiver.recv().await.unwrap(), body);
        cut.send(false).unwrap();
        reached(None).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_at_an_avoided_address_is_reached_through_a_relay() {
    let relay = NodeId(3);
    let (a, b, c) = (node(A, Some(5)).await, node(B, Some(5)).await, node(relay, Some(5)).await);
    a.peers.avoid([b.address.to_string()].into());
    c.peers.set(B, &b.address.to_string());
    a.peers.set(relay, &c.address.to_string());
    a.peers.set(B, &b.address.to_string());
    wait_state(&a.peers, B, |state| state == PeerState::Connected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_peer_is_suspected_despite_an_open_connection() {
    let b = node(B, Some(5)).await;
    let (address, stop) = pausable_proxy(b.address).await;
    let a = node(A, Some(5)).await;
    a.peers.set(B, &address.to_string());
    wait_state(&a.peers, B, |state| state == PeerState::Connected).await;
    stop.send(true).unwrap();
    let is_suspect = |state| match state {
        PeerState::Suspect { silent_since } => {
            // After 10 s the connection would time out, and a failed reconnect also makes a peer suspect.
            let silence = silent_since.elapsed();
            assert!((Duration::from_millis(800)..Duration::from_secs(10)).contains(&silence), "{silence:?}");
            true
        }
        PeerState::Connecting | PeerState::Connected | PeerState::Refusing { .. } => false,
    };
    wait_state(&a.peers, B, is_suspect).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gossip_reaches_the_peers() {
    let (a, b) = connected_pair().await;
    b.peers.set_gossip(Bytes::from_static(b"news"));
    let mut liveness = a.peers.liveness();
    let told = liveness.wait_for(|table| table.get(&B).is_some_and(|peer| peer.gossip == "news"));
    drop(tokio::time::timeout(TIMEOUT, told).await.unwrap().unwrap());
}
