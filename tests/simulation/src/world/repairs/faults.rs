//! Stops, isolates and adds nodes. No group ever loses its majority permanently.

use std::collections::BTreeSet;

use crate::faults::Fault;
use crate::machine::{Crash, Machine};
use crate::network::Host;
use crate::world::World;

/// The duration of a fault that the schedule ends itself, or never.
const UNLIMITED_MS: u64 = u32::MAX as u64;
/// How long the other nodes may take to notice that a process has ended.
const CRASH_DETECTION_MS: u64 = 500;
/// The same for a graceful shutdown, and for a machine that stops responding.
const SLOW_DETECTION_MS: u64 = 15_000;
/// How long the schedule waits for a repair that may be impossible, beyond the repair delay.
const REPAIR_WAIT_MS: u64 = 4000;
/// How long the nodes may take to return after the last fault.
const RETURN_TIMEOUT_MS: u64 = 60_000;
/// The number of nodes that always survive.
const SURVIVORS_MIN: usize = 3;

/// How a node goes missing.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Exit {
    #[default]
    Crash,
    PowerLoss,
    Shutdown,
    Partition,
}

impl World {
    /// Stops a node permanently, once the cluster has repaired the last such loss.
    pub(super) fn lose_node(&mut self) {
        let is_repaired = |world: &mut Self| {
            let (placement, dead) = (&world.repairs.placement, &world.repairs.dead);
            placement.is_settled
                && dead.is_disjoint(&placement.holders())
                && dead.is_disjoint(&placement.voters)
        };
        if self.survivors().len() <= SURVIVORS_MIN
            || !self.until(self.repairs.delay_ms + REPAIR_WAIT_MS, is_repaired)
        {
            return self.add_node();
        }
        let exit = self.rng.of([Exit::Crash, Exit::PowerLoss, Exit::Shutdown]);
        let nodes = Vec::from_iter(self.machines.iter().map(Machine::id));
        let Some(host) = self.interrupt(exit, UNLIMITED_MS) else { return };
        self.repairs.dead.insert(host);
        self.repairs.dead_nodes.extend(nodes.get(host - 1).copied().flatten());
        self.count("LostNodes", 1);
    }

    /// Lets a node return within the repair delay.
    pub(super) fn interrupt_briefly(&mut self) {
        let (exit, duration_ms) = (self.random_exit(), self.rng.range(300, self.repairs.delay_ms - 1000));
        self.interrupt(exit, duration_ms);
    }

    /// Lets a node return while its replicas are being rebuilt. Slow disks on their new nodes leave time for that.
    pub(super) fn interrupt_until_repair(&mut self) {
        let exit = self.random_exit();
        let Some(host) = self.interrupt(exit, UNLIMITED_MS) else { return };
        let before = self.repairs.placement.shards.values().filter(|record| record.replicas.contains(&host));
        let peers = BTreeSet::from_iter(before.flat_map(|record| &record.replicas).copied());
        if self.await_repair(host) {
            let mut slow = self.survivors();
            // With several shards, every node may be a peer.
            slow.retain(|other| *other != host && (!peers.contains(other) || self.rng.chance_permille(500)));
            for host in slow {
                self.record_and_inject(Fault::SlowDisk { host, sync_ms: 2000, duration_ms: 1500 });
            }
        }
        self.end_interruption(host, 1);
    }

    /// Lets a node return when its replicas have been rebuilt.
    pub(super) fn interrupt_beyond_repair(&mut self) {
        let (exit, after_ms) = (self.random_exit(), self.rng.range(500, 4000));
        let Some(host) = self.interrupt(exit, UNLIMITED_MS) else { return };
        self.await_repair(host);
        self.end_interruption(host, after_ms);
    }

    /// Crashes two nodes for longer than the repair delay. In most placements they are over a third of the holders.
    pub(super) fn interrupt_two_nodes(&mut self) {
        let duration_ms = self.repairs.delay_ms + self.rng.range(1500, 3000);
        for _ in 0..2 {
            self.interrupt(Exit::Crash, duration_ms);
        }
        self.until(duration_ms - 500, |_| false);
        self.count("Outages", self.repairs.outage_since_ms.is_some().into());
    }

    pub(super) fn add_node(&mut self) {
        if !self.spare.is_empty() {
            self.record_and_inject(Fault::Join);
            self.count("AddedNodes", 1);
        }
    }

    pub(super) fn crowd_disk(&mut self) {
        let Some(machine) = self.pick_holder().and_then(|host| self.machines.get(host - 1)) else { return };
        self.trace.record(format_args!("node {}: its disk is 90% full", machine.host));
        machine.crowd_disk();
        self.repairs.crowded = Some(machine.host);
        self.faults += 1;
        self.count("CrowdedDisks", 1);
    }

    /// Waits until only the dead nodes are missing, and excludes those from the final checks.
    pub(super) fn await_returns(&mut self) {
        let has_ended = self.until(RETURN_TIMEOUT_MS, |world| {
            world.survivors().iter().all(|host| !world.repairs.absences.is_absent(*host))
                && world.repairs.dead.iter().all(|host| !world.is_up(*host))
        });
        if !has_ended {
            self.history
                .violation(format_args!("stuck: a node has not stopped or returned; {}", self.nodes()));
        }
        self.restart_at.retain(|host, _| !self.repairs.dead.contains(host));
        self.spare.extend(&self.repairs.dead);
        *self.context.controls.favourites.lock() = self.survivors();
    }

    /// Returns the machines that are members and not dead.
    pub(super) fn survivors(&self) -> Vec<Host> {
        let members = self.serving.clone().filter(|host| !self.spare.contains(host));
        members.filter(|host| !self.repairs.dead.contains(host)).collect()
    }

    fn random_exit(&mut self) -> Exit {
        // Partitions heal together, so only one node is isolated at a time.
        let partition = if self.heal_at.is_some() { Exit::Crash } else { Exit::Partition };
        self.rng.of([Exit::Crash, Exit::Crash, Exit::PowerLoss, Exit::Shutdown, partition])
    }

    /// Picks a present node that holds a replica, or the metadata leader.
    fn pick_holder(&mut self) -> Option<Host> {
        let placement = &self.repairs.placement;
        let present = self.reachable_machines().map(|machine| machine.host);
        let mut hosts = Vec::from_iter(present.filter(|host| !self.repairs.absences.is_absent(*host)));
        let leader = placement.metadata_leader.filter(|leader| hosts.contains(leader));
        hosts.retain(|host| placement.holders().contains(host));
        let holder = hosts.get(self.rng.index(hosts.len())).copied();
        leader.filter(|_| self.rng.chance_permille(250)).or(holder)
    }

    /// Makes a node go missing, and returns its machine.
    fn interrupt(&mut self, exit: Exit, duration_ms: u64) -> Option<Host> {
        let (host, now) = (self.pick_holder()?, self.trace.now_ms());
        let noticed_ms = now + if exit == Exit::Crash { CRASH_DETECTION_MS } else { SLOW_DETECTION_MS };
        self.repairs.absences.begin(host, now, noticed_ms, self.repairs.delay_ms);
        self.count("MissingMetadataLeaders", (self.repairs.placement.metadata_leader == Some(host)).into());
        let crash = |crash| Fault::Crash { hosts: vec![host], crash, restart_after_ms: duration_ms };
        let fault = match exit {
            Exit::Crash => crash(Crash::Process),
            Exit::PowerLoss => crash(Crash::Power),
            Exit::Shutdown => Fault::Stop { host, restart_after_ms: duration_ms },
            Exit::Partition => {
                self.repairs.isolated = Some(host);
                self.count("IsolatedNodes", 1);
                let others = self.serving.clone().filter(|other| *other != host);
                let links = others.flat_map(|other| [(host, other), (other, host)]).collect();
                Fault::Cut { links, duration_ms }
            }
        };
        self.record_and_inject(fault);
        Some(host)
    }

    /// Waits until a repair of the node's replicas begins. Returns false if none does.
    fn await_repair(&mut self, host: Host) -> bool {
        self.repairs.repaired.remove(&host);
        let timeout_ms = self.repairs.delay_ms + REPAIR_WAIT_MS;
        self.until(timeout_ms, |world| world.repairs.repaired.contains(&host))
    }

    fn end_interruption(&mut self, host: Host, after_ms: u64) {
        let at_ms = self.trace.now_ms() + after_ms;
        if self.repairs.isolated == Some(host) {
            self.heal_at = Some(at_ms);
        } else if self.is_up(host) {
            // The node is still shutting down.
            self.restart_delay_ms.insert(host, after_ms);
        } else {
            self.restart_at.insert(host, at_ms);
        }
    }
}
