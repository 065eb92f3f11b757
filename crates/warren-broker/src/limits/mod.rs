//! Limits that keep clients from exhausting a node or its cluster: resource alarms, publish memory, fair
//! admission, slow consumers, connection limits and the publish limits of virtual hosts.

pub(crate) mod admission;
pub(crate) mod alarms;
pub(crate) mod blocked;
pub(crate) mod blocking;
pub(crate) mod connection_limits;
pub(crate) mod publish_memory;
pub(crate) mod quota;
pub(crate) mod slow_consumers;
pub(crate) mod troubles;
