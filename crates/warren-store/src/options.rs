//! Sizes and limits of the store; the defaults suit a node with a few GiB of memory.

/// The store's memory and disk settings.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Memory for the recent log entries of all groups, which replication and the apply path read. Entries
    /// that are not on disk yet do not count. Default 8 MiB.
    pub tail_bytes: usize,
    /// Additional memory for entries that are on disk but not applied yet, and that would otherwise be read back at
    /// once. Default 24 MiB.
    pub unapplied_bytes: usize,
    /// Backlog of the log writer, in bytes, at which callers should pause ([`crate::GroupLog::on_capacity`]).
    /// Default 64 MiB.
    pub queue_bytes: usize,
    /// Size of a log segment. The log always has a few of them. Default 16 MiB.
    pub log_segment_bytes: u64,
    /// Target size of the log, in bytes. Message bodies that queues still need stay in the log until it
    /// exceeds this size. The oldest segments then become body files, or their live bodies are
    /// copied. The whole log is read at startup. Default 1280 MiB, enough for a
    /// million messages of 1 KiB.
    pub log_bytes: u64,
    /// Maximum number of entries kept in the log because their message bodies are still needed. Each one
    /// takes an index entry in memory. Default 200,000.
    pub log_entries: u64,
    /// Size of the memtable of RocksDB's `state` column family. Default 16 MiB.
    pub state_memtable_bytes: usize,
    /// Size of the block cache. It can be small, because messages are read once and recent ones
    /// come from the log's tail. Default 16 MiB.
    pub cache_bytes: usize,
    /// Memory for the index of backlogs. The rest of it moves to a swap file. Default 8 MiB.
    pub index_bytes: usize,
    /// The amount of garbage in the message store that triggers a compaction, in bytes. The garbage must also
    /// make up at least a quarter of the store. Default 32 MiB.
    pub reclaim_bytes: u64,
    /// Maximum number of files that RocksDB keeps open. Default 512.
    pub open_files: i32,
    /// Whether the store must already exist. If so, an empty or missing directory is treated as corruption
    /// rather than as a first start. Default false.
    pub must_exist: bool,
    /// The directory of a corrupt store that this one replaces. Its intact files are linked instead of being received
    /// again. Default none.
    pub donor: Option<std::path::PathBuf>,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            tail_bytes: 8 << 20,
            unapplied_bytes: 24 << 20,
            queue_bytes: 64 << 20,
            log_segment_bytes: 16 << 20,
            log_bytes: 1280 << 20,
            log_entries: 200_000,
            state_memtable_bytes: 16 << 20,
            cache_bytes: 16 << 20,
            index_bytes: 8 << 20,
            reclaim_bytes: 32 << 20,
            open_files: 512,
            must_exist: false,
            donor: None,
        }
    }
}
