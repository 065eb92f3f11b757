//! Message groups and rate limits: their settings, and what operators can do with a queue's groups.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{UnixMillis, json};

/// The maximum length of a group key, in bytes. A longer value is shortened, and ends with a hash of the whole value.
pub const GROUP_KEY_MAX_BYTES: usize = 255;

/// The properties that can hold a group key. `group-id` and `subject` exist only in AMQP 1.0.
pub const GROUP_PROPERTIES: &[&str] = &[
    "app-id",
    "cluster-id",
    "content-encoding",
    "content-type",
    "correlation-id",
    "group-id",
    "message-id",
    "reply-to",
    "subject",
    "type",
    "user-id",
];

/// The part of a message that holds its group key (`x-group-by`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupBy {
    /// The routing key that the message was published with.
    RoutingKey,
    /// The header with this name.
    Header(Arc<str>),
    /// One of [`GROUP_PROPERTIES`].
    Property(&'static str),
}

impl FromStr for GroupBy {
    /// The cause, for an error message.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            None if text == "routing-key" => Ok(Self::RoutingKey),
            Some(("header", name)) if (1..=255).contains(&name.len()) && name.trim() == name => {
                Ok(Self::Header(name.into()))
            }
            Some(("header", _)) => {
                Err("a header name must have 1 to 255 bytes, without surrounding spaces".to_owned())
            }
            Some(("property", name)) => {
                // Most client libraries spell property names with underscores.
                let name = name.replace('_', "-");
                let known = GROUP_PROPERTIES.iter().find(|known| **known == name);
                known
                    .map(|known| Self::Property(known))
                    .ok_or_else(|| format!("the property must be one of {}", GROUP_PROPERTIES.join(", ")))
            }
            Some(_) | None => Err("expected routing-key, header:NAME or property:NAME".to_owned()),
        }
    }
}

impl fmt::Display for GroupBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RoutingKey => f.write_str("routing-key"),
            Self::Header(name) => write!(f, "header:{name}"),
            Self::Property(name) => write!(f, "property:{name}"),
        }
    }
}

/// A maximum number of deliveries per second, in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rate(pub NonZeroU64);

impl Rate {
    /// Converts a number of deliveries per second. Returns `None` unless it is between 0.000001 and one billion.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
    pub fn from_per_second(rate: f64) -> Option<Self> {
        (1e-6..=1e9).contains(&rate).then(|| NonZeroU64::new((rate * 1e6).round() as u64).map(Self))?
    }

    /// The number of deliveries per second.
    #[must_use]
    pub fn per_second(self) -> f64 {
        self.0.get() as f64 / 1e6
    }

    /// The time between two deliveries, in nanoseconds.
    #[must_use]
    pub fn interval_ns(self) -> u64 {
        1_000_000_000_000_000_u64.div_ceil(self.0.get())
    }
}

/// The limits of one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupLimits {
    /// Maximum number of unacknowledged messages (`x-group-concurrency`). 0 means no limit.
    pub concurrency: u32,
    /// Maximum delivery rate (`x-group-rate`).
    pub rate: Option<Rate>,
    /// Maximum number of ready messages (`x-group-max-length`).
    pub max_length: Option<u64>,
}

/// The settings of a queue with message groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grouping {
    /// Where a message's group key comes from.
    pub by: GroupBy,
    /// The limits of each group, unless an operator overrides them.
    pub limits: GroupLimits,
    /// Whether a group stops when one of its messages is dead-lettered or dropped (`x-group-on-failure`).
    pub holds_on_failure: bool,
}

/// Limits that an operator has set for one group. `None` leaves the queue's limit in effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupOverrides {
    /// Replaces [`GroupLimits::concurrency`].
    pub concurrency: Option<u32>,
    /// Replaces [`GroupLimits::rate`].
    pub rate: Option<Rate>,
    /// Replaces [`GroupLimits::max_length`].
    pub max_length: Option<u64>,
}

/// Whether a group's messages are being delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupState {
    /// The group's messages are delivered within its limits.
    #[default]
    Running,
    /// An operator has paused the group.
    Paused,
    /// One of the group's messages has failed, and no operator has resumed the group since.
    Held,
}

/// An operator's command to a queue. Groups are named by their key, which is empty for messages without a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueControl {
    /// Stop all deliveries.
    Pause,
    /// Undo [`Self::Pause`].
    Resume,
    /// Stop one group's deliveries. The group need not have any messages yet.
    PauseGroup(#[serde(with = "key")] Bytes),
    /// Restart a group that is paused or held.
    ResumeGroup(#[serde(with = "key")] Bytes),
    /// Remove the group's ready messages, and those that wait for a retry.
    PurgeGroup(#[serde(with = "key")] Bytes),
    /// Replace the group's overrides.
    LimitGroup(#[serde(with = "key")] Bytes, GroupOverrides),
    /// Remove the queue's scheduled messages.
    PurgeScheduled,
}

/// The JSON form of a group's key in a command. The leader stores the key, so it refuses one that is too long.
mod key {
    use bytes::Bytes;
    use serde::de::{Deserializer, Error as _};

    pub(super) use crate::json::serialize;

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        let key: Bytes = crate::json::deserialize(deserializer)?;
        if key.len() > super::GROUP_KEY_MAX_BYTES {
            return Err(D::Error::custom("the group key is too long"));
        }
        Ok(key)
    }
}

/// An operator's action on a message that is scheduled or waits for a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduledAction {
    /// Remove the message.
    Delete,
    /// Make the message ready now.
    DeliverNow,
}

/// The order of a list of groups. The group with the highest value comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupOrder {
    /// By the number of ready messages.
    #[default]
    Ready,
    /// By the number of unacknowledged messages.
    Unacked,
    /// By the age of the oldest ready message.
    Age,
}

/// Selects groups to list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupQuery {
    /// The order of the result.
    pub order: GroupOrder,
    /// The maximum number of groups in the result.
    pub count: u32,
    /// Selects only the group with this key.
    #[serde(with = "json")]
    pub key: Option<Bytes>,
    /// Selects only groups whose key starts with these bytes.
    #[serde(with = "json")]
    pub prefix: Bytes,
    /// Selects only groups in this state.
    pub state: Option<GroupState>,
}

/// One group of a queue. A group exists while it has messages, is paused or held, or has overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupInfo {
    /// The group's key, which is empty for messages without a key.
    #[serde(with = "json")]
    pub key: Bytes,
    /// Whether the group's messages are being delivered.
    pub state: GroupState,
    /// The number of ready messages.
    pub ready: u64,
    /// The number of unacknowledged messages.
    pub unacked: u64,
    /// The number of messages that wait for a retry.
    pub delayed: u64,
    /// When the oldest ready message entered the queue.
    pub oldest_ready_at: Option<UnixMillis>,
    /// The limits in effect.
    pub limits: GroupLimits,
    /// The limits that an operator has set.
    pub overrides: GroupOverrides,
}

/// The result of a [`GroupQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupList {
    /// The `x-group-by` in effect, which a held group keeps from changing.
    pub group_by: String,
    /// The first matching groups.
    pub groups: Vec<GroupInfo>,
    /// The number of matching groups.
    pub matching: u64,
    /// The number of groups in the queue.
    pub total: u64,
    /// The number of messages that have yet to be assigned to groups, after a change of `x-group-by` or of the leader.
    pub ungrouped: u64,
}
