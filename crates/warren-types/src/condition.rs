//! The health conditions of a node.

use std::fmt;

/// A health issue of a node, or a protective measure that the node has taken. The numeric values are sent to
/// other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// Memory in use is above its watermark.
    LowMemory = 1,
    /// Free disk space is below its limit.
    LowDisk = 1 << 1,
    /// The node's replicas refuse log entries that a majority can store without them.
    RefusesEntries = 1 << 2,
    /// Memory usage is not falling, so publishers to the shards that this node leads are blocked.
    BlocksPublishers = 1 << 3,
    /// Writes to the log's disk are far too slow.
    SlowDisk = 1 << 4,
    /// The node responds to its peers far too slowly.
    SlowNode = 1 << 5,
    /// The node is partitioned from its cluster.
    Partitioned = 1 << 6,
    /// The node's alarms block only the publishers that depend on this node. Without this flag they block all
    /// publishers in the cluster, by the operator's choice.
    LocalAlarms = 1 << 7,
    /// The node's disk was reverted to an earlier state, and its replicas have not caught up yet.
    Reverted = 1 << 8,
    /// One of the node's replicas has committed entries that its leader lacks.
    Diverged = 1 << 9,
    /// The node runs on a store that it knows to be corrupt.
    Corrupt = 1 << 10,
    /// The node's clock is far from the clocks of a majority.
    ClockSkew = 1 << 11,
    /// One of the node's replicas has stopped at a record that it cannot apply.
    HaltedShard = 1 << 12,
    /// The node's disk is close to its limit, and the space of dropped history is not free yet.
    DropsHistory = 1 << 13,
}

/// The set of a node's conditions.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Conditions(u32);

impl Conditions {
    /// The conditions that are health issues rather than protective measures.
    pub const ISSUES: [Condition; 10] = [
        Condition::LowDisk,
        Condition::LowMemory,
        Condition::SlowDisk,
        Condition::SlowNode,
        Condition::Partitioned,
        Condition::Reverted,
        Condition::Diverged,
        Condition::Corrupt,
        Condition::ClockSkew,
        Condition::HaltedShard,
    ];

    /// Decodes the bits that a peer sent. Conditions from later releases are ignored.
    #[must_use]
    pub const fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// Returns the bit representation that is sent to peers.
    #[must_use]
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// Whether the set contains the condition.
    #[must_use]
    pub const fn has(self, condition: Condition) -> bool {
        self.0 & condition as u32 != 0
    }

    /// Returns a copy of the set with the condition added or removed.
    #[must_use]
    pub const fn set(self, condition: Condition, is_on: bool) -> Self {
        Self(if is_on { self.0 | condition as u32 } else { self.0 & !(condition as u32) })
    }

    /// The health issues in the set.
    pub fn issues(self) -> impl Iterator<Item = Condition> {
        Self::ISSUES.into_iter().filter(move |condition| self.has(*condition))
    }

    /// Returns whether the node is healthy, and therefore eligible for leadership.
    #[must_use]
    pub fn is_healthy(self) -> bool {
        self.of_running_replicas().issues().next().is_none()
    }

    /// Returns the conditions that affect the node's running replicas. A shard usually halts on all of its nodes, which
    /// must keep serving the other shards.
    #[must_use]
    pub const fn of_running_replicas(self) -> Self {
        self.set(Condition::HaltedShard, false)
    }

    /// Returns whether the node's replicas count as copies of their groups' data.
    #[must_use]
    pub const fn is_sound(self) -> bool {
        !(self.has(Condition::Reverted)
            || self.has(Condition::Diverged)
            || self.has(Condition::Corrupt)
            || self.has(Condition::HaltedShard))
    }
}

impl fmt::Debug for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.issues()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_round_trip_and_unknown_ones_are_ignored() {
        let short = Conditions::default().set(Condition::LowDisk, true).set(Condition::RefusesEntries, true);
        assert_eq!(Conditions::from_bits(short.bits()), short);
        assert_eq!(short.issues().collect::<Vec<_>>(), [Condition::LowDisk]);
        let later = Conditions::from_bits(1 << 31);
        assert!(later.is_healthy() && !short.is_healthy());
        assert!(
            short.set(Condition::LowDisk, false).is_healthy(),
            "a node's response to an issue is not an issue"
        );
    }
}
