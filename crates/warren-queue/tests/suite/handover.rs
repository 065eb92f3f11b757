//! Failover: how a new leader treats an earlier leader's deliveries, and the frames that home nodes
//! resend.

use crate::kit::{Directory, Harness, Q, config, consumer, held, range};
use warren_proto::session::{HomeFrame, LeaderFrame};
use warren_queue::Input;
use warren_types::{NodeId, Overflow, QueueSettings, SubscriptionId};

fn harness(settings: QueueSettings) -> Harness {
    let mut harness = Harness::new();
    harness.directory.settings.insert(Q, settings.into());
    harness.attach(1, 1, 1);
    harness
}

fn counts(harness: &mut Harness, key: u64, subscription: u64) -> Vec<u32> {
    harness.take_deliveries(key, subscription).iter().map(|delivery| delivery.delivery_count).collect()
}

#[test]
fn repeated_node_failures_do_not_count_as_failed_deliveries() {
    let mut harness = harness(QueueSettings { delivery_limit: Some(2), ..QueueSettings::default() });
    harness.publish(1, &["a"]);
    for start in 1..=4 {
        let session = start * 100 + 2;
        harness.attach_with(session, session, 1, vec![consumer(7, 1)], Vec::new());
        assert_eq!(counts(&mut harness, session, 7), [0]);
        harness.input(Input::NodeDead(NodeId(2)));
        // The next leader reads the counts from the log, which has no failure either.
        harness.fail_over(0, &[]);
    }
    assert_eq!(harness.counts(), (1, 0));
}

#[test]
fn unacked_messages_do_not_count_against_the_byte_limit_after_a_failover() {
    let mut harness = harness(QueueSettings { max_length_bytes: Some(100), ..QueueSettings::default() });
    let large = "x".repeat(90);
    harness.subscribe(1, 7, 1);
    harness.publish(1, &[&large]);
    harness.publish(1, &["a", "b", "c"]);
    harness.fail_over(0, &[1]);
    let (ready, unacked) = harness.counts();
    assert_eq!(ready + unacked, 4, "nothing is dropped while deliveries are unclaimed");
    harness.attach_with(2, 1, 2, vec![consumer(7, 1)], vec![held(Some(7), &[range(1, 1)])]);
    harness.set_last_publish_seq(2, 4);
    harness.publish(2, &[&"y".repeat(80)]);
    assert_eq!(harness.counts(), (4, 1));
    harness.settle_all(2);
    harness.publish(2, &["d"]);
    assert_eq!(harness.counts(), (4, 1));
}

#[test]
fn requeued_messages_count_against_the_byte_limit_before_they_are_loaded() {
    let mut harness = harness(QueueSettings {
        max_length_bytes: Some(400),
        overflow: Overflow::RejectPublish,
        ..QueueSettings::default()
    });
    harness.subscribe(1, 7, 0);
    harness.publish(1, &["ten octets"; 40]);
    // Without a consumer only the first 32 messages are read.
    harness.fail_over(0, &[]);
    assert_eq!(harness.leader.counts(Q).map(|counts| (counts.ready, counts.ready_bytes)), Some((40, 400)));
    harness.attach(2, 2, 1);
    harness.publish(2, &["x"]);
    assert_eq!(harness.nacked, [1]);
}

#[test]
fn a_resent_return_is_withheld_until_other_nodes_have_attached() {
    let mut harness = harness(QueueSettings::default());
    harness.attach(2, 2, 1);
    harness.subscribe(1, 7, 1);
    harness.subscribe(2, 8, 1);
    harness.publish(1, &["a"]);
    assert_eq!(harness.delivered(1, 7), ["a"]);
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(7) });
    harness.return_deliveries(1, &[range(1, 1)], false, true);
    assert_eq!(harness.delivered(2, 8), ["a*"]);
    harness.fail_over(0, &[1, 2]);
    // The first home node does not know that its return was recorded, and attaches first.
    harness.attach_with(3, 1, 2, Vec::new(), vec![held(None, &[range(1, 1)])]);
    harness.return_deliveries(3, &[range(1, 1)], false, true);
    harness.subscribe(3, 9, 1);
    assert_eq!(harness.delivered(3, 9), [] as [&str; 0]);
    harness.attach_with(4, 2, 2, vec![consumer(8, 1)], vec![held(Some(8), &[range(1, 1)])]);
    assert_eq!(harness.delivered(3, 9), [] as [&str; 0]);
    assert_eq!(harness.counts(), (0, 1));
    harness.settle_all(4);
    assert_eq!(harness.store.live(Q), []);
}

#[test]
fn a_resent_failure_counts_once() {
    let mut harness = harness(QueueSettings::default());
    harness.publish(1, &["a"]);
    harness.subscribe(1, 7, 1);
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(7) });
    harness.return_deliveries(1, &[range(1, 1)], true, true);
    // The stream breaks before the home node learns that the return is recorded, so it resends the return.
    harness.attach_with(2, 1, 2, Vec::new(), vec![held(None, &[range(1, 1)])]);
    harness.return_deliveries(2, &[range(1, 1)], true, true);
    harness.subscribe(2, 9, 1);
    assert_eq!(counts(&mut harness, 2, 9), [1]);
}

#[test]
fn a_missed_gone_frame_is_resent_on_reattach() {
    let mut harness = Harness::with(config(), Directory::with([2]));
    harness.attach(1, 1, 1);
    harness.publish_to(1, &[Q], &["a"]);
    harness.frames(1);
    harness.attach(2, 1, 2);
    let frames = harness.frames(2);
    assert_eq!(frames.first(), Some(&LeaderFrame::Gone { seqs: vec![1] }), "{frames:?}");
    assert!(matches!(frames.get(2), Some(LeaderFrame::Attached { last_seq: 1, .. })), "{frames:?}");
}

#[test]
fn ack_wins_over_a_resent_return_from_another_node() {
    let mut harness = harness(QueueSettings::default());
    harness.subscribe(1, 7, 1);
    harness.publish(1, &["a"]);
    harness.fail_over(0, &[1, 2]);
    // Node 1 returned the message, and the old leader delivered it to node 2, which acked it. Neither was recorded.
    harness.attach_with(3, 1, 2, Vec::new(), vec![held(Some(0), &[range(1, 1)])]);
    harness.attach_with(4, 2, 1, Vec::new(), vec![held(None, &[range(1, 1)])]);
    let (seq, queue, ranges) = (1, Q, || vec![range(1, 1)]);
    harness.frame(
        4,
        HomeFrame::Settle { seq, queue, ranges: ranges(), rejected: false, failed: false, deferrable: false },
    );
    harness.frame(3, HomeFrame::Return { seq, queue, ranges: ranges(), failed: false, delivered: true });
    assert_eq!(harness.counts(), (0, 0));
}
