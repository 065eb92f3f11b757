//! Restores a backup into an empty store. The node becomes the only member of a new cluster, which other
//! nodes can join.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use warren_catalogue::Catalogue;
use warren_proto::catalogue::NodeRecord;
use warren_rpc::ClusterId;
use warren_store::{CheckpointPart, Store, StoreError};
use warren_types::{GroupId, LogIndex, NodeId, ShardId, Term};

use crate::apply::catalogue as metadata;
use crate::apply::progress::Progress;
use crate::membership::bootstrap_promise::{self, Promise};
use crate::replication::wire;
use crate::types::{Member, Membership, StoredMembership, Vote, log_id, raft_index};

/// An error that occurred while restoring a backup.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The store failed, or a chunk is corrupt.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The backup cannot be read.
    #[error("{0}")]
    Source(String),
    /// The catalogue is corrupt, or cannot be converted for a single node.
    #[error("failed to restore the catalogue: {0}")]
    Catalogue(String),
}

/// A restore in progress.
#[derive(Debug)]
pub struct RestoreSession {
    store: Store,
    node: NodeRecord,
}

impl RestoreSession {
    /// Starts a restore into this node's empty store.
    #[must_use]
    pub fn new(store: Store, node: NodeRecord) -> Self {
        Self { store, node }
    }

    /// Restores a shard from its chunks, which must be in order. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns [`RestoreError::Store`] if the store fails or a chunk is corrupt, and passes on any error from
    /// `parts`.
    pub fn shard(
        &self,
        shard: ShardId,
        parts: impl Iterator<Item = Result<Bytes, RestoreError>>,
    ) -> Result<(), RestoreError> {
        let replica = self.store.replica(shard)?;
        let mut writer = replica.snapshot_writer()?;
        for part in parts {
            writer.push(part?)?;
        }
        let meta = writer.finish()?;
        // One additional entry makes this node the only member.
        let index = LogIndex(meta.applied.0 + 1);
        let term = Term(meta.term.0.max(1));
        let membership = self.sole_membership(index, term);
        replica.set_applied_with(index, term, wire::encode_stored_membership(&membership))?;
        let part = replica.checkpoint_part(index, &mut usize::MAX.clone())?;
        self.store.checkpoint(vec![part])?;
        self.begin_log(GroupId::from(shard), index, term)
    }

    /// Restores the catalogue and completes the restore. Must be called after all shards have been restored.
    /// Blocks the calling thread.
    ///
    /// # Errors
    /// Returns [`RestoreError`] if the catalogue is corrupt or cannot be converted for a single node, or if
    /// the store fails.
    pub fn finish(self, catalogue: &[u8], cluster: ClusterId) -> Result<(), RestoreError> {
        let refused = |error: String| RestoreError::Catalogue(error);
        let catalogue = Catalogue::decode(catalogue).map_err(|error| refused(error.to_string()))?;
        let catalogue =
            catalogue.into_single_node(&self.node, cluster.0).map_err(|error| refused(error.to_string()))?;
        let (index, term) = (LogIndex(1), Term(1));
        let progress = Progress::stored(index, term, self.sole_membership(index, term));
        let part: CheckpointPart = metadata::part(&progress, catalogue.encode().into());
        self.store.checkpoint(vec![part])?;
        self.begin_log(GroupId::METADATA, index, term)?;
        let joined = Promise { cluster, coordinator: self.node.id, members: Vec::new() };
        self.store.put_blob(bootstrap_promise::BLOB, &joined.encode())?;
        self.store.shutdown();
        Ok(())
    }

    fn sole_membership(&self, index: LogIndex, term: Term) -> StoredMembership {
        let me = self.node.id.0;
        let members = BTreeMap::from([(me, Member { address: self.node.address.clone() })]);
        let membership = Membership::new(vec![BTreeSet::from([me])], members).unwrap_or_default();
        StoredMembership::new(raft_index(index).map(|index| log_id(term.0, index)), membership)
    }

    /// Starts an empty log after the restored state, with a vote in its term so that the next leader's term
    /// is higher.
    fn begin_log(&self, group: GroupId, index: LogIndex, term: Term) -> Result<(), RestoreError> {
        let log = self.store.log(group)?;
        let NodeId(me) = self.node.id;
        let (saved, wait) = std::sync::mpsc::sync_channel(2);
        let vote_saved = saved.clone();
        log.save_vote(
            wire::encode_vote(&Vote::new(term.0, me)),
            Box::new(move |result| drop(vote_saved.send(result))),
        );
        let marker = raft_index(index).map(|index| log_id(term.0, index));
        log.purge(
            index,
            wire::encode_log_id(marker.as_ref()),
            Box::new(move |result| drop(saved.send(result))),
        );
        for _ in 0..2 {
            wait.recv().map_err(|_| StoreError::ShutDown)??;
        }
        Ok(())
    }
}
