//! Raft groups: propose, replicate, apply, snapshot, form, place and lead. The only crate that uses openraft.
//!
//! Spine 9 ([`Proposer`]), 10 (`log_store`, `network`) and 11 (`apply`). A [`RaftNode`] holds the metadata
//! group, whose state is the catalogue, and the shards that the catalogue places on this node. Knows no queue
//! policy: replicas store, the leader decides.

mod apply;
mod asked;
mod backup;
mod blocking;
mod bootstrap;
mod budget;
mod catalogue;
mod checkpoint;
mod commit_steps;
mod conditions;
mod context;
mod controller;
mod copies;
mod deadline;
mod error;
mod failover;
mod fitness;
mod forget;
mod gather;
mod group;
mod groups;
mod guards;
mod heartbeats;
mod kind;
mod leader_claims;
mod leader_gossip;
mod leader_lease;
mod leader_map;
mod leadership;
mod leadership_event;
mod lent;
mod log_store;
mod membership;
mod membership_check;
mod network;
mod news;
mod node;
mod options;
mod partial_partition;
mod pause;
mod peer_service;
mod promise;
mod proposer;
mod read;
mod read_index;
mod rebalance;
mod renewal;
mod requests;
mod resign;
mod restore;
mod restraint;
mod runtime;
#[cfg(test)]
mod scripted;
mod snapshot;
mod spare_copies;
mod spared_log;
mod start_group;
mod status;
mod transfer;
mod tried;
mod types;
mod waiting_commands;
mod waiting_reads;
mod wire;

pub use backup::{Backup, BackupError};
pub use blocking::blocking;
pub use catalogue::CatalogueHandle;
pub use deadline::Deadline;
pub use error::{NotLeader, ProposeError, StartError};
pub use leader_map::LeaderMap;
pub use leadership_event::{Leadership, ShardLeadership};
pub use membership_check::tells_of_removal;
pub use node::RaftNode;
pub use options::{DefaultUser, RaftOptions};
pub use proposer::Proposer;
pub use renewal::would_be_taken_in;
pub use restore::{RestoreError, Restoring};
pub use runtime::pause;
pub use status::{GroupRole, GroupStatus, ReplicaLag};
