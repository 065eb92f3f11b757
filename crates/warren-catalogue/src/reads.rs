//! Read-only queries of the catalogue. Lists have the same order on every node.

use std::sync::Arc;

use warren_proto::catalogue::{
    BindingRecord, ClusterRecord, DeclareQueue, Duty, ExchangeRecord, NodeRecord, NodeState, ParameterRecord,
    PermissionRecord, ShardRecord, UserLimits, UserRecord, VhostLimits, VhostMetadata,
};
use warren_types::{ExclusiveOwner, FieldTable, NodeId, QueueHost, QueueId, QueueSpec, ShardId};

use crate::binding_key::Target;
use crate::kinds::{adapt_to_default_type, drop_empty_type};
use crate::placement;
use crate::state::Catalogue;
use crate::topology::{Exchange, Vhost, binding_record};

impl Catalogue {
    /// The revision, which increases by one with every command that changes the state.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The revision of the last change that may have affected the settings or host of an existing
    /// queue.
    #[must_use]
    pub fn settings_revision(&self) -> u64 {
        self.settings_revision
    }

    /// The revision of the last change to the virtual host's exchanges, queues or bindings. Cached
    /// routes stay valid while it is unchanged. It is 0 if the virtual host does not exist, and
    /// never repeats if the virtual host is recreated.
    #[must_use]
    pub fn topology_revision(&self, vhost: &str) -> u64 {
        self.vhosts.get(vhost).map_or(0, |vhost| vhost.topology_revision)
    }

    /// Returns the cluster's record, or `None` if the cluster has not been formed yet.
    #[must_use]
    pub fn cluster(&self) -> Option<&ClusterRecord> {
        self.cluster.as_ref()
    }

    /// The nodes, ordered by id.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &NodeState> {
        self.nodes.values()
    }

    /// Looks up a node.
    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<&NodeState> {
        self.nodes.get(&node)
    }

    /// Returns the node that `node` replaces: a leaving node with the same name and address. That node lost
    /// its data, and `node` takes over its replicas.
    #[must_use]
    pub fn predecessor(&self, node: NodeId) -> Option<&NodeState> {
        let now = self.node(node)?;
        let is_former = |other: &&NodeState| {
            other.id != node
                && other.duty == Duty::Leaving
                && other.name == now.name
                && other.address == now.address
        };
        self.nodes.values().find(is_former)
    }

    /// Whether a node was a member and was removed.
    #[must_use]
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.removed.contains(&node)
    }

    /// The shards, ordered by id.
    pub fn shards(&self) -> impl ExactSizeIterator<Item = &ShardRecord> {
        self.shards.values()
    }

    /// Looks up a shard.
    #[must_use]
    pub fn shard(&self, shard: ShardId) -> Option<&ShardRecord> {
        self.shards.get(&shard)
    }

    /// Whether a shard's replicas are still where they were placed when the shard was added, or when `founders`
    /// formed the cluster.
    #[must_use]
    pub fn has_initial_placement(&self, shard: &ShardRecord, founders: &[NodeRecord]) -> bool {
        let mut added = self.cluster.iter().flat_map(|cluster| &cluster.added_shards);
        if let Some(initial) = added.find(|initial| initial.shard == shard.shard) {
            return initial.replicas == shard.replicas;
        }
        let replication = self.cluster.as_ref().map_or(0, |cluster| cluster.replication);
        let initial = placement::place_shards(founders, shard.shard.0, replication);
        initial.last().is_some_and(|first| first.shard == shard.shard && first.replicas == shard.replicas)
    }

    /// The virtual hosts' names, in order.
    pub fn vhosts(&self) -> impl ExactSizeIterator<Item = &str> {
        self.vhosts.keys().map(|name| &**name)
    }

    /// Whether the virtual host exists.
    #[must_use]
    pub fn has_vhost(&self, vhost: &str) -> bool {
        self.vhosts.contains_key(vhost)
    }

    /// A virtual host's metadata.
    #[must_use]
    pub fn vhost_metadata(&self, vhost: &str) -> Option<&VhostMetadata> {
        self.vhosts.get(vhost).map(|vhost| &vhost.metadata)
    }

    /// Returns a virtual host's limits. No limits are set in the result if the virtual host does not exist.
    #[must_use]
    pub fn vhost_limits(&self, vhost: &str) -> VhostLimits {
        self.vhosts.get(vhost).map(|vhost| vhost.limits).unwrap_or_default()
    }

    /// Returns the virtual hosts that limit their publishers, with their limits.
    pub fn publish_limits(&self) -> impl Iterator<Item = (&str, VhostLimits)> {
        let limits = self.vhosts.iter().map(|(name, vhost)| (&**name, vhost.limits));
        limits.filter(|(_, limits)| limits.limits_publishers())
    }

    /// A user's limits.
    #[must_use]
    pub fn user_limits(&self, user: &str) -> UserLimits {
        self.user_limits.get(user).copied().unwrap_or_default()
    }

    /// Calls [`adapt_to_default_type`] with the vhost's default type, unless the queue already
    /// exists. An existing queue matches an empty type as it matches a missing one.
    pub fn adapt_to_default_type(&self, declare: &mut DeclareQueue) {
        let Some(vhost) = self.vhosts.get(declare.vhost.as_str()) else { return };
        match vhost.queue(&declare.name) {
            Some(_) => drop_empty_type(&mut declare.arguments),
            None => adapt_to_default_type(&vhost.metadata.default_queue_type, declare),
        }
    }

    /// The arguments that a queue would be stored with. A missing type is replaced by the vhost's
    /// default type.
    #[must_use]
    pub fn stored_arguments(
        &self,
        vhost: &str,
        name: &str,
        durable: bool,
        exclusive: Option<ExclusiveOwner>,
        auto_delete: bool,
        declared: &FieldTable,
    ) -> FieldTable {
        match self.vhosts.get(vhost) {
            Some(vhost) => {
                vhost.stored_arguments(name, durable, exclusive, auto_delete, declared).into_owned()
            }
            None => declared.clone(),
        }
    }

    /// The parameters, ordered by virtual host (global ones first), component and name.
    pub fn parameters(&self) -> impl Iterator<Item = &ParameterRecord> {
        self.parameters.values()
    }

    /// Returns whether messages published to the queue wait behind its backlog on another broker, or `None`
    /// if no migration links the queue. An exclusive queue is never linked, even if it has the name of a
    /// linked queue.
    #[must_use]
    pub fn awaits_backlog(&self, queue: &QueueSpec) -> Option<bool> {
        if self.linked_queues.is_empty() || queue.exclusive.is_some() {
            return None;
        }
        self.linked_queues.get(&(queue.vhost.to_string(), queue.name.to_string())).copied()
    }

    /// A global parameter's value, as JSON.
    #[must_use]
    pub fn global_parameter(&self, name: &str) -> Option<&str> {
        let key = (None, String::new(), name.to_owned());
        self.parameters.get(&key).map(|record| record.value.as_str())
    }

    /// The values of the global parameters whose names begin with `prefix`.
    pub fn global_parameters<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let from =
            self.parameters.range((None, String::new(), prefix.to_owned())..).map(|(_, record)| record);
        from.take_while(move |record| record.vhost.is_none() && record.name.starts_with(prefix))
            .map(|record| record.value.as_str())
    }

    /// The users, ordered by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &UserRecord> {
        self.users.values()
    }

    /// Looks up a user.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&UserRecord> {
        self.users.get(name)
    }

    /// All permissions, ordered by user and virtual host.
    pub fn permissions(&self) -> impl Iterator<Item = &PermissionRecord> {
        self.grants.values().flat_map(|by_vhost| by_vhost.values().map(|grant| &grant.record))
    }

    /// A user's permissions, ordered by virtual host.
    pub fn permissions_of_user(&self, user: &str) -> impl Iterator<Item = &PermissionRecord> {
        self.grants.get(user).into_iter().flat_map(|by_vhost| by_vhost.values().map(|grant| &grant.record))
    }

    /// Looks up an exchange. The empty name is the default exchange.
    #[must_use]
    pub fn exchange(&self, vhost: &str, name: &str) -> Option<&ExchangeRecord> {
        Some(&self.vhosts.get(vhost)?.exchanges.get(name)?.record)
    }

    /// The history queue of an `x-recent-history` exchange.
    #[must_use]
    pub fn history(&self, vhost: &str, exchange: &str) -> Option<&Arc<QueueSpec>> {
        let queue = self.vhosts.get(vhost)?.exchanges.get(exchange)?.own_queue.as_ref();
        queue.filter(|queue| crate::history_exchange(&queue.name).is_some())
    }

    /// The holding queue of an `x-delayed-message` exchange.
    #[must_use]
    pub fn holding_queue(&self, vhost: &str, exchange: &str) -> Option<&Arc<QueueSpec>> {
        let queue = self.vhosts.get(vhost)?.exchanges.get(exchange)?.own_queue.as_ref();
        queue.filter(|queue| crate::holding_exchange(&queue.name).is_some())
    }

    /// The exchanges of a virtual host, ordered by name, so the default exchange is first.
    pub fn exchanges(&self, vhost: &str) -> impl Iterator<Item = &ExchangeRecord> {
        self.vhosts
            .get(vhost)
            .into_iter()
            .flat_map(|vhost| vhost.exchanges.values().map(|exchange| &*exchange.record))
    }

    /// Looks up a queue by name.
    #[must_use]
    pub fn queue(&self, vhost: &str, name: &str) -> Option<&Arc<QueueSpec>> {
        self.vhosts.get(vhost)?.queue(name)
    }

    /// Looks up a queue by id.
    #[must_use]
    pub fn queue_by_id(&self, queue: QueueId) -> Option<&Arc<QueueSpec>> {
        self.queue_index.get(queue)
    }

    /// The exclusive queues of a connection.
    #[must_use]
    pub fn queues_owned_by(&self, owner: ExclusiveOwner) -> Vec<QueueId> {
        self.queue_index.owned_by(owner)
    }

    /// The queues of a virtual host, in the order they were declared.
    pub fn queues(&self, vhost: &str) -> impl Iterator<Item = &Arc<QueueSpec>> {
        self.vhosts.get(vhost).into_iter().flat_map(|vhost| vhost.queues.values())
    }

    /// Returns the queues on a host, in declaration order.
    pub fn queues_of_host(&self, host: QueueHost) -> impl Iterator<Item = &Arc<QueueSpec>> {
        self.queue_index.hosted_on(host)
    }

    /// Returns a node's transient queues.
    pub fn queues_of_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<QueueSpec>> {
        self.queue_index.on_node(node)
    }

    /// Returns the queues on a host that were declared after `after`, in declaration order.
    pub fn queues_of_host_after(
        &self,
        host: QueueHost,
        after: QueueId,
    ) -> impl Iterator<Item = &Arc<QueueSpec>> {
        self.queue_index.hosted_on_after(host, after)
    }

    /// Returns the exclusive queues of a connection.
    pub fn queues_of_owner(&self, owner: ExclusiveOwner) -> impl Iterator<Item = &Arc<QueueSpec>> {
        self.queue_index.owned_by(owner).into_iter().filter_map(|queue| self.queue_index.get(queue))
    }

    /// The total number of queues.
    #[must_use]
    pub fn queue_count(&self) -> usize {
        self.queue_index.len()
    }

    /// The number of queues on a host.
    #[must_use]
    pub fn queue_count_of_host(&self, host: QueueHost) -> usize {
        self.queue_index.count(host)
    }

    /// The number of a virtual host's exchanges.
    #[must_use]
    pub fn exchange_count(&self, vhost: &str) -> usize {
        self.vhosts.get(vhost).map_or(0, |vhost| vhost.exchanges.len())
    }

    /// The number of a node's transient queues.
    #[must_use]
    pub fn queue_count_of_node(&self, node: NodeId) -> usize {
        QueueHost::all_on(node).map(|host| self.queue_index.count(host)).sum()
    }

    /// Returns the exclusive queues of a node's connections.
    pub fn exclusive_queues_of(&self, node: NodeId) -> impl Iterator<Item = (ExclusiveOwner, QueueId)> {
        self.queue_index.owned_by_node(node)
    }

    /// The id that the next queue will get.
    #[must_use]
    pub fn next_queue_id(&self) -> QueueId {
        QueueId(self.last_queue_id.saturating_add(1))
    }

    /// Returns the user who declared a queue, if one was recorded.
    #[must_use]
    pub fn declarer(&self, vhost: &str, queue: QueueId) -> Option<&str> {
        Some(self.vhosts.get(vhost)?.declarers.of(queue)).filter(|user| !user.is_empty())
    }

    /// Returns an exchange's name. An exchange that is deleted and declared again has a new allocation.
    #[must_use]
    pub fn exchange_identity(&self, vhost: &str, name: &str) -> Option<&Arc<str>> {
        Some(&self.vhosts.get(vhost)?.exchanges.get(name)?.identity)
    }

    /// The bindings to this queue, except for the implicit one from the default exchange.
    pub fn bindings_of_queue(&self, queue: QueueId) -> impl Iterator<Item = BindingRecord> {
        let vhost = self.queue_index.get(queue).and_then(|spec| self.vhost_entry(&spec.vhost));
        vhost.into_iter().flat_map(move |(name, vhost)| vhost.incoming_records(name, Target::Queue(queue)))
    }

    /// Returns whether this exchange is the source of a binding.
    #[must_use]
    pub fn has_bindings(&self, vhost: &str, name: &str) -> bool {
        self.exchange_entry(vhost, name).is_some_and(|(.., exchange)| !exchange.outgoing.is_empty())
    }

    /// Returns the bindings whose source is this exchange.
    pub fn bindings_of_exchange(&self, vhost: &str, name: &str) -> impl Iterator<Item = BindingRecord> {
        self.exchange_entry(vhost, name)
            .into_iter()
            .flat_map(|(name, vhost, exchange)| vhost.outgoing_records(name, exchange))
    }

    /// Returns the bindings whose destination is this exchange.
    pub fn bindings_to_exchange(&self, vhost: &str, name: &str) -> impl Iterator<Item = BindingRecord> {
        let target = Target::Exchange(Arc::from(name));
        self.vhost_entry(vhost)
            .map(|(name, vhost)| vhost.incoming_records(name, target))
            .into_iter()
            .flatten()
    }

    /// All bindings of a virtual host, ordered by source, except for the default exchange's
    /// implicit ones.
    pub fn bindings(&self, vhost: &str) -> impl Iterator<Item = BindingRecord> {
        self.vhost_entry(vhost).into_iter().flat_map(|(name, vhost)| {
            vhost.exchanges.values().flat_map(move |exchange| vhost.outgoing_records(name, exchange))
        })
    }

    fn vhost_entry(&self, vhost: &str) -> Option<(&str, &Vhost)> {
        self.vhosts.get_key_value(vhost).map(|(name, vhost)| (&**name, vhost))
    }

    fn exchange_entry(&self, vhost: &str, name: &str) -> Option<(&str, &Vhost, &Exchange)> {
        let (vhost_name, vhost) = self.vhost_entry(vhost)?;
        Some((vhost_name, vhost, vhost.exchanges.get(name)?))
    }
}

impl Vhost {
    fn outgoing_records(&self, name: &str, exchange: &Exchange) -> impl Iterator<Item = BindingRecord> {
        exchange.outgoing.iter().filter_map(move |(key, arguments)| {
            binding_record(&self.queues, name, &exchange.record.name, key, arguments)
        })
    }

    fn incoming_records(&self, name: &str, target: Target) -> impl Iterator<Item = BindingRecord> {
        self.bindings_to(target).filter_map(move |(source, key)| {
            binding_record(&self.queues, name, source, key, self.exchanges.get(source)?.outgoing.get(key)?)
        })
    }
}

#[cfg(test)]
mod tests {
    use warren_types::UnixMillis;

    use super::*;

    #[test]
    fn a_shard_has_its_initial_placement_until_a_replica_moves() {
        let founder = |id: u64| NodeRecord {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("h{id}:1"),
            zone: id.is_multiple_of(2).then(|| "even".to_owned()),
        };
        let founders: Vec<NodeRecord> = (1..=5).map(founder).collect();
        let cluster = ClusterRecord {
            id: 7,
            name: "warren".to_owned(),
            replication: 3,
            copies: None,
            placement: Default::default(),
            recoveries: Vec::new(),
            formed: UnixMillis(0),
            added_shards: Vec::new(),
        };
        let catalogue = Catalogue { cluster: Some(cluster), ..Catalogue::new() };
        for mut shard in placement::place_shards(&founders, 8, 3) {
            assert!(catalogue.has_initial_placement(&shard, &founders), "{shard:?}");
            shard.replicas.pop();
            assert!(!catalogue.has_initial_placement(&shard, &founders), "{shard:?}");
        }
    }

    #[test]
    fn a_predecessor_is_a_leaving_node_with_the_same_name_and_address() {
        let node = |id: u64, name: &str, address: &str, duty: Duty| NodeState {
            id: NodeId(id),
            name: name.to_owned(),
            address: address.to_owned(),
            zone: None,
            http_address: None,
            incarnation: 1,
            duty,
            log_format: 0,
        };
        for (former, is_one) in [
            (node(1, "x", "a", Duty::Leaving), true),
            (node(1, "x", "a", Duty::Drained), false),
            (node(1, "x", "b", Duty::Leaving), false),
            // Another machine now has the node's address.
            (node(1, "y", "a", Duty::Leaving), false),
        ] {
            let mut catalogue = Catalogue::new();
            for node in [former.clone(), node(2, "x", "a", Duty::Full)] {
                catalogue.nodes.insert(node.id, node);
            }
            assert_eq!(catalogue.predecessor(NodeId(2)).is_some(), is_one, "{former:?}");
        }
    }
}
