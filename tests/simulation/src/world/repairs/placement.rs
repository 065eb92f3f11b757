//! Reads the placement from the catalogue, with machines in place of nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_broker::admin::Operator;
use warren_types::{NodeId, ShardId};

use crate::machine::Machine;
use crate::network::Host;
use crate::world::World;

/// The placement in one node's catalogue.
#[derive(Default)]
pub(super) struct Placement {
    pub(super) revision: u64,
    pub(super) shards: BTreeMap<ShardId, Record>,
    /// The voters of the metadata group.
    pub(super) voters: BTreeSet<Host>,
    pub(super) metadata_leader: Option<Host>,
    /// Whether every shard has a leader, and no move is in progress.
    pub(super) is_settled: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) replicas: BTreeSet<Host>,
    pub(super) preferred: Option<Host>,
}

impl Placement {
    pub(super) fn read(admin: &Operator) -> Self {
        let (nodes, groups) = (admin.nodes(), admin.shards());
        let host = |id: &NodeId| -> Option<Host> {
            nodes.iter().find(|node| node.id == *id)?.name.strip_prefix("warren-")?.parse().ok()
        };
        let shards = groups.iter().filter_map(|group| {
            let replicas = group.members.iter().filter_map(host).collect();
            Some((group.shard?, Record { replicas, preferred: group.preferred.as_ref().and_then(host) }))
        });
        Self {
            revision: admin.revision(),
            shards: shards.collect(),
            voters: nodes
                .iter()
                .filter(|node| node.metadata_voter)
                .filter_map(|node| host(&node.id))
                .collect(),
            metadata_leader: nodes.iter().find(|node| node.metadata_leader).and_then(|node| host(&node.id)),
            is_settled: groups.iter().all(|group| group.settled && group.leader.is_some()),
        }
    }

    /// Returns the machines that hold a replica of any shard.
    pub(super) fn holders(&self) -> BTreeSet<Host> {
        self.shards.values().flat_map(|record| &record.replicas).copied().collect()
    }
}

impl World {
    /// Returns the running node with the newest catalogue, unless a stopped node had a newer one.
    pub(super) fn best_informed(&self) -> Option<Arc<Operator>> {
        let admins = self.reachable_machines().filter_map(Machine::node).map(|node| node.admin());
        let current = admins.filter(|admin| admin.revision() >= self.repairs.placement.revision);
        current.max_by_key(|admin| admin.revision())
    }

    pub(super) fn poll_placement(&mut self, now: u64) {
        let Some(admin) = self.best_informed() else { return };
        let before = std::mem::replace(&mut self.repairs.placement, Placement::read(&admin));
        let run = &mut self.repairs;
        for (shard, record) in &run.placement.shards {
            let Some(old) = before.shards.get(shard).filter(|old| *old != record) else { continue };
            self.trace.record(format_args!("shard {shard}: {record:?}"));
            run.changes.last_ms = now;
            if old.replicas != record.replicas {
                run.changes.moves.push((now, *shard, record.replicas.clone()));
            }
        }
    }
}
