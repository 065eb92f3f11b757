//! `warren backup --keep`: a directory of backups that are named after their times.
//!
//! It deletes only what it can prove to be its own: an interrupted backup, or a complete one of the same cluster, under such a
//! name and without other files. An empty cluster that has replaced a lost one therefore cannot rotate the lost one's backups away.

use std::fs::{self, File};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use warren_types::dates::DateFormat;

use super::directory::{self, MANIFEST, entries, io_error};
use crate::escape::escaped;
use crate::operator::api::Failure;

/// The shape of a backup's name, in which 0 is any digit. Names sort by time, and are valid on SMB shares too.
const NAME_PATTERN: &str = "0000-00-00T000000.000Z";
/// The suffix of a backup while it is being written.
const PARTIAL_SUFFIX: &str = ".partial";

/// A directory of backups, which no other rotation uses meanwhile.
pub(super) struct Rotation<'a> {
    directory: &'a Path,
    _lock: File,
}

/// A new backup that has been verified.
pub(super) struct Added {
    pub(super) path: PathBuf,
    cluster_id: Option<u64>,
}

impl<'a> Rotation<'a> {
    /// Locks the directory, and creates it first if necessary.
    pub(super) fn lock(directory: &'a Path) -> Result<Self, Failure> {
        let name = directory.display();
        if !directory.exists() {
            directory::prepare(directory)?;
        }
        if directory.join(MANIFEST).exists() {
            return Err(Failure::Usage(format!(
                "{name} is a backup; with --keep, name its parent directory"
            )));
        }
        let lock = File::open(directory).map_err(io_error(directory))?;
        let locked = flock(&lock, FlockOperation::NonBlockingLockExclusive);
        if locked == Err(Errno::WOULDBLOCK) {
            return Err(Failure::Failed(format!("another backup is writing to {name}")));
        }
        // Interrupted backups would fill the disk until no new one fits.
        for partial in entries(directory).map_err(io_error(directory))?.iter().filter(|path| is_partial(path))
        {
            // If the file system cannot lock a directory, as on NFS, another backup may still be writing there.
            if locked.is_err() || fs::remove_dir_all(partial).is_err() {
                eprintln!("warning: --keep ignores {}: it is from an interrupted backup", partial.display());
            }
        }
        Ok(Self { directory, _lock: lock })
    }

    /// Adds the backup that `write` puts into an empty directory, and verifies it. After a failure, nothing of it remains.
    pub(super) fn add<T>(
        &self,
        write: impl FnOnce(&Path) -> Result<T, Failure>,
    ) -> Result<(Added, T), Failure> {
        let name = DateFormat::FileName.format(SystemTime::now());
        let (path, partial) = (self.directory.join(&name), self.directory.join(name + PARTIAL_SUFFIX));
        directory::prepare(&partial)?;
        let added = write(&partial).and_then(|written| {
            let cluster_id = directory::verify_backup(&partial)?.summary.cluster_id;
            fs::rename(&partial, &path)
                .and_then(|()| directory::sync(self.directory))
                .map_err(io_error(&path))?;
            Ok((Added { path, cluster_id }, written))
        });
        if added.is_err() {
            // The caller reports the error that has ended the backup.
            drop(fs::remove_dir_all(&partial));
        }
        added
    }

    /// Deletes all but the newest `keep` backups. `added` counts as the newest, even if the clock was set back.
    /// Every backup is read in full, because a corrupt one must not displace a sound one.
    pub(super) fn prune(
        &self,
        added: &Added,
        keep: NonZeroU32,
        mut on_deleted: impl FnMut(&Path),
    ) -> Result<(), Failure> {
        let mut paths = entries(self.directory).map_err(io_error(self.directory))?;
        paths.sort();
        let mut kept = 1;
        for path in paths.iter().rev().filter(|path| **path != added.path) {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if !is_backup_name(name) {
                continue;
            }
            match own_files(path, added) {
                Ok(files) if kept >= keep.get() => {
                    files.iter().try_for_each(|file| fs::remove_file(file).map_err(io_error(file)))?;
                    fs::remove_dir(path).map_err(io_error(path))?;
                    on_deleted(path);
                }
                Ok(_) => kept += 1,
                Err(reason) => eprintln!("warning: --keep ignores {}: {}", path.display(), escaped(&reason)),
            }
        }
        Ok(())
    }
}

/// Returns the files of an earlier backup, or the reason why it must neither be counted nor deleted.
fn own_files(path: &Path, added: &Added) -> Result<Vec<PathBuf>, String> {
    if path.is_symlink() {
        return Err("it is a symbolic link".to_owned());
    }
    let backup = directory::verify_backup(path).map_err(|failure| failure.to_string())?;
    if backup.summary.cluster_id != added.cluster_id {
        return Err("it is a backup of another cluster, or from before a restore".to_owned());
    }
    let found = entries(path).map_err(|error| error.to_string())?;
    match found.iter().find(|file| !backup.files.contains(file)) {
        Some(other) => Err(format!("{} is not part of the backup", other.display())),
        None => Ok(backup.files),
    }
}

fn is_partial(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.strip_suffix(PARTIAL_SUFFIX).is_some_and(is_backup_name) && !path.is_symlink()
}

fn is_backup_name(name: &str) -> bool {
    name.chars()
        .map(|character| if character.is_ascii_digit() { '0' } else { character })
        .eq(NAME_PATTERN.chars())
}
