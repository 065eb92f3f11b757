//! Consistent backup and restore of a running cluster, and recovery from the stores of stopped nodes.

pub(crate) mod coordinator;
pub(crate) mod restore;
pub(crate) mod shard_copies;
pub(crate) mod survivor;
pub(crate) mod write_barrier;
