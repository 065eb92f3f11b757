//! Names, creates and deletes body files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::wal::{Wal, number_of};
use crate::{StoreError, simulated};

/// The number of the first file that is not a log segment.
const FIRST_WRITTEN: u64 = 1 << 63;

/// A body file, which several shards may share. It is not deleted while a reference to it exists.
#[derive(Debug)]
pub(crate) struct BodyFile {
    pub(crate) number: u64,
    pub(super) path: PathBuf,
    pub(super) size: AtomicU64,
    pub(super) is_corrupt: AtomicBool,
}

impl BodyFile {
    /// Returns the size in bytes, which is zero if the file was missing at startup.
    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    /// Returns whether a read has found corruption.
    pub(crate) fn is_corrupt(&self) -> bool {
        self.is_corrupt.load(Ordering::Relaxed)
    }
}

/// The directory with a node's body files.
#[derive(Debug)]
pub(crate) struct BodyFiles {
    path: PathBuf,
    /// The target size of a file, which is that of a log segment.
    pub(crate) file_bytes: u64,
    files: Mutex<BTreeMap<u64, Arc<BodyFile>>>,
    next_written: AtomicU64,
    is_enabled: AtomicBool,
}

impl BodyFiles {
    /// Describes the directory in a store, without accessing it.
    pub(crate) fn new(store: &Path, file_bytes: u64) -> Self {
        let (files, is_enabled) = Default::default();
        Self { path: store.join("bodies"), file_bytes, files, next_written: FIRST_WRITTEN.into(), is_enabled }
    }

    /// Registers the files that exist.
    pub(crate) fn scan(&self) -> io::Result<()> {
        if !std::fs::exists(&self.path)? {
            return Ok(());
        }
        for found in std::fs::read_dir(&self.path)? {
            let found = found?;
            if let Some(number) = number_of(&found.path(), "bodies") {
                self.get(number).size.store(found.metadata()?.len(), Ordering::Relaxed);
            }
        }
        Ok(())
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    pub(crate) fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// Returns a reference to a file, whether or not it exists.
    pub(super) fn get(&self, number: u64) -> Arc<BodyFile> {
        self.next_written.fetch_max(number.saturating_add(1), Ordering::Relaxed);
        let new = || {
            let path = self.path.join(format!("{number:016x}.bodies"));
            Arc::new(BodyFile { number, path, size: 0.into(), is_corrupt: false.into() })
        };
        Arc::clone(self.files.lock().entry(number).or_insert_with(new))
    }

    /// Durably keeps a closed log segment as a body file. Returns `None` if its entries must be copied instead,
    /// because the log has just removed it or the file system has no hard links.
    pub(crate) fn adopt(&self, wal: &Wal, segment: u64) -> io::Result<Option<Arc<BodyFile>>> {
        let file = self.get(segment);
        if file.size() == 0 {
            std::fs::create_dir_all(&self.path)?;
            if let Err(error) = wal.link(segment, &file.path) {
                tracing::debug!(segment, %error, "failed to link a log segment; copying its bodies");
                return Ok(None);
            }
            self.complete(&file, &File::open(&file.path)?)?;
        }
        Ok(Some(file))
    }

    /// Creates an empty file.
    pub(super) fn create(&self) -> io::Result<(Arc<BodyFile>, File)> {
        let file = self.get(self.next_written.fetch_add(1, Ordering::Relaxed));
        std::fs::create_dir_all(&self.path)?;
        File::create_new(&file.path).map(|open| (file, open))
    }

    /// Makes a file and its name durable. The directory may be new too.
    pub(super) fn complete(&self, file: &BodyFile, open: &File) -> io::Result<()> {
        if !simulated::is_on() {
            open.sync_all()?;
            self.path.ancestors().take(2).try_for_each(|path| File::open(path)?.sync_all())?;
        }
        file.size.store(open.metadata()?.len(), Ordering::Relaxed);
        Ok(())
    }

    /// Deletes the files without references. Every file that a checkpoint on disk may list must have one.
    pub(crate) fn delete_unused(&self) -> Result<(), StoreError> {
        // The lock is held throughout, so that no segment is adopted again while its old link is being deleted.
        let mut files = self.files.lock();
        for (_, file) in files.extract_if(.., |_, file| Arc::strong_count(file) == 1) {
            if let Err(error) = std::fs::remove_file(&file.path)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(StoreError::io("delete a body file")(error));
            }
        }
        Ok(())
    }
}
