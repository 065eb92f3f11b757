//! The faults in each cluster and on the link between them.

use std::collections::BTreeSet;

use warren_types::QueueHost;

use super::{Region, StandbyRun, Step};
use crate::faults::Fault;
use crate::machine::{Crash, Machine};
use crate::network::Host;
use crate::standby::Queue;

/// The period within which a round's random faults start.
const FAULT_PERIOD_MS: u64 = 2000;

/// Returns the links between two regions, in both directions.
pub(super) fn links_between(one: Region, other: Region) -> Vec<(Host, Host)> {
    one.hosts().flat_map(|from| other.hosts().flat_map(move |to| [(from, to), (to, from)])).collect()
}

impl StandbyRun {
    pub(super) fn schedule_faults(&mut self) {
        for _ in 0..self.rng.range(1, 4) {
            self.fault_times_ms.insert(self.now_ms() + self.rng.range(1, FAULT_PERIOD_MS));
        }
    }

    pub(super) fn inject_random_fault(&mut self) {
        let duration_ms = self.rng.range(100, 2000);
        match self.rng.range(0, 8) {
            0..3 => self.inject_node_fault("Primary", self.primary, duration_ms),
            3..6 => self.inject_node_fault("Standby", self.standby, duration_ms),
            _ => self.inject_link_fault(duration_ms),
        }
    }

    fn inject_node_fault(&mut self, side: &str, region: Region, duration_ms: u64) {
        let host = region.random_host(&mut self.rng);
        if !self.world.is_up(host) {
            return;
        }
        let restart_after_ms = duration_ms / 2;
        let others = region.hosts().filter(|other| *other != host);
        let links: Vec<_> = others.flat_map(|other| [(host, other), (other, host)]).collect();
        let (name, fault) = match self.rng.range(0, 11) {
            0 | 1 => ("Crashes", Fault::Crash { hosts: vec![host], crash: Crash::Process, restart_after_ms }),
            2 => ("PowerLosses", Fault::Crash { hosts: vec![host], crash: Crash::Power, restart_after_ms }),
            3 => {
                let hosts = region.hosts().collect();
                ("Blackouts", Fault::Crash { hosts, crash: Crash::Power, restart_after_ms })
            }
            4 => (
                "TornWrites",
                Fault::PowerLossInWrite { host, calls: self.rng.range(0, 6), restart_after_ms },
            ),
            5 => ("Shutdowns", Fault::Stop { host, restart_after_ms }),
            6 => ("Pauses", Fault::Pause { host, suspended: self.rng.chance_permille(500), duration_ms }),
            7 | 8 if !links.is_empty() => {
                ("Partitions", Fault::Cut { links, duration_ms: duration_ms + 1000 })
            }
            9 if !links.is_empty() => ("LeaderTransfers", Fault::TransferLeadership { host }),
            _ => ("SlowDisks", Fault::SlowDisk { host, sync_ms: self.rng.range(20, 400), duration_ms }),
        };
        self.inject(&format!("{side}{name}"), fault);
    }

    fn inject_link_fault(&mut self, duration_ms: u64) {
        let mut links = links_between(self.primary, self.standby);
        let region = if self.rng.chance_permille(500) { self.primary } else { self.standby };
        let host = region.random_host(&mut self.rng);
        match self.rng.range(0, 3) {
            0 => links.retain(|(from, _)| region.hosts().contains(from)),
            1 => links.retain(|(from, to)| *from == host || *to == host),
            _ => {}
        }
        let (name, fault) = match self.rng.range(0, 4) {
            0 | 1 => ("LinkCuts", Fault::Cut { links, duration_ms }),
            2 => ("LinkDelays", Fault::Slow { links, delay_ms: self.rng.range(100, 700), duration_ms }),
            _ => ("ConnectionResets", Fault::Reset { host }),
        };
        self.inject(name, fault);
    }

    fn inject(&mut self, counter: &str, fault: Fault) {
        self.count(counter);
        self.world.record_and_inject(fault);
    }

    /// Crashes one node of the region, or all of them.
    pub(super) fn crash_some(&mut self, region: Region) {
        let hosts = if self.rng.chance_permille(500) {
            region.hosts().collect()
        } else {
            vec![region.random_host(&mut self.rng)]
        };
        let crash = if self.rng.chance_permille(500) { Crash::Process } else { Crash::Power };
        let restart_after_ms = self.rng.range(50, 600);
        self.inject("CrashesInPromotion", Fault::Crash { hosts, crash, restart_after_ms });
    }

    /// Makes the standby receive a cut in which one shard was sampled late while messages were moving. It delays the
    /// requests from the node that samples to that shard's leader. The movers use the third node, and stay fast.
    pub(super) fn skew_cuts(&mut self) -> Step {
        let leaders: BTreeSet<Host> =
            (0..2).filter_map(|number| self.leader_of(Queue::Source(number))).collect();
        let sampler = self.world.net.last_server_of(&self.standby.hosts());
        let late = leaders.iter().copied().find(|leader| leaders.len() > 1 && Some(*leader) != sampler);
        let (Some(sampler), Some(late)) = (sampler, late) else { return Ok(()) };
        self.fill_queues()?;
        self.workload.set_rush_host(self.primary.hosts().find(|host| ![sampler, late].contains(host)));
        self.sleep(100);
        // The delay exceeds the time for which acks are batched, but not the timeout of a sample.
        let delay_ms = self.rng.range(450, 650);
        self.inject("SkewedCuts", Fault::Slow { links: vec![(sampler, late)], delay_ms, duration_ms: 2500 });
        self.await_catch_up().map(drop)
    }

    /// Returns the leader of a queue's shard, according to the first running node of the primary.
    fn leader_of(&self, queue: Queue) -> Option<Host> {
        let machines = || self.primary.hosts().filter_map(|host| self.world.machines.get(host - 1));
        let (admin, name) = (machines().find_map(Machine::node)?.admin(), queue.to_string());
        let host = admin.queue_specs(Some("/")).iter().find(|spec| *spec.name == *name)?.host;
        let shard =
            admin.shards().into_iter().find(|group| group.shard.map(QueueHost::Shard) == Some(host))?;
        let leader = shard.leader?;
        machines().find(|machine| machine.id() == Some(leader)).map(|machine| machine.host)
    }

    /// Cuts the link while the primary writes more than a small log retains.
    pub(super) fn run_outage(&mut self) -> Step {
        self.count("Outages");
        self.sever_link();
        for _ in 0..3 {
            let queues = vec![Queue::Plain, Queue::Backlog, Queue::Source(0), Queue::Source(1)];
            let burst = self.workload.clone().publish_burst(queues, 20 << 10, self.rng.fork());
            self.run_client("the confirms during an outage", burst)?;
            self.sleep(400);
        }
        self.restore_link();
        // Otherwise the promotion may meet an incomplete copy.
        if self.rng.chance_permille(600) {
            self.await_catch_up()?;
        }
        Ok(())
    }

    pub(super) fn sever_link(&mut self) {
        self.world.trace.record(format_args!("the link is down"));
        self.world.faults += 1;
        self.world.net.set_severed(links_between(self.primary, self.standby).into_iter().collect());
    }

    pub(super) fn restore_link(&mut self) {
        self.world.trace.record(format_args!("the link is up"));
        self.world.net.set_severed(BTreeSet::new());
    }

    /// Cuts the power of the primary's machines until they are revived.
    pub(super) fn kill_primary(&mut self) {
        self.world.trace.record(format_args!("nodes {:?} are lost", self.primary.hosts()));
        self.world.faults += 1;
        for host in self.primary.hosts() {
            self.world.kill_node(host, Crash::Power);
            self.world.restart_at.insert(host, u64::MAX);
        }
    }

    pub(super) fn revive(&mut self, region: Region) {
        let now = self.now_ms();
        self.world.restart_at.range_mut(region.hosts()).for_each(|(_, at)| *at = now);
    }

    /// Whether no fault affects the network, or a machine outside of `region`.
    pub(super) fn is_healthy_except(&self, region: Region) -> bool {
        let world = &self.world;
        let mut others = world.machines.iter().filter(|machine| !region.hosts().contains(&machine.host));
        world.heal_at.is_none()
            && world.paused_until.is_empty()
            && world.disk_until.is_empty()
            // This covers a power failure that is scheduled for a later write.
            && world.restart_delay_ms.is_empty()
            && others.all(|machine| machine.node().is_some_and(|node| node.admin().ready().is_ok()))
    }

    pub(super) fn heal(&mut self) {
        self.fault_times_ms.clear();
        self.world.end_faults();
    }
}
