//! Backlogs in body files.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod catch_up;
mod crashes;
mod node;
mod shard_bytes;
mod space;
mod syncs;

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use warren_store::{SalvagedShard, StoppedStore};
use warren_types::{Position, QueueId};

use self::node::{FILE_BYTES, Node, SHARDS, check, install, open};
use crate::kit::{Q1, Q2, settle, wait};

/// The size of all bodies in [`fill`].
const BACKLOG_BYTES: u64 = 40 * 2 * 20 * 1000;

/// Returns whether a body file was written by a copy, rather than as a log segment.
fn is_written(name: &Path) -> bool {
    name.to_str().unwrap().starts_with("bodies/8")
}

/// Fills ten queues of each shard in turn, and moves all but the last entries out of the log.
fn fill(mut node: Node) -> Node {
    let queues = Vec::from_iter((0..20).map(|at| [QueueId(at % 10 + 1)]));
    let messages = Vec::from_iter(queues.iter().map(|queues| (&queues[..], 1000)));
    for round in 1..=40 {
        SHARDS.into_iter().for_each(|shard| node.publish(shard, &messages));
        if round % 10 == 0 {
            node.checkpoint(3);
        }
    }
    node
}

/// Empties a queue in each shard, and returns the bytes that the resulting compactions write.
fn drain(node: &mut Node, queue: u64) -> u64 {
    node.on_all(&settle(QueueId(queue), &[(1, u64::MAX)]));
    let mut written = 0;
    loop {
        let before = node.files();
        node.checkpoint(0);
        let new = node.files().into_iter().filter(|(name, _)| is_written(name) && !before.contains_key(name));
        written += new.map(|(_, size)| size).sum::<u64>();
        if !node.is_compacting() {
            return written;
        }
    }
}

/// Returns whether the database opens with the column families that older releases know.
fn opens_in_older_release(node: &Node) -> bool {
    rocksdb::DB::open_cf(&rocksdb::Options::default(), node.image().path(), ["state"]).is_ok()
}

#[test]
fn a_backlog_that_is_consumed_in_order_is_written_once() {
    let mut node = fill(Node::new());
    assert!(node.files().len() > 20 && node.store.metrics().log_segments < Some(6));
    for last in (1..80).step_by(13).chain([80]) {
        node.check();
        assert!(node.stored() == 0 && !node.files().keys().any(|name| is_written(name)));
        (1..=10).for_each(|queue| node.on_all(&settle(QueueId(queue), &[(1, last)])));
        node.checkpoint(node.replica(SHARDS[0]).applied().0.0);
    }
    assert_eq!(node.files().len(), 0);
}

#[test]
fn an_uneven_drain_frees_the_disk_and_copies_less_than_the_backlog() {
    let (mut node, mut written) = (fill(Node::new()), 0);
    for queue in 1..=10 {
        written += drain(&mut node, queue);
        node.check();
        let (size, live) = (node.files().values().sum::<u64>(), BACKLOG_BYTES / 10 * (10 - queue));
        assert!(size <= live * 15 / 10 + 3 * FILE_BYTES, "{size} bytes hold {live}");
    }
    assert!((BACKLOG_BYTES / 4..BACKLOG_BYTES).contains(&written), "{written}");
}

#[test]
fn a_few_small_messages_do_not_pin_large_ones() {
    let mut node = Node::new();
    (0..30).for_each(|_| node.publish(SHARDS[0], &[(&[Q1], 60_000), (&[Q2], 1), (&[Q2], 1)]));
    node.checkpoint(0);
    assert!(node.files().len() >= 29);
    drain(&mut node, 1);
    assert!(node.files().values().sum::<u64>() < 4 * FILE_BYTES);
    node.check();
}

#[test]
fn readers_and_snapshots_are_unaffected_by_compactions() {
    let mut node = fill(Node::new());
    let (replica, model) = (node.replica(SHARDS[0]), node.model[&SHARDS[0]].clone());
    let (snapshot, is_done) = (replica.snapshot().unwrap(), AtomicBool::new(false));
    std::thread::scope(|threads| {
        threads.spawn(|| {
            for (id, queue) in model.queues.iter().cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
                for stored in replica.load(QueueId(*id), Position(0), 100, 1 << 20).unwrap().0 {
                    assert_eq!(stored.message.body, queue.messages[stored.position.0 as usize - 1].2);
                }
            }
        });
        let written = threads.spawn(|| (1..=10).map(|queue| drain(&mut node, queue)).sum::<u64>()).join();
        is_done.store(true, Ordering::Relaxed);
        assert!(written.unwrap() > 0);
    });
    let copy = Node::new();
    install(&copy.replica(SHARDS[0]), snapshot);
    check(&copy.replica(SHARDS[0]), &model);
    assert_eq!(copy.stored(), 0, "the receiver uses body files too");
}

#[test]
fn a_snapshot_that_starts_during_a_compaction_has_every_body() {
    let mut node = Node::new();
    (0..10).for_each(|_| node.publish(SHARDS[0], &[(&[Q1], 60_000), (&[Q2], 1)]));
    node.checkpoint(0);
    node.on_all(&settle(Q1, &[(1, u64::MAX)]));
    node.checkpoint(0);
    assert!(node.is_compacting());
    let _unwritten = node.parts(0, usize::MAX);
    node.rebuilt().check();
}

#[test]
fn a_snapshot_that_overtakes_a_checkpoint_replaces_all_files() {
    let mut node = fill(Node::new());
    (1..=7).for_each(|queue| node.on_all(&settle(QueueId(queue), &[(1, u64::MAX)])));
    node.checkpoint(0);
    assert!(node.is_compacting());
    let (parts, old) = (node.parts(0, usize::MAX), node.files());
    for replica in SHARDS.map(|shard| node.replica(shard)) {
        install(&replica, replica.snapshot().unwrap());
    }
    node.store.checkpoint(parts).unwrap();
    node.check();
    let node = Node::recover(node.image(), node.model.clone());
    assert!(node.files().keys().all(|name| !old.contains_key(name)));
    node.check();
}

#[test]
fn older_releases_can_open_the_store_until_body_files_are_enabled() {
    let held = Node::new();
    held.store.enable_body_files(false);
    let (held, new) = (fill(held), fill(Node::new()));
    assert!(held.files().is_empty() && opens_in_older_release(&held));
    assert!(!opens_in_older_release(&new) && !opens_in_older_release(&new.rebuilt()));
    new.store.enable_body_files(false);
    assert!(opens_in_older_release(&new.rebuilt()));
    held.store.enable_body_files(true);
    let upgraded = fill(held);
    assert!(upgraded.stored() > 0 && !upgraded.files().is_empty());
    upgraded.check();
}

#[test]
fn an_export_does_not_depend_on_where_the_bodies_are() {
    let digests = [true, false].map(|is_enabled| {
        let node = Node::new();
        node.store.enable_body_files(is_enabled);
        let mut node = fill(node);
        let digest = |node: &Node| node.replica(SHARDS[0]).export().unwrap().digest().unwrap();
        let full = digest(&node);
        assert_eq!((1..=7).map(|queue| drain(&mut node, queue)).sum::<u64>() > 0, is_enabled);
        (full, digest(&node))
    });
    assert_eq!(digests[0], digests[1]);
}

#[test]
fn a_shared_file_is_deleted_with_the_last_of_its_replicas() {
    let mut node = fill(Node::new());
    for shard in SHARDS {
        node.check();
        node.store.begin_replica_deletion(shard, b"").unwrap();
        wait(|done| node.store.log(shard.into()).unwrap().forget(done)).unwrap();
        node.store.finish_replica_deletion(shard).unwrap();
        node.model.remove(&shard);
    }
    assert_eq!(node.files().len(), 0);
}

#[test]
fn a_wrong_byte_is_detected_and_costs_a_restore_only_its_entry() {
    let mut node = fill(Node::new());
    let first = node.dir.path().join(node.files().pop_first().unwrap().0);
    std::fs::File::options().write(true).open(first).unwrap().write_all_at(b"?", 5000).unwrap();
    let image = node.image();
    assert!(node.scrub().unwrap_err().is_corruption());
    assert!(node.replica(SHARDS[0]).load(Q1, Position(0), 1, 1).unwrap_err().is_corruption());

    let (stopped, restored) = (StoppedStore::open(image.path()).unwrap(), Node::new());
    let mut writer = restored.replica(SHARDS[0]).snapshot_writer().unwrap();
    let lost =
        SalvagedShard::read(&stopped, SHARDS[0]).unwrap().write_snapshot(&mut |chunk| writer.push(chunk));
    writer.finish().unwrap();
    assert_eq!(Vec::from_iter(lost.unwrap().into_values()), [2; 10]);
    let model = node.model.get_mut(&SHARDS[0]).unwrap();
    model.queues.values_mut().for_each(|queue| drop(queue.messages.drain(..2)));
    check(&restored.replica(SHARDS[0]), model);
}

#[test]
fn a_missing_file_is_corruption_and_can_be_tolerated() {
    let node = fill(Node::new());
    let image = node.image();
    std::fs::remove_file(image.path().join(node.files().pop_first().unwrap().0)).unwrap();
    let store = open(image.path());
    assert!(store.replica(SHARDS[0]).unwrap_err().is_corruption());
    store.failed().tolerate_corruption();
    let replica = store.replica(SHARDS[0]).unwrap();
    assert!(replica.load(Q1, Position(0), 1, 1).unwrap_err().is_corruption());
    assert_eq!(replica.load(Q1, Position(10), 100, 1 << 20).unwrap().0.len(), 70);
}

/// Restores the first shard of a stopped store, and returns each queue's bodies.
fn salvaged(store: &Path) -> Vec<Vec<bytes::Bytes>> {
    let (stopped, restored) = (StoppedStore::open(store).unwrap(), Node::new());
    let (copy, replica) = (SalvagedShard::read(&stopped, SHARDS[0]).unwrap(), restored.replica(SHARDS[0]));
    let mut writer = replica.snapshot_writer().unwrap();
    copy.write_snapshot(&mut |chunk| writer.push(chunk)).unwrap();
    writer.finish().unwrap();
    let load = |queue| replica.load(QueueId(queue), Position(0), usize::MAX, usize::MAX).unwrap().0;
    (1..=10).map(|queue| load(queue).into_iter().map(|stored| stored.message.body).collect()).collect()
}

#[test]
fn no_wrong_byte_in_the_database_costs_a_message_or_changes_the_order() {
    let mut node = fill(fill(fill(Node::new())));
    (1..=6).for_each(|queue| _ = drain(&mut node, queue));
    node.on_all(&settle(QueueId(7), &[(1, 51)]));
    let mut node = fill(node);
    node.publish(SHARDS[0], &[(&[Q1, Q2], 10)]);
    let image = node.image();
    let (intact, mut with_duplicates) = (salvaged(image.path()), 0);
    assert!(intact.iter().map(Vec::len).sum::<usize>() > 1500 && node.stored() == 0);
    for path in std::fs::read_dir(image.path()).unwrap().map(|file| file.unwrap().path()) {
        let name = path.file_name().unwrap().to_str().unwrap();
        if !(name.starts_with("MANIFEST") || name.ends_with(".sst") || name.ends_with(".blob")) {
            continue;
        }
        let original = std::fs::read(&path).unwrap();
        for at in (0..original.len()).step_by(original.len() / 6 + 1).chain([original.len() - 1]) {
            let mut flipped = original.clone();
            flipped[at] ^= 1;
            std::fs::write(&path, flipped).unwrap();
            let found = salvaged(image.path());
            with_duplicates += usize::from(found != intact);
            for (found, intact) in found.iter().zip(&intact) {
                let mut found = found.iter();
                assert!(intact.iter().all(|body| found.any(|other| other == body)), "byte {at} of {name}");
            }
        }
        std::fs::write(&path, original).unwrap();
    }
    assert!(with_duplicates > 0, "no corruption was hit");
}

#[test]
fn body_files_are_salvaged_without_the_database_and_the_log() {
    let image = fill(Node::new()).image();
    for file in std::fs::read_dir(image.path().join("log")).unwrap() {
        std::fs::remove_file(file.unwrap().path()).unwrap();
    }
    std::fs::write(image.path().join("CURRENT"), "wrong").unwrap();
    assert!(salvaged(image.path()).iter().all(|bodies| bodies.len() > 50));
}
