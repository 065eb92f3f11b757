//! Identifiers. Each has its own type, and is created where bytes are parsed or numbers are assigned.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

id! {
    /// A node's id. It is chosen at random on the first start and stored in the data directory.
    NodeId(u64)
}
id! {
    /// A shard: a Raft group that stores the messages of many queues. Numbered from 1.
    ShardId(u32)
}
id! {
    /// The id of a Raft group. 0 is the metadata group, and any other number is the shard with that number.
    GroupId(u32)
}
id! {
    /// A queue's id, assigned by the catalogue and never reused.
    QueueId(u64)
}
id! {
    /// A message's position in a queue, counted from 1. It is assigned when the message's `Enqueue`
    /// is applied, and never reused in that queue.
    Position(u64)
}
id! {
    /// A home node's session id, chosen at random each time the node starts.
    SessionId(u64)
}
id! {
    /// A consumer's id, assigned by its home node and unique within a session.
    SubscriptionId(u64)
}
id! {
    /// The id of a request from a home node to a leader; unique within a session.
    RequestId(u64)
}
id! {
    /// The id of a client connection on its node. It is never reused while the node runs.
    ConnectionId(u64)
}
id! {
    /// An AMQP channel number (0 is the connection itself).
    ChannelNumber(u16)
}
id! {
    /// An AMQP delivery tag. Tags start at 1 on each channel.
    DeliveryTag(u64)
}
id! {
    /// A Raft log index.
    LogIndex(u64)
}
id! {
    /// A Raft term.
    Term(u64)
}
id! {
    /// Wall-clock time in Unix milliseconds. State machines receive it as an input and never read a
    /// clock.
    UnixMillis(u64)
}

impl GroupId {
    /// The metadata group.
    pub const METADATA: Self = Self(0);

    /// The group's shard, or `None` for the metadata group.
    #[must_use]
    pub fn shard(self) -> Option<ShardId> {
        (self.0 != 0).then_some(ShardId(self.0))
    }
}

impl From<ShardId> for GroupId {
    fn from(shard: ShardId) -> Self {
        Self(shard.0)
    }
}

impl Position {
    /// The next position.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// An inclusive range of positions in one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PositionRange {
    /// The lowest position.
    pub first: Position,
    /// The highest position, inclusive.
    pub last: Position,
}

impl PositionRange {
    /// Creates a range that contains a single position.
    #[must_use]
    pub fn one(position: Position) -> Self {
        Self { first: position, last: position }
    }

    /// Returns the number of positions in the range, which is 0 if `last` is below `first`.
    #[must_use]
    pub fn count(self) -> u64 {
        if self.last < self.first { 0 } else { (self.last.0 - self.first.0).saturating_add(1) }
    }

    /// The range's positions, in order.
    pub fn iter(self) -> impl Iterator<Item = Position> {
        (self.first.0..=self.last.0).map(Position)
    }

    /// Converts ascending positions to the fewest ranges. Adjacent duplicates count once.
    #[must_use]
    pub fn collect(positions: impl IntoIterator<Item = Position>) -> Vec<Self> {
        let mut ranges: Vec<Self> = Vec::new();
        for position in positions {
            match ranges.last_mut() {
                Some(range) if range.last == position => {}
                Some(range) if range.last.next() == position => range.last = position,
                Some(_) | None => ranges.push(Self::one(position)),
            }
        }
        ranges
    }
}

/// One of a node's hosts of transient queues. Each is a task of its own, so that they can use several cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u8);

impl Slot {
    /// The only slot that releases before log format 11 have.
    pub const FIRST: Self = Self(0);
    /// The number of slots of every node, so that a queue keeps its slot when it moves.
    pub const COUNT: u8 = 8;

    /// Returns the slot with this number, if there is one.
    #[must_use]
    pub fn new(number: u64) -> Option<Self> {
        u8::try_from(number).ok().filter(|number| *number < Self::COUNT).map(Self)
    }

    /// The slot's number, from 0.
    #[must_use]
    pub fn number(self) -> u8 {
        self.0
    }
}

/// The host of a queue, which is either the leader of a replicated shard or a node that keeps the messages in
/// memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QueueHost {
    /// The current leader of this shard hosts the queue, and the messages are replicated.
    Shard(ShardId),
    /// This node hosts the queue, and keeps the messages only in memory.
    Node(NodeId, Slot),
}

impl QueueHost {
    /// Returns the hosts of a node's transient queues, in the order of their slots.
    pub fn all_on(node: NodeId) -> impl Iterator<Item = Self> {
        (0..Slot::COUNT).map(move |slot| Self::Node(node, Slot(slot)))
    }

    /// Whether this is a host of that node's transient queues.
    #[must_use]
    pub fn is_on(self, node: NodeId) -> bool {
        matches!(self, Self::Node(own, _) if own == node)
    }
}

impl fmt::Display for QueueHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shard(shard) => write!(f, "shard {shard}"),
            Self::Node(node, _) => write!(f, "node {node}"),
        }
    }
}

/// Whether the client acknowledges deliveries itself (`no_ack = false`) or they are settled automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckMode {
    /// The client acknowledges each delivery.
    Manual,
    /// A message is settled when it is handed to the client.
    Automatic,
}

/// Identifies an unacknowledged delivery, so that the message can be settled or returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DeliveryRef {
    /// The queue's host at the time of the delivery.
    pub host: QueueHost,
    /// The queue.
    pub queue: QueueId,
    /// The message's position in the queue.
    pub position: Position,
    /// The consumer that the message was delivered to; `None` for `basic.get`.
    pub subscription: Option<SubscriptionId>,
}
