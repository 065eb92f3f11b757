//! Policies, and the kinds of objects that they apply to.

use warren_types::{AmqpError, FieldTable, ReplyCode};

/// A policy: settings for the objects whose names match. The matching policy with the highest priority
/// applies, separately for user policies and operator policies.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyRecord {
    /// The virtual host.
    pub vhost: String,
    /// The policy's name. User policies and operator policies have separate namespaces.
    pub name: String,
    /// Whether this is an operator policy, whose limits users cannot exceed.
    pub operator: bool,
    /// An unanchored regular expression. An empty one matches everything.
    pub pattern: String,
    /// The objects that the policy applies to.
    pub apply_to: ApplyTo,
    /// The policy's priority. The matching policy with the highest priority applies.
    pub priority: i64,
    /// The policy's settings. Never empty.
    pub definition: FieldTable,
    /// The rule by which the policy's keys select queue types.
    pub reach: PolicyReach,
}

/// The rule by which a policy's keys select queue types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyReach {
    /// The rule of releases before log format 10.
    Legacy,
    /// RabbitMQ's rule.
    RabbitMq,
}

/// The objects that a policy applies to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ApplyTo {
    /// Queues and exchanges.
    #[default]
    All,
    /// Queues of every type.
    Queues,
    /// Exchanges.
    Exchanges,
    /// Queues of type `classic`.
    ClassicQueues,
    /// Queues of type `quorum`.
    QuorumQueues,
    /// Queues of type `stream`.
    Streams,
}

impl ApplyTo {
    /// All values.
    pub const ALL: [Self; 6] =
        [Self::All, Self::Queues, Self::Exchanges, Self::ClassicQueues, Self::QuorumQueues, Self::Streams];

    /// Returns the name used in a policy's `apply-to` field.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Queues => "queues",
            Self::Exchanges => "exchanges",
            Self::ClassicQueues => "classic_queues",
            Self::QuorumQueues => "quorum_queues",
            Self::Streams => "streams",
        }
    }

    /// Parses a policy's `apply-to` field.
    ///
    /// # Errors
    /// Returns a 406 error (`apply-to '…' unrecognised; should be one of: …`) if the name is unknown.
    pub fn parse(name: &str) -> Result<Self, AmqpError> {
        Self::ALL.into_iter().find(|known| known.as_str() == name).ok_or_else(|| {
            AmqpError::new(
                ReplyCode::PreconditionFailed,
                format!(
                    "apply-to '{name}' unrecognised; should be one of: 'queues', 'classic_queues',  \
                     'quorum_queues', 'streams', 'exchanges', or 'all'"
                ),
            )
        })
    }
}
