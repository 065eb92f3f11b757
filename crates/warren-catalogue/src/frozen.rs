//! A point-in-time copy of the state, which is encoded while the catalogue keeps changing.

use std::iter;
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use warren_proto::catalogue::{
    BindingRecord, EncodedTopology, ExchangeRecord, PolicyRecord, Snapshot, VhostLimits, VhostMetadata,
    VhostSnapshot,
};
use warren_proto::standby::Identity;
use warren_types::QueueSpec;

use crate::declarers::Declarers;
use crate::names::is_local_parameter;
use crate::state::Catalogue;
use crate::topology::{Outgoing, Queues, binding_record};

/// The maximum number of queues or bindings in a piece. That many take about a millisecond to encode.
const RECORDS_PER_PIECE: usize = 2048;

/// The state of a [`Catalogue`] at one revision.
#[derive(Debug)]
pub struct FrozenCatalogue {
    /// Everything but the virtual hosts.
    snapshot: Snapshot<'static>,
    vhosts: Vec<FrozenVhost>,
}

#[derive(Debug)]
struct FrozenVhost {
    name: Arc<str>,
    topology_revision: u64,
    exchanges: Vec<(Arc<ExchangeRecord>, Outgoing)>,
    queues: Queues,
    declarers: Declarers,
    policies: Vec<PolicyRecord>,
    metadata: VhostMetadata,
    limits: VhostLimits,
}

impl Catalogue {
    /// Copies the state for encoding, so that the caller can release its lock first.
    ///
    /// Cost: queues and bindings are shared in pages, at one pointer for hundreds of them. Exchanges cost one
    /// pointer each. Users, permissions, policies, parameters, hash rings and the times of MQTT sessions are copied.
    #[must_use]
    pub fn freeze(&self) -> FrozenCatalogue {
        let snapshot = Snapshot {
            revision: self.revision,
            next_queue: self.last_queue_id.saturating_add(1),
            cluster: self.cluster.clone(),
            nodes: self.nodes().cloned().collect(),
            shards: self.shards().cloned().collect(),
            vhosts: Vec::new(),
            users: self.users().cloned().collect(),
            permissions: self.permissions().cloned().collect(),
            removed: self.removed.iter().copied().collect(),
            user_limits: self.user_limits.iter().map(|(user, limits)| (user.clone(), *limits)).collect(),
            topic_permissions: self.topic_permissions().cloned().collect(),
            parameters: self.parameters.values().cloned().collect(),
            pairing: self.stored_pairing(),
            deleted_queues: self.deleted_queues().cloned().collect(),
            altered_queues: self.altered_queues.values().cloned().collect(),
            seen_queues: self.seen_queues(),
            queue_copies: self.queue_copies.values().cloned().collect(),
            older_requests: self.older_requests.clone(),
            has_new_definitions: self.stores_new_definitions(),
        };
        let vhosts = self.vhosts.iter().map(|(name, vhost)| FrozenVhost {
            name: Arc::clone(name),
            topology_revision: vhost.topology_revision,
            exchanges: vhost
                .exchanges
                .values()
                .map(|exchange| (exchange.stored_record(), exchange.outgoing.clone()))
                .collect(),
            queues: vhost.queues.clone(),
            declarers: vhost.declarers.clone(),
            policies: self.policies(name, false).chain(self.policies(name, true)).cloned().collect(),
            metadata: vhost.metadata.clone(),
            limits: vhost.limits,
        });
        FrozenCatalogue { snapshot, vhosts: vhosts.collect() }
    }
}

impl FrozenCatalogue {
    /// Returns the bytes that [`Catalogue::encode`] returned at this revision. The cost is linear in the size of
    /// the state.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let snapshot_of =
            |vhost: &FrozenVhost| vhost.snapshot(EncodedTopology::new(vhost.queues(), vhost.bindings()));
        let vhosts = self.vhosts.iter().map(snapshot_of).collect();
        Snapshot { vhosts, ..self.snapshot }.encode()
    }

    /// Encodes the state without holding all of it in memory. `write` receives each piece once, with its number, but
    /// not in order. The numbers start at 0 and have no gaps, and in their order the pieces form the result of
    /// [`FrozenCatalogue::encode`].
    ///
    /// # Errors
    /// Stops at the first error of `write`, and returns it.
    pub fn encode_in_pieces<E>(self, mut write: impl FnMut(u32, &[u8]) -> Result<(), E>) -> Result<(), E> {
        write(0, &self.snapshot.encode_head())?;
        let mut next = 1;
        for vhost in &self.vhosts {
            // The head is written last, because it contains the length.
            let (head_number, mut topology_bytes) = (next, 0);
            next += 1;
            for topology in vhost.topology_pieces() {
                write(next, topology.as_bytes())?;
                topology_bytes += topology.as_bytes().len();
                next += 1;
            }
            let empty = EncodedTopology::new(iter::empty(), iter::empty());
            let (head, tail) = vhost.snapshot(empty).encode_head_and_tail(topology_bytes);
            write(head_number, &head)?;
            write(next, &tail)?;
            next += 1;
        }
        write(next, &self.snapshot.encode_tail())
    }

    /// Encodes the state for a standby or a backup, which must not have this cluster's private key.
    #[must_use]
    pub fn encode_without_key(mut self) -> Vec<u8> {
        if let Some(pairing) = &mut self.snapshot.pairing {
            pairing.identity = Some(Identity::default());
        }
        self.encode()
    }

    /// Returns a hash of the definitions, which is equal on a primary and its standby.
    #[must_use]
    pub fn hash_definitions(mut self) -> u64 {
        self.snapshot
            .parameters
            .retain(|parameter| parameter.vhost.is_some() || !is_local_parameter(&parameter.name));
        let Snapshot {
            next_queue,
            users,
            permissions,
            user_limits,
            topic_permissions,
            parameters,
            altered_queues,
            ..
        } = self.snapshot;
        self.snapshot = Snapshot {
            next_queue,
            users,
            permissions,
            user_limits,
            topic_permissions,
            parameters,
            altered_queues,
            ..Snapshot::default()
        };
        for vhost in &mut self.vhosts {
            vhost.topology_revision = 0;
            // A standby that has copied them before log format 10 lacks them.
            vhost.declarers = Declarers::default();
        }
        hash(&self.encode())
    }
}

impl FrozenVhost {
    fn queues(&self) -> impl Iterator<Item = &QueueSpec> {
        self.queues.values().map(|queue| &**queue)
    }

    fn bindings(&self) -> impl Iterator<Item = BindingRecord> {
        self.exchanges.iter().flat_map(|(source, outgoing)| {
            outgoing
                .iter()
                .filter_map(|(key, arguments)| binding_record(&self.queues, "", &source.name, key, arguments))
        })
    }

    fn topology_pieces(&self) -> impl Iterator<Item = EncodedTopology<'static>> {
        let (mut queues, mut bindings) = (self.queues().peekable(), self.bindings().peekable());
        iter::from_fn(move || {
            if queues.peek().is_some() {
                return Some(EncodedTopology::new(queues.by_ref().take(RECORDS_PER_PIECE), iter::empty()));
            }
            bindings.peek()?;
            Some(EncodedTopology::new(iter::empty(), bindings.by_ref().take(RECORDS_PER_PIECE)))
        })
    }

    fn snapshot(&self, topology: EncodedTopology<'static>) -> VhostSnapshot<'static> {
        VhostSnapshot {
            name: self.name.to_string(),
            topology_revision: self.topology_revision,
            exchanges: self.exchanges.iter().map(|(record, _)| ExchangeRecord::clone(record)).collect(),
            topology,
            policies: self.policies.clone(),
            metadata: self.metadata.clone(),
            limits: self.limits,
            declarers: self.declarers.runs(),
        }
    }
}

/// Returns a 64-bit hash of an encoded state.
pub(crate) fn hash(encoded: &[u8]) -> u64 {
    let digest: [u8; 32] = Sha256::digest(encoded).into();
    digest.first_chunk().map_or(0, |chunk| u64::from_be_bytes(*chunk))
}
