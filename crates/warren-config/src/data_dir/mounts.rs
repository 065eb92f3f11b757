//! Finds the volume that holds a path, and checks whether this process can write there.

use std::path::{Path, PathBuf};

use rustix::fs::Access;
use rustix::io::Errno;

/// The mount points of this process.
pub(super) struct Mounts(Vec<PathBuf>);

impl Mounts {
    pub(super) fn read() -> Self {
        let table = mount_table();
        // The mount point is the fifth column. The kernel escapes spaces in it.
        let points = table.lines().filter_map(|line| line.split(' ').nth(4));
        Self(points.map(|point| PathBuf::from(point.replace("\\040", " "))).collect())
    }

    /// Returns the mount point that holds `path`, which need not exist, or `None` for the root file system.
    pub(super) fn volume_of(&self, path: &Path) -> Option<PathBuf> {
        let resolved = nearest_existing(path).canonicalize().ok()?;
        let point = resolved.ancestors().find(|place| self.0.iter().any(|point| point == place))?;
        point.parent().map(|_| point.to_owned())
    }
}

/// Whether `path` is in a temporary directory that systemd has created for this service.
pub(super) fn is_private_tmp(path: &Path) -> bool {
    let Some(volume) = Mounts::read().volume_of(path) else { return false };
    mount_table().lines().any(|line| {
        let mut columns = line.split(' ').skip(3);
        columns.next().is_some_and(|source| source.contains("/systemd-private-"))
            && columns.next().is_some_and(|point| volume == Path::new(point))
    })
}

fn mount_table() -> String {
    String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo").unwrap_or_default()).into_owned()
}

/// Returns `path` if it exists, and otherwise the directory in which it or its first missing parent would be created.
pub(super) fn nearest_existing(path: &Path) -> &Path {
    path.ancestors().find(|place| place.exists()).unwrap_or(Path::new("."))
}

/// Checks that this process can write to `directory`, or create it.
pub(super) fn check_writable(directory: &Path) -> Result<(), Errno> {
    rustix::fs::access(nearest_existing(directory), Access::WRITE_OK | Access::EXEC_OK)
}
