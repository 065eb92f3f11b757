//! Names, describes and deletes segment files.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use warren_types::{GroupId, Position, QueueId, ShardId};

use super::format::Key;
use crate::StoreError;

/// One segment of a stream. A clone keeps the files from being deleted, so readers and snapshots need no lock.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    /// The key of the first frame.
    pub(crate) first: Key,
    /// The position after the last frame.
    pub(crate) end: Position,
    /// The valid length of the data file.
    pub(crate) length: u64,
    /// The valid length of the index file.
    pub(crate) index_length: u64,
    /// The offset of the last frame that the index lists.
    pub(crate) last_indexed: u64,
    pub(super) files: Arc<SegmentFiles>,
}

impl Segment {
    /// Deletes the files once the last clone is dropped. No durable checkpoint may still list them.
    pub(crate) fn discard(&self) {
        self.files.is_discarded.store(true, Ordering::Relaxed);
    }

    /// Returns whether both describe the same files, perhaps with different lengths.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.files, &other.files)
    }

    pub(super) fn corrupt(&self) -> StoreError {
        StoreError::CorruptState { group: GroupId::from(self.files.shard), what: "a stream's segment file" }
    }

    fn paths(&self) -> [(&Path, u64); 2] {
        [(&self.files.data, self.length), (&self.files.index, self.index_length)]
    }
}

#[derive(Debug)]
pub(super) struct SegmentFiles {
    shard: ShardId,
    pub(super) data: PathBuf,
    pub(super) index: PathBuf,
    is_discarded: AtomicBool,
}

impl Drop for SegmentFiles {
    fn drop(&mut self) {
        if *self.is_discarded.get_mut() {
            remove(&self.data);
            remove(&self.index);
        }
    }
}

/// The directory with the segments of one shard's streams.
#[derive(Clone, Debug)]
pub(crate) struct SegmentDirectory {
    shard: ShardId,
    pub(super) path: PathBuf,
}

impl SegmentDirectory {
    pub(crate) fn new(store: &Path, shard: ShardId) -> Self {
        Self { shard, path: store.join("streams").join(shard.0.to_string()) }
    }

    /// Describes an empty segment. `generation` and `opened_at` keep its name apart from those of segments that a
    /// snapshot or a deletion has replaced, and whose files may still exist.
    pub(crate) fn segment(&self, generation: u32, queue: QueueId, opened_at: u64, first: Key) -> Segment {
        let name = format!("{}-{generation}-{opened_at}-{:020}", queue.0, first.start.position.0);
        let (data, index) =
            (self.path.join(format!("{name}.segment")), self.path.join(format!("{name}.index")));
        let files = SegmentFiles { shard: self.shard, data, index, is_discarded: AtomicBool::new(false) };
        let end = first.start.position;
        Segment { first, end, length: 0, index_length: 0, last_indexed: 0, files: Arc::new(files) }
    }

    /// Checks that the listed segments exist, and deletes all other files, which a crash has left behind.
    pub(crate) fn recover<'a>(&self, segments: impl Iterator<Item = &'a Segment>) -> Result<(), StoreError> {
        let mut listed = BTreeSet::new();
        for segment in segments {
            for (path, length) in segment.paths() {
                match std::fs::metadata(path) {
                    Ok(found) if found.len() >= length => listed.insert(path),
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        return Err(StoreError::io("open a stream's segment")(error));
                    }
                    Ok(_) | Err(_) => return Err(segment.corrupt()),
                };
            }
        }
        let found = std::fs::read_dir(&self.path).into_iter().flatten().flatten().map(|file| file.path());
        found.filter(|path| !listed.contains(path.as_path())).for_each(|path| remove(&path));
        Ok(())
    }
}

/// Deletes a file. After a failure, the next start tries again.
fn remove(path: &Path) {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %error, "failed to delete a stream's segment");
        }
        Ok(()) | Err(_) => {}
    }
}
