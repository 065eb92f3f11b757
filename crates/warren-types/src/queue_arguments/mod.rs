//! Queue arguments and policy keys. Each has one row in [`ARGUMENTS`].
//!
//! This module only describes them. The catalogue validates and merges their values, and the queue acts on them.

mod builder;
#[cfg(test)]
mod references;
mod table;

pub use table::ARGUMENTS;

use crate::table::bytes;
use crate::{AMQPValue, FieldTable};

/// The type of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueKind {
    /// The default type.
    Classic,
    /// `x-queue-type` is `quorum`.
    Quorum,
    /// `x-queue-type` is `stream`.
    Stream,
}

impl QueueKind {
    /// All types.
    pub const ALL: [Self; 3] = [Self::Classic, Self::Quorum, Self::Stream];

    /// The type of a queue with these arguments.
    #[must_use]
    pub fn of(arguments: &FieldTable) -> Self {
        match arguments.inner().get("x-queue-type").and_then(bytes) {
            Some(b"quorum") => Self::Quorum,
            Some(b"stream") => Self::Stream,
            Some(_) | None => Self::Classic,
        }
    }

    /// The value of `x-queue-type`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Quorum => "quorum",
            Self::Stream => "stream",
        }
    }

    /// The name of the RabbitMQ module that implements this type, for error texts.
    #[must_use]
    pub fn module(self) -> &'static str {
        match self {
            Self::Classic => "rabbit_classic_queue",
            Self::Quorum => "rabbit_quorum_queue",
            Self::Stream => "rabbit_stream_queue",
        }
    }
}

/// A set of queue types.
pub type QueueKinds = &'static [QueueKind];

/// The type and range of a value. Ranges include both ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Value {
    /// An integer.
    Integer(i64, i64),
    /// Milliseconds, with a minimum. An argument is limited to ten years, and a policy's value is not.
    Ttl(i64),
    /// A number of bytes, with the text that starts RabbitMQ's error for an argument out of range.
    Size(i64, i64, &'static str),
    /// The storage version of RabbitMQ's classic queues.
    Version,
    /// A number that may be a fraction, or such a number as text.
    Number(f64, f64),
    /// Deliveries per second, written like a [`Self::Number`].
    Rate,
    /// A boolean.
    Boolean,
    /// Any string.
    Text,
    /// Any string but the empty one, with the cause in the error for an invalid argument.
    NonEmptyText(&'static str),
    /// One of some strings, with the cause in the error for an invalid argument.
    OneOf(&'static [&'static str], &'static str),
    /// A number with a unit of time, such as `7D`.
    Age,
    /// The name of a queue type.
    QueueType,
    /// The source of a group key.
    GroupBy,
    /// Any value.
    Anything,
}

impl Value {
    /// Returns whether a protocol that has only text must parse the value as an integer.
    #[must_use]
    pub fn is_integer(self) -> bool {
        matches!(self, Self::Integer(..) | Self::Ttl(_) | Self::Size(..) | Self::Version)
    }
}

/// Where an argument comes from, which determines how declarations treat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Other queue types refuse the argument, and a redeclaration must repeat it.
    RabbitMq,
    /// Like [`Self::RabbitMq`]. An invalid value that an older release has stored is ignored.
    Warren,
    /// Other queue types refuse the argument, but a redeclaration may differ.
    Plugin,
    /// Other queue types ignore the argument, and a redeclaration may differ.
    PluginOption,
    /// The row is only a policy key.
    PolicyOnly,
}

/// When the value of a new queue's argument is validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validation {
    /// Also by every replica. Old logs are replayed, so no row may be added to or removed from this set.
    OnApply,
    /// By the node that proposes the declaration.
    OnProposal,
    /// Never, as in RabbitMQ.
    Never,
}

/// The precedence rule for a key that is set in two places.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// The first value wins: an operator policy over a user policy, or an argument over a policy.
    First,
    /// The second value wins.
    Second,
    /// The smaller value wins.
    Min,
    /// The larger value wins.
    Max,
    /// The smaller value wins. A negative value means no limit, and loses to any limit.
    MinOrNone,
    /// The smaller value wins. 0 means no limit, and loses to any limit.
    MinOrZero,
    /// The smaller value wins. The values may be fractions.
    MinFraction,
}

/// A queue argument, a policy key, or both.
#[derive(Clone, Copy, Debug)]
pub struct Argument {
    /// The argument's name.
    pub name: &'static str,
    /// Where the argument comes from.
    pub origin: Origin,
    /// The valid values.
    pub value: Value,
    /// When the value is validated.
    pub validation: Validation,
    /// The queue types that support the argument.
    pub kinds: QueueKinds,
    /// The one of `kinds` for which RabbitMQ does not support the argument.
    pub extended_to: Option<QueueKind>,
    /// An argument without which this one has no effect.
    pub requires: Option<&'static str>,
    /// An argument that cannot be combined with this one.
    pub conflicts_with: Option<&'static str>,
    /// The log format that added the argument, or 0 if it needs none.
    pub log_format: u32,
    /// Whether a STOMP header of this name sets the argument.
    pub is_header: bool,
    /// The effect, in Markdown. Empty if the docs and the management UI do not offer the argument.
    pub effect: &'static str,
    /// How a policy sets the value, if it can.
    pub policy: Option<PolicyKey>,
}

/// The rules for an argument in a policy.
#[derive(Clone, Copy, Debug)]
pub struct PolicyKey {
    /// The key.
    pub name: &'static str,
    /// The key's name in error texts.
    pub label: &'static str,
    /// The values that stored policies may have. Replicas check them, so they must never change.
    pub stored: Value,
    /// The queue types that a policy with this key matches. The key has an effect only on [`Argument::kinds`].
    pub reach: QueueKinds,
    /// The reach in policies that were set before log format 10.
    pub legacy_reach: QueueKinds,
    /// How an argument is merged with a policy's value.
    pub merge: Merge,
    /// A queue type on which the policy's value wins regardless of `merge`.
    pub wins_on: Option<QueueKind>,
    /// How an operator policy's value is merged with a user policy's; `None` if it may not set the key.
    pub operator: Option<Merge>,
    /// Whether operator policies could set the key before log format 10.
    pub legacy_operator: bool,
    /// The log format that added the key, or 0 if it needs none. Replicas check it, so it must never change.
    pub log_format: u32,
}

impl Argument {
    /// Looks up a queue argument.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        ARGUMENTS.iter().find(|row| row.name == name && row.origin != Origin::PolicyOnly)
    }

    /// Returns the row and the value of each known argument in a table, in the order of the rows.
    pub fn all_in(arguments: &FieldTable) -> impl Iterator<Item = (&'static Self, &AMQPValue)> {
        let rows = if arguments.inner().is_empty() { &[] } else { ARGUMENTS };
        let rows = rows.iter().filter(|row| row.origin != Origin::PolicyOnly);
        rows.filter_map(|row| Some((row, arguments.inner().get(row.name)?)))
    }

    /// Returns whether a new queue of this type is refused if it has the argument.
    #[must_use]
    pub fn is_refused_by(&self, kind: QueueKind) -> bool {
        self.origin != Origin::PluginOption && !self.kinds.contains(&kind)
    }

    /// Returns whether Warren accepts the argument only for compatibility.
    #[must_use]
    pub fn is_ignored(&self) -> bool {
        self.origin == Origin::RabbitMq && self.effect.is_empty()
    }

    /// Whether the row asks for a number of replicas. It has no effect on the queue's messages.
    #[must_use]
    pub fn sets_replicas(&self) -> bool {
        ["x-quorum-initial-group-size", "x-initial-cluster-size", "target-group-size"].contains(&self.name)
    }
}

impl PolicyKey {
    /// Looks up a policy key, with its row.
    #[must_use]
    pub fn named(name: &str) -> Option<(&'static Argument, &'static Self)> {
        ARGUMENTS.iter().find_map(|row| Some((row, row.policy.as_ref().filter(|key| key.name == name)?)))
    }

    /// Returns the known keys of a policy's definition with their rows, ordered by name.
    pub fn all_in(definition: &FieldTable) -> impl Iterator<Item = (&'static Argument, &'static Self)> {
        definition.inner().keys().filter_map(|name| Self::named(name.as_str()))
    }

    /// Returns how an argument is merged with a policy's value on a queue type.
    #[must_use]
    pub fn merge_on(&self, kind: QueueKind) -> Merge {
        if self.wins_on == Some(kind) { Merge::Second } else { self.merge }
    }
}
