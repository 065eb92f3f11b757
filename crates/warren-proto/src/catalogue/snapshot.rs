//! The catalogue's whole state as plain records, and their encoding.

use std::sync::Arc;

use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use warren_types::log_format::{RELEASE_0_3, STANDBY};
use warren_types::{NodeId, QueueId, UnixMillis};

use super::topology::{BINDINGS, CONTEXT, EncodedTopology, MESSAGE_NAME, QUEUES, malformed};
use super::wire;
use super::{
    AlteredQueue, DeletedQueue, Duty, ExchangeRecord, NodeRecord, OlderRequests, ParameterRecord,
    PermissionRecord, PlacementRecord, PolicyRecord, QueueCopies, SeenQueues, ShardRecord, ShardRecovery,
    TopicPermissionRecord, UserLimits, UserRecord, VhostLimits, VhostMetadata, fields,
};
use crate::DecodeError;
use crate::convert::{Codec, Context, OmitDefault, Required, Wire};
use crate::generated::catalogue as pb;
use crate::standby::{Pairing, Role};

/// The field number of `Snapshot.vhosts`.
const VHOSTS: u32 = 7;

/// The cluster's identity and settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterRecord {
    /// The cluster's identity.
    pub id: u64,
    /// The cluster's name.
    pub name: String,
    /// The number of copies that the cluster was formed with.
    pub replication: u32,
    /// The number of copies, if an operator has changed it since.
    pub copies: Option<u32>,
    /// The metadata leader's decisions.
    pub placement: PlacementRecord,
    /// Each shard's last finished recovery and then its pending one, ordered by shard.
    pub recoveries: Vec<ShardRecovery>,
    /// When the cluster was formed.
    pub formed: UnixMillis,
    /// The initial placement of the shards that were added after the cluster was formed, ordered by id.
    pub added_shards: Vec<ShardRecord>,
}

/// A node's entry in the catalogue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// The node's identity.
    pub id: NodeId,
    /// The node's name.
    pub name: String,
    /// Host and port at which the node serves other nodes.
    pub address: String,
    /// The node's availability zone.
    pub zone: Option<String>,
    /// Host and port of the node's HTTP API.
    pub http_address: Option<String>,
    /// The node's last known incarnation; 0 before its first start.
    pub incarnation: u64,
    /// The node's role in the cluster.
    pub duty: Duty,
    /// The metadata log format that the node has reported.
    pub log_format: u32,
}

impl NodeState {
    /// Returns the node's id, name and location.
    #[must_use]
    pub fn record(&self) -> NodeRecord {
        NodeRecord {
            id: self.id,
            name: self.name.clone(),
            address: self.address.clone(),
            zone: self.zone.clone(),
        }
    }
}

/// One virtual host.
#[derive(Clone, Debug, PartialEq)]
pub struct VhostSnapshot<'a> {
    /// The virtual host's name.
    pub name: String,
    /// The catalogue's revision at the last change to the exchanges, queues or bindings.
    pub topology_revision: u64,
    /// The virtual host's exchanges.
    pub exchanges: Vec<ExchangeRecord>,
    /// The virtual host's queues and bindings.
    pub topology: EncodedTopology<'a>,
    /// The virtual host's policies.
    pub policies: Vec<PolicyRecord>,
    /// The virtual host's metadata.
    pub metadata: VhostMetadata,
    /// The virtual host's limits.
    pub limits: VhostLimits,
    /// The user who declared the queues from each id up to the next.
    pub declarers: Vec<(QueueId, String)>,
}

/// The whole state. Every list is in a defined order, so equal states encode to equal bytes.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Snapshot<'a> {
    /// The catalogue's revision.
    pub revision: u64,
    /// The id to assign to the next queue.
    pub next_queue: u64,
    /// The cluster, once formed.
    pub cluster: Option<ClusterRecord>,
    /// The nodes.
    pub nodes: Vec<NodeState>,
    /// The shards.
    pub shards: Vec<ShardRecord>,
    /// The virtual hosts.
    pub vhosts: Vec<VhostSnapshot<'a>>,
    /// The users.
    pub users: Vec<UserRecord>,
    /// The permissions.
    pub permissions: Vec<PermissionRecord>,
    /// The nodes that were removed.
    pub removed: Vec<NodeId>,
    /// The limits of each user that has any.
    pub user_limits: Vec<(String, UserLimits)>,
    /// The topic permissions.
    pub topic_permissions: Vec<TopicPermissionRecord>,
    /// The global and per-vhost runtime parameters.
    pub parameters: Vec<ParameterRecord>,
    /// The pairing with another cluster.
    pub pairing: Option<Pairing>,
    /// The deleted queues that have a history, ordered by id.
    pub deleted_queues: Vec<Arc<DeletedQueue>>,
    /// The queues that have been altered, ordered by id.
    pub altered_queues: Vec<Arc<AlteredQueue>>,
    /// When the clients of MQTT sessions were last connected, ordered by time and then by id.
    pub seen_queues: Vec<SeenQueues>,
    /// The operators' numbers of copies for queues, ordered by id.
    pub queue_copies: Vec<QueueCopies>,
    /// The requests for copies that wait for an operator's approval.
    pub older_requests: Option<OlderRequests>,
    /// Whether a policy, a hash exchange, a limit or a deleted queue needs log format 10.
    pub has_new_definitions: bool,
}

impl<'a> Snapshot<'a> {
    /// Encodes the snapshot.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.encode_head();
        for vhost in &self.vhosts {
            let topology = vhost.topology.as_bytes();
            let (head, tail) = vhost.encode_head_and_tail(topology.len());
            bytes.reserve(head.len() + topology.len() + tail.len());
            [&head, topology, &tail].into_iter().for_each(|part| bytes.extend_from_slice(part));
        }
        let tail = self.encode_tail();
        bytes.reserve_exact(tail.len());
        bytes.extend(tail);
        bytes
    }

    /// Encodes the fields that precede the virtual hosts. Fields are written in the order of their numbers, as if
    /// the message were encoded at once.
    #[must_use]
    pub fn encode_head(&self) -> Vec<u8> {
        pb::Snapshot {
            version: match &self.pairing {
                _ if self.has_new_definitions => RELEASE_0_3,
                Some(pairing) if pairing.role() == Role::Held => RELEASE_0_3,
                // An older release would ignore the pairing, and serve as a second primary.
                Some(_) => STANDBY,
                None => wire::VERSION,
            },
            revision: self.revision,
            next_queue: self.next_queue,
            cluster: self.cluster.to_wire(),
            nodes: self.nodes.to_wire(),
            shards: self.shards.to_wire(),
            ..pb::Snapshot::default()
        }
        .encode_to_vec()
    }

    /// Encodes the fields that follow the virtual hosts.
    #[must_use]
    pub fn encode_tail(&self) -> Vec<u8> {
        pb::Snapshot {
            users: self.users.to_wire(),
            permissions: self.permissions.to_wire(),
            removed: self.removed.to_wire(),
            user_limits: self.user_limits.to_wire(),
            topic_permissions: self.topic_permissions.to_wire(),
            parameters: self.parameters.to_wire(),
            pairing: self.pairing.as_ref().map(|pairing| pairing.encode_to_vec().into()),
            deleted_queues: self.deleted_queues.to_wire(),
            altered_queues: self.altered_queues.to_wire(),
            seen_queues: self.seen_queues.to_wire(),
            queue_copies: self.queue_copies.to_wire(),
            older_requests: self.older_requests.to_wire(),
            ..pb::Snapshot::default()
        }
        .encode_to_vec()
    }

    /// Decodes the output of [`Snapshot::encode`]. Queues and bindings are validated when they are read.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are corrupt or come from a newer version.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let (mut message, mut vhosts) = (pb::Snapshot::default(), Vec::new());
        for field in fields::split(bytes) {
            let field = field.map_err(malformed)?;
            match (field.number, field.content) {
                (VHOSTS, Some(vhost)) => vhosts.push(vhost),
                _ => message.merge(field.encoded).map_err(malformed)?,
            }
        }
        let has_new_definitions = message.version == RELEASE_0_3;
        if !has_new_definitions && (message.pairing.is_none() || message.version != STANDBY) {
            wire::check_version(MESSAGE_NAME, message.version)?;
        }
        Ok(Self {
            has_new_definitions,
            revision: message.revision,
            next_queue: message.next_queue,
            cluster: Wire::from_wire(message.cluster, CONTEXT)?,
            nodes: Wire::from_wire(message.nodes, CONTEXT)?,
            shards: Wire::from_wire(message.shards, CONTEXT)?,
            vhosts: vhosts.into_iter().map(decode_vhost).collect::<Result<_, _>>()?,
            users: message.users,
            permissions: message.permissions,
            removed: Wire::from_wire(message.removed, CONTEXT)?,
            user_limits: Wire::from_wire(message.user_limits, CONTEXT)?,
            topic_permissions: message.topic_permissions,
            parameters: message.parameters,
            deleted_queues: Wire::from_wire(message.deleted_queues, CONTEXT)?,
            altered_queues: Wire::from_wire(message.altered_queues, CONTEXT)?,
            seen_queues: Wire::from_wire(message.seen_queues, CONTEXT)?,
            queue_copies: Wire::from_wire(message.queue_copies, CONTEXT)?,
            older_requests: Wire::from_wire(message.older_requests, CONTEXT)?,
            pairing: message.pairing.map(Pairing::decode).transpose().map_err(malformed)?,
        })
    }
}

impl Wire<pb::NodeState> for NodeState {
    fn to_wire(&self) -> pb::NodeState {
        pb::NodeState {
            node: Some(self.record().to_wire()),
            http_address: self.http_address.clone(),
            incarnation: self.incarnation,
            duty: self.duty.to_wire(),
            log_format: self.log_format,
        }
    }

    fn from_wire(wire: pb::NodeState, at: Context) -> Result<Self, DecodeError> {
        let pb::NodeState { node, http_address, incarnation, duty, log_format } = wire;
        let NodeRecord { id, name, address, zone } = Required::from_wire(node, at.field("node"))?;
        let duty = Duty::from_wire(duty, at.field("duty"))?;
        Ok(Self { id, name, address, zone, http_address, incarnation, duty, log_format })
    }
}

impl VhostSnapshot<'_> {
    /// Encodes what precedes and what follows a topology of `topology_bytes` bytes.
    #[must_use]
    pub fn encode_head_and_tail(&self, topology_bytes: usize) -> (Vec<u8>, Vec<u8>) {
        let before = pb::Vhost {
            name: self.name.clone(),
            topology_revision: self.topology_revision,
            exchanges: self.exchanges.to_wire(),
            ..pb::Vhost::default()
        };
        let after = pb::Vhost {
            policies: self
                .policies
                .iter()
                .map(|policy| pb::Policy { vhost: String::new(), ..policy.to_wire() })
                .collect(),
            // Default values are left out, so that a state without them has the same bytes as in earlier
            // releases.
            metadata: OmitDefault::to_wire(&self.metadata),
            limits: OmitDefault::to_wire(&self.limits),
            declarers: self
                .declarers
                .iter()
                .map(|(first, user)| pb::Declarer { first_queue: first.0, user: user.clone() })
                .collect(),
            ..pb::Vhost::default()
        };
        let length = before.encoded_len() + topology_bytes + after.encoded_len();
        let mut head = Vec::new();
        encode_key(VHOSTS, WireType::LengthDelimited, &mut head);
        encode_varint(length as u64, &mut head);
        head.extend(before.encode_to_vec());
        (head, after.encode_to_vec())
    }
}

fn decode_vhost(bytes: &[u8]) -> Result<VhostSnapshot<'_>, DecodeError> {
    let mut vhost = pb::Vhost::default();
    // The topology extends from the first queue or binding to the last.
    let (mut start, mut end, mut offset, mut queue_count) = (None, 0, 0, 0);
    for field in fields::split(bytes) {
        let field = field.map_err(malformed)?;
        if matches!(field.number, QUEUES | BINDINGS) && field.content.is_some() {
            start.get_or_insert(offset);
            end = offset + field.encoded.len();
            queue_count += usize::from(field.number == QUEUES);
        } else {
            vhost.merge(field.encoded).map_err(malformed)?;
        }
        offset += field.encoded.len();
    }
    let fields = bytes.get(start.unwrap_or(0)..end).unwrap_or_default().into();
    Ok(VhostSnapshot {
        topology_revision: vhost.topology_revision,
        exchanges: Wire::from_wire(vhost.exchanges, CONTEXT)?,
        topology: EncodedTopology { fields, queue_count },
        policies: vhost
            .policies
            .into_iter()
            .map(|policy| Ok(PolicyRecord { vhost: vhost.name.clone(), ..Wire::from_wire(policy, CONTEXT)? }))
            .collect::<Result<_, DecodeError>>()?,
        metadata: vhost.metadata.unwrap_or_default(),
        limits: vhost.limits.unwrap_or_default(),
        declarers: vhost.declarers.into_iter().map(|run| (QueueId(run.first_queue), run.user)).collect(),
        name: vhost.name,
    })
}
