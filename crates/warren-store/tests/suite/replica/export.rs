//! Logical exports: a replica with other log indexes must rebuild the same state, and then apply the same records with
//! the same results.

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use warren_proto::shard::{
    Enqueue, EnqueuedMessage, Import, Op, Record, STANDBY_CURSOR, STANDBY_SEAL, StoredMessage, staging_queue,
};
use warren_store::ExportBase;
use warren_types::chunk::{ChunkBuilder, Entry, Origin, StoredOffset, chunk_message};
use warren_types::{LogIndex, Message, Position, QueueId, SessionId, ShortStr, UnixMillis};

use super::TestReplica;
use crate::kit::{Q1, Q2, any_record, enqueue, history_of, message, ranges, settle};

/// The queues of [`any_record`], any of which may become a stream, and one that is a stream from the start.
const QUEUES: [QueueId; 4] = [QueueId(1), QueueId(2), QueueId(3), STREAM];
const STREAM: QueueId = QueueId(4);

impl TestReplica {
    fn digest(&self) -> (u64, u64) {
        self.replica.export().unwrap().digest().unwrap()
    }

    fn exported(&self) -> Vec<Record> {
        self.replica.export().unwrap().map(|encoded| Record::decode(encoded.unwrap()).unwrap()).collect()
    }

    fn import(&mut self, from: &Self) {
        for record in from.exported() {
            self.record(&record);
        }
    }

    /// Imports the first `records` of an export. Returns the base for the next one, and the records' size.
    fn resume(&mut self, from: &Self, base: Option<ExportBase>, records: usize) -> (ExportBase, usize) {
        let (mut export, mut bytes) = (from.replica.export_from(base).unwrap(), 0);
        for encoded in export.by_ref().take(records).map(Result::unwrap) {
            bytes += encoded.len();
            self.record(&Record::decode(encoded).unwrap());
        }
        (ExportBase { applied: export.applied(), bookmark: export.bookmark() }, bytes)
    }

    fn checkpoint_all(&self) {
        self.checkpoint(self.next - 1);
    }

    fn stored_messages(&self, queue: QueueId) -> Vec<StoredMessage> {
        let mut all: Vec<StoredMessage> = Vec::new();
        loop {
            let last =
                |last: &StoredMessage| Position(last.position.0 + u64::from(last.message.records()) - 1);
            let (loaded, is_end) =
                self.replica.load(queue, all.last().map_or(Position(0), last), 50, 1 << 20).unwrap();
            all.extend(loaded);
            if is_end {
                return all;
            }
        }
    }

    /// Returns a record with these messages, whose sequence numbers are new.
    fn publishing(&self, messages: Vec<(Vec<QueueId>, Message)>) -> Record {
        let first = self.next * 1_000_000;
        let last_seq = first + messages.len() as u64;
        let messages =
            (first..).zip(messages).map(|(seq, (queues, message))| EnqueuedMessage { seq, queues, message });
        let enqueue = Enqueue { session: SessionId(9), last_seq, messages: messages.collect() };
        Record { time: UnixMillis(1), ops: vec![Op::Enqueue(enqueue)] }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Record(Record),
    /// Messages for several queues, which may list one twice. Large ones make the export take several records.
    Publish(Vec<(Vec<QueueId>, usize)>),
    Chunk {
        producer: u8,
        records: u64,
        origin: Origin,
    },
    StoreOffset {
        name: u8,
        offset: u64,
        is_producer: bool,
    },
    OpenStream(QueueId),
    Trim(QueueId, u64),
    /// A checkpoint that leaves this many entries in the log.
    Checkpoint(u64),
    Restart,
}

fn steps(max: usize) -> impl Strategy<Value = Vec<(Step, u64)>> {
    let queue = || proptest::sample::select(&QUEUES[..]);
    let size = prop_oneof![8 => 0..40_usize, 1 => Just(400_000)];
    let origin = (prop_oneof![Just(0), 0..200_u64], 0..4_u64)
        .prop_map(|(offset, time)| Origin { offset, time: UnixMillis(time) });
    let step = prop_oneof![
        12 => any_record().prop_map(Step::Record),
        6 => proptest::collection::vec((proptest::collection::vec(queue(), 1..4), size), 1..5).prop_map(Step::Publish),
        4 => (0..3_u8, 1..5_u64, origin).prop_map(|(producer, records, origin)| Step::Chunk { producer, records, origin }),
        2 => (0..3_u8, 0..99_u64, any::<bool>())
            .prop_map(|(name, offset, is_producer)| Step::StoreOffset { name, offset, is_producer }),
        1 => proptest::sample::select(&QUEUES[1..]).prop_map(Step::OpenStream),
        2 => (queue(), 0..2000_u64).prop_map(|(queue, bytes)| Step::Trim(queue, bytes)),
        3 => (0..4_u64).prop_map(Step::Checkpoint),
        1 => Just(Step::Restart),
    ];
    // The second number is the record's time, which may go back.
    proptest::collection::vec((step, 0..5_u64), 0..max)
}

/// A replica that can restart.
struct Node {
    world: Option<TestReplica>,
    dir: tempfile::TempDir,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { world: Some(TestReplica::open(dir.path())), dir }
    }

    fn get(&mut self) -> &mut TestReplica {
        self.world.as_mut().unwrap()
    }

    fn restart(&mut self) {
        self.world = None;
        self.world = Some(TestReplica::open(self.dir.path()));
    }

    /// Carries out a step that is local to a replica. Returns false for any other.
    fn maintain(&mut self, step: &Step) -> bool {
        if let Step::Checkpoint(kept) = step {
            let world = self.get();
            world.checkpoint(world.next.saturating_sub(1 + kept));
        } else if let Step::Restart = step {
            self.restart();
        }
        matches!(step, Step::Checkpoint(_) | Step::Restart)
    }

    /// Returns the record that a leader would propose for a step.
    fn propose(&mut self, (step, time): &(Step, u64)) -> Record {
        let (world, name) = (self.get(), ShortStr::default());
        let only = |op| Record { ops: vec![op], ..Record::default() };
        let record = match step.clone() {
            Step::Record(record) => record,
            Step::Publish(messages) => {
                let fill = world.next.to_le_bytes()[0];
                let with_body = |(mut queues, size): (Vec<QueueId>, usize)| {
                    // Routing lists a stream once.
                    queues.sort();
                    queues.dedup_by(|a, b| a == b && *a != Q1);
                    (queues, message(vec![fill; size]))
                };
                world.publishing(messages.into_iter().map(with_body).collect())
            }
            Step::Chunk { producer, records, origin } => {
                let mut builder = ChunkBuilder::new(&[producer]);
                builder.set_origin(origin);
                (0..records).for_each(|id| builder.push(world.next * 10 + id, None, Entry::Single(b"entry")));
                world.publishing(vec![(vec![STREAM], chunk_message(name, builder.finish().unwrap()))])
            }
            Step::StoreOffset { name: reference, offset, is_producer } => {
                let stored = StoredOffset { reference: &[reference], offset, is_producer }.into_message(name);
                world.publishing(vec![(vec![STREAM], stored)])
            }
            Step::OpenStream(queue) => only(Op::OpenStream { queue }),
            Step::Trim(queue, bytes) => {
                let head = world.replica.find_stream_head(queue, Some(bytes), None).unwrap();
                head.map_or_else(Record::default, |head| only(Op::TrimStream { queue, head }))
            }
            Step::Checkpoint(_) | Step::Restart => Record::default(),
        };
        Record { time: UnixMillis(*time), ..record }
    }

    fn run(&mut self, steps: &[(Step, u64)]) {
        self.get().ops([Op::OpenStream { queue: STREAM }]);
        for step in steps {
            if !self.maintain(&step.0) {
                let record = self.propose(step);
                self.get().record(&record);
            }
        }
    }
}

/// Compares two replicas through their reads, independently of the digest, and then by their digests.
fn assert_same(a: &TestReplica, b: &TestReplica) {
    let opening = |world: &TestReplica| {
        let mut opening = world.replica.opening_state();
        opening.applied = LogIndex(0);
        // The sizes of partly settled runs are estimates, and the ages of producers are only relative.
        opening.queues.iter_mut().for_each(|queue| (queue.live_bytes, queue.maybe_delivered_bytes) = (0, 0));
        opening.streams.iter_mut().for_each(|stream| stream.producers = Default::default());
        opening
    };
    assert_eq!(opening(a), opening(b));
    let mut messages = 0;
    for queue in QUEUES {
        let stored = a.stored_messages(queue);
        assert!(stored == b.stored_messages(queue), "the messages of queue {queue} differ");
        assert_eq!(history_of(&a.replica, queue), history_of(&b.replica, queue));
        messages += stored.iter().map(|stored| u64::from(stored.message.records())).sum::<u64>();
        let references = |world: &TestReplica| {
            world.replica.with_references(queue, |producers, offsets| {
                [producers, offsets]
                    .map(|all| all.iter().map(|(name, value)| (name.to_vec(), value)).collect::<Vec<_>>())
            })
        };
        assert_eq!(references(a), references(b));
    }
    let digest = a.digest();
    assert_eq!((b.digest(), digest.1), (digest, messages));
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: std::env::var("PROPTEST_CASES").map_or(32, |cases| cases.parse().unwrap()),
        rng_seed: RngSeed::Fixed(52),
        ..ProptestConfig::default()
    })]

    #[test]
    fn an_imported_replica_equals_its_source_and_stays_equal(
        before in steps(60),
        unrelated in steps(25),
        between in steps(12),
        after in steps(30),
    ) {
        let (mut a, mut b) = (Node::new(), Node::new());
        a.run(&before);
        b.run(&unrelated);
        let export = a.get().replica.export().unwrap();
        assert_eq!(export.applied().0, a.get().next - 1);
        // The source moves on, and purges its log, before the export is read.
        let mut missed = Vec::new();
        for step in &between {
            let record = a.propose(step);
            missed.push((a.get().record(&record), record));
        }
        a.get().checkpoint_all();
        let mut interruptions = between.iter().cycle();
        for encoded in export {
            b.get().record(&Record::decode(encoded.unwrap()).unwrap());
            interruptions.next().map(|(step, _)| b.maintain(step));
        }
        for (positions, record) in missed {
            assert_eq!(b.get().record(&record), positions);
        }
        assert_same(a.get(), b.get());
        for step in &after {
            if !b.maintain(&step.0) {
                let record = a.propose(step);
                assert_eq!(a.get().record(&record), b.get().record(&record));
            }
        }
        assert_same(a.get(), b.get());
        b.get().checkpoint_all();
        b.restart();
        assert_same(a.get(), b.get());
        // An empty shard's export leaves nothing behind on disk.
        b.get().record(&Record { ops: vec![Op::Import(Import::Reset)], ..Record::default() });
        b.get().checkpoint_all();
        assert_eq!(b.get().stored(), (0, 0));
    }

    #[test]
    fn an_import_that_is_resumed_from_later_states_equals_its_source(
        unrelated in steps(10),
        rounds in proptest::collection::vec((steps(30), 1..3_usize, steps(6)), 1..4),
        last in steps(20),
    ) {
        let (mut a, mut b, mut base) = (Node::new(), Node::new(), None);
        b.run(&unrelated);
        for (changes, records, interruptions) in rounds.into_iter().chain([(last, usize::MAX, Vec::new())]) {
            a.run(&changes);
            base = Some(b.get().resume(a.get(), base, records).0);
            for (step, _) in &interruptions {
                b.maintain(step);
            }
        }
        assert_same(a.get(), b.get());
        b.get().checkpoint_all();
        b.restart();
        assert_same(a.get(), b.get());
    }
}

#[test]
fn an_export_that_is_interrupted_after_every_record_sends_each_body_once() {
    let (mut a, mut b, mut base, mut sent) = (Node::new(), Node::new(), None, 0);
    a.run(&vec![(Step::Publish(vec![(vec![Q1], 600_000), (vec![STREAM], 600_000)]), 1); 4]);
    for _ in 0..5 {
        let (next, bytes) = b.get().resume(a.get(), base, 1);
        (base, sent) = (Some(next), sent + bytes);
        a.get().checkpoint_all();
        a.restart();
    }
    assert_same(a.get(), b.get());
    assert_eq!(sent / 600_000, 8);
}

#[test]
fn the_digest_notices_every_difference() {
    let digest = |body: &str, time, extra: &[Op]| {
        let mut node = Node::new();
        let ops =
            vec![Op::OpenStream { queue: STREAM }, enqueue(1, 1, &[(&[Q1], "first"), (&[Q1, Q2], body)])];
        node.get().record(&Record { time: UnixMillis(time), ops });
        node.get().ops(extra);
        node.get().digest().0
    };
    let body = "a body of some length";
    let to_stream = |body| [enqueue(1, 3, &[(&[STREAM], body)])];
    let all = [
        digest(body, 1, &[]),
        digest("a bodY of some length", 1, &[]),
        digest("a body of some lenGth", 1, &[]),
        digest(body, 2, &[]),
        digest(body, 1, &[settle(Q2, &[(1, 1)])]),
        digest(body, 1, &[Op::Return { queue: Q1, ranges: ranges(&[(1, 1)]) }]),
        digest(body, 1, &[Op::Return { queue: Q1, ranges: ranges(&[(2, 2)]) }]),
        digest(body, 1, &[Op::Reserve { queue: Q1, up_to: Position(1) }]),
        digest(body, 1, &[Op::MarkUsed { queue: Q1 }]),
        digest(body, 1, &[Op::CloseSession { session: SessionId(1) }]),
        digest(body, 1, &[Op::Refuse { session: SessionId(1), learned: 0, sequences: vec![2] }]),
        digest(body, 1, &to_stream("a")),
        digest(body, 1, &to_stream("c")),
    ];
    assert_eq!(std::collections::BTreeSet::from(all).len(), all.len(), "{all:x?}");
    assert_eq!(digest(body, 1, &[]), all[0]);
}

#[test]
fn the_reserved_queues_and_sessions_stay_local() {
    let (mut a, mut b) = (Node::new(), Node::new());
    let staging = staging_queue(3);
    let empty = a.get().digest();
    a.get().ops([enqueue(STANDBY_SEAL.0, 1, &[(&[staging], "theirs"), (&[staging_queue(4)], "theirs")])]);
    assert_eq!(a.get().digest(), empty);
    assert_eq!(a.get().exported(), [Record { ops: vec![Op::Import(Import::Reset)], ..Record::default() }]);
    let delayed = QueueId(0x8000 << 48 | 1);
    b.get().ops([enqueue(STANDBY_CURSOR.0, 7, &[(&[staging], "ours")])]);
    b.get().ops([enqueue(1, 1, &[(&[Q1, delayed], "old")])]);
    b.get().checkpoint_all();
    b.get().import(a.get());
    b.get().checkpoint_all();
    b.restart();
    assert_eq!(b.get().bodies(staging), ["ours"]);
    assert_eq!(b.get().stored(), (1, 0));
    let cursor = Enqueue { session: STANDBY_CURSOR, last_seq: 8, messages: Vec::new() };
    b.get().ops([Op::Enqueue(cursor)]);
    let opening = b.get().replica.opening_state();
    assert_eq!((opening.sessions, opening.queues.len()), (vec![(STANDBY_CURSOR, 8)], 1));
}

#[test]
fn a_shared_body_is_exported_and_stored_once() {
    let (mut a, mut b) = (Node::new(), Node::new());
    let queues: Vec<QueueId> = (1..=50).map(QueueId).collect();
    let body = "x".repeat(100_000);
    a.get().ops([enqueue(1, 1, &[(&[Q2], "own"), (&queues, &body), (&[Q1], "own")])]);
    a.get().checkpoint_all();
    a.get().ops([enqueue(1, 4, &[(&queues, &body)])]);
    let bytes: usize = a.get().replica.export().unwrap().map(|record| record.unwrap().len()).sum();
    assert!(bytes < 210_000, "{bytes}");
    b.get().import(a.get());
    b.get().checkpoint_all();
    assert_eq!(b.get().stored(), (102, 2));
    assert_eq!(b.get().digest(), a.get().digest());
}

#[test]
fn many_queues_and_messages_take_records_of_about_one_mebibyte() {
    let (mut a, mut b) = (Node::new(), Node::new());
    let count = std::env::var("WARREN_EXPORT_MESSAGES").map_or(40_000_u64, |count| count.parse().unwrap());
    for batch in 0..count / 1000 {
        // Half of the messages are in one queue, and the others each have their own.
        let queue =
            |index: u64| if index.is_multiple_of(2) { Q1 } else { QueueId(10 + batch * 1000 + index) };
        let messages = (0..1000).map(|index| (vec![queue(index)], message(vec![1; 50]))).collect();
        let record = a.get().publishing(messages);
        a.get().record(&record);
    }
    a.get().checkpoint(count / 2000);
    let records: Vec<Bytes> = a.get().replica.export().unwrap().map(Result::unwrap).collect();
    let sizes: Vec<usize> = records.iter().map(Bytes::len).collect();
    let full = sizes.split_last().unwrap().1;
    assert!(full.len() > 1 && full.iter().all(|size| size.abs_diff(1 << 20) < 200), "{sizes:?}");
    for record in records {
        b.get().record(&Record::decode(record).unwrap());
    }
    let digest = a.get().digest();
    assert_eq!((b.get().digest(), digest.1), (digest, count));
}

#[test]
fn a_reset_deletes_the_segments_of_a_stream_that_it_opens_again() {
    let (mut a, mut b) = (Node::new(), Node::new());
    a.get().ops([Op::OpenStream { queue: Q1 }, enqueue(1, 1, &[(&[Q1], "new")])]);
    b.get().ops([Op::OpenStream { queue: Q1 }, enqueue(1, 1, &[(&[Q1], "old"), (&[Q1], "older")])]);
    b.get().checkpoint_all();
    let old = super::streams::files(b.dir.path());
    b.get().import(a.get());
    assert_eq!(b.get().bodies(Q1), ["new"]);
    b.get().checkpoint_all();
    assert!(old.len() == 2 && old.iter().all(|file| !file.exists()), "{old:?}");
    b.restart();
    assert_eq!(b.get().bodies(Q1), ["new"]);
}

#[test]
fn the_messages_after_an_entry_are_found_after_a_checkpoint_and_a_restart() {
    let mut node = Node::new();
    node.get().ops([enqueue(1, 1, &[(&[Q1, Q2], "shipped")]), Op::OpenStream { queue: STREAM }]);
    node.get().ops([enqueue(1, 2, &[(&[Q1], "unshipped")])]);
    node.get().checkpoint_all();
    node.restart();
    let replica = &node.get().replica;
    let first =
        |queue, index| replica.first_position_after(queue, LogIndex(index)).map(|position| position.0);
    assert_eq!([first(Q1, 0), first(Q1, 1), first(Q1, 2), first(Q2, 1)], [Some(1), Some(2), None, None]);
    let next = [0, 2, 3, 5].map(|from| replica.next_queue(QueueId(from)));
    assert_eq!(next, [Some(Q1), Some(Q2), Some(STREAM), None]);
}
