//! The operations that rebuild a shard from a logical export, and the ids that a standby cluster reserves for itself.
//!
//! An export carries no log indexes, so a cluster can apply it through its own log. It restores sessions with the
//! ordinary `Enqueue` and `Refuse` operations.

use std::collections::BTreeSet;

use bytes::Bytes;
use warren_types::chunk::REFERENCE_MAX_BYTES;
use warren_types::{Message, Position, QueueId, SessionId, ShortStr, UnixMillis};

use super::stream::StreamPoint;
use crate::DecodeError;
use crate::error::{decode_all, message_format};
use crate::generated::shard as wire;

/// The session whose sequence number records that a planned promotion has sealed the shard.
pub const STANDBY_SEAL: SessionId = SessionId(0xffff_ffff_ffff_ff01);
/// The session whose sequence number records how far a standby has applied its primary's log.
pub const STANDBY_CURSOR: SessionId = SessionId(0xffff_ffff_ffff_ff02);

/// The lane of the staging queues. Real queues use the lanes up to 0x203, and those from 0x8000 on.
const STAGING_LANE: u64 = 0x2ff;
const LANE_SHIFT: u32 = 48;
/// The highest position that an import accepts. It is far above any real one, and leaves room to count on.
const POSITION_MAX: u64 = 1 << 62;

/// Returns the queue in which a standby stores its primary's responses during an epoch.
#[must_use]
pub fn staging_queue(epoch: u64) -> QueueId {
    QueueId(STAGING_LANE << LANE_SHIFT | epoch & ((1 << LANE_SHIFT) - 1))
}

/// Returns whether `queue` is the staging queue of any epoch. Exports, digests and resets skip these queues.
#[must_use]
pub fn is_staging_queue(queue: QueueId) -> bool {
    queue.0 >> LANE_SHIFT == STAGING_LANE
}

/// Returns whether `session` is [`STANDBY_SEAL`] or [`STANDBY_CURSOR`]. Exports, digests and resets skip them.
#[must_use]
pub fn is_standby_session(session: SessionId) -> bool {
    session == STANDBY_SEAL || session == STANDBY_CURSOR
}

/// One step in rebuilding a shard. The large variants are boxed, so that they do not enlarge every operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Import {
    /// Drop all queues, streams and sessions, except the staging queues and the standby's sessions.
    Reset,
    /// Forget which queues have had a consumer, so that auto-delete queues wait for a new one. Needs log format 10.
    ResetUsage,
    /// Like [`Self::Reset`], but keep what an interrupted import has stored. Needs log format 10.
    Resume(Box<ImportedResume>),
    /// Set the delivery counts of live messages. Needs log format 10.
    Counts(Vec<ImportedPlace>),
    /// Store a message at given positions.
    Message(Box<ImportedMessage>),
    /// Create a queue if necessary, set its mark, and raise its other metadata to these values.
    Queue {
        /// The queue.
        queue: QueueId,
        /// The position that the next message gets.
        next: Position,
        /// The delivered mark.
        mark: Position,
        /// Whether the queue has ever had a consumer.
        used: bool,
    },
    /// Append a chunk or a message to a stream, which is opened if necessary.
    Frame(Box<ImportedFrame>),
    /// Set the bounds of a stream, which is opened if necessary. It follows the stream's frames.
    Stream(Box<ImportedStream>),
    /// Set a stream's producer or stored offset, and make it the most recently written one.
    Reference(Box<ImportedReference>),
}

/// The queues and streams that remain when an import is resumed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportedResume {
    /// The queues and streams that keep their messages.
    pub kept: BTreeSet<QueueId>,
    /// The queues that are replaced with empty ones.
    pub emptied: BTreeSet<QueueId>,
}

/// A message and its places in queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedMessage {
    /// The places, in strictly ascending order of queue. One below its queue's next position is skipped.
    pub places: Vec<ImportedPlace>,
    /// The time at which the message was first recorded.
    pub time: UnixMillis,
    /// The message.
    pub message: Message,
}

/// A message's place in one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportedPlace {
    /// The queue.
    pub queue: QueueId,
    /// The position.
    pub position: Position,
    /// Number of times the message was requeued after a failed delivery.
    pub delivery_count: u32,
}

/// A chunk or a message of a stream. It is skipped if it starts before the stream's end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedFrame {
    /// The stream.
    pub queue: QueueId,
    /// The frame's start.
    pub start: StreamPoint,
    /// The frame's timestamp.
    pub time: UnixMillis,
    /// The chunk or the message.
    pub message: Message,
}

/// The bounds of a stream. They are ignored if they end before the stream does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportedStream {
    /// The stream.
    pub queue: QueueId,
    /// The start of the oldest message.
    pub head: StreamPoint,
    /// The start of the newest chunk or message.
    pub last: StreamPoint,
    /// The end of the newest message.
    pub tail: StreamPoint,
    /// The timestamp of the newest message.
    pub time: UnixMillis,
}

/// A number that a client keeps in a stream under a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedReference {
    /// The stream.
    pub queue: QueueId,
    /// Whether the value is a producer's last publishing id, as opposed to a stored offset.
    pub is_producer: bool,
    /// The name.
    pub name: Bytes,
    /// The value.
    pub value: u64,
}

impl Import {
    pub(super) fn to_wire(&self) -> wire::Import {
        let step = match self {
            Self::Reset => wire::import::Step::Reset(wire::ImportReset {}),
            Self::ResetUsage => wire::import::Step::ResetUsage(wire::ImportReset {}),
            Self::Resume(resume) => wire::import::Step::Resume(wire::ImportResume {
                kept: resume.kept.iter().map(|queue| queue.0).collect(),
                emptied: resume.emptied.iter().map(|queue| queue.0).collect(),
            }),
            Self::Counts(places) => wire::import::Step::Counts(wire::ImportCounts {
                places: places.iter().map(place_to_wire).collect(),
            }),
            Self::Message(imported) => wire::import::Step::Message(wire::ImportMessage {
                places: imported.places.iter().map(place_to_wire).collect(),
                time_ms: imported.time.0,
                content: Some(content_to_wire(&imported.message)),
            }),
            Self::Queue { queue, next, mark, used } => wire::import::Step::Queue(wire::ImportQueue {
                queue: queue.0,
                next: next.0,
                mark: mark.0,
                used: *used,
            }),
            Self::Frame(frame) => wire::import::Step::Frame(wire::ImportFrame {
                queue: frame.queue.0,
                start: Some(point_to_wire(frame.start)),
                time_ms: frame.time.0,
                content: Some(content_to_wire(&frame.message)),
            }),
            Self::Stream(stream) => wire::import::Step::Stream(wire::ImportStream {
                queue: stream.queue.0,
                head: Some(point_to_wire(stream.head)),
                last: Some(point_to_wire(stream.last)),
                tail: Some(point_to_wire(stream.tail)),
                time_ms: stream.time.0,
            }),
            Self::Reference(reference) => wire::import::Step::Reference(wire::ImportReference {
                queue: reference.queue.0,
                is_producer: reference.is_producer,
                name: reference.name.clone(),
                value: reference.value,
            }),
        };
        wire::Import { step: Some(step) }
    }

    pub(super) fn from_wire(import: wire::Import) -> Result<Self, DecodeError> {
        Ok(match import.step.ok_or(DecodeError::Unknown { what: "import" })? {
            wire::import::Step::Reset(wire::ImportReset {}) => Self::Reset,
            wire::import::Step::ResetUsage(wire::ImportReset {}) => Self::ResetUsage,
            wire::import::Step::Resume(resume) => Self::Resume(Box::new(ImportedResume {
                kept: resume.kept.into_iter().map(QueueId).collect(),
                emptied: resume.emptied.into_iter().map(QueueId).collect(),
            })),
            wire::import::Step::Counts(counts) => Self::Counts(decode_all(counts.places, place)?),
            wire::import::Step::Message(imported) => {
                if !imported.places.is_sorted_by(|a, b| a.queue < b.queue) {
                    return Err(invalid("places"));
                }
                Self::Message(Box::new(ImportedMessage {
                    places: decode_all(imported.places, place)?,
                    time: UnixMillis(imported.time_ms),
                    message: content(imported.content)?,
                }))
            }
            wire::import::Step::Queue(wire::ImportQueue { queue, next, mark, used }) => {
                Self::Queue { queue: QueueId(queue), next: position(next)?, mark: Position(mark), used }
            }
            wire::import::Step::Frame(frame) => Self::Frame(Box::new(ImportedFrame {
                queue: QueueId(frame.queue),
                start: point(frame.start)?,
                time: UnixMillis(frame.time_ms),
                message: content(frame.content)?,
            })),
            wire::import::Step::Stream(stream) => Self::Stream(Box::new(ImportedStream {
                queue: QueueId(stream.queue),
                head: point(stream.head)?,
                last: point(stream.last)?,
                tail: point(stream.tail)?,
                time: UnixMillis(stream.time_ms),
            })),
            wire::import::Step::Reference(wire::ImportReference { queue, is_producer, name, value }) => {
                if name.len() > REFERENCE_MAX_BYTES {
                    return Err(invalid("name"));
                }
                Self::Reference(Box::new(ImportedReference {
                    queue: QueueId(queue),
                    is_producer,
                    name,
                    value,
                }))
            }
        })
    }
}

fn place_to_wire(place: &ImportedPlace) -> wire::ImportPlace {
    wire::ImportPlace {
        queue: place.queue.0,
        position: place.position.0,
        delivery_count: place.delivery_count,
    }
}

fn point_to_wire(point: StreamPoint) -> wire::ImportPoint {
    wire::ImportPoint { position: point.position.0, messages: point.messages, bytes: point.bytes }
}

fn content_to_wire(message: &Message) -> wire::ImportContent {
    wire::ImportContent {
        exchange: message.exchange.bytes().clone(),
        routing_key: message.routing_key.bytes().clone(),
        properties: message.properties.clone(),
        body: message.body.clone(),
        format: message.format.0.into(),
    }
}

fn place(place: wire::ImportPlace) -> Result<ImportedPlace, DecodeError> {
    Ok(ImportedPlace {
        queue: QueueId(place.queue),
        position: position(place.position)?,
        delivery_count: place.delivery_count,
    })
}

fn point(point: Option<wire::ImportPoint>) -> Result<StreamPoint, DecodeError> {
    let point = point.ok_or_else(|| invalid("point"))?;
    Ok(StreamPoint { position: position(point.position)?, messages: point.messages, bytes: point.bytes })
}

fn position(position: u64) -> Result<Position, DecodeError> {
    if position <= POSITION_MAX { Ok(Position(position)) } else { Err(invalid("position")) }
}

fn content(content: Option<wire::ImportContent>) -> Result<Message, DecodeError> {
    let content = content.ok_or_else(|| invalid("content"))?;
    Ok(Message {
        exchange: ShortStr::from_raw(content.exchange).map_err(|_| invalid("exchange"))?,
        routing_key: ShortStr::from_raw(content.routing_key).map_err(|_| invalid("routing_key"))?,
        properties: content.properties,
        body: content.body,
        format: message_format("import", content.format)?,
    })
}

fn invalid(field: &'static str) -> DecodeError {
    DecodeError::Field { what: "import", field }
}
