//! Replicas on disk: checkpoints, crashes, moved bodies, snapshots.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

mod export;
mod scrub;
mod snapshots;
mod streams;

use std::path::Path;

use bytes::Bytes;
use warren_proto::shard::{Op, Record};
use warren_store::{LogEntry, Replica, Store, StoreError};
use warren_types::{LogIndex, Position, QueueId, ShardId, Term, UnixMillis};

use crate::kit::{G, Q1, Q2, append, crash_image, enqueue, entry, open, ranges, record, settle, wait};

const SHARD: ShardId = ShardId(1);

/// One node's replica of a shard, which appends records to its log and applies them.
struct TestReplica {
    store: Store,
    replica: Replica,
    next: u64,
}

impl TestReplica {
    fn open(dir: &Path) -> Self {
        let store = open(dir);
        let replica = store.replica(SHARD).unwrap();
        let log = store.log(G).unwrap();
        // Entries that the checkpoint does not cover come from the log.
        let (applied, _) = replica.applied();
        let mut next = applied.0 + 1;
        if let Some((_, last)) = log.first_last() {
            while next <= last.0 {
                for entry in log.read(LogIndex(next), LogIndex(last.0 + 1), 1 << 20).unwrap() {
                    replica.apply(entry.index, entry.term, entry.payload).unwrap();
                    next += 1;
                }
            }
        }
        Self { store, replica, next }
    }

    fn record(&mut self, record: &Record) -> Vec<Position> {
        let payload = record.encode();
        append(&self.store.log(G).unwrap(), vec![entry(self.next, payload.clone())]);
        let applied = self.replica.apply(LogIndex(self.next), Term(1), payload).unwrap();
        assert_eq!(applied.record, *record);
        self.next += 1;
        applied.positions
    }

    fn ops(&mut self, ops: impl Into<Vec<Op>>) {
        self.record(&record(ops));
    }

    fn checkpoint(&self, purge_up_to: u64) -> u64 {
        let part = self.replica.checkpoint_part(LogIndex(purge_up_to), &mut { usize::MAX }).unwrap();
        let purged = part.purge_up_to();
        self.store.checkpoint(vec![part]).unwrap();
        let log = self.store.log(G).unwrap();
        if log.first_last().is_some_and(|(first, _)| first <= purged) {
            wait(|done| log.purge(purged, Bytes::from("purged"), done)).unwrap();
        }
        purged.0
    }

    /// Returns the position, delivery count and body of every message in a queue.
    fn load(&self, queue: QueueId) -> Vec<(u64, u32, Bytes)> {
        self.load_by(queue, 7, 2000)
    }

    fn load_by(&self, queue: QueueId, max_messages: usize, max_bytes: usize) -> Vec<(u64, u32, Bytes)> {
        let mut all = Vec::new();
        let mut after = Position(0);
        loop {
            let (messages, end) = self.replica.load(queue, after, max_messages, max_bytes).unwrap();
            assert!(messages.len() <= max_messages);
            assert!(end || !messages.is_empty(), "neither messages nor the end");
            for stored in messages {
                assert!(stored.position > after);
                after = stored.position;
                assert_eq!(stored.message.exchange.as_str(), "amq.direct");
                assert_eq!(stored.message.routing_key.as_str(), "key");
                assert_eq!(stored.message.properties[..], [0, 0]);
                all.push((stored.position.0, stored.delivery_count, stored.message.body));
            }
            if end {
                return all;
            }
        }
    }

    fn bodies(&self, queue: QueueId) -> Vec<String> {
        self.load(queue).into_iter().map(|(_, _, body)| String::from_utf8(body.to_vec()).unwrap()).collect()
    }

    fn stored(&self) -> (u64, u64) {
        self.replica.stored().unwrap()
    }
}

#[test]
fn queue_lanes_stay_separate_across_a_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    // The leader keeps priorities, delayed messages and deduplication keys under the queue's number with a
    // lane in its top bits.
    let lane = QueueId(0xffff << 48 | Q1.0);
    world.ops([enqueue(1, 3, &[(&[Q1], "plain"), (&[lane], "a"), (&[lane], "b")])]);
    world.ops([settle(lane, &[(1, 1)])]);
    assert_eq!((world.bodies(Q1), world.bodies(lane)), (vec!["plain".to_owned()], vec!["b".to_owned()]));
    world.checkpoint(2);
    drop(world);
    let mut world = TestReplica::open(dir.path());
    assert_eq!((world.bodies(Q1), world.bodies(lane)), (vec!["plain".to_owned()], vec!["b".to_owned()]));
    world.ops([Op::DropQueue { queue: lane }]);
    world.checkpoint(3);
    assert_eq!((world.bodies(Q1), world.bodies(lane)), (vec!["plain".to_owned()], Vec::new()));
    assert_eq!(world.stored(), (1, 0));
}

#[test]
fn messages_are_loaded_from_the_log_in_order_and_in_pieces() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    world.ops([enqueue(1, 1, &[(&[Q1], "a"), (&[Q2], "x"), (&[Q1, Q2], "b"), (&[Q1], "c")])]);
    world.ops([enqueue(1, 5, &[(&[Q2], "y"), (&[Q1], "d")])]);
    assert_eq!(world.bodies(Q1), ["a", "b", "c", "d"]);
    assert_eq!(world.bodies(Q2), ["x", "b", "y"]);
    assert_eq!(world.bodies(QueueId(9)), [""; 0]);
    let (messages, end) = world.replica.load(Q1, Position(1), 2, 1000).unwrap();
    assert_eq!(messages.iter().map(|message| message.position.0).collect::<Vec<_>>(), [2, 3]);
    assert!(!end);
    // A message that exceeds the byte limit is returned alone.
    let (messages, end) = world.replica.load(Q1, Position(0), 10, 0).unwrap();
    assert_eq!((messages.len(), end), (1, false));
    world.ops([settle(Q1, &[(2, 3)]), Op::Return { queue: Q1, ranges: ranges(&[(4, 4)]) }]);
    assert_eq!(world.load(Q1), [(1, 0, Bytes::from("a")), (4, 1, Bytes::from("d"))]);
}

#[test]
fn the_time_at_a_position_is_that_of_the_next_live_message() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    for (time, seq) in [(10, 1), (20, 3), (30, 5)] {
        let ops = vec![enqueue(1, seq, &[(&[Q1], "a"), (&[Q1], "b")])];
        world.record(&Record { time: UnixMillis(time), ops });
    }
    world.ops([settle(Q1, &[(2, 3), (6, 6)])]);
    let times = |world: &TestReplica| {
        [0, 1, 2, 3, 4, 5, 6, 7].map(|at| world.replica.time_at(Q1, Position(at)).map_or(0, |time| time.0))
    };
    assert_eq!(times(&world), [10, 10, 20, 20, 20, 30, 0, 0]);
    world.checkpoint(4);
    drop(world);
    let world = TestReplica::open(dir.path());
    assert_eq!(times(&world), [10, 10, 20, 20, 20, 30, 0, 0]);
    assert_eq!(world.replica.time_at(Q2, Position(1)), None);
}

#[test]
fn a_repeated_publish_does_not_shift_the_messages_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    world.ops([enqueue(1, 1, &[(&[Q1], "a"), (&[Q1], "b")])]);
    world.ops([
        enqueue(2, 1, &[(&[Q1], "other")]),
        enqueue(1, 2, &[(&[Q1], "b again"), (&[Q1], "c")]),
        enqueue(2, 1, &[(&[Q1], "other again")]),
        enqueue(2, 2, &[(&[Q1], "more")]),
    ]);
    assert_eq!(world.bodies(Q1), ["a", "b", "other", "c", "more"]);
    world.checkpoint(2);
    assert_eq!(world.bodies(Q1), ["a", "b", "other", "c", "more"]);
}

#[test]
fn a_backlog_moved_at_a_purge_is_loaded_after_a_crash() {
    let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut world = TestReplica::open(dir.path());
    for index in 1..=20 {
        let seq = index * 2;
        world.ops([enqueue(
            1,
            seq,
            &[(&[Q1], &format!("own {index}")), (&[Q1, Q2], &format!("shared {index}"))],
        )]);
    }
    world.ops([settle(Q1, &[(1, 10)]), Op::Return { queue: Q1, ranges: ranges(&[(11, 12)]) }]);
    let before = (world.load(Q1), world.load(Q2));
    assert_eq!(before.0.len(), 30);
    assert_eq!(world.checkpoint(15), 15);
    assert_eq!((world.load(Q1), world.load(Q2)), before);
    // Positions 11 to 30 of Q1 and 1 to 15 of Q2 are live.
    assert_eq!(world.stored(), (35, 15));
    crash_image(dir.path(), image.path());

    let after = TestReplica::open(image.path());
    assert_eq!(after.store.log(G).unwrap().first_last(), Some((LogIndex(16), LogIndex(21))));
    assert_eq!((after.load(Q1), after.load(Q2)), before);
    assert_eq!(after.replica.fingerprint(), world.replica.fingerprint());
}

#[test]
fn bodies_are_freed_when_nothing_needs_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    for index in 1..=10 {
        world.ops([enqueue(1, index * 2, &[(&[Q1], "own"), (&[Q1, Q2], "shared")])]);
    }
    world.checkpoint(10);
    assert_eq!(world.stored(), (30, 10));
    // A shared body is kept as long as any message of its entry is live.
    world.ops([settle(Q1, &[(1, 20)])]);
    world.checkpoint(11);
    assert_eq!(world.stored(), (10, 10));
    world.ops([settle(Q2, &[(3, 4)])]);
    world.checkpoint(12);
    assert_eq!(world.stored(), (8, 8));
    assert_eq!(world.bodies(Q2).len(), 8);
    world.ops([Op::DropQueue { queue: Q2 }]);
    world.checkpoint(13);
    assert_eq!(world.stored(), (0, 0));
}

#[test]
fn bodies_recovered_after_a_restart_are_freed_too() {
    let dir = tempfile::tempdir().unwrap();
    {
        let mut world = TestReplica::open(dir.path());
        for index in 1..=10 {
            world.ops([enqueue(1, index * 2, &[(&[Q1], "own"), (&[Q1, Q2], "shared")])]);
        }
        world.checkpoint(7);
        world.store.shutdown();
    }
    let mut world = TestReplica::open(dir.path());
    world.ops([settle(Q1, &[(1, 20)]), settle(Q2, &[(1, 9)])]);
    world.checkpoint(11);
    assert_eq!(world.stored(), (1, 1));
    assert_eq!(world.bodies(Q2), ["shared"]);
}

#[test]
fn a_message_consumed_before_the_purge_is_never_moved() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    world.ops([enqueue(1, 1, &[(&[Q1], "a"), (&[Q1], "b")])]);
    world.ops([settle(Q1, &[(1, 2)])]);
    world.checkpoint(2);
    assert_eq!(world.stored(), (0, 0));
}

#[test]
fn the_log_is_releasable_up_to_the_first_live_body() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    assert_eq!(world.replica.releasable_up_to(), LogIndex(0));
    for seq in 1..=4 {
        world.ops([enqueue(1, seq, &[(&[Q1], "a")])]);
    }
    assert_eq!(world.replica.releasable_up_to(), LogIndex(0));
    world.ops([settle(Q1, &[(1, 2), (4, 4)])]);
    assert_eq!(world.replica.releasable_up_to(), LogIndex(2));
    assert_eq!(world.checkpoint(2), 2);
    assert_eq!(world.stored(), (0, 0), "nothing was moved for it");
    assert_eq!(world.checkpoint(3), 3);
    assert_eq!((world.stored(), world.replica.moved()), ((1, 0), LogIndex(3)));
    assert_eq!(world.replica.releasable_up_to(), LogIndex(5), "the rest of the log has no live messages");
    drop(world);
    assert_eq!(TestReplica::open(dir.path()).replica.releasable_up_to(), LogIndex(5));
}

#[test]
fn a_purge_waits_for_the_checkpoint_that_covers_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    for seq in 1..=5 {
        world.ops([enqueue(1, seq, &[(&[Q1], "a")])]);
    }
    let log = world.store.log(G).unwrap();
    let part = world.replica.checkpoint_part(LogIndex(3), &mut { usize::MAX }).unwrap();
    assert_eq!((part.applied(), part.purge_up_to()), (LogIndex(5), LogIndex(3)));
    let refused = StoreError::PurgeTooFar { group: G, up_to: LogIndex(3), durable: LogIndex(0) };
    assert_eq!(wait(|done| log.purge(LogIndex(3), Bytes::new(), done)), Err(refused));
    // Between taking the part and writing it, all messages can still be read.
    assert_eq!(world.bodies(Q1).len(), 5);
    world.ops([settle(Q1, &[(1, 1)])]);
    world.store.checkpoint(vec![part]).unwrap();
    assert_eq!(world.replica.durable_applied(), LogIndex(5));
    wait(|done| log.purge(LogIndex(3), Bytes::new(), done)).unwrap();
    assert!(wait(|done| log.purge(LogIndex(4), Bytes::new(), done)).is_err());
    assert_eq!(world.bodies(Q1).len(), 4);
    // Messages settled meanwhile are freed by the next checkpoint.
    world.checkpoint(3);
    assert_eq!(world.stored(), (2, 0));
}

#[test]
fn a_part_that_was_never_written_stops_further_checkpoints() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    world.ops([enqueue(1, 1, &[(&[Q1], "a")])]);
    drop(world.replica.checkpoint_part(LogIndex(1), &mut { usize::MAX }).unwrap());
    let refused = world.replica.checkpoint_part(LogIndex(1), &mut { usize::MAX }).unwrap_err();
    assert_eq!(refused, StoreError::CheckpointLost(SHARD));
    assert!(refused.is_fatal());
}

#[test]
fn one_flush_serves_many_shards() {
    let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(dir.path());
    let replicas: Vec<Replica> = (1..=16).map(|shard| store.replica(ShardId(shard)).unwrap()).collect();
    for replica in &replicas {
        let payload = record([enqueue(1, 1, &[(&[Q1], "a")])]).encode();
        replica.apply(LogIndex(1), Term(3), payload).unwrap();
        replica.set_applied_with(LogIndex(2), Term(3), Bytes::from("members")).unwrap();
    }
    let parts = replicas
        .iter()
        .map(|replica| replica.checkpoint_part(LogIndex(0), &mut { usize::MAX }).unwrap())
        .collect();
    store.checkpoint(parts).unwrap();
    crash_image(dir.path(), image.path());
    let after = open(image.path());
    for replica in &replicas {
        let found = after.replica(replica.shard()).unwrap();
        assert_eq!(found.applied(), (LogIndex(2), Term(3)));
        assert_eq!(found.raft_meta(), "members");
        assert_eq!(found.fingerprint(), replica.fingerprint());
    }
}

#[test]
fn blobs_are_saved_whole_and_checked() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = open(dir.path());
        assert_eq!(store.get_blob("identity").unwrap(), None);
        store.put_blob("identity", b"node 7").unwrap();
        store.put_blob("identity", &vec![9; 3 << 20]).unwrap();
        store.put_blob("other", b"").unwrap();
    }
    let store = open(dir.path());
    assert_eq!(store.get_blob("identity").unwrap().unwrap(), vec![9; 3 << 20]);
    assert_eq!(store.get_blob("other").unwrap().unwrap(), "");
}

#[test]
fn a_record_of_another_version_stops_the_replica() {
    let dir = tempfile::tempdir().unwrap();
    let world = TestReplica::open(dir.path());
    let error = world.replica.apply(LogIndex(1), Term(1), Bytes::from_static(&[8, 2])).unwrap_err();
    assert!(matches!(error, StoreError::Record { .. }), "{error}");
    assert_eq!(world.replica.applied(), (LogIndex(0), Term(0)));
}

#[test]
fn corrupt_state_is_detected_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    {
        let mut world = TestReplica::open(dir.path());
        world.ops([enqueue(1, 1, &[(&[Q1], "a"), (&[Q1], "b")])]);
        world.checkpoint(0);
        world.store.shutdown();
    }
    {
        let options = rocksdb::Options::default();
        let db = rocksdb::DB::open_cf(&options, dir.path(), ["default", "state"]).unwrap();
        let family = db.cf_handle("state").unwrap();
        let key = [
            &1_u32.to_be_bytes()[..],
            &1_u32.to_be_bytes(),
            b"R",
            &1_u64.to_be_bytes(),
            &1_u64.to_be_bytes(),
        ];
        let key = key.concat();
        let mut value = db.get_cf(family, &key).unwrap().unwrap();
        value[9] ^= 1;
        db.put_cf(family, &key, value).unwrap();
    }
    let outcome = open(dir.path()).replica(SHARD);
    assert!(matches!(outcome, Err(StoreError::CorruptState { .. })), "{outcome:?}");
}

#[test]
fn non_record_entries_are_not_decoded_as_records() {
    let dir = tempfile::tempdir().unwrap();
    let world = TestReplica::open(dir.path());
    let blank = LogEntry { kind: 1, ..entry(1, "") };
    append(&world.store.log(G).unwrap(), vec![blank.clone()]);
    world.replica.set_applied(LogIndex(1), Term(1)).unwrap();
    assert_eq!(world.store.log(G).unwrap().get(LogIndex(1)).unwrap(), Some(blank));
    assert_eq!(world.checkpoint(1), 1);
}

/// Returns the shard's range of log entries, and its numbers of messages and shared bodies in the message
/// store.
fn kept(store: &Store) -> (Option<(LogIndex, LogIndex)>, (u64, u64)) {
    (store.log(G).unwrap().first_last(), store.replica(SHARD).unwrap().stored().unwrap())
}

#[test]
fn a_deleted_replica_keeps_its_vote_and_guard_and_reopens_empty() {
    let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut world = TestReplica::open(dir.path());
    let vote = Bytes::from_static(b"my vote");
    wait(|done| world.store.log(G).unwrap().save_vote(vote.clone(), done)).unwrap();
    for seq in 1..=20 {
        world.ops([enqueue(1, seq, &[(&[Q1, Q2], "in both"), (&[Q1], "in one")])]);
    }
    world.checkpoint(10);
    world.ops([enqueue(1, 41, &[(&[Q1], "later")])]);
    assert_ne!(kept(&world.store), (None, (0, 0)));
    let TestReplica { store, replica, .. } = world;
    drop(replica);
    store.begin_replica_deletion(SHARD, b"guard").unwrap();
    wait(|done| store.log(G).unwrap().forget(done)).unwrap();
    store.finish_replica_deletion(SHARD).unwrap();
    crash_image(dir.path(), image.path());
    for store in [store, open(image.path())] {
        assert_eq!(kept(&store), (None, (0, 0)));
        let log = store.log(G).unwrap();
        assert_eq!((log.vote(), log.purged(), log.committed()), (Some(vote.clone()), None, None));
        assert_eq!(store.replica(SHARD).unwrap().applied(), (LogIndex(0), Term(0)));
        assert_eq!(store.guard(SHARD).unwrap().as_deref(), Some(&b"guard"[..]));
        assert_eq!(store.guard(ShardId(2)).unwrap(), None);
    }
}

#[test]
fn a_lagging_replica_gets_its_disk_space_back_without_further_entries() {
    let dir = tempfile::tempdir().unwrap();
    let options = warren_store::StoreOptions { log_segment_bytes: 64 << 10, ..crate::kit::small() };
    let store = Store::open(dir.path(), options).unwrap();
    // An entry of an idle group pins the oldest segment.
    let idle = store.log(warren_types::GroupId(7)).unwrap();
    append(&idle, vec![entry(1, "idle")]);
    let mut world = TestReplica { replica: store.replica(SHARD).unwrap(), store, next: 1 };
    let body = "x".repeat(30 << 10);
    for sequence in 1..=40 {
        world.ops([enqueue(1, sequence, &[(&[Q1], &body)])]);
    }
    world.checkpoint(0);

    let leader =
        warren_store::shard::LiveSet { applied: LogIndex(99), queues: [(Q1, vec![(40, 70)])].into() };
    assert_eq!(world.replica.settle_ahead(&leader), 39);
    assert!(world.replica.has_changed_queues());
    world.checkpoint(world.replica.releasable_up_to().0);
    let segments = || world.store.metrics().log_segments.unwrap();
    assert!(segments() >= 20, "{}", segments());
    while world.store.can_shrink_log() {
        wait(|done| world.store.shrink_log(done)).unwrap();
    }
    assert!(segments() <= 5, "{}", segments());

    drop((world, idle));
    let world = TestReplica::open(dir.path());
    assert_eq!(world.load(Q1), [(40, 0, Bytes::from(body))]);
    assert_eq!(crate::kit::all(&world.store.log(warren_types::GroupId(7)).unwrap()), [entry(1, "idle")]);
}

#[test]
fn a_small_share_of_a_log_entry_is_loaded_as_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestReplica::open(dir.path());
    node.ops([enqueue(1, 1, &[(&[Q1], &"j".repeat(50_000)), (&[Q2], "note")])]);
    // Two loads of the same entry return the same address, unless they copy the message.
    let is_shared = |queue| {
        let (one, other) = (node.load(queue), node.load(queue));
        one.first().unwrap().2.as_ptr() == other.first().unwrap().2.as_ptr()
    };
    assert!(is_shared(Q1), "the large message was copied");
    assert!(!is_shared(Q2), "the small message pins its entry");
}
