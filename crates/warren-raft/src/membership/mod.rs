//! Cluster formation and membership changes: bootstrap, joining, moving replicas and removing nodes.

pub(crate) mod announcement;
pub(crate) mod bootstrap;
pub(crate) mod bootstrap_promise;
pub(crate) mod change;
pub(crate) mod check;
pub(crate) mod controller;
mod decisions;
pub(crate) mod disks;
pub(crate) mod evacuation;
pub(crate) mod evacuation_state;
pub(crate) mod failed_nodes;
pub(crate) mod minimum_format;
pub(crate) mod placement_state;
pub(crate) mod rebalance;
pub(crate) mod rejoin;
pub(crate) mod relocation;
pub(crate) mod removal;
pub(crate) mod replica_removal;
pub(crate) mod saved_queues;
pub(crate) mod seeds;
pub(crate) mod survey;
pub(crate) mod tombstones;
