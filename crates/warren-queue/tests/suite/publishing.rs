//! Tests how a leader batches, confirms and deduplicates publishes.

use warren_proto::session::{HomeFrame, LeaderFrame, SessionRequest};
use warren_proto::shard::Op;
use warren_types::{Position, QueueId};

use crate::kit::*;

#[test]
fn a_publish_is_confirmed_only_when_its_record_is_applied() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.hold = true;
    bench.publish(1, &["a", "b"]);
    assert_eq!(bench.marks(1).0, 0);
    bench.commit(1);
    assert_eq!(bench.marks(1).0, 2);
}

#[test]
fn publishes_that_wait_for_a_slot_become_one_record() {
    let mut bench =
        Bench::with(warren_queue::LeaderConfig { proposals_in_flight: 1, ..config() }, Directory::with([1]));
    bench.attach(1, 1, 1);
    bench.attach(2, 2, 1);
    bench.hold = true;
    for (key, text) in [(1, "a"), (1, "b"), (2, "x"), (1, "c")] {
        bench.publish(key, &[text]);
    }
    assert_eq!(bench.pending.len(), 1);
    bench.commit(1);
    assert_eq!(bench.pending.len(), 1);
    assert_eq!(bench.pending[0].ops.len(), 2, "one Enqueue a session: {:?}", bench.pending[0]);
    bench.commit(1);
    assert_eq!((bench.marks(1).0, bench.marks(2).0), (3, 1));
}

#[test]
fn publishes_at_a_steady_rate_share_records() {
    let config = warren_queue::LeaderConfig { publish_within_ms: 2, ..config() };
    let mut bench = Bench::with(config, Directory::with([1]));
    bench.attach(1, 1, 1);
    for number in 1..=2000_u64 {
        bench.publish(1, &[&number.to_string()]);
        bench.wait(1);
    }
    bench.wait(2);
    assert_eq!((bench.marks(1).0, bench.counts()), (2000, (2000, 0)));
    let records = bench.records.len();
    assert!((600..1200).contains(&records), "{records}");
}

#[test]
fn acks_wait_briefly_to_share_a_record_with_a_publish() {
    let config = warren_queue::LeaderConfig { settle_deferrable_ms: 10, ..config() };
    let mut bench = Bench::with(config, Directory::with([1]));
    bench.attach(1, 1, 1);
    bench.frame(1, HomeFrame::Subscribe(consumer(7, 0)));
    bench.publish(1, &["a", "b", "c"]);
    assert_eq!(bench.delivered(1, 7), ["a", "b", "c"]);
    let before = bench.records.len();
    bench.settle(1, &[range(1, 1)]);
    assert_eq!((bench.records.len(), bench.marks(1).1), (before, 0));
    assert_eq!(bench.counts(), (0, 2), "it counts at once");
    bench.publish(1, &["d"]);
    let settles = |op: &Op| matches!(op, Op::Settle { .. });
    assert!(bench.records.last().unwrap().ops.iter().any(settles), "{:?}", bench.records);
    assert_eq!((bench.records.len(), bench.marks(1).1), (before + 1, 1));

    bench.settle(1, &[range(2, 2)]);
    bench.now.0 += 9;
    bench.settle(1, &[range(3, 3)]);
    assert_eq!((bench.records.len(), bench.marks(1).1), (before + 1, 0));
    assert_eq!(bench.leader.batch_deadline(), Some(warren_types::UnixMillis(bench.now.0 + 1)));
    bench.now.0 += 1;
    bench.flush();
    assert_eq!((bench.records.len(), bench.marks(1).1), (before + 2, 3));
    assert_eq!(bench.store.live(Q), [Position(4)]);
}

#[test]
fn awaited_acks_are_recorded_sooner_with_all_earlier_ones() {
    let config = warren_queue::LeaderConfig { settle_within_ms: 3, settle_deferrable_ms: 25, ..config() };
    let mut bench = Bench::with(config, Directory::with([1]));
    bench.attach(1, 1, 1);
    bench.frame(1, HomeFrame::Subscribe(consumer(7, 0)));
    bench.publish(1, &["a", "b"]);
    let before = bench.records.len();
    bench.settle(1, &[range(1, 2)]);
    assert_eq!(bench.leader.batch_deadline(), Some(warren_types::UnixMillis(bench.now.0 + 25)));
    // A home node sends this when a client starts to wait for earlier settlements.
    let empty = HomeFrame::Settle {
        seq: 2,
        queue: warren_types::QueueId(0),
        ranges: Vec::new(),
        rejected: false,
        deferrable: false,
    };
    bench.frame(1, empty);
    assert_eq!(bench.leader.batch_deadline(), Some(warren_types::UnixMillis(bench.now.0 + 3)));
    assert_eq!((bench.records.len(), bench.marks(1).1), (before, 0));
    bench.now.0 += 3;
    bench.flush();
    assert_eq!((bench.records.len(), bench.marks(1).1), (before + 1, 2));
}

#[test]
fn the_last_deliver_frame_to_a_node_clears_the_more_flag() {
    let mut bench = Bench::with(config(), Directory::with([1]));
    bench.attach(1, 1, 1);
    bench.attach(2, 2, 2);
    for (key, subscription) in [(1, 7), (2, 8), (1, 9)] {
        bench.frame(key, HomeFrame::Subscribe(consumer(subscription, 1)));
    }
    bench.publish(1, &["a", "b", "c"]);
    let mut more = |key: u64| -> Vec<bool> {
        let frames = bench.frames(key).into_iter();
        frames
            .filter_map(|frame| if let LeaderFrame::Deliver { more, .. } = frame { Some(more) } else { None })
            .collect()
    };
    assert_eq!((more(1), more(2)), (vec![true, false], vec![false]));
}

#[test]
fn proposals_exceed_the_in_flight_limit_by_at_most_one_record() {
    let config = warren_queue::LeaderConfig { record_bytes: 4, in_flight_bytes: 10, ..config() };
    let mut bench = Bench::with(config, Directory::with([1]));
    bench.attach(1, 1, 1);
    bench.hold = true;
    bench.publish(1, &["larger than what may be in flight", "b", "c"]);
    assert_eq!(bench.pending.len(), 1);
    bench.publish(1, &["1234", "5678", "9012", "3456"]);
    bench.commit(1);
    assert_eq!(bench.pending.len(), 3, "bc, 1234 and 5678 are ten bytes");
    bench.commit(3);
    bench.commit(2);
    assert_eq!(bench.marks(1).0, 7);
}

#[test]
fn records_respect_their_limits_but_allow_one_large_message() {
    let config = warren_queue::LeaderConfig { record_bytes: 10, record_messages: 3, ..config() };
    let mut bench = Bench::with(config, Directory::with([1]));
    bench.attach(1, 1, 1);
    bench.publish(1, &["1234", "5678", "9", "abcdefghijklmnop", "q", "r", "s", "t"]);
    let sizes: Vec<usize> = bench
        .ops()
        .filter_map(|op| if let Op::Enqueue(enqueue) = op { Some(enqueue.messages.len()) } else { None })
        .collect();
    assert_eq!(sizes, [3, 1, 3, 1]);
    assert_eq!(bench.marks(1).0, 8);
}

#[test]
fn a_repeated_publish_is_not_stored_twice() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.hold = true;
    bench.publish(1, &["a", "b"]);
    // The stream breaks before anything was confirmed; the home node sends both again, and a new one.
    bench.attach(2, 1, 2);
    bench.publish(2, &["a", "b", "c"]);
    bench.hold = false;
    bench.commit(9);
    assert_eq!(bench.counts().0, 3);
    assert_eq!(bench.marks(2).0, 3);
}

#[test]
fn a_new_leader_drops_duplicates_of_applied_publishes() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.hold = true;
    bench.publish(1, &["a"]);
    bench.publish(1, &["b"]);
    bench.hold = false;
    bench.fail_over(1, &[]);
    bench.attach(2, 1, 2);
    assert!(bench.frames(2).contains(&LeaderFrame::Attached { epoch: 2, last_seq: 1 }));
    bench.publish(2, &["a", "b"]);
    assert_eq!(bench.store.live(Q), [Position(1), Position(2)]);
}

#[test]
fn a_gap_in_a_sessions_sequences_ends_its_stream() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish(1, &["a"]);
    bench.frames(1);
    bench.frame(1, HomeFrame::Publish { first_seq: 3, messages: Vec::new() });
    assert_eq!(bench.frames(1), [LeaderFrame::NotLeader]);
    assert_eq!(bench.counts().0, 1);
}

#[test]
fn a_stream_that_does_not_begin_with_attach_is_refused() {
    let mut bench = Bench::new();
    bench.subscribe(7, 1, 0);
    assert_eq!(bench.frames(7), [LeaderFrame::NotLeader]);
}

#[test]
fn a_publish_to_a_deleted_queue_counts_as_done() {
    let mut bench = Bench::new();
    bench.directory.newest = QueueId(5);
    bench.attach(1, 1, 1);
    bench.publish_to(1, &[QueueId(5)], &["a"]);
    assert_eq!(bench.marks(1).0, 1);
    assert_eq!(bench.leader.list(), []);
}

#[test]
fn a_publish_to_a_queue_not_yet_in_the_catalogue_waits() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish_to(1, &[Q], &["before"]);
    bench.publish_to(1, &[Q, QueueId(9)], &["a"]);
    bench.publish_to(1, &[Q], &["behind"]);
    assert_eq!(
        bench.request(1, SessionRequest::Info { queue: Q, uses: false, after_deaths: false }),
        None,
        "the request is queued behind the waiting publish"
    );
    assert_eq!(bench.store.live(Q), [Position(1)]);
    bench.directory.declare(QueueId(9), false);
    bench.directory.revision += 1;
    bench.wait(250);
    assert_eq!(bench.marks(1).0, 3);
    assert_eq!(bench.store.live(Q), [Position(1), Position(2), Position(3)]);
    assert_eq!(bench.store.live(QueueId(9)), [Position(1)]);
}

#[test]
fn a_queue_deleted_before_it_reached_the_catalogue_gets_nothing() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish_to(1, &[QueueId(9)], &["a"]);
    assert_eq!(bench.marks(1).0, 0);
    bench.directory.newest = QueueId(9);
    bench.directory.revision += 1;
    bench.wait(6000);
    assert_eq!(bench.marks(1).0, 1);
    assert_eq!(bench.leader.list().iter().map(|counts| counts.queue).collect::<Vec<_>>(), [] as [QueueId; 0]);
}

#[test]
fn a_reattached_session_resends_its_waiting_publishes() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish_to(1, &[QueueId(9)], &["a"]);
    bench.attach(2, 1, 2);
    bench.publish_to(2, &[QueueId(9)], &["a"]);
    bench.directory.declare(QueueId(9), false);
    bench.directory.revision += 1;
    bench.wait(250);
    assert_eq!(bench.marks(2).0, 1);
    assert_eq!(bench.store.live(QueueId(9)), [Position(1)]);
}

#[test]
fn one_message_goes_to_all_its_queues() {
    let mut bench = Bench::with(config(), Directory::with([1, 2]));
    bench.attach(1, 1, 1);
    bench.publish_to(1, &[Q, QueueId(2)], &["a"]);
    assert_eq!(bench.leader.counts(QueueId(2)).unwrap().ready, 1);
    assert_eq!(bench.counts(), (1, 0));
}

#[test]
fn the_leader_is_full_when_too_many_operations_are_pending() {
    let config = warren_queue::LeaderConfig { proposals_in_flight: 1, max_pending_bytes: 100, ..config() };
    let mut bench = Bench::with(config, Directory::with([1]));
    bench.attach(1, 1, 1);
    bench.hold = true;
    bench.publish(1, &["first"]);
    assert!(!bench.leader.is_full());
    bench.publish(1, &["x".repeat(100).as_str()]);
    assert!(bench.leader.is_full());
    bench.commit(2);
    assert!(!bench.leader.is_full());
}
