//! The terms of queue history: its limits, and why a message left its queue.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::json;
use crate::parking::ParkCause;
use crate::{Position, QueueId, UnixMillis};

/// The default of `history-max-bytes`.
pub const DEFAULT_MAX_BYTES: u64 = 1 << 30;

/// The header that marks a replayed message.
pub const REPLAYED_HEADER: &str = "x-replayed";

/// How long and how much a queue keeps of the messages that have left it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Milliseconds for which an entry is kept (`history-ttl`).
    pub ttl_ms: u64,
    /// Maximum total body size of the entries (`history-max-bytes`).
    pub max_bytes: u64,
}

/// Why a message left its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RemovalReason {
    /// A consumer acknowledged it, or received it with automatic acknowledgement.
    Acked,
    /// A consumer rejected it without requeue.
    Rejected,
    /// Its TTL expired.
    Expired,
    /// The queue exceeded a length limit.
    MaxLength,
    /// Its deliveries failed too often.
    DeliveryLimit,
    /// Its queue or group was purged.
    Purged,
    /// An operator deleted it.
    Deleted,
    /// An operator moved it to another queue.
    Moved,
    /// Another message with its key replaced or cancelled it.
    Replaced,
    /// Its queue was deleted. Users see this as `deleted` too, but only these messages return with their queue.
    QueueDeleted,
    /// A shovel's destination returned it. It was parked on arrival, and was never in the queue.
    Returned,
}

impl RemovalReason {
    /// All reasons.
    pub const ALL: [Self; 11] = [
        Self::Acked,
        Self::Rejected,
        Self::Expired,
        Self::MaxLength,
        Self::DeliveryLimit,
        Self::Purged,
        Self::Deleted,
        Self::Moved,
        Self::Replaced,
        Self::QueueDeleted,
        Self::Returned,
    ];

    /// Returns the name that users see.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Acked => "acked",
            Self::Rejected => "rejected",
            Self::Expired => "expired",
            Self::MaxLength => "maxlen",
            Self::DeliveryLimit => "delivery_limit",
            Self::Purged => "purged",
            Self::Deleted | Self::QueueDeleted => "deleted",
            Self::Moved => "moved",
            Self::Replaced => "replaced",
            Self::Returned => "returned",
        }
    }
}

/// A set of reasons. Nodes exchange its bits, so the order of [`RemovalReason`] must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reasons(pub u32);

impl Reasons {
    /// The set of all reasons.
    pub const ALL: Self = Self(u32::MAX);

    /// Returns the set that has only `reason`.
    #[must_use]
    pub fn only(reason: RemovalReason) -> Self {
        Self(1 << reason as u32)
    }

    /// Returns the reasons with this [name](RemovalReason::as_str), or `None` if there are none.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        RemovalReason::ALL
            .into_iter()
            .filter(|reason| reason.as_str() == name)
            .map(Self::only)
            .reduce(Self::union)
    }

    /// Returns the reasons that are in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether a reason is in both sets.
    #[must_use]
    pub fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// The client or operator that removed a message. A name is empty if it is unknown or does not apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Actor {
    /// The user's name.
    #[serde(with = "json")]
    pub user: Arc<str>,
    /// The consumer's tag.
    #[serde(with = "json")]
    pub consumer: Arc<str>,
    /// The connection.
    #[serde(with = "json")]
    pub connection: Option<Arc<ClientConnection>>,
    /// The purge that the actor is performing.
    pub operation: Option<Operation>,
}

impl Actor {
    /// Creates the actor for a user who acts without a consumer.
    #[must_use]
    pub fn user(user: &str) -> Self {
        Self { user: user.into(), ..Self::default() }
    }
}

impl From<&str> for Actor {
    fn from(user: &str) -> Self {
        Self::user(user)
    }
}

/// The connection of an [`Actor`]. A name is empty if it is unknown or does not apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientConnection {
    /// The name that the broker has given it.
    #[serde(with = "json")]
    pub name: Arc<str>,
    /// The name that the client has given it, or else the protocol's client identifier.
    #[serde(with = "json")]
    pub client_name: Arc<str>,
    /// The client's IP address.
    #[serde(with = "json")]
    pub host: Arc<str>,
}

/// One purge, which may take several commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Operation {
    /// Its ID.
    pub id: u64,
    /// How many messages it has removed so far. This shows a loss even after the index has dropped the entries.
    pub messages: u64,
}

impl Operation {
    /// Turns a random number into an ID. That is above all queue IDs and times, which [`Cause::operation_id`] also
    /// uses, and below the 2^53 that JSON parsers preserve.
    #[must_use]
    pub fn id_from(random: u64) -> u64 {
        (1 << 48) + (random >> 15)
    }
}

/// Identifies an original message. Its dead letters and its replayed copies have the same origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageOrigin {
    /// The first queue with a history that the message has left.
    pub queue: QueueId,
    /// Its position in that queue.
    pub position: Position,
}

/// What the history records about the removal of a message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cause {
    /// Why the message was removed.
    pub reason: RemovalReason,
    /// How many times it had been delivered.
    pub deliveries: u32,
    /// The client or operator that removed it.
    pub actor: Actor,
    /// The exchange that it was dead-lettered to.
    pub dead_letter_exchange: Option<Arc<str>>,
    /// The queues that have stored its dead letter, if they are known. Storing them needs log format 12.
    pub dead_letter_queues: Option<Arc<[String]>>,
    /// Why it is parked, if it is. Storing this needs log format 12.
    pub parked: Option<ParkCause>,
}

impl Cause {
    /// Creates the cause of a removal that the broker decided.
    #[must_use]
    pub fn new(reason: RemovalReason) -> Self {
        Self {
            reason,
            deliveries: 0,
            actor: Actor::default(),
            dead_letter_exchange: None,
            dead_letter_queues: None,
            parked: None,
        }
    }

    /// Creates the cause of a removal that a user requested.
    #[must_use]
    pub fn by_user(reason: RemovalReason, user: &str) -> Self {
        Self { actor: Actor::user(user), ..Self::new(reason) }
    }

    /// Creates the cause of a purge that removes this many more messages.
    #[must_use]
    pub fn purge(actor: &Actor, messages: u64) -> Self {
        let add = |done: Operation| Operation { messages: done.messages.saturating_add(messages), ..done };
        let actor = Actor { operation: actor.operation.map(add), ..actor.clone() };
        Self { actor, ..Self::new(RemovalReason::Purged) }
    }

    /// Returns the ID of the purge or the deletion that has removed a message from `queue` at `time`. A deletion has
    /// the ID of its queue, and a purge that was recorded without an ID has its time.
    #[must_use]
    pub fn operation_id(&self, queue: QueueId, time: UnixMillis) -> Option<u64> {
        if self.reason == RemovalReason::QueueDeleted {
            return Some(queue.0);
        }
        let recorded = self.actor.operation.map_or(time.0, |operation| operation.id);
        (self.reason == RemovalReason::Purged).then_some(recorded)
    }
}

/// Why entries leave a history permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Erasure {
    /// An operator erased them.
    Requested,
    /// They were parked, and a queue has stored them since.
    Forwarded,
    /// They exceed `history-ttl` or `history-max-bytes`, or their queue has no history.
    HistoryLimits,
    /// They are not parked, and had to yield before they reached those limits.
    HistoryPressure(Pressure),
    /// They exceed `parked-ttl` or `parked-max-bytes`.
    ParkedLimits,
    /// They are parked and evictable, and would have blocked publishers.
    Evicted(Pressure),
    /// A user has deleted their queue or its virtual host.
    QueueDeleted,
}

/// Why entries are dropped before they reach their queue's limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Pressure {
    /// A node that stores them is close to its disk limit.
    Disk,
    /// Their virtual host has reached `max-bytes`.
    VhostLimit,
    /// Their index needs more memory than `history-max-bytes` or a node allows.
    IndexSize,
}
