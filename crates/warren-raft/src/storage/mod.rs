//! Raft's durable state: the log, checkpoints and snapshots.

pub(crate) mod background_checkpoint;
pub(crate) mod checkpoint;
pub(crate) mod checkpoint_watch;
pub(crate) mod compaction_requests;
pub(crate) mod full_compaction;
pub(crate) mod held_entries;
pub(crate) mod held_entries_request;
pub(crate) mod held_ranges;
pub(crate) mod live_set_codec;
pub(crate) mod log_retention;
pub(crate) mod log_store;
pub(crate) mod settle_ahead;
pub(crate) mod snapshot;
pub(crate) mod snapshot_rate;
