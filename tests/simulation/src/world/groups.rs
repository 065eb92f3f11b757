//! Setup, faults and final checks for runs with message groups. These runs are short and their faults are dense.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use warren_broker::admin::PolicyInfo;
use warren_types::QueueHost;

use super::{FINAL_CONFIRM_TIMEOUT_MS, FORMATION_TIMEOUT_MS, World};
use crate::faults::{Fault, Nemesis};
use crate::groups::{Counter, Failover, GroupWorkload, Grouping, Settings};
use crate::machine::{Crash, Machine};
use crate::network::Host;

/// How long the queues may go without a delivery before they count as stuck. A leader waits up to 60 s for claims.
const STALL_TIMEOUT_MS: u64 = 70_000;
/// How often the nodes' roles and policies are inspected.
const POLL_INTERVAL_MS: u64 = 50;
/// How long a request to set a policy may take before it is repeated through another node.
const POLICY_RETRY_MS: u64 = 500;

/// The clients of a run, and the state of the cluster that their checks and counters depend on.
pub(super) struct GroupRun {
    pub(super) workload: GroupWorkload,
    /// The leader with the highest term so far, by queue.
    leaders: BTreeMap<usize, Leader>,
    policies: Vec<Rollout>,
}

#[derive(Clone, Copy)]
struct Leader {
    host: Host,
    term: u64,
    seen_ms: u64,
}

/// A policy that an operator sets.
struct Rollout {
    policy: PolicyInfo,
    /// The queue whose grouping the policy changes, unless it is the queue's initial policy.
    regroups: Option<usize>,
    /// When the next request is sent, unless a node has the policy by then.
    request_ms: u64,
    /// The machines that had the policy when they were last inspected.
    hosts: BTreeSet<Host>,
}

impl GroupRun {
    pub(super) fn new(workload: GroupWorkload) -> Self {
        Self { workload, leaders: BTreeMap::new(), policies: Vec::new() }
    }

    fn schedule_policy(&mut self, settings: &Settings, grouping: Grouping, request_ms: u64) {
        let regroups = (settings.regrouping == Some(grouping)).then_some(settings.queue);
        let policy = settings.policy(grouping);
        self.policies.push(Rollout { policy, regroups, request_ms, hosts: BTreeSet::new() });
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
            } else if !self.paused_until.contains_key(&machine.host) {
                run.poll_leaders(machine, now);
            }
        }
        for rollout in &mut run.policies {
            for machine in &self.machines {
                let Some(node) = machine.node() else { continue };
                if node.admin().policies(None, false).iter().any(|one| one.name == rollout.policy.name) {
                    rollout.hosts.insert(machine.host);
                } else {
                    rollout.hosts.remove(&machine.host);
                }
            }
            if rollout.hosts.is_empty() && now >= rollout.request_ms {
                rollout.request_ms = now + POLICY_RETRY_MS;
                let Some(machine) = self.machines.get(self.rng.index(self.machines.len())) else { continue };
                let (policy, trace) = (rollout.policy.clone(), self.trace.clone());
                trace.record(format_args!("setting policy {} through node {}", policy.name, machine.host));
                machine.with_admin(|admin| async move {
                    let result = admin.put_policy(policy).await;
                    trace.record(format_args!("set policy: {result:?}"));
                });
                if let Some(queue) = rollout.regroups {
                    run.workload.ledger().regrouping_ms.entry(queue).or_insert((now, u64::MAX));
                }
            }
            // A node whose catalogue lags behind may become the leader, and then uses the old grouping.
            let mut running = self.machines.iter().filter(|machine| machine.is_up());
            let is_pending =
                rollout.hosts.is_empty() || running.any(|one| !rollout.hosts.contains(&one.host));
            let mut ledger = run.workload.ledger();
            let period = rollout.regroups.and_then(|queue| ledger.regrouping_ms.get_mut(&queue));
            if let Some((_, to_ms)) = period.filter(|_| is_pending) {
                *to_ms = now + 2 * POLL_INTERVAL_MS;
            }
        }
    }

    /// Sets the initial policies, publishes the backlog, and starts the consumers.
    pub(super) fn start_group_clients(&mut self, workload: &GroupWorkload) {
        for settings in workload.queues.iter().filter(|settings| settings.regrouping.is_some()) {
            if let (Some(run), Some(grouping)) = (&mut self.groups, settings.grouping) {
                run.schedule_policy(settings, grouping, 0);
            }
        }
        let has_policies = self.until(FORMATION_TIMEOUT_MS, |world| {
            let nodes = world.machines.iter().filter(|machine| machine.is_up()).count();
            world.groups.iter().flat_map(|run| &run.policies).all(|rollout| rollout.hosts.len() == nodes)
        });
        workload.start_publishers(&self.clients, &mut self.rng);
        let backlog: u64 = workload.queues.iter().map(|settings| settings.backlog).sum();
        let has_messages = self.until(FORMATION_TIMEOUT_MS, |world| {
            world.trace.now_ms().is_multiple_of(20) && workload.ledger().counts().0 > backlog
        });
        if !has_policies || !has_messages {
            self.history.violation(format_args!("stuck: failed to set the policies or to publish"));
        }
        workload.start_consumers(&self.clients, &mut self.rng);
        for settings in workload.queues.iter() {
            if let (Some(run), Some(grouping)) = (&mut self.groups, settings.regrouping) {
                run.schedule_policy(settings, grouping, self.trace.now_ms() + self.rng.range(0, 2000));
            }
        }
    }

    pub(super) fn inject_group_faults(&mut self) {
        let nemesis = Nemesis::new(self.rng.fork(), self.machines.len(), self.moves, self.theme).dense();
        let warm_up_ms = self.rng.range(400, 1200);
        self.until(warm_up_ms, |_| false);
        self.disturb_leader();
        let (first_after_ms, duration_ms) = (self.rng.range(300, 2000), self.rng.range(2500, 4500));
        self.run_nemesis(nemesis, first_after_ms, duration_ms);
    }

    /// Injects a fault into the leader of the first queue. The nemesis picks its targets at random.
    fn disturb_leader(&mut self) {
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

    fn record_and_inject(&mut self, fault: Fault) {
        self.trace.record(format_args!("{fault:?}"));
        self.inject(fault);
    }

    /// Stops the publishers, waits until the queues have drained, and checks the clients' history.
    pub(super) fn finish_groups(&mut self, workload: &GroupWorkload) {
        let controls = self.context.controls.clone();
        controls.stop.store(true, Ordering::Relaxed);
        if !self.until(FINAL_CONFIRM_TIMEOUT_MS, |_| controls.publishers.load(Ordering::Relaxed) == 0) {
            self.history.violation(format_args!("stuck: a publisher has no confirm"));
        }
        workload.start_draining(&self.clients, &mut self.rng);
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
        ledger.count(Counter::LostDisks, self.wiped.into());
        ledger.check_outcome();
    }
}
