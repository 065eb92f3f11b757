//! The small files in a data directory that record whether a node has used it, and how they are written durably.

use std::io::Write as _;
use std::path::Path;

/// The name of the file in the data directory that holds the node ID.
pub const NODE_ID_FILE: &str = "node-id";

/// The marker file that is created along with the store. A node that has this file but no store must not
/// create a new store under its old ID.
pub const STORE_CREATED_MARKER: &str = "store-made";

/// The name of the store while a restore builds it. The next restore deletes one that a crash has left behind.
pub const INCOMPLETE_STORE: &str = "store.restoring";

/// The name of the file that holds the time of the node's last start.
pub const LAST_START_FILE: &str = "last-start";

/// The marker file that is created once the cluster has removed the node at the node's request.
pub const LEFT_MARKER: &str = "left-cluster";

/// The file with the secret that a cluster without credentials has generated.
pub const GENERATED_SECRET_FILE: &str = "generated-secret";

/// The marker file of a node whose cluster port had credentials, or was on loopback, at its last start.
pub const CLOSED_PORT_MARKER: &str = "port-closed";

/// The file with the hosts that the certificates of a cluster's nodes may name.
pub const NODE_HOSTS_FILE: &str = "node-hosts";

/// The file in which `rabbitmq-plugins` records the enabled plugins of a node that has no `enabled_plugins`.
pub const LISTED_PLUGINS_FILE: &str = "listed-plugins";

/// Whether a node has run with this data directory, and continues as the same member. A restored node is new.
#[must_use]
pub fn has_run(directory: &Path) -> bool {
    let has = |name| directory.join(name).exists();
    // A node has no store for a moment while it is rebuilt.
    (has(STORE_CREATED_MARKER) || has(GENERATED_SECRET_FILE)) && has(LAST_START_FILE) && !has(LEFT_MARKER)
}

/// Returns whether the node has ever created its store. This can be false even after the first start, since a
/// node may fail before it creates the store.
#[must_use]
pub fn has_store(directory: &Path) -> bool {
    directory.join(STORE_CREATED_MARKER).exists()
}

/// Whether a node has ever started with this data directory. Unlike [`has_store`], it stays true while a corrupt
/// store is rebuilt.
#[must_use]
pub fn has_identity(directory: &Path) -> bool {
    directory.join(NODE_ID_FILE).exists()
}

/// Returns the time at which a node last started with this data directory, in milliseconds since the epoch.
#[must_use]
pub fn last_start(directory: &Path) -> Option<u64> {
    std::fs::read_to_string(directory.join(LAST_START_FILE)).ok()?.trim().parse().ok()
}

/// Durably writes a small text file in the data directory, which is created if necessary.
///
/// # Errors
/// Returns an error if the directory cannot be created or the file cannot be written.
pub fn write_data_file(directory: &Path, name: &str, text: &str) -> std::io::Result<()> {
    create_directory(directory)?;
    write_atomically(directory, name, text)
}

/// Creates a directory and its missing parents, and syncs them so that they survive a power failure.
pub fn create_directory(directory: &Path) -> std::io::Result<()> {
    let changed_parents = changed_parents(directory);
    std::fs::create_dir_all(directory)?;
    changed_parents.into_iter().try_for_each(sync)
}

/// Returns the directories that gain an entry when `directory` is created.
fn changed_parents(directory: &Path) -> Vec<&Path> {
    let is_here = |place: &Path| place.as_os_str().is_empty();
    let missing = directory.ancestors().take_while(|place| !is_here(place) && !place.exists());
    let above = missing.filter_map(Path::parent);
    above.map(|above| if is_here(above) { Path::new(".") } else { above }).collect()
}

/// Atomically writes a small file with one line of text. The file is synced and then renamed into place, so a
/// crash leaves either the old or the new version intact.
///
/// # Errors
/// Returns an error if the file cannot be written, synced or renamed.
pub fn write_atomically(directory: &Path, name: &str, text: &str) -> std::io::Result<()> {
    let temporary = directory.join(format!("{name}.new"));
    let mut file = std::fs::File::create(&temporary)?;
    writeln!(file, "{text}")?;
    file.sync_all()?;
    std::fs::rename(&temporary, directory.join(name))?;
    sync(directory)
}

/// Syncs a directory, so that renamed, created and removed entries are on disk.
///
/// # Errors
/// Returns an error if the directory cannot be opened or synced.
pub fn sync(directory: &Path) -> std::io::Result<()> {
    std::fs::File::open(directory).and_then(|directory| directory.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_parent_of_a_new_directory_is_synced() {
        let place = tempfile::tempdir().unwrap();
        let directory = place.path().join("data/node");
        assert_eq!(changed_parents(&directory), [place.path().join("data"), place.path().to_owned()]);
        assert_eq!(changed_parents(Path::new("no-such/place")), [Path::new("no-such"), Path::new(".")]);
        create_directory(&directory).unwrap();
        assert!(changed_parents(&directory).is_empty());
    }
}
