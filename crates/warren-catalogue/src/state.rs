//! The catalogue's state. Only `apply` modifies it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use warren_proto::catalogue::{
    AlteredQueue, ClusterRecord, DeletedQueue, NodeState, OlderRequests, ParameterRecord, QueueCopies,
    ShardRecord, SharedTables, UserLimits, UserRecord,
};
use warren_proto::standby::Pairing;
use warren_types::{NodeId, QueueId, ShardId, UnixMillis};

use crate::access::Grant;
use crate::access_changes::AccessChanges;
use crate::placement::QueueIndex;
use crate::settings_changes::SettingsChanges;
use crate::source::Source;
use crate::topic_access::TopicGrants;
use crate::topology::Vhost;

/// The state of the metadata group: nodes, shards, users, virtual hosts and everything declared in
/// them.
///
/// The same commands in the same order produce the same state on every node. Callers provide the
/// locking, and every read is an in-memory lookup.
#[derive(Clone, Debug, Default)]
pub struct Catalogue {
    /// A counter that increases by one with every command that changes the state.
    pub(crate) revision: u64,
    /// The revision of the last change that may affect existing queues. It is not stored, so after
    /// a restart all settings count as changed.
    pub(crate) settings_revision: u64,
    pub(crate) settings_changes: SettingsChanges,
    /// The last queue id that was assigned. Ids are never reused.
    pub(crate) last_queue_id: u64,
    pub(crate) cluster: Option<ClusterRecord>,
    pub(crate) nodes: BTreeMap<NodeId, NodeState>,
    /// The ids of removed nodes. A node with one of these ids can never join again.
    pub(crate) removed: BTreeSet<NodeId>,
    pub(crate) shards: BTreeMap<ShardId, ShardRecord>,
    pub(crate) vhosts: BTreeMap<Arc<str>, Vhost>,
    pub(crate) users: BTreeMap<String, UserRecord>,
    /// Permissions by user, then by virtual host.
    pub(crate) grants: BTreeMap<String, BTreeMap<String, Grant>>,
    /// Limits of the users that have any.
    pub(crate) user_limits: BTreeMap<String, UserLimits>,
    pub(crate) topic_grants: TopicGrants,
    pub(crate) access_changes: AccessChanges,
    /// Parameters by virtual host (`None`: global), component and name.
    pub(crate) parameters: BTreeMap<(Option<String>, String, String), ParameterRecord>,
    /// The queues that a migration has linked to another broker, and whether each is waiting for its backlog.
    /// Derived from `parameters`.
    pub(crate) linked_queues: BTreeMap<(String, String), bool>,
    /// Indexes of all queues by id, host and owner.
    pub(crate) queue_index: QueueIndex,
    pub(crate) deleted_queues: BTreeMap<QueueId, Arc<DeletedQueue>>,
    /// The current and deleted queues that have ever been altered.
    pub(crate) altered_queues: BTreeMap<QueueId, Arc<AlteredQueue>>,
    /// When the client of each MQTT session's queue was last known to be connected.
    pub(crate) last_seen: BTreeMap<QueueId, UnixMillis>,
    /// The operators' numbers of copies for queues.
    pub(crate) queue_copies: BTreeMap<QueueId, QueueCopies>,
    /// The requests for copies that wait for an operator's approval.
    pub(crate) older_requests: Option<OlderRequests>,
    /// The argument tables of recently declared queues.
    pub(crate) tables: SharedTables,
    /// The pairing with another cluster, once this one has an identity for it.
    pub(crate) pairing: Option<Pairing>,
    /// The primary's nodes and shards, if the definitions are a copy of the primary's.
    pub(crate) source: Option<Source>,
    /// The parts of the primary's catalogue that have arrived so far.
    pub(crate) source_parts: Vec<Bytes>,
}

impl Catalogue {
    /// Creates an empty catalogue, in which no cluster has been formed yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    pub(crate) fn allocate_queue_id(&mut self) -> QueueId {
        self.last_queue_id = self.last_queue_id.saturating_add(1);
        QueueId(self.last_queue_id)
    }
}
