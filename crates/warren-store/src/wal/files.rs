//! File access for the log's directory. All durability guarantees are implemented in this module. `LogDir` is
//! a trait so that tests can substitute a disk that loses unsynced data.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use rustix::fs::FallocateFlags;

use super::spares::{SPARES_MAX, SPARES_MIN, Spares};

/// The free disk space required to keep more than the minimum number of spare files, measured in segments.
const AMPLE_FREE_SEGMENTS: u64 = 16 * SPARES_MAX as u64;

/// How far a new file is filled with zeros ahead of small writes. The first write to a preallocated block changes the
/// file's metadata, which `fdatasync` must then write too. With zeros ahead, only one sync in many does.
const ZERO_AHEAD_BYTES: usize = 256 << 10;
/// The size of a write above which writing its blocks twice costs more than updating the metadata.
const SMALL_WRITE_BYTES: u64 = 48 << 10;

/// The directory, beside the log's, in which a segment gets its second name when it becomes a body file.
pub(crate) const BODIES_DIRECTORY: &str = "bodies";
/// The extension of a body file. The rest of its name is that of its segment.
pub(crate) const BODIES_EXTENSION: &str = "bodies";

/// An open segment.
pub trait LogFile: Send + Sync {
    /// Writes all of `parts` in order, starting at `offset`. The data is durable after [`LogFile::sync`].
    /// Must not be called concurrently.
    ///
    /// # Errors
    /// Returns the underlying I/O error. The data may have been partially written.
    fn write(&self, offset: u64, parts: &mut [IoSlice<'_>]) -> io::Result<()>;

    /// Reads exactly enough bytes to fill `buffer`, starting at `offset`.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::UnexpectedEof`] if the file is too short, or any other I/O error.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Makes everything written so far durable.
    ///
    /// # Errors
    /// Returns the underlying I/O error. After an error, no earlier write may be assumed durable.
    fn sync(&self) -> io::Result<()>;

    /// Returns the file's preallocated size in bytes.
    fn size(&self) -> u64;
}

/// The directory that holds the log's segment files.
pub trait LogDir: Send + Sync {
    /// Returns the numbers of the existing segments, in any order.
    ///
    /// # Errors
    /// Returns an I/O error if the directory cannot be read.
    fn list(&self) -> io::Result<Vec<u64>>;

    /// Opens a segment.
    ///
    /// # Errors
    /// Returns an I/O error if the file cannot be opened.
    fn open(&self, number: u64) -> io::Result<Arc<dyn LogFile>>;

    /// Creates the file for a new segment, with at least `size` bytes of arbitrary content. Its directory
    /// entry is durable when this returns.
    ///
    /// # Errors
    /// Returns an I/O error if the file cannot be created, for example because the disk is full.
    fn create(&self, number: u64, size: u64) -> io::Result<Arc<dyn LogFile>>;

    /// Removes a segment. If `unread` is true, the file has no readers and may be reused.
    ///
    /// # Errors
    /// Returns an I/O error if the file cannot be removed or renamed.
    fn retire(&self, number: u64, unread: bool) -> io::Result<()>;

    /// Makes a closed segment's content available at `to`, where it stays unchanged after [`LogDir::retire`]. `to`
    /// must be the body file with the segment's number. The caller syncs the new name.
    ///
    /// # Errors
    /// Returns an I/O error if the segment is gone or the file system has no hard links.
    fn link(&self, _number: u64, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Removes the spare files, and keeps the segments below `number` from becoming spare files. Blocks.
    fn stop_reusing(&self, _number: u64) {}

    /// Removes the spare files that the current write rate does not need. Blocks.
    fn trim(&self) {}

    /// Returns the free space on the disk, in bytes.
    ///
    /// # Errors
    /// Returns an I/O error if the file system query fails.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Returns the space that is in use on the disk, in bytes. A disk in memory reports none.
    ///
    /// # Errors
    /// Returns an I/O error if the file system query fails.
    fn used_bytes(&self) -> io::Result<u64> {
        Ok(0)
    }
}

/// A log directory in the file system.
pub(crate) struct DiskDir {
    path: PathBuf,
    /// The standard segment size. Only files of this size are reused.
    size: u64,
    spares: Mutex<Spares>,
}

impl DiskDir {
    /// Opens the directory, and creates it if it does not exist.
    pub(crate) fn new(path: &Path, size: u64) -> io::Result<Self> {
        std::fs::create_dir_all(path)?;
        if let Some(parent) = path.parent() {
            File::open(parent)?.sync_all()?;
        }
        let mut spares = Spares::default();
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            if number_of(&entry.path(), "spare").is_none() {
                continue;
            }
            if is_reusable(&entry.path(), size)? && spares.files.len() < SPARES_MIN {
                spares.files.push(entry.path());
            } else {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(Self { path: path.to_owned(), size, spares: Mutex::new(spares) })
    }

    fn name(&self, number: u64, kind: &str) -> PathBuf {
        self.path.join(format!("{number:016x}.{kind}"))
    }

    /// Creates a file of at least `size` bytes, reusing a spare one if possible.
    fn allocate_file(&self, path: &Path, size: u64) -> io::Result<DiskFile> {
        let spare = if size <= self.size { self.spares.lock().take(Instant::now()) } else { None };
        let is_new = spare.is_none();
        if let Some(spare) = spare {
            std::fs::rename(spare, path)?;
        } else {
            let file = OpenOptions::new().write(true).create(true).truncate(true).open(path)?;
            let size = size.max(self.size);
            match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, size) {
                // Some file systems cannot reserve blocks, which are then allocated as they are written.
                Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => file.set_len(size)?,
                other => other?,
            }
            file.sync_all()?;
        }
        self.sync()?;
        let file = DiskFile::open(path)?;
        Ok(if is_new { DiskFile { written_end: AtomicU64::new(0), ..file } } else { file })
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }
}

/// Returns whether the log directory at `path` has a spare file of `size` bytes that can be reused.
pub(crate) fn has_spare(path: &Path, size: u64) -> bool {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries
        .filter(|entry| number_of(&entry.path(), "spare").is_some())
        .any(|entry| is_reusable(&entry.path(), size).unwrap_or(false))
}

/// Returns whether a retired segment or a spare file may be overwritten, which requires that no body file has its
/// number.
///
/// A link count of 1 proves nothing, because some network file systems report it for a file with two names. A
/// higher count still prevents reuse, which protects the links that other programs have made.
fn is_reusable(path: &Path, size: u64) -> io::Result<bool> {
    let Some((log, name)) = path.parent().zip(path.file_name()) else { return Ok(false) };
    let body_file = log.with_file_name(BODIES_DIRECTORY).join(name).with_extension(BODIES_EXTENSION);
    let file = std::fs::metadata(path)?;
    Ok(file.len() == size && file.nlink() <= 1 && matches!(body_file.try_exists(), Ok(false)))
}

/// Removes a file that holds no log data.
fn discard(path: &Path) {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(file = %path.display(), %error, "failed to remove an unused log file");
        }
        Ok(()) | Err(_) => {}
    }
}

pub(crate) fn number_of(path: &Path, kind: &str) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    let (number, found) = name.split_once('.')?;
    (found == kind && number.len() == 16).then(|| u64::from_str_radix(number, 16).ok()).flatten()
}

impl LogDir for DiskDir {
    fn free_bytes(&self) -> io::Result<u64> {
        let found = rustix::fs::statvfs(&self.path)?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }

    fn used_bytes(&self) -> io::Result<u64> {
        let found = rustix::fs::statvfs(&self.path)?;
        Ok(found.f_blocks.saturating_sub(found.f_bfree).saturating_mul(found.f_frsize))
    }

    fn list(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            numbers.extend(number_of(&entry?.path(), "log"));
        }
        Ok(numbers)
    }

    fn open(&self, number: u64) -> io::Result<Arc<dyn LogFile>> {
        Ok(Arc::new(DiskFile::open(&self.name(number, "log"))?))
    }

    fn create(&self, number: u64, size: u64) -> io::Result<Arc<dyn LogFile>> {
        let path = self.name(number, "log");
        // An incomplete file is removed, because the next start needs the free space.
        Ok(Arc::new(self.allocate_file(&path, size).inspect_err(|_| discard(&path))?))
    }

    fn retire(&self, number: u64, unread: bool) -> io::Result<()> {
        let path = self.name(number, "log");
        let mut spares = self.spares.lock();
        let has_ample_space = || self.free_bytes().is_ok_and(|free| free / AMPLE_FREE_SEGMENTS >= self.size);
        let kept = spares.files.len();
        let is_wanted = kept < SPARES_MIN || (kept < spares.wanted(Instant::now()) && has_ample_space());
        if unread && is_wanted && number >= spares.reusable_from && is_reusable(&path, self.size)? {
            let spare = self.name(number, "spare");
            std::fs::rename(path, &spare)?;
            spares.files.push(spare);
            return Ok(());
        }
        std::fs::remove_file(path)
    }

    fn link(&self, number: u64, to: &Path) -> io::Result<()> {
        std::fs::hard_link(self.name(number, "log"), to)
    }

    fn stop_reusing(&self, number: u64) {
        let mut spares = self.spares.lock();
        spares.reusable_from = number;
        spares.files.drain(..).for_each(|path| discard(&path));
    }

    fn trim(&self) {
        let surplus = self.spares.lock().surplus(Instant::now());
        surplus.iter().for_each(|path| discard(path));
    }
}

struct DiskFile {
    file: File,
    size: u64,
    /// The offset from which the file is known never to have been written, or else its size.
    written_end: AtomicU64,
}

impl DiskFile {
    fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let size = file.metadata()?.len();
        Ok(Self { file, size, written_end: AtomicU64::new(size) })
    }

    /// Writes zeros after a small write that has reached unwritten blocks. Those already read as zeros, so the
    /// file's content is the same whether or not this write completes.
    fn zero_ahead(&self, offset: u64, end: u64) -> io::Result<()> {
        static ZEROS: [u8; 4096] = [0; 4096];
        // A segment's header is small even if its batches are not.
        let is_small_batch = offset > 0 && end - offset <= SMALL_WRITE_BYTES;
        let is_unwritten = self.written_end.fetch_max(end, Ordering::Relaxed) < end;
        if is_small_batch && is_unwritten && end + ZERO_AHEAD_BYTES as u64 <= self.size {
            self.write_all(end, &mut vec![IoSlice::new(&ZEROS); ZERO_AHEAD_BYTES / ZEROS.len()])?;
            self.written_end.store(end + ZERO_AHEAD_BYTES as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    // Writes go through the C library, so that tools which simulate disk failures can intercept them.
    fn write_all(&self, offset: u64, mut parts: &mut [IoSlice<'_>]) -> io::Result<()> {
        /// The value of `IOV_MAX` on Linux.
        const IOV_MAX: usize = 1024;
        let mut file = &self.file;
        file.seek(SeekFrom::Start(offset))?;
        while !parts.is_empty() {
            let now = parts.get(..parts.len().min(IOV_MAX)).unwrap_or_default();
            match file.write_vectored(now) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => IoSlice::advance_slices(&mut parts, written),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl LogFile for DiskFile {
    fn write(&self, offset: u64, parts: &mut [IoSlice<'_>]) -> io::Result<()> {
        let end = offset + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.write_all(offset, parts)?;
        self.zero_ahead(offset, end)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn size(&self) -> u64 {
        self.size
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_create_leaves_no_file() {
        let location = tempfile::tempdir().unwrap();
        let path = location.path().join("log");
        let dir = DiskDir::new(&path, 4096).unwrap();
        assert!(dir.create(1, u64::MAX).is_err());
        assert_eq!(std::fs::read_dir(&path).unwrap().count(), 0);
        assert_eq!(dir.create(1, 10).unwrap().size(), 4096);
    }

    #[test]
    fn zeros_are_written_only_where_the_file_has_no_data() {
        const SIZE: usize = 4 * ZERO_AHEAD_BYTES;
        let location = tempfile::tempdir().unwrap();
        let dir = DiskDir::new(location.path(), SIZE as u64).unwrap();
        let (path, mut expected) = (dir.name(1, "log"), vec![0; SIZE]);
        let mut write = |file: &DiskFile, offset: usize, length: usize| {
            file.write(offset as u64, &mut [IoSlice::new(&vec![7; length])]).unwrap();
            expected[offset..offset + length].fill(7);
            assert!(std::fs::read(&path).unwrap() == expected, "after {length} bytes at {offset}");
            file.written_end.load(Ordering::Relaxed) as usize
        };
        let new = dir.allocate_file(&path, 10).unwrap();
        assert_eq!(write(&new, 0, 100), 100);
        assert_eq!(write(&new, 100, 900), 1000 + ZERO_AHEAD_BYTES);
        assert_eq!(write(&new, 4096, ZERO_AHEAD_BYTES), 4096 + ZERO_AHEAD_BYTES);
        assert_eq!(write(&new, 1000, 8), 4096 + ZERO_AHEAD_BYTES);
        assert_eq!(write(&new, SIZE - 16, 8), SIZE - 8);
        assert_eq!(write(&DiskFile::open(&path).unwrap(), 8, 8), SIZE);
    }

    #[test]
    fn extra_spare_files_are_trimmed_when_idle() {
        let location = tempfile::tempdir().unwrap();
        let dir = DiskDir::new(location.path(), 4096).unwrap();
        let files = || std::fs::read_dir(location.path()).unwrap().count();
        let begin = |count, at| (0..count).for_each(|_| drop(dir.spares.lock().take(at)));
        let (now, hour) = (Instant::now(), std::time::Duration::from_secs(3600));
        (1..=20).for_each(|number| drop(dir.create(number, 10).unwrap()));
        begin(SPARES_MAX, now + hour);
        (1..=20).for_each(|number| dir.retire(number, true).unwrap());
        dir.trim();
        assert_eq!(files(), SPARES_MAX);
        let kept = std::mem::take(&mut *dir.spares.lock()).files;
        dir.spares.lock().files = kept;
        dir.trim();
        assert_eq!(files(), SPARES_MIN);
    }

    #[test]
    fn a_segment_with_a_body_file_is_not_reused_even_if_its_link_count_is_one() {
        let store = tempfile::tempdir().unwrap();
        let (log, bodies) = (store.path().join("log"), store.path().join("bodies"));
        let dir = DiskDir::new(&log, 4096).unwrap();
        std::fs::create_dir(&bodies).unwrap();
        drop(dir.create(1, 10).unwrap());
        // A copy looks like a hard link on a file system that does not count links.
        std::fs::copy(dir.name(1, "log"), bodies.join("0000000000000001.bodies")).unwrap();
        assert_eq!(std::fs::metadata(dir.name(1, "log")).unwrap().nlink(), 1);
        dir.retire(1, true).unwrap();
        assert_eq!(std::fs::read_dir(&log).unwrap().count(), 0, "the segment became a spare file");

        // Release 0.3.0 may have left such a spare file.
        std::fs::write(dir.name(1, "spare"), [0; 4096]).unwrap();
        assert!(!has_spare(&log, 4096));
        assert!(DiskDir::new(&log, 4096).unwrap().spares.lock().files.is_empty());
    }

    #[test]
    fn a_retired_file_becomes_a_spare() {
        let location = tempfile::tempdir().unwrap();
        let path = location.path().join("log");
        assert!(!has_spare(&path, 4096), "there is no log yet");
        let dir = DiskDir::new(&path, 4096).unwrap();
        drop(dir.create(1, 10).unwrap());
        assert!(!has_spare(&path, 4096));
        dir.retire(1, true).unwrap();
        assert!(has_spare(&path, 4096) && !has_spare(&path, 8192));
        drop(dir.create(2, 10).unwrap());
        assert!(!has_spare(&path, 4096));
    }
}
