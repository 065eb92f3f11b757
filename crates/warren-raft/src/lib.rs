//! Raft groups: proposals, replication, state machines, snapshots, cluster formation, placement and
//! leadership. This is the only crate that uses openraft.
//!
//! A [`RaftNode`] holds the metadata group, whose state is the catalogue, and the shards that the catalogue
//! places on this node. A record is submitted through [`Proposer`], stored by `storage`, sent by
//! `replication`, and applied by `apply`. The crate contains no queue logic: replicas only store the
//! decisions that the leader makes.

mod apply;
mod backup;
mod blocking;
mod context;
mod deadline;
mod election;
mod error;
mod group;
mod group_table;
mod kind;
mod membership;
mod metadata;
mod node;
mod options;
mod peer_service;
mod replication;
mod runtime;
mod shard_recovery;
mod soundness;
mod standby;
mod standby_state;
mod start_group;
mod status;
mod storage;
mod types;

pub use backup::coordinator::{Backup, BackupError};
pub use backup::restore::{RestoreError, RestoreSession};
pub use backup::survivor::{CatalogueCopy, CopyStatus, Survivor};
pub use blocking::blocking;
pub use deadline::Deadline;
pub use election::handover::{HANDOVER_TIMEOUT, HandoverRequest};
pub use election::leader_map::LeaderMap;
pub use election::leadership_event::{Leadership, ShardLeadership};
pub use election::loads::PlacementState;
pub use election::placement::{Candidates, ShardPlacement};
pub use election::term_probe::TermProbe;
pub use error::{NotLeader, ProposeError, StartError};
pub use membership::check::is_removal_error;
pub use membership::evacuation_state::Evacuation;
pub use membership::placement_state::{Decision, PlacementReport};
pub use membership::rejoin::check_rejoin;
pub use membership::seeds::Seeds;
pub use metadata::catalogue::CatalogueHandle;
pub use metadata::leader::MetadataLeader;
pub use metadata::lease::CATALOGUE_RENEWAL;
pub use metadata::observer::CommandObserver;
pub use metadata::route_versions::{RouteDependency, RouteStamp, RouteVersions};
pub use node::RaftNode;
pub use options::{DefaultUser, RaftOptions};
pub use replication::follower_reads::FOLLOW_INTERVAL;
pub use replication::proposer::Proposer;
pub use runtime::pause;
pub use shard_recovery::choice::{RecoveryPlan, RecoveryRefusal};
pub use standby::{LogChunk, StandbyAccess};
pub use standby_state::StandbyHandler;
pub use status::{GroupRole, GroupStatus, ReplicaLag};
pub use storage::compaction_requests::CompactionProgress;
pub use storage::live_set_codec::reencode_live_set;
