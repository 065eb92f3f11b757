//! Places shards on nodes and queues on shards, and indexes queues by their host.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use warren_proto::catalogue::{NodeRecord, ShardRecord};
use warren_types::{ConnectionId, ExclusiveOwner, NodeId, QueueHost, QueueId, QueueSpec, ShardId};

use crate::settings::HISTORY_TTL;
use crate::topology::Queues;

/// Indexes of all queues by id, host and owner, and the number of queues on each shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueueIndex {
    specs: Queues,
    by_host: BTreeMap<QueueHost, Queues>,
    by_owner: BTreeMap<ExclusiveOwner, BTreeSet<QueueId>>,
    /// All shards, ordered by their number of queues.
    load: BTreeSet<(usize, ShardId)>,
    /// The number of queues that were declared with a history.
    with_history: usize,
}

impl QueueIndex {
    /// Copies the indexes that are cheap to copy. The copy cannot find the queues of a connection.
    pub(crate) fn without_owners(&self) -> Self {
        Self {
            specs: self.specs.clone(),
            by_host: self.by_host.clone(),
            by_owner: BTreeMap::new(),
            load: self.load.clone(),
            with_history: self.with_history,
        }
    }

    /// Makes a shard available for new queues.
    pub(crate) fn add_shard(&mut self, shard: ShardId) {
        self.load.insert((self.count(QueueHost::Shard(shard)), shard));
    }

    /// Returns the shard with the fewest queues, or `None` before the cluster is formed. Ties go to the
    /// lowest id. A shard in `avoid` is chosen only if there is no other.
    pub(crate) fn least_loaded(&self, avoid: &[ShardId]) -> Option<ShardId> {
        let (mut shards, avoid) = (self.load.iter().map(|(_, shard)| *shard), BTreeSet::from_iter(avoid));
        shards.find(|shard| !avoid.contains(shard)).or_else(|| self.load.first().map(|(_, shard)| *shard))
    }

    pub(crate) fn insert(&mut self, spec: &Arc<QueueSpec>) {
        let replaced = self.specs.insert(spec.id, Arc::clone(spec));
        self.with_history += usize::from(replaced.is_none() && spec.arguments.contains_key(HISTORY_TTL));
        self.update_host(spec.host, |queues| drop(queues.insert(spec.id, Arc::clone(spec))));
        if let Some(owner) = spec.exclusive {
            self.by_owner.entry(owner).or_default().insert(spec.id);
        }
    }

    pub(crate) fn remove(&mut self, queue: QueueId) -> Option<Arc<QueueSpec>> {
        let spec = self.specs.remove(&queue)?;
        self.with_history = self.with_history.saturating_sub(spec.arguments.contains_key(HISTORY_TTL).into());
        self.update_host(spec.host, |queues| drop(queues.remove(&queue)));
        if let Some(owner) = spec.exclusive
            && let Some(owned) = self.by_owner.get_mut(&owner)
        {
            owned.remove(&queue);
            if owned.is_empty() {
                self.by_owner.remove(&owner);
            }
        }
        Some(spec)
    }

    pub(crate) fn get(&self, queue: QueueId) -> Option<&Arc<QueueSpec>> {
        self.specs.get(&queue)
    }

    /// All queues with an id above `after`.
    pub(crate) fn after(&self, after: QueueId) -> impl Iterator<Item = &Arc<QueueSpec>> {
        self.specs.iter_from(move |queue| *queue <= after).map(|(_, spec)| spec)
    }

    pub(crate) fn has_history_argument(&self) -> bool {
        self.with_history > 0
    }

    pub(crate) fn len(&self) -> usize {
        self.specs.len()
    }

    pub(crate) fn count(&self, host: QueueHost) -> usize {
        self.by_host.get(&host).map_or(0, Queues::len)
    }

    /// Returns whether a transient queue is on another slot than its node's first.
    pub(crate) fn uses_further_slots(&self) -> bool {
        let is_further = |host: &QueueHost| matches!(host, QueueHost::Node(_, slot) if slot.number() > 0);
        self.by_host.keys().any(|host| is_further(host) && self.count(*host) > 0)
    }

    /// Returns a node's transient queues.
    pub(crate) fn on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<QueueSpec>> {
        QueueHost::all_on(node).flat_map(|host| self.hosted_on(host))
    }

    pub(crate) fn hosted_on(&self, host: QueueHost) -> impl Iterator<Item = &Arc<QueueSpec>> {
        self.hosted_on_after(host, QueueId(0))
    }

    /// The host's queues with an id above `after`.
    pub(crate) fn hosted_on_after(
        &self,
        host: QueueHost,
        after: QueueId,
    ) -> impl Iterator<Item = &Arc<QueueSpec>> {
        let queues = self.by_host.get(&host).into_iter();
        queues.flat_map(move |queues| queues.iter_from(move |queue| *queue <= after)).map(|(_, spec)| spec)
    }

    pub(crate) fn owned_by(&self, owner: ExclusiveOwner) -> Vec<QueueId> {
        self.by_owner.get(&owner).into_iter().flatten().copied().collect()
    }

    /// The exclusive queues of all connections on this node, from any incarnation.
    pub(crate) fn owned_by_node(&self, node: NodeId) -> impl Iterator<Item = (ExclusiveOwner, QueueId)> {
        self.by_owner
            .range(first_owner(node)..)
            .take_while(move |(owner, _)| owner.node == node)
            .flat_map(|(owner, queues)| queues.iter().map(|queue| (*owner, *queue)))
    }

    /// Checks that the indexes are consistent.
    ///
    /// # Errors
    /// Returns a description of the first inconsistency found.
    pub(crate) fn check(&self) -> Result<(), String> {
        let hosted: usize = self.by_host.values().map(Queues::len).sum();
        if hosted != self.specs.len() || self.by_host.values().any(Queues::is_empty) {
            return Err(format!("{hosted} queues are indexed by host, but {} exist", self.specs.len()));
        }
        for (host, queues) in &self.by_host {
            if !queues.iter().all(|(queue, spec)| self.specs.get(queue) == Some(spec) && spec.host == *host) {
                return Err(format!("a queue indexed under {host} has another host"));
            }
        }
        let owned: usize = self.by_owner.values().map(BTreeSet::len).sum();
        if owned != self.specs.values().filter(|spec| spec.exclusive.is_some()).count() {
            return Err("owners and exclusive queues disagree".to_owned());
        }
        for (load, shard) in &self.load {
            if *load != self.count(QueueHost::Shard(*shard)) {
                return Err(format!("the recorded load of shard {shard} is wrong"));
            }
        }
        Ok(())
    }

    // Changes a host's set of queues, and keeps the shards ordered by load.
    fn update_host(&mut self, host: QueueHost, change: impl FnOnce(&mut Queues)) {
        let queues = self.by_host.entry(host).or_default();
        let before = queues.len();
        change(queues);
        let after = queues.len();
        if after == 0 {
            self.by_host.remove(&host);
        }
        if let QueueHost::Shard(shard) = host
            && self.load.remove(&(before, shard))
        {
            self.load.insert((after, shard));
        }
    }
}

fn first_owner(node: NodeId) -> ExclusiveOwner {
    ExclusiveOwner { node, incarnation: 0, connection: ConnectionId(0) }
}

/// Places the shards `1..=shards` of a new cluster. Replicas and preferred leaders are assigned round-robin,
/// and each shard's replicas are spread across as many zones as possible.
pub(crate) fn place_shards(nodes: &[NodeRecord], shards: u32, replication: u32) -> Vec<ShardRecord> {
    let order = interleave_zones(nodes);
    let wanted = usize::try_from(replication).unwrap_or(usize::MAX).min(order.len());
    let mut records = Vec::new();
    let mut start = 0;
    for shard in 1..=shards {
        let turn = || order.iter().cycle().skip(start).take(order.len());
        let mut replicas: Vec<NodeId> = Vec::with_capacity(wanted);
        let mut zones: Vec<&str> = Vec::new();
        for node in turn().filter(|_| wanted > 0) {
            match node.zone.as_deref() {
                Some(zone) if zones.contains(&zone) => continue,
                Some(zone) => zones.push(zone),
                None => {}
            }
            replicas.push(node.id);
            if replicas.len() == wanted {
                break;
            }
        }
        for node in turn() {
            if replicas.len() < wanted && !replicas.contains(&node.id) {
                replicas.push(node.id);
            }
        }
        if let Some(preferred) = replicas.first().copied() {
            records.push(ShardRecord { shard: ShardId(shard), replicas, preferred });
        }
        start = (start + 1) % order.len().max(1);
    }
    records
}

// Orders the nodes so that neighbours are in different zones where possible. Any consecutive nodes
// then span several zones.
fn interleave_zones(nodes: &[NodeRecord]) -> Vec<&NodeRecord> {
    let mut zones: BTreeMap<Option<&str>, VecDeque<&NodeRecord>> = BTreeMap::new();
    for node in nodes {
        zones.entry(node.zone.as_deref()).or_default().push_back(node);
    }
    let mut order = Vec::with_capacity(nodes.len());
    while order.len() < nodes.len() {
        order.extend(zones.values_mut().filter_map(VecDeque::pop_front));
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, zone: Option<&str>) -> NodeRecord {
        NodeRecord {
            id: NodeId(id),
            name: format!("n{id}"),
            address: String::new(),
            zone: zone.map(str::to_owned),
        }
    }

    #[test]
    fn leaders_and_replicas_are_spread_evenly() {
        let nodes: Vec<_> = (1..=5).map(|id| node(id, None)).collect();
        let shards = place_shards(&nodes, 20, 3);
        for id in 1..=5 {
            assert_eq!(shards.iter().filter(|shard| shard.preferred == NodeId(id)).count(), 4);
            assert_eq!(shards.iter().filter(|shard| shard.replicas.contains(&NodeId(id))).count(), 12);
        }
    }

    #[test]
    fn places_one_replica_per_zone() {
        let nodes = [
            node(1, Some("a")),
            node(2, Some("a")),
            node(3, Some("a")),
            node(4, Some("b")),
            node(5, Some("c")),
        ];
        for shard in place_shards(&nodes, 16, 3) {
            let zones: BTreeSet<_> = shard
                .replicas
                .iter()
                .map(|id| nodes.iter().find(|node| node.id == *id).unwrap().zone.clone())
                .collect();
            assert_eq!(zones.len(), 3, "{shard:?}");
        }
    }

    #[test]
    fn replication_factor_is_capped_at_the_cluster_size() {
        let shards = place_shards(&[node(9, None), node(4, None)], 3, 3);
        let replicas: Vec<_> = shards.iter().map(|shard| shard.replicas.clone()).collect();
        assert_eq!(
            replicas,
            [vec![NodeId(9), NodeId(4)], vec![NodeId(4), NodeId(9)], vec![NodeId(9), NodeId(4)]]
        );
    }
}
