//! This node's end of the session with a host. One task per host retains unconfirmed publishes, finds the
//! leader, attaches to it, and passes frames in both directions, either in process or through `warren-rpc`.
//! `HomeSession` in `warren-queue` produces and interprets the frames.

mod arrivals;
pub(crate) mod ask;
mod dispatch;
pub(crate) mod handle;
pub(crate) mod link;
mod links;
mod moves;
mod remote;
mod simulated;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::RwLock;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};
use warren_proto::session::{HomeFrame, LeaderFrame, SessionResponse, Subscribe, SubscribeOutcome};
use warren_queue::{HomeConfig, HomeOutput, HomeSession};
use warren_raft::Deadline;
use warren_types::{NodeId, QueueHost, QueueId, RequestId, SubscriptionId};

use self::arrivals::DeliveryBuffer;
use self::handle::{SessionHandle, SessionInput};
use self::link::{Connecting, Link, ReconnectBackoff, StreamEnded};
use crate::cluster::Cluster;
use crate::connections::registry::{ClientEvent, Clients};
use crate::limits::admission::Turn;
use crate::mailbox::Mailbox;
use crate::queues::batching::extend_batch;
use crate::queues::hosts::Hosts;
use crate::queues::pacing::SessionPaces;

/// Maximum number of inputs accepted before the outputs are processed.
const INPUTS_PER_TURN: usize = 64;
/// The total size of unconfirmed publishes at which a session applies backpressure to publishers.
const UNCONFIRMED_MAX_BYTES: usize = 16 * 1024 * 1024;
/// If a leader ends the stream within this time after attaching, the next attempt backs off. The two nodes
/// disagree in that case, and would otherwise reconnect in a tight loop.
const FLAP_THRESHOLD: Duration = Duration::from_millis(20);
/// How long a credit update may be delayed so that it can be sent together with other frames.
const CREDIT_DELAY_MAX: Duration = Duration::from_millis(25);
/// The delay between a catalogue change and the check for moved queues.
const MOVE_CHECK_DELAY: Duration = Duration::from_millis(20);
/// Replaces `MOVE_CHECK_DELAY` for this node's own transient queues. It is longer because these queues move only
/// after the node has been unreachable for a long time, and the check delays all of its clients' operations
/// on transient queues.
const LOCAL_MOVE_CHECK_DELAY: Duration = Duration::from_millis(250);

/// The maximum time that a stopping node waits for acknowledgements to be committed.
const SETTLEMENT_COMMIT_TIMEOUT: Duration = Duration::from_millis(500);

/// A node's sessions, one per host, which connect its clients to the hosts of the whole cluster.
pub(crate) struct Sessions {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) hosts: Arc<Hosts>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) due_times: crate::queues::due_times::DueTimeCache,
    /// The gets of closed connections whose messages have not been returned yet. The tracker is always closed, so
    /// waiting on it ends as soon as it is empty.
    pub(crate) abandoned_gets: TaskTracker,
    open: RwLock<HashMap<QueueHost, SessionHandle>>,
}

impl Sessions {
    pub(crate) fn new(cluster: Arc<Cluster>, hosts: Arc<Hosts>, clients: Arc<Clients>) -> Arc<Self> {
        let (due_times, open, abandoned_gets) = (Default::default(), RwLock::default(), TaskTracker::new());
        abandoned_gets.close();
        Arc::new(Self { cluster, hosts, clients, due_times, abandoned_gets, open })
    }

    /// Returns the session with `host`, starting it on first use. The handle is closed between two periods of service.
    pub(crate) fn get(self: &Arc<Self>, host: QueueHost) -> SessionHandle {
        if let Some(session) = self.open.read().get(&host) {
            return session.clone();
        }
        match self.open.write().entry(host) {
            Entry::Occupied(entry) => entry.get().clone(),
            Entry::Vacant(entry) => {
                start(self, host).map_or_else(SessionHandle::stopped, |session| entry.insert(session).clone())
            }
        }
    }

    pub(crate) fn started(&self, host: QueueHost) -> Option<SessionHandle> {
        self.open.read().get(&host).cloned()
    }

    /// Forgets all sessions. Their tasks must have ended.
    pub(crate) fn clear(&self) {
        self.open.write().clear();
    }

    fn all(&self) -> Vec<SessionHandle> {
        self.open.read().values().cloned().collect()
    }

    /// Waits until all publishes that this node has accepted are stored or refused.
    pub(crate) async fn publishes_confirmed(&self) {
        let sessions = self.all();
        join_all(sessions.iter().map(SessionHandle::publishes_confirmed)).await;
    }

    /// Waits until all acknowledgements from this node's clients are committed, or until a timeout if leaders
    /// do not respond.
    pub(crate) async fn wait_for_settlements(&self) {
        if tokio::time::timeout(SETTLEMENT_COMMIT_TIMEOUT, self.settlements_committed()).await.is_err() {
            warn!("failed to record some acks; their messages will be redelivered");
        }
    }

    /// Like [`Self::wait_for_settlements`], but without a timeout.
    pub(crate) async fn settlements_committed(&self) {
        let sessions = self.all();
        join_all(sessions.iter().map(SessionHandle::recorded)).await;
    }
}

/// Starts the session with a host. Returns `None` between two periods of service.
fn start(sessions: &Arc<Sessions>, host: QueueHost) -> Option<SessionHandle> {
    let period = sessions.cluster.serving_period();
    let (handle, receiver) = SessionHandle::new();
    let config = HomeConfig::new(period.session(), sessions.cluster.node(), sessions.cluster.incarnation());
    let task = SessionTask {
        sessions: Arc::clone(sessions),
        host,
        home: HomeSession::new(config),
        epoch: 0,
        backoff: ReconnectBackoff::default(),
        dialled: None,
        was_attached: false,
        attached_at: Instant::now(),
        inputs: receiver,
        outbox: VecDeque::new(),
        arrivals: DeliveryBuffer::default(),
        consumers: HashMap::new(),
        subscribing: HashMap::new(),
        requests: HashMap::new(),
        queries: HashMap::new(),
        settlement_waiters: Vec::new(),
        barriers: VecDeque::new(),
        turns: VecDeque::new(),
        paced: SessionPaces::default(),
        next_request: 0,
        outputs: Vec::new(),
    };
    period.spawn(task.run()).map(|_| handle)
}

enum Wakeup {
    FromLeader(Result<(), StreamEnded>),
    Sent(Result<(), StreamEnded>),
    Inputs(usize),
    Connected(Option<Link>),
    Moved,
    Catalogue,
    CheckMoves,
    Credit,
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// A consumer on this node whose queue is on the session's host.
struct Consumer {
    subscribe: Subscribe,
    mailbox: Arc<Mailbox<ClientEvent>>,
}

/// Which abandoned requests to drop.
enum Abandoned {
    All,
    One(RequestId),
}

struct SessionTask {
    sessions: Arc<Sessions>,
    host: QueueHost,
    home: HomeSession,
    epoch: u64,
    backoff: ReconnectBackoff,
    /// The node that was assumed to be the leader at the last connection attempt.
    dialled: Option<NodeId>,
    /// Whether the last stream was attached to a leader.
    was_attached: bool,
    attached_at: Instant,
    inputs: mpsc::Receiver<SessionInput>,
    outbox: VecDeque<HomeFrame>,
    arrivals: DeliveryBuffer,
    consumers: HashMap<SubscriptionId, Consumer>,
    subscribing: HashMap<SubscriptionId, oneshot::Sender<SubscribeOutcome>>,
    requests: HashMap<RequestId, (Option<QueueId>, oneshot::Sender<SessionResponse>)>,
    /// The requests that ask for the length of a consumer's queue.
    queries: HashMap<RequestId, SubscriptionId>,
    /// Callers that are waiting for earlier settlements to be committed. Each has the settlement sequence
    /// number to wait for, which is set once those settlements are flushed.
    settlement_waiters: Vec<(Option<u64>, oneshot::Sender<()>)>,
    /// Callers that are waiting until all publishes below a sequence number are confirmed, in ascending order
    /// of that number.
    barriers: VecDeque<(u64, oneshot::Sender<()>)>,
    /// The turns of bulk publishers, which end in the same way.
    turns: VecDeque<(u64, Arc<Turn>)>,
    paced: SessionPaces,
    next_request: u64,
    outputs: Vec<HomeOutput>,
}

impl SessionTask {
    async fn run(mut self) {
        let mut link: Option<Link> = None;
        let mut connecting: Option<Connecting> = None;
        let mut frames = Vec::new();
        let mut inputs = Vec::new();
        let mut leaders = self.sessions.cluster.leaders();
        let mut hosts = self.sessions.hosts.changes();
        // Only transient queues can move. This includes this node's own queues, if it was unreachable for a
        // long time.
        let may_move = matches!(self.host, QueueHost::Node(..));
        let mut revisions = self.sessions.cluster.catalogue().revision();
        // Debounce the check for moved queues, because it scans all consumers and most catalogue changes are
        // queue declarations.
        let mut check_moves_at: Option<Instant> = None;
        let mut credit = Deadline::default();
        loop {
            if !self.home.has_credit() {
                credit.clear();
            } else if !credit.is_set() {
                credit.set(Instant::now() + CREDIT_DELAY_MAX);
            }
            if link.is_none() && connecting.is_none() {
                let leader = self.sessions.cluster.queue_leader(self.host);
                if leader != self.dialled {
                    self.backoff.reset();
                }
                self.dialled = leader;
                let (sessions, pause) = (Arc::clone(&self.sessions), self.backoff.pause());
                connecting = Some(link::open(sessions, self.host, leader, pause));
            }
            let has_link = link.is_some();
            let sends = has_link && !self.outbox.is_empty();
            let takes = self.outbox.is_empty() && self.home.unconfirmed_bytes() < UNCONFIRMED_MAX_BYTES;
            let outbox = &mut self.outbox;
            let (from, to) =
                link.as_mut().map_or((None, None), |link| (Some(&mut link.from), Some(&link.to)));
            let wakeup = tokio::select! {
                biased;
                received = link::receive(from, &mut frames), if has_link => {
                    Wakeup::FromLeader(received)
                }
                sent = link::send(to, outbox), if sends => Wakeup::Sent(sent),
                got = self.inputs.recv_many(&mut inputs, INPUTS_PER_TURN), if takes => Wakeup::Inputs(got),
                connected = link::connected(connecting.as_mut()), if !has_link => {
                    Wakeup::Connected(connected)
                }
                _ = leaders.changed() => Wakeup::Moved,
                _ = hosts.changed() => Wakeup::Moved,
                _ = revisions.changed(), if may_move && check_moves_at.is_none() => Wakeup::Catalogue,
                () = until(check_moves_at), if check_moves_at.is_some() => Wakeup::CheckMoves,
                () = credit.expired() => Wakeup::Credit,
            };
            match wakeup {
                Wakeup::FromLeader(received) => {
                    if !self.home.is_attached() {
                        self.drop_abandoned(Abandoned::All);
                    }
                    for frame in frames.drain(..) {
                        if let LeaderFrame::Reply { request, .. } = &frame {
                            self.drop_abandoned(Abandoned::One(*request));
                        }
                        simulated::observe(self.host, &frame);
                        self.arrivals.announce(&frame);
                        self.report_overflows(&frame);
                        self.home.on_frame(frame, &mut self.outputs);
                    }
                    if self.home.is_attached() {
                        if !std::mem::replace(&mut self.was_attached, true) {
                            self.attached_at = Instant::now();
                        }
                        self.backoff.reset();
                    }
                    let not_leader = self.outputs.contains(&HomeOutput::NotLeader);
                    if received.is_err() || not_leader {
                        self.process_outputs();
                        self.on_link_lost(&mut link);
                    }
                }
                Wakeup::Sent(Ok(())) => {}
                Wakeup::Sent(Err(StreamEnded)) => self.on_link_lost(&mut link),
                Wakeup::Inputs(0) => break,
                Wakeup::Inputs(_) => {
                    extend_batch(&mut self.inputs, &mut inputs, INPUTS_PER_TURN).await;
                    for input in inputs.drain(..) {
                        self.on_input(input);
                    }
                }
                Wakeup::Connected(connected) => {
                    connecting = None;
                    if connected.is_none() {
                        self.backoff.failed();
                        if may_move {
                            self.reject_orphaned_publishes();
                        }
                    }
                    if let Some(connected) = connected {
                        self.epoch += 1;
                        self.was_attached = false;
                        self.outbox.clear();
                        if let QueueHost::Shard(shard) = self.host {
                            let generation = self.sessions.cluster.raft().generation(shard);
                            self.home.set_generation(generation, &mut self.outputs);
                        }
                        self.home.connected(self.epoch, &mut self.outputs);
                        link = Some(connected);
                    }
                }
                Wakeup::Moved => {
                    let leader = self.sessions.cluster.queue_leader(self.host);
                    if link.as_ref().is_some_and(|link| leader.is_some_and(|leader| leader != link.node)) {
                        self.on_link_lost(&mut link);
                    }
                    // Retry immediately if the leader has changed, or if the leader is this node, where a
                    // host may have just started.
                    if link.is_none()
                        && (leader != self.dialled || leader == Some(self.sessions.cluster.node()))
                    {
                        self.backoff.reset();
                        connecting = None;
                    }
                }
                Wakeup::Catalogue => {
                    let is_own = self.host.is_on(self.sessions.cluster.node());
                    check_moves_at =
                        Some(Instant::now() + if is_own { LOCAL_MOVE_CHECK_DELAY } else { MOVE_CHECK_DELAY });
                }
                Wakeup::CheckMoves => {
                    check_moves_at = None;
                    self.follow_moves();
                }
                Wakeup::Credit => self.home.send_credit(&mut self.outputs),
            }
            self.home.flush(&mut self.outputs);
            self.process_outputs();
            let first_unconfirmed = self.home.unconfirmed_sequences().start;
            while self.barriers.front().is_some_and(|(end, _)| *end <= first_unconfirmed)
                && let Some((_, waiting)) = self.barriers.pop_front()
            {
                let _gave_up = waiting.send(());
            }
            while self.turns.pop_front_if(|(end, _)| *end <= first_unconfirmed).is_some() {}
            let (recorded, next) = self.home.settle_seq_range();
            for (mark, _) in &mut self.settlement_waiters {
                mark.get_or_insert(next);
            }
            let is_recorded = |(mark, _): &mut (Option<u64>, _)| mark.is_some_and(|mark| mark <= recorded);
            for (_, waiting) in self.settlement_waiters.extract_if(.., is_recorded) {
                // The caller may have given up.
                let _gone = waiting.send(());
            }
        }
    }

    /// Drops requests whose callers have stopped waiting, so that they are not resent to another leader. The
    /// callers were told that the requests failed, and a late purge would remove messages published since
    /// then. Requests that the leader has already received still get a response, and any message in such a
    /// response is requeued.
    fn drop_abandoned(&mut self, of: Abandoned) {
        let given_up =
            |request: &RequestId| self.requests.get(request).is_some_and(|(_, waiting)| waiting.is_closed());
        let requests: Vec<RequestId> = match of {
            Abandoned::One(request) => vec![request],
            Abandoned::All => self.requests.keys().copied().collect(),
        };
        for request in requests.into_iter().filter(given_up).collect::<Vec<_>>() {
            self.requests.remove(&request);
            self.home.forget(request);
        }
    }

    /// Handles the loss of the stream. Everything that is unconfirmed is kept and resent to the next leader.
    fn on_link_lost(&mut self, link: &mut Option<Link>) {
        if link.take().is_some() {
            if !self.was_attached || self.attached_at.elapsed() < FLAP_THRESHOLD {
                self.backoff.failed();
            }
            debug!(host = %self.host, "lost the leader");
            self.home.disconnected();
            self.arrivals.end();
            self.outbox.clear();
            if self.paced.end(self.sessions.hosts.paces()) {
                self.sessions.clients.retry_blocked();
            }
        }
    }
}
