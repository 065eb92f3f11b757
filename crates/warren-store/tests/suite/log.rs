//! The logs of all groups: ordering, fsyncs, restarts and corruption.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::sync::{Arc, Mutex};

use crate::kit::{G, all, append, crash_image, entry, ignore, open, wait};
use bytes::Bytes;
use proptest::prelude::*;
use warren_store::{CheckpointPart, GroupLog, LogEntry, Store, StoreError, StoreOptions, reports_corruption};
use warren_types::{GroupId, LogIndex, Term};

/// Writes a checkpoint that allows purging the log up to `applied`.
fn checkpoint_up_to(store: &Store, group: GroupId, applied: u64) {
    let part =
        CheckpointPart::blob(group, LogIndex(applied), Term(1), Bytes::new(), "state", Bytes::from("x"));
    store.checkpoint(vec![part]).unwrap();
}

#[test]
fn a_late_checkpoint_does_not_replace_a_newer_blob() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for (applied, state) in [(9, "snapshot"), (5, "checkpoint")] {
        let part = CheckpointPart::blob(G, LogIndex(applied), Term(1), Bytes::new(), "state", state.into());
        store.checkpoint(vec![part]).unwrap();
    }
    assert_eq!(store.get_blob("state").unwrap().unwrap(), "snapshot");
    assert_eq!(store.progress(G).unwrap().unwrap().applied, LogIndex(9));
}

#[test]
fn entries_can_be_read_before_they_are_on_disk_and_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let entries: Vec<LogEntry> = (0..10).map(|index| entry(index, format!("entry {index}"))).collect();
    {
        let store = open(dir.path());
        let log = store.log(G).unwrap();
        log.append(entries.clone(), ignore());
        assert_eq!(all(&log), entries);
        store.shutdown();
    }
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    assert_eq!(log.first_last(), Some((LogIndex(0), LogIndex(9))));
    assert_eq!(all(&log), entries);
    assert_eq!(log.get(LogIndex(3)).unwrap(), Some(entries[3].clone()));
    assert_eq!(log.get(LogIndex(10)).unwrap(), None);
}

#[test]
fn acknowledged_appends_survive_a_crash() {
    let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    wait(|done| log.save_vote(Bytes::from("vote 1"), done)).unwrap();
    append(&log, (1..=5).map(|index| entry(index, "payload")).collect());
    crash_image(dir.path(), image.path());

    let after = open(image.path()).log(G).unwrap();
    assert_eq!(after.vote(), Some(Bytes::from("vote 1")));
    assert_eq!(all(&after), all(&log));
}

#[test]
fn a_read_is_bounded_in_bytes_but_never_empty() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    // Four times the tail: the first entries are read from disk, the last from memory.
    append(&log, (1..=64).map(|index| entry(index, vec![1; 1024])).collect());
    for from in 1..=64 {
        let read = |bytes| log.read(LogIndex(from), LogIndex(65), bytes).unwrap();
        assert_eq!(read(0).len(), 1, "from {from}");
        assert_eq!(read(1024).len(), 1, "from {from}");
        assert!(read(4096).len() <= 4, "from {from}");
        let expected = LogIndex(from);
        assert_eq!(read(4096)[0].index, expected);
    }
    assert_eq!(all(&log).len(), 64);
    // Wait for another write, because the writer shrinks the tail only after reporting the previous one.
    store.sync().unwrap();
    assert!(log.tail_bytes() <= 16 << 10, "the tail holds {} bytes", log.tail_bytes());
}

#[test]
fn entries_stay_in_memory_until_they_are_applied_within_a_limit() {
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions { tail_bytes: 16 << 10, unapplied_bytes: 64 << 10, ..StoreOptions::default() };
    let store = Store::open(dir.path(), options).unwrap();
    let (log, other) = (store.log(G).unwrap(), store.log(GroupId(G.0 + 1)).unwrap());
    let append = |log: &GroupLog, index, bytes| {
        append(log, vec![entry(index, vec![1; bytes])]);
        // The writer shrinks the tails only after reporting a write.
        store.sync().unwrap();
    };
    let is_in_memory = |index| log.read_recent(LogIndex(index), LogIndex(index + 1), 0).is_some();
    append(&log, 1, 60 << 10);
    assert!(is_in_memory(1));

    append(&other, 1, 18 << 10);
    other.evict_applied(LogIndex(1));
    append(&log, 2, 1);
    assert!(is_in_memory(1) && other.tail_bytes() == 0, "applied entries leave first");

    append(&log, 3, 30 << 10);
    assert!(!is_in_memory(1) && is_in_memory(2));

    log.evict_applied(LogIndex(3));
    append(&log, 4, 1);
    assert!(log.tail_bytes() <= 16 << 10, "the tail holds {} bytes", log.tail_bytes());
}

#[test]
fn many_groups_share_fsyncs() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let threads: Vec<_> = (1..=16)
        .map(|group| {
            let log = store.log(GroupId(group)).unwrap();
            std::thread::spawn(move || {
                let (sender, receiver) = std::sync::mpsc::sync_channel(100);
                for index in 1..=100 {
                    let sender = sender.clone();
                    log.append(
                        vec![entry(index, format!("{group}/{index}"))],
                        Box::new(move |outcome| sender.send((index, outcome)).unwrap()),
                    );
                }
                // Completions are reported in the order of the appends.
                for index in 1..=100 {
                    assert_eq!(receiver.recv().unwrap(), (index, Ok(())));
                }
                assert_eq!(all(&log).len(), 100);
            })
        })
        .collect();
    for thread in threads {
        thread.join().unwrap();
    }
    let metrics = store.metrics();
    assert_eq!(metrics.log_entries, 1600);
    assert!(metrics.log_syncs < 400, "{} fsyncs for 1600 appends", metrics.log_syncs);
}

#[test]
fn commit_index_is_persisted_lazily_without_fsync() {
    let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    log.save_committed(Bytes::from("4"));
    log.save_committed(Bytes::from("5"));
    assert_eq!(log.committed(), Some(Bytes::from("5")));
    assert_eq!(store.metrics().log_syncs, 0);
    wait(|done| store.log(GroupId(2)).unwrap().save_vote(Bytes::from("v"), done)).unwrap();
    assert_eq!(store.metrics().log_syncs, 1);
    crash_image(dir.path(), image.path());
    assert_eq!(open(image.path()).log(G).unwrap().committed(), Some(Bytes::from("5")));
}

#[test]
fn a_gap_is_refused_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    append(&log, vec![entry(1, "a")]);
    let gap = |found, last| StoreError::Gap { group: G, found: LogIndex(found), last: LogIndex(last) };
    assert_eq!(wait(|done| log.append(vec![entry(3, "c")], done)), Err(gap(3, 1)));
    assert_eq!(wait(|done| log.append(vec![entry(1, "a")], done)), Err(gap(1, 1)));
    assert_eq!(wait(|done| log.append(vec![entry(2, "b"), entry(4, "d")], done)), Err(gap(4, 2)));
    assert_eq!(all(&log), [entry(1, "a")]);
    append(&log, vec![entry(2, "b")]);
}

#[test]
fn truncated_entries_never_come_back() {
    let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    append(&log, (1..=10).map(|index| entry(index, "old")).collect());
    log.truncate_after(LogIndex(4), ignore());
    assert_eq!(log.first_last(), Some((LogIndex(1), LogIndex(4))));
    append(&log, vec![entry(5, "new")]);
    crash_image(dir.path(), image.path());
    let after = open(image.path());
    let log = after.log(G).unwrap();
    assert_eq!(log.first_last(), Some((LogIndex(1), LogIndex(5))));
    assert_eq!(log.get(LogIndex(5)).unwrap(), Some(entry(5, "new")));
    wait(|done| log.truncate_after(LogIndex(0), done)).unwrap();
    assert_eq!(log.first_last(), None);
}

#[test]
fn a_purge_needs_a_checkpoint_that_covers_it() {
    let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    append(&log, (1..=10).map(|index| entry(index, "x")).collect());
    let purge = |up_to| wait(|done| log.purge(LogIndex(up_to), Bytes::from("marker"), done));
    let refused = |up_to, durable| StoreError::PurgeTooFar {
        group: G,
        up_to: LogIndex(up_to),
        durable: LogIndex(durable),
    };
    assert_eq!(purge(3), Err(refused(3, 0)));
    checkpoint_up_to(&store, G, 5);
    assert_eq!(purge(6), Err(refused(6, 5)));
    assert_eq!(log.first_last(), Some((LogIndex(1), LogIndex(10))));
    purge(5).unwrap();
    crash_image(dir.path(), image.path());

    let after = open(image.path());
    let log = after.log(G).unwrap();
    assert_eq!(log.first_last(), Some((LogIndex(6), LogIndex(10))));
    assert_eq!(log.purged(), Some(Bytes::from("marker")));
    assert_eq!(log.get(LogIndex(5)).unwrap(), None);
    // The purge limit from the checkpoint survives a restart.
    assert_eq!(wait(|done| log.purge(LogIndex(7), Bytes::new(), done)), Err(refused(7, 5)),);
}

#[test]
fn purge_past_the_end_advances_the_log() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = open(dir.path());
        let log = store.log(G).unwrap();
        append(&log, vec![entry(1, "x")]);
        checkpoint_up_to(&store, G, 100);
        wait(|done| log.purge(LogIndex(100), Bytes::from("snapshot"), done)).unwrap();
        assert_eq!(log.first_last(), None);
        assert!(wait(|done| log.append(vec![entry(2, "y")], done)).is_err());
        append(&log, vec![entry(101, "z")]);
        store.shutdown();
    }
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    assert_eq!(all(&log), [entry(101, "z")]);
}

/// Returns the log's newest file.
fn newest_segment(dir: &std::path::Path) -> std::path::PathBuf {
    let files = std::fs::read_dir(dir.join("log")).unwrap().map(|file| file.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|ext| ext == "log")).max().unwrap()
}

/// Flips one byte in the last occurrence of `text` in the log's newest file.
fn tamper(dir: &std::path::Path, text: &[u8]) {
    let path = newest_segment(dir);
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.windows(text.len()).rposition(|window| window == text).unwrap();
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).unwrap();
}

#[test]
fn a_corrupt_entry_is_detected_on_read() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    append(&log, vec![entry(1, "first"), entry(2, "second")]);
    append(&log, (3..=64).map(|index| entry(index, vec![1; 1024])).collect());
    tamper(dir.path(), b"second");
    let corrupt = StoreError::CorruptEntry { group: G, index: LogIndex(2) };
    assert_eq!(log.get(LogIndex(1)).unwrap(), Some(entry(1, "first")));
    assert_eq!(log.get(LogIndex(2)), Err(corrupt.clone()));
    assert_eq!(log.read(LogIndex(1), LogIndex(4), 1 << 20), Err(corrupt));
}

#[test]
fn reading_a_corrupt_entry_is_fatal_but_reading_an_absent_one_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    append(&log, vec![entry(1, "first"), entry(2, "second")]);
    append(&log, (3..=64).map(|index| entry(index, vec![1; 1024])).collect());
    assert_eq!(log.get(LogIndex(65)).unwrap(), None);
    assert!(log.read(LogIndex(65), LogIndex(66), 1).is_err());
    assert_eq!(store.failed().reason(), None);
    // Wait for another write, because the writer shrinks the tail only after reporting the previous one.
    store.sync().unwrap();
    tamper(dir.path(), b"second");
    log.get(LogIndex(2)).unwrap_err();
    assert!(reports_corruption(&store.failed().reason().unwrap()));
    assert!(matches!(wait(|done| log.save_vote(Bytes::from("vote"), done)), Err(StoreError::Failed(_))));
}

#[test]
fn tolerated_corruption_affects_only_the_corrupt_entry() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.failed().tolerate_corruption();
    let log = store.log(G).unwrap();
    append(&log, vec![entry(1, "first"), entry(2, "second")]);
    append(&log, (3..=64).map(|index| entry(index, vec![1; 1024])).collect());
    // Wait until the writer has shrunk the tail, so that the two entries are read from disk.
    store.sync().unwrap();
    tamper(dir.path(), b"second");
    log.get(LogIndex(2)).unwrap_err();
    assert_eq!(log.get(LogIndex(1)).unwrap(), Some(entry(1, "first")));
    append(&log, vec![entry(65, "more")]);
    assert_eq!(store.failed().reason(), None);
}

#[test]
fn corruption_found_by_the_writer_is_fatal() {
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions { log_segment_bytes: 16 << 10, ..crate::kit::small() };
    let store = Store::open(dir.path(), options).unwrap();
    let (kept, passing) = (store.log(G).unwrap(), store.log(GroupId(2)).unwrap());
    append(&kept, vec![entry(1, "kept for long")]);
    tamper(dir.path(), b"kept for long");
    checkpoint_up_to(&store, GroupId(2), 1000);
    // The oldest segment is compacted once most of the log has been purged.
    let append_and_purge = |index| {
        wait(|done| passing.append(vec![entry(index, vec![0; 4000])], done))?;
        wait(|done| passing.purge(LogIndex(index), Bytes::new(), done))
    };
    let failure = (1..200).find_map(|index| append_and_purge(index).err());
    assert_eq!(failure, Some(StoreError::CorruptEntry { group: G, index: LogIndex(1) }));
    assert!(reports_corruption(&store.failed().reason().unwrap()));
}

#[test]
fn a_corrupt_log_refuses_to_open() {
    for text in ["the vote", "the entry", "the last"] {
        let dir = tempfile::tempdir().unwrap();
        {
            let store = open(dir.path());
            let log = store.log(G).unwrap();
            wait(|done| log.save_vote(Bytes::from("the vote"), done)).unwrap();
            append(&log, vec![entry(1, "the entry")]);
            append(&log, vec![entry(2, "the last")]);
            store.shutdown();
        }
        tamper(dir.path(), text.as_bytes());
        let outcome = Store::open(dir.path(), crate::kit::small());
        assert!(matches!(outcome, Err(StoreError::CorruptLog { .. })), "{text}: {outcome:?}");
    }
}

#[test]
fn a_missing_log_is_not_mistaken_for_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = open(dir.path());
        append(&store.log(G).unwrap(), vec![entry(1, "x")]);
        store.shutdown();
    }
    std::fs::remove_dir_all(dir.path().join("log")).unwrap();
    let outcome = Store::open(dir.path(), crate::kit::small());
    assert!(matches!(outcome, Err(StoreError::CorruptLog { .. })), "{outcome:?}");
}

#[test]
fn a_torn_last_write_is_dropped_but_earlier_corruption_is_detected() {
    let (dir, torn, corrupt) =
        (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    for index in 1..=3 {
        append(&log, vec![entry(index, format!("entry {index}"))]);
    }
    crash_image(dir.path(), torn.path());
    crash_image(dir.path(), corrupt.path());
    let path = newest_segment(torn.path());
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.windows(7).position(|window| window == b"entry 3").unwrap();
    bytes[at..].fill(0);
    std::fs::write(&path, bytes).unwrap();
    let after = open(torn.path()).log(G).unwrap();
    assert_eq!(after.first_last(), Some((LogIndex(1), LogIndex(2))));

    tamper(corrupt.path(), b"entry 2");
    let outcome = Store::open(corrupt.path(), crate::kit::small());
    assert!(matches!(outcome, Err(StoreError::CorruptLog { .. })), "{outcome:?}");
}

#[test]
fn after_shutdown_everything_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let log = store.log(G).unwrap();
    let receiver = Arc::new(Mutex::new(None));
    let sender = Arc::clone(&receiver);
    log.append(vec![entry(1, "x")], Box::new(move |outcome| *sender.lock().unwrap() = Some(outcome)));
    store.shutdown();
    // Changes that were queued before the shutdown are still written.
    assert_eq!(*receiver.lock().unwrap(), Some(Ok(())));
    assert_eq!(wait(|done| log.append(vec![entry(2, "y")], done)), Err(StoreError::ShutDown));
}

#[derive(Clone, Debug)]
enum Step {
    Append { count: u64, size: usize },
    Truncate { keep: u64 },
    Purge { drop: u64 },
    Sync,
    Reopen,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1_u64..8, 0_usize..3000).prop_map(|(count, size)| Step::Append { count, size }),
        3 => (0_u64..12).prop_map(|keep| Step::Truncate { keep }),
        2 => (0_u64..12).prop_map(|drop| Step::Purge { drop }),
        1 => Just(Step::Sync),
        1 => Just(Step::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Runs the same steps on two groups, offset by half the list, and compares each log with a plain list of
    /// entries.
    #[test]
    fn the_log_matches_a_list_of_entries(steps in proptest::collection::vec(any_step(), 1..40)) {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(dir.path());
        let mut models: [(u64, Vec<LogEntry>); 2] = [(1, Vec::new()), (1, Vec::new())];
        let mut stamp = 0_u64;
        for at in 0..steps.len() {
            for (half, (first, entries)) in models.iter_mut().enumerate() {
                let step = &steps[(at + half * steps.len() / 2) % steps.len()];
                let group = GroupId(half as u32 + 1);
                let log = store.log(group).unwrap();
                let next = *first + entries.len() as u64;
                match step {
                    Step::Append { count, size } => {
                        stamp += 1;
                        let new: Vec<LogEntry> = (next..next + count)
                            .map(|index| {
                                let entry = entry(index, vec![index as u8; *size]);
                                LogEntry { term: Term(stamp), ..entry }
                            })
                            .collect();
                        entries.extend(new.clone());
                        log.append(new, ignore());
                    }
                    Step::Truncate { keep } => {
                        let from = (*first + keep).min(next);
                        entries.truncate((from - *first) as usize);
                        log.truncate_from(LogIndex(from), ignore());
                    }
                    Step::Purge { drop } => {
                        let up_to = (*first + drop).min(next.max(1)) - 1;
                        if up_to >= *first {
                            checkpoint_up_to(&store, group, up_to);
                            entries.drain(..(up_to + 1 - *first) as usize);
                            *first = up_to + 1;
                            log.purge(LogIndex(up_to), Bytes::from(format!("{up_to}")), ignore());
                        }
                    }
                    Step::Sync => store.sync().unwrap(),
                    Step::Reopen => {
                        drop(log);
                        store.shutdown();
                        store = open(dir.path());
                    }
                }
                let log = store.log(group).unwrap();
                prop_assert_eq!(&all(&log), &*entries);
            }
        }
    }
}
