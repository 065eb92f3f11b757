//! Online backups.

objects! {
    /// A backup in progress.
    pub struct Backup {
        /// The backup's ID.
        pub id: String,
        /// The cluster's name.
        pub cluster_name: String,
        /// The shards to download.
        pub shards: Vec<u32>,
    }

    /// A piece of a backup: either the cluster's metadata (the catalogue) or one part of a shard.
    pub struct BackupPart {
        /// The data in base64. Empty after a shard's last part.
        pub octets: String,
    }
}
