//! Stores the log format that the cluster has reached, so that the node refuses older peers even before it has replayed
//! its log. Below [`MINIMUM_LOG_FORMAT`], the node only replicates, and serves nothing.

use std::sync::Arc;

use warren_catalogue::Catalogue;
use warren_store::{Store, StoreError};
use warren_types::log_format::MINIMUM_LOG_FORMAT;

use crate::blocking;
use crate::context::Shared;

/// The name of the blob that holds the format. Older releases ignore it.
const BLOB: &str = "minimum-log-format";

/// Returns the stored format, or 0 if there is none. Blocks the calling thread.
pub(crate) fn load(store: &Store) -> Result<u32, StoreError> {
    let stored = store.get_blob(BLOB)?.and_then(|blob| <[u8; 4]>::try_from(blob.as_ref()).ok());
    Ok(stored.map_or(0, u32::from_le_bytes))
}

/// Returns whether the cluster has committed the minimum log format.
pub(crate) fn is_reached(shared: &Shared, catalogue: &Catalogue) -> bool {
    catalogue.minimum_log_format(shared.peers.required_log_format()) >= MINIMUM_LOG_FORMAT
}

/// Keeps the stored format up to date with the catalogue, until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut revisions = shared.catalogue.revision();
    loop {
        let stored = shared.peers.required_log_format();
        let reached = shared.catalogue.read().minimum_log_format(stored);
        if reached != stored {
            shared.peers.require_log_format(reached);
            let store = shared.store.clone();
            if let Ok(Err(error)) = blocking(move || store.put_blob(BLOB, &reached.to_le_bytes())).await {
                tracing::warn!(%error, "failed to store the cluster's log format");
            }
        }
        if shared.stop.run_until_cancelled(revisions.changed()).await.is_none() {
            return;
        }
    }
}

/// Stops this node if the cluster is below the minimum format while a member runs an older release. The shards that this
/// node leads would otherwise stall. Returns whether it has. The catalogue must be current.
pub(crate) fn stop_if_held_back(shared: &Shared, is_starting: bool) -> bool {
    let reason = {
        let (table, catalogue) = (shared.peers.table(), shared.catalogue.read());
        if is_reached(shared, &catalogue) {
            return false;
        }
        // Later, a member of this release may just not have noticed the end of a hold yet.
        let expected = if is_starting { catalogue.log_format_to_announce() } else { MINIMUM_LOG_FORMAT };
        catalogue.rolling_upgrade_refusal(expected, |node| {
            table
                .get(&node.id)
                .is_some_and(|peer| peer.is_connected() && peer.incarnation == node.incarnation)
        })
    };
    reason.inspect(|reason| shared.fail(reason)).is_some()
}
