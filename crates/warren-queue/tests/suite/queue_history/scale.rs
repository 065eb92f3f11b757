//! Many histories, many entries and many consumers on one host.

use std::sync::Arc;

use warren_proto::history::HistoryStore as _;
use warren_types::history::Pressure;

use super::*;

fn many_histories(count: u64, limits: HistoryLimits) -> (Harness, Vec<QueueId>) {
    let (mut directory, queues) = (Directory::with(1..=count), Vec::from_iter((1..=count).map(QueueId)));
    let settings = Arc::new(QueueSettings { history: Some(limits), max_length: Some(0), ..with_history() });
    directory.settings = queues.iter().map(|id| (*id, Arc::clone(&settings))).collect();
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    (harness, queues)
}

#[test]
fn busy_histories_do_not_keep_the_others_from_being_trimmed() {
    let (mut harness, queues) = many_histories(1100, HistoryLimits { max_bytes: 1, ..LIMITS });
    for _ in 0..6 {
        harness.publish_to(1, &queues, &["a"]);
        harness.wait(250);
    }
    let longest = queues.iter().map(|id| bodies(&harness, *id).len()).max();
    assert!((Some(1)..=Some(2)).contains(&longest), "{longest:?}");
}

#[test]
fn a_tick_erases_a_limited_number_of_runs_and_pressure_lasts_until_it_is_met() {
    let (mut harness, queues) = many_histories(1000, LIMITS);
    for _ in 0..80 {
        harness.publish_to(1, &queues, &["a"]);
    }
    harness.wait(250);
    harness.leader.shrink_histories(harness.now, None, 0, Pressure::IndexSize);
    for left in [15, 0] {
        harness.wait(250);
        assert_eq!(bodies(&harness, Q).len(), left);
    }
}

#[test]
fn large_headers_count_towards_a_quota_but_do_not_multiply_the_loss_to_disk_pressure() {
    for is_deleted in [false, true] {
        let mut harness = harness_with(with_history());
        let heavy = with_header("", "note", AMQPValue::LongString(vec![b'x'; 10_000].into()));
        harness.publish_messages(1, vec![heavy; 10]);
        if is_deleted {
            delete(&mut harness)
        } else {
            purge(&mut harness, Q)
        }
        harness.wait(250);
        assert!((100_000..110_000).contains(&harness.leader.history_bytes(&[Q])));
        let keep = harness.store.usage(Q).scaled(9, 10).disk_bytes();
        harness.leader.shrink_histories(harness.now, None, keep, Pressure::Disk);
        harness.wait(250);
        assert_eq!(bodies(&harness, Q).len(), 9);
    }
}

#[test]
fn one_large_header_is_not_extrapolated_to_inherited_messages() {
    let mut harness = harness_with(with_history());
    harness.publish(1, &["a"; 100]);
    harness.fail_over(0, &[1]);
    harness.attach(1, 1, 2);
    harness.set_last_publish_seq(1, 100);
    let heavy = with_header("", "note", AMQPValue::LongString(vec![b'x'; 100_000].into()));
    harness.publish_messages(1, vec![heavy]);
    purge(&mut harness, Q);
    harness.wait(250);
    assert_eq!(bodies(&harness, Q).len(), 101);
    assert!((99_000..110_000).contains(&harness.leader.history_bytes(&[Q])));
}
