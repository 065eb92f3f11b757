//! The scrub finds corruption in every kind of file, and none in a store that is changing.

use std::os::unix::fs::FileExt;
use std::path::Path;

use warren_proto::shard::Op;
use warren_store::{Store, StoreError, StoreOptions};

use super::{SHARD, TestReplica};
use crate::kit::{Q1, Q2, enqueue, small};

fn scrub(store: &Store) -> Result<(), StoreError> {
    let mut pass = store.begin_scrub();
    while store.scrub(&mut pass)?.is_some() {}
    Ok(())
}

/// Adds 200 kB to the queue `Q1` and to the stream `Q2`.
fn publish(world: &mut TestReplica, word: &str) {
    let body = word.repeat(200_000 / word.len());
    world.ops([Op::OpenStream { queue: Q2 }, enqueue(1, world.next * 2, &[(&[Q1], &body), (&[Q2], &body)])]);
}

/// Overwrites one byte of `word` in a file with this extension.
fn corrupt(directory: &Path, extension: &str, word: &[u8]) {
    let paths = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let found = paths.filter(|path| path.extension().is_some_and(|own| own == extension)).find_map(|path| {
        Some((std::fs::read(&path).unwrap().windows(word.len()).position(|bytes| bytes == word)?, path))
    });
    let (offset, path) = found.unwrap();
    std::fs::File::options().write(true).open(path).unwrap().write_all_at(b"?", offset as u64).unwrap();
}

#[test]
fn one_wrong_byte_is_found_in_every_kind_of_file() {
    let places: [(&str, &str, &[u8]); 4] = [
        ("log", "log", b"logged"),
        ("", "blob", b"moved"),
        ("streams/1", "segment", b"moved"),
        ("streams/1", "index", b"\0"),
    ];
    for (directory, extension, word) in places {
        let dir = tempfile::tempdir().unwrap();
        let mut world = TestReplica::open(dir.path());
        // The filler takes more than one step.
        (0..8).for_each(|_| publish(&mut world, "filler"));
        publish(&mut world, "moved");
        world.checkpoint(u64::MAX);
        (0..4).for_each(|_| publish(&mut world, "filler"));
        publish(&mut world, "logged");
        assert_eq!(scrub(&world.store), Ok(()));
        corrupt(&dir.path().join(directory), extension, word);
        assert!(scrub(&world.store).is_err_and(|error| error.is_corruption()), "{extension}");
        assert_eq!(world.store.failed().reason(), None);
    }
}

#[test]
fn files_that_are_being_written_reused_or_deleted_are_not_corrupt() {
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions { log_segment_bytes: 1 << 20, reclaim_bytes: 1 << 20, ..small() };
    let store = Store::open(dir.path(), options).unwrap();
    let mut world = TestReplica { replica: store.replica(SHARD).unwrap(), store: store.clone(), next: 1 };
    let writer = std::thread::spawn(move || {
        for round in 1..=30 {
            (0..3).for_each(|_| publish(&mut world, "filler"));
            if round % 4 == 0 {
                world.ops([Q1, Q2].map(|queue| Op::DropQueue { queue }));
            }
            world.checkpoint(u64::MAX);
        }
    });
    while !writer.is_finished() {
        assert_eq!(scrub(&store), Ok(()));
    }
    writer.join().unwrap();
}

#[test]
fn a_pass_ends_although_the_store_grows_faster() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    let mut pass = world.store.begin_scrub();
    assert!((0..15).any(|_| {
        (0..8).for_each(|_| publish(&mut world, "filler"));
        world.checkpoint(u64::MAX);
        world.store.scrub(&mut pass).unwrap().is_none()
    }));
}
