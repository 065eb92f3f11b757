//! A test fixture with a real leader and two scripted followers. The followers grant every vote, and the test
//! controls how they respond to heartbeats and entries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use warren_rpc::{CallError, Hello, Inbound, MemberService, Peers, Services, serve};
use warren_store::{Store, StoreOptions};
use warren_types::{GroupId, LogIndex, NodeId};

use crate::CatalogueHandle;
use crate::apply::Machine;
use crate::apply::catalogue::CatalogueMachine;
use crate::group::{Group, ReplicationOptions, raft_config};
use crate::kind;
use crate::replication::wire;
use crate::storage::snapshot_rate::RateLimiter;
use crate::types::{AppendResponse, Data, Member, Vote, VoteResponse, store_index};

/// How long any step may take before a test fails.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until `condition` holds.
pub(crate) async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < TIMEOUT, "timed out: {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// How a follower responds to heartbeats.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Behaviour {
    Follows,
    /// The follower responds only after its behaviour is changed.
    Silent,
    /// The follower has voted for another node.
    VotedFor(Vote),
}

/// A scripted follower.
#[derive(Clone)]
pub(crate) struct Follower {
    pub(crate) behaviour: watch::Sender<Behaviour>,
    /// The highest index that the follower acknowledges. Responses for later entries are held back.
    pub(crate) ack_limit: watch::Sender<LogIndex>,
    /// Number of heartbeats received.
    pub(crate) heartbeats: watch::Sender<u64>,
    /// Whether the follower reads from its append streams.
    pub(crate) reads: watch::Sender<bool>,
    /// The last entry received, and the last one known to be committed.
    pub(crate) received: watch::Sender<(LogIndex, LogIndex)>,
}

impl Follower {
    fn new() -> Self {
        Self {
            behaviour: watch::Sender::new(Behaviour::Follows),
            ack_limit: watch::Sender::new(LogIndex(u64::MAX)),
            heartbeats: watch::Sender::new(0),
            reads: watch::Sender::new(true),
            received: watch::Sender::new((LogIndex(0), LogIndex(0))),
        }
    }
}

#[async_trait]
impl MemberService for Follower {
    async fn call(&self, _: NodeId, _: GroupId, kind: u32, payload: Bytes) -> Result<Bytes, CallError> {
        match kind {
            kind::VOTE | kind::PRE_VOTE => {
                let request = wire::decode_vote_request(payload).expect("a request for a vote");
                Ok(wire::encode_vote_response(&VoteResponse::new(request.vote, None, true)))
            }
            kind::APPEND => {
                self.heartbeats.send_modify(|heartbeats| *heartbeats += 1);
                let mut behaviours = self.behaviour.subscribe();
                let behaviour = behaviours
                    .wait_for(|behaviour| !matches!(behaviour, Behaviour::Silent))
                    .await
                    .map(|behaviour| *behaviour);
                Ok(wire::encode_append_response(&match behaviour {
                    Ok(Behaviour::VotedFor(vote)) => AppendResponse::HigherVote(vote),
                    Ok(Behaviour::Follows | Behaviour::Silent) | Err(_) => AppendResponse::Success,
                }))
            }
            other => Err(CallError::Refused(format!("{other} is not in the script"))),
        }
    }

    async fn append_stream(&self, _: NodeId, _: GroupId, mut inbound: Inbound) -> BoxStream<'static, Bytes> {
        let (outbound, answers) = mpsc::channel::<Bytes>(16);
        let follower = self.clone();
        tokio::spawn(async move {
            let mut reads = follower.reads.subscribe();
            while reads.wait_for(|reads| *reads).await.is_ok()
                && let Some(request) = inbound.recv().await
            {
                follower.take(request, &outbound);
            }
        });
        let next = |mut answers: mpsc::Receiver<Bytes>| async move { Some((answers.recv().await?, answers)) };
        stream::unfold(answers, next).boxed()
    }
}

impl Follower {
    fn take(&self, request: Bytes, outbound: &mpsc::Sender<Bytes>) {
        let request = wire::decode_append(request).expect("a request to append");
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let index = last.map_or(LogIndex(0), |last| store_index(last.index));
        let committed = request.leader_commit.map_or(LogIndex(0), |commit| store_index(commit.index));
        self.received.send_modify(|received| {
            *received = (received.0.max(index), received.1.max(committed));
        });
        let (mut ack_limit, outbound) = (self.ack_limit.subscribe(), outbound.clone());
        // Wait for each response in its own task, so that further requests are still read.
        tokio::spawn(async move {
            if ack_limit.wait_for(|up_to| *up_to >= index).await.is_ok() {
                drop(outbound.send(wire::encode_append_result(&Ok(last))).await);
            }
        });
    }
}

fn hello(node: u64, address: &str) -> Hello {
    Hello {
        node: NodeId(node),
        incarnation: 1,
        cluster: None,
        address: address.to_owned(),
        name: format!("n{node}"),
        fresh: false,
        sees: Vec::new(),
        zone: None,
    }
}

/// A test cluster in which node 1 runs the metadata group, and nodes 2 and 3 are scripted followers.
pub(crate) struct ScriptedCluster {
    pub(crate) group: Arc<Group>,
    pub(crate) peers: Peers,
    pub(crate) store: Store,
    pub(crate) followers: [Follower; 2],
    /// The store's directory. It is dropped last, so that it is removed only after all writers have stopped.
    _directory: tempfile::TempDir,
}

impl ScriptedCluster {
    /// Creates a cluster in which node 1 has just been elected. The followers have received its first entry
    /// but have not responded yet.
    pub(crate) async fn elected() -> Self {
        let peers = Peers::new(hello(1, "127.0.0.1:1"));
        let followers = [Follower::new(), Follower::new()];
        let mut members = std::collections::BTreeMap::from([(1, Member::default())]);
        for (node, follower) in (2..).zip(&followers) {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("it has one").to_string();
            let services = Services { member: Arc::new(follower.clone()), session: None };
            let theirs = Peers::new(hello(node, &address));
            tokio::spawn(serve(listener, theirs, services, 2048, std::future::pending()));
            peers.set(NodeId(node), &address);
            members.insert(node, Member { address });
        }
        wait_until("both are connected", || {
            let table = peers.table();
            table.len() == 2 && table.values().all(warren_rpc::PeerStatus::is_connected)
        })
        .await;
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(directory.path(), StoreOptions::default()).expect("opens");
        let machine = CatalogueMachine::recover(&store, CatalogueHandle::new()).expect("a new one");
        let config = raft_config().expect("they fit together");
        let machine = Machine::Catalogue(machine);
        let sending = ReplicationOptions {
            rate_limiter: Arc::new(RateLimiter::new(0)),
            spare_copy_delay: Duration::ZERO,
            soundness: Arc::default(),
        };
        let started = Group::start(GroupId::METADATA, NodeId(1), config, &store, &peers, sending, machine);
        let group = started.await.expect("starts");
        for follower in &followers {
            // Entry 1 initializes the group and is committed from the start. Entry 2 is the first entry of
            // the term.
            follower.ack_limit.send_replace(LogIndex(1));
        }
        group.raft.initialize(members).await.expect("a new group");
        wait_until("it leads", || group.is_leader()).await;
        wait_until("its first entry has come", || followers.iter().all(|one| one.received.borrow().0.0 >= 2))
            .await;
        Self { group, peers, store, followers, _directory: directory }
    }

    /// Like [`Self::elected`], but also waits until the first entry of the term is committed.
    pub(crate) async fn leading() -> Self {
        let stage = Self::elected().await;
        stage.acknowledge(LogIndex(u64::MAX));
        wait_until("its first entry is committed", || stage.committed() >= LogIndex(2)).await;
        stage
    }

    pub(crate) fn acknowledge(&self, up_to: LogIndex) {
        for follower in &self.followers {
            follower.ack_limit.send_replace(up_to);
        }
    }

    pub(crate) fn committed(&self) -> LogIndex {
        crate::status::of(&self.group).committed
    }

    /// Proposes a command without waiting for the outcome. Returns its log index.
    pub(crate) async fn propose(&self) -> LogIndex {
        self.propose_bytes(0).await
    }

    /// Proposes a command larger than `bytes`.
    pub(crate) async fn propose_bytes(&self, bytes: usize) -> LogIndex {
        let before = self.group.log.last_index();
        let raft = self.group.raft.clone();
        let command =
            warren_proto::catalogue::Command::CreateVhost { name: format!("v{before}{}", "v".repeat(bytes)) };
        tokio::spawn(async move { raft.client_write(Data::command(command.encode())).await });
        wait_until("it is in the log", || self.group.log.last_index() > before).await;
        self.group.log.last_index()
    }
}
