//! Runs in which nodes fail, return and join while the numbers of copies change. No operator helps with a repair.
//!
//! `faults` and `requests` disturb the cluster, `decisions` checks each of the planner's decisions, and `convergence`
//! checks their result.

mod absences;
mod convergence;
mod decisions;
mod faults;
mod placement;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use warren_types::NodeId;

use self::absences::Absences;
use self::convergence::Changes;
use self::decisions::Decision;
use self::placement::Placement;
use super::World;
use crate::faults::Theme;
use crate::network::Host;

/// How often the nodes are inspected. The planner changes a shard's record at most every 200 ms.
const POLL_INTERVAL_MS: u64 = 50;

/// The state of a run with repairs.
#[derive(Default)]
pub(super) struct RepairRun {
    is_watching: bool,
    delay_ms: u64,
    /// Each machine's zone, if the run has zones.
    zones: BTreeMap<Host, usize>,
    /// Whether nodes may fail permanently. The cluster then keeps at least three copies.
    may_lose_nodes: bool,
    /// The machines that never return.
    dead: BTreeSet<Host>,
    /// Their nodes, which keep the replicas that no other node can take.
    pub(super) dead_nodes: BTreeSet<NodeId>,
    /// The machine that a partition separates from the other nodes.
    isolated: Option<Host>,
    /// The machine whose disk is over the planner's limit.
    crowded: Option<Host>,
    absences: Absences,
    /// Since when so many nodes are missing that no repair may start.
    outage_since_ms: Option<u64>,
    /// The process of each machine whose decisions are collected.
    subscriptions: BTreeMap<Host, u64>,
    /// The decisions that have not been checked yet.
    decisions: Arc<Mutex<Vec<Decision>>>,
    /// The machines for whose replicas a repair has begun.
    repaired: BTreeSet<Host>,
    placement: Placement,
    changes: Changes,
    /// A counter for each of the operator's requests that has succeeded. Every request in flight holds a clone.
    granted: Arc<Mutex<Vec<&'static str>>>,
    /// The number of queues that were declared to ask for copies.
    declared_queues: usize,
}

impl World {
    /// Draws the repair delay and the zones. The nodes must not have started yet.
    pub(super) fn configure_repairs(&mut self) {
        if self.mix.theme != Theme::Repairs {
            return;
        }
        let (delay_s, zones) = (self.rng.range(3, 6), self.rng.of([0, 0, 0, 2, 3]));
        for machine in &mut self.machines {
            let zone = machine.host.checked_rem(zones);
            machine.configure_placement(zone.map(|zone| format!("zone-{zone}")), delay_s);
            self.repairs.zones.extend(zone.map(|zone| (machine.host, zone)));
        }
        self.repairs.delay_ms = delay_s * 1000;
        self.repairs.may_lose_nodes = self.rng.chance_permille(750);
        self.trace.record(format_args!("a repair delay of {delay_s} s, {zones} zones"));
        self.count("WithZones", (zones > 0).into());
    }

    /// Injects the faults, and waits until every shard has its copies.
    pub(super) fn provoke_repairs(&mut self) {
        self.repairs.is_watching = true;
        self.start_clients();
        let may_crowd = self.rng.chance_permille(400);
        for _ in 0..self.rng.range(6, 10) {
            let pause_ms = self.rng.range(200, 2000);
            self.until(pause_ms, |_| false);
            match self.rng.range(0, 16) {
                0..3 if self.repairs.may_lose_nodes => self.lose_node(),
                0..4 => self.interrupt_briefly(),
                4 | 5 => self.interrupt_until_repair(),
                6 => self.interrupt_beyond_repair(),
                7 => self.interrupt_two_nodes(),
                8 | 9 if may_crowd && self.repairs.crowded.is_none() => self.crowd_disk(),
                8..11 if !self.spare.is_empty() => self.add_node(),
                8..13 => self.change_cluster_copies(),
                _ => self.change_queue_copies(),
            }
        }
        self.await_returns();
        self.await_requests();
        self.await_convergence();
    }

    pub(super) fn poll_repairs(&mut self, now: u64) {
        if !self.repairs.is_watching || !now.is_multiple_of(POLL_INTERVAL_MS) {
            return;
        }
        self.poll_absences(now);
        // The decisions are checked against the placement that they were based on.
        self.poll_decisions(now);
        self.poll_placement(now);
        let granted = std::mem::take(&mut *self.repairs.granted.lock());
        granted.into_iter().for_each(|counter| self.count(counter, 1));
    }
}
