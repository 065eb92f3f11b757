//! Reading a stopped node's store, intact or corrupt, into a new one.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use warren_proto::shard::Op;
use warren_store::{LostMessages, Replica, SalvagedShard, StoppedStore, Store, StoreOptions};
use warren_types::{GroupId, LogIndex, Position, QueueId, ShardId};

use crate::kit::{Q1, Q2, append, enqueue, entry, record, settle, wait};

const SHARD: ShardId = ShardId(1);

fn open(dir: &Path) -> Store {
    Store::open(dir, StoreOptions { log_segment_bytes: 64 << 10, ..StoreOptions::default() }).unwrap()
}

/// Returns a body that is stored in a blob file, and that is easy to find.
fn body(number: u64) -> String {
    format!("<{number}>{}", ".".repeat(600))
}

fn publish(number: u64, queues: &[QueueId]) -> Op {
    enqueue(1, number, &[(queues, &body(number))])
}

/// Writes a store with one entry for each operation. The first `moved` entries are checkpointed and purged. The others
/// are only appended, as on a follower that has not learned of their commit.
fn write(dir: &Path, ops: Vec<Op>, moved: u64) {
    let store = open(dir);
    let (log, replica) = (store.log(GroupId::from(SHARD)).unwrap(), store.replica(SHARD).unwrap());
    for (op, index) in ops.into_iter().zip(1..) {
        let entry = entry(index, record([op]).encode());
        append(&log, vec![entry.clone()]);
        if index <= moved {
            replica.apply(entry.index, entry.term, entry.payload).unwrap();
        }
        if index == moved {
            store
                .checkpoint(vec![replica.checkpoint_part(entry.index, &mut usize::MAX.clone()).unwrap()])
                .unwrap();
            wait(|done| log.purge(entry.index, "purged".into(), done)).unwrap();
        }
    }
    store.shutdown();
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => BTreeMap::from([(path.clone(), std::fs::read(path).unwrap())]),
    };
    paths.flat_map(read).collect()
}

/// Flips a bit of a message in the file with this extension, `before` bytes ahead of its body.
fn corrupt(dir: &Path, extension: &str, number: u64, before: usize) {
    let marker = format!("<{number}>...");
    let mut found =
        files(dir).into_iter().filter(|(path, _)| path.extension().is_some_and(|own| own == extension));
    let find = |bytes: &[u8]| bytes.windows(marker.len()).position(|window| window == marker.as_bytes());
    let (at, path, mut bytes) = found.find_map(|(path, bytes)| Some((find(&bytes)?, path, bytes))).unwrap();
    bytes[at - before] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

struct Salvaged {
    replica: Replica,
    lost: LostMessages,
    missing_entries: u64,
    is_log_corrupt: bool,
    _dir: tempfile::TempDir,
}

impl Salvaged {
    /// Also checks that the source is unchanged.
    fn from(source: &Path) -> Self {
        let (before, dir) = (files(source), tempfile::tempdir().unwrap());
        let stopped = StoppedStore::open(source).unwrap();
        let copy = SalvagedShard::read(&stopped, SHARD).unwrap();
        let replica = open(dir.path()).replica(SHARD).unwrap();
        let mut writer = replica.snapshot_writer().unwrap();
        let lost = copy.write_snapshot(&mut |chunk| writer.push(chunk)).unwrap();
        writer.finish().unwrap();
        let (missing_entries, is_log_corrupt) = (copy.missing_entries, stopped.is_log_corrupt());
        drop(copy);
        drop(stopped);
        assert!(files(source) == before, "the source has changed");
        Self { replica, lost, missing_entries, is_log_corrupt, _dir: dir }
    }

    /// Returns the position and the number of each message.
    fn read(&self, queue: QueueId) -> Vec<(u64, u64)> {
        let mut all: Vec<(u64, u64)> = Vec::new();
        loop {
            let after = Position(all.last().map_or(0, |(position, _)| *position));
            let (loaded, is_end) = self.replica.load(queue, after, 1000, 1 << 20).unwrap();
            for stored in &loaded {
                let text = std::str::from_utf8(&stored.message.body).unwrap();
                all.push((stored.position.0, text[1..text.find('>').unwrap()].parse().unwrap()));
            }
            if is_end || loaded.is_empty() {
                return all;
            }
        }
    }

    fn numbers(&self, queue: QueueId) -> Vec<u64> {
        self.read(queue).into_iter().map(|(_, number)| number).collect()
    }
}

#[test]
fn the_checkpoint_and_all_unapplied_entries_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let mut ops: Vec<Op> = (1..=300).map(|number| publish(number, &[Q1, Q2])).collect();
    ops.push(settle(Q1, &[(1, 10), (299, 299)]));
    write(dir.path(), ops, 150);
    let salvaged = Salvaged::from(dir.path());
    assert_eq!(salvaged.numbers(Q1), Vec::from_iter((11..=298).chain([300])));
    assert_eq!(salvaged.numbers(Q2), Vec::from_iter(1..=300));
    assert_eq!(salvaged.replica.stored().unwrap().1, 300, "the queues still share their bodies");
    assert_eq!((salvaged.lost.len(), salvaged.missing_entries, salvaged.is_log_corrupt), (0, 0, false));
}

#[test]
fn an_ack_after_a_lost_entry_removes_no_other_message() {
    let dir = tempfile::tempdir().unwrap();
    let mut ops = vec![publish(1, &[Q1]), settle(Q1, &[(1, 1)])];
    ops.extend((2..=5).map(|number| publish(number, &[Q1])));
    // Without message 2, position 3 is that of message 4.
    ops.push(settle(Q1, &[(3, 3)]));
    write(dir.path(), ops, 0);
    corrupt(dir.path(), "log", 2, 0);
    assert!(Store::open(dir.path(), StoreOptions::default()).is_err_and(|error| error.is_corruption()));
    let salvaged = Salvaged::from(dir.path());
    assert_eq!(salvaged.numbers(Q1), [3, 4, 5]);
    assert_eq!((salvaged.missing_entries, salvaged.is_log_corrupt), (1, true));
}

#[test]
fn a_lost_log_segment_costs_only_its_own_entries() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), (1..=300).map(|number| publish(number, &[Q1])).collect(), 0);
    std::fs::remove_file(dir.path().join(format!("log/{:016x}.log", 2))).unwrap();
    let salvaged = Salvaged::from(dir.path());
    let numbers = salvaged.numbers(Q1);
    assert!(salvaged.is_log_corrupt && (1..100).contains(&salvaged.missing_entries));
    assert_eq!((numbers.len() as u64 + salvaged.missing_entries, numbers.last()), (300, Some(&300)));
}

#[test]
fn corrupt_bodies_are_left_out_and_a_stream_keeps_its_offsets() {
    let dir = tempfile::tempdir().unwrap();
    let mut ops = vec![Op::OpenStream { queue: Q2 }];
    ops.extend((1..=6).map(|number| publish(number, &[Q2])));
    ops.extend((7..=9).map(|number| publish(number, &[Q1])));
    write(dir.path(), ops, 10);
    corrupt(dir.path(), "blob", 8, 0);
    corrupt(dir.path(), "segment", 6, 0);
    // This is in the frame's header.
    corrupt(dir.path(), "segment", 3, 45);
    let salvaged = Salvaged::from(dir.path());
    assert_eq!(salvaged.read(Q1), [(1, 7), (3, 9)]);
    assert_eq!(salvaged.read(Q2), [(1, 1), (2, 2), (4, 4), (5, 5)]);
    assert_eq!(salvaged.lost, LostMessages::from([(Q1, 1), (Q2, 2)]));
}

#[test]
fn a_whole_log_replaces_a_lost_database() {
    for lost in ["sst", "CURRENT"] {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), vec![publish(1, &[Q1]), publish(2, &[Q1]), settle(Q1, &[(1, 1)])], 2);
        let paths: Vec<_> =
            files(dir.path()).into_keys().filter(|path| path.to_str().unwrap().ends_with(lost)).collect();
        assert!(!paths.is_empty());
        paths.iter().for_each(|path| std::fs::remove_file(path).unwrap());
        let salvaged = Salvaged::from(dir.path());
        assert_eq!((salvaged.numbers(Q1), salvaged.replica.applied().0), (vec![2], LogIndex(3)), "{lost}");
    }
}

#[test]
fn a_corrupt_last_batch_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), (1..=3).map(|number| publish(number, &[Q1])).collect(), 0);
    // This zeroes the end of the last message, and the seal after it.
    let find = |bytes: &[u8]| bytes.windows(6).position(|window| window == b"<3>...");
    let mut logs = files(&dir.path().join("log")).into_iter();
    let (at, path, mut bytes) = logs.find_map(|(path, bytes)| Some((find(&bytes)?, path, bytes))).unwrap();
    bytes[at..].fill(0);
    std::fs::write(path, bytes).unwrap();
    let salvaged = Salvaged::from(dir.path());
    assert_eq!((salvaged.numbers(Q1), salvaged.is_log_corrupt), (vec![1, 2], true));
}

#[test]
fn a_lost_database_is_a_corrupt_checkpoint_unless_the_log_replaces_it() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), (1..=3).map(|number| publish(number, &[Q1])).collect(), 2);
    std::fs::remove_file(dir.path().join("CURRENT")).unwrap();
    let is_corrupt = || {
        let stopped = StoppedStore::open(dir.path()).unwrap();
        SalvagedShard::read(&stopped, SHARD).unwrap().is_checkpoint_corrupt
    };
    assert!(!is_corrupt());
    corrupt(dir.path(), "log", 1, 0);
    assert!(is_corrupt());
}
