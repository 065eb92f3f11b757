//! A store with several shards and tiny files, and the model of its content.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tempfile::TempDir;
use warren_proto::shard::{Op, Record};
use warren_store::{CheckpointPart, Replica, Store, StoreError, StoreOptions};
use warren_types::{GroupId, LogIndex, Position, QueueId, ShardId, Term};

use crate::kit::{NaiveShard, crash_image, enqueue, entry, history_of, ignore, message, record, small, wait};

pub(super) const FILE_BYTES: u64 = 64 << 10;
pub(super) const SHARDS: [ShardId; 2] = [ShardId(1), ShardId(2)];

pub(super) struct Node {
    pub(super) store: Store,
    pub(super) model: BTreeMap<ShardId, NaiveShard>,
    pub(super) dir: TempDir,
}

pub(super) fn open(dir: &Path) -> Store {
    let store = Store::open(dir, StoreOptions { log_segment_bytes: FILE_BYTES, ..small() }).unwrap();
    store.enable_body_files(true);
    store
}

impl Node {
    pub(super) fn new() -> Self {
        Self::recover(tempfile::tempdir().unwrap(), SHARDS.map(|shard| (shard, NaiveShard::default())).into())
    }

    pub(super) fn recover(dir: TempDir, model: BTreeMap<ShardId, NaiveShard>) -> Self {
        let store = open(dir.path());
        for shard in SHARDS {
            // This deletes unused files, and must spare those of the replicas that are not open yet.
            store.checkpoint(Vec::new()).unwrap();
            let (replica, log) = (store.replica(shard).unwrap(), store.log(shard.into()).unwrap());
            while let Some(entry) = log.get(LogIndex(replica.applied().0.0 + 1)).unwrap() {
                replica.apply(entry.index, entry.term, entry.payload).unwrap();
            }
        }
        Self { store, model, dir }
    }

    /// Copies the store as a crash would leave it.
    pub(super) fn image(&self) -> TempDir {
        let image = tempfile::tempdir().unwrap();
        self.store.sync().unwrap();
        crash_image(self.dir.path(), image.path());
        std::fs::create_dir(image.path().join("bodies")).unwrap();
        for name in self.files().keys() {
            let (from, to) = (self.dir.path().join(name), image.path().join(name));
            let segment = image.path().join("log").join(name.with_extension("log").file_name().unwrap());
            std::fs::hard_link(segment, &to).or_else(|_| std::fs::copy(from, &to).map(drop)).unwrap();
        }
        image
    }

    /// Returns the relative path and the size of each body file.
    pub(super) fn files(&self) -> BTreeMap<PathBuf, u64> {
        let all = std::fs::read_dir(self.dir.path().join("bodies")).into_iter().flatten().flatten();
        all.map(|file| (Path::new("bodies").join(file.file_name()), file.metadata().unwrap().size()))
            .collect()
    }

    pub(super) fn replica(&self, shard: ShardId) -> Replica {
        self.store.replica(shard).unwrap()
    }

    pub(super) fn record(&mut self, shard: ShardId, record: &Record) {
        self.apply(shard, record);
        self.model.get_mut(&shard).unwrap().apply(record);
    }

    /// Like [`Self::record`], but leaves out the model, which has no streams.
    pub(super) fn apply(&self, shard: ShardId, record: &Record) {
        let (replica, payload) = (self.replica(shard), record.encode());
        let index = replica.applied().0.0 + 1;
        self.store.log(shard.into()).unwrap().append(vec![entry(index, payload.clone())], ignore());
        self.store.sync().unwrap();
        replica.apply(LogIndex(index), Term(1), payload).unwrap();
    }

    /// Publishes one entry, with a unique body of the given size for each list of queues.
    pub(super) fn publish(&mut self, shard: ShardId, messages: &[(&[QueueId], usize)]) {
        let first = self.model[&shard].sessions.get(&9).map_or(1, |last| last + 1);
        let body = |((_, size), seq): (&(_, usize), u64)| format!("{shard}/{seq}{}", ".".repeat(*size));
        let bodies: Vec<_> = messages.iter().zip(first..).map(body).collect();
        let messages: Vec<_> = messages.iter().zip(&bodies).map(|((to, _), body)| (*to, &**body)).collect();
        self.record(shard, &record([enqueue(9, first, &messages)]));
    }

    pub(super) fn on_all(&mut self, op: &Op) {
        SHARDS.into_iter().for_each(|shard| self.record(shard, &record([op.clone()])));
    }

    /// Begins a checkpoint that leaves the last `keep` entries of each shard in the log.
    pub(super) fn parts(&self, keep: u64, mut budget: usize) -> Vec<CheckpointPart> {
        let part = |replica: Replica| {
            replica
                .checkpoint_part(LogIndex(replica.applied().0.0.saturating_sub(keep)), &mut budget)
                .unwrap()
        };
        SHARDS.map(|shard| self.replica(shard)).map(part).into()
    }

    pub(super) fn purge(&self) {
        for shard in SHARDS {
            let log = self.store.log(GroupId::from(shard)).unwrap();
            wait(|done| log.purge(self.replica(shard).moved(), Bytes::new(), done)).unwrap();
        }
        wait(|done| self.store.shrink_log(done)).unwrap();
    }

    pub(super) fn checkpoint(&self, keep: u64) {
        self.store.checkpoint(self.parts(keep, usize::MAX)).unwrap();
        self.purge();
    }

    pub(super) fn is_compacting(&self) -> bool {
        SHARDS.into_iter().any(|shard| self.replica(shard).has_sparse_files())
    }

    /// Returns a new node that has installed this one's snapshots.
    pub(super) fn rebuilt(&self) -> Self {
        let copy = Self { model: self.model.clone(), ..Self::new() };
        SHARDS
            .into_iter()
            .for_each(|shard| install(&copy.replica(shard), self.replica(shard).snapshot().unwrap()));
        copy.purge();
        copy
    }

    pub(super) fn stored(&self) -> u64 {
        SHARDS
            .into_iter()
            .map(|shard| self.replica(shard).stored().unwrap())
            .map(|(own, shared)| own + shared)
            .sum()
    }

    pub(super) fn scrub(&self) -> Result<(), StoreError> {
        let mut pass = self.store.begin_scrub();
        while self.store.scrub(&mut pass)?.is_some() {}
        Ok(())
    }

    pub(super) fn check(&self) {
        self.model.iter().for_each(|(shard, model)| check(&self.replica(*shard), model));
    }
}

pub(super) fn install(replica: &Replica, chunks: impl Iterator<Item = Result<Bytes, StoreError>>) {
    let mut writer = replica.snapshot_writer().unwrap();
    chunks.for_each(|chunk| writer.push(chunk.unwrap()).unwrap());
    writer.finish().unwrap();
}

/// Asserts that a replica has exactly the model's messages.
pub(super) fn check(replica: &Replica, model: &NaiveShard) {
    for (id, queue) in &model.queues {
        let (mut expected, mut after, mut is_end) = (queue.messages.iter(), Position(0), false);
        while !is_end {
            let loaded;
            (loaded, is_end) = replica.load(QueueId(*id), after, 37, 30_000).unwrap();
            for stored in loaded {
                let (position, count, body) = expected.next().unwrap().clone();
                after = stored.position;
                assert_eq!(
                    (after.0, stored.delivery_count, stored.message),
                    (position, count, message(body))
                );
            }
        }
        assert_eq!(expected.next(), None, "queue {id}");
        assert_eq!(history_of(replica, QueueId(*id)), queue.history);
    }
}
