//! Diagnoses a data directory in which a node has run as root, although another user owns it.
//!
//! This module never refuses a start or changes an owner: containers may run as root on another user's volume.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::process::geteuid;

/// Logs a warning if this process runs as root, and another user owns `data_dir`.
pub(crate) fn warn_if_root(data_dir: &Path) {
    if let Some((owner, command)) = owner_and_chown_command(data_dir)
        && geteuid().is_root()
        && owner != 0
    {
        tracing::warn!(
            "running as root in a data directory that belongs to user {owner}; that user cannot start the \
             node again until you stop it and run `{command}`"
        );
    }
}

/// Returns the remedy for `error`, a failure to use `data_dir`, if root's files are its likely cause.
pub(crate) fn remedy(data_dir: &Path, error: &str) -> Option<String> {
    let (owner, command) = owner_and_chown_command(data_dir)?;
    // RocksDB reports the cause only as text. Another user's directory may be in use by that user's node.
    (error.contains("Permission denied") && owner == geteuid().as_raw()).then(|| {
        format!("if the node was started as root before, root owns some of its files: run `{command}`")
    })
}

fn owner_and_chown_command(data_dir: &Path) -> Option<(u32, String)> {
    // `chown -R` does not follow a symbolic link.
    let path = data_dir.canonicalize().ok()?;
    let owner = path.metadata().ok()?.uid();
    let escaped = path.to_string_lossy().replace('\'', r"'\''");
    Some((owner, format!("chown -R {owner} '{escaped}'")))
}
