//! Checks that the placement reaches its goals after the last fault, with few moves, and then stays as it is.

use std::collections::BTreeSet;

use warren_broker::admin::{Operator, QueueCopiesChange};
use warren_types::{QueueHost, ShardId};

use crate::network::Host;
use crate::world::World;

/// How long the cluster may take to reach its goals.
const CONVERGENCE_TIMEOUT_MS: u64 = 90_000;
const CHECK_INTERVAL_MS: u64 = 200;
/// How long after the last fault the planner's timers may still run. A node that was lost waits 10 s for its share.
const TIMERS_MS: u64 = 12_000;
/// How long no record may change. This is longer than any repair delay of these runs.
const REST_MS: u64 = 8000;
/// The maximum average number of moves per shard and fault. Going from one copy to five takes three.
const MOVES_PER_FAULT_MAX: usize = 3;
/// How often a shard may move to the same nodes after the last fault. A cancelled move, or a withdrawn request for
/// copies, returns to them once.
const VISITS_MAX: usize = 2;

/// The changes of the shards' records.
#[derive(Default)]
pub(super) struct Changes {
    /// The time, the shard and the new replicas of each move.
    pub(super) moves: Vec<(u64, ShardId, BTreeSet<Host>)>,
    /// When a record last changed, if only in its preferred leader.
    pub(super) last_ms: u64,
    faults_ended_ms: u64,
}

impl World {
    /// Waits, with the clients still running, until the placement has reached its goals.
    pub(super) fn await_convergence(&mut self) {
        self.trace.record(format_args!("waiting for the placement to converge"));
        self.repairs.changes.faults_ended_ms = self.trace.now_ms();
        self.await_goals(|_| true);
    }

    /// Waits until the records have stopped changing, and checks the moves that led there.
    pub(in crate::world) fn check_placement_rests(&mut self) {
        if !self.repairs.is_watching || !self.history.violations().is_empty() {
            return;
        }
        self.await_goals(|world| {
            let changes = &world.repairs.changes;
            world.trace.now_ms() >= (changes.faults_ended_ms + TIMERS_MS).max(changes.last_ms + REST_MS)
        });
        let Changes { moves, faults_ended_ms, .. } = &self.repairs.changes;
        let late = Vec::from_iter(moves.iter().filter(|(at_ms, ..)| at_ms > faults_ended_ms));
        let visits = |shard, hosts| late.iter().filter(|one| (&one.1, &one.2) == (shard, hosts)).count();
        if let Some((_, shard, hosts)) =
            late.iter().find(|(_, shard, hosts)| visits(shard, hosts) > VISITS_MAX)
        {
            self.history.violation(format_args!("oscillation: shard {shard} keeps returning to {hosts:?}"));
        }
        let (count, faults) = (moves.len(), self.faults as usize);
        if count > MOVES_PER_FAULT_MAX * faults * self.repairs.placement.shards.len() {
            self.history.violation(format_args!("oscillation: {count} moves for {faults} faults"));
        }
        self.count("ReplicaMoves", count as u64);
    }

    fn await_goals(&mut self, is_at_rest: impl Fn(&Self) -> bool) {
        let mut outcome = Ok(());
        let has_converged = self.until(CONVERGENCE_TIMEOUT_MS, |world| {
            if !world.trace.now_ms().is_multiple_of(CHECK_INTERVAL_MS) {
                return false;
            }
            outcome = world.check_goals();
            outcome.is_ok() && is_at_rest(world)
        });
        if !has_converged {
            let reason = outcome.err().unwrap_or_else(|| "the records keep changing".to_owned());
            self.history.violation(format_args!("no convergence: {reason}; {}", self.nodes()));
        }
    }

    /// Describes the first goal that the placement misses, although the surviving nodes allow it.
    fn check_goals(&self) -> Result<(), String> {
        let (admin, placement) = (self.best_informed().ok_or("no node is up")?, &self.repairs.placement);
        let (survivors, voters) = (self.survivors(), &placement.voters);
        let expected = if survivors.len() >= 5 { 5 } else { 3 };
        if voters.len() != expected || !voters.is_disjoint(&self.repairs.dead) {
            return Err(format!("the metadata voters are {voters:?}"));
        }
        for (shard, record) in &placement.shards {
            let (replicas, wanted) = (&record.replicas, wanted_copies(&admin, *shard));
            self.check_replicas(replicas, wanted, &survivors).map_err(|reason| {
                format!("shard {shard} is on {replicas:?} and wants {wanted} copies: {reason}")
            })?;
        }
        if placement.is_settled { Ok(()) } else { Err("a shard is moving, or has no leader".to_owned()) }
    }

    fn check_replicas(
        &self,
        replicas: &BTreeSet<Host>,
        wanted: usize,
        survivors: &[Host],
    ) -> Result<(), String> {
        let run = &self.repairs;
        if replicas.len() > wanted {
            return Err("it has too many".to_owned());
        }
        let crowded = run.crowded.filter(|host| replicas.contains(host));
        let in_zone_of = |host: &Host| {
            let zone = run.zones.get(host);
            replicas.iter().filter(|other| zone.is_some() && run.zones.get(other) == zone).count()
        };
        for spare in survivors.iter().filter(|host| !replicas.contains(host) && run.crowded != Some(**host)) {
            if replicas.iter().filter(|host| survivors.contains(host)).count() < wanted {
                return Err(format!("node {spare} could take a missing replica"));
            }
            // These shards are too small to give up their spread over zones for space.
            let keeps_spread = |host: Host| {
                run.zones.get(&host) == run.zones.get(spare) || in_zone_of(spare) < in_zone_of(&host)
            };
            if crowded.is_some_and(keeps_spread) {
                return Err(format!("node {spare} could take the replica from a full disk"));
            }
            if replicas.iter().any(|host| in_zone_of(host) > in_zone_of(spare) + 1) {
                return Err(format!("node {spare} could spread it over more zones"));
            }
        }
        Ok(())
    }
}

/// Returns the cluster's number of copies, or the highest one that a queue of the shard asks for.
fn wanted_copies(admin: &Operator, shard: ShardId) -> usize {
    let queues = admin.queue_specs(None).into_iter().filter(|queue| queue.host == QueueHost::Shard(shard));
    let requests = queues.map(|queue| {
        // Raising a queue's number changes nothing up to the number that it asks for.
        let has = |copies: &u32| {
            let change = QueueCopiesChange::RaiseTo(*copies);
            matches!(admin.check_queue_copies(&queue.vhost, &queue.name, change), Ok(None))
        };
        (1..).take_while(has).count()
    });
    requests.fold(admin.copies() as usize, usize::max)
}
