//! The percentiles of the time that a queue's messages wait for their first delivery.

use warren_proto::session::{DeliveryWaits, HomeFrame, SessionRequest, SessionResponse};
use warren_types::QueueSettings;

use crate::delayed::delayed_publish;
use crate::kit::{Harness, Q, range};

/// Returns the number of recent deliveries, their median wait and the longest one.
#[expect(clippy::panic, reason = "test code")]
fn waits(harness: &mut Harness) -> (u64, u64, u64) {
    match harness.request(1, SessionRequest::Info { queue: Q, uses: false, after_deaths: false }) {
        Some(SessionResponse::Info(counts)) => {
            let DeliveryWaits { deliveries, p50_ms, max_ms, .. } = counts.detail.waits;
            (deliveries, p50_ms, max_ms)
        }
        other => panic!("{other:?}"),
    }
}

fn attached() -> Harness {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness
}

#[test]
fn gets_and_deliveries_count_but_redeliveries_do_not() {
    let mut harness = attached();
    harness.publish(1, &["a", "b"]);
    harness.wait(20);
    harness.get(1).unwrap();
    harness.return_deliveries(1, &[range(1, 1)], false, true);
    harness.wait(700);
    harness.subscribe(1, 1, 10);
    assert_eq!(harness.delivered(1, 1).len(), 2);
    assert_eq!(waits(&mut harness), (2, 20, 720));
}

#[test]
fn a_delayed_message_waits_from_its_due_time() {
    let mut harness = attached();
    harness.frame(1, HomeFrame::Publish { first_seq: 1, messages: vec![delayed_publish("a", 5_000)] });
    harness.wait(5_000);
    assert_eq!(harness.counts(), (1, 0));
    harness.wait(30);
    harness.get(1).unwrap();
    assert_eq!(waits(&mut harness), (1, 30, 30));
}

#[test]
fn an_early_delivery_waits_from_its_arrival_and_counts_once() {
    let mut harness = Harness::new();
    harness.configure(QueueSettings { supports_early_delivery: true, ..QueueSettings::default() });
    harness.attach(1, 1, 1);
    harness.subscribe(1, 1, 1);
    harness.hold = true;
    harness.publish(1, &["a", "b"]);
    assert_eq!(harness.delivered(1, 1), ["a"]);
    harness.wait(25);
    harness.settle(1, &[range(1, 1)]);
    harness.credit(1, 1, 1, 1000);
    assert_eq!(harness.delivered(1, 1), ["b"]);
    harness.commit(usize::MAX);
    harness.hold = false;
    assert_eq!(waits(&mut harness), (2, 0, 25));
}

#[test]
fn an_idle_queue_keeps_its_percentiles_until_they_are_no_longer_recent() {
    let mut harness = attached();
    harness.publish(1, &["a"]);
    harness.wait(10);
    harness.get(1).unwrap();
    harness.settle(1, &[range(1, 1)]);
    (0..59).for_each(|_| harness.wait(1_000));
    assert_eq!(harness.leader.stats().idle_queues, 1);
    assert_eq!(waits(&mut harness), (1, 10, 10));
    (0..61).for_each(|_| harness.wait(1_000));
    assert_eq!(waits(&mut harness), (0, 0, 0));
}
