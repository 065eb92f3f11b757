//! The consumers of a connection, and their deliveries, settlements and timeouts.

pub(super) mod consumer_timeout;
pub(super) mod consumers;
mod credit;
pub(super) mod deliveries;
pub(super) mod unacked;
