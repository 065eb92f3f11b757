//! Checks in simulated time that a crashed leader is replaced without waiting for an election timeout.

use super::World;
use crate::machine::{Crash, Machine};

/// Well below the shortest election timeout, which is 900 ms.
const MAX_FAILOVER_MS: u64 = 600;

impl World {
    /// Kills the process of a shard's leader. Every other node must learn the new leader of each group in
    /// time. The cluster must be healthy.
    pub(super) fn check_failover_time(&mut self) {
        let groups = |machine: &Machine| machine.node().map(|node| node.admin().shards()).unwrap_or_default();
        let leader = self.machines.iter().flat_map(groups).find_map(|group| group.shard.and(group.leader));
        let Some(victim) =
            self.machines.iter().position(|machine| leader.is_some() && machine.id() == leader)
        else {
            return self.history.violation(format_args!("failover: no shard has a leader"));
        };
        let host = victim + 1;
        self.trace.record(format_args!("node {host}: killed to time the failover"));
        self.restart_delay_ms.insert(host, 2 * MAX_FAILOVER_MS);
        self.kill_node(host, Crash::Process);
        let is_replaced = self.until(MAX_FAILOVER_MS, |world| {
            world
                .machines
                .iter()
                .flat_map(groups)
                .all(|group| group.leader.is_some() && group.leader != leader)
        });
        if !is_replaced {
            self.history.violation(format_args!("failover: no new leader after {MAX_FAILOVER_MS} ms"));
        }
        self.count("TimedFailovers", 1);
    }
}
