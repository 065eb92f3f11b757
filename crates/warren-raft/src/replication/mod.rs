//! Log replication: proposals, the append stream to each follower, and the encoding of Raft messages.

pub(crate) mod append_requests;
pub(crate) mod commit_batching;
pub(crate) mod commit_waiters;
pub(crate) mod deferred_followers;
pub(crate) mod deposed;
pub(crate) mod follower_reads;
pub(crate) mod network;
pub(crate) mod omitted_bodies;
pub(crate) mod proposer;
pub(crate) mod reclaimable_stream;
#[cfg(test)]
pub(crate) mod scripted;
pub(crate) mod wire;
