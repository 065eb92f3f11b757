//! The interface between the stream protocol's state machine and the broker. It extends that of
//! [`connection`](crate::connection).
//!
//! The state machine publishes a [chunk](crate::chunk) with [`Command::Publish`], as one
//! [independent](crate::request::Publish::independent) message with a number. The result is [`Event::Confirmed`], or
//! [`Event::PublishFailed`] with 403 or 404 if the user has lost access or the stream is gone. Duplicates are confirmed.

use std::os::fd::AsFd;
use std::sync::Arc;

use bytes::Bytes;

use crate::connection::{Command, Event};
use crate::{FieldTable, UnixMillis};

/// The argument of a super stream's binding that gives the partition's place in the list of partitions.
pub const PARTITION_ORDER: &str = "x-stream-partition-order";

/// A command from a stream connection to the broker.
#[derive(Debug)]
pub enum StreamCommand {
    /// A command that all protocols share: logging in, opening a virtual host, publishing, listings and logging.
    Connection(Command),
    /// Run a request. The response is [`StreamEvent::Reply`]. A connection has one request in flight at most, and
    /// submits it only while the broker has capacity for publishes or an alarm blocks them.
    Request(Box<StreamRequest>),
    /// Store a consumer's offset. A refusal is only logged. It is submitted under the same conditions.
    StoreOffset {
        /// The stream.
        stream: String,
        /// The name of the offset.
        reference: String,
        /// The offset.
        offset: u64,
    },
    /// Add to a publisher's counters in listings.
    CountPublishes(u8, PublishCounts),
    /// Forget a publisher. Its outstanding chunks are still confirmed.
    DeletePublisher(u8),
    /// Allow a subscription to receive this many more chunks.
    Credit(u8, u16),
    /// End a subscription. No further event refers to it.
    Unsubscribe(u8),
    /// The client's response to [`StreamEvent::ConsumerUpdate`]. An activated consumer starts at the given offset, or
    /// else at the one that it subscribed with.
    ConsumerUpdated(u8, Option<StreamOffset>),
}

/// Numbers of entries that a publisher has sent, and their outcomes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it all")]
pub struct PublishCounts {
    pub published: u64,
    pub confirmed: u64,
    pub errored: u64,
}

/// An event that the broker sends to a stream connection.
#[derive(Debug)]
pub enum StreamEvent {
    /// An event that all protocols share.
    Connection(Event),
    /// The result of the request in flight.
    Reply(Result<StreamReply, StreamError>),
    /// A chunk for a subscription, whose credit has already been taken.
    Deliver(u8, DeliveredChunk),
    /// A single active consumer is activated or deactivated. The client must respond before its next update.
    ConsumerUpdate {
        /// The subscription.
        subscription: u8,
        /// Whether it becomes active.
        active: bool,
    },
    /// A stream was deleted, or the user has lost access to it. The broker has dropped these publishers and
    /// subscriptions.
    Unavailable {
        /// The stream.
        stream: String,
        /// The ids of the publishers.
        publishers: Vec<u8>,
        /// The ids of the subscriptions.
        subscriptions: Vec<u8>,
    },
}

/// A request. Each variant names its reply, unless that is [`StreamReply::Done`].
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the fields are those of the protocol's commands")]
pub enum StreamRequest {
    /// Registers a publisher. The state machine has checked that the id and the reference are free.
    DeclarePublisher { id: u8, reference: String, stream: String },
    /// The reply is [`StreamReply::Number`], which is 0 for an unknown reference.
    QueryPublisherSequence { reference: String, stream: String },
    /// Starts a subscription. The state machine has checked that the id is free.
    Subscribe(Subscription),
    /// The reply is [`StreamReply::Number`].
    QueryOffset { reference: String, stream: String },
    /// Creates a stream. The arguments are those of `queue.declare`, without `x-queue-type`.
    Create { stream: String, arguments: FieldTable },
    /// Deletes a stream.
    Delete { stream: String },
    /// The reply is [`StreamReply::Metadata`].
    Metadata { streams: Vec<String> },
    /// The reply is [`StreamReply::Streams`].
    Route { routing_key: String, super_stream: String },
    /// The reply is [`StreamReply::Streams`].
    Partitions { super_stream: String },
    /// The reply is [`StreamReply::Stats`].
    Stats { stream: String },
    /// Creates a super stream. Each partition is a stream's name and its binding key.
    CreateSuperStream { name: String, partitions: Vec<(String, String)>, arguments: FieldTable },
    /// Deletes a super stream with its partitions.
    DeleteSuperStream { name: String },
    /// The reply is [`StreamReply::Number`]: the first offset of the chunk at which a subscription would start.
    ResolveOffset { stream: String, offset: StreamOffset },
    /// Checks new credentials for the user who is logged in. They are refused with [`StreamError::AccessRefused`].
    UpdateSecret(crate::connection::Credentials),
}

/// A subscription's parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The id on its connection.
    pub id: u8,
    /// The stream.
    pub stream: String,
    /// Where to start.
    pub offset: StreamOffset,
    /// The initial credit, in chunks.
    pub credit: u16,
    /// The filter, if the client has set one.
    pub filter: Option<ChunkFilter>,
    /// The group, if this is a single active consumer.
    pub group: Option<ConsumerGroup>,
    /// All properties that the client sent, for listings.
    pub properties: Vec<(String, String)>,
}

/// Selects the chunks in which some message has one of these filter values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChunkFilter {
    /// The values.
    pub values: Vec<Bytes>,
    /// Whether messages without a filter value match too.
    pub unfiltered: bool,
}

impl ChunkFilter {
    /// Returns whether a message with this filter value matches.
    #[must_use]
    pub fn accepts(&self, value: Option<&[u8]>) -> bool {
        value.map_or(self.unfiltered, |value| self.values.iter().any(|wanted| wanted == value))
    }
}

/// A stream's consumers of which one is active at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// The name that the consumers share.
    pub name: String,
    /// The super stream of which the stream is a partition.
    pub super_stream: Option<String>,
}

/// The offset at which a stream consumer starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamOffset {
    /// Start at the first message of the stream.
    First,
    /// Start at the last message.
    Last,
    /// Start at the next message that is published.
    Next,
    /// Start at the message with this zero-based offset, or at the next published message if that offset does
    /// not exist yet.
    Offset(u64),
    /// Start at the first message at or after this time.
    Since(UnixMillis),
}

/// The successful result of a [`StreamRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamReply {
    /// The request has no result.
    Done,
    /// An offset or a publishing id.
    Number(u64),
    /// Whether each distinct stream can be used. Every node serves every stream, so the client stays on this one.
    Metadata(Vec<(String, Result<(), StreamError>)>),
    /// The names of streams, in the order of their partitions.
    Streams(Vec<String>),
    /// A stream's offsets, or `None` if it is empty.
    Stats(Option<StreamStats>),
}

/// The offsets of a stream that has messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamStats {
    /// The offset of the first message.
    pub first: u64,
    /// The first offset of the last chunk.
    pub last_chunk: u64,
    /// The offset of the last message.
    pub last: u64,
}

/// The reason why a [`StreamRequest`] failed. The value is the protocol's response code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum StreamError {
    /// The stream does not exist.
    NotFound = 2,
    /// A stream with the same name and arguments exists.
    AlreadyExists = 5,
    /// The stream's leader or the cluster's metadata did not respond in time.
    NotAvailable = 6,
    /// The user lacks a permission.
    AccessRefused = 16,
    /// An argument is invalid, or conflicts with what exists. The node's log has the cause.
    PreconditionFailed = 17,
    /// No offset is stored under the name.
    NoOffset = 19,
}

/// A chunk as a consumer receives it.
#[derive(Clone, Debug)]
pub struct DeliveredChunk {
    /// The offset of the first message.
    pub offset: u64,
    /// The time at which the chunk was stored.
    pub time: UnixMillis,
    /// The number of entries.
    pub entries: u16,
    /// The number of messages.
    pub records: u32,
    /// The CRC-32 of `data`.
    pub crc: u32,
    /// The first offset of the stream's last committed chunk when this one was read.
    pub last_chunk: u64,
    /// The encoded entries.
    pub data: Payload,
}

/// Bytes for a client.
#[derive(Clone, Debug)]
pub enum Payload {
    /// The bytes are in memory.
    Memory(Bytes),
    /// The kernel sends the bytes from a file. Only a connection that has asked for this form gets it.
    File(FileRange),
}

impl Payload {
    /// Returns the number of bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(range) => range.length,
        }
    }

    /// Returns the bytes, if they are in memory.
    #[must_use]
    pub fn into_memory(self) -> Option<Bytes> {
        match self {
            Self::Memory(bytes) => Some(bytes),
            Self::File(_) => None,
        }
    }
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        Self::Memory(bytes)
    }
}

/// A part of an open file, which does not change.
#[derive(Clone)]
pub struct FileRange {
    /// The file.
    pub file: Arc<dyn AsFd + Send + Sync>,
    /// The offset of the first byte.
    pub offset: u64,
    /// The number of bytes.
    pub length: usize,
}

impl std::fmt::Debug for FileRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileRange")
            .field("offset", &self.offset)
            .field("length", &self.length)
            .finish_non_exhaustive()
    }
}
