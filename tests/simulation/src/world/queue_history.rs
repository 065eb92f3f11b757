//! Connects the history workload and the history policy to the nodes, and watches for removals that nobody has
//! asked for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::World;
use crate::clients::ClientContext;
use crate::faults::{Fault, Theme};
use crate::machine::{Crash, Machine};
use crate::mix::{Mix, Workload};
use crate::network::Host;
use crate::queue_history::{AdminClient, HistoryWorkload, policy};
use crate::rng::Rng;
use crate::runtime::NodeRuntime;

/// How long the operator may take for its last step and the final checks.
const FINISH_TIMEOUT_MS: u64 = 120_000;
/// How often the drop counters are read until a disk is short of space. From then on a crash must not hide a drop.
const POLL_INTERVAL_MS: u64 = 200;

pub(super) struct HistoryRun {
    pub(super) workload: Option<HistoryWorkload>,
    admin: AdminClient,
    /// A separate generator, so that history does not change the other choices of a seed.
    rng: Rng,
    /// 1 once the history policy is set.
    policies: Arc<AtomicU64>,
    /// Whether a disk has been short of space in this run.
    pub(super) has_disk_pressure: bool,
    /// Whether all nodes have been restarted while a job was parked.
    has_restarted: bool,
    /// The number of entries that each process has dropped because of disk pressure, by machine and start.
    drops: BTreeMap<(Host, u64), u64>,
}

impl HistoryRun {
    pub(super) fn new(mix: &Mix, context: &ClientContext, clients: &NodeRuntime) -> Self {
        let (mut rng, admin) = (Rng::new(mix.history_seed), AdminClient::new(context.trace.clone()));
        let policies = Arc::new(AtomicU64::new(0));
        if mix.has_history_policy {
            let enable = policy::enable(context.clone(), admin.clone(), rng.fork());
            let policies = Arc::clone(&policies);
            clients.spawn(async move {
                enable.await;
                policies.store(1, Ordering::Relaxed);
            });
        }
        let workload = mix
            .has(Workload::History)
            .then(|| HistoryWorkload::new(context.clone(), admin.clone(), &mut rng));
        Self {
            workload,
            admin,
            rng,
            policies,
            has_disk_pressure: false,
            has_restarted: false,
            drops: BTreeMap::new(),
        }
    }

    pub(super) fn start(&mut self, clients: &NodeRuntime) {
        if let Some(workload) = &self.workload {
            workload.start(clients, &mut self.rng);
        }
    }

    pub(super) fn counters(&self) -> BTreeMap<String, u64> {
        let mut counters = self.workload.as_ref().map(|one| one.ledger().counters()).unwrap_or_default();
        counters.insert("HistoryPolicies".to_owned(), self.policies.load(Ordering::Relaxed));
        counters.extend(self.workload.as_ref().map(|one| ("ParkedReturned".to_owned(), one.jobs().returned)));
        counters.insert("ParkedRestarts".to_owned(), self.has_restarted.into());
        counters.insert("HistoryDiskDrops".to_owned(), self.drops.values().sum());
        counters
    }
}

impl World {
    /// Runs after the nodes' turns, so that it sees a drop before the node can crash.
    pub(super) fn poll_queue_history(&mut self, now: u64) {
        for request in self.queue_history.admin.take_requests() {
            let is_running = |machine: &&Machine| {
                self.serving.contains(&machine.host)
                    && machine.node().is_some()
                    && !self.paused_until.contains_key(&machine.host)
            };
            let running: Vec<_> = self.machines.iter().filter(is_running).collect();
            if let Some(machine) = running.get(self.queue_history.rng.index(running.len())) {
                machine.with_admin(request);
            }
        }
        if now.is_multiple_of(POLL_INTERVAL_MS) {
            self.check_removal_causes();
        }
        let run = &mut self.queue_history;
        let Some(workload) = &run.workload else { return };
        workload.jobs().may_evict = run.has_disk_pressure;
        let mut ledger = workload.ledger();
        ledger.has_clock_skew |= self.machines.iter().any(|machine| machine.clock_skew_s != 0);
        if !run.has_disk_pressure && !now.is_multiple_of(POLL_INTERVAL_MS) {
            return;
        }
        for machine in &self.machines {
            if run.has_disk_pressure && machine.is_stopping() && !self.shortage_until.is_empty() {
                // The node may still lead, but its counters cannot be read.
                ledger.allowed_drops = u64::MAX;
            }
            let Some(node) = machine.node() else { continue };
            let traffic = node.admin().local_traffic().total;
            let unexplained = if run.has_disk_pressure { 0 } else { traffic.drop_history_disk };
            if unexplained + traffic.drop_history_max_bytes + traffic.drop_history_index_size > 0 {
                self.history
                    .violation(format_args!("dropped: node {} has no reason: {traffic:?}", machine.host));
            }
            run.drops.insert((machine.host, machine.starts), traffic.drop_history_disk);
        }
        ledger.allowed_drops = ledger.allowed_drops.max(run.drops.values().sum());
    }

    /// Returns a crash of all nodes, once in a run, if a job is parked. Only their stores have it afterwards.
    pub(super) fn restart_with_parked(&mut self) -> Option<Fault> {
        let run = &mut self.queue_history;
        let may_crash = matches!(self.mix.theme, Theme::Dense | Theme::Long | Theme::MembershipChurn);
        if !may_crash || run.has_restarted || !run.workload.as_ref()?.jobs().has_parked {
            return None;
        }
        run.has_restarted = true;
        let crash = if run.rng.chance_permille(500) { Crash::Power } else { Crash::Process };
        Some(Fault::Crash { hosts: (1..=self.machines.len()).collect(), crash, restart_after_ms: 200 })
    }

    /// Fails if a node has removed a message for a cause that no client, operator or setting has asked for.
    fn check_removal_causes(&self) {
        for machine in &self.machines {
            let Some(node) = machine.node() else { continue };
            let done = node.admin().local_traffic().total;
            let dropped = done.drop_undeliverable
                + done.drop_dead_unroutable
                + done.drop_dead_refused
                + done.drop_cycle;
            // No workload limits its parked messages or its virtual host, and nothing is parked under a hold.
            let unrequested = [
                if self.mix.has_hold { 0 } else { dropped },
                if self.queue_history.has_disk_pressure { 0 } else { done.evict_parked_disk },
                done.evict_parked_max_bytes + done.evict_parked_index_size + done.drop_parked_limit,
            ];
            if unrequested != [0; 3] {
                self.history
                    .violation(format_args!("unrequested: node {} has removed {done:?}", machine.host));
            }
        }
    }

    /// Waits for the operator's final checks.
    pub(super) fn finish_queue_history(&mut self) {
        let Some(workload) = self.queue_history.workload.clone() else { return };
        if !self.until(FINISH_TIMEOUT_MS, |_| workload.ledger().is_finished) {
            let failure = self.queue_history.admin.last_failure();
            self.history.violation(format_args!("stuck: the history's operator has not finished: {failure}"));
        }
        if !self.until(FINISH_TIMEOUT_MS, |_| workload.jobs().is_finished) {
            let (missing, failure) = (workload.jobs().missing(), self.queue_history.admin.last_failure());
            self.history.violation(format_args!(
                "lost: the jobs {missing:?} are neither acked nor parked: {failure}"
            ));
        }
    }
}
