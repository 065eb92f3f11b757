//! Storage errors. Nearly all of them are fatal for the node: a replica whose stored data is unreliable must
//! stop and be rebuilt from its peers.

use warren_proto::DecodeError;
use warren_types::{GroupId, LogIndex, QueueId, ShardId};

use crate::shard::ApplyError;

/// Recovery advice for the operator, appended to every corruption error.
const RECOVERY_ADVICE: &str = "this node's data is no longer reliable: on restart it is rebuilt from the other nodes if \
     every shard has a majority without it; otherwise start the nodes that are down, or follow \"A corrupt store\" in \
     docs/recovery/runbook.md; to start a single node without its data, move its data directory away";

/// Returns whether an error message reports corruption, even if other layers have wrapped it.
#[must_use]
pub fn reports_corruption(text: &str) -> bool {
    text.contains(RECOVERY_ADVICE)
}

/// An error returned by a storage operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The disk or RocksDB returned an error. Fatal: the store accepts nothing afterwards.
    #[error("the store failed to {what}: {reason}")]
    Disk {
        /// The operation that failed.
        what: &'static str,
        /// The system's error.
        reason: String,
    },
    /// The files are corrupt: a checksum is wrong, or data is missing. Fatal: votes and entries that this
    /// node acknowledged may be lost, so it must leave its groups.
    #[error("the store is corrupt: failed to {what}: {reason}; {RECOVERY_ADVICE}")]
    CorruptFiles {
        /// The operation that failed.
        what: &'static str,
        /// The error message from RocksDB or from the log's integrity check.
        reason: String,
    },
    /// An earlier write or fsync failed, so later writes cannot be trusted. Fatal.
    #[error("the store has failed: {0}")]
    Failed(String),
    /// The store was shut down.
    #[error("the store is shut down")]
    ShutDown,
    /// A log entry's checksum is wrong, or the entry is missing. Fatal for the group.
    #[error("log entry {index} of group {group} is corrupt; {RECOVERY_ADVICE}")]
    CorruptEntry {
        /// The group.
        group: GroupId,
        /// The entry.
        index: LogIndex,
    },
    /// A log segment is missing or corrupt. Fatal for the node: any group may have lost data that it
    /// acknowledged.
    #[error("the log is corrupt: segment {segment:016x} at byte {offset}: {what}; {RECOVERY_ADVICE}")]
    CorruptLog {
        /// The segment number.
        segment: u64,
        /// The offset in the file.
        offset: u64,
        /// A description of the corruption.
        what: &'static str,
    },
    /// A stored value has a wrong checksum or is malformed. Fatal for the group.
    #[error("stored state of group {group} is corrupt: {what}; {RECOVERY_ADVICE}")]
    CorruptState {
        /// The group.
        group: GroupId,
        /// The kind of value that was read.
        what: &'static str,
    },
    /// A live message is neither in the log nor in the message store. Fatal for the shard.
    #[error(
        "the store is corrupt: message {position} of queue {queue} in shard {shard} is missing; {RECOVERY_ADVICE}"
    )]
    MissingMessage {
        /// The shard.
        shard: ShardId,
        /// The queue.
        queue: QueueId,
        /// The message's position.
        position: u64,
    },
    /// The requested log entry was purged, truncated or never appended.
    #[error("group {group} has no log entry {index}")]
    NoEntry {
        /// The group.
        group: GroupId,
        /// The entry.
        index: LogIndex,
    },
    /// The appended entries do not continue the log, which is a bug in the caller. Nothing was appended.
    #[error("group {group}: log entry {found} does not follow {last}")]
    Gap {
        /// The group.
        group: GroupId,
        /// The rejected entry.
        found: LogIndex,
        /// The last entry.
        last: LogIndex,
    },
    /// A purge went beyond the last durable checkpoint, which is a bug in the caller. Nothing was purged.
    #[error("group {group}: cannot purge up to {up_to}; checkpoints cover only entries up to {durable}")]
    PurgeTooFar {
        /// The group.
        group: GroupId,
        /// The requested index.
        up_to: LogIndex,
        /// The highest index allowed.
        durable: LogIndex,
    },
    /// A checkpoint part was created but never written, so later parts would be incomplete. Fatal for the
    /// shard until the process restarts. The previous checkpoint is still on disk.
    #[error("an earlier checkpoint of shard {0} was not finished")]
    CheckpointLost(ShardId),
    /// A log entry holds a record that this version cannot apply. Fatal for the shard.
    #[error("log entry {index} of group {group}: {reason}")]
    Record {
        /// The group.
        group: GroupId,
        /// The entry.
        index: LogIndex,
        /// The reason.
        reason: DecodeError,
    },
    /// A record was applied out of order. Fatal for the shard.
    #[error("shard {shard}: {reason}")]
    Apply {
        /// The shard.
        shard: ShardId,
        /// The reason.
        reason: ApplyError,
    },
    /// A snapshot chunk is malformed or not supported by this version. Only the snapshot transfer fails.
    #[error("snapshot rejected: {0}")]
    Snapshot(&'static str),
}

impl StoreError {
    pub(crate) fn disk(what: &'static str) -> impl Fn(rocksdb::Error) -> Self {
        move |error| {
            let reason = error.to_string();
            let is_corruption = error.kind() == rocksdb::ErrorKind::Corruption
                || (what.starts_with("read") && reason.contains("Input/output error"))
                || reason.contains("No such file or directory")
                || reason.contains("create_if_missing is false");
            if is_corruption { Self::CorruptFiles { what, reason } } else { Self::Disk { what, reason } }
        }
    }

    pub(crate) fn io(what: &'static str) -> impl Fn(std::io::Error) -> Self {
        move |error| Self::Disk { what, reason: error.to_string() }
    }

    /// Returns whether the error indicates corrupt data.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        reports_corruption(&self.to_string())
    }

    /// Returns whether the node must stop, because accepted data can no longer be stored or relied on.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        match self {
            Self::Disk { .. }
            | Self::CorruptFiles { .. }
            | Self::Failed(_)
            | Self::CorruptEntry { .. }
            | Self::CorruptLog { .. }
            | Self::CorruptState { .. }
            | Self::MissingMessage { .. }
            | Self::CheckpointLost(_)
            | Self::Record { .. }
            | Self::Apply { .. }
            | Self::Gap { .. }
            | Self::PurgeTooFar { .. } => true,
            Self::ShutDown | Self::NoEntry { .. } | Self::Snapshot(_) => false,
        }
    }
}
