//! Encodes and decodes the whole state, and computes its fingerprint.

use std::sync::Arc;

use warren_proto::DecodeError;
use warren_proto::catalogue::{SharedTables, Snapshot, VhostSnapshot};

use crate::access::Grant;
use crate::access_changes::AccessChanges;
use crate::apply::target;
use crate::binding_key::BindingKey;
use crate::declarers::Declarers;
use crate::frozen::hash;
use crate::policy::Policy;
use crate::state::Catalogue;
use crate::topic_access::TopicGrant;
use crate::topology::Vhost;

const FORMAT_NAME: &str = "catalogue snapshot";

impl Catalogue {
    /// Encodes the whole state. Equal states encode to equal bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.freeze().encode()
    }

    /// Decodes the output of [`Catalogue::encode`].
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if the bytes are corrupt, come from a newer version, or refer to a missing
    /// object.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let snapshot = Snapshot::decode(bytes)?;
        let mut catalogue = Self {
            revision: snapshot.revision,
            settings_revision: snapshot.revision,
            access_changes: AccessChanges::at_snapshot(snapshot.revision),
            last_queue_id: snapshot.next_queue.saturating_sub(1),
            cluster: snapshot.cluster,
            nodes: snapshot.nodes.into_iter().map(|node| (node.id, node)).collect(),
            removed: snapshot.removed.into_iter().collect(),
            users: snapshot.users.into_iter().map(|user| (user.name.clone(), user)).collect(),
            user_limits: snapshot.user_limits.into_iter().collect(),
            deleted_queues: snapshot
                .deleted_queues
                .into_iter()
                .map(|deleted| (deleted.spec.id, deleted))
                .collect(),
            altered_queues: snapshot.altered_queues.into_iter().map(|one| (one.queue, one)).collect(),
            queue_copies: snapshot.queue_copies.into_iter().map(|one| (one.queue, one)).collect(),
            older_requests: snapshot.older_requests,
            ..Self::default()
        };
        for vhost in snapshot.vhosts {
            let name = Arc::from(vhost.name.as_str());
            let vhost = restore_vhost(vhost, &name, &mut catalogue.tables)?;
            catalogue.vhosts.insert(name, vhost);
        }
        // The indexes are built fastest, and are smallest, in the order of the ids.
        let mut queues: Vec<_> = catalogue.vhosts.values().flat_map(|vhost| vhost.queues.iter()).collect();
        queues.sort_by_key(|(id, _)| **id);
        queues.into_iter().for_each(|(_, queue)| catalogue.queue_index.insert(queue));
        for seen in &snapshot.seen_queues {
            catalogue.record_seen(seen);
        }
        catalogue.shards = snapshot.shards.into_iter().map(|shard| (shard.shard, shard)).collect();
        catalogue.restore_pairing(snapshot.pairing)?;
        catalogue.index_shards();
        for record in snapshot.permissions {
            let (user, vhost) = (record.user.clone(), record.vhost.clone());
            let grant = Grant::compile(record)
                .map_err(|_| DecodeError::Field { what: FORMAT_NAME, field: "permissions" })?;
            catalogue.grants.entry(user).or_default().insert(vhost, grant);
        }
        for record in snapshot.topic_permissions {
            let key = (record.user.clone(), record.vhost.clone(), record.exchange.clone());
            let grant = TopicGrant::compile(record)
                .map_err(|_| DecodeError::Field { what: FORMAT_NAME, field: "topic_permissions" })?;
            catalogue.topic_grants.insert(key, grant);
        }
        for record in snapshot.parameters {
            catalogue.update_linked_queue(&record);
            let key = (record.vhost.clone(), record.component.clone(), record.name.clone());
            catalogue.parameters.insert(key, record);
        }
        Ok(catalogue)
    }

    /// A 64-bit hash of the state, for comparing replicas.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        hash(&self.encode())
    }
}

fn restore_vhost(
    snapshot: VhostSnapshot<'_>,
    name: &Arc<str>,
    tables: &mut SharedTables,
) -> Result<Vhost, DecodeError> {
    let mut vhost = Vhost::with_capacity(snapshot.topology.queue_count());
    vhost.topology_revision = snapshot.topology_revision;
    vhost.metadata = snapshot.metadata;
    vhost.limits = snapshot.limits;
    vhost.declarers = Declarers::from_runs(snapshot.declarers);
    for policy in snapshot.policies {
        let policy = Policy::compile(policy)
            .map_err(|_| DecodeError::Field { what: FORMAT_NAME, field: "policies" })?;
        Arc::make_mut(&mut vhost.policies).insert(Arc::new(policy));
    }
    snapshot.exchanges.into_iter().for_each(|exchange| vhost.insert_exchange(exchange));
    for queue in snapshot.topology.queues(name, tables) {
        vhost.put_queue(Arc::new(queue?));
    }
    for binding in snapshot.topology.bindings() {
        let binding = binding?;
        let broken = || DecodeError::Field { what: FORMAT_NAME, field: "bindings" };
        let target = target(&vhost, &binding.destination).ok_or_else(broken)?;
        let key = BindingKey::new(target, &binding.routing_key, &binding.arguments);
        match vhost.bind(&binding.source, key, binding.arguments) {
            Ok(true) => {}
            Ok(false) | Err(_) => return Err(broken()),
        }
    }
    for exchange in vhost.exchanges.values_mut() {
        exchange.restore_ring().ok_or(DecodeError::Field { what: FORMAT_NAME, field: "slots" })?;
    }
    Ok(vhost)
}
