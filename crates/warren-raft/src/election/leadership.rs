//! Follows the leaders of all groups, and opens this node's own leaderships to the host of the shards'
//! queues.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use warren_proto::shard::{AppliedRecord, OpeningState};
use warren_types::{LogIndex, NodeId, ShardId, Term};

use crate::Proposer;
use crate::apply::Machine;
use crate::apply::shard::{Feed, ShardMachine};
use crate::context::Shared;
use crate::election::failover;
use crate::election::leader_gossip;
use crate::election::leadership_event::{Leadership, ShardLeadership};
use crate::election::transfer;
use crate::group::{Group, LEASE};
use crate::membership::change;
use crate::runtime::{LONG, pause};
use crate::status;
use crate::types::store_index;

/// Batches of applied records that may wait for their consumer before applying has to wait.
const FEED_BATCHES: usize = 64;
/// Time between two checks whether a majority still answers a leader.
const QUORUM_CHECK: Duration = Duration::from_millis(300);
/// The shortest pause between two such looks.
const QUORUM_CHECK_MIN: Duration = Duration::from_millis(10);
/// Time without an answer from a majority after which a leader writes an entry. openraft waits 300 ms for the
/// answer to a heartbeat, and over a slow link every answer is later: all nodes would follow a leader whose
/// own lease has expired, which accepts no records and is never replaced. The answer to an entry renews the
/// lease whenever it arrives. The time is longer than a normal answer takes, and leaves 600 ms for a late
/// one.
const LATE: Duration = Duration::from_millis(700);
/// Number of consecutive checks, five seconds, with an expired lease although a majority is connected, after
/// which another node should lead: its links may be better. Checks are counted and not timed, since a process
/// that stood still has not asked anybody yet.
const HOPELESS_LOOKS: u32 = 15;
/// Members that have been connected for less time may be starting, and will answer by themselves.
const SETTLED: Duration = Duration::from_secs(3);

/// Pause after a failed attempt to open a leadership again.
const REOPEN_PAUSE: Duration = Duration::from_millis(50);

/// A leadership of this node.
struct Leading {
    shard: ShardId,
    term: Term,
    over: CancellationToken,
    stage: Stage,
}

enum Stage {
    /// Waits until everything of earlier terms, or before a barrier, is applied.
    Opening(oneshot::Receiver<OpeningState>, mpsc::Receiver<Vec<AppliedRecord>>),
    /// The leadership is ready.
    Ready(OpeningState, mpsc::Receiver<Vec<AppliedRecord>>),
    /// The last stage has ended, and the next has not begun.
    Ended,
    /// The consumer has taken the leadership.
    Open,
}

/// Follows one group until the node stops or the group fails.
pub(crate) async fn follow(shared: Arc<Shared>, group: Arc<Group>) {
    let mut metrics = group.raft.server_metrics();
    let mut follower =
        Follower { shared: Arc::clone(&shared), group, leading: None, last: None, asked: None, unheard: 0 };
    loop {
        follower.look().await;
        tokio::select! {
            changed = metrics.changed() => {
                if changed.is_err() {
                    break;
                }
            }
            () = follower.own_change() => {}
            () = shared.stop.cancelled() => break,
        }
    }
    follower.end().await;
    if follower.group.is_retired() {
        leader_gossip::recall(&shared, follower.group.id);
        return;
    }
    if !shared.stop.is_cancelled() {
        let state = follower.group.raft.metrics().borrow_watched().running_state.clone();
        let reason = match state {
            Ok(()) => "its Raft task ended".to_owned(),
            Err(error) => error.to_string(),
        };
        shared.fail(&format!("group {}: {reason}", follower.group.id));
    }
}

struct Follower {
    shared: Arc<Shared>,
    group: Arc<Group>,
    leading: Option<Leading>,
    /// The term of the last opening.
    last: Option<Term>,
    /// When this leader last wrote an entry only to be answered.
    asked: Option<Instant>,
    /// Number of consecutive checks at which the lease was expired.
    unheard: u32,
}

impl Follower {
    /// Compares what is with what was announced.
    async fn look(&mut self) {
        let (leader, term, leads) = {
            let metrics = self.group.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let term = Term(metrics.vote.leader_id.term);
            (metrics.current_leader.map(NodeId), term, metrics.state.is_leader())
        };
        self.shared.set_leader(self.group.id, self.shared.leader_claims.newest(self.group.id, leader, term));
        if leads {
            self.keep_majority();
            self.order_followers();
        } else {
            self.unheard = 0;
        }
        let Machine::Shard(machine) = &self.group.machine else { return };
        let machine = Arc::clone(machine);
        let hosts = leads && !self.group.has_lost_quorum();
        let over = self
            .leading
            .as_ref()
            .is_some_and(|leading| !hosts || leading.term != term || leading.over.is_cancelled());
        if over {
            self.end().await;
        }
        if hosts && self.leading.is_none() {
            self.begin(term, &machine);
        }
        self.announce(&machine).await;
    }

    /// While members change, all followers get entries at once.
    fn order_followers(&self) {
        let me = self.shared.options.node;
        let mut followers: Vec<NodeId> = change::agreed_voters(&self.group).into_iter().collect();
        followers.retain(|voter| *voter != me);
        failover::put_in_order(self.group.id, &mut followers);
        self.group.spare_copies.set_voters(followers.into_iter().map(|voter| voter.0).collect());
    }

    /// Acts on a leader that no majority answers in time.
    fn keep_majority(&mut self) {
        let silence = self.group.unanswered();
        self.unheard = if silence > LEASE { self.unheard + 1 } else { 0 };
        if self.unheard >= HOPELESS_LOOKS {
            self.unheard = 0;
            self.offer();
        }
        let is_due = self.asked.is_none_or(|asked| asked.elapsed() >= LATE);
        if (LATE..=LEASE).contains(&silence) && is_due {
            self.asked = Some(Instant::now());
            let group = Arc::clone(&self.group);
            tokio::spawn(async move {
                // The lease shows whether the entry was answered.
                let _written = group.raft.write_blank().await;
            });
        }
    }

    /// Asks other members to lead, if a majority is connected that could elect one of them.
    fn offer(&self) {
        let (shared, group) = (Arc::clone(&self.shared), Arc::clone(&self.group));
        let table = shared.peers.table();
        let mut heirs = transfer::heirs(&shared, &group, None);
        let status = status::of(&group);
        // A failed transfer costs a term: the group would have no leader until the next election.
        let is_caught_up = |heir: &NodeId| {
            status.replicas.iter().any(|one| one.node == *heir && one.lag <= status::CAUGHT_UP)
        };
        heirs.retain(|heir| {
            table.get(heir).is_some_and(|peer| peer.since.elapsed() >= SETTLED) && is_caught_up(heir)
        });
        if (heirs.len() + 1) * 2 <= status.members.len() {
            return;
        }
        tracing::warn!(
            group = %group.id,
            "its members are connected and do not answer in time: another one is to lead"
        );
        tokio::spawn(async move { transfer::hand_over(&shared, &group, &heirs).await });
    }

    /// Resolves when something may have changed that Raft's own metrics do not tell.
    async fn own_change(&mut self) {
        let wait = if self.group.leads() { until_next_look(self.group.unanswered()) } else { QUORUM_CHECK };
        let Some(leading) = &mut self.leading else {
            // A leader without a majority has no leadership to watch: it checks whether the majority is back.
            pause(wait).await;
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
            () = leading.over.cancelled() => return,
            () = pause(wait) => return,
        };
        match (std::mem::replace(&mut leading.stage, Stage::Ended), opening) {
            (Stage::Opening(_, applied), Ok(opening)) => leading.stage = Stage::Ready(opening, applied),
            (Stage::Opening(..) | Stage::Ready(..) | Stage::Ended | Stage::Open, _) => leading.over.cancel(),
        }
    }

    fn begin(&mut self, term: Term, machine: &Arc<ShardMachine>) {
        let Some(shard) = self.group.id.shard() else { return };
        let first = self.last.replace(term) != Some(term);
        let over = CancellationToken::new();
        let (records, applied) = mpsc::channel(FEED_BATCHES);
        let feed = Feed { records, over: over.clone() };
        let ready = if first {
            // The barrier is the first entry of the term, which Raft proposes at every election.
            machine.open(term.0, LogIndex(0), feed)
        } else {
            let (ready, opened) = oneshot::channel();
            tokio::spawn(reopen(Arc::clone(&self.group), Arc::clone(machine), term, feed, ready));
            opened
        };
        self.leading = Some(Leading { shard, term, over, stage: Stage::Opening(ready, applied) });
    }

    async fn announce(&mut self, machine: &ShardMachine) {
        let Some(leading) = &mut self.leading else { return };
        let (opening, applied) = match std::mem::replace(&mut leading.stage, Stage::Open) {
            Stage::Ready(opening, applied) => (opening, applied),
            stage @ (Stage::Opening(..) | Stage::Ended | Stage::Open) => {
                leading.stage = stage;
                return;
            }
        };
        let (shard, term) = (leading.shard, leading.term);
        let proposer = Proposer::start(&self.group, &self.shared.pause, (shard, term), leading.over.clone());
        let replica = machine.replica().clone();
        tracing::info!(%shard, %term, "leading");
        let elected = ShardLeadership { shard, term, opening, applied, proposer, replica };
        self.shared.tell(Leadership::Elected(elected)).await;
    }

    async fn end(&mut self) {
        let Some(leading) = self.leading.take() else { return };
        leading.over.cancel();
        if let Machine::Shard(machine) = &self.group.machine {
            machine.close();
        }
        match leading.stage {
            Stage::Opening(..) | Stage::Ready(..) | Stage::Ended => {}
            Stage::Open => {
                let (shard, term) = (leading.shard, leading.term);
                tracing::info!(%shard, %term, "no longer leading");
                self.shared.tell(Leadership::Lost { shard, term }).await;
            }
        }
    }
}

/// The pause until a leader's next check, if it has not been answered for `silence`: short enough to act in
/// time.
fn until_next_look(silence: Duration) -> Duration {
    match LATE.checked_sub(silence) {
        // The last heartbeat was answered.
        Some(left) if left >= LATE / 2 => QUORUM_CHECK,
        Some(left) if !left.is_zero() => left.clamp(QUORUM_CHECK_MIN, LONG / 2),
        Some(_) | None => QUORUM_CHECK,
    }
}

/// Opens a shard once more in the same term, behind everything that was proposed before.
async fn reopen(
    group: Arc<Group>,
    machine: Arc<ShardMachine>,
    term: Term,
    feed: Feed,
    ready: oneshot::Sender<OpeningState>,
) {
    let over = feed.over.clone();
    let barrier = tokio::select! {
        written = group.raft.write_blank() => written,
        () = over.cancelled() => return,
    };
    let barrier = match barrier {
        Ok(written) if *written.log_id.leader_id == term.0 => store_index(written.log_id.index),
        Ok(_) | Err(_) => {
            // Raft refuses at once while a leadership is being handed over: without a pause this loop would
            // spin.
            tokio::time::sleep(REOPEN_PAUSE).await;
            over.cancel();
            return;
        }
    };
    let opened = machine.open(term.0, barrier, feed);
    if let Ok(opening) = opened.await {
        // The leadership may have ended, and then needs no answer.
        drop(ready.send(opening));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_answers_writes_an_entry_while_a_slow_answer_can_still_renew_its_lease() {
        // By how much a pause may be longer.
        let late = |pause| Duration::from_millis(if pause < LONG { 60 } else { 120 });
        for first_ms in 0..700 {
            let mut silence = Duration::from_millis(first_ms);
            while silence < LATE {
                let pause = until_next_look(silence);
                silence += pause + late(pause);
            }
            assert!(
                silence + Duration::from_millis(600) < LEASE,
                "{silence:?} after a look at {first_ms} ms"
            );
        }
    }
}
