//! A cluster in which moves take time and disks fill, driven by the planner and its timers. Every move is checked.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::expect_used,
    reason = "test code"
)]

mod moves;
mod random;
mod repair;
mod space;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use warren_catalogue::planner::*;
use warren_catalogue::{Duty, ShardRecord};
use warren_proto::catalogue::PlacementRecord;
use warren_types::{NodeId, QueueId, ShardId};

const DELAY_S: u64 = 900;
const DISK_BYTES: u64 = 1_000_000;

#[derive(Clone, Debug)]
struct Machine {
    zone: Option<String>,
    duty: Duty,
    is_up: bool,
    is_sound: bool,
    halted: Vec<ShardId>,
    /// The disk space that other programs use.
    ballast: u64,
    /// The free space below which it has a disk alarm.
    reserved: u64,
}

#[derive(Clone, Debug)]
struct Shard {
    record: ShardRecord,
    voters: BTreeSet<NodeId>,
    bytes: u64,
    /// The highest request of its queues.
    request: u32,
}

struct Model {
    /// The node with id 1 is first.
    machines: Vec<Machine>,
    shards: Vec<Shard>,
    copies: u32,
    concurrency: usize,
    delay: Duration,
    timers: Timers,
    record: PlacementRecord,
    /// Whether unfinished moves make progress.
    is_copying: bool,
    /// The moves so far, without those of leaders.
    moves: Vec<Move>,
}

fn ids(nodes: &[u64]) -> Vec<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

impl Model {
    /// Starts with all shards on `replicas`.
    fn new(nodes: usize, shards: u32, replicas: &[u64]) -> Self {
        let shard = |id| Shard {
            record: ShardRecord {
                shard: ShardId(id),
                replicas: ids(replicas),
                preferred: NodeId(replicas[0]),
            },
            voters: ids(replicas).into_iter().collect(),
            bytes: 0,
            request: 0,
        };
        let (record, delay) = (PlacementRecord::default(), Duration::from_secs(DELAY_S));
        let mut model = Self {
            machines: Vec::new(),
            shards: (1..=shards).map(shard).collect(),
            copies: 3,
            concurrency: 2,
            delay,
            timers: Timers::new(&record, delay),
            record,
            is_copying: true,
            moves: Vec::new(),
        };
        (0..nodes).for_each(|_| model.add(None));
        model
    }

    /// Starts with the final placement. Each letter of `zones` is a node, and `-` has no zone.
    fn balanced(zones: &str, shards: u32) -> Self {
        let mut model = Self::new(0, shards, &[1]);
        zones.chars().for_each(|zone| model.add(Some(zone).filter(|zone| *zone != '-')));
        model.converge();
        model
    }

    fn add(&mut self, zone: Option<char>) {
        let zone = zone.map(String::from);
        self.machines.push(Machine {
            zone,
            duty: Duty::Full,
            is_up: true,
            is_sound: true,
            halted: Vec::new(),
            ballast: 0,
            reserved: 0,
        });
    }

    fn node(&mut self, id: usize) -> &mut Machine {
        &mut self.machines[id - 1]
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.machines[usize::try_from(node.0).unwrap() - 1].is_up
    }

    fn has_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        nodes.iter().filter(|node| self.is_up(**node)).count() * 2 > nodes.len()
    }

    fn load(&self, node: u64) -> usize {
        self.shards.iter().filter(|shard| shard.record.replicas.contains(&NodeId(node))).count()
    }

    fn loads(&self) -> Vec<usize> {
        (1..=self.machines.len() as u64).map(|node| self.load(node)).collect()
    }

    fn sizes(&self) -> Vec<usize> {
        self.shards.iter().map(|shard| shard.record.replicas.len()).collect()
    }

    fn disk(&self, node: NodeId) -> DiskUsage {
        let held = self.shards.iter().filter(|shard| shard.voters.contains(&node));
        let replicas: BTreeMap<ShardId, u64> = held.map(|shard| (shard.record.shard, shard.bytes)).collect();
        let used =
            self.machines[usize::try_from(node.0).unwrap() - 1].ballast + replicas.values().sum::<u64>();
        let reserved = self.machines[usize::try_from(node.0).unwrap() - 1].reserved;
        DiskUsage { used, free: DISK_BYTES.saturating_sub(used), reserved, replicas, deleted: 0 }
    }

    /// A new metadata leader knows only the record.
    fn change_leader(&mut self) {
        self.timers = Timers::new(&self.record, self.delay);
    }

    fn view(&mut self, elapsed_s: u64) -> ClusterView {
        let node = |(id, machine): (u64, &Machine)| NodeView {
            node: NodeId(id),
            zone: machine.zone.clone(),
            duty: machine.duty,
            presence: if machine.is_up { Presence::Running } else { Presence::Unreachable },
            sound: machine.is_sound,
            halted: machine.halted.clone(),
            has_disk_alarm: self.disk(NodeId(id)).free < machine.reserved,
            disk: if machine.is_up { Disk::Measured(self.disk(NodeId(id))) } else { Disk::Unknown },
        };
        let shard = |shard: &Shard| {
            let is_settled = shard.voters == shard.record.replicas.iter().copied().collect();
            let is_known = !is_settled && self.has_majority(&shard.voters);
            let voters = if is_known { shard.voters.clone() } else { BTreeSet::new() };
            ShardView { is_settled, voters, ..ShardView::new(shard.record.clone(), self.copies) }
        };
        let mut view = ClusterView {
            nodes: (1..).zip(&self.machines).map(node).collect(),
            shards: self.shards.iter().map(shard).collect(),
            copies: self.copies,
            initial_copies: 3,
            may_shrink: true,
        };
        let demand = |shard: &Shard| {
            (shard.record.shard, Demand { granted: Some((shard.request, QueueId(1))), ..Demand::default() })
        };
        self.timers.advance(
            Duration::from_secs(elapsed_s),
            &mut view,
            &self.shards.iter().map(demand).collect(),
        );
        self.record = self.timers.record(&view);
        view
    }

    fn obstacles(&mut self) -> Vec<Obstacle> {
        obstacles(&self.view(0))
    }

    /// Finishes the moves that can finish, lets time pass, and plans. Returns whether anything was planned.
    fn step(&mut self, elapsed_s: u64) -> bool {
        for index in 0..self.shards.len() {
            let (voters, wanted) =
                (&self.shards[index].voters, self.shards[index].record.replicas.iter().copied().collect());
            let can_finish = self.has_majority(voters) && self.has_majority(&wanted);
            if self.is_copying && can_finish && wanted.difference(voters).all(|node| self.is_up(*node)) {
                self.shards[index].voters = wanted;
            }
        }
        let view = self.view(elapsed_s);
        let moves = next_moves(&view, self.concurrency);
        assert_eq!(moves.iter().map(|moved| moved.record.shard).collect::<BTreeSet<_>>().len(), moves.len());
        for moved in &moves {
            let index =
                self.shards.iter().position(|shard| shard.record.shard == moved.record.shard).unwrap();
            self.check(&view, &self.shards[index], moved);
            self.shards[index].record = moved.record.clone();
            self.moves.extend((moved.reason != Reason::Leader).then(|| moved.clone()));
        }
        !moves.is_empty()
    }

    fn check(&self, view: &ClusterView, before: &Shard, moved: &Move) {
        let old: BTreeSet<NodeId> = before.record.replicas.iter().copied().collect();
        let new: BTreeSet<NodeId> = moved.record.replicas.iter().copied().collect();
        assert_eq!(new.len(), moved.record.replicas.len(), "never two replicas on a node: {moved:?}");
        assert!(new.contains(&moved.record.preferred), "{moved:?}");
        assert_ne!(before.record, moved.record, "a move changes something");
        match moved.reason {
            Reason::Leader => return assert_eq!(old, new),
            Reason::Returned(_) | Reason::Failed(_) => return assert_eq!(new, before.voters),
            _ => assert!(self.has_majority(&old) && self.has_majority(&new), "{before:?} {moved:?}"),
        }
        let (come, go) = (new.difference(&old).count(), old.difference(&new).count());
        assert!(go <= 1 && (come <= 1 || (old.len(), new.len()) == (1, 3)), "{before:?} {moved:?}");
        assert!(come >= go || matches!(moved.reason, Reason::TooMany | Reason::Leaving(_)), "{moved:?}");
        for target in new.difference(&old).map(|node| view.node(*node).unwrap()) {
            let is_last_resort = target.duty == Duty::Drained && new.len() <= 2;
            assert!(
                target.is_alive() && target.sound && (target.duty == Duty::Full || is_last_resort),
                "{target:?}"
            );
            if matches!(moved.reason, Reason::Lost(_) | Reason::Space(_)) || new.len() > old.len().max(3) {
                let planned = self.shards.iter().filter(|shard| shard.record.replicas.contains(&target.node));
                let incoming: u64 = planned
                    .filter(|shard| !shard.voters.contains(&target.node))
                    .map(|shard| shard.bytes)
                    .sum();
                let arriving = if before.voters.contains(&target.node) { 0 } else { before.bytes };
                assert!(self.disk(target.node).used + incoming + arriving < DISK_BYTES * 8 / 10, "{moved:?}");
            }
        }
    }

    /// Lets time pass, and returns the moves that it has caused.
    fn pass(&mut self, seconds: u64) -> Vec<Move> {
        self.step(0);
        (0..seconds / 5).for_each(|_| _ = self.step(5));
        std::mem::take(&mut self.moves)
    }

    /// Runs the planner to its end while no time passes, and returns the moves.
    fn converge(&mut self) -> Vec<Move> {
        assert!((0..2000).any(|_| !self.step(0)), "the moves do not terminate: {:?}", self.moves.last());
        std::mem::take(&mut self.moves)
    }
}
