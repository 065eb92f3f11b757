//! Finds the volume on which RabbitMQ would store its data. A deployment that was written for RabbitMQ keeps only
//! that volume when it replaces a container.

use std::path::{Path, PathBuf};

use super::SYSTEM_DIR;
use super::mounts::{Mounts, check_writable};
use crate::rabbitmq::DataPaths;

const HOME: &str = "/var/lib/rabbitmq";
/// The default of `RABBITMQ_MNESIA_BASE`.
const BASE: &str = "/var/lib/rabbitmq/mnesia";
/// The default of `RABBITMQ_MNESIA_BASE` in Bitnami's image.
const BITNAMI_BASE: &str = "/bitnami/rabbitmq/mnesia";
/// The subdirectory that separates Warren's files from RabbitMQ's.
const SUBDIRECTORY: &str = "warren";

/// Returns the data directory that follows from RabbitMQ's variables.
pub(super) fn from_variables(paths: &DataPaths, mounts: &Mounts) -> Option<PathBuf> {
    let from_base = || paths.base.as_deref().map(|base| innermost(base, paths, mounts));
    paths.directory.clone().or_else(from_base).map(|directory| directory.join(SUBDIRECTORY))
}

/// Returns the data directory on a volume that is mounted where RabbitMQ stores its data by default.
pub(super) fn from_mounts(paths: &DataPaths, mounts: &Mounts) -> Option<PathBuf> {
    let system_volume = mounts.volume_of(Path::new(SYSTEM_DIR));
    let defaults = [BASE, BITNAMI_BASE].map(|base| innermost(Path::new(base), paths, mounts));
    let (directory, volume) = defaults.iter().chain(&paths.queue_directories).find_map(|directory| {
        let volume = mounts.volume_of(directory);
        (volume.is_some() && volume != system_volume).then(|| (directory.join(SUBDIRECTORY), volume))
    })?;
    // Earlier releases look only here. The volume's root may be read-only for this user, and `mnesia` writable.
    let in_home = Path::new(HOME).join(SUBDIRECTORY);
    let is_usable =
        in_home.exists() || check_writable(&in_home).is_ok() || check_writable(&directory).is_err();
    Some(if is_usable && mounts.volume_of(&in_home) == volume { in_home } else { directory })
}

/// Returns the directories that an earlier release, or a start with other mounts, may have chosen.
pub(super) fn former_directories() -> [PathBuf; 2] {
    [HOME, BASE].map(|parent| Path::new(parent).join(SUBDIRECTORY))
}

/// Returns the directory of a RabbitMQ node that has run with these paths, if there is one.
pub(super) fn rabbitmq_data(paths: &DataPaths) -> Option<PathBuf> {
    let base = paths.base.as_deref().unwrap_or(Path::new(BASE));
    let nodes = std::fs::read_dir(base).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.directory.clone().into_iter().chain(nodes).find(|node| node.join("msg_stores").is_dir())
}

/// Returns `base`, or the node's directory in it if that is a separate volume. The node's name is otherwise left
/// out, because it changes with a container's host name.
fn innermost(base: &Path, paths: &DataPaths, mounts: &Mounts) -> PathBuf {
    let node = base.join(&paths.node_name);
    if mounts.volume_of(&node) == mounts.volume_of(base) { base.to_owned() } else { node }
}
