//! Marker files for a node that has left its cluster cleanly. The other nodes need nothing from its data
//! directory, so the next start creates a new node instead of reusing an identity that the cluster would
//! refuse.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use tracing::{info, warn};
use warren_config::data_files::{GENERATED_SECRET_FILE, LEFT_MARKER, NODE_HOSTS_FILE};

use super::identity::{self, IdentityError};
use super::store_rebuild;
use crate::context::Broker;
use crate::operator::admin::NodeChange;
use crate::operator::membership;

/// The marker file that is created when the node requests its removal. The process may exit before the
/// removal is complete.
const LEAVING_MARKER: &str = "leaving-cluster";
/// Delay before a refused removal request is retried. A request is refused while another node is leaving or
/// too few nodes are running.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Requests this node's removal until the cluster accepts. The cluster then moves all of its replicas.
pub(crate) async fn request_removal(broker: &Broker) {
    let me = format!("{:016x}", broker.node().0);
    let mut last_logged = String::new();
    if let Err(error) = identity::write_atomically(
        &broker.config().data_dir,
        LEAVING_MARKER,
        "this node has requested its removal from the cluster",
    ) {
        warn!(%error, "failed to record that this node is leaving its cluster");
    }
    while let Err(error) = membership::change_node(broker, &me, NodeChange::Remove).await {
        let reason = error.to_string();
        if last_logged != reason {
            warn!(reason, "this node cannot leave its cluster yet");
            last_logged = reason;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    info!("leaving the cluster; moving replicas to other nodes");
}

/// Writes the marker that tells the next start that the node was removed.
///
/// # Errors
/// Returns an error if the marker file cannot be written.
pub(crate) fn record_removal(directory: &Path) -> std::io::Result<()> {
    identity::write_atomically(directory, LEFT_MARKER, "the cluster has removed this node at its own request")
}

/// Completes a departure that an earlier process began. Does nothing unless `reason`, the reason for
/// stopping, is that the node was removed.
pub(crate) fn resume(directory: &Path, reason: &str) {
    if warren_raft::is_removal_error(reason)
        && directory.join(LEAVING_MARKER).exists()
        && let Err(error) = record_removal(directory)
    {
        warn!(%error, "failed to record that this node has left its cluster");
    }
}

/// Deletes the data of a node that has left its cluster, and returns whether there was any. The marker is
/// removed last, so a crash at any step is safe.
///
/// # Errors
/// Returns [`IdentityError::Directory`] if the data cannot be deleted.
pub(crate) fn clear(directory: &Path) -> Result<bool, IdentityError> {
    if !directory.join(LEFT_MARKER).exists() {
        return Ok(false);
    }
    let failed = |error| IdentityError::Directory { directory: directory.display().to_string(), error };
    remove(directory).map(|()| true).map_err(failed)
}

fn remove(directory: &Path) -> std::io::Result<()> {
    for remains in [identity::store_directory(directory), store_rebuild::quarantine_path(directory)] {
        match std::fs::remove_dir_all(remains) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    identity::unmark_store(directory)?;
    let files = [identity::FILE, LEAVING_MARKER, GENERATED_SECRET_FILE, NODE_HOSTS_FILE];
    for name in store_rebuild::STATE_FILES.into_iter().chain(files) {
        match std::fs::remove_file(directory.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    identity::sync(directory)?;
    std::fs::remove_file(directory.join(LEFT_MARKER))?;
    identity::sync(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_cleared_only_after_a_requested_removal() {
        let folder = tempfile::tempdir().unwrap();
        let (directory, removed) = (folder.path(), "this node was removed from its cluster");
        resume(directory, removed);
        assert!(!clear(directory).unwrap());
        identity::write_atomically(directory, LEAVING_MARKER, "").unwrap();
        resume(directory, "the store has failed");
        assert!(!clear(directory).unwrap());
        resume(directory, removed);
        assert!(clear(directory).unwrap() && !directory.join(LEAVING_MARKER).exists());
    }

    #[test]
    fn only_a_departed_node_gets_a_new_identity() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path();
        let (node, _) = identity::load_or_generate(directory).unwrap();
        std::fs::create_dir(identity::store_directory(directory)).unwrap();
        std::fs::write(identity::store_directory(directory).join("CURRENT"), "x").unwrap();
        std::fs::write(directory.join("certificate.pem"), "the operator's").unwrap();
        identity::mark_store_created(directory).unwrap();
        assert!(!clear(directory).unwrap());
        assert_eq!(identity::load_or_generate(directory).unwrap(), (node, false));

        record_removal(directory).unwrap();
        assert!(clear(directory).unwrap());
        assert!(!identity::has_store(directory) && !identity::store_directory(directory).exists());
        assert!(directory.join("certificate.pem").exists());
        let (new, first) = identity::load_or_generate(directory).unwrap();
        assert!(new != node && first);
        assert!(!clear(directory).unwrap());
    }
}
