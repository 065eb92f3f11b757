//! Counts the planner's decisions, and checks that each repair was due and allowed.

use std::sync::Arc;

use crate::network::Host;
use crate::world::World;

const REPAIR: &str = "repairing a replica";
/// The counter for each kind of decision.
const COUNTERS: [(&str, &str); 8] = [
    (REPAIR, "Repairs"),
    ("cancelling a move", "CancelledMoves"),
    ("moving a replica", "BalancingMoves"),
    ("freeing a disk", "SpaceMoves"),
    ("adding a replica", "AddedReplicas"),
    ("dropping a replica", "DroppedReplicas"),
    ("changing a shard's number of replicas", "ShardCopyChanges"),
    ("changing the metadata voters", "VoterChanges"),
];
/// How old the facts may be on which a decision is based.
const VIEW_AGE_MAX_MS: u64 = 1500;

/// A decision as the timeline shows it.
pub(super) struct Decision {
    action: &'static str,
    summary: String,
}

impl World {
    pub(super) fn poll_decisions(&mut self, now: u64) {
        self.subscribe_to_decisions();
        let since_ms = self.repairs.outage_since_ms.unwrap_or(now);
        self.repairs.outage_since_ms = self.has_outage(now).then_some(since_ms);
        let decisions = std::mem::take(&mut *self.repairs.decisions.lock());
        for Decision { action, summary } in decisions {
            self.trace.record(format_args!("{summary}"));
            let counter = COUNTERS.iter().find(|(known, _)| *known == action);
            self.count(counter.map_or("OtherDecisions", |(_, counter)| counter), 1);
            if action == REPAIR {
                self.check_repair(&summary, now);
            }
        }
    }

    fn subscribe_to_decisions(&mut self) {
        for machine in self.machines.iter().filter(|machine| machine.node().is_some()) {
            if self.repairs.subscriptions.insert(machine.host, machine.starts) == Some(machine.starts) {
                continue;
            }
            let decisions = Arc::clone(&self.repairs.decisions);
            machine.with_admin(|admin| {
                let mut made = admin.placement_decisions();
                async move {
                    while let Ok(one) = made.recv().await {
                        decisions.lock().push(Decision { action: one.action, summary: one.summary });
                    }
                }
            });
        }
    }

    fn check_repair(&mut self, summary: &str, now: u64) {
        let run = &mut self.repairs;
        let lost = self.serving.clone().find(|host| summary.contains(&format!("because warren-{host} ")));
        if !lost.is_some_and(|host| run.absences.justifies_repair(host, now, run.delay_ms)) {
            self.history.violation(format_args!("needless repair: {summary}"));
        }
        if run.outage_since_ms.is_some_and(|since_ms| since_ms + VIEW_AGE_MAX_MS <= now) {
            self.history.violation(format_args!("repair during an outage: {summary}"));
        }
        run.repaired.extend(lost);
    }

    /// Whether over a third of the nodes that hold replicas are missing, or a whole zone of several.
    fn has_outage(&self, now: u64) -> bool {
        let (holders, zones) = (self.repairs.placement.holders(), &self.repairs.zones);
        let is_missing = |host: &&Host| self.is_known_missing(**host, now);
        let lacks_zone = zones.values().any(|zone| {
            let members = Vec::from_iter(holders.iter().filter(|host| zones.get(host) == Some(zone)));
            members.len() > 1 && members.iter().all(is_missing)
        });
        lacks_zone || holders.iter().filter(is_missing).count() * 3 > holders.len()
    }
}
