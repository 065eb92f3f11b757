//! Records when each node was missing, from the faults that were injected.

use std::collections::BTreeMap;

use warren_broker::admin::Operator;

use crate::machine::Machine;
use crate::network::Host;
use crate::world::World;

/// How long the planner may take to notice that a node is connected again.
const RETURN_MARGIN_MS: u64 = 500;
/// How long the planner may remember a lost node that has returned. A new leader restarts its 10 s for that.
const MEMORY_MS: u64 = 30_000;
/// How long a decision may take to commit.
const COMMIT_TIMEOUT_MS: u64 = 6000;

/// The last absence of each machine.
#[derive(Default)]
pub(super) struct Absences(BTreeMap<Host, Absence>);

struct Absence {
    from_ms: u64,
    /// When every other node must have noticed it.
    noticed_ms: u64,
    /// When the other nodes were connected to the node again.
    to_ms: Option<u64>,
}

impl Absence {
    fn duration_ms(&self, now: u64) -> u64 {
        self.to_ms.map_or(now, |to_ms| now.min(to_ms + RETURN_MARGIN_MS)) - self.from_ms
    }
}

impl Absences {
    /// Begins an absence, or continues the last one if the planner may do so.
    pub(super) fn begin(&mut self, host: Host, now: u64, noticed_ms: u64, delay_ms: u64) {
        let is_remembered = |last: &&Absence| {
            let memory_ms = if last.duration_ms(now) >= delay_ms { MEMORY_MS } else { RETURN_MARGIN_MS };
            last.to_ms.is_none_or(|to_ms| now <= to_ms + memory_ms)
        };
        let from_ms = self.0.get(&host).filter(is_remembered).map_or(now, |last| last.from_ms);
        self.0.insert(host, Absence { from_ms, noticed_ms, to_ms: None });
    }

    pub(super) fn is_absent(&self, host: Host) -> bool {
        self.0.get(&host).is_some_and(|absence| absence.to_ms.is_none())
    }

    /// Whether a repair of the machine's replicas may be committed now.
    pub(super) fn justifies_repair(&self, host: Host, now: u64, delay_ms: u64) -> bool {
        self.0.get(&host).is_some_and(|absence| {
            absence.duration_ms(now) >= delay_ms
                && absence.to_ms.is_none_or(|to_ms| now <= to_ms + COMMIT_TIMEOUT_MS)
        })
    }
}

impl World {
    /// Ends the absences of the nodes that are connected again.
    pub(super) fn poll_absences(&mut self, now: u64) {
        self.repairs.isolated = self.repairs.isolated.filter(|_| self.heal_at.is_some());
        let absent = self.serving.clone().filter(|host| self.repairs.absences.is_absent(*host));
        for host in Vec::from_iter(absent.filter(|host| self.is_connected_again(*host))) {
            let Some(absence) = self.repairs.absences.0.get_mut(&host) else { continue };
            absence.to_ms = Some(now);
            let is_short = absence.duration_ms(now + RETURN_MARGIN_MS) < self.repairs.delay_ms;
            self.trace.record(format_args!("node {host}: is connected again"));
            self.count(if is_short { "EarlyReturns" } else { "LateReturns" }, 1);
        }
    }

    fn is_connected_again(&self, host: Host) -> bool {
        let name = format!("warren-{host}");
        let sees_it = |admin: &Operator| admin.nodes().iter().all(|node| node.running || node.name != name);
        self.reachable_machines().any(|machine| machine.host == host)
            && self.reachable_machines().filter_map(Machine::node).all(|node| sees_it(&node.admin()))
    }

    /// Returns the machines whose nodes are running and not isolated.
    pub(super) fn reachable_machines(&self) -> impl Iterator<Item = &Machine> {
        self.members()
            .filter(|machine| machine.node().is_some() && self.repairs.isolated != Some(machine.host))
    }

    /// Whether the metadata leader must know that a node is missing.
    pub(super) fn is_known_missing(&self, host: Host, now: u64) -> bool {
        (!self.is_up(host) || self.repairs.isolated == Some(host))
            && self.repairs.absences.0.get(&host).is_some_and(|absence| now >= absence.noticed_ms)
    }
}
