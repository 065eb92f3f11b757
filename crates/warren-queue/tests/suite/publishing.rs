//! Tests how a leader batches, confirms and deduplicates publishes.

use warren_proto::session::{HomeFrame, LeaderFrame, SessionRequest};
use warren_proto::shard::Op;
use warren_types::{Position, QueueId, QueueSettings, SessionPublish};

use crate::kit::*;

#[test]
fn a_publish_is_confirmed_only_when_its_record_is_applied() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.hold = true;
    harness.publish(1, &["a", "b"]);
    assert_eq!(harness.confirmed_seqs(1).0, 0);
    harness.commit(1);
    assert_eq!(harness.confirmed_seqs(1).0, 2);
}

#[test]
fn pending_publishes_are_batched_into_one_record() {
    let mut harness = Harness::with(
        warren_queue::LeaderConfig { proposals_in_flight: 1, ..config() },
        Directory::with([1]),
    );
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 1);
    harness.hold = true;
    for (key, text) in [(1, "a"), (1, "b"), (2, "x"), (1, "c")] {
        harness.publish(key, &[text]);
    }
    assert_eq!(harness.pending.len(), 1);
    harness.commit(1);
    assert_eq!(harness.pending.len(), 1);
    assert_eq!(harness.pending[0].ops.len(), 3, "in the order of arrival: {:?}", harness.pending[0]);
    harness.commit(1);
    assert_eq!((harness.confirmed_seqs(1).0, harness.confirmed_seqs(2).0), (3, 1));
}

#[test]
fn publishes_at_a_steady_rate_share_records() {
    let config = warren_queue::LeaderConfig { publish_delay_ms: 2, ..config() };
    let mut harness = Harness::with(config, Directory::with([1]));
    harness.attach(1, 1, 1);
    for number in 1..=2000_u64 {
        harness.publish(1, &[&number.to_string()]);
        harness.wait(1);
    }
    harness.wait(2);
    assert_eq!((harness.confirmed_seqs(1).0, harness.counts()), (2000, (2000, 0)));
    let records = harness.records.len();
    assert!((600..1200).contains(&records), "{records}");
}

#[test]
fn acks_wait_briefly_to_share_a_record_with_a_publish() {
    let config = warren_queue::LeaderConfig { deferrable_ack_delay_ms: 10, ..config() };
    let mut harness = Harness::with(config, Directory::with([1]));
    harness.attach(1, 1, 1);
    harness.frame(1, HomeFrame::Subscribe(consumer(7, 0)));
    harness.publish(1, &["a", "b", "c"]);
    assert_eq!(harness.delivered(1, 7), ["a", "b", "c"]);
    let before = harness.records.len();
    harness.settle(1, &[range(1, 1)]);
    assert_eq!((harness.records.len(), harness.confirmed_seqs(1).1), (before, 0));
    assert_eq!(harness.counts(), (0, 2), "it counts at once");
    harness.publish(1, &["d"]);
    let settles = |op: &Op| matches!(op, Op::Settle { .. });
    assert!(harness.records.last().unwrap().ops.iter().any(settles), "{:?}", harness.records);
    assert_eq!((harness.records.len(), harness.confirmed_seqs(1).1), (before + 1, 1));

    harness.settle(1, &[range(2, 2)]);
    harness.now.0 += 9;
    harness.settle(1, &[range(3, 3)]);
    assert_eq!((harness.records.len(), harness.confirmed_seqs(1).1), (before + 1, 0));
    assert_eq!(harness.leader.batch_deadline(), Some(warren_types::UnixMillis(harness.now.0 + 1)));
    harness.now.0 += 1;
    harness.flush();
    assert_eq!((harness.records.len(), harness.confirmed_seqs(1).1), (before + 2, 3));
    assert_eq!(harness.store.live(Q), [Position(4)]);
}

#[test]
fn awaited_acks_are_recorded_sooner_with_all_earlier_ones() {
    let config =
        warren_queue::LeaderConfig { awaited_ack_delay_ms: 3, deferrable_ack_delay_ms: 25, ..config() };
    let mut harness = Harness::with(config, Directory::with([1]));
    harness.attach(1, 1, 1);
    harness.frame(1, HomeFrame::Subscribe(consumer(7, 0)));
    harness.publish(1, &["a", "b"]);
    let before = harness.records.len();
    harness.settle(1, &[range(1, 2)]);
    assert_eq!(harness.leader.batch_deadline(), Some(warren_types::UnixMillis(harness.now.0 + 25)));
    // A home node sends this when a client starts to wait for earlier settlements.
    let empty = HomeFrame::Settle {
        seq: 2,
        queue: warren_types::QueueId(0),
        ranges: Vec::new(),
        rejected: false,
        failed: false,
        deferrable: false,
    };
    harness.frame(1, empty);
    assert_eq!(harness.leader.batch_deadline(), Some(warren_types::UnixMillis(harness.now.0 + 3)));
    assert_eq!((harness.records.len(), harness.confirmed_seqs(1).1), (before, 0));
    harness.now.0 += 3;
    harness.flush();
    assert_eq!((harness.records.len(), harness.confirmed_seqs(1).1), (before + 1, 2));
}

#[test]
fn the_last_deliver_frame_to_a_node_clears_the_more_flag() {
    let mut harness = Harness::with(config(), Directory::with([1]));
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 2);
    for (key, subscription) in [(1, 7), (2, 8), (1, 9)] {
        harness.frame(key, HomeFrame::Subscribe(consumer(subscription, 1)));
    }
    harness.publish(1, &["a", "b", "c"]);
    let mut more = |key: u64| -> Vec<bool> {
        let frames = harness.frames(key).into_iter();
        frames
            .filter_map(|frame| if let LeaderFrame::Deliver { more, .. } = frame { Some(more) } else { None })
            .collect()
    };
    assert_eq!((more(1), more(2)), (vec![true, false], vec![false]));
}

#[test]
fn proposals_exceed_the_in_flight_limit_by_at_most_one_record() {
    let config = warren_queue::LeaderConfig { record_bytes: 4, in_flight_bytes: 10, ..config() };
    let mut harness = Harness::with(config, Directory::with([1]));
    harness.attach(1, 1, 1);
    harness.hold = true;
    harness.publish(1, &["larger than what may be in flight", "b", "c"]);
    assert_eq!(harness.pending.len(), 1);
    harness.publish(1, &["1234", "5678", "9012", "3456"]);
    harness.commit(1);
    assert_eq!(harness.pending.len(), 3, "bc, 1234 and 5678 are ten bytes");
    harness.commit(3);
    harness.commit(2);
    assert_eq!(harness.confirmed_seqs(1).0, 7);
}

#[test]
fn records_respect_their_limits_but_allow_one_large_message() {
    let config = warren_queue::LeaderConfig { record_bytes: 10, record_messages: 3, ..config() };
    let mut harness = Harness::with(config, Directory::with([1]));
    harness.attach(1, 1, 1);
    harness.publish(1, &["1234", "5678", "9", "abcdefghijklmnop", "q", "r", "s", "t"]);
    let sizes: Vec<usize> = harness
        .ops()
        .filter_map(|op| if let Op::Enqueue(enqueue) = op { Some(enqueue.messages.len()) } else { None })
        .collect();
    assert_eq!(sizes, [3, 1, 3, 1]);
    assert_eq!(harness.confirmed_seqs(1).0, 8);
}

#[test]
fn a_repeated_publish_is_not_stored_twice() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.hold = true;
    harness.publish(1, &["a", "b"]);
    // The stream breaks before anything was confirmed; the home node sends both again, and a new one.
    harness.attach(2, 1, 2);
    harness.publish(2, &["a", "b", "c"]);
    harness.hold = false;
    harness.commit(9);
    assert_eq!(harness.counts().0, 3);
    assert_eq!(harness.confirmed_seqs(2).0, 3);
}

#[test]
fn a_new_leader_drops_duplicates_of_applied_publishes() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.hold = true;
    harness.publish(1, &["a"]);
    harness.publish(1, &["b"]);
    harness.hold = false;
    harness.fail_over(1, &[]);
    harness.attach(2, 1, 2);
    assert!(harness.frames(2).contains(&LeaderFrame::Attached { epoch: 2, last_seq: 1, opened_at: 1 }));
    harness.publish(2, &["a", "b"]);
    assert_eq!(harness.store.live(Q), [Position(1), Position(2)]);
}

#[test]
fn sequence_gap_closes_the_stream() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.frames(1);
    harness.frame(1, HomeFrame::Publish { first_seq: 3, messages: Vec::new() });
    assert_eq!(harness.frames(1), [LeaderFrame::NotLeader]);
    assert_eq!(harness.counts().0, 1);
}

#[test]
fn a_stream_that_does_not_begin_with_attach_is_refused() {
    let mut harness = Harness::new();
    harness.subscribe(7, 1, 0);
    assert_eq!(harness.frames(7), [LeaderFrame::NotLeader]);
}

#[test]
fn publish_to_a_deleted_queue_is_confirmed() {
    let mut harness = Harness::new();
    harness.directory.newest = QueueId(5);
    harness.attach(1, 1, 1);
    harness.publish_to(1, &[QueueId(5)], &["a"]);
    assert_eq!(harness.confirmed_seqs(1).0, 1);
    assert_eq!(harness.leader.list(), []);
}

#[test]
fn a_publish_to_a_queue_not_yet_in_the_catalogue_waits() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish_to(1, &[Q], &["before"]);
    harness.publish_to(1, &[Q, QueueId(9)], &["a"]);
    harness.publish_to(1, &[Q], &["behind"]);
    assert_eq!(
        harness.request(1, SessionRequest::Info { queue: Q, uses: false, after_deaths: false }),
        None,
        "the request is queued behind the waiting publish"
    );
    assert_eq!(harness.store.live(Q), [Position(1)]);
    harness.directory.declare(QueueId(9), false);
    harness.directory.revision += 1;
    harness.wait(250);
    assert_eq!(harness.confirmed_seqs(1).0, 3);
    assert_eq!(harness.store.live(Q), [Position(1), Position(2), Position(3)]);
    assert_eq!(harness.store.live(QueueId(9)), [Position(1)]);
}

#[test]
fn a_queue_deleted_before_it_reached_the_catalogue_gets_nothing() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish_to(1, &[QueueId(9)], &["a"]);
    assert_eq!(harness.confirmed_seqs(1).0, 0);
    harness.directory.newest = QueueId(9);
    harness.directory.revision += 1;
    harness.wait(6000);
    assert_eq!(harness.confirmed_seqs(1).0, 1);
    assert_eq!(
        harness.leader.list().iter().map(|counts| counts.queue).collect::<Vec<_>>(),
        [] as [QueueId; 0]
    );
}

#[test]
fn a_reattached_session_resends_its_waiting_publishes() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish_to(1, &[QueueId(9)], &["a"]);
    harness.attach(2, 1, 2);
    harness.publish_to(2, &[QueueId(9)], &["a"]);
    harness.directory.declare(QueueId(9), false);
    harness.directory.revision += 1;
    harness.wait(250);
    assert_eq!(harness.confirmed_seqs(2).0, 1);
    assert_eq!(harness.store.live(QueueId(9)), [Position(1)]);
}

#[test]
fn one_message_goes_to_all_its_queues() {
    let mut harness = Harness::with(config(), Directory::with([1, 2]));
    harness.attach(1, 1, 1);
    harness.publish_to(1, &[Q, QueueId(2)], &["a"]);
    assert_eq!(harness.leader.counts(QueueId(2)).unwrap().ready, 1);
    assert_eq!(harness.counts(), (1, 0));
}

#[test]
fn the_leader_is_full_when_too_many_operations_are_pending() {
    let config = warren_queue::LeaderConfig { proposals_in_flight: 1, max_pending_bytes: 100, ..config() };
    let mut harness = Harness::with(config, Directory::with([1]));
    harness.attach(1, 1, 1);
    harness.hold = true;
    harness.publish(1, &["first"]);
    assert!(!harness.leader.is_full());
    harness.publish(1, &["x".repeat(100).as_str()]);
    assert!(harness.leader.is_full());
    harness.commit(2);
    assert!(!harness.leader.is_full());
}

#[test]
fn a_publish_that_needs_its_predecessor_is_refused_after_a_refusal() {
    for has_learned in [false, true] {
        let mut harness = Harness::new();
        harness.configure(QueueSettings { max_length_bytes: Some(3), ..QueueSettings::default() });
        harness.attach(1, 1, 1);
        let batch = [("a", false), ("long", true), ("b", true), ("c", true), ("d", false), ("e", true)];
        for (first_seq, (body, needs_previous)) in (1..).zip(batch) {
            let (queues, message) = (vec![Q], message(body));
            let publish = SessionPublish {
                queues,
                message,
                is_move: true,
                needs_previous,
                ..SessionPublish::default()
            };
            harness.frame(1, HomeFrame::Publish { first_seq, messages: vec![publish] });
            harness.flush();
            if has_learned && harness.nacked.contains(&first_seq) {
                harness.frame(1, HomeFrame::Learned { up_to_seq: first_seq });
            }
        }
        assert_eq!(Vec::from_iter((1..=6).filter(|seq| harness.nacked.contains(seq))), [2, 3, 4]);
    }
}
