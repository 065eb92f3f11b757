//! What the rest of a node knows about its connections: their mailboxes, claimed names and counters.

pub(crate) mod claims;
pub(crate) mod delivery_counts;
pub(crate) mod exchange_counts;
mod index;
pub(crate) mod meters;
pub(crate) mod protocol_counts;
pub(crate) mod registry;
pub(crate) mod sizes;
pub(crate) mod socket_counts;
pub(crate) mod stream_readers;
mod tally;
pub(crate) mod traffic;
pub(crate) mod unroutable;
pub(crate) mod vhost_counts;
