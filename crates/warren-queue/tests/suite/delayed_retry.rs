//! Returned messages that are delayed before they are delivered again.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::sync::Arc;

use crate::kit::*;
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::{DelayedRetry, QueueSettings, RetryScope};

fn bench(which: RetryScope) -> Bench {
    let delayed_retry = Some(DelayedRetry { which, min_ms: 100, max_ms: 250 });
    let settings = QueueSettings { delayed_retry, is_quorum: true, ..QueueSettings::default() };
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut bench = Bench::with(config(), directory);
    bench.attach(1, 1, 1);
    bench
}

fn counts(bench: &mut Bench) -> (u64, u64, u64) {
    let response = bench.request(1, SessionRequest::Info { queue: Q, uses: false, after_deaths: false });
    let Some(SessionResponse::Info(counts)) = response else { panic!("{response:?}") };
    (counts.ready, counts.unacked, counts.delayed)
}

/// Takes the only delivery and requeues it.
fn give_back(bench: &mut Bench, failed: bool) {
    let delivered = bench.take_deliveries(1, 1);
    assert_eq!(delivered.len(), 1);
    let place = warren_types::PositionRange::one(delivered[0].position);
    bench.give_back(1, &[place], failed, true);
}

#[test]
fn the_delay_grows_with_each_failure_up_to_the_maximum() {
    let mut bench = bench(RetryScope::All);
    bench.subscribe(1, 1, 10);
    bench.publish(1, &["a"]);
    for rest in [100, 200, 250, 250] {
        give_back(&mut bench, true);
        assert_eq!(counts(&mut bench), (0, 0, 1), "neither ready nor held");
        bench.wait(rest - 1);
        assert!(bench.delivered(1, 1).is_empty(), "before its {rest} ms are over");
        bench.wait(1);
    }
    assert_eq!(bench.delivered(1, 1).len(), 1);
}

#[test]
fn a_return_without_a_failure_gets_the_minimum_delay() {
    let mut bench = bench(RetryScope::All);
    bench.subscribe(1, 1, 10);
    bench.publish(1, &["a"]);
    for _ in 0..3 {
        give_back(&mut bench, false);
        bench.wait(99);
        assert!(bench.delivered(1, 1).is_empty());
        bench.wait(1);
    }
}

#[test]
fn the_retry_type_selects_which_returns_are_delayed() {
    for (which, failed, rests) in [
        (RetryScope::Failed, true, true),
        (RetryScope::Failed, false, false),
        (RetryScope::Returned, true, false),
        (RetryScope::Returned, false, true),
    ] {
        let mut bench = bench(which);
        bench.subscribe(1, 1, 10);
        bench.publish(1, &["a"]);
        give_back(&mut bench, failed);
        assert_eq!(bench.delivered(1, 1).is_empty(), rests, "{which:?}, failed: {failed}");
    }
}

#[test]
fn a_delayed_retry_does_not_block_others_and_keeps_its_position() {
    let mut bench = bench(RetryScope::All);
    bench.subscribe(1, 1, 1);
    bench.publish(1, &["a"]);
    give_back(&mut bench, true);
    bench.publish(1, &["b", "c"]);
    assert_eq!(bench.delivered(1, 1), ["b"]);
    bench.wait(100);
    bench.settle_all(1);
    assert_eq!(bench.delivered(1, 1), ["a*"]);
}

#[test]
fn a_reattached_session_can_claim_a_delayed_retry() {
    let mut bench = bench(RetryScope::All);
    bench.subscribe(1, 1, 10);
    bench.publish(1, &["a"]);
    let delivered = bench.take_deliveries(1, 1);
    let place = warren_types::PositionRange::one(delivered[0].position);
    bench.input(warren_queue::Input::SessionLost(warren_queue::SessionKey(1)));
    bench.wait(4000);
    bench.attach_with(2, 1, 2, vec![consumer(1, 10)], vec![held(Some(1), &[place])]);
    bench.wait(1000);
    assert!(bench.delivered(2, 1).is_empty(), "it holds it");
    bench.settle(2, &[place]);
    assert!(bench.store.live(Q).is_empty());
}

#[test]
fn delayed_retries_count_for_if_empty_and_are_purged() {
    let mut bench = bench(RetryScope::All);
    bench.subscribe(1, 1, 10);
    bench.publish(1, &["a"]);
    give_back(&mut bench, true);
    let may = bench.request(1, SessionRequest::CheckDelete { queue: Q, if_unused: false, if_empty: true });
    assert_eq!(may, Some(SessionResponse::CheckDelete(warren_proto::session::DeleteOutcome::NotEmpty)));
    assert_eq!(bench.request(1, SessionRequest::Purge { queue: Q }), Some(SessionResponse::Purged(1)));
    bench.wait(100);
    assert!(bench.delivered(1, 1).is_empty());
    assert!(bench.store.live(Q).is_empty());
}

#[test]
fn a_delayed_retry_is_ready_after_a_failover() {
    let mut bench = bench(RetryScope::All);
    bench.subscribe(1, 1, 10);
    bench.publish(1, &["a"]);
    give_back(&mut bench, true);
    bench.fail_over(0, &[1]);
    bench.attach_with(2, 1, 2, vec![consumer(1, 10)], Vec::new());
    let again = bench.delivered(2, 1);
    assert_eq!(again.len(), 1, "{again:?}");
}
