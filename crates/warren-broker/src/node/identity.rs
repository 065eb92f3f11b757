//! The node's id: a random number that is generated at its first start and kept in its data directory. It is never
//! derived from a host name.

use std::path::{Path, PathBuf};

use warren_config::data_files::{LAST_START_FILE, STORE_CREATED_MARKER, create_directory, last_start};
pub(crate) use warren_config::data_files::{NODE_ID_FILE as FILE, has_store, sync, write_atomically};
use warren_types::NodeId;

use super::private_files;
use crate::random::random;

/// The name of the store's subdirectory in the data directory.
const STORE_DIR: &str = "store";
/// The maximum increase of the incarnation while the clock is behind the last start.
const INCARNATION_STEP_MAX: u64 = 10_000;

/// The directory of a node's store.
pub(crate) fn store_directory(directory: &Path) -> PathBuf {
    directory.join(STORE_DIR)
}

/// Why a node's identity cannot be read or created.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The data directory cannot be used.
    #[error("cannot use the data directory {directory}: {error}")]
    Directory {
        /// The data directory.
        directory: String,
        /// The underlying I/O error.
        error: std::io::Error,
    },
    /// The node ID file exists but does not contain a valid ID.
    #[error("{file} does not contain a valid node id")]
    Corrupt {
        /// The path of the node ID file.
        file: String,
    },
    /// The system's random number generator failed.
    #[error("failed to generate random numbers: {0}")]
    Random(getrandom::Error),
}

/// Reads the node's ID, or generates it at the first start. Also returns whether this is the first start.
///
/// # Errors
/// Returns [`IdentityError`] if the data directory cannot be used, the ID file is invalid, or the random
/// number generator fails.
pub(crate) fn load_or_generate(directory: &Path) -> Result<(NodeId, bool), IdentityError> {
    let failed = |error| IdentityError::Directory { directory: directory.display().to_string(), error };
    create_directory(directory).map_err(failed)?;
    private_files::close(directory);
    let path = directory.join(FILE);
    match std::fs::read_to_string(&path) {
        Ok(text) => match u64::from_str_radix(text.trim(), 16) {
            Ok(id) if id != 0 => Ok((NodeId(id), false)),
            Ok(_) | Err(_) => Err(IdentityError::Corrupt { file: path.display().to_string() }),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let node = generate()?;
            replace(directory, node).map_err(failed)?;
            Ok((node, true))
        }
        Err(error) => Err(failed(error)),
    }
}

/// Generates a random node ID.
///
/// # Errors
/// Returns [`IdentityError::Random`] if the random number generator fails.
pub(crate) fn generate() -> Result<NodeId, IdentityError> {
    Ok(NodeId(u64::from_be_bytes(random().map_err(IdentityError::Random)?).max(1)))
}

/// Stores a new ID for the node.
///
/// # Errors
/// Returns an error if the ID file cannot be written.
pub(crate) fn replace(directory: &Path, node: NodeId) -> std::io::Result<()> {
    write_atomically(directory, FILE, &format!("{:016x}", node.0))
}

/// Writes the marker file that records that the store has been created.
///
/// # Errors
/// Returns [`IdentityError::Directory`] if the marker cannot be written.
pub(crate) fn mark_store_created(directory: &Path) -> Result<(), IdentityError> {
    if has_store(directory) {
        return Ok(());
    }
    let failed = |error| IdentityError::Directory { directory: directory.display().to_string(), error };
    let file = std::fs::File::create(directory.join(STORE_CREATED_MARKER)).map_err(failed)?;
    file.sync_all().map_err(failed)?;
    sync(directory).map_err(failed)
}

/// Removes the marker file that records that the store was created, so that the next start may create a new
/// store.
///
/// # Errors
/// Returns an error if the marker exists and cannot be removed.
pub(crate) fn unmark_store(directory: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(directory.join(STORE_CREATED_MARKER)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns the incarnation number for this start. It is the current time in milliseconds, raised if necessary
/// to exceed the previous incarnation. The cluster rejects an incarnation that is older than one it has
/// already seen.
///
/// # Errors
/// Returns [`IdentityError::Directory`] if the incarnation cannot be stored.
pub(crate) fn begin(directory: &Path, now: u64) -> Result<u64, IdentityError> {
    let failed = |error| IdentityError::Directory { directory: directory.display().to_string(), error };
    let last = last_start(directory).unwrap_or(0);
    // With a fixed step, a reverted disk would repeat an incarnation, and the peers could miss the revert.
    let incarnation = if now > last { now } else { last.saturating_add(1 + now % INCARNATION_STEP_MAX) };
    write_atomically(directory, LAST_START_FILE, &incarnation.to_string()).map_err(failed)?;
    Ok(incarnation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_keeps_its_id_and_rejects_a_corrupt_one() {
        let directory = tempfile::tempdir().unwrap();
        let (id, first) = load_or_generate(directory.path()).unwrap();
        assert!(first);
        assert_eq!(load_or_generate(directory.path()).unwrap(), (id, false));
        std::fs::write(directory.path().join(FILE), "nonsense").unwrap();
        assert!(matches!(load_or_generate(directory.path()), Err(IdentityError::Corrupt { .. })));
    }

    #[test]
    fn store_marker_persists() {
        let directory = tempfile::tempdir().unwrap();
        assert!(!has_store(directory.path()));
        mark_store_created(directory.path()).unwrap();
        mark_store_created(directory.path()).unwrap();
        assert!(has_store(directory.path()));
    }

    #[test]
    fn incarnation_increases_when_the_clock_goes_back() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(begin(directory.path(), 1000).unwrap(), 1000);
        let second = begin(directory.path(), 500).unwrap();
        assert!(second > 1000);
        write_atomically(directory.path(), LAST_START_FILE, "1000").unwrap();
        assert_ne!(begin(directory.path(), 600).unwrap(), second, "a reverted disk repeats no incarnation");
        assert_eq!(begin(directory.path(), 5000).unwrap(), 5000);
    }
}
