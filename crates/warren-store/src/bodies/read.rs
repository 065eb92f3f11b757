//! Reads log entries from body files.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering;

use rustix::fs::{Advice, fadvise};
use warren_types::GroupId;

use super::files::BodyFile;
use super::index::FiledEntry;
use crate::wal::{decode_entry, readable};
use crate::{LogEntry, StoreError};

/// The largest gap between two entries that is cheaper to read than to skip.
const GAP_BYTES_MAX: u64 = 32 << 10;

/// Reads a group's entries. It keeps only the last file open, because a backlog can have thousands.
pub(crate) struct BodyReader {
    pub(crate) group: GroupId,
    open: Option<(u64, File)>,
}

impl BodyReader {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { group, open: None }
    }

    /// Asks the kernel to read these entries in a few large requests. Its own readahead does not recognize the
    /// entries of one shard among those of others as sequential.
    pub(crate) fn prefetch(&mut self, entries: &[&FiledEntry]) {
        let is_near = |one: &&FiledEntry, next: &&FiledEntry| {
            let near = one.span.bytes().start..=one.span.bytes().end + GAP_BYTES_MAX;
            one.file.number == next.file.number && near.contains(&next.span.bytes().start)
        };
        for batch in entries.chunk_by(is_near) {
            if let Some((first, last)) = batch.first().zip(batch.last())
                && let Ok(file) = self.open(&first.file)
            {
                let (start, end) = (first.span.bytes().start, last.span.bytes().end);
                // The reads report any error.
                fadvise(file, start, NonZeroU64::new(end - start), Advice::WillNeed).unwrap_or_default();
            }
        }
    }

    /// Reads an entry and verifies its checksum.
    pub(crate) fn read(&mut self, entry: &FiledEntry) -> Result<LogEntry, StoreError> {
        let FiledEntry { index, file, span } = entry;
        let mut bytes = vec![0; span.length as usize];
        let read = match self.open(file).and_then(|open| open.read_exact_at(&mut bytes, span.offset.into())) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => None,
            result => readable(result)?,
        };
        read.and_then(|()| decode_entry(self.group, *index, file.number, &bytes.into())).ok_or_else(|| {
            file.is_corrupt.store(true, Ordering::Relaxed);
            let reason = format!("{} has no valid entry at byte {}", file.path.display(), span.offset);
            StoreError::CorruptFiles { what: "read a body file", reason }
        })
    }

    fn open(&mut self, file: &BodyFile) -> io::Result<&File> {
        let open = match self.open.take().filter(|(number, _)| *number == file.number) {
            Some(open) => open,
            None => (file.number, File::open(&file.path)?),
        };
        Ok(&self.open.insert(open).1)
    }
}
