//! One Raft group on this node: starts, queries and stops it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::{Config, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::watch;
use warren_rpc::Peers;
use warren_store::Store;
use warren_types::{GroupId, LogIndex, NodeId, Term};

use crate::StartError;
use crate::apply::Machine;
use crate::blocking;
use crate::election::leader_lease::LeaderLease;
use crate::metadata::pending_commands::Gathering;
use crate::metadata::pending_reads::Reads;
use crate::replication::commit_waiters::{self, News};
use crate::replication::deferred_followers::SpareCopies;
use crate::replication::network::NetworkFactory;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot_rate::Budget;
use crate::types::{Types, Vote, store_index};

pub(crate) type Raft = openraft::Raft<Types, Machine>;

/// Interval between the heartbeats of a leader.
pub(crate) const HEARTBEAT_MS: u64 = crate::runtime::HEARTBEAT_INTERVAL.as_millis() as u64;
/// A follower campaigns when a leader was silent for the lease (the maximum) and then for a time between
/// these: a busy machine does not lose its leaders. Followers of a lost process do not wait for this (see
/// `failover`).
const ELECTION_MIN_MS: u64 = 900;
const ELECTION_MAX_MS: u64 = 1400;
/// A leader that no majority has answered for so long takes no records and hosts no queues.
pub(crate) const LEASE: Duration = Duration::from_millis(ELECTION_MAX_MS);

/// A member that has not answered for so long is not counted upon: three heartbeats.
const ANSWERED: Duration = Duration::from_millis(3 * HEARTBEAT_MS);
/// Time in which a new leader's heartbeat must be answered, or it would lose its majority again; and in which one
/// is heard from any leader.
const IN_TIME: Duration = Duration::from_millis(2 * HEARTBEAT_MS);

/// The most that a channel of tokio's can be told to hold.
const UNBOUNDED: u64 = tokio::sync::Semaphore::MAX_PERMITS as u64;

/// The settings of every group.
///
/// # Errors
/// [`StartError::Options`] if they contradict each other.
pub(crate) fn raft_config() -> Result<Arc<Config>, StartError> {
    let config = Config {
        cluster_name: "warren".to_owned(),
        heartbeat_interval: HEARTBEAT_MS,
        election_timeout_min: ELECTION_MIN_MS,
        election_timeout_max: ELECTION_MAX_MS,
        // A leader that restarts must not continue in its old term, since its state may be older than what it
        // has confirmed.
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        // Otherwise a leader that stood still for a moment would be silent for another 2.8 s, and be replaced
        // needlessly.
        quorum_loss_probe_interval: None,
        // The node's checkpoints take the snapshots, for all groups at once.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 1 << 40,
        replication_lag_threshold: 1 << 40,
        purge_batch_size: 1,
        // The transfer of a snapshot has deadlines of its own, for each chunk.
        install_snapshot_timeout: 3_600_000,
        max_payload_entries: 300,
        max_append_entries: Some(1024),
        api_channel_size: Some(4096),
        // Both channels are unbounded. Raft's own task writes to both, and would otherwise wait for ever for
        // room that only it can make, without reporting that it waits for entries to be applied. Their items
        // are small: a few words for each entry of the log.
        notification_channel_size: Some(UNBOUNDED),
        state_machine_channel_size: Some(UNBOUNDED),
        backoff: "50ms 100ms 200ms ..500ms".to_owned(),
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(|error| StartError::Options(error.to_string()))
}

/// How a group sends to its followers.
pub(crate) struct Sending {
    pub(crate) budget: Arc<Budget>,
    pub(crate) spare_copy_delay: Duration,
}

/// A running group.
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) machine: Machine,
    /// The metadata group's commands that wait.
    pub(crate) gathering: Gathering,
    /// Linearizable reads of the metadata group that wait.
    pub(crate) reads: Reads,
    /// The nodes that wait for news of the group's commits.
    pub(crate) news: Arc<News>,
    /// Which followers get entries at once.
    pub(crate) spare_copies: Arc<SpareCopies>,
    /// Tells the streams to followers up to which entry the log is to be purged.
    purges: watch::Sender<LogIndex>,
    /// Orders snapshots and entries. A snapshot holds it exclusively while it is installed, and a request with entries
    /// shares it until the request is in Raft's queue.
    pub(crate) installing: Arc<tokio::sync::RwLock<()>>,
    peers: Peers,
    lease: Mutex<LeaderLease>,
    /// When a member with a shorter log asked for this node's vote.
    outdone: Mutex<Option<Instant>>,
    /// The last term in which this node led, and the time since which it did.
    led: Mutex<Option<(u64, Instant)>>,
    /// Whether the group was stopped because this node is not a member any more, which is no failure.
    retired: AtomicBool,
}

impl Group {
    /// Restores the group's state and starts it.
    ///
    /// # Errors
    /// [`StartError`] when the stored data is unreliable.
    pub(crate) async fn start(
        id: GroupId,
        node: NodeId,
        config: Arc<Config>,
        store: &Store,
        peers: &Peers,
        sending: Sending,
        machine: Machine,
    ) -> Result<Arc<Self>, StartError> {
        let opened = {
            let store = store.clone();
            blocking(move || store.log(id)).await
        };
        let log = opened
            .map_err(|error| StartError::Store(error.to_string()))?
            .map_err(|error| StartError::Store(error.to_string()))?;
        let log = LogStore::new(log);
        let news = Arc::new(News::default());
        let purges = watch::Sender::new(LogIndex(0));
        let delay = match id.shard() {
            Some(_) => sending.spare_copy_delay,
            // What is declared is wanted on every node: entries wait no longer than news of their commit would.
            None => sending.spare_copy_delay.min(commit_waiters::PATIENCE),
        };
        let spare_copies = Arc::new(SpareCopies::new(delay, log.truncations(), Arc::clone(&news)));
        let network = NetworkFactory {
            peers: peers.clone(),
            group: id,
            budget: sending.budget,
            news: (id == GroupId::METADATA).then(|| Arc::clone(&news)),
            purges: purges.subscribe(),
            spare_copies: (!delay.is_zero()).then(|| Arc::clone(&spare_copies)),
        };
        let built = Raft::build(node.0, config, network, log.clone(), machine.clone()).await;
        let raft = built.map_err(|error| StartError::Group { group: id, reason: error.to_string() })?;
        match &machine {
            Machine::Catalogue(machine) => machine.started(),
            Machine::Shard(machine) => machine.started(),
        }
        raft.run();
        let (lease, led, retired) = (Mutex::default(), Mutex::new(None), AtomicBool::new(false));
        let (gathering, reads) = (Gathering::default(), Reads::default());
        let installing = Arc::default();
        Ok(Arc::new(Self {
            id,
            raft,
            log,
            machine,
            gathering,
            reads,
            news,
            spare_copies,
            purges,
            installing,
            peers: peers.clone(),
            lease,
            outdone: Mutex::default(),
            led,
            retired,
        }))
    }

    /// Notes that the group is about to be stopped for good.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }

    /// Whether the group was stopped for good.
    pub(crate) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    /// A leader's message came.
    pub(crate) fn hear(&self) {
        self.lease.lock().hear(Instant::now());
    }

    /// The lease of this vote's leader is given up.
    pub(crate) fn suspect(&self, vote: Vote) {
        self.lease.lock().suspect(vote, Instant::now());
    }

    /// Records that the leader with this vote has given up its lease, to transfer leadership or to step down.
    pub(crate) fn release(&self, vote: Vote) {
        self.lease.lock().release(vote);
    }

    /// Whether the leader with this vote has been in contact within `timeout` and has not given up its lease. On
    /// the leader itself, contact means responses from a majority.
    pub(crate) fn is_leader_active(&self, vote: Vote, timeout: Duration) -> bool {
        let in_contact = if self.leads() {
            self.unanswered() < timeout
        } else {
            self.lease.lock().is_recent(Instant::now(), timeout)
        };
        in_contact && !self.lease.lock().is_released(vote)
    }

    /// This node's current vote.
    pub(crate) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Whether this node leads and has applied an entry of its own term. Until then its state may lack entries that
    /// an earlier leader committed.
    pub(crate) fn leads_with_applied_log(&self) -> bool {
        self.leads() && self.machine.progress().term().0 == self.vote().leader_id.term
    }

    /// Whether a leader may still count on this node, since it was heard within its lease.
    pub(crate) fn hears(&self) -> bool {
        self.lease.lock().is_recent(Instant::now(), LEASE)
    }

    /// Whether this node follows a leader that it has heard of late.
    pub(crate) fn follows(&self) -> bool {
        self.leader().is_some() && self.lease.lock().is_recent(Instant::now(), IN_TIME)
    }

    /// Whether the leader of this vote was given up here in vain, and is heard.
    pub(crate) fn hears_again(&self, vote: Vote) -> bool {
        self.lease.lock().hears_again(vote, Instant::now(), LEASE)
    }

    /// A member with a shorter log asked for this node's vote.
    pub(crate) fn outdo(&self) {
        *self.outdone.lock() = Some(Instant::now());
    }

    /// Whether a member asked for votes of late that cannot get this node's, since its log is shorter.
    pub(crate) fn has_longer_log(&self) -> bool {
        self.outdone.lock().is_some_and(|at| at.elapsed() < IN_TIME)
    }

    /// The group's leader and its term, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<(NodeId, Term)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader.map(|leader| (NodeId(leader), Term(metrics.vote.leader_id.term)))
    }

    /// Whether this node leads the group.
    pub(crate) fn leads(&self) -> bool {
        self.raft.server_metrics().borrow_watched().state.is_leader()
    }

    /// Whether the leader has been in contact with a majority, and with this node, of late.
    pub(crate) fn has_majority(&self) -> bool {
        // The metrics are never read twice at once: a writer waiting in between would block both reads, and
        // Raft with them.
        let (leads, known) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.state.is_leader(), metrics.current_leader.is_some())
        };
        if leads {
            return !self.has_lost_quorum();
        }
        let timeout = LEASE + LEASE / 2 + self.peers.extra_timeout();
        known && self.lease.lock().is_recent(Instant::now(), timeout)
    }

    /// On the leader: the members that have answered lately, including itself.
    pub(crate) fn answering(&self, me: NodeId) -> BTreeSet<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let answered = metrics.heartbeat.iter().flatten().filter(|(_, answered)| {
            answered.is_some_and(|at| openraft::Instant::elapsed(&at.into_inner()) < ANSWERED)
        });
        answered.map(|(node, _)| *node).chain([me.0]).collect()
    }

    /// On the leader: whether the node answered the last heartbeat or the one before.
    pub(crate) fn answers_in_time(&self, node: NodeId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let answered = metrics.heartbeat.as_ref().and_then(|all| all.get(&node.0).copied().flatten());
        answered.is_some_and(|at| openraft::Instant::elapsed(&at.into_inner()) < IN_TIME)
    }

    /// A leader that no majority answers.
    pub(crate) fn has_lost_quorum(&self) -> bool {
        let silence = self.unanswered();
        silence > LEASE && silence > LEASE + self.peers.extra_timeout()
    }

    /// On the leader: for how long no majority has answered; zero if none has to.
    pub(crate) fn unanswered(&self) -> Duration {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.voter_ids().count() <= 1 {
            return Duration::ZERO;
        }
        match metrics.last_quorum_acked {
            Some(acked) => openraft::Instant::elapsed(&acked.into_inner()),
            // Raft counts from the first heartbeat that is answered; the majority may go before that.
            None => {
                let term = metrics.vote.leader_id.term;
                let mut led = self.led.lock();
                let (_, since) = match *led {
                    Some(known) if known.0 == term => known,
                    Some(_) | None => *led.insert((term, Instant::now())),
                };
                since.elapsed()
            }
        }
    }

    /// Whether the group has ever had members.
    pub(crate) async fn is_initialized(&self) -> bool {
        self.raft.is_initialized().await.unwrap_or(true)
    }

    /// Tells openraft of a checkpoint and purges the log up to `purge_up_to`, including entries that are
    /// being sent to a follower.
    pub(crate) async fn purge(&self, purge_up_to: LogIndex) {
        let durable = self.machine.durable();
        let Some(up_to) = crate::types::raft_index(purge_up_to.min(durable.index())) else { return };
        if self.raft.trigger().snapshot().await.is_err() {
            return;
        }
        let known = self
            .raft
            .wait(Some(Duration::from_secs(10)))
            .metrics(|metrics| metrics.snapshot >= durable.applied, "checkpoint known")
            .await;
        match known {
            Ok(_) => {
                let asked = self.raft.trigger().purge_log(up_to).await;
                // Once this is answered, Raft has processed the purge: a stream that begins later does not
                // read the purged entries.
                let heard = self.raft.with_raft_state(|_| ()).await;
                match asked.and(heard) {
                    Ok(()) => drop(self.purges.send_replace(store_index(up_to))),
                    Err(error) => tracing::debug!(group = %self.id, %error, "log not purged"),
                }
            }
            Err(error) => tracing::debug!(group = %self.id, %error, "log not purged"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::scripted::{Stage, until};

    #[tokio::test]
    async fn a_follower_that_reads_the_log_and_gets_no_further_does_not_keep_it() {
        let stage = Stage::leading().await;
        let [slow, _] = &stage.followers;
        let reached = stage.group.log.last_index();
        slow.acknowledges.send_replace(reached);
        let mut last = reached;
        for _ in 0..5 {
            last = stage.propose().await;
            until("a majority has it", || stage.committed() >= last).await;
        }
        purge_before(&stage, last).await;
    }

    #[tokio::test]
    async fn a_follower_that_reads_nothing_does_not_keep_the_log() {
        let stage = Stage::leading().await;
        stage.followers[0].reads.send_replace(false);
        let mut last = LogIndex(0);
        // More than the connection takes for a reader that stands still.
        for _ in 0..24 {
            last = stage.propose_bytes(1 << 20).await;
            until("a majority has it", || stage.committed() >= last).await;
        }
        purge_before(&stage, last).await;
    }

    /// Purges the log before an entry, and proposes another one.
    async fn purge_before(stage: &Stage, last: LogIndex) {
        until("it is applied", || stage.group.machine.progress().index() >= last).await;
        let (part, progress) = stage.group.machine.checkpoint_part(last, &mut 0).unwrap().unwrap();
        stage.store.checkpoint(vec![part]).unwrap();
        stage.group.machine.set_durable(progress);
        let up_to = LogIndex(last.0 - 1);
        stage.group.purge(up_to).await;
        until("the log is gone", || stage.group.log.purged_index() == up_to).await;
        // A follower that keeps up continues from the log, and so does the group.
        let next = stage.propose().await;
        until("a majority has it", || stage.committed() >= next).await;
    }

    #[tokio::test]
    async fn raft_goes_on_however_much_waits_to_be_applied() {
        let stage = Stage::leading().await;
        let (open, mut gate) = watch::channel(false);
        let raft = stage.group.raft.clone();
        let wait = raft.external_state_machine_request(move |_| {
            Box::pin(async move { drop(gate.wait_for(|open| *open).await) })
        });
        wait.await.unwrap();
        // Each entry is committed alone, and so is a separate step for the state machine.
        let mut last = LogIndex(0);
        for _ in 0..1100 {
            last = stage.propose().await;
            until("it is committed", || stage.committed() >= last).await;
        }
        assert!(stage.group.machine.progress().index() < last);
        open.send_replace(true);
        until("all is applied", || stage.group.machine.progress().index() >= last).await;
    }

    #[tokio::test]
    async fn a_new_leader_has_applied_its_log_only_after_the_first_entry_of_its_term() {
        let stage = Stage::elected().await;
        assert!(stage.group.leads() && !stage.group.leads_with_applied_log());
        stage.acknowledge(LogIndex(u64::MAX));
        until("the entry is applied", || stage.group.leads_with_applied_log()).await;
    }
}
