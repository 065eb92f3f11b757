//! Consistent backups of a running cluster, and their restoration.

pub(crate) mod coordinator;
pub(crate) mod restore;
pub(crate) mod shard_copies;
pub(crate) mod write_barrier;
