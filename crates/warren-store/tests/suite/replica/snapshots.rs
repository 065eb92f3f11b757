//! Snapshots: transfer, corruption, crashes, and a comparison with a naive shard.

use std::path::Path;

use bytes::Bytes;
use proptest::prelude::*;
use warren_proto::history::HistoryOp;
use warren_proto::shard::{Enqueue, EnqueuedMessage, Op, Record};
use warren_store::{LogEntry, StoreError};
use warren_types::{LogIndex, Position, QueueId, SessionId, Term};

use super::TestReplica;
use crate::kit::{
    G, NaiveShard, Q1, Q2, any_record, append, crash_image, enqueue, entry, history_of, message, ranges,
    record, settle, wait,
};

/// Creates a replica with messages in every state: in the log, in the message store, settled, returned,
/// shared and dropped.
fn populated(dir: &Path) -> TestReplica {
    let mut world = TestReplica::open(dir);
    for index in 1..=30 {
        world.ops([
            enqueue(
                1,
                index * 2,
                &[(&[Q1], &format!("own {index}")), (&[Q1, Q2], &format!("shared {index}"))],
            ),
            Op::Reserve { queue: Q1, up_to: Position(index) },
        ]);
        if index == 12 {
            world.ops([settle(Q1, &[(1, 9), (15, 15)]), settle(Q2, &[(2, 2)])]);
            world.checkpoint(10);
            world.ops([settle(Q1, &[(11, 11)]), Op::Return { queue: Q2, ranges: ranges(&[(1, 4)]) }]);
        }
    }
    let big = EnqueuedMessage { seq: 99, queues: vec![Q2], message: message(vec![7; 3 << 20]) };
    world.ops([Op::Enqueue(Enqueue { session: SessionId(2), last_seq: 99, messages: vec![big] })]);
    world
}

#[test]
fn a_snapshot_makes_an_equal_replica() {
    let (from, to, image) =
        (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut leader = populated(from.path());
    let membership = LogEntry { kind: 2, ..entry(leader.next, "members") };
    append(&leader.store.log(G).unwrap(), vec![membership]);
    leader.replica.set_applied_with(LogIndex(leader.next), Term(2), Bytes::from("members")).unwrap();
    let follower = TestReplica::open(to.path());
    // The follower has its own message, which the snapshot replaces.
    let old = record([enqueue(5, 1, &[(&[QueueId(77)], "old")])]).encode();
    append(&follower.store.log(G).unwrap(), vec![entry(1, old.clone())]);
    follower.replica.apply(LogIndex(1), Term(1), old).unwrap();
    follower.checkpoint(1);

    let reader = leader.replica.snapshot().unwrap();
    let meta = reader.meta().clone();
    assert_eq!(
        (meta.applied, meta.term, &meta.raft_meta[..]),
        (LogIndex(leader.next), Term(2), &b"members"[..])
    );
    let expected = (leader.replica.fingerprint(), leader.load(Q1), leader.load(Q2));
    // Later changes are not in the snapshot, including messages that are settled, purged and freed.
    leader.next += 1;
    leader.ops([settle(Q1, &[(0, 99)]), settle(Q2, &[(0, 99)])]);
    leader.checkpoint(leader.next);
    let mut writer = follower.replica.snapshot_writer().unwrap();
    for chunk in reader {
        let chunk = chunk.unwrap();
        assert!(chunk.len() <= 1 << 20);
        writer.push(chunk).unwrap();
    }
    assert_eq!(follower.replica.applied(), (LogIndex(1), Term(1)), "nothing changes before the end");
    assert_eq!(writer.finish().unwrap(), meta);
    let log = follower.store.log(G).unwrap();
    wait(|done| log.purge(meta.applied, Bytes::from("snapshot"), done)).unwrap();
    crash_image(to.path(), image.path());
    let restarted = TestReplica::open(image.path());
    for world in [&follower, &restarted] {
        assert_eq!(world.replica.applied(), (meta.applied, Term(2)));
        assert_eq!(world.replica.raft_meta(), "members");
        assert_eq!((world.replica.fingerprint(), world.load(Q1), world.load(Q2)), expected);
    }
    // The new replica frees bodies like any other: none is left when all messages are settled.
    let mut follower = TestReplica { next: meta.applied.0 + 1, ..follower };
    follower.ops([settle(Q1, &[(0, 99)]), settle(Q2, &[(0, 99)])]);
    follower.checkpoint(follower.next);
    assert_eq!(follower.stored(), (0, 0));
}

#[test]
fn a_crash_in_the_middle_of_a_snapshot_leaves_the_old_state() {
    let (from, to, image) =
        (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let leader = populated(from.path());
    let mut follower = TestReplica::open(to.path());
    follower.ops([enqueue(5, 1, &[(&[Q1], "old")])]);
    follower.checkpoint(1);
    let fingerprint = follower.replica.fingerprint();
    let chunks: Vec<Bytes> = leader.replica.snapshot().unwrap().map(Result::unwrap).collect();
    assert!(chunks.len() > 3, "{} chunks", chunks.len());
    let mut writer = follower.replica.snapshot_writer().unwrap();
    for chunk in &chunks[..chunks.len() - 1] {
        writer.push(chunk.clone()).unwrap();
    }
    // Writing another blob flushes the column family, so the received data reaches the disk.
    follower.store.put_blob("x", b"y").unwrap();
    crash_image(to.path(), image.path());
    assert_eq!(writer.finish(), Err(StoreError::Snapshot("the end marker is missing")));
    let restarted = TestReplica::open(image.path());
    for world in [&follower, &restarted] {
        assert_eq!(world.replica.fingerprint(), fingerprint);
        assert_eq!(world.bodies(Q1), ["old"]);
    }
    // The failed attempt does not affect the next one.
    let mut writer = restarted.replica.snapshot_writer().unwrap();
    chunks.into_iter().for_each(|chunk| writer.push(chunk).unwrap());
    writer.finish().unwrap();
    assert_eq!(restarted.replica.fingerprint(), leader.replica.fingerprint());
    assert_eq!(restarted.load(Q2), leader.load(Q2));
}

#[test]
fn corrupt_missing_and_foreign_chunks_are_refused() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let leader = populated(from.path());
    let follower = TestReplica::open(to.path());
    let chunks: Vec<Bytes> = leader.replica.snapshot().unwrap().map(Result::unwrap).collect();
    let fingerprint = follower.replica.fingerprint();
    let refused = |change: &dyn Fn(&mut Vec<Bytes>)| {
        let mut chunks = chunks.clone();
        change(&mut chunks);
        let mut writer = follower.replica.snapshot_writer().unwrap();
        let outcome = chunks.into_iter().try_for_each(|chunk| writer.push(chunk));
        outcome.and_then(|()| writer.finish().map(|_| ())).unwrap_err()
    };
    let edit = |at: usize, byte: usize, to: u8| {
        move |chunks: &mut Vec<Bytes>| {
            let mut chunk = chunks[at].to_vec();
            chunk[byte] ^= to;
            chunks[at] = Bytes::from(chunk);
        }
    };
    assert_eq!(refused(&edit(1, 500, 1)), StoreError::Snapshot("a chunk is corrupt"));
    assert_eq!(refused(&edit(0, 5, 1)), StoreError::Snapshot("a chunk is corrupt"));
    assert_eq!(refused(&edit(0, 0, 2)), StoreError::Snapshot("unsupported format version"));
    let missing = StoreError::Snapshot("a chunk is missing or duplicated");
    assert_eq!(refused(&|chunks| drop(chunks.remove(1))), missing);
    assert_eq!(refused(&|chunks| chunks.swap(0, 1)), missing);
    assert_eq!(refused(&|chunks| drop(chunks.pop())), StoreError::Snapshot("the end marker is missing"));
    assert_eq!(refused(&|chunks| chunks.push(Bytes::new())), StoreError::Snapshot("a chunk is corrupt"));
    assert_eq!(follower.replica.fingerprint(), fingerprint);
    assert_eq!(follower.stored(), (0, 0));
}

#[derive(Clone, Debug)]
enum Step {
    Record(Record),
    Checkpoint { keep: u64 },
    Crash,
    Snapshot,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => any_record().prop_map(Step::Record),
        3 => (0_u64..5).prop_map(|keep| Step::Checkpoint { keep }),
        1 => Just(Step::Crash),
        1 => Just(Step::Snapshot),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Compares a replica with the naive model while, at random points, it is checkpointed, crashes, or is
    /// replaced by its snapshot on another node.
    #[test]
    fn replica_matches_reference_model(steps in proptest::collection::vec(any_step(), 1..40)) {
        let mut dir = tempfile::tempdir().unwrap();
        let mut world = TestReplica::open(dir.path());
        let mut naive = NaiveShard::default();
        for step in steps {
            match step {
                Step::Record(record) => prop_assert_eq!(world.record(&record), naive.apply(&record)),
                Step::Checkpoint { keep } => {
                    world.checkpoint(world.next.saturating_sub(1 + keep));
                }
                Step::Crash => {
                    let image = tempfile::tempdir().unwrap();
                    crash_image(dir.path(), image.path());
                    let fingerprint = world.replica.fingerprint();
                    world = TestReplica::open(image.path());
                    dir = image;
                    prop_assert_eq!(world.replica.fingerprint(), fingerprint);
                }
                Step::Snapshot => {
                    let other = tempfile::tempdir().unwrap();
                    let follower = TestReplica::open(other.path());
                    let mut writer = follower.replica.snapshot_writer().unwrap();
                    for chunk in world.replica.snapshot().unwrap() {
                        writer.push(chunk.unwrap()).unwrap();
                    }
                    let meta = writer.finish().unwrap();
                    if meta.applied.0 > 0 {
                        let log = follower.store.log(G).unwrap();
                        wait(|done| log.purge(meta.applied, Bytes::new(), done)).unwrap();
                    }
                    prop_assert_eq!(follower.replica.fingerprint(), world.replica.fingerprint());
                    world = TestReplica { next: meta.applied.0 + 1, ..follower };
                    dir = other;
                }
            }
            prop_assert_eq!(world.replica.opening_state(), naive.opening(world.next - 1));
            for (id, queue) in &naive.queues {
                prop_assert_eq!(&world.load(QueueId(*id)), &queue.messages);
                prop_assert_eq!(&history_of(&world.replica, QueueId(*id)), &queue.history);
            }
        }
        // Nothing leaks: an empty shard has an empty message store.
        for id in naive.queues.keys() {
            let erase = HistoryOp::Erase { lane: QueueId(*id), ranges: ranges(&[(1, u64::MAX)]) };
            world.ops([settle(QueueId(*id), &[(1, u64::MAX)]), Op::History(erase)]);
        }
        world.checkpoint(world.next - 1);
        prop_assert_eq!(world.stored(), (0, 0));
    }
}

#[test]
fn a_side_lane_marks_the_stores_of_the_sender_and_the_receiver() {
    fn is_marked(dir: &Path) -> bool {
        let families = rocksdb::DB::list_cf(&rocksdb::Options::default(), dir).unwrap();
        families.iter().any(|family| family == "groups_need_log_format_7")
    }
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (mut leader, follower) = (TestReplica::open(from.path()), TestReplica::open(to.path()));
    for (seq, lane, expected) in [(1, 0x200, false), (2, 0x201, true)] {
        let queue = QueueId(lane << 48 | 1);
        leader.ops([enqueue(1, seq, &[(&[queue], "state")])]);
        leader.checkpoint(seq);
        let mut writer = follower.replica.snapshot_writer().unwrap();
        leader.replica.snapshot().unwrap().for_each(|chunk| writer.push(chunk.unwrap()).unwrap());
        writer.finish().unwrap();
        assert_eq!(follower.load(queue), leader.load(queue));
        assert_eq!((is_marked(from.path()), is_marked(to.path())), (expected, expected), "lane {lane:#x}");
    }
    drop(leader);
    assert_eq!(TestReplica::open(from.path()).load(QueueId(0x201 << 48 | 1)).len(), 1);
}
