//! Streams in segment files, compared with a list of their messages across checkpoints, restarts and snapshots.

use std::path::{Path, PathBuf};

use proptest::prelude::*;
use warren_proto::shard::{Enqueue, EnqueuedMessage, Op, Record, StoredMessage};
use warren_types::chunk::{Chunk, ChunkBuilder, Entry, Origin, StoredOffset, chunk_message};
use warren_types::{LogIndex, Message, Position, QueueId, SessionId, ShortStr, UnixMillis};

use super::{SHARD, TestReplica};
use crate::kit::{Q1, Q2, enqueue, message, open, settle};

fn chunk(id: u64, records: u64, size: usize, offset: u64) -> Message {
    let mut builder = ChunkBuilder::new(b"producer");
    builder.set_origin(Origin { offset, time: UnixMillis(0) });
    (0..records)
        .for_each(|step| builder.push(id + step, None, Entry::Single(&vec![id.to_le_bytes()[0]; size])));
    chunk_message(ShortStr::default(), builder.finish().unwrap())
}

pub(super) fn files(dir: &Path) -> Vec<PathBuf> {
    let found = std::fs::read_dir(dir.join("streams").join(SHARD.0.to_string())).into_iter().flatten();
    let mut files: Vec<_> = found.map(|file| file.unwrap().path()).collect();
    files.sort();
    files
}

impl TestReplica {
    /// Publishes to `Q1` at a time that grows with the log, and returns what a read must return.
    fn publish(&mut self, messages: Vec<Message>) -> Vec<StoredMessage> {
        let (time, first_seq) = (UnixMillis(self.next * 10), self.next * 1000);
        let enqueued = (first_seq..).zip(messages.clone());
        let enqueued =
            enqueued.map(|(seq, message)| EnqueuedMessage { seq, queues: vec![Q1], message }).collect();
        let enqueue = Enqueue { session: SessionId(1), last_seq: first_seq + 999, messages: enqueued };
        let positions = self.record(&Record { time, ops: vec![Op::Enqueue(enqueue)] });
        let stored = positions.into_iter().zip(messages).filter(|(position, _)| position.0 > 0);
        stored
            .map(|(position, message)| StoredMessage { position, delivery_count: 0, time, message })
            .collect()
    }

    /// Installs a snapshot of `leader`, and returns its size.
    fn install(&self, leader: &Self) -> usize {
        let (mut reader, mut writer) =
            (leader.replica.snapshot().unwrap(), self.replica.snapshot_writer().unwrap());
        reader.omit(self.replica.held_ranges());
        let chunks: Vec<_> = reader.map(Result::unwrap).collect();
        chunks.iter().for_each(|chunk| writer.push(chunk.clone()).unwrap());
        writer.finish().unwrap();
        chunks.iter().map(|chunk| chunk.len()).sum()
    }

    fn read_stream(&self, mut after: Position, max_bytes: usize) -> Vec<StoredMessage> {
        let mut all = Vec::new();
        loop {
            let (loaded, is_end) = self.replica.load(Q1, after, 50, max_bytes).unwrap();
            assert!(is_end || !loaded.is_empty());
            after = loaded.last().map_or(after, |last| Position(end(last) - 1));
            all.extend(loaded);
            if is_end {
                return all;
            }
        }
    }
}

fn end(stored: &StoredMessage) -> u64 {
    stored.position.0 + u64::from(stored.message.records())
}

#[derive(Clone, Debug)]
enum Step {
    Chunk { records: u64, size: usize, gap: u64 },
    Messages(usize),
    StoreOffset(u64),
    Trim(u64),
    Checkpoint,
    Restart,
    Snapshot,
}

fn step() -> impl Strategy<Value = Step> {
    let (size, gap) =
        (prop_oneof![0..100_usize, 20_000..60_000_usize], prop_oneof![4 => Just(0), 1 => 1..50_u64]);
    prop_oneof![
        8 => (1..12_u64, size, gap).prop_map(|(records, size, gap)| Step::Chunk { records, size, gap }),
        3 => (1..6_usize).prop_map(Step::Messages),
        1 => any::<u64>().prop_map(Step::StoreOffset),
        1 => (0..3_000_000_u64).prop_map(Step::Trim),
        3 => Just(Step::Checkpoint),
        1 => Just(Step::Restart),
        1 => Just(Step::Snapshot),
    ]
}

fn check(world: &TestReplica, model: &[StoredMessage], stored_offset: Option<u64>) {
    assert!(world.read_stream(Position(0), 100_000) == model);
    for (index, stored) in model.iter().enumerate() {
        for after in [model.get(index.wrapping_sub(1)).map_or(0, |before| end(before) - 1), end(stored) - 2] {
            assert!(
                world.replica.load(Q1, Position(after), 1, 0).unwrap().0 == [stored.clone()],
                "after {after}"
            );
        }
        let located = world.replica.locate_chunks(Q1, Position(end(stored) - 2), 200_000);
        for (found, expected) in located.iter().zip(model.iter().skip(index)) {
            let mut data = vec![0; found.data.length];
            rustix::io::pread(found.data.file.as_fd(), &mut data, found.data.offset).unwrap();
            let chunk = Chunk::of(&expected.message).unwrap();
            assert!(
                (found.position, found.time, &data[..]) == (expected.position, expected.time, chunk.data)
            );
            assert_eq!(Chunk::parse(&found.trailer).unwrap().crc, chunk.crc);
        }
        let time = world.replica.time_at(Q1, stored.position).unwrap();
        assert!(time <= stored.time, "{time:?} at {:?}", stored.position);
        assert!(time == stored.time || world.replica.stream_bounds(Q1).segments > 0);
        let first = model.iter().find(|other| other.time >= stored.time).map(|first| first.position);
        assert_eq!(world.replica.seek_stream(Q1, UnixMillis(stored.time.0 - 1)).unwrap(), first);
    }
    assert_eq!(world.replica.seek_stream(Q1, UnixMillis(u64::MAX)).unwrap(), None);
    assert_eq!(world.replica.with_references(Q1, |_, offsets| offsets.get(b"reader")), stored_offset);
    let bytes: u64 = model.iter().map(|stored| stored.message.body.len() as u64).sum();
    assert_eq!(world.replica.stream_bounds(Q1).bytes, bytes);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 6,
        rng_seed: proptest::test_runner::RngSeed::Fixed(48),
        failure_persistence: None,
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_stream_matches_its_model(steps in proptest::collection::vec(step(), 60)) {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (mut world, mut model, mut stored_offset) = (TestReplica::open(dir.path()), Vec::new(), None);
        let copy = TestReplica::open(other.path());
        world.ops([Op::OpenStream { queue: Q1 }]);
        for step in steps {
            match step {
                Step::Chunk { records, size, gap } => {
                    let offset = model.last().map_or(0, |last| end(last) - 1) + gap;
                    model.extend(world.publish(vec![chunk(world.next * 100, records, size, offset)]));
                    assert_eq!(model.last().unwrap().position, Position(offset + 1));
                }
                Step::Messages(count) => model.extend(world.publish((0..count).map(|n| message(vec![1; n])).collect())),
                Step::StoreOffset(offset) => {
                    stored_offset = Some(offset);
                    let stored = StoredOffset { reference: b"reader", offset, is_producer: false }.into_message(ShortStr::default());
                    assert!(world.publish(vec![stored]).is_empty());
                }
                Step::Trim(max_bytes) => {
                    let head = world.replica.find_stream_head(Q1, Some(max_bytes), None).unwrap().unwrap();
                    world.ops([Op::TrimStream { queue: Q1, head }]);
                    while model.len() > 1 && model.iter().map(|one| one.message.body.len() as u64).sum::<u64>() > max_bytes {
                        model.remove(0);
                    }
                }
                Step::Checkpoint => {
                    world.checkpoint(world.next - 1);
                    check(&world, &model, stored_offset);
                    assert_eq!(files(dir.path()).len(), 2 * world.replica.stream_bounds(Q1).segments);
                }
                Step::Snapshot => {
                    copy.install(&world);
                    check(&copy, &model, stored_offset);
                    assert_eq!(files(other.path()).len(), 2 * copy.replica.stream_bounds(Q1).segments);
                }
                Step::Restart => {
                    // The segments are written, but the checkpoint that lists them is not.
                    drop(world.replica.checkpoint_part(warren_types::LogIndex(0), &mut 0).unwrap());
                    let fingerprint = world.replica.fingerprint();
                    drop(world);
                    world = TestReplica::open(dir.path());
                    assert_eq!(world.replica.fingerprint(), fingerprint);
                }
            }
        }
        check(&world, &model, stored_offset);
        copy.install(&world);
        check(&copy, &model, stored_offset);
        assert_eq!(copy.replica.fingerprint(), world.replica.fingerprint());
        world.ops([Op::DropQueue { queue: Q1 }]);
        world.checkpoint(world.next - 1);
        assert_eq!(files(dir.path()), Vec::<PathBuf>::new());
    }
}

#[test]
fn a_stream_continues_the_positions_of_its_older_messages() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    let mut model = world.publish(vec![message("a"), message("b")]);
    world.checkpoint(1);
    world.ops([Op::OpenStream { queue: Q1 }, Op::OpenStream { queue: Q2 }, settle(Q1, &[(1, 1)])]);
    model.extend(world.publish(vec![chunk(0, 3, 10, 0), message("c")]));
    world.checkpoint(3);
    assert_eq!(model.iter().map(|stored| stored.position.0).collect::<Vec<_>>(), [1, 2, 3, 6]);
    assert_eq!(world.read_stream(Position(0), 1000), model.split_off(1));
    let bounds = world.replica.stream_bounds(Q1);
    assert_eq!([bounds.first, bounds.last, bounds.next], [2, 6, 7].map(Position));
    assert_eq!(world.replica.memory().0, 1, "only the older messages have a run");
}

#[test]
fn retention_removes_the_positions_that_have_expired_despite_their_timestamps() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    world.ops([Op::OpenStream { queue: Q1 }]);
    world.publish(vec![chunk(0, 3, 10, 0), message("a")]);
    world.checkpoint(2);
    world.publish(vec![message("b"), message("c")]);
    for (first, head) in [(0, 1), (4, 4), (5, 5), (7, 6)] {
        let oldest = Some((UnixMillis(1), Position(first)));
        assert_eq!(world.replica.may_exceed_retention(Q1, None, oldest), head > 1);
        assert_eq!(world.replica.find_stream_head(Q1, None, oldest).unwrap().unwrap().position.0, head);
    }
}

#[test]
fn chunks_are_sent_from_their_file_only_once_they_are_known_to_be_intact() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    world.ops([Op::OpenStream { queue: Q1 }]);
    world.publish(vec![chunk(0, 3, 30_000, 0), chunk(3, 3, 30_000, 0)]);
    world.checkpoint(2);
    let located = |world: &TestReplica| world.replica.locate_chunks(Q1, Position(0), 1 << 20).len();
    assert_eq!(located(&world), 2);
    drop(world);
    let world = TestReplica::open(dir.path());
    assert_eq!(located(&world), 0);
    world.replica.load(Q1, Position(0), 1, 0).unwrap();
    assert_eq!(located(&world), 1);
}

#[test]
fn a_snapshot_leaves_out_the_messages_that_its_receiver_has() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (mut world, copy) = (TestReplica::open(dir.path()), TestReplica::open(other.path()));
    world.ops([Op::OpenStream { queue: Q1 }]);
    let mut model = world.publish((0..30).map(|id| chunk(id, 1, 100_000, 0)).collect());
    assert!(copy.install(&world) > 3_000_000);
    model.extend(world.publish(vec![chunk(30, 1, 1000, 0)]));
    assert!(copy.install(&world) < 2000);
    drop(copy);
    check(&TestReplica::open(other.path()), &model, None);
}

#[test]
fn a_damaged_segment_is_reported_and_never_read_as_data() {
    for (file, at) in [(0, 20), (1, 10), (1, 100)] {
        let dir = tempfile::tempdir().unwrap();
        let mut world = TestReplica::open(dir.path());
        world.ops([Op::OpenStream { queue: Q1 }]);
        world.publish(vec![chunk(0, 3, 100, 0)]);
        world.checkpoint(2);
        let path = files(dir.path()).swap_remove(file);
        let mut bytes = std::fs::read(&path).unwrap();
        *bytes.get_mut(at).unwrap() ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert!(world.replica.load(Q1, Position(0), 1, 0).unwrap_err().is_corruption());
        drop(world);
        std::fs::remove_file(&path).unwrap();
        assert!(open(dir.path()).replica(SHARD).unwrap_err().is_corruption());
    }
}

#[test]
fn a_checkpoint_of_many_streams_fails_if_their_files_cannot_be_synced() {
    let dir = tempfile::tempdir().unwrap();
    let mut world = TestReplica::open(dir.path());
    let streams: Vec<_> = (1..=20).map(QueueId).collect();
    streams.iter().for_each(|queue| world.ops([Op::OpenStream { queue: *queue }]));
    world.ops([enqueue(1, 1, &[(&streams[..], "first")])]);
    world.checkpoint(0);
    // This device accepts writes but no sync, and `syncfs` does not report that.
    for file in files(dir.path()) {
        std::fs::remove_file(&file).unwrap();
        std::os::unix::fs::symlink("/dev/null", &file).unwrap();
    }
    world.ops([enqueue(1, 2, &[(&streams[..], "second")])]);
    let error = world.replica.checkpoint_part(LogIndex(0), &mut { usize::MAX }).map(drop).unwrap_err();
    assert!(error.to_string().contains("failed to sync"), "{error}");
}
