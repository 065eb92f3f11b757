//! Returned messages that are delayed before they are delivered again.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::sync::Arc;

use crate::kit::*;
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::{DelayedRetry, QueueSettings, RetryScope};

fn harness(scope: RetryScope) -> Harness {
    let delayed_retry =
        Some(DelayedRetry { multiplier_permille: None, jitter_permille: 0, scope, min_ms: 100, max_ms: 250 });
    let settings = QueueSettings { delayed_retry, is_quorum: true, ..QueueSettings::default() };
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness
}

fn counts(harness: &mut Harness) -> (u64, u64, u64) {
    let response = harness.request(1, SessionRequest::Info { queue: Q, uses: false, after_deaths: false });
    let Some(SessionResponse::Info(counts)) = response else { panic!("{response:?}") };
    (counts.ready, counts.unacked, counts.delayed)
}

/// Takes the only delivery and requeues it.
fn return_deliveries(harness: &mut Harness, failed: bool) {
    let delivered = harness.take_deliveries(1, 1);
    assert_eq!(delivered.len(), 1);
    let place = warren_types::PositionRange::one(delivered[0].position);
    harness.return_deliveries(1, &[place], failed, true);
}

#[test]
fn the_delay_grows_with_each_failure_up_to_the_maximum() {
    let mut harness = harness(RetryScope::All);
    harness.subscribe(1, 1, 10);
    harness.publish(1, &["a"]);
    for rest in [100, 200, 250, 250] {
        return_deliveries(&mut harness, true);
        assert_eq!(counts(&mut harness), (0, 0, 1), "neither ready nor held");
        harness.wait(rest - 1);
        assert!(harness.delivered(1, 1).is_empty(), "before its {rest} ms are over");
        harness.wait(1);
    }
    assert_eq!(harness.delivered(1, 1).len(), 1);
}

#[test]
fn a_return_without_a_failure_gets_the_minimum_delay() {
    let mut harness = harness(RetryScope::All);
    harness.subscribe(1, 1, 10);
    harness.publish(1, &["a"]);
    for _ in 0..3 {
        return_deliveries(&mut harness, false);
        harness.wait(99);
        assert!(harness.delivered(1, 1).is_empty());
        harness.wait(1);
    }
}

#[test]
fn the_retry_type_selects_which_returns_are_delayed() {
    for (scope, failed, rests) in [
        (RetryScope::Failed, true, true),
        (RetryScope::Failed, false, false),
        (RetryScope::Returned, true, false),
        (RetryScope::Returned, false, true),
    ] {
        let mut harness = harness(scope);
        harness.subscribe(1, 1, 10);
        harness.publish(1, &["a"]);
        return_deliveries(&mut harness, failed);
        assert_eq!(harness.delivered(1, 1).is_empty(), rests, "{scope:?}, failed: {failed}");
    }
}

#[test]
fn a_delayed_retry_does_not_block_others_and_keeps_its_position() {
    let mut harness = harness(RetryScope::All);
    harness.subscribe(1, 1, 1);
    harness.publish(1, &["a"]);
    return_deliveries(&mut harness, true);
    harness.publish(1, &["b", "c"]);
    assert_eq!(harness.delivered(1, 1), ["b"]);
    harness.wait(100);
    harness.settle_all(1);
    assert_eq!(harness.delivered(1, 1), ["a*"]);
}

#[test]
fn a_reattached_session_can_claim_a_delayed_retry() {
    let mut harness = harness(RetryScope::All);
    harness.subscribe(1, 1, 10);
    harness.publish(1, &["a"]);
    let delivered = harness.take_deliveries(1, 1);
    let place = warren_types::PositionRange::one(delivered[0].position);
    harness.input(warren_queue::Input::SessionLost(warren_queue::SessionKey(1)));
    harness.wait(4000);
    harness.attach_with(2, 1, 2, vec![consumer(1, 10)], vec![held(Some(1), &[place])]);
    harness.wait(1000);
    assert!(harness.delivered(2, 1).is_empty(), "it holds it");
    harness.settle(2, &[place]);
    assert!(harness.store.live(Q).is_empty());
}

#[test]
fn delayed_retries_count_for_if_empty_and_are_purged() {
    let mut harness = harness(RetryScope::All);
    harness.subscribe(1, 1, 10);
    harness.publish(1, &["a"]);
    return_deliveries(&mut harness, true);
    let may = harness.request(1, SessionRequest::CheckDelete { queue: Q, if_unused: false, if_empty: true });
    assert_eq!(may, Some(SessionResponse::CheckDelete(warren_proto::session::DeleteOutcome::NotEmpty)));
    assert_eq!(
        harness.request(1, SessionRequest::Purge { queue: Q, user: "ops".into() }),
        Some(SessionResponse::Purged(1))
    );
    harness.wait(100);
    assert!(harness.delivered(1, 1).is_empty());
    assert!(harness.store.live(Q).is_empty());
}

#[test]
fn a_retry_delay_continues_after_a_failover() {
    let mut harness = harness(RetryScope::All);
    harness.subscribe(1, 1, 10);
    harness.publish(1, &["a"]);
    return_deliveries(&mut harness, true);
    harness.fail_over(0, &[1]);
    harness.attach_with(2, 1, 2, vec![consumer(1, 10)], Vec::new());
    harness.wait(99);
    assert!(harness.delivered(2, 1).is_empty());
    harness.wait(1);
    let again = harness.delivered(2, 1);
    assert_eq!(again.len(), 1, "{again:?}");
}

#[test]
fn a_return_that_is_repeated_after_a_failover_keeps_its_delay() {
    let mut harness = harness(RetryScope::All);
    harness.subscribe(1, 1, 10);
    harness.publish(1, &["a"]);
    assert_eq!(harness.delivered(1, 1), ["a"]);
    harness.fail_over(0, &[1, 2]);
    harness.attach_with(2, 1, 2, vec![consumer(1, 10)], vec![held(Some(1), &[range(1, 1)])]);
    // Node 2 could still claim the message, so the leader withholds it.
    harness.return_deliveries(2, &[range(1, 1)], true, true);
    harness.attach(3, 2, 1);
    harness.wait(99);
    assert!(harness.delivered(2, 1).is_empty());
    harness.wait(1);
    assert_eq!(harness.delivered(2, 1).len(), 1);
}

#[test]
fn a_retry_waits_until_its_attempt_is_committed() {
    let mut harness = harness(RetryScope::All);
    harness.subscribe(1, 1, 10);
    harness.publish(1, &["a"]);
    harness.hold = true;
    return_deliveries(&mut harness, true);
    harness.wait(100);
    assert!(harness.delivered(1, 1).is_empty(), "a new leader would not know of the first attempt");

    harness.commit(harness.pending.len());
    assert_eq!(harness.delivered(1, 1), ["a*"], "the delay does not start again");
}

#[test]
fn a_retry_that_waits_for_its_commit_does_not_block_other_retries() {
    let mut harness = harness(RetryScope::All);
    harness.subscribe(1, 1, 10);
    harness.publish(1, &["a"]);
    return_deliveries(&mut harness, true);
    harness.wait(100);
    return_deliveries(&mut harness, true);
    harness.publish(1, &["b"]);
    harness.hold = true;
    return_deliveries(&mut harness, true);
    harness.wait(200);
    assert_eq!(harness.delivered(1, 1), ["a*"]);
}

#[test]
fn a_purged_retry_does_not_return_with_its_commit() {
    let mut harness = harness(RetryScope::All);
    harness.subscribe(1, 1, 10);
    harness.publish(1, &["a"]);
    harness.hold = true;
    return_deliveries(&mut harness, true);
    harness.wait(100);
    harness.request(1, SessionRequest::Purge { queue: Q, user: "ops".into() });
    harness.hold = false;
    harness.commit(harness.pending.len());
    assert!(harness.delivered(1, 1).is_empty());
    assert_eq!(counts(&mut harness), (0, 0, 0));
}
