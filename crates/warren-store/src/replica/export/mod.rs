//! Exports a replica as ordinary records, from which a shard of another cluster rebuilds the same state through its own
//! log. Unlike a snapshot, an export contains no log indexes.
//!
//! The records hold a reset, the queues' messages, the queues, the histories, the streams and the sessions, in this order. They leave
//! out the staging queues and the standby's sessions, which belong to the local cluster.

mod digest;
mod messages;
mod output;
mod resume;
mod walk;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use bytes::Bytes;
use warren_proto::shard::Record;
use warren_proto::standby::{Bookmark, StreamEnd};
use warren_types::{GroupId, LogIndex};

use self::digest::Digest;
use self::output::Output;
pub use self::resume::ExportBase;
use crate::replica::snapshot::{StopReason, freeze};
use crate::replica::state::Inner;
use crate::{Replica, StoreError, simulated};

/// The size at which a record ends.
const RECORD_BYTES: usize = 1 << 20;
/// Simulated shards are tiny, but their exports must still take several records.
const SIMULATED_RECORD_BYTES: usize = 16 << 10;

const EXITED_EARLY: StoreError = StoreError::Snapshot("the export thread exited early");

/// A record, an error, or `Ok(None)` after the last record. The explicit end keeps a thread that has died from looking
/// like a complete export.
type Item = Result<Option<(Bytes, Bookmark)>, StoreError>;

/// The encoded records that rebuild a replica, read on demand. Until it is dropped, the store keeps the files that it
/// needs.
pub struct Export {
    group: GroupId,
    applied: LogIndex,
    /// The bookmark after the records that have been read.
    entry: u64,
    streams: BTreeMap<u64, StreamEnd>,
    /// `None` once the export has ended.
    source: Option<Source>,
}

enum Source {
    Thread(Receiver<Item>),
    /// A simulation has no threads, and buffers the whole export.
    Buffered(std::vec::IntoIter<Item>),
}

impl Replica {
    /// Starts an export of the replica as of the last applied entry. The cost of the call is linear in the number of
    /// runs and queues. A dedicated thread reads the messages lazily, and exits when the export is dropped.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the thread cannot be started or the log cannot be read.
    pub fn export(&self) -> Result<Export, StoreError> {
        self.export_from(None)
    }

    /// Like [`Self::export`], but leaves out the messages of `base`. The replica must have applied `base.applied`.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::export`].
    pub fn export_from(&self, base: Option<ExportBase>) -> Result<Export, StoreError> {
        let (started, applied) = sync_channel(1);
        let source = if simulated::is_on() {
            let mut items = Vec::new();
            produce(&self.0, base.as_ref(), SIMULATED_RECORD_BYTES, &started, &mut |item| {
                items.push(item);
                true
            });
            Source::Buffered(items.into_iter())
        } else {
            let (replica, (out, items)) = (Arc::clone(&self.0), sync_channel(1));
            // A RocksDB snapshot borrows its database, so it must live on a thread's stack.
            std::thread::Builder::new()
                .name(format!("export-{}", replica.shard))
                .spawn(move || {
                    produce(&replica, base.as_ref(), RECORD_BYTES, &started, &mut |item| {
                        out.send(item).is_ok()
                    })
                })
                .map_err(StoreError::io("start a thread"))?;
            Source::Thread(items)
        };
        let applied = applied.recv().map_err(|_| EXITED_EARLY)??;
        Ok(Export {
            group: GroupId::from(self.0.shard),
            applied,
            entry: 0,
            streams: BTreeMap::new(),
            source: Some(source),
        })
    }
}

impl Export {
    /// Returns the last entry that the export reflects.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Returns the bookmark of a receiver that has the records that have been read, of which there must be at least one.
    #[must_use]
    pub fn bookmark(&self) -> Bookmark {
        Bookmark { entry: self.entry, streams: self.streams.values().copied().collect() }
    }

    /// Returns a hash of the exported state and the number of clients' messages in it. Both are equal on replicas with
    /// the same logical state, whatever their log indexes, runs and body locations. Call it before reading a record.
    /// Blocks until it has read every message.
    ///
    /// # Errors
    /// Fails in the same cases as [`Replica::load`].
    pub fn digest(self) -> Result<(u64, u64), StoreError> {
        let (group, index, mut digest) = (self.group, self.applied, Digest::default());
        for encoded in self {
            let record =
                Record::decode(encoded?).map_err(|reason| StoreError::Record { group, index, reason })?;
            record.ops.iter().for_each(|op| digest.add(op));
        }
        Ok(digest.finish())
    }
}

impl Iterator for Export {
    type Item = Result<Bytes, StoreError>;

    /// Returns the next record, blocking until it has been read. It has about 1 MiB, or more if it ends with a large
    /// message. The first record starts with the reset. The iterator ends after an error.
    fn next(&mut self) -> Option<Self::Item> {
        let item = match self.source.as_mut()? {
            Source::Thread(items) => items.recv().ok(),
            Source::Buffered(items) => items.next(),
        };
        let item = item.unwrap_or(Err(EXITED_EARLY)).transpose();
        if !matches!(item, Some(Ok(_))) {
            self.source = None;
        }
        Some(item?.map(|(record, reached)| {
            self.entry = reached.entry;
            self.streams.extend(reached.streams.into_iter().map(|end| (end.queue, end)));
            record
        }))
    }
}

impl fmt::Debug for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export")
            .field("group", &self.group)
            .field("applied", &self.applied)
            .finish_non_exhaustive()
    }
}

/// Freezes the replica and passes its records to `send`, which returns false once the export has been dropped.
fn produce(
    replica: &Inner,
    base: Option<&ExportBase>,
    record_bytes: usize,
    started: &SyncSender<Result<LogIndex, StoreError>>,
    send: &mut dyn FnMut(Item) -> bool,
) {
    let failure = replica.log.failure();
    let frozen = failure.record_read_result(freeze(replica));
    let applied = frozen.as_ref().map(|(_, meta)| meta.applied).map_err(Clone::clone);
    let (Ok(()), Ok((frozen, _))) = (started.send(applied), frozen) else { return };
    let mut send_record = |record, reached| send(Ok(Some((record, reached))));
    let mut output = Output::new(record_bytes, &mut send_record);
    let end = match walk::export(&frozen, base, &mut output).and_then(|()| output.flush()) {
        Ok(()) => Ok(None),
        Err(StopReason::Error(error)) => failure.record_read_result(Err(error)),
        Err(StopReason::Dropped) => return,
    };
    drop(frozen);
    send(end);
}
