//! Backups of a running cluster.

use warren_types::ShardId;

/// A backup in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupInfo {
    /// The backup's id.
    pub id: u64,
    /// The shards that the caller must download, chunk by chunk.
    pub shards: Vec<ShardId>,
}
