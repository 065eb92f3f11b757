//! Runs in which leaders follow their traffic.

use super::World;
use crate::faults::Theme;
use crate::machine::Machine;

/// The weight with which a few messages per second make a shard busy.
const TRAFFIC_WEIGHT: u64 = 1000;
/// How long clients favour each node in turn. Each move doubles the wait for the next one.
const STAYS_MS: [u64; 3] = [6000, 9000, 14_000];

/// Decides whether leaders follow traffic. Apart from their own theme, they do so in a quarter of the runs with
/// random faults. The same weight makes the clients bulk publishers, which must wait for their turns.
pub(super) fn weigh_traffic(seed: u64, theme: Theme) {
    let follows =
        theme == Theme::MovingLeaders || (matches!(theme, Theme::Long | Theme::Dense) && seed % 4 == 1);
    warren_store::simulation::set_traffic_weight(if follows { TRAFFIC_WEIGHT } else { 1 });
}

impl World {
    /// Starts the clients, and sends their new connections to one node after another.
    pub(super) fn move_clients(&mut self) {
        self.history.expect_final_acks();
        for (host, stay_ms) in (1..).zip(STAYS_MS) {
            self.trace.record(format_args!("clients favour node {host}"));
            *self.context.controls.favourites.lock() = vec![host];
            if host == 1 {
                self.start_clients();
            }
            self.until(stay_ms, |_| false);
        }
    }

    /// Counts the shards that are away from their preferred leader.
    pub(super) fn moved_leaders(&self) -> u64 {
        let node = self.machines.iter().find_map(Machine::node);
        let shards =
            node.into_iter().flat_map(|node| node.admin().shards()).filter(|group| group.shard.is_some());
        shards.filter(|group| group.leader.is_some() && group.leader != group.preferred).count() as u64
    }
}
