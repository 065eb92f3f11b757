//! The operations on histories in a shard's log, and their encoding.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use warren_types::history::{
    Actor, Cause, ClientConnection, HistoryLimits, MessageOrigin, Operation, RemovalReason,
};
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::Page;
use crate::DecodeError;
use crate::convert::{Context, Required, Wire};
use crate::generated::shard as wire;
use crate::generated::shard::history::Step;

pub(super) const CONTEXT: Context = Context::new("history operation", usize::MAX);

/// One operation on a history. It needs log format 10.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryOp {
    /// Move messages from their queue to its history. Later settlements and purges ignore them.
    Archive(Archive),
    /// Turn parked messages into ordinary entries with these causes. Other positions are ignored. It needs log format 12.
    Unpark(Archive),
    /// Permanently remove archived messages. Other positions are ignored.
    Erase {
        /// The lane.
        lane: QueueId,
        /// The messages.
        ranges: Vec<PositionRange>,
    },
    /// Append a page of another cluster's index.
    ImportPage {
        /// The queue.
        queue: QueueId,
        /// The page.
        page: Arc<Page>,
    },
    /// Archive messages that the imported pages describe.
    ImportArchived {
        /// The lane.
        lane: QueueId,
        /// The messages.
        ranges: Vec<PositionRange>,
    },
}

/// The messages that leave one lane in one record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Archive {
    /// The lane.
    pub lane: QueueId,
    /// The distinct causes.
    pub causes: Vec<Cause>,
    /// The messages in the order of their removal, each range with an index into `causes`. Positions that are gone or
    /// already archived are ignored.
    pub spans: Vec<(u32, PositionRange)>,
    /// Replaces the limits that the queue's index has recorded. It needs log format 11.
    pub limits: Option<HistoryLimits>,
}

/// States that a queue has received messages from a history, so that it refuses them a second time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayReceipt {
    /// The queue whose history had the messages.
    pub source: QueueId,
    /// When the queue received the messages.
    pub received_at: UnixMillis,
    /// When the receipt may be dropped, unless the source's `history-ttl` has been raised since.
    pub expires_at: UnixMillis,
    /// The positions of the messages in that queue. Several entries of one original share a copy.
    pub ranges: Vec<PositionRange>,
    /// The positions of the messages that were left out, because the queue had a newer message with their key.
    pub superseded: Vec<PositionRange>,
    /// The received messages that have a message key, in their order.
    pub keyed: Vec<KeyedCopy>,
    /// Identifies the replay's filter.
    pub selection: u64,
    /// The origins and the positions of the copies, in their order. They need log format 11.
    pub copies: Vec<CopyRun>,
}

/// Consecutive messages of a queue that are copies of consecutive originals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyRun {
    /// The origin of the first one.
    pub origin: MessageOrigin,
    /// The position of the first one in the queue that has received it.
    pub position: Position,
    /// The number of messages.
    pub count: u64,
}

/// Links a replayed message that has a message key to its original, whose age it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyedCopy {
    /// The position in the queue that has received the message.
    pub position: Position,
    /// The position in the source.
    pub original: Position,
    /// When the original entered the source.
    pub arrived_at: UnixMillis,
}

impl ReplayReceipt {
    /// Encodes the receipt as the body of a stored message.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        self.to_wire().encode_to_vec().into()
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are corrupt.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::from_wire(
            wire::ReplayReceipt::decode(bytes).map_err(|error| CONTEXT.malformed(error))?,
            CONTEXT,
        )
    }
}

impl HistoryOp {
    pub(crate) fn encode(&self) -> wire::History {
        wire::History { step: Some(self.to_wire()) }
    }

    pub(crate) fn decode(message: wire::History) -> Result<Self, DecodeError> {
        Self::from_wire(message.step.ok_or(CONTEXT.unknown())?, CONTEXT)
    }
}

wire_oneof! {
    HistoryOp <=> Step {
        Archive(archive) <=> Archive(archive),
        Unpark(archive) <=> Unpark(archive),
        Erase { lane, ranges } <=> Erase(wire::LaneRanges { lane, ranges }),
        ImportPage { queue, page } <=> ImportPage(wire::ImportPage { queue, page }),
        ImportArchived { lane, ranges } <=> ImportArchived(wire::LaneRanges { lane, ranges }),
    }
}

wire_structs! {
    ReplayReceipt <=> wire::ReplayReceipt {
        source, received_at as received_at_ms, expires_at as expires_at_ms, ranges, superseded, keyed, selection,
        copies
    }
    CopyRun <=> wire::CopyRun { origin via Required, position, count }
    MessageOrigin <=> wire::MessageOrigin { queue, position }
    HistoryLimits <=> wire::HistoryLimits { ttl_ms, max_bytes }
    ClientConnection <=> wire::ClientConnection { name, client_name, host }
    Operation <=> wire::Operation { id, messages }
    KeyedCopy <=> wire::KeyedCopy { position, original, arrived_at as arrived_at_ms }
}

wire_enums! {
    RemovalReason <=> wire::RemovalReason {
        Acked as RemovedAcked, Rejected as RemovedRejected, Expired as RemovedExpired, MaxLength as RemovedMaxLength,
        DeliveryLimit as RemovedDeliveryLimit, Purged as RemovedPurged, Deleted as RemovedDeleted,
        Moved as RemovedMoved, Replaced as RemovedReplaced, QueueDeleted as RemovedWithQueue,
        Returned as RemovedReturned
    }
}

impl Wire<Bytes> for Arc<Page> {
    fn to_wire(&self) -> Bytes {
        self.encode().into()
    }

    fn from_wire(wire: Bytes, _: Context) -> Result<Self, DecodeError> {
        Page::decode(&wire).map(Self::new)
    }
}

impl Wire<wire::ClientConnection> for Arc<ClientConnection> {
    fn to_wire(&self) -> wire::ClientConnection {
        ClientConnection::to_wire(self)
    }

    fn from_wire(wire: wire::ClientConnection, at: Context) -> Result<Self, DecodeError> {
        ClientConnection::from_wire(wire, at).map(Self::new)
    }
}

/// Decodes an actor, whose parts are separate fields of each message that has one.
pub(crate) fn actor_from_wire(
    user: String,
    consumer: String,
    connection: Option<wire::ClientConnection>,
    operation: Option<wire::Operation>,
) -> Result<Actor, DecodeError> {
    Ok(Actor {
        user: user.into(),
        consumer: consumer.into(),
        connection: Wire::from_wire(connection, CONTEXT)?,
        operation: Wire::from_wire(operation, CONTEXT)?,
    })
}

impl Wire<wire::Cause> for Cause {
    fn to_wire(&self) -> wire::Cause {
        wire::Cause {
            reason: self.reason.to_wire(),
            deliveries: self.deliveries,
            user: self.actor.user.to_wire(),
            consumer: self.actor.consumer.to_wire(),
            dead_letter_exchange: self.dead_letter_exchange.to_wire(),
            connection: self.actor.connection.to_wire(),
            operation: self.actor.operation.to_wire(),
            parked: self.parked.to_wire(),
            dead_letter_queues: self.dead_letter_queues.as_deref().unwrap_or_default().to_vec(),
        }
    }

    fn from_wire(wire: wire::Cause, at: Context) -> Result<Self, DecodeError> {
        Ok(Self {
            reason: Wire::from_wire(wire.reason, at.field("reason"))?,
            deliveries: wire.deliveries,
            actor: actor_from_wire(wire.user, wire.consumer, wire.connection, wire.operation)?,
            dead_letter_exchange: wire.dead_letter_exchange.map(Arc::from),
            dead_letter_queues: Some(wire.dead_letter_queues)
                .filter(|names| !names.is_empty())
                .map(Arc::from),
            parked: Wire::from_wire(wire.parked, at.field("parked"))?,
        })
    }
}

impl Wire<wire::PositionRange> for PositionRange {
    fn to_wire(&self) -> wire::PositionRange {
        wire::PositionRange { first: self.first.0, count: self.count() }
    }

    fn from_wire(wire: wire::PositionRange, at: Context) -> Result<Self, DecodeError> {
        range(wire.first, wire.count).ok_or(at.invalid())
    }
}

impl Wire<wire::Archive> for Archive {
    fn to_wire(&self) -> wire::Archive {
        let spans = self.spans.iter().filter(|(_, range)| range.count() > 0);
        let spans =
            spans.flat_map(|(cause, range)| [(*cause).into(), range.first.0, range.count()]).collect();
        wire::Archive {
            lane: self.lane.0,
            causes: self.causes.to_wire(),
            spans,
            limits: self.limits.to_wire(),
        }
    }

    fn from_wire(wire: wire::Archive, at: Context) -> Result<Self, DecodeError> {
        let causes: Vec<Cause> = Wire::from_wire(wire.causes, at)?;
        let span = |&[cause, first, count]: &[u64; 3]| {
            Some((
                u32::try_from(cause).ok().filter(|cause| (*cause as usize) < causes.len())?,
                range(first, count)?,
            ))
        };
        let (triples, rest) = wire.spans.as_chunks::<3>();
        let spans = triples.iter().map(span).collect::<Option<_>>().filter(|_| rest.is_empty());
        let (spans, limits) = (spans.ok_or(at.field("spans").invalid())?, Wire::from_wire(wire.limits, at)?);
        Ok(Self { lane: QueueId(wire.lane), causes, spans, limits })
    }
}

/// Returns `None` if the range is empty or has no end.
pub(super) fn range(first: u64, count: u64) -> Option<PositionRange> {
    Some(PositionRange { first: Position(first), last: Position(first.checked_add(count.checked_sub(1)?)?) })
}
