//! Consistent backup and restore of a running cluster.

pub(crate) mod coordinator;
pub(crate) mod restore;
pub(crate) mod shard_copies;
pub(crate) mod write_barrier;
