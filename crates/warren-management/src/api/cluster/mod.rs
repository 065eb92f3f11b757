//! The cluster, its nodes and its shards.

mod backups;
mod compactions;
mod health_summary;
mod joining;
pub(crate) mod memory;
pub(crate) mod node_names;
mod node_settings;
mod nodes;
mod overview;
mod shard_recovery;
mod shards;
mod timeline;
mod upgrade;
