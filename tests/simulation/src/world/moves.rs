//! Membership changes, and the comparison of replicas at the end of a run.

use std::sync::atomic::Ordering;

use warren_broker::admin::NodeChange;
use warren_types::{NodeId, ShardId};

use super::World;
use crate::machine::{Crash, Machine};
use crate::network::Host;

/// How long replicas may take to reach their target nodes and apply the same entries.
const CONVERGENCE_TIMEOUT_MS: u64 = 60_000;

impl World {
    /// Starts a spare machine, which joins the cluster.
    pub(super) fn join(&mut self) {
        let Some(host) = self.spare.pop_first() else { return };
        self.context.controls.nodes.fetch_max(host, Ordering::Relaxed);
        self.start(host);
    }

    /// Drains, undrains, replaces or removes a node through any running node, as an operator would.
    pub(super) fn change_membership(&mut self, host: Host, change: NodeChange) {
        let there =
            |machine: &&Machine| machine.node().is_some() && !self.paused_until.contains_key(&machine.host);
        let Some(machine) = self.machines.iter().find(there) else { return };
        match change {
            NodeChange::Remove | NodeChange::Replace => {
                self.leaving.insert(host);
            }
            NodeChange::Drain | NodeChange::Maintenance | NodeChange::Undrain => {}
        }
        machine.change_node(host, change);
    }

    /// Wipes a node's disk. This happens at most once per run, and only while no replica is moving, because two wiped
    /// disks could hold the only copies of a message.
    pub(super) fn wipe(&mut self, host: Host, restart_after_ms: u64) {
        let well = self.paused_until.is_empty()
            && self.restart_at.is_empty()
            && self.heal_at.is_none()
            && self.disk_until.is_empty()
            && self.leaving.is_empty();
        let settled = self.machines.iter().filter_map(Machine::is_settled).all(|settled| settled);
        if self.wiped || !well || !settled || !self.is_up(host) {
            return;
        }
        self.wiped = true;
        self.trace.record(format_args!("node {host}: loses its disk"));
        self.restart_delay_ms.insert(host, restart_after_ms);
        self.kill_node(host, Crash::Power);
        if let Some(machine) = self.machines.get_mut(host - 1) {
            machine.wipe();
        }
    }

    /// Whether a node exited because it was removed from the cluster.
    pub(super) fn was_removed(&self, host: Host, reason: &str) -> bool {
        self.leaving.contains(&host) && reason.contains("was removed from its cluster")
    }

    /// Stops and wipes a removed machine, so that it can join again as a new node.
    pub(super) fn retire(&mut self, host: Host) {
        self.trace.record(format_args!("node {host}: was removed"));
        self.kill_node(host, Crash::Process);
        self.restart_at.remove(&host);
        if let Some(machine) = self.machines.get_mut(host - 1) {
            machine.wipe();
        }
        self.leaving.remove(&host);
        self.count("RemovedNodes", 1);
        self.spare.insert(host);
    }

    /// Checks that all replicas of each shard converge to the same state.
    pub(super) fn check_replicas_converge(&mut self) {
        // After a violation the clients may never stop, and the run has failed anyway.
        if !self.history.violations().is_empty() {
            return;
        }
        let mut differs = String::new();
        let same = self.until(CONVERGENCE_TIMEOUT_MS, |world| {
            if world.trace.now_ms() % 200 != 0 {
                return false;
            }
            differs.clear();
            for shard in (1..=world.shard_count()).map(ShardId) {
                if let Some(how) = world.replica_difference(shard) {
                    differs = format!("{shard}: {how}");
                }
            }
            if let Some(how) = world.find_leaderless_shard() {
                differs = how;
            }
            // A slow shutdown can end after the last fault, and the node's restart is then still scheduled.
            let mut members = world.members().filter(|machine| !world.spare.contains(&machine.host));
            if let Some(machine) = members.find(|machine| machine.node().is_none()) {
                differs = format!("node {} is not up", machine.host);
            }
            differs.is_empty()
        });
        if !same {
            self.history.violation(format_args!("stuck or different: {differs}"));
        }
    }

    /// Describes a shard whose leader is unknown to some node, if there is one. This is normal for a short
    /// time while leadership moves back to the preferred node.
    fn find_leaderless_shard(&self) -> Option<String> {
        self.members().find_map(|machine| {
            let shards = machine.node()?.admin().shards();
            let without = shards.iter().find(|shard| shard.leader.is_none())?;
            Some(format!("node {} knows no leader of {:?}", machine.host, without.shard))
        })
    }

    /// Describes how a shard's replicas differ, or why they cannot be compared. Returns `None` if they are
    /// equal.
    fn replica_difference(&self, shard: ShardId) -> Option<String> {
        let known = self.members().find_map(|machine| {
            let shards = machine.node()?.admin().shards();
            shards.into_iter().find(|known| known.shard == Some(shard))
        });
        let Some(known) = known else { return Some("nobody knows it".to_owned()) };
        if !known.settled {
            return Some(format!("not settled on {:?}; {}", known.members, self.nodes()));
        }
        let mut replicas = Vec::new();
        for member in known.members.iter().filter(|member| !self.repairs.dead_nodes.contains(member)) {
            match self.machine_of(*member) {
                Some(machine) => replicas.push(machine.replica(shard)),
                None => return Some(format!("{member} is not up; {}", self.nodes())),
            }
        }
        let differ = replicas.windows(2).any(|pair| pair.first() != pair.last());
        (differ || replicas.contains(&None)).then(|| format!("{replicas:x?}"))
    }

    /// Formats the cluster's nodes as seen by the first running node.
    pub(super) fn nodes(&self) -> String {
        let Some(node) = self.members().find_map(Machine::node) else { return String::new() };
        let nodes = node.admin().nodes();
        let descriptions = nodes.iter().map(|node| {
            format!("{} {} {} {}", node.name, node.id, node.duty, if node.running { "up" } else { "down" })
        });
        descriptions.collect::<Vec<_>>().join(", ")
    }

    fn machine_of(&self, node: NodeId) -> Option<&Machine> {
        self.members().find(|machine| machine.id() == Some(node))
    }
}
