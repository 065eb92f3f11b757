//! A node's storage: a write-ahead log that all its Raft groups share (including fsyncs), RocksDB for
//! checkpoints, body files for backlogs that outgrow the log, segment files for streams, and the state machine that
//! applies shard records.
//!
//! This crate knows nothing about Raft's rules, queue policy or other nodes. `warren-raft` decides what to
//! append ([`GroupLog`]) and apply ([`Replica`]), and `warren-broker` decides what to load. Every function
//! here blocks, so async callers must pick a suitable thread.

mod bodies;
mod db;
mod error;
mod failure;
mod lock;
mod log;
mod options;
mod paging;
mod replica;
mod saved;
mod segments;
pub mod shard;
mod simulated;
pub mod simulation;
mod spill;
mod store;
mod wal;

pub use bodies::Pace;
pub use error::{StoreError, reports_corruption};
pub use failure::Failure;
pub use log::inline_writer::InlineWriter;
pub use log::{GroupLog, LogEntry, WriteCallback};
pub use options::StoreOptions;
pub use replica::Replica;
pub use replica::checkpoint::CheckpointPart;
pub use replica::export::{Export, ExportBase};
pub use replica::salvage::shard::SalvagedShard;
pub use replica::salvage::store::StoppedStore;
pub use replica::segment_store::HeldRange;
pub use replica::snapshot::{LostMessages, SnapshotMeta, SnapshotReader, SnapshotWriter};
pub use replica::streams::{StreamBounds, StreamWatch};
pub use saved::{SavedAt, SavedBatch, SavedIndex, SavedWriter};
pub use segments::LocatedChunk;
pub use spill::{Spill, SpillUsage, SpilledRead};
pub use store::large_blob::BlobWriter;
pub use store::scrub::Scrub;
pub use store::{GroupProgress, Store, StoreMetrics};
