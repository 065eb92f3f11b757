//! Starts, queries and stops a single Raft group on this node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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
use crate::election::handover::HostSlot;
use crate::election::leader_lease::LeaderLease;
use crate::metadata::lease::Grants;
use crate::metadata::pending_commands::PendingCommands;
use crate::metadata::pending_reads::PendingReads;
use crate::replication::commit_waiters::{self, CommitWaiters};
use crate::replication::deferred_followers::DeferredFollowers;
use crate::replication::network::NetworkFactory;
use crate::soundness::state::Soundness;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot_rate::RateLimiter;
use crate::types::{Types, Vote, store_index};

pub(crate) type Raft = openraft::Raft<Types, Machine>;

/// Interval between the heartbeats of a leader.
pub(crate) const HEARTBEAT_MS: u64 = crate::runtime::HEARTBEAT_INTERVAL.as_millis() as u64;
/// The range of the election timeout. A follower campaigns once its leader has been silent for the lease
/// duration (the range's maximum) plus a random time in this range, so that a busy machine keeps its leaders.
/// After a crash, followers do not wait this long (see `failover`).
const ELECTION_MIN_MS: u64 = crate::runtime::ELECTION_TIMEOUT_MIN.as_millis() as u64;
const ELECTION_MAX_MS: u64 = 1400;
/// The duration of a leader's lease. A leader stops accepting records and delivering messages when no
/// majority has responded for this long.
pub(crate) const LEASE: Duration = Duration::from_millis(ELECTION_MAX_MS);

/// Time without a response (three heartbeats) after which a member is considered absent.
const ABSENT_AFTER: Duration = Duration::from_millis(3 * HEARTBEAT_MS);
/// The maximum response time of a member that may become the leader. A slower member would soon lose its
/// majority.
const RESPONSE_TIME_MAX: Duration = Duration::from_millis(2 * HEARTBEAT_MS);

/// The maximum capacity of a tokio channel.
const UNBOUNDED: u64 = tokio::sync::Semaphore::MAX_PERMITS as u64;

/// Returns the openraft configuration that all groups use.
///
/// # Errors
/// Returns [`StartError::Options`] if the configuration is invalid.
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
        // A follower whose disk was reverted receives the entries again (see `soundness`).
        allow_log_reversion: Some(true),
        // With quorum loss probing, a leader that stalled briefly would stay silent for another 2.8 s and be
        // replaced needlessly.
        quorum_loss_probe_interval: None,
        // The node's checkpoints serve as the snapshots of all groups.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 1 << 40,
        replication_lag_threshold: 1 << 40,
        purge_batch_size: 1,
        // Each chunk of a snapshot has its own timeout.
        install_snapshot_timeout: 3_600_000,
        max_payload_entries: 300,
        max_append_entries: Some(1024),
        api_channel_size: Some(4096),
        // Both channels are unbounded. Raft's task writes to both, so it could deadlock waiting for capacity that only
        // it can free. The items are small: a few words per log entry.
        notification_channel_size: Some(UNBOUNDED),
        state_machine_channel_size: Some(UNBOUNDED),
        backoff: "50ms 100ms 200ms ..500ms".to_owned(),
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(|error| StartError::Options(error.to_string()))
}

/// Replication settings of a group.
pub(crate) struct ReplicationOptions {
    pub(crate) rate_limiter: Arc<RateLimiter>,
    pub(crate) spare_copy_delay: Duration,
    pub(crate) soundness: Arc<Soundness>,
}

/// A running group.
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) machine: Machine,
    /// Pending commands of the metadata group.
    pub(crate) pending_commands: PendingCommands,
    /// Pending linearizable reads of the metadata group.
    pub(crate) reads: PendingReads,
    /// The nodes that are waiting to be notified of the group's commits.
    pub(crate) commit_waiters: Arc<CommitWaiters>,
    /// Decides which followers receive entries immediately.
    pub(crate) deferred_followers: Arc<DeferredFollowers>,
    pub(crate) host: HostSlot,
    /// The latest term in which this node has granted a vote. Raft's metrics may report it only after the response.
    voted_term: AtomicU64,
    /// The leases on the catalogue, if this is the metadata group.
    pub(crate) grants: Mutex<Grants>,
    /// Publishes the index up to which the log will be purged to the replication streams.
    purges: watch::Sender<LogIndex>,
    /// Serializes snapshot installation with appends. The write lock is held while a snapshot is installed.
    /// An append request holds a read lock until it is in Raft's queue.
    pub(crate) install_lock: Arc<tokio::sync::RwLock<()>>,
    /// The bytes that have arrived of the latest snapshot, for reporting the progress of a move.
    snapshot_bytes: AtomicU64,
    pub(crate) peers: Peers,
    lease: Mutex<LeaderLease>,
    /// When a candidate with a shorter log last asked for this node's vote.
    rejected_shorter_log: Mutex<Option<Instant>>,
    /// The last term in which this node was the leader, and the time at which that leadership began.
    leader_since: Mutex<Option<(u64, Instant)>>,
    /// Whether the group was stopped because this node is no longer a member, as opposed to having failed.
    retired: AtomicBool,
}

impl Group {
    /// Restores the group's state and starts the group.
    ///
    /// # Errors
    /// Returns [`StartError`] if the stored data is corrupt.
    pub(crate) async fn start(
        id: GroupId,
        node: NodeId,
        config: Arc<Config>,
        store: &Store,
        peers: &Peers,
        sending: ReplicationOptions,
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
        log.on_committed(machine.progress().applied);
        let commit_waiters = Arc::new(CommitWaiters::default());
        let purges = watch::Sender::new(LogIndex(0));
        let delay = match id.shard() {
            Some(_) => sending.spare_copy_delay,
            // Every node needs to see declarations promptly, so defer metadata entries no longer than their
            // commit notification.
            None => sending.spare_copy_delay.min(commit_waiters::COMMIT_DELAY),
        };
        let deferred_followers = Arc::new(DeferredFollowers::new(delay, Arc::clone(&commit_waiters)));
        let network = NetworkFactory {
            peers: peers.clone(),
            group: id,
            rate_limiter: sending.rate_limiter,
            soundness: sending.soundness,
            commit_waiters: Arc::clone(&commit_waiters),
            purges: purges.subscribe(),
            deferred_followers: (!delay.is_zero()).then(|| Arc::clone(&deferred_followers)),
            truncations: log.truncations(),
        };
        let built = Raft::build(node.0, config, network, log.clone(), machine.clone()).await;
        let raft = built.map_err(|error| StartError::Group { group: id, reason: error.to_string() })?;
        match &machine {
            Machine::Catalogue(machine) => machine.started(),
            Machine::Shard(machine) => machine.started(),
        }
        raft.run();
        let (lease, leader_since, retired) = (Mutex::default(), Mutex::new(None), AtomicBool::new(false));
        let (pending_commands, reads) = (PendingCommands::default(), PendingReads::default());
        let install_lock = Arc::default();
        Ok(Arc::new(Self {
            id,
            raft,
            log,
            machine,
            pending_commands,
            reads,
            commit_waiters,
            deferred_followers,
            host: HostSlot::default(),
            voted_term: AtomicU64::new(0),
            grants: Mutex::default(),
            purges,
            install_lock,
            snapshot_bytes: AtomicU64::new(0),
            peers: peers.clone(),
            lease,
            rejected_shorter_log: Mutex::default(),
            leader_since,
            retired,
        }))
    }

    /// Records that the group is about to be stopped permanently.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }

    /// Whether the group was stopped permanently.
    pub(crate) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    pub(crate) fn set_snapshot_bytes(&self, bytes: u64) {
        self.snapshot_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Ordering::Relaxed)
    }

    /// Records a message from a leader.
    pub(crate) fn on_leader_message(&self) {
        self.lease.lock().on_leader_message(Instant::now());
    }

    /// Records that this node revoked the lease of the leader with this vote.
    pub(crate) fn suspect(&self, vote: Vote) {
        self.lease.lock().suspect(vote, Instant::now());
    }

    /// Records that the leader with this vote has released its lease, to transfer leadership or to step down.
    pub(crate) fn release(&self, vote: Vote) {
        self.lease.lock().release(vote);
    }

    /// Whether the leader with this vote has released its lease.
    pub(crate) fn has_released(&self, vote: Vote) -> bool {
        self.lease.lock().is_released(vote)
    }

    /// Whether the leader with this vote has been in contact within `timeout` and has not released its lease.
    /// On the leader itself, contact means responses from a majority.
    pub(crate) fn is_leader_active(&self, vote: Vote, timeout: Duration) -> bool {
        let in_contact = if self.is_leader() {
            self.quorum_silence() < timeout
        } else {
            self.lease.lock().is_recent(Instant::now(), timeout)
        };
        in_contact && !self.has_released(vote)
    }

    /// This node's current vote.
    pub(crate) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Records a vote before it is sent to the candidate.
    pub(crate) fn on_vote_granted(&self, vote: Vote) {
        self.voted_term.fetch_max(vote.leader_id.term, Ordering::AcqRel);
    }

    /// The latest term in which this node has voted, campaigned or followed a leader.
    pub(crate) fn latest_term(&self) -> u64 {
        self.vote().leader_id.term.max(self.voted_term.load(Ordering::Acquire))
    }

    /// Whether this node leads and has applied an entry of its own term. Until then its state may lack entries that
    /// an earlier leader committed.
    pub(crate) fn leads_with_applied_log(&self) -> bool {
        self.is_leader() && self.machine.progress().term().0 == self.vote().leader_id.term
    }

    /// Whether this node has heard from a leader within the lease duration, so that the leader may still rely
    /// on its lease.
    pub(crate) fn has_recent_leader(&self) -> bool {
        self.lease.lock().is_recent(Instant::now(), LEASE)
    }

    /// Whether this node is a follower that has recently heard from its leader.
    pub(crate) fn is_active_follower(&self) -> bool {
        self.leader().is_some() && self.lease.lock().is_recent(Instant::now(), RESPONSE_TIME_MAX)
    }

    /// Whether the leader with this vote was wrongly suspected and is sending messages again.
    pub(crate) fn is_suspicion_false(&self, vote: Vote) -> bool {
        self.lease.lock().is_suspicion_false(vote, Instant::now(), LEASE)
    }

    /// Records that a candidate with a shorter log asked for this node's vote.
    pub(crate) fn on_shorter_candidate(&self) {
        *self.rejected_shorter_log.lock() = Some(Instant::now());
    }

    /// Whether this node recently rejected a candidate whose log is shorter.
    pub(crate) fn has_longer_log(&self) -> bool {
        self.rejected_shorter_log.lock().is_some_and(|at| at.elapsed() < RESPONSE_TIME_MAX)
    }

    /// The group's leader and its term, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<(NodeId, Term)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader.map(|leader| (NodeId(leader), Term(metrics.vote.leader_id.term)))
    }

    /// Whether this node leads the group.
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.server_metrics().borrow_watched().state.is_leader()
    }

    /// Whether the leader has recently been in contact with a majority and with this node.
    pub(crate) fn has_majority(&self) -> bool {
        // Never borrow the metrics twice at once: a writer waiting in between would deadlock both readers,
        // and Raft with them.
        let (is_leader, known) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.state.is_leader(), metrics.current_leader.is_some())
        };
        if is_leader {
            return !self.has_lost_quorum();
        }
        let timeout = LEASE + LEASE / 2 + self.peers.extra_timeout();
        known && self.lease.lock().is_recent(Instant::now(), timeout)
    }

    /// Returns the members that have responded recently, including this node. Only meaningful on the leader.
    pub(crate) fn responsive_members(&self, me: NodeId) -> BTreeSet<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let responded = metrics.heartbeat.iter().flatten().filter(|(_, responded)| {
            responded.is_some_and(|at| openraft::Instant::elapsed(&at.into_inner()) < ABSENT_AFTER)
        });
        responded.map(|(node, _)| *node).chain([me.0]).collect()
    }

    /// Whether `node` responded to one of the last two heartbeats. Only meaningful on the leader.
    pub(crate) fn responds_in_time(&self, node: NodeId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let responded = metrics.heartbeat.as_ref().and_then(|all| all.get(&node.0).copied().flatten());
        responded.is_some_and(|at| openraft::Instant::elapsed(&at.into_inner()) < RESPONSE_TIME_MAX)
    }

    /// Whether no majority has responded for longer than the lease, allowing for a slow network. Only
    /// meaningful on the leader.
    pub(crate) fn has_lost_quorum(&self) -> bool {
        let silence = self.quorum_silence();
        silence > LEASE && silence > LEASE + self.peers.extra_timeout()
    }

    /// Returns the age of the latest request that a majority has acknowledged, or zero if there is only one
    /// voter. Only meaningful on the leader.
    pub(crate) fn quorum_silence(&self) -> Duration {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.voter_ids().count() <= 1 {
            return Duration::ZERO;
        }
        match metrics.last_quorum_acked {
            Some(acked) => openraft::Instant::elapsed(&acked.into_inner()),
            // openraft reports nothing before the first acknowledgement, and the majority may fail before
            // that.
            None => {
                let term = metrics.vote.leader_id.term;
                let mut leader_since = self.leader_since.lock();
                let (_, since) = match *leader_since {
                    Some(known) if known.0 == term => known,
                    Some(_) | None => *leader_since.insert((term, Instant::now())),
                };
                since.elapsed()
            }
        }
    }

    /// Whether the group has ever had members.
    pub(crate) async fn is_initialized(&self) -> bool {
        self.raft.is_initialized().await.unwrap_or(true)
    }

    /// Reports a checkpoint to openraft and purges the log up to `purge_up_to`, even entries that a follower
    /// is still receiving.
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
                let triggered = self.raft.trigger().purge_log(up_to).await;
                // When this returns, Raft has processed the purge, so a later stream will not read the purged
                // entries.
                let processed = self.raft.with_raft_state(|_| ()).await;
                match triggered.and(processed) {
                    Ok(()) => drop(self.purges.send_replace(store_index(up_to))),
                    Err(error) => tracing::debug!(group = %self.id, %error, "failed to purge the log"),
                }
            }
            Err(error) => tracing::debug!(group = %self.id, %error, "failed to purge the log"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::scripted::{ScriptedCluster, wait_until};

    #[tokio::test]
    async fn a_stalled_follower_does_not_block_a_purge() {
        let stage = ScriptedCluster::leading().await;
        let [slow, _] = &stage.followers;
        let reached = stage.group.log.last_index();
        slow.ack_limit.send_replace(reached);
        let mut last = reached;
        for _ in 0..5 {
            last = stage.propose().await;
            wait_until("a majority has it", || stage.committed() >= last).await;
        }
        purge_before(&stage, last).await;
    }

    #[tokio::test]
    async fn a_follower_that_stops_reading_does_not_block_a_purge() {
        let stage = ScriptedCluster::leading().await;
        stage.followers[0].reads.send_replace(false);
        let mut last = LogIndex(0);
        // Write more data than the connection can buffer for a stalled reader.
        for _ in 0..24 {
            last = stage.propose_bytes(1 << 20).await;
            wait_until("a majority has it", || stage.committed() >= last).await;
        }
        purge_before(&stage, last).await;
    }

    /// Purges the log before an entry, and proposes another one.
    async fn purge_before(stage: &ScriptedCluster, last: LogIndex) {
        wait_until("it is applied", || stage.group.machine.progress().index() >= last).await;
        let (part, progress) = stage.group.machine.checkpoint_part(last, &mut 0).unwrap().unwrap();
        stage.store.checkpoint(vec![part]).unwrap();
        stage.group.machine.set_durable(progress);
        let up_to = LogIndex(last.0 - 1);
        stage.group.purge(up_to).await;
        wait_until("the log is gone", || stage.group.log.purged_index() == up_to).await;
        // An up-to-date follower continues to replicate from the log, so the group keeps committing.
        let next = stage.propose().await;
        wait_until("a majority has it", || stage.committed() >= next).await;
    }

    #[tokio::test]
    async fn raft_keeps_committing_while_the_state_machine_is_blocked() {
        let stage = ScriptedCluster::leading().await;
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
            wait_until("it is committed", || stage.committed() >= last).await;
        }
        assert!(stage.group.machine.progress().index() < last);
        open.send_replace(true);
        wait_until("all is applied", || stage.group.machine.progress().index() >= last).await;
    }

    #[tokio::test]
    async fn a_new_leader_has_applied_its_log_only_after_the_first_entry_of_its_term() {
        let stage = ScriptedCluster::elected().await;
        assert!(stage.group.is_leader() && !stage.group.leads_with_applied_log());
        stage.acknowledge(LogIndex(u64::MAX));
        wait_until("the entry is applied", || stage.group.leads_with_applied_log()).await;
    }
}
