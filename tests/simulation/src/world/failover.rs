//! Checks in simulated time that a crashed leader is replaced without waiting for an election timeout.

use super::World;
use crate::machine::{Crash, Machine};

/// Well below the shortest election timeout, which is 900 ms.
const MAX_FAILOVER_MS: u64 = 600;
/// The delay in each direction between distant nodes, and the time that their failover may take.
const DISTANT_DELAY_MS: u64 = 480;
const DISTANT_FAILOVER_MS: u64 = 60_000;

impl World {
    /// The cluster must be healthy.
    pub(super) fn check_failover_time(&mut self) {
        self.check_failover(MAX_FAILOVER_MS);
        self.count("TimedFailovers", 1);
    }

    /// Checks that a leader is elected although a round trip takes longer than the shortest election timeout.
    pub(super) fn check_distant_failover(&mut self) {
        for (from, to) in self.serving.clone().flat_map(|from| self.serving.clone().map(move |to| (from, to)))
        {
            self.net.slow(from, to, DISTANT_DELAY_MS..=DISTANT_DELAY_MS + 20);
        }
        // The nodes measure the latency first.
        self.until(DISTANT_FAILOVER_MS / 2, |_| false);
        self.check_failover(DISTANT_FAILOVER_MS);
        self.count("DistantFailovers", 1);
    }

    /// Kills the process of a shard's leader. Every other node must learn the new leader of each group in time.
    fn check_failover(&mut self, max_ms: u64) {
        let groups = |machine: &Machine| machine.node().map(|node| node.admin().shards()).unwrap_or_default();
        let leader = self.machines.iter().flat_map(groups).find_map(|group| group.shard.and(group.leader));
        let Some(victim) =
            self.machines.iter().position(|machine| leader.is_some() && machine.id() == leader)
        else {
            return self.history.violation(format_args!("failover: no shard has a leader"));
        };
        let host = victim + 1;
        self.trace.record(format_args!("node {host}: killed to time the failover"));
        self.restart_delay_ms.insert(host, 2 * max_ms);
        self.kill_node(host, Crash::Process);
        let is_replaced = self.until(max_ms, |world| {
            world
                .machines
                .iter()
                .flat_map(groups)
                .all(|group| group.leader.is_some() && group.leader != leader)
        });
        if !is_replaced {
            self.history.violation(format_args!("failover: no new leader after {max_ms} ms"));
        }
    }
}
