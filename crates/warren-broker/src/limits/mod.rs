//! Limits that keep clients from exhausting a node or its cluster: resource alarms, publish memory, slow
//! consumers and connection limits.

pub(crate) mod alarms;
pub(crate) mod blocked;
pub(crate) mod connection_limits;
mod health;
pub(crate) mod links;
pub(crate) mod publish_memory;
pub(crate) mod resource_watch;
pub(crate) mod slow_consumers;
pub(crate) mod troubles;
