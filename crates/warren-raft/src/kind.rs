//! The request kinds of the Raft service, as numbered on the wire.

pub(crate) const APPEND: u32 = 1;
pub(crate) const VOTE: u32 = 2;
pub(crate) const PRE_VOTE: u32 = 3;
pub(crate) const TRANSFER: u32 = 4;
pub(crate) const SNAPSHOT: u32 = 5;
/// Proposes a command to the leader of the metadata group.
pub(crate) const PROPOSE: u32 = 6;
/// Asks the leader for the index that a linearizable read must wait for.
pub(crate) const READ_INDEX: u32 = 7;
/// Asks a fresh node (one without data) to commit to forming this cluster and no other.
pub(crate) const PROMISE: u32 = 8;
/// Asks a member to add a fresh node to the cluster.
pub(crate) const JOIN: u32 = 9;
/// Asks whether the receiver stores a log for the group.
pub(crate) const HAS_LOG: u32 = 10;
/// Asks whether the calling node is a member of the cluster.
pub(crate) const IS_REMOVED: u32 = 11;
/// Asks whether the calling node's replica of the group is still needed.
pub(crate) const IS_REPLICA_NEEDED: u32 = 12;
/// Asks a group's leader for its voters.
pub(crate) const VOTERS: u32 = 13;
/// Asks the bootstrap coordinator whether it has abandoned the cluster that the caller committed to.
pub(crate) const CHECK_PLAN: u32 = 14;
/// A backup request (see `backup`).
pub(crate) const BACKUP: u32 = 15;
/// Asks a node to step down from all groups (see `step_down`).
pub(crate) const STEP_DOWN: u32 = 16;
/// Reports the groups from which a node has stepped down.
pub(crate) const STEPPED_DOWN: u32 = 17;
/// Reports the caller's history, and asks for its latest known mark (see `soundness::witness`).
pub(crate) const WITNESS: u32 = 18;
/// Asks for the state of a node's replicas (see `soundness::recovery`).
pub(crate) const REPLICAS: u32 = 19;
/// Asks which messages of a shard are still live (see `storage::settle_ahead`).
pub(crate) const LIVE_SET: u32 = 24;
/// Asks a shard's leader to report commits without delay (see `replication::follower_reads`).
pub(crate) const FOLLOW_COMMITS: u32 = 25;
/// Asks which messages of a shard's streams a snapshot may leave out (see `storage::held_ranges`).
pub(crate) const HELD_RANGES: u32 = 26;
/// Asks which log entries of a shard a snapshot may leave out (see `storage::held_entries`).
pub(crate) const HELD_ENTRIES: u32 = 27;
/// Asks for the index of a replica's last log entry (see `storage::full_compaction`).
pub(crate) const LAST_INDEX: u32 = 28;
/// Asks for the state of a node's copy of a shard (see `shard_recovery::copies`).
pub(crate) const SHARD_COPY: u32 = 200;
/// Asks for the load of the shards that a node leads (see `election::placement`).
pub(crate) const LEADER_LOAD: u32 = 32;
/// Asks a node to accept a shard whose leadership is about to be transferred to it.
pub(crate) const OFFER_LEADERSHIP: u32 = 33;
/// Asks a node to enter maintenance mode (see `election::maintenance`).
pub(crate) const START_MAINTENANCE: u32 = 34;
/// Asks a node to leave maintenance mode.
pub(crate) const END_MAINTENANCE: u32 = 35;
/// Asks the metadata leader how long a node's lease may still last (see `metadata::lease`).
pub(crate) const REMAINING_LEASE: u32 = 36;
/// Asks for the latest term that a replica knows (see `election::term_probe`).
pub(crate) const TERM: u32 = 37;
/// Asks a node that is about to be removed to evacuate (see `membership::evacuation`).
pub(crate) const EVACUATE: u32 = 38;
/// Asks how full a node's disk is (see `membership::disks`).
pub(crate) const DISK_USAGE: u32 = 39;
/// A request that concerns a standby cluster, which the broker handles (see `standby`).
pub(crate) const STANDBY: u32 = 40;
