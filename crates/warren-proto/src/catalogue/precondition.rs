//! The facts that the cluster's own decisions are based on.

use warren_types::{NodeId, QueueId};

use super::{Duty, ShardRecord, Subject};
use crate::DecodeError;
use crate::convert::{Context, Required, Wire};
use crate::generated::catalogue as pb;
use crate::generated::catalogue::precondition::Precondition as WirePrecondition;

/// A fact about the catalogue that must still hold when a [conditional command](super::Command::Conditional) is
/// applied. It cannot be a revision, because a standby applies the same commands at other revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// A transient queue has not moved to another node.
    Host {
        /// The queue.
        queue: QueueId,
        /// The node that hosted it.
        node: NodeId,
    },
    /// A node has not started again.
    Incarnation {
        /// The node.
        node: NodeId,
        /// Its last recorded start.
        incarnation: u64,
    },
    /// A node's duty is unchanged.
    Duty {
        /// The node.
        node: NodeId,
        /// Its duty.
        duty: Duty,
    },
    /// A shard's replicas and preferred leader are unchanged.
    Placement(ShardRecord),
    /// The parameters of all virtual hosts are unchanged.
    Parameters {
        /// Their checksum.
        digest: u32,
    },
    /// Definitions that an operator's plan depends on are unchanged.
    Definition {
        /// The definitions.
        subject: Subject,
        /// Their digest.
        digest: u64,
    },
}

wire_oneof! {
    Precondition <=> WirePrecondition {
        Host { queue, node } <=> Host(pb::TransientHost { queue, node }),
        Incarnation { node, incarnation } <=> Incarnation(pb::Incarnation { node, incarnation }),
        Duty { node, duty } <=> Duty(pb::SetDuty { node, duty }),
        Placement(shard) <=> Placement(shard),
        Parameters { digest } <=> Parameters(pb::ParameterDigest { digest }),
        Definition { subject via Required, digest } <=> Definition(pb::DefinitionDigest { subject, digest }),
    }
}

impl Precondition {
    pub(super) fn encode(&self) -> pb::Precondition {
        pb::Precondition { precondition: Some(self.to_wire()) }
    }

    pub(super) fn decode(wire: pb::Precondition, at: Context) -> Result<Self, DecodeError> {
        Self::from_wire(wire.precondition.ok_or(at.unknown())?, at)
    }
}
