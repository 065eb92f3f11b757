//! Restricts access to a node's files to the user that runs the node, since they contain message bodies and
//! password hashes.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The permission bits for the file's owner.
const OWNER_BITS: u32 = 0o700;
/// The permission bits for group and others. `STICKY_BIT` is the sticky bit, which marks a shared directory such
/// as /tmp.
const GROUP_OTHER_BITS: u32 = 0o077;
const STICKY_BIT: u32 = 0o1000;
/// The directory with the replicas from before a shard's recovery.
pub(super) const SALVAGE_DIR: &str = "salvage";
/// The files and directories that a node creates in its data directory.
const NODE_FILES: &[&str] = &[
    "chosen-by-default",
    "default-user",
    "node-id",
    "last-start",
    "cluster-id",
    "generated-secret",
    "node-hosts",
    "port-closed",
    "store",
    "store-made",
    "store.damaged",
    "damaged",
    "admin.sock",
    "leaving-cluster",
    "left-cluster",
    "timeline",
    SALVAGE_DIR,
    warren_config::data_files::LISTED_PLUGINS_FILE,
    crate::queues::saved_files::DIRECTORY,
];
/// The suffix of a file that is being written.
const TEMPORARY_SUFFIX: &str = ".new";
/// A directory that the file system creates. It is present if the data directory is a mount point.
const LOST_AND_FOUND: &str = "lost+found";

/// Removes group and other permissions from a node's data, even if it was created with a different umask. The
/// data directory's own permissions are left unchanged if it contains unrelated files.
pub(crate) fn close(directory: &Path) {
    let entries: Vec<PathBuf> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    let name =
        |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let is_own = |path: &&PathBuf| NODE_FILES.contains(&name(path).trim_end_matches(TEMPORARY_SUFFIX));
    let open: Vec<&PathBuf> = entries.iter().filter(is_own).filter(|path| !restrict(path)).collect();
    let is_alone = entries.iter().all(|path| is_own(&path) || name(path) == LOST_AND_FOUND);
    // The root directory of a mounted volume belongs to the system, so it is enough to restrict the files in
    // it.
    let is_closed = is_alone && restrict(directory);
    if let (false, Some(path)) = (is_closed, open.first()) {
        let (path, count) = (path.display(), open.len());
        tracing::warn!(
            %path, count,
            "the data directory is readable by other users; failed to restrict it"
        );
    }
}

/// Removes group and other permissions from `path`. Returns whether only the owner now has access.
fn restrict(path: &Path) -> bool {
    let Ok(metadata) = fs::metadata(path) else { return true };
    let mode = metadata.permissions().mode();
    match (mode & GROUP_OTHER_BITS, mode & STICKY_BIT) {
        (0, _) => true,
        (_, 0) => fs::set_permissions(path, Permissions::from_mode(mode & OWNER_BITS)).is_ok(),
        (_, _) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn restricts_a_readable_directory_and_its_contents() {
        let directory = tempfile::tempdir().unwrap();
        let (file, folder) = (directory.path().join("node-id"), directory.path().join("store"));
        fs::write(&file, "1").unwrap();
        fs::create_dir(&folder).unwrap();
        for (path, mode) in [(directory.path(), 0o2775), (&file, 0o644), (&folder, 0o755)] {
            set_mode(path, mode);
        }
        close(directory.path());
        assert_eq!([directory.path(), &file, &folder].map(mode), [0o700, 0o600, 0o700]);
    }

    #[test]
    fn other_files_are_left_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let (own, other) = (directory.path().join("store"), directory.path().join("notes"));
        for (path, mode) in [(&own, 0o755), (&other, 0o755)] {
            fs::create_dir(path).unwrap();
            set_mode(path, mode);
        }
        set_mode(directory.path(), 0o755);
        close(directory.path());
        assert_eq!([directory.path(), &own, &other].map(mode), [0o755, 0o700, 0o755]);
        // A directory that all users share, though no other user has files in it now.
        fs::remove_dir(&other).unwrap();
        set_mode(directory.path(), 0o1777);
        close(directory.path());
        assert_eq!(mode(directory.path()), 0o1777);
    }
}
