//! Restores a backup into an empty store. The node becomes the only member of a new cluster, which other
//! nodes can join.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use warren_catalogue::Catalogue;
use warren_proto::catalogue::NodeRecord;
use warren_proto::shard::{Import, Op, Record, STANDBY_CURSOR, STANDBY_SEAL};
use warren_rpc::ClusterId;
use warren_store::{CheckpointPart, LogEntry, LostMessages, Replica, SalvagedShard, Store, StoreError};
use warren_types::{GroupId, LogIndex, NodeId, ShardId, Term};

use crate::apply::catalogue as metadata;
use crate::apply::progress::Progress;
use crate::membership::bootstrap_promise::{self, Promise};
use crate::replication::wire;
use crate::types::{Member, Membership, StoredMembership, Vote, log_id, raft_index};

/// The size of the message bodies that one checkpoint holds in memory.
const CHECKPOINT_BYTES: usize = 64 << 20;

/// An error that occurred while restoring a backup.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The store failed, or a chunk is corrupt.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The backup cannot be read.
    #[error("{0}")]
    Source(String),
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
        writer.finish()?;
        Ok(())
    }

    /// Restores a shard from a stopped node's copy, and returns the messages that were unreadable. Blocks.
    ///
    /// # Errors
    /// Returns [`RestoreError::Store`] if the new store fails.
    pub fn salvaged_shard(
        &self,
        shard: ShardId,
        copy: &SalvagedShard<'_>,
    ) -> Result<LostMessages, RestoreError> {
        let mut writer = self.store.replica(shard)?.snapshot_writer()?;
        let lost = copy.write_snapshot(&mut |chunk| writer.push(chunk))?;
        writer.finish()?;
        Ok(lost)
    }

    /// Returns a shard's replica, which is empty unless the shard was restored.
    ///
    /// # Errors
    /// Returns [`RestoreError::Store`] if the store fails.
    pub fn replica(&self, shard: ShardId) -> Result<Replica, RestoreError> {
        Ok(self.store.replica(shard)?)
    }

    /// Applies further records to a restored shard. Blocks.
    ///
    /// # Errors
    /// Returns [`RestoreError::Store`] if the store fails or a record is invalid.
    pub fn append(&self, shard: ShardId, records: Vec<Bytes>) -> Result<(), RestoreError> {
        let replica = self.store.replica(shard)?;
        let (applied, term) = replica.applied();
        let entry = |(payload, index)| LogEntry {
            index: LogIndex(index),
            term,
            node: NodeId(0),
            kind: LogEntry::RECORD,
            payload,
        };
        let entries: Vec<LogEntry> = records.into_iter().zip(applied.0 + 1..).map(entry).collect();
        if entries.is_empty() {
            return Ok(());
        }
        let (saved, wait) = std::sync::mpsc::sync_channel(1);
        let log = self.store.log(GroupId::from(shard))?;
        log.append(entries.clone(), Box::new(move |result| drop(saved.send(result))));
        wait.recv().map_err(|_| StoreError::ShutDown)??;
        for entry in entries {
            replica.apply(entry.index, term, entry.payload)?;
        }
        Ok(())
    }

    /// Makes this node the shard's only member, and checkpoints it. No entry stays in its log, so a record that needs
    /// a new log format never reaches another node.
    fn finish_shard(&self, shard: ShardId) -> Result<(), RestoreError> {
        // The old cluster's consumers and its role in a pair do not carry over.
        let mut ops = vec![Op::Import(Import::ResetUsage)];
        ops.extend([STANDBY_SEAL, STANDBY_CURSOR].map(|session| Op::CloseSession { session }));
        let replica = self.store.replica(shard)?;
        let (applied, term) = replica.applied();
        let (index, term) = (LogIndex(applied.0 + 2), Term(term.0.max(1)));
        replica.apply(LogIndex(applied.0 + 1), term, Record { ops, ..Record::default() }.encode())?;
        let membership = self.sole_membership(index, term);
        replica.set_applied_with(index, term, wire::encode_stored_membership(&membership))?;
        loop {
            let part = replica.checkpoint_part(index, &mut CHECKPOINT_BYTES.clone())?;
            let is_done = part.purge_up_to() >= index;
            if part.is_out_of_space() {
                let reason = "the disk is full".to_owned();
                return Err(StoreError::Disk { what: "write a stream's segment", reason }.into());
            }
            self.store.checkpoint(vec![part])?;
            if is_done {
                return self.begin_log(GroupId::from(shard), index, term);
            }
        }
    }

    /// Completes the restore with a catalogue from [`Catalogue::into_single_node`]. Those of its shards that were not
    /// restored are empty. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns [`RestoreError::Store`] if the store fails.
    pub fn finish(self, catalogue: &Catalogue, cluster: ClusterId) -> Result<(), RestoreError> {
        catalogue.shards().try_for_each(|shard| self.finish_shard(shard.shard))?;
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
