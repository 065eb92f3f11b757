//! Restores a backup into the empty data directory of the first node of a new cluster.

use std::path::Path;

use warren_proto::catalogue::NodeRecord;
use warren_raft::RestoreSession;
use warren_rpc::ClusterId;
use warren_store::{Store, StoreOptions};
use warren_types::NodeId;

use super::error::StartError;
use super::identity;
use crate::random::random;

/// The node's placeholder name until it starts and reports its own.
const PLACEHOLDER_NAME: &str = "restored";

/// Starts a restore into a data directory, and generates the new cluster's ID.
///
/// # Errors
/// Returns [`StartError`] if the directory already contains a node's data or the store cannot be created.
pub fn begin_restore(directory: &Path) -> Result<(RestoreSession, ClusterId), StartError> {
    if identity::has_store(directory) || identity::store_directory(directory).exists() {
        let error = std::io::Error::other("it already contains a node's data; choose an empty directory");
        return Err(
            identity::IdentityError::Directory { directory: directory.display().to_string(), error }.into()
        );
    }
    let (node, _) = identity::load_or_generate(directory)?;
    let cluster = ClusterId(u64::from_be_bytes(random().map_err(StartError::Random)?).max(1));
    let place = identity::store_directory(directory);
    let store = Store::open(&place, StoreOptions::default());
    let store = store.map_err(|error| StartError::Store { directory: place.display().to_string(), error })?;
    Ok((RestoreSession::new(store, record(node)), cluster))
}

/// Marks the restore as complete. A node refuses to start from the directory until this has been called.
///
/// # Errors
/// Returns [`StartError::Identity`] if the marker file cannot be written.
pub fn finish_restore(directory: &Path) -> Result<(), StartError> {
    Ok(identity::mark_store_created(directory)?)
}

fn record(id: NodeId) -> NodeRecord {
    NodeRecord { id, name: PLACEHOLDER_NAME.to_owned(), address: String::new(), zone: None }
}
