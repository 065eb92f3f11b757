//! Failover: how a new leader treats an earlier leader's deliveries, and the frames that home nodes
//! resend.

use crate::kit::{Bench, Directory, Q, config, consumer, held, range};
use warren_proto::session::{HomeFrame, LeaderFrame};
use warren_queue::Input;
use warren_types::{NodeId, Overflow, QueueSettings, SubscriptionId};

fn bench(settings: QueueSettings) -> Bench {
    let mut bench = Bench::new();
    bench.directory.settings.insert(Q, settings.into());
    bench.attach(1, 1, 1);
    bench
}

fn counts(bench: &mut Bench, key: u64, subscription: u64) -> Vec<u32> {
    bench.take_deliveries(key, subscription).iter().map(|delivery| delivery.delivery_count).collect()
}

#[test]
fn repeated_node_failures_do_not_count_as_failed_deliveries() {
    let mut bench = bench(QueueSettings { delivery_limit: Some(2), ..QueueSettings::default() });
    bench.publish(1, &["a"]);
    for start in 1..=4 {
        let session = start * 100 + 2;
        bench.attach_with(session, session, 1, vec![consumer(7, 1)], Vec::new());
        assert_eq!(counts(&mut bench, session, 7), [0]);
        bench.input(Input::NodeDead(NodeId(2)));
        // The next leader reads the counts from the log, which has no failure either.
        bench.fail_over(0, &[]);
    }
    assert_eq!(bench.counts(), (1, 0));
}

#[test]
fn unacked_messages_do_not_count_against_the_byte_limit_after_a_failover() {
    let mut bench = bench(QueueSettings { max_length_bytes: Some(100), ..QueueSettings::default() });
    let large = "x".repeat(90);
    bench.subscribe(1, 7, 1);
    bench.publish(1, &[&large]);
    bench.publish(1, &["a", "b", "c"]);
    bench.fail_over(0, &[1]);
    let (ready, unacked) = bench.counts();
    assert_eq!(ready + unacked, 4, "nothing is dropped while deliveries are unclaimed");
    bench.attach_with(2, 1, 2, vec![consumer(7, 1)], vec![held(Some(7), &[range(1, 1)])]);
    bench.seqs_from(2, 4);
    bench.publish(2, &[&"y".repeat(80)]);
    assert_eq!(bench.counts(), (4, 1));
    bench.settle_all(2);
    bench.publish(2, &["d"]);
    assert_eq!(bench.counts(), (4, 1));
}

#[test]
fn requeued_messages_count_against_the_byte_limit_before_they_are_loaded() {
    let mut bench = bench(QueueSettings {
        max_length_bytes: Some(400),
        overflow: Overflow::RejectPublish,
        ..QueueSettings::default()
    });
    bench.subscribe(1, 7, 0);
    bench.publish(1, &["ten octets"; 40]);
    // Without a consumer only the first 32 messages are read.
    bench.fail_over(0, &[]);
    assert_eq!(bench.leader.counts(Q).map(|counts| (counts.ready, counts.ready_bytes)), Some((40, 400)));
    bench.attach(2, 2, 1);
    bench.publish(2, &["x"]);
    assert_eq!(bench.nacked, [1]);
}

#[test]
fn a_resent_return_is_withheld_until_other_nodes_have_attached() {
    let mut bench = bench(QueueSettings::default());
    bench.attach(2, 2, 1);
    bench.subscribe(1, 7, 1);
    bench.subscribe(2, 8, 1);
    bench.publish(1, &["a"]);
    assert_eq!(bench.delivered(1, 7), ["a"]);
    bench.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(7) });
    bench.give_back(1, &[range(1, 1)], false, true);
    assert_eq!(bench.delivered(2, 8), ["a*"]);
    bench.fail_over(0, &[1, 2]);
    // The first home node does not know that its return was recorded, and attaches first.
    bench.attach_with(3, 1, 2, Vec::new(), vec![held(None, &[range(1, 1)])]);
    bench.give_back(3, &[range(1, 1)], false, true);
    bench.subscribe(3, 9, 1);
    assert_eq!(bench.delivered(3, 9), [] as [&str; 0]);
    bench.attach_with(4, 2, 2, vec![consumer(8, 1)], vec![held(Some(8), &[range(1, 1)])]);
    assert_eq!(bench.delivered(3, 9), [] as [&str; 0]);
    assert_eq!(bench.counts(), (0, 1));
    bench.settle_all(4);
    assert_eq!(bench.store.live(Q), []);
}

#[test]
fn a_resent_failure_counts_once() {
    let mut bench = bench(QueueSettings::default());
    bench.publish(1, &["a"]);
    bench.subscribe(1, 7, 1);
    bench.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(7) });
    bench.give_back(1, &[range(1, 1)], true, true);
    // The stream breaks before the home node learns that the return is recorded, so it resends the return.
    bench.attach_with(2, 1, 2, Vec::new(), vec![held(None, &[range(1, 1)])]);
    bench.give_back(2, &[range(1, 1)], true, true);
    bench.subscribe(2, 9, 1);
    assert_eq!(counts(&mut bench, 2, 9), [1]);
}

#[test]
fn a_missed_gone_frame_is_resent_on_reattach() {
    let mut bench = Bench::with(config(), Directory::with([2]));
    bench.attach(1, 1, 1);
    bench.publish_to(1, &[Q], &["a"]);
    bench.frames(1);
    bench.attach(2, 1, 2);
    let frames = bench.frames(2);
    assert_eq!(frames.first(), Some(&LeaderFrame::Gone { seqs: vec![1] }), "{frames:?}");
    assert!(matches!(frames.get(1), Some(LeaderFrame::Attached { last_seq: 1, .. })), "{frames:?}");
}

#[test]
fn an_ack_holds_although_another_node_is_still_resending_an_earlier_return() {
    let mut bench = bench(QueueSettings::default());
    bench.subscribe(1, 7, 1);
    bench.publish(1, &["a"]);
    bench.fail_over(0, &[1, 2]);
    // Node 1 returned the message, and the old leader delivered it to node 2, which acked it. Neither was recorded.
    bench.attach_with(3, 1, 2, Vec::new(), vec![held(Some(0), &[range(1, 1)])]);
    bench.attach_with(4, 2, 1, Vec::new(), vec![held(None, &[range(1, 1)])]);
    let (seq, queue, ranges) = (1, Q, || vec![range(1, 1)]);
    bench.frame(4, HomeFrame::Settle { seq, queue, ranges: ranges(), rejected: false, deferrable: false });
    bench.frame(3, HomeFrame::Return { seq, queue, ranges: ranges(), failed: false, delivered: true });
    assert_eq!(bench.counts(), (0, 0));
}
