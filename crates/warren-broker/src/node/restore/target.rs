//! The data directory that a restore fills. The store is built under another name, and renamed when it is complete.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use warren_config::data_files::{NODE_ID_FILE, create_directory};
use warren_types::NodeId;

use crate::node::{identity, private_files, store_rebuild};

/// The name of the store while it is incomplete. The next restore deletes one that a crash has left behind.
const INCOMPLETE_STORE: &str = "store.restoring";

/// A data directory that is being restored. Dropping it before [`Target::commit`] removes what the restore has written.
pub(super) struct Target {
    directory: PathBuf,
    /// The directories that the restore has created, deepest first.
    created: Vec<PathBuf>,
    is_committed: bool,
    _lock: File,
}

impl Target {
    pub(super) fn create(directory: &Path) -> io::Result<Self> {
        let missing = directory.ancestors().take_while(|path| !path.as_os_str().is_empty() && !path.exists());
        let created = missing.map(Path::to_owned).collect();
        create_directory(directory)?;
        let lock = File::open(directory)?;
        if flock(&lock, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            return Err(io::Error::other("another restore is writing to it"));
        }
        if identity::has_store(directory)
            || identity::store_directory(directory).exists()
            || store_rebuild::STATE_FILES.iter().any(|name| directory.join(name).exists())
        {
            return Err(io::Error::other("it already contains a node's data; choose an empty directory"));
        }
        private_files::close(directory);
        let target = Self { directory: directory.to_owned(), created, is_committed: false, _lock: lock };
        if target.store().exists() {
            fs::remove_dir_all(target.store())?;
        }
        Ok(target)
    }

    /// Returns the directory in which to build the store.
    pub(super) fn store(&self) -> PathBuf {
        self.directory.join(INCOMPLETE_STORE)
    }

    /// Makes the store, which must be closed, that of `node`.
    pub(super) fn commit(mut self, node: NodeId) -> io::Result<()> {
        identity::replace(&self.directory, node)?;
        fs::rename(self.store(), identity::store_directory(&self.directory))?;
        identity::sync(&self.directory)?;
        identity::mark_store_created(&self.directory).map_err(io::Error::other)?;
        self.is_committed = true;
        Ok(())
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if self.is_committed {
            return;
        }
        // Most of these do not exist, and the caller reports the error that has ended the restore.
        drop(fs::remove_dir_all(self.store()));
        drop(identity::unmark_store(&self.directory));
        drop(fs::remove_dir_all(identity::store_directory(&self.directory)));
        drop(fs::remove_file(self.directory.join(NODE_ID_FILE)));
        self.created.iter().for_each(|path| drop(fs::remove_dir(path)));
    }
}
