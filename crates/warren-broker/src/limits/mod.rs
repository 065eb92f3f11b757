//! Limits that keep clients from filling a node or its cluster: resource alarms, the memory of publishes,
//! slow consumers, and the number of connections.

pub(crate) mod alarms;
pub(crate) mod blocked;
pub(crate) mod connection_limits;
mod health;
pub(crate) mod links;
pub(crate) mod publish_memory;
pub(crate) mod resource_watch;
pub(crate) mod slow_consumers;
pub(crate) mod troubles;
