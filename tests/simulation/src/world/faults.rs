//! Runs the fault schedule of a single cluster, and injects and heals the faults.

use super::World;
use crate::faults::{Fault, Nemesis};
use crate::machine::{Crash, Shortage};
use crate::mix::Workload;
use crate::network::Host;

/// How often a continuing fault is recorded in the history.
const FAULT_RECORD_INTERVAL_MS: u64 = 100;
/// How long the first fault of a short run waits for the clients' first messages.
const WARM_UP_TIMEOUT_MS: u64 = 40_000;
/// How long a fault waits for a publish.
const MAX_FAULT_DELAY_MS: u64 = 150;

impl World {
    pub(super) fn inject_faults(&mut self) {
        let nemesis = Nemesis::new(self.rng.fork(), self.machines.len(), self.moves, self.mix.theme);
        if !self.mix.is_short() {
            let extra_duration_ms = self.moves.extra_duration_ms() + nemesis.extra_duration_ms();
            let duration_ms = self.rng.range(6_000, 25_000) + extra_duration_ms;
            return self.run_nemesis(nemesis, 1500, duration_ms);
        }
        // The first fault must find attached links, and messages in segment files.
        let ready_ms = self.trace.now_ms() + self.rng.range(300, 1000);
        self.until(WARM_UP_TIMEOUT_MS, |world| {
            world.trace.now_ms() >= ready_ms
                && (!world.mix.has(Workload::Amqp10) || world.history.amqp10_progress().accepted > 0)
                && world.streams.as_ref().is_none_or(|run| run.has_segments())
        });
        if self.rng.chance_permille(200) {
            self.lose_uncommitted_entries();
        } else if self.groups.is_some() && (self.streams.is_none() || self.rng.chance_permille(500)) {
            self.disturb_group_leader();
        } else {
            self.disturb_streams();
        }
        let (first_after_ms, duration_ms) = (self.rng.range(100, 1200), self.rng.range(2500, 5000));
        self.run_nemesis(nemesis.dense(), first_after_ms, duration_ms);
    }

    /// Stalls every disk while the network works, and then cuts the power. Clients must not have seen any effect of the
    /// entries that are lost.
    fn lose_uncommitted_entries(&mut self) {
        let (hosts, duration_ms) = (Vec::from_iter(self.serving.clone()), self.rng.range(200, 700));
        self.await_publish_in_flight();
        for host in &hosts {
            self.record_and_inject(Fault::SlowDisk { host: *host, sync_ms: 10_000, duration_ms });
        }
        self.until(duration_ms - 1, |_| false);
        self.record_and_inject(Fault::Crash { hosts, crash: Crash::Power, restart_after_ms: 200 });
    }

    fn run_nemesis(&mut self, mut nemesis: Nemesis, first_after_ms: u64, duration_ms: u64) {
        let end = self.trace.now_ms() + duration_ms;
        let mut next = self.trace.now_ms() + first_after_ms;
        while self.trace.now_ms() < end {
            self.tick();
            if self.trace.now_ms() >= next && self.trace.now_ms() >= self.quiet_until {
                if self.mix.is_short() {
                    self.await_publish_in_flight();
                }
                self.maybe_add_shard();
                let fault = self.restart_with_parked().unwrap_or_else(|| nemesis.next());
                self.record_and_inject(fault);
                next = self.trace.now_ms() + nemesis.pause();
            }
        }
    }

    /// Delays a fault until shortly after the next publish. Publishers are idle most of the time, so a fault at a
    /// random time would rarely interrupt a commit or a delivery.
    pub(super) fn await_publish_in_flight(&mut self) {
        let before = self.published_count();
        self.until(MAX_FAULT_DELAY_MS, |world| world.published_count() > before);
        let offset_ms = self.rng.range(1, 9);
        self.until(offset_ms, |_| false);
    }

    pub(super) fn record_and_inject(&mut self, fault: Fault) {
        self.trace.record(format_args!("{fault:?}"));
        self.faults += 1;
        self.streams.iter_mut().for_each(|run| run.record_fault(&fault));
        self.queue_history.has_disk_pressure |= matches!(
            fault,
            Fault::FullDisk { .. } | Fault::Shortage { of: Shortage::Disk | Shortage::WholeDisk, .. }
        );
        let now = self.trace.now_ms();
        match fault {
            Fault::Crash { hosts, crash, restart_after_ms } => {
                for host in hosts {
                    if self.is_up(host) {
                        self.restart_delay_ms.insert(host, restart_after_ms);
                        self.kill_node(host, crash);
                    }
                }
            }
            Fault::PowerLossInWrite { host, calls, restart_after_ms } => {
                self.restart_delay_ms.insert(host, restart_after_ms);
                if let Some(machine) = self.machines.get(host - 1).filter(|machine| machine.is_up()) {
                    machine.disk.cut_power_after(calls);
                }
            }
            Fault::Stop { host, restart_after_ms } => {
                self.restart_delay_ms.insert(host, restart_after_ms);
                self.history.record_fault(&[host]);
                self.history.record_shutdown(host);
                if let Some(machine) = self.machines.get_mut(host - 1) {
                    machine.stop();
                }
            }
            Fault::Pause { host, suspended, duration_ms } => {
                if self.is_up(host) {
                    self.paused_until.insert(host, now + duration_ms);
                    if suspended {
                        self.suspended_since.entry(host).or_insert(now);
                    }
                }
            }
            Fault::Cut { links, duration_ms } => {
                for (from, to) in links {
                    self.net.cut(from, to);
                    self.cut.extend([from, to]);
                }
                self.heal_at = Some(now + duration_ms);
            }
            Fault::Reject { links, duration_ms } => {
                for (from, to) in links {
                    self.net.reject(from, to);
                    self.cut.extend([from, to]);
                }
                self.heal_at = Some(now + duration_ms);
            }
            Fault::Slow { links, delay_ms, duration_ms } => {
                for (from, to) in links {
                    self.net.slow(from, to, delay_ms / 2..=delay_ms);
                    self.cut.extend([from, to]);
                }
                self.heal_at = Some(now + duration_ms);
            }
            Fault::Reset { host } => {
                self.net.reset_some(host);
                self.history.record_fault(&[host]);
            }
            Fault::SlowDisk { host, sync_ms, duration_ms } => {
                if let Some(machine) = self.machines.get_mut(host - 1) {
                    machine.sync_ms = sync_ms;
                }
                self.disk_until.insert(host, now + duration_ms);
            }
            Fault::BrokenDisk { host, duration_ms } | Fault::FullDisk { host, duration_ms } => {
                if let Some(machine) = self.machines.get_mut(host - 1) {
                    match fault {
                        Fault::FullDisk { .. } => machine.disk.set_full(true),
                        _ => machine.disk.set_broken(true),
                    }
                }
                self.failing_disks.insert(host);
                self.disk_until.insert(host, now + duration_ms);
            }
            Fault::Shortage { hosts, of, duration_ms } => {
                for host in hosts {
                    if let Some(machine) = self.machines.get_mut(host - 1) {
                        machine.set_shortage(of);
                    }
                    self.shortage_until.insert(host, now + duration_ms);
                }
            }
            Fault::Join => self.join(),
            Fault::Duty { host, change } => self.change_membership(host, change),
            Fault::Wipe { host, restart_after_ms } => self.wipe(host, restart_after_ms),
            Fault::TransferLeadership { host } => {
                self.history.record_fault(&[]);
                if let Some(machine) = self.machines.get(host - 1) {
                    machine.transfer_leadership();
                }
            }
            Fault::Quiet { duration_ms } => {
                self.faults -= 1;
                self.heal_all();
                self.quiet_until = now + duration_ms;
            }
        }
    }

    /// Ends the faults whose time is up.
    pub(super) fn heal_expired(&mut self, now: u64) {
        self.paused_until.retain(|_, until| *until > now);
        if self.heal_at.is_some_and(|at| at <= now) {
            self.heal_at = None;
            self.cut.clear();
            self.net.heal();
        }
        let well: Vec<Host> =
            self.disk_until.iter().filter(|(_, until)| **until <= now).map(|(host, _)| *host).collect();
        for host in well {
            self.disk_until.remove(&host);
            // A node that has detected a disk failure may not have reported it yet.
            let ends = self.failing_disks.remove(&host);
            if let Some(machine) = self.machines.get_mut(host - 1) {
                machine.disk.set_broken(false);
                machine.disk.set_full(false);
                machine.sync_ms = 3;
            }
            if ends && self.is_up(host) {
                self.kill_node(host, Crash::Process);
            }
        }
        let machines = &mut self.machines;
        self.shortage_until.retain(|host, until| {
            let machine = machines.get_mut(*host - 1).filter(|_| *until <= now);
            machine.map(|machine| machine.set_shortage(Shortage::Nothing)).is_none()
        });
        let back: Vec<Host> =
            self.restart_at.iter().filter(|(_, at)| **at <= now).map(|(host, _)| *host).collect();
        for host in back {
            self.restart_at.remove(&host);
            self.start(host);
        }
        if now.is_multiple_of(FAULT_RECORD_INTERVAL_MS) {
            let mut hosts: Vec<Host> =
                self.restart_at.keys().chain(self.paused_until.keys()).copied().collect();
            hosts.extend(self.disk_until.keys().chain(self.shortage_until.keys()).chain(&self.cut));
            if hosts.is_empty() {
                self.history.record_faults_ended();
            } else {
                self.history.record_fault(&hosts);
            }
        }
    }

    fn heal_all(&mut self) {
        let now = self.trace.now_ms();
        self.heal_at = Some(now);
        self.paused_until.clear();
        self.disk_until.values_mut().chain(self.shortage_until.values_mut()).for_each(|until| *until = now);
        self.restart_at.values_mut().for_each(|at| *at = now);
    }

    pub(super) fn end_faults(&mut self) {
        self.trace.record(format_args!("no more faults"));
        self.heal_all();
        for machine in &self.machines {
            // Cancel any scheduled power failure.
            machine.disk.cut_power_after(u64::MAX);
        }
    }
}
