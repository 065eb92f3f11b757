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
    // The steps that an empty store needs come first, except for the last one.
    let mut pass = world.store.begin_scrub();
    let fixed = std::iter::from_fn(|| world.store.scrub(&mut pass).unwrap()).count();
    let mut pass = world.store.begin_scrub();
    (0..fixed - 1).for_each(|_| assert!(world.store.scrub(&mut pass).unwrap().is_some()));
    assert!((0..15).any(|_| {
        (0..8).for_each(|_| publish(&mut world, "filler"));
        world.checkpoint(u64::MAX);
        world.store.scrub(&mut pass).unwrap().is_none()
    }));
}

#[test]
fn a_file_that_was_deleted_while_it_is_open_is_found() {
    for (directory, name) in [("log", ".log"), ("", ".sst"), ("", "MANIFEST"), ("", "CURRENT")] {
        let dir = tempfile::tempdir().unwrap();
        let mut world = TestReplica::open(dir.path());
        publish(&mut world, "moved");
        world.checkpoint(u64::MAX);
        assert_eq!(scrub(&world.store), Ok(()));
        for file in std::fs::read_dir(dir.path().join(directory)).unwrap().flatten() {
            if file.file_name().to_string_lossy().contains(name) {
                std::fs::remove_file(file.path()).unwrap();
            }
        }
        assert!(scrub(&world.store).is_err_and(|error| error.is_corruption()), "{name}");
    }
}

/// Returns the number of bytes that `work` reads from a block device.
fn disk_reads(work: impl FnOnce()) -> u64 {
    let total = || -> u64 {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
        counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).unwrap_or(0)
    };
    let before = total();
    work();
    total() - before
}

#[test]
fn cached_data_is_read_from_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    (0..5).for_each(|_| publish(&mut world, "logged"));
    // The control shows what this file system counts for an uncached megabyte.
    let control = tempfile::tempfile().unwrap();
    let mut bytes = vec![1; 1 << 20];
    control.write_all_at(&bytes, 0).unwrap();
    control.sync_all().unwrap();
    rustix::fs::fadvise(&control, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    let uncached = disk_reads(|| control.read_exact_at(&mut bytes, 0).unwrap());
    assert_eq!(scrub(&world.store), Ok(()));
    assert!(disk_reads(|| scrub(&world.store).unwrap()) >= uncached.min(1 << 20));
}
