//! What the catalogue keeps of a deleted queue that had a history or may have parked messages, so that an operator can restore it.

use std::sync::Arc;

use warren_types::history::HistoryLimits;
use warren_types::{QueueId, QueueSpec, UnixMillis};

use super::BindingRecord;
use super::wire::Arguments;
use crate::DecodeError;
use crate::convert::{Codec, Context, Required, Wire};
use crate::generated::catalogue as pb;

/// The user and the time of a queue deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The user; empty if the broker deleted an unused queue.
    pub user: String,
    /// The time of the deletion.
    pub time: UnixMillis,
    /// The limits of the queue's history, which apply if it loses its policy. They need log format 11.
    pub limits: Option<HistoryLimits>,
    /// Whether the queue must stay until it has no parked messages, because nobody has asked for their removal. If
    /// `limits` is `None`, it stays only for those. This needs log format 12.
    pub keeps_parked: bool,
}

/// A deleted queue whose history still exists.
#[derive(Clone, Debug, PartialEq)]
pub struct DeletedQueue {
    /// The queue's declaration.
    pub spec: Arc<QueueSpec>,
    /// The bindings that it had.
    pub bindings: Vec<BindingRecord>,
    /// The user and the time of the deletion.
    pub deletion: Deletion,
}

impl Wire<pb::Deletion> for Deletion {
    fn to_wire(&self) -> pb::Deletion {
        let (history_ttl_ms, history_max_bytes) =
            self.limits.map_or((0, 0), |limits| (limits.ttl_ms, limits.max_bytes));
        let (user, time_ms, keeps_parked) = (self.user.clone(), self.time.0, self.keeps_parked);
        pb::Deletion { user, time_ms, history_ttl_ms, history_max_bytes, keeps_parked }
    }

    fn from_wire(wire: pb::Deletion, _: Context) -> Result<Self, DecodeError> {
        let limits = HistoryLimits { ttl_ms: wire.history_ttl_ms, max_bytes: wire.history_max_bytes };
        let limits = (limits.ttl_ms > 0).then_some(limits);
        Ok(Self { user: wire.user, time: UnixMillis(wire.time_ms), limits, keeps_parked: wire.keeps_parked })
    }
}

impl Wire<pb::DeletedQueue> for Arc<DeletedQueue> {
    fn to_wire(&self) -> pb::DeletedQueue {
        let DeletedQueue { spec, bindings, deletion } = &**self;
        let queue = pb::Queue {
            id: spec.id.0,
            name: spec.name.to_wire(),
            host: Some(spec.host.to_wire()),
            durable: spec.durable,
            exclusive: spec.exclusive.to_wire(),
            auto_delete: spec.auto_delete,
            arguments: Arguments::to_wire(&spec.arguments),
        };
        let (vhost, bindings) = (spec.vhost.to_wire(), bindings.to_wire());
        pb::DeletedQueue { vhost, queue: Some(queue), bindings, deletion: Some(deletion.to_wire()) }
    }

    fn from_wire(wire: pb::DeletedQueue, at: Context) -> Result<Self, DecodeError> {
        let queue = wire.queue.ok_or(at.field("queue").invalid())?;
        let spec = QueueSpec {
            id: QueueId(queue.id),
            vhost: wire.vhost.into(),
            name: queue.name.into(),
            host: Required::from_wire(queue.host, at.field("host"))?,
            durable: queue.durable,
            exclusive: Wire::from_wire(queue.exclusive, at)?,
            auto_delete: queue.auto_delete,
            arguments: Arc::new(Arguments::from_wire(queue.arguments, at.field("arguments"))?),
        };
        Ok(Self::new(DeletedQueue {
            spec: Arc::new(spec),
            bindings: Wire::from_wire(wire.bindings, at)?,
            deletion: Required::from_wire(wire.deletion, at.field("deletion"))?,
        }))
    }
}
