//! What a node's Raft tasks know about a standby cluster.

use std::sync::atomic::AtomicU64;
use std::sync::{OnceLock, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use warren_catalogue::Catalogue;
use warren_proto::standby::Role;
use warren_rpc::CallError;
use warren_types::{GroupId, LogIndex};

/// Handles the requests between this cluster's nodes that concern a standby.
#[async_trait]
pub trait StandbyHandler: Send + Sync {
    /// Handles one request.
    ///
    /// # Errors
    /// The error is passed to the calling node.
    async fn handle(&self, request: Bytes) -> Result<Bytes, CallError>;
}

#[derive(Default)]
pub(crate) struct StandbyState {
    pub(crate) handler: OnceLock<Weak<dyn StandbyHandler>>,
    /// An epoch, and for each group the last entry that the standby has in that epoch.
    pub(crate) shipped: Mutex<(u64, Vec<u64>)>,
    /// The batches in the last mark of itself that this node has sent to the standby in this run.
    pub(crate) sent_batches: AtomicU64,
}

impl StandbyState {
    /// Returns the index up to which no standby needs a group's log. If the standby's progress is unknown, as after a
    /// restart, it needs all of it. A former primary that must rejoin gets snapshots, and needs none.
    pub(crate) fn unneeded(&self, catalogue: &Catalogue, group: GroupId) -> LogIndex {
        let shipping = catalogue.pairing().filter(|pairing| {
            let awaits_rejoin = pairing.succession.as_ref().is_some_and(|succession| succession.attempt == 0);
            pairing.peer.is_some()
                && matches!(pairing.role(), Role::Primary | Role::Yielding)
                && !awaits_rejoin
        });
        let Some(pairing) = shipping else { return LogIndex(u64::MAX) };
        let (epoch, shipped) = &*self.shipped.lock();
        LogIndex(shipped.get(group.0 as usize).copied().filter(|_| *epoch == pairing.epoch).unwrap_or(0))
    }
}
