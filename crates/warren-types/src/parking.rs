//! The terms of parking. A message that the broker can neither deliver nor forward is *parked*: it stays in its durable
//! queue's history, whether or not the queue records one, and no limit of that history applies to it.

/// Why a message is parked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ParkCause {
    /// It exceeded the delivery limit, and no dead-letter queue took it.
    DeliveryLimit,
    /// It is an at-least-once dead letter that a destination has yet to take. The broker retries it.
    AtLeastOnce,
    /// Its dead-letter exchange does not exist or has no matching queue.
    Unroutable,
    /// A dead-letter queue rejected it.
    Refused,
    /// Dead-lettering it would form a cycle.
    Cycle,
    /// The destination exchange returned it to a shovel that routes no messages.
    ShovelReturned,
    /// The destination exchange returned it to a shovel that routes other messages.
    ShovelFiltered,
}

impl ParkCause {
    /// All causes.
    pub const ALL: [Self; 7] = [
        Self::DeliveryLimit,
        Self::AtLeastOnce,
        Self::Unroutable,
        Self::Refused,
        Self::Cycle,
        Self::ShovelReturned,
        Self::ShovelFiltered,
    ];

    /// Returns the name that users see.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::DeliveryLimit => "delivery_limit",
            Self::AtLeastOnce => "at_least_once",
            Self::Unroutable => "unroutable",
            Self::Refused => "refused",
            Self::Cycle => "cycle",
            Self::ShovelReturned => "shovel_returned",
            Self::ShovelFiltered => "shovel_filtered",
        }
    }

    /// Returns the cause with this [name](Self::as_str).
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| cause.as_str() == name)
    }

    /// Returns a clause that explains why one message is parked.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::DeliveryLimit => "it reached the delivery limit, and no dead-letter queue took it",
            Self::AtLeastOnce => "it is an at-least-once dead letter that a queue has yet to take",
            Self::Unroutable => "the dead-letter exchange does not exist or has no matching queue",
            Self::Refused => "a dead-letter queue rejected it",
            Self::Cycle => "dead-lettering it would form a cycle",
            Self::ShovelReturned => "the shovel's destination exchange returned it",
            Self::ShovelFiltered => {
                "the shovel's destination exchange returned it, but routes other messages"
            }
        }
    }

    /// Whether such a message is evicted before it would block a publisher. A catch-all policy or a filtering shovel
    /// can produce these without end.
    #[must_use]
    pub fn is_evictable(self) -> bool {
        match self {
            Self::Unroutable | Self::Refused | Self::Cycle | Self::ShovelFiltered => true,
            Self::DeliveryLimit | Self::AtLeastOnce | Self::ShovelReturned => false,
        }
    }

    /// Returns the causes that are [evictable](Self::is_evictable).
    pub fn evictable() -> impl Iterator<Item = Self> + Clone {
        Self::ALL.into_iter().filter(|cause| cause.is_evictable())
    }

    /// Returns the causes that are never evicted.
    pub fn protected() -> impl Iterator<Item = Self> + Clone {
        Self::ALL.into_iter().filter(|cause| !cause.is_evictable())
    }
}

/// A set of causes. Nodes exchange its bits, so the order of [`ParkCause`] must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ParkCauses(pub u32);

impl ParkCauses {
    /// The set of all causes.
    pub const ALL: Self = Self(u32::MAX);

    /// Returns the set that has only `cause`.
    #[must_use]
    pub fn only(cause: ParkCause) -> Self {
        Self(1 << cause as u32)
    }

    /// Returns the causes that are in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether the set has `cause`.
    #[must_use]
    pub fn contains(self, cause: ParkCause) -> bool {
        self.0 & Self::only(cause).0 != 0
    }
}

/// A number of parked messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ParkedAmount {
    /// The number of messages.
    pub messages: u64,
    /// Their total body size. It is an estimate if they were published together with messages of other sizes.
    pub bytes: u64,
}

impl ParkedAmount {
    /// Returns the sum of two amounts.
    #[must_use]
    pub fn saturating_add(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_add(other.messages),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

/// The parked messages of a queue, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Parked([ParkedAmount; ParkCause::ALL.len()]);

impl Parked {
    /// Returns the messages with one cause.
    #[must_use]
    pub fn of(&self, cause: ParkCause) -> ParkedAmount {
        self.0.get(cause as usize).copied().unwrap_or_default()
    }

    /// Returns the causes that have messages.
    pub fn iter(&self) -> impl Iterator<Item = (ParkCause, ParkedAmount)> + use<> {
        ParkCause::ALL.into_iter().zip(self.0).filter(|(_, amount)| amount.messages > 0)
    }

    /// Returns the sum over all causes.
    #[must_use]
    pub fn total(&self) -> ParkedAmount {
        self.0.into_iter().fold(ParkedAmount::default(), ParkedAmount::saturating_add)
    }

    /// Whether no message is parked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.total().messages == 0
    }
}

impl FromIterator<(ParkCause, ParkedAmount)> for Parked {
    fn from_iter<T: IntoIterator<Item = (ParkCause, ParkedAmount)>>(amounts: T) -> Self {
        let mut parked = Self::default();
        for (cause, amount) in amounts {
            if let Some(sum) = parked.0.get_mut(cause as usize) {
                *sum = sum.saturating_add(amount);
            }
        }
        parked
    }
}

/// The limits that a user has set on a queue's parked messages. There are none by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ParkedLimits {
    /// Milliseconds for which a message stays parked (`parked-ttl`).
    pub ttl_ms: Option<u64>,
    /// Maximum total body size (`parked-max-bytes`).
    pub max_bytes: Option<u64>,
}
