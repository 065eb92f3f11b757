//! Tracks the leader of each group, and tells the broker when this node starts or stops hosting a shard's
//! queues.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use warren_proto::shard::{AppliedRecord, OpeningState};
use warren_rpc::ClockVerdict;
use warren_types::{LogIndex, NodeId, ShardId, Term};

use crate::Proposer;
use crate::apply::Machine;
use crate::apply::shard::{Feed, ShardMachine};
use crate::context::Shared;
use crate::election::failover;
use crate::election::leader_gossip;
use crate::election::leadership_event::{Leadership, ShardLeadership};
use crate::election::term_probe::TermProbe;
use crate::election::transfer;
use crate::group::{Group, LEASE};
use crate::membership::change;
use crate::runtime::pause;
use crate::shard_recovery::fence;
use crate::status;
use crate::types::store_index;

/// Maximum number of applied batches queued for the host before applying blocks.
const FEED_CHANNEL_CAPACITY: usize = 64;
/// Interval between a leader's checks that a majority still responds.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// How long a leader waits for a response from a majority before it suspends its queues. This is slightly
/// shorter than the lease, so that Raft never has to reject a record.
const SUSPEND_AFTER: Duration = LEASE.saturating_sub(Duration::from_millis(50));
/// How long queues stay suspended, rather than closed, while a majority is connected. Closing them makes every node
/// attach again and resend its unconfirmed publishes, which adds load to a network that is already saturated.
const SUSPEND_MAX: Duration = Duration::from_secs(5);
/// Number of consecutive checks (five seconds) that must find the lease expired and a majority connected
/// before leadership is transferred to a node that may have better links. Checks are counted rather than
/// timed, because a stalled process has sent no heartbeats.
const EXPIRED_CHECKS_MAX: u32 = 15;
/// Grace period for a newly connected member, which may still be starting and will respond soon.
const STARTUP_GRACE: Duration = Duration::from_secs(3);

/// Delay after a failed attempt to reopen a shard.
const REOPEN_DELAY: Duration = Duration::from_millis(50);

/// The state of a shard while this node is its leader.
struct LeaderState {
    shard: ShardId,
    term: Term,
    cancel: CancellationToken,
    /// Whether the leader holds its lease. The queues are suspended while this is `false`.
    has_lease: watch::Sender<bool>,
    stage: Stage,
}

enum Stage {
    /// Waiting until all entries of earlier terms, or all entries before a barrier, have been applied.
    Opening(oneshot::Receiver<OpeningState>, mpsc::Receiver<Vec<AppliedRecord>>),
    /// Ready to be announced to the broker.
    Ready(OpeningState, mpsc::Receiver<Vec<AppliedRecord>>),
    /// A placeholder used during the transition between two stages.
    Ended,
    /// The broker is hosting the shard.
    Open,
}

/// Tracks one group until the node stops or the group fails.
pub(crate) async fn track(shared: Arc<Shared>, group: Arc<Group>) {
    let mut metrics = group.raft.server_metrics();
    let mut tracker = LeadershipTracker {
        shared: Arc::clone(&shared),
        group,
        leading: None,
        last: None,
        expired_checks: 0,
        isolation: fence::Isolation::new(),
    };
    loop {
        let was_confirmed = shared.catalogue_confirmed.is_cancelled();
        tracker.reconcile().await;
        tokio::select! {
            changed = metrics.changed() => {
                if changed.is_err() {
                    break;
                }
            }
            () = tracker.wait_for_local_change() => {}
            () = shared.catalogue_confirmed.cancelled(), if !was_confirmed => {}
            () = shared.stop.cancelled() => break,
        }
    }
    tracker.end().await;
    if tracker.group.is_retired() || shared.halt_on_record_error(tracker.group.id, &tracker.group.machine) {
        leader_gossip::restore_claim(&shared, tracker.group.id);
        return;
    }
    if !shared.stop.is_cancelled() {
        let state = tracker.group.raft.metrics().borrow_watched().running_state.clone();
        let reason = match state {
            Ok(()) => "the Raft task exited".to_owned(),
            Err(error) => error.to_string(),
        };
        shared.fail(&format!("group {}: {reason}", tracker.group.id));
    }
}

struct LeadershipTracker {
    shared: Arc<Shared>,
    group: Arc<Group>,
    leading: Option<LeaderState>,
    /// The term in which the shard was last opened.
    last: Option<Term>,

    /// The number of consecutive checks that found the lease expired.
    expired_checks: u32,
    isolation: fence::Isolation,
}

impl LeadershipTracker {
    /// Compares Raft's state with the state last reported to the broker, and notifies the broker of any
    /// change.
    async fn reconcile(&mut self) {
        let (leader, term, is_leader) = {
            let metrics = self.group.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let term = Term(metrics.vote.leader_id.term);
            (metrics.current_leader.map(NodeId), term, metrics.state.is_leader())
        };
        self.shared.set_leader(self.group.id, self.shared.leader_claims.newest(self.group.id, leader, term));
        let silence = if is_leader { self.group.quorum_silence() } else { Duration::ZERO };
        self.check_quorum(silence);
        if is_leader {
            self.order_followers();
        }
        let Machine::Shard(machine) = &self.group.machine else { return };
        let machine = Arc::clone(machine);
        // This comes first, so that `may_serve` sees what the read has brought.
        let may_open = self.isolation.poll(&self.shared, &self.group);
        // A host stamps and expires messages, so its clock must agree with the majority's.
        let clock = is_leader.then(|| self.shared.peers.clock_verdict());
        let hosts = is_leader
            && clock != Some(ClockVerdict::Skewed)
            && fence::may_serve(&self.shared, machine.replica().shard(), term)
            && (silence <= LEASE || self.expects_renewal(silence));
        let has_ended = self
            .leading
            .as_ref()
            .is_some_and(|leading| !hosts || leading.term != term || leading.cancel.is_cancelled());
        if has_ended {
            self.end().await;
        }
        let has_lease = silence < SUSPEND_AFTER;
        match &self.leading {
            Some(leading) if *leading.has_lease.borrow() != has_lease => {
                tracing::debug!(group = %self.group.id, has_lease, "leader lease changed");
                leading.has_lease.send_replace(has_lease);
            }
            None if hosts && may_open && has_lease && clock == Some(ClockVerdict::Plausible) => {
                self.begin(term, &machine)
            }
            Some(_) | None => {}
        }
        self.announce(&machine).await;
    }

    /// Updates the order of followers for deferred replication. Nothing is deferred during a membership
    /// change.
    fn order_followers(&self) {
        let me = self.shared.options.node;
        let mut followers: Vec<NodeId> = change::agreed_voters(&self.group).into_iter().collect();
        followers.retain(|voter| *voter != me);
        failover::sort_by_campaign_order(self.group.id, &mut followers);
        self.group.deferred_followers.set_voters(followers.into_iter().map(|voter| voter.0).collect());
    }

    /// Whether an expired lease is likely to be renewed, because a majority is still connected and is only
    /// responding slowly.
    fn expects_renewal(&self, silence: Duration) -> bool {
        fence::has_connected_majority(&self.shared, &self.group)
            && silence < LEASE + SUSPEND_MAX + self.shared.peers.extra_timeout()
    }

    /// Transfers leadership when the lease has been expired for too long. On a slow network the limit is higher,
    /// because another leader would be no faster.
    fn check_quorum(&mut self, silence: Duration) {
        self.expired_checks = if silence > LEASE { self.expired_checks.saturating_add(1) } else { 0 };
        let Some(excess) = self.expired_checks.checked_sub(EXPIRED_CHECKS_MAX) else { return };
        if QUORUM_CHECK_INTERVAL.saturating_mul(excess) >= 4 * self.shared.peers.extra_timeout() {
            self.expired_checks = 0;
            self.transfer_leadership();
        }
    }

    /// Transfers leadership, if a majority is connected that could elect the successor.
    fn transfer_leadership(&self) {
        let (shared, group) = (Arc::clone(&self.shared), Arc::clone(&self.group));
        let table = shared.peers.table();
        let mut successors = transfer::successors(&shared, &group, None);
        let status = status::of(&group);
        // A failed transfer is expensive: it leaves the group without a leader until the next election.
        let is_caught_up = |successor: &NodeId| {
            status.replicas.iter().any(|one| one.node == *successor && one.lag <= status::CAUGHT_UP_LAG_MAX)
        };
        successors.retain(|successor| {
            table.get(successor).is_some_and(|peer| peer.since.elapsed() >= STARTUP_GRACE)
                && is_caught_up(successor)
        });
        if (successors.len() + 1) * 2 <= status.members.len() {
            return;
        }
        tracing::warn!(
            group = %group.id,
            "followers are connected but their responses are late; transferring leadership"
        );
        tokio::spawn(async move { transfer::transfer_to(&shared, &group, &successors).await });
    }

    /// Waits for a change that Raft's server metrics do not report.
    async fn wait_for_local_change(&mut self) {
        let check = next_quorum_check(&self.group);
        let Some(leading) = &mut self.leading else {
            // A leader that is not hosting queues only needs to check whether a majority responds again.
            check.await;
            return;
        };
        let ready = async {
            match &mut leading.stage {
                Stage::Opening(ready, _) => ready.await,
                Stage::Ready(..) | Stage::Ended | Stage::Open => std::future::pending().await,
            }
        };
        let opening = tokio::select! {
            opening = ready => opening,
            () = leading.cancel.cancelled() => return,
            () = check => return,
        };
        match (std::mem::replace(&mut leading.stage, Stage::Ended), opening) {
            (Stage::Opening(_, applied), Ok(opening)) => leading.stage = Stage::Ready(opening, applied),
            (Stage::Opening(..) | Stage::Ready(..) | Stage::Ended | Stage::Open, _) => {
                leading.cancel.cancel()
            }
        }
    }

    fn begin(&mut self, term: Term, machine: &Arc<ShardMachine>) {
        let Some(shard) = self.group.id.shard() else { return };
        let first = self.last.replace(term) != Some(term);
        let cancel = CancellationToken::new();
        let (records, applied) = mpsc::channel(FEED_CHANNEL_CAPACITY);
        let feed = Feed { records, cancel: cancel.clone() };
        let ready = if first {
            // The barrier is the first entry of the term, which Raft proposes at every election.
            machine.open(term.0, LogIndex(0), feed)
        } else {
            let (ready, opened) = oneshot::channel();
            tokio::spawn(reopen(Arc::clone(&self.group), Arc::clone(machine), term, feed, ready));
            opened
        };
        let has_lease = watch::Sender::new(true);
        self.leading =
            Some(LeaderState { shard, term, cancel, has_lease, stage: Stage::Opening(ready, applied) });
    }

    async fn announce(&mut self, machine: &ShardMachine) {
        let Some(leading) = self.leading.as_mut().filter(|_| !self.group.host.is_closed()) else { return };
        let (opening, applied) = match std::mem::replace(&mut leading.stage, Stage::Open) {
            Stage::Ready(opening, applied) => (opening, applied),
            stage @ (Stage::Opening(..) | Stage::Ended | Stage::Open) => {
                leading.stage = stage;
                return;
            }
        };
        let (shard, term) = (leading.shard, leading.term);
        let (has_lease, cancel) = (leading.has_lease.subscribe(), leading.cancel.clone());
        let proposer = Proposer::start(&self.group, &self.shared.pause, (shard, term), has_lease, cancel);
        let replica = machine.replica().clone();
        // A shard with a single replica always has the same leader, so do not log that for every shard at
        // startup.
        if change::voters(&self.group).len() > 1 {
            tracing::info!(%shard, %term, "became shard leader");
        }
        let probe = TermProbe::new(Arc::clone(&self.group), self.shared.options.node, term);
        let elected = ShardLeadership { shard, term, opening, applied, proposer, probe, replica };
        self.shared.notify_broker(Leadership::Elected(elected)).await;
    }

    async fn end(&mut self) {
        let Some(leading) = self.leading.take() else { return };
        leading.cancel.cancel();
        if let Machine::Shard(machine) = &self.group.machine {
            machine.close();
        }
        match leading.stage {
            Stage::Opening(..) | Stage::Ready(..) | Stage::Ended => {}
            Stage::Open => {
                let (shard, term) = (leading.shard, leading.term);
                if change::voters(&self.group).len() > 1 {
                    tracing::info!(%shard, %term, "no longer leading");
                }
                self.shared.notify_broker(Leadership::Lost { shard, term }).await;
            }
        }
    }
}

/// Waits for the next periodic check, or until a leader's lease is about to expire or has been renewed.
async fn next_quorum_check(group: &Group) {
    let silence = if group.is_leader() { group.quorum_silence() } else { Duration::ZERO };
    let remaining = SUSPEND_AFTER.saturating_sub(silence);
    if remaining >= 2 * QUORUM_CHECK_INTERVAL {
        pause(QUORUM_CHECK_INTERVAL).await;
    } else if !remaining.is_zero() {
        // Use an exact sleep, because `pause` may return late.
        tokio::time::sleep(remaining).await;
    } else {
        let mut metrics = group.raft.metrics();
        let renewed =
            async { while group.quorum_silence() >= SUSPEND_AFTER && metrics.changed().await.is_ok() {} };
        let _timed_out = tokio::time::timeout(QUORUM_CHECK_INTERVAL, renewed).await;
    }
}

/// Reopens a shard in the same term, once all earlier proposals have been applied.
async fn reopen(
    group: Arc<Group>,
    machine: Arc<ShardMachine>,
    term: Term,
    feed: Feed,
    ready: oneshot::Sender<OpeningState>,
) {
    let cancel = feed.cancel.clone();
    let barrier = tokio::select! {
        written = group.raft.write_blank() => written,
        () = cancel.cancelled() => return,
    };
    let barrier = match barrier {
        Ok(written) if *written.log_id.leader_id == term.0 => store_index(written.log_id.index),
        Ok(_) | Err(_) => {
            // Raft rejects writes immediately during a leadership transfer, so retrying without a delay would
            // spin.
            tokio::time::sleep(REOPEN_DELAY).await;
            cancel.cancel();
            return;
        }
    };
    let opened = machine.open(term.0, barrier, feed);
    if let Ok(opening) = opened.await {
        // The receiver is gone if the leadership has ended.
        drop(ready.send(opening));
    }
}
