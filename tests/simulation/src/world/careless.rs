//! An operator who causes one accident after another, while the clients run.
//!
//! Each accident leaves a majority sound, so all guarantees must hold and the cluster must recover. Some runs end by
//! reverting a majority. They pass only if the cluster reports that, or still keeps all guarantees.

use std::ops::ControlFlow::{self, Break, Continue};

use warren_broker::admin::NodeChange;

use super::World;
use crate::faults::Fault;
use crate::machine::volume::Volume;
use crate::machine::{Crash, Machine};
use crate::network::Host;

/// How long the cluster may take to recover from an accident.
const RECOVERY_TIMEOUT_MS: u64 = 120_000;
/// How long the cluster may take to report a reverted majority.
const REPORT_TIMEOUT_MS: u64 = 20_000;
const POLL_INTERVAL_MS: u64 = 100;
/// The size to which the operator restores the cluster. These machines are seeds, so they always join again.
const NODES_MIN: usize = 3;
const DAY_S: i64 = 86_400;
const REVERTED: &str = "reverted_disk";

impl World {
    /// Breaks if the run has failed, or has ended with a report.
    pub(super) fn operate_carelessly(&mut self) -> ControlFlow<()> {
        self.recover()?;
        for _ in 0..self.rng.range(2, 5) {
            let mut hosts = self.shuffled_hosts();
            let (Some(host), Some(other)) = (hosts.pop(), hosts.pop()) else { break };
            if self.rng.chance_permille(400) {
                let change =
                    if self.rng.chance_permille(500) { NodeChange::Drain } else { NodeChange::Maintenance };
                let host = self.rng.of([host, other]);
                self.record_and_inject(Fault::Duty { host, change });
                self.count("Drains", 1);
                self.wait_up_to(1000);
            }
            match self.rng.range(0, 4) {
                0 => self.remove_node(host, other),
                1 => self.revert_minority(host, other)?,
                2 => self.swap_volumes(host, other),
                _ => self.skew_clock(host),
            }
            self.recover()?;
            self.leaving.clear();
            self.machines.iter_mut().for_each(|machine| machine.expected_issue = None);
        }
        self.check_scrubs();
        if self.rng.chance_permille(200) { self.revert_majority() } else { Continue(()) }
    }

    /// Removes or replaces a node, perhaps while it or another one is down.
    fn remove_node(&mut self, host: Host, other: Host) {
        let change = if self.rng.chance_permille(500) { NodeChange::Remove } else { NodeChange::Replace };
        if change == NodeChange::Replace {
            self.record_and_inject(Fault::Join);
            self.wait_up_to(3000);
        }
        if self.rng.chance_permille(500) {
            let down = self.rng.of([host, other]);
            self.power_off(down, 4000);
            self.wait_up_to(1500);
        }
        self.record_and_inject(Fault::Duty { host, change });
        self.wait_up_to(3000);
    }

    /// Reverts one disk. If `lagging` was down before, those two nodes both lack confirmed messages.
    fn revert_minority(&mut self, host: Host, lagging: Host) -> ControlFlow<()> {
        let snapshot = self.take_snapshot(host)?;
        if self.rng.chance_permille(600) {
            self.power_off(lagging, 0);
            self.restart_at.remove(&lagging);
            self.wait_up_to(5000);
            for other in self.shuffled_hosts() {
                self.power_off(other, if other == lagging { 0 } else { 6000 });
            }
        }
        self.revert(host, snapshot);
        Continue(())
    }

    fn revert_majority(&mut self) -> ControlFlow<()> {
        let mut hosts = self.shuffled_hosts();
        hosts.truncate(hosts.len() / 2 + 1);
        let mut snapshots = Vec::new();
        for host in hosts {
            snapshots.push((host, self.take_snapshot(host)?));
        }
        if !self.history.violations().is_empty() {
            return Continue(());
        }
        snapshots.into_iter().for_each(|(host, snapshot)| self.revert(host, snapshot));
        let reports = |machine: &Machine| machine.reports(REVERTED) || machine.reports("diverged");
        if !self.poll_during_accident(REPORT_TIMEOUT_MS, |world| world.members().any(reports)) {
            return Continue(());
        }
        self.count("ReportedMajorities", 1);
        self.history.excuse_violations();
        Break(())
    }

    /// Copies a volume during a restart, and then lets the copy become outdated.
    fn take_snapshot(&mut self, host: Host) -> ControlFlow<(), Volume> {
        self.power_off(host, 0);
        let Some(Ok(snapshot)) = self.machines.get(host - 1).map(Machine::snapshot_volume) else {
            self.history.violation(format_args!("failed to copy the volume of node {host}"));
            return Break(());
        };
        self.recover()?;
        self.wait_up_to(1500);
        Continue(snapshot)
    }

    fn revert(&mut self, host: Host, snapshot: Volume) {
        self.trace.record(format_args!("node {host}: its disk is reverted"));
        self.power_off(host, 500);
        if let Some(machine) = self.machines.get_mut(host - 1) {
            machine.attach(snapshot);
            machine.expected_issue = Some(REVERTED);
        }
        self.count("RevertedDisks", 1);
    }

    fn swap_volumes(&mut self, host: Host, other: Host) {
        self.trace.record(format_args!("nodes {host} and {other}: their volumes are swapped"));
        self.power_off(host, 500);
        self.power_off(other, 6000);
        if let Ok([one, other]) = self.machines.get_disjoint_mut([host - 1, other - 1]) {
            let volume = one.volume();
            one.attach(other.volume());
            other.attach(volume);
        }
        self.count("SwappedDisks", 1);
    }

    /// Sets one clock wrong for a few seconds, perhaps across a restart.
    fn skew_clock(&mut self, host: Host) {
        let skew_s = self.rng.of([120, DAY_S, 30 * DAY_S]) * self.rng.of([1_i64, -1]);
        self.set_clock(host, skew_s);
        self.wait_up_to(3000);
        if self.rng.chance_permille(300) {
            self.power_off(host, 500);
        }
        self.wait_up_to(3000);
        self.set_clock(host, 0);
        self.count(if skew_s > 0 { "ClocksAhead" } else { "ClocksBehind" }, 1);
    }

    fn set_clock(&mut self, host: Host, skew_s: i64) {
        self.trace.record(format_args!("node {host}: its clock is off by {skew_s} s"));
        if let Some(machine) = self.machines.get_mut(host - 1) {
            (machine.clock_skew_s, machine.expected_issue) = (skew_s, Some("clock_skew"));
        }
    }

    /// Waits until the cluster is whole again. The operator only undrains nodes and starts missing ones.
    fn recover(&mut self) -> ControlFlow<()> {
        let (mut obstacle, mut clear_polls) = (None, 0);
        let has_recovered = self.poll_during_accident(RECOVERY_TIMEOUT_MS, |world| {
            if world.trace.now_ms().is_multiple_of(1000) {
                world.restore_capacity();
            }
            obstacle = world.find_obstacle();
            clear_polls = if obstacle.is_none() { clear_polls + 1 } else { 0 };
            // One poll could fall between two moves, or before a node's next health check.
            clear_polls >= 8
        });
        if has_recovered {
            return Continue(());
        }
        self.history.violation(format_args!("stuck: {}; {}", obstacle.unwrap_or_default(), self.nodes()));
        Break(())
    }

    fn restore_capacity(&mut self) {
        let mut staying = 0;
        for machine in self.members().filter(|machine| !self.spare.contains(&machine.host)) {
            let nodes = machine.node().map(|node| node.admin().nodes()).unwrap_or_default();
            let duty = nodes.iter().find(|node| node.this).map(|node| node.duty);
            if duty == Some("drained") {
                machine.change_node(machine.host, NodeChange::Undrain);
            }
            staying += usize::from(duty != Some("leaving"));
        }
        if staying < NODES_MIN || self.lacks_seed() {
            self.join();
        }
    }

    fn lacks_seed(&self) -> bool {
        self.spare.first().is_some_and(|host| *host <= NODES_MIN)
    }

    /// Describes why the cluster has not recovered yet.
    fn find_obstacle(&self) -> Option<String> {
        if self.lacks_seed() {
            return Some("a seed has not joined again".to_owned());
        }
        let count = self.machines.len() - self.spare.len();
        self.members().filter(|machine| !self.spare.contains(&machine.host)).find_map(|machine| {
            check_recovered(machine, count).err().map(|reason| format!("node {}: {reason}", machine.host))
        })
    }

    /// Checks that no accident has left anything that a scrub takes for corruption.
    fn check_scrubs(&self) {
        for store in self.members().filter_map(Machine::store) {
            let mut pass = store.begin_scrub();
            if let Some(error) =
                std::iter::from_fn(|| store.scrub(&mut pass).transpose()).find_map(Result::err)
            {
                self.history.violation(format_args!("false diagnosis: {error}"));
            }
        }
    }

    /// Stops a machine, which restarts within `max_ms`.
    fn power_off(&mut self, host: Host, max_ms: u64) {
        let restart_after_ms = 1 + self.rng.range(0, max_ms);
        self.record_and_inject(Fault::Crash { hosts: vec![host], crash: Crash::Power, restart_after_ms });
        self.restart_at.insert(host, self.trace.now_ms() + restart_after_ms);
    }

    fn shuffled_hosts(&mut self) -> Vec<Host> {
        let mut hosts: Vec<Host> = self.serving.clone().filter(|host| !self.spare.contains(host)).collect();
        hosts.sort_by_cached_key(|_| self.rng.next());
        hosts
    }

    fn wait_up_to(&mut self, max_ms: u64) {
        let duration_ms = self.rng.range(max_ms / 4, max_ms);
        self.poll_during_accident(duration_ms, |_| false);
    }

    /// Like [`World::until`], but the time does not count as fault-free.
    pub(super) fn poll_during_accident(
        &mut self,
        max_ms: u64,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) -> bool {
        let hosts = Vec::from_iter(self.serving.clone());
        self.until(max_ms, |world| {
            if !world.trace.now_ms().is_multiple_of(POLL_INTERVAL_MS) {
                return false;
            }
            world.history.record_fault(&hosts);
            condition(world)
        })
    }
}

/// Checks that a node is ready, and sees `count` healthy members with settled replicas.
fn check_recovered(machine: &Machine, count: usize) -> Result<(), String> {
    let admin = machine.node().ok_or("it is down")?.admin();
    admin.ready()?;
    let nodes = admin.nodes();
    if let Some(issue) = nodes.iter().flat_map(|node| &node.troubles).next() {
        return Err(issue.text.clone());
    }
    let is_whole = nodes.len() == count
        && nodes.iter().all(|node| node.running && node.duty == "full")
        && nodes.iter().any(|node| node.this && node.name == format!("warren-{}", machine.host))
        && admin.shards().iter().all(|shard| shard.settled && shard.members.len() >= NODES_MIN);
    if is_whole { Ok(()) } else { Err("the membership has not settled".to_owned()) }
}
