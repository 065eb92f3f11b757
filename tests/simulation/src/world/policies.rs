//! An operator who sets policies, before the clients start and during the faults.

use std::collections::BTreeSet;

use warren_broker::admin::PolicyInfo;

use super::World;
use crate::network::Host;

/// How often the nodes' policies are inspected.
const POLL_INTERVAL_MS: u64 = 50;
/// How long a request to set a policy may take before it is repeated through another node.
const RETRY_INTERVAL_MS: u64 = 500;
/// The period after the clients' start in which policies change.
const CHANGE_PERIOD_MS: u64 = 2500;

/// A policy that the operator sets.
pub(super) struct Rollout {
    policy: PolicyInfo,
    purpose: Purpose,
    /// When the next request is sent, unless a node has the policy by then.
    request_ms: u64,
    /// The machines that had the policy when they were last inspected.
    hosts: BTreeSet<Host>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The policy is set before the clients start.
    Initial,
    /// The policy changes the settings of this shared queue.
    Change(usize),
    /// The policy changes the grouping of this queue of the groups workload.
    Regroup(usize),
}

impl World {
    pub(super) fn schedule_policy(&mut self, policy: PolicyInfo, purpose: Purpose) {
        let delay_ms = if purpose == Purpose::Initial { 0 } else { self.rng.range(0, CHANGE_PERIOD_MS) };
        let request_ms = self.trace.now_ms() + delay_ms;
        self.policies.push(Rollout { policy, purpose, request_ms, hosts: BTreeSet::new() });
    }

    /// Whether every running node has every scheduled policy.
    pub(super) fn has_policies(&self) -> bool {
        self.policies.iter().all(|rollout| self.is_complete(rollout))
    }

    fn is_complete(&self, rollout: &Rollout) -> bool {
        let mut running = self.members().filter(|machine| machine.is_up());
        !rollout.hosts.is_empty() && running.all(|machine| rollout.hosts.contains(&machine.host))
    }

    pub(super) fn poll_policies(&mut self, now: u64) {
        if self.policies.is_empty() || !now.is_multiple_of(POLL_INTERVAL_MS) {
            return;
        }
        let mut rollouts = std::mem::take(&mut self.policies);
        for machine in self.members() {
            let Some(policies) = machine.node().map(|node| node.admin().policies(None, false)) else {
                continue;
            };
            for rollout in &mut rollouts {
                if policies.iter().any(|one| one.name == rollout.policy.name) {
                    rollout.hosts.insert(machine.host);
                } else {
                    rollout.hosts.remove(&machine.host);
                }
            }
        }
        for rollout in &mut rollouts {
            if rollout.hosts.is_empty() && now >= rollout.request_ms {
                rollout.request_ms = now + RETRY_INTERVAL_MS;
                self.request_policy(rollout, now);
            }
            // A node whose catalogue lags behind may become the leader, and then uses the old grouping.
            if let (Purpose::Regroup(queue), Some(run)) = (rollout.purpose, &self.groups)
                && !self.is_complete(rollout)
                && let Some((_, to_ms)) = run.workload.ledger().regrouping_ms.get_mut(&queue)
            {
                *to_ms = now + 2 * POLL_INTERVAL_MS;
            }
        }
        self.policies = rollouts;
    }

    fn request_policy(&mut self, rollout: &Rollout, now: u64) {
        let (policy, trace) = (rollout.policy.clone(), self.trace.clone());
        let Some(machine) = self.random_member() else { return };
        trace.record(format_args!("setting policy {} through node {}", policy.name, machine.host));
        machine.with_admin(|admin| async move {
            let result = admin.put_policy(policy).await;
            trace.record(format_args!("set policy: {result:?}"));
        });
        match (rollout.purpose, &self.groups) {
            (Purpose::Regroup(queue), Some(run)) => {
                run.workload.ledger().regrouping_ms.entry(queue).or_insert((now, u64::MAX));
            }
            (Purpose::Change(queue), _) => {
                let has_messages = self.history.outstanding().contains_key(&queue);
                self.count("BacklogPolicyChanges", has_messages.into());
            }
            (Purpose::Initial | Purpose::Regroup(_), _) => {}
        }
    }
}
