//! A node's counters of login attempts.

use crate::generated::operate::Attempt as Wire;

/// Counters of successful and failed logins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attempt {
    /// The protocol, as RabbitMQ names it: `amqp091` or `http`.
    pub protocol: String,
    /// The clients' address; empty when attempts are not counted by source.
    pub address: String,
    /// The user name that was given; empty when attempts are not counted by source.
    pub user: String,
    /// Attempts that succeeded.
    pub succeeded: u64,
    /// Attempts that failed.
    pub failed: u64,
}

impl Attempt {
    pub(super) fn to_wire(&self) -> Wire {
        Wire {
            protocol: self.protocol.clone(),
            address: self.address.clone(),
            user: self.user.clone(),
            succeeded: self.succeeded,
            failed: self.failed,
        }
    }

    pub(super) fn from_wire(wire: Wire) -> Self {
        let Wire { protocol, address, user, succeeded, failed } = wire;
        Self { protocol, address, user, succeeded, failed }
    }
}
