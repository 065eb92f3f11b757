//! Adds shards in the long runs that have membership changes.

use super::{FORMATION_TIMEOUT_MS, World};
use crate::faults::MembershipChanges;
use crate::machine::Machine;

/// The shard count at which a run stops adding shards, because each one slows the simulation down.
const SHARDS_MAX: u32 = 7;
/// Maximum delay between a request and the fault that follows it, which covers the start of a shard.
const FAULT_DELAY_MAX_MS: u64 = 60;
/// Interval between requests while the cluster is still forming.
const RETRY_INTERVAL_MS: u64 = 200;

impl World {
    pub(super) fn adds_shards(&self) -> bool {
        self.moves != MembershipChanges::None && !self.mix.is_short()
    }

    /// Grows the cluster before any queue is declared, so that an added shard can hold the clients' messages.
    pub(super) fn add_first_shard(&mut self, total: u32) -> bool {
        self.until(FORMATION_TIMEOUT_MS, |world| {
            if world.trace.now_ms() % RETRY_INTERVAL_MS != 0 {
                return false;
            }
            if world.shard_count() < total {
                world.request_shards(0, total);
                return false;
            }
            world.machines.iter().filter_map(Machine::is_settled).all(|settled| settled)
        })
    }

    /// Sometimes requests another shard just before a fault, so that the fault interrupts the change.
    pub(super) fn maybe_add_shard(&mut self) {
        if !self.adds_shards() || self.shard_count() >= SHARDS_MAX || !self.rng.chance_permille(400) {
            return;
        }
        let (machine, delay_ms) =
            (self.rng.index(self.machines.len()), self.rng.range(1, FAULT_DELAY_MAX_MS));
        self.request_shards(machine, self.shard_count() + 1);
        self.until(delay_ms, |_| false);
    }

    /// Returns the highest shard count that a running node of the serving cluster knows.
    pub(super) fn shard_count(&self) -> u32 {
        let groups = self.members().filter_map(Machine::node).flat_map(|node| node.admin().shards());
        groups.filter_map(|group| group.shard).max().map_or(0, |shard| shard.0)
    }

    fn request_shards(&self, machine: usize, total: u32) {
        let Some(machine) = self.machines.get(machine) else { return };
        let trace = self.trace.clone();
        machine.with_admin(|admin| async move {
            let outcome = admin.set_shard_count(total).await;
            trace.record(format_args!("growing to {total} shards: {outcome:?}"));
        });
    }
}
