//! The integration tests of `warren-raft`. They share one binary, so common code is compiled and linked once.

mod cluster;
mod compaction;
mod deferred_followers;
mod kit;
mod members;
mod reverted;
mod shard_recovery;
mod transient;
mod unhealthy;
