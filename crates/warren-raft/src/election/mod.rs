//! Elections and leadership: detects failed or slow leaders, transfers leadership, and tracks the leader of each group.

pub(crate) mod failover;
pub(crate) mod handover;
pub(crate) mod heartbeats;
pub(crate) mod leader_claims;
pub(crate) mod leader_gossip;
pub(crate) mod leader_lease;
pub(crate) mod leader_map;
pub(crate) mod leadership;
pub(crate) mod leadership_event;
pub(crate) mod loads;
pub(crate) mod maintenance;
pub(crate) mod node_health;
pub(crate) mod partial_partition;
pub(crate) mod peer_health;
pub(crate) mod placement;
pub(crate) mod step_down;
pub(crate) mod step_down_requests;
pub(crate) mod term_probe;
pub(crate) mod transfer;
pub(crate) mod transfer_backoff;
