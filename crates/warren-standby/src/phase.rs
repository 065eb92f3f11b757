//! Decides what a node does with its clients and with the shards that it leads, given the cluster's role.
//!
//! A node's catalogue may be out of date when it becomes a shard's leader. The shard itself therefore stores a *seal*:
//! the epoch and attempt in which it must not be served. A leader serves it only once its catalogue is past the seal.

use warren_proto::standby::{Pairing, Role};

const ATTEMPT_BITS: u32 = 24;

/// The part of the pairing that a node's behaviour depends on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Phase {
    /// The cluster's role.
    pub role: Role,
    /// The cluster's epoch.
    pub epoch: u64,
    /// The last epoch in which the cluster's data was replaced.
    pub last_followed: u64,
    attempt: u64,
    is_frozen: bool,
}

/// What a node does for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// It serves them.
    Open,
    /// It closes their connections, while its queues still run.
    Draining,
    /// It has no clients and runs no queues.
    Closed,
}

/// What a shard's leader does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardDuty {
    /// It hosts the shard's queues.
    Host,
    /// It writes nothing.
    Wait,
    /// It writes this seal, and nothing after it.
    Seal(u64),
    /// It writes this seal, and then the primary's records.
    Follow(u64),
}

impl Phase {
    /// Returns the phase of a cluster with this pairing.
    #[must_use]
    pub fn of(pairing: Option<&Pairing>) -> Self {
        pairing.map_or_else(Self::default, |pairing| Self {
            role: pairing.role(),
            epoch: pairing.epoch,
            last_followed: pairing.last_followed,
            attempt: pairing.attempt,
            is_frozen: pairing.is_frozen,
        })
    }

    /// Returns the seal of an attempt. Seals increase with the epoch, and within it with the attempt.
    #[must_use]
    pub fn seal(epoch: u64, attempt: u64) -> u64 {
        epoch << ATTEMPT_BITS | attempt
    }

    /// Returns the seal of this phase.
    #[must_use]
    pub fn own_seal(self) -> u64 {
        Self::seal(
            self.epoch,
            if self.role == Role::Standby { (1 << ATTEMPT_BITS) - 1 } else { self.attempt },
        )
    }

    /// Returns what the node does for clients.
    #[must_use]
    pub fn service(self) -> Service {
        match self.role {
            Role::Primary => Service::Open,
            Role::Yielding if !self.is_frozen => Service::Draining,
            Role::Yielding | Role::Fenced | Role::Standby | Role::Held => Service::Closed,
        }
    }

    /// Returns the duty of the leader of a shard that has this seal, which is 0 if it was never sealed.
    #[must_use]
    pub fn duty(self, seal: u64) -> ShardDuty {
        let own = self.own_seal();
        match self.role {
            _ if seal > own => ShardDuty::Wait,
            Role::Fenced | Role::Held => ShardDuty::Wait,
            Role::Standby => ShardDuty::Follow(own),
            Role::Yielding if self.is_frozen => ShardDuty::Seal(own),
            Role::Primary | Role::Yielding if seal == 0 || seal < own => ShardDuty::Host,
            Role::Primary | Role::Yielding => ShardDuty::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phase(role: Role, epoch: u64, attempt: u64, is_frozen: bool) -> Phase {
        Phase { role, epoch, attempt, is_frozen, last_followed: 0 }
    }

    #[test]
    fn a_sealed_shard_is_served_only_by_a_node_that_knows_a_later_phase() {
        let ShardDuty::Seal(seal) = phase(Role::Yielding, 1, 1, true).duty(0) else { panic!() };
        for stale in [Phase::default(), phase(Role::Primary, 1, 0, false), phase(Role::Yielding, 1, 1, false)]
        {
            assert_eq!(stale.duty(0), ShardDuty::Host);
            assert_eq!(stale.duty(seal), ShardDuty::Wait);
        }
        assert_eq!(phase(Role::Primary, 1, 2, false).duty(seal), ShardDuty::Host);
        let ShardDuty::Follow(seal) = phase(Role::Standby, 2, 0, false).duty(seal) else { panic!() };
        assert_eq!(phase(Role::Primary, 1, 2, false).duty(seal), ShardDuty::Wait);
        assert_eq!(phase(Role::Primary, 3, 0, false).duty(seal), ShardDuty::Host);
    }
}
