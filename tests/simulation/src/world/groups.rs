//! Setup, faults and final checks for the clients of queues with message groups.

use std::collections::BTreeMap;

use warren_types::QueueHost;

use super::policies::Purpose;
use super::{FORMATION_TIMEOUT_MS, World};
use crate::faults::Fault;
use crate::groups::{Failover, GroupWorkload};
use crate::machine::{Crash, Machine};
use crate::network::Host;

/// How long the queues may go without a delivery before they count as stuck. A leader waits up to 60 s for claims.
const STALL_TIMEOUT_MS: u64 = 70_000;
/// How often the nodes' roles are inspected.
const POLL_INTERVAL_MS: u64 = 50;

/// The clients of a run, and the state of the cluster that their checks and counters depend on.
pub(super) struct GroupRun {
    pub(super) workload: GroupWorkload,
    /// The leader with the highest term so far, by queue.
    leaders: BTreeMap<usize, Leader>,
}

#[derive(Clone, Copy)]
struct Leader {
    host: Host,
    term: u64,
    seen_ms: u64,
}

impl GroupRun {
    pub(super) fn new(workload: GroupWorkload) -> Self {
        Self { workload, leaders: BTreeMap::new() }
    }

    fn poll_leaders(&mut self, machine: &Machine, now: u64) -> Option<()> {
        let (admin, id) = (machine.node()?.admin(), machine.id()?);
        let (specs, shards) = (admin.queue_specs(None), admin.shards());
        for settings in self.workload.queues.iter() {
            let (queue, name) = (settings.queue, settings.name());
            let spec = specs.iter().find(|spec| *spec.name == *name)?;
            let shard = shards.iter().find(|shard| shard.shard.map(QueueHost::Shard) == Some(spec.host))?;
            let old = self.leaders.get(&queue).copied();
            if shard.leader != Some(id) || old.is_some_and(|old| old.term > shard.term) {
                continue;
            }
            self.leaders.insert(queue, Leader { host: machine.host, term: shard.term, seen_ms: now });
            if let Some(old) = old.filter(|old| old.term < shard.term) {
                self.workload.ledger().failovers.push(Failover { queue, from_ms: old.seen_ms, to_ms: now });
            }
        }
        Some(())
    }
}

impl World {
    pub(super) fn group_workload(&self) -> Option<GroupWorkload> {
        self.groups.as_ref().map(|run| run.workload.clone())
    }

    pub(super) fn poll_groups(&mut self, now: u64) {
        let Some(run) = self.groups.as_mut().filter(|_| now.is_multiple_of(POLL_INTERVAL_MS)) else {
            return;
        };
        for machine in &self.machines {
            if machine.is_up() && machine.node().is_none() {
                // The node is starting or shutting down.
                self.history.record_fault(&[machine.host]);
            } else if self.serving.contains(&machine.host) && !self.paused_until.contains_key(&machine.host) {
                run.poll_leaders(machine, now);
            }
        }
    }

    /// Schedules the first policy of each queue whose grouping changes later.
    pub(super) fn schedule_first_groupings(&mut self) {
        let Some(workload) = self.group_workload() else { return };
        for settings in workload.queues.iter() {
            if let (Some(grouping), Some(_)) = (settings.grouping, settings.regrouping) {
                self.schedule_policy(settings.policy(grouping), Purpose::Initial);
            }
        }
    }

    /// Publishes the backlog, starts the consumers, and schedules the changes of grouping.
    pub(super) fn start_group_clients(&mut self) {
        let Some(workload) = self.group_workload() else { return };
        workload.start_publishers(&self.clients, &mut self.rng);
        let backlog: u64 = workload.queues.iter().map(|settings| settings.backlog).sum();
        let has_messages = self.until(FORMATION_TIMEOUT_MS, |world| {
            world.trace.now_ms().is_multiple_of(20) && workload.ledger().counts().0 > backlog
        });
        if !has_messages {
            self.history.violation(format_args!("stuck: failed to publish to the grouped queues"));
        }
        workload.start_consumers(&self.clients, &mut self.rng);
        for settings in workload.queues.iter() {
            if let Some(grouping) = settings.regrouping {
                self.schedule_policy(settings.policy(grouping), Purpose::Regroup(settings.queue));
            }
        }
    }

    /// Injects a fault into the leader of the first queue. The nemesis picks its targets at random.
    pub(super) fn disturb_group_leader(&mut self) {
        let Some(Leader { host, .. }) = self.groups.as_ref().and_then(|run| run.leaders.get(&0).copied())
        else {
            return;
        };
        let others = (1..=self.machines.len()).filter(|other| *other != host);
        let links: Vec<_> = others.flat_map(|other| [(host, other), (other, host)]).collect();
        // A leader that restarts before the election may win it, and then commits its last entries.
        let restart_after_ms = self.rng.of([300, 2000, 2000]);
        let crash = Fault::Crash { hosts: vec![host], crash: Crash::Process, restart_after_ms };
        // Longer than the 3 s for which a new leader holds a silent node's deliveries.
        let long_ms = self.rng.range(4500, 6000);
        self.await_publish_in_flight();
        let fault = match self.rng.range(0, 20) {
            0..5 => {
                // The leader receives acks from its own clients that it can never commit.
                let duration_ms = self.rng.range(100, 500);
                self.record_and_inject(Fault::Cut { links, duration_ms });
                self.until(duration_ms - 1, |_| false);
                crash
            }
            5..8 => crash,
            8..11 => Fault::Cut { links, duration_ms: long_ms },
            11..13 => Fault::Pause { host, suspended: self.rng.chance_permille(500), duration_ms: long_ms },
            13..17 => Fault::TransferLeadership { host },
            17 => Fault::Wipe { host, restart_after_ms: 300 },
            _ => return,
        };
        self.record_and_inject(fault);
    }

    /// Waits until the queues have drained, and checks the clients' history.
    pub(super) fn finish_groups(&mut self) {
        let Some(workload) = self.group_workload() else { return };
        loop {
            let before = workload.ledger().settled_count();
            let has_drained = self.until(STALL_TIMEOUT_MS, |world| {
                world.trace.now_ms().is_multiple_of(100) && workload.ledger().find_undrained().is_none()
            });
            if has_drained || workload.ledger().settled_count() == before {
                break;
            }
        }
        let mut ledger = workload.ledger();
        if let Some(problem) = ledger.find_undrained() {
            self.history.violation(format_args!("{problem}"));
        }
        ledger.check_outcome();
    }
}
