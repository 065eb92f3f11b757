//! Deletes a shard's replica that this node no longer needs, and frees its disk space. The shard's vote is
//! kept, along with a *guard*: caller-defined data about the old replica, in case the shard is placed on this
//! node again.
//!
//! Deletion has three steps, each durable before the next: store the guard, delete the log
//! ([`crate::GroupLog::forget`]), and delete the state. After a crash, an empty log means that the last step
//! is still pending. A log with entries means that nothing was deleted.

use bytes::Bytes;
use rocksdb::WriteBatch;
use warren_types::{GroupId, ShardId};

use super::Store;
use crate::StoreError;
use crate::db::checksum;
use crate::db::keys::{self, KeySpace};
use crate::log::Log;
use crate::segments::SegmentDirectory;

/// Deletion stage in which the log may already be deleted, but the state is not.
const STAGE_STARTED: u8 = 0;
/// Deletion stage in which all steps are complete.
const STAGE_FINISHED: u8 = 1;

fn name(shard: ShardId) -> String {
    format!("forgotten/{}", shard.0)
}

impl Store {
    /// Starts deleting a replica, and stores `guard` for [`Store::guard`]. Blocks.
    ///
    /// Call [`crate::GroupLog::forget`] and then [`Store::finish_replica_deletion`] next. Until the deletion
    /// is finished, the shard's log and replica must not be used, and no checkpoint of the shard may be in
    /// progress. Afterwards both open as new. After a crash in between, the replica is either intact or
    /// completely deleted.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the write fails, or [`StoreError::Failed`] if the store has already
    /// failed.
    pub fn begin_replica_deletion(&self, shard: ShardId, guard: &[u8]) -> Result<(), StoreError> {
        self.put_blob(&name(shard), &[&[STAGE_STARTED], guard].concat())?;
        if let Some(replica) = self.0.replicas.lock().get(&shard) {
            replica.forget();
        }
        Ok(())
    }

    /// Deletes the state of a shard whose log has been removed. Blocks.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the write fails, or [`StoreError::Failed`] if the store has already
    /// failed.
    pub fn finish_replica_deletion(&self, shard: ShardId) -> Result<(), StoreError> {
        let guard = self.guard(shard)?.unwrap_or_default();
        let core = &self.0.core;
        core.failure.check()?;
        {
            let _one_at_a_time = self.0.checkpoint.lock();
            let state = core.rocks.state()?;
            let key = keys::blob(&name(shard));
            let space = |generation| KeySpace { shard, generation };
            let mut batch = WriteBatch::default();
            batch.put_cf(&state, &key, checksum::seal(&key, &[&[STAGE_FINISHED], &guard[..]].concat()));
            batch.delete_cf(&state, keys::applied(GroupId::from(shard)));
            batch.delete_range_cf(&state, space(1).start(), space(u32::MAX).start());
            core.failure
                .record_result(core.rocks.write_state(batch).and_then(|()| core.rocks.flush_state()))?;
            let replica = self.0.replicas.lock().remove(&shard);
            match replica {
                // A late read may still be using a segment.
                Some(replica) => replica.discard_files(),
                None => SegmentDirectory::new(core.rocks.db().path(), shard).recover(std::iter::empty())?,
            }
            self.0.bodies.unopened.lock().remove(&shard);
            core.failure.check().and_then(|()| self.0.bodies.files.delete_unused())?;
        }
        // The shard's share of the message store is unknown, so all of it counts as freed.
        self.0.reclaimer.freed(core.rocks.blob_bytes()?, &core.rocks)
    }

    /// Returns the data that was stored when the shard's replica was last deleted from this node.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the read fails, or [`StoreError::CorruptState`] if the stored value is
    /// corrupt.
    pub fn guard(&self, shard: ShardId) -> Result<Option<Bytes>, StoreError> {
        Ok(self.read_deletion_record(shard)?.map(|(_, guard)| guard))
    }

    /// Finishes a deletion that a crash interrupted before its last step. Called when a log is opened.
    pub(super) fn resume_deletion(&self, log: &Log) -> Result<(), StoreError> {
        let Some(shard) = log.group.shard() else { return Ok(()) };
        let is_blank = log.state.lock().expected().is_none();
        match self.read_deletion_record(shard)? {
            Some((STAGE_STARTED, _)) if is_blank => self.finish_replica_deletion(shard),
            Some(_) | None => Ok(()),
        }
    }

    fn read_deletion_record(&self, shard: ShardId) -> Result<Option<(u8, Bytes)>, StoreError> {
        let Some(bytes) = self.get_blob(&name(shard))? else { return Ok(None) };
        match bytes.first() {
            Some(stage) => Ok(Some((*stage, bytes.slice(1..)))),
            None => Err(StoreError::CorruptState {
                group: GroupId::from(shard),
                what: "the record of its deletion",
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use warren_types::{LogIndex, NodeId, Term};

    use super::*;
    use crate::{GroupLog, LogEntry, StoreOptions, WriteCallback};

    const SHARD: ShardId = ShardId(3);

    fn written(ask: impl FnOnce(WriteCallback)) {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        ask(Box::new(move |outcome| sender.send(outcome).unwrap()));
        receiver.recv().unwrap().unwrap();
    }

    fn open(dir: &std::path::Path) -> (Store, GroupLog) {
        let store = Store::open(dir, StoreOptions::default()).unwrap();
        let log = store.log(GroupId::from(SHARD)).unwrap();
        (store, log)
    }

    fn append(log: &GroupLog, index: u64) {
        let payload = Bytes::from_static(b"entry");
        let entry = LogEntry { index: LogIndex(index), term: Term(1), node: NodeId(0), kind: 9, payload };
        written(|done| log.append(vec![entry], done));
    }

    #[test]
    fn a_crash_during_deletion_leaves_all_or_nothing() {
        for steps in 1..=2 {
            let dir = tempfile::tempdir().unwrap();
            let vote = Bytes::from_static(b"vote");
            let (store, log) = open(dir.path());
            written(|done| log.save_vote(vote.clone(), done));
            append(&log, 1);
            store.begin_replica_deletion(SHARD, b"guard").unwrap();
            if steps == 2 {
                written(|done| log.forget(done));
            }
            drop(log);
            store.shutdown();

            let (store, log) = open(dir.path());
            assert_eq!(log.vote(), Some(vote.clone()));
            let (left, stage) = match steps {
                1 => (Some((LogIndex(1), LogIndex(1))), STAGE_STARTED),
                _ => (None, STAGE_FINISHED),
            };
            assert_eq!(log.first_last(), left);
            assert_eq!(
                store.read_deletion_record(SHARD).unwrap(),
                Some((stage, Bytes::from_static(b"guard")))
            );
            // Later entries are not deleted.
            append(&log, 2);
            drop(log);
            store.shutdown();
            let (store, log) = open(dir.path());
            assert_eq!(log.first_last().unwrap().1, LogIndex(2));
            drop(log);
            store.shutdown();
        }
    }
}
