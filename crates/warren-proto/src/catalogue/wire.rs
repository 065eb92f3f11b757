//! Converts the catalogue's records to and from Protobuf messages, for commands and for snapshots.

use bytes::Bytes;
use warren_types::{ExclusiveOwner, FieldTable, NodeId, QueueHost, ShardId, Slot};

use super::{
    AccessPatterns, Applied, ApplyTo, BindingRecord, ClusterRecord, DeclareQueue, Destination, Duty,
    ExchangeKind, ExchangeRecord, Form, Hashing, NodeRecord, NodeUp, ParameterRecord, PermissionRecord,
    PolicyReach, PolicyRecord, ShardRecord, TopicPermissionRecord, UserLimits, UserRecord, VhostLimits,
    VhostMetadata,
};
use crate::DecodeError;
use crate::convert::{Codec, Context, OmitDefault, Required, Wire};
use crate::generated::catalogue as pb;
use crate::generated::catalogue::binding::Destination as WireDestination;
use crate::generated::catalogue::queue::Host;

/// The format version that this release writes, and the newest that it can read.
pub(super) const VERSION: u32 = 1;

pub(super) fn check_version(what: &'static str, found: u32) -> Result<(), DecodeError> {
    match found {
        0 => Err(DecodeError::Field { what, field: "version" }),
        1..=VERSION => Ok(()),
        _ => Err(DecodeError::Version { what, found, known: VERSION }),
    }
}

/// An argument table. An empty one has no bytes.
pub(super) struct Arguments;

impl Codec<FieldTable, Bytes> for Arguments {
    fn to_wire(table: &FieldTable) -> Bytes {
        if table.inner().is_empty() { Bytes::new() } else { table.to_wire() }
    }

    fn from_wire(wire: Bytes, at: Context) -> Result<FieldTable, DecodeError> {
        if wire.is_empty() { Ok(FieldTable::default()) } else { FieldTable::from_wire(wire, at) }
    }
}

wire_identity!(AccessPatterns, ParameterRecord, PermissionRecord, TopicPermissionRecord, UserRecord);
wire_identity!(VhostLimits, VhostMetadata);

impl VhostLimits {
    /// Returns whether `max-bytes` or `max-publish-rate` is set.
    #[must_use]
    pub fn limits_publishers(&self) -> bool {
        self.max_bytes.is_some() || self.max_publish_rate.is_some()
    }
}

wire_structs! {
    ExclusiveOwner <=> pb::Owner { node, incarnation, connection }
    NodeRecord <=> pb::Node { id, name, address, zone }
    NodeUp <=> pb::NodeUp { node, incarnation, address, name, http_address, alive, log_format }
    Form <=> pb::Form {
        cluster_id, name, nodes, shards, replication, default_user via Required, default_permissions,
        default_vhost, is_held, time as time_ms
    }
    DeclareQueue <=> pb::DeclareQueue {
        vhost, name, durable, exclusive, auto_delete, arguments via Arguments, home, slot, avoid, user
    }
    BindingRecord <=> pb::Binding {
        vhost, source, destination via Required, routing_key, arguments via Arguments
    }
    PolicyRecord <=> pb::Policy {
        vhost, name, operator, pattern, apply_to, priority, definition via Arguments,
        reach as matches_like_rabbitmq
    }
    Applied <=> pb::Applied { revision, created, queue, deleted_queues }
    ClusterRecord <=> pb::Cluster { id, name, replication, copies, placement via OmitDefault, formed as formed_ms, added_shards, recoveries }
}

wire_enums! {
    ApplyTo <=> pb::ApplyTo { All, Queues, Exchanges, ClassicQueues, QuorumQueues, Streams }
    ExchangeKind <=> pb::ExchangeKind {
        Direct, Fanout, Topic, Headers, ConsistentHash, ModulusHash, Random, LocalRandom, DelayedMessage,
        RecentHistory
    }
}

wire_oneof! {
    Destination <=> WireDestination {
        Queue(name) <=> Queue(name),
        Exchange(name) <=> Exchange(name),
    }
}

wire_oneof! {
    QueueHost <=> Host {
        Shard(shard) <=> Shard(shard),
    }
    to_wire {
        Self::Node(node, Slot::FIRST) => Host::Node(node.0),
        Self::Node(node, slot) => Host::Slot(pb::NodeSlot { node: node.0, slot: slot.to_wire() }),
    }
    from_wire {
        Host::Node(node) => Self::Node(NodeId(node), Slot::FIRST),
        Host::Slot(pb::NodeSlot { node, slot }) => Self::Node(NodeId(node), Slot::from_wire(slot, Context::new("queue", 0).field("slot"))?),
    }
}

impl Wire<u32> for Slot {
    fn to_wire(&self) -> u32 {
        self.number().into()
    }

    fn from_wire(wire: u32, at: Context) -> Result<Self, DecodeError> {
        Self::new(wire.into()).ok_or_else(|| at.invalid())
    }
}

impl Wire<bool> for PolicyReach {
    fn to_wire(&self) -> bool {
        *self == Self::RabbitMq
    }

    fn from_wire(wire: bool, _: Context) -> Result<Self, DecodeError> {
        Ok(if wire { Self::RabbitMq } else { Self::Legacy })
    }
}

impl Wire<u32> for Duty {
    fn to_wire(&self) -> u32 {
        Self::ALL.iter().zip(0..).find(|(known, _)| *known == self).map_or(0, |(_, number)| number)
    }

    fn from_wire(wire: u32, at: Context) -> Result<Self, DecodeError> {
        Self::ALL.get(wire as usize).copied().ok_or(at.invalid())
    }
}

impl Wire<pb::Incarnation> for (NodeId, u64) {
    fn to_wire(&self) -> pb::Incarnation {
        pb::Incarnation { node: self.0.to_wire(), incarnation: self.1 }
    }

    fn from_wire(wire: pb::Incarnation, _: Context) -> Result<Self, DecodeError> {
        Ok((NodeId(wire.node), wire.incarnation))
    }
}

impl Wire<pb::UserLimits> for (String, UserLimits) {
    fn to_wire(&self) -> pb::UserLimits {
        let (user, UserLimits { max_connections, max_channels }) = self.clone();
        pb::UserLimits { user, max_connections, max_channels }
    }

    fn from_wire(wire: pb::UserLimits, _: Context) -> Result<Self, DecodeError> {
        Ok((wire.user, UserLimits { max_connections: wire.max_connections, max_channels: wire.max_channels }))
    }
}

impl Wire<pb::Shard> for ShardRecord {
    fn to_wire(&self) -> pb::Shard {
        pb::Shard { id: self.shard.0, replicas: self.replicas.to_wire(), preferred: self.preferred.0 }
    }

    fn from_wire(wire: pb::Shard, at: Context) -> Result<Self, DecodeError> {
        if wire.id == 0 {
            return Err(DecodeError::Field { what: "shard", field: "id" });
        }
        let replicas = Wire::from_wire(wire.replicas, at)?;
        Ok(Self { shard: ShardId(wire.id), replicas, preferred: NodeId(wire.preferred) })
    }
}

impl Wire<pb::Exchange> for ExchangeRecord {
    fn to_wire(&self) -> pb::Exchange {
        pb::Exchange {
            name: self.name.clone(),
            kind: self.kind.to_wire(),
            durable: self.durable,
            auto_delete: self.auto_delete,
            internal: self.internal,
            arguments: Arguments::to_wire(&self.arguments),
            hashes_like_rabbitmq: matches!(self.hashing, Hashing::RabbitMq { .. }),
            slots: self.hashing.slots(),
        }
    }

    fn from_wire(wire: pb::Exchange, at: Context) -> Result<Self, DecodeError> {
        let pb::Exchange { name, durable, auto_delete, internal, .. } = wire;
        let kind = Wire::from_wire(wire.kind, at.field("kind"))?;
        let arguments = Arguments::from_wire(wire.arguments, at.field("arguments"))?;
        let hashing = Hashing::from_wire(wire.hashes_like_rabbitmq, wire.slots);
        Ok(Self { name, kind, durable, auto_delete, internal, arguments, hashing })
    }
}
