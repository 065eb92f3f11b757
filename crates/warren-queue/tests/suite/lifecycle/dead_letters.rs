//! Dead letters stay in the store until their copies are confirmed, across purges and failovers.

use proptest::prelude::*;
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_proto::shard::SettleReason;
use warren_queue::{DeathReason, Input};
use warren_types::{Overflow, Position, QueueSettings, RequestId};

use super::{confirm_dead_letters, dead_letters_in_flight, dlx, harness, reject, settled};
use crate::kit::*;

#[test]
fn a_dead_letter_stays_in_the_store_until_its_copies_are_confirmed() {
    let mut harness = harness(dlx());
    harness.subscribe(1, 1, 0);
    harness.publish(1, &["a", "b"]);
    reject(&mut harness, 1, range(1, 1));
    assert_eq!(dead_letters_in_flight(&harness), [("a".to_owned(), DeathReason::Rejected)]);
    assert_eq!(harness.counts(), (0, 1), "it counts as gone");
    assert_eq!(harness.store.live(Q), [Position(1), Position(2)]);
    confirm_dead_letters(&mut harness);
    assert_eq!(harness.store.live(Q), [Position(2)]);
    assert_eq!(settled(&harness, SettleReason::DeadLettered), 1);
    assert_eq!(settled(&harness, SettleReason::Rejected), 0);
}

#[test]
fn messages_are_dead_lettered_for_every_reason() {
    let settings =
        QueueSettings { delivery_limit: Some(0), max_length: Some(1), message_ttl_ms: Some(100), ..dlx() };
    let mut harness = harness(settings);
    harness.publish(1, &["long", "old"]);
    harness.wait(100);
    harness.subscribe(1, 1, 2);
    harness.publish(1, &["failed", "rejected"]);
    harness.return_deliveries(1, &[range(3, 3)], true, true);
    reject(&mut harness, 2, range(4, 4));
    let expected = [
        ("long", DeathReason::MaxLength),
        ("old", DeathReason::Expired),
        ("failed", DeathReason::DeliveryLimit),
        ("rejected", DeathReason::Rejected),
    ];
    assert_eq!(dead_letters_in_flight(&harness), expected.map(|(body, reason)| (body.to_owned(), reason)));
    confirm_dead_letters(&mut harness);
    assert_eq!(harness.store.live(Q), []);
}

#[test]
fn a_new_leader_resumes_unfinished_dead_lettering() {
    let mut harness = harness(QueueSettings { message_ttl_ms: Some(100), ..dlx() });
    harness.publish(1, &["a"]);
    harness.wait(100);
    assert_eq!(dead_letters_in_flight(&harness).len(), 1);
    harness.dead_letters.clear();
    harness.fail_over(0, &[]);
    harness.wait(0);
    assert_eq!(dead_letters_in_flight(&harness), [("a".to_owned(), DeathReason::Expired)]);
    confirm_dead_letters(&mut harness);
    assert_eq!(harness.store.live(Q), []);
}

#[test]
fn dead_letters_in_flight_are_bounded() {
    let mut harness = harness(QueueSettings { message_ttl_ms: Some(100), ..dlx() });
    for _ in 0..10 {
        harness.publish(1, &["m"; 100]);
    }
    harness.wait(100);
    assert_eq!(harness.dead_letters.len(), 256);
    assert_eq!(
        harness.get(1),
        Some((None, 0)),
        "expired messages are not delivered and do not block the get"
    );
    let mut dead_lettered = 0;
    while !harness.dead_letters.is_empty() {
        dead_lettered += harness.dead_letters.len();
        confirm_dead_letters(&mut harness);
    }
    assert!(dead_lettered >= 256);
    assert_eq!(harness.store.live(Q), []);
}

#[test]
fn a_purge_keeps_dead_letters_in_flight() {
    let mut harness = harness(dlx());
    harness.subscribe(1, 1, 1);
    harness.publish(1, &["a", "b"]);
    harness.hold = true;
    reject(&mut harness, 1, range(1, 1));
    harness.hold = false;
    harness.commit(9);
    harness.request(1, warren_proto::session::SessionRequest::Purge { queue: Q, user: "ops".into() });
    assert_eq!(harness.purged, []);
    assert!(harness.store.live(Q).contains(&Position(1)));
    confirm_dead_letters(&mut harness);
    assert!(!harness.store.live(Q).contains(&Position(1)));
}

#[test]
fn a_purge_cancels_at_least_once_dead_letters() {
    let settings = QueueSettings {
        keeps_dead_letters: true,
        overflow: Overflow::RejectPublish,
        message_ttl_ms: Some(100),
        ..dlx()
    };
    let mut harness = harness(settings);
    harness.publish(1, &["a"]);
    assert_eq!(
        harness.request(1, SessionRequest::Purge { queue: Q, user: "ops".into() }),
        Some(SessionResponse::Purged(1))
    );
    assert_eq!(harness.purged, [], "none is in flight");
    harness.publish(1, &["b", "c"]);
    harness.wait(100);
    assert_eq!(dead_letters_in_flight(&harness).len(), 2);
    assert_eq!(
        harness.request(1, SessionRequest::Purge { queue: Q, user: "ops".into() }),
        Some(SessionResponse::Purged(2))
    );
    assert_eq!(harness.purged, [Q]);
    assert_eq!(harness.store.live(Q), []);
}

#[derive(Clone, Debug)]
enum Step {
    Publish(u8),
    Get(bool),
    Wait(u16),
    Bury(bool),
    FailOver,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        4 => (1..5_u8).prop_map(Step::Publish),
        2 => any::<bool>().prop_map(Step::Get),
        2 => (0..120_u16).prop_map(Step::Wait),
        2 => any::<bool>().prop_map(Step::Bury),
        1 => Just(Step::FailOver),
    ];
    proptest::collection::vec(step, 1..60)
}

proptest! {
    /// Every message ends up consumed, dead-lettered or still queued. It is in only one of these
    /// states, unless a failover left its outcome unknown. `basic.get` never returns a message that
    /// has expired or exceeds the length limit.
    #[test]
    fn dead_lettering_loses_no_messages(steps in steps(), dead_letters: bool) {
        let settings = QueueSettings {
            max_length: Some(6),
            message_ttl_ms: Some(100),
            dead_letter_exchange: dead_letters.then(|| "dlx".into()),
            ..QueueSettings::default()
        };
        let mut harness = harness(settings);
        let (mut published, mut taken, mut dead) = (0_u64, 0_u64, std::collections::BTreeSet::new());
        let mut key = 1;
        for step in steps {
            match step {
                Step::Publish(count) => {
                    for _ in 0..count {
                        published += 1;
                        harness.publish(key, &["m"]);
                    }
                }
                Step::Get(reject) => {
                    let Some((Some(_), _)) = harness.get(key) else { continue };
                    let held = harness.leader.counts(Q).unwrap().unacked;
                    prop_assert_eq!(held, 1);
                    taken += 1;
                    // This range covers whichever position is held.
                    let everything = [range(1, u64::MAX)];
                    if reject {
                        harness.return_deliveries(key, &everything, false, true);
                        taken -= 1;
                    } else {
                        harness.settle(key, &everything);
                    }
                }
                Step::Wait(ms) => harness.wait(ms.into()),
                Step::Bury(all) => {
                    let count = if all { harness.dead_letters.len() } else { harness.dead_letters.len().min(1) };
                    for letter in harness.dead_letters.drain(..count).collect::<Vec<_>>() {
                        dead.insert(letter.position);
                        harness.input(Input::DeadLettered { queue: letter.queue, position: letter.position });
                    }
                }
                Step::FailOver => {
                    harness.dead_letters.clear();
                    harness.fail_over(0, &[]);
                    key += 1;
                    harness.attach(key, key, 1);
                    harness.wait(0);
                }
            }
            prop_assert!(harness.counts().0 <= 6);
        }
        harness.wait(100);
        while let Some(letter) = harness.dead_letters.pop_front() {
            prop_assert!(dead.insert(letter.position), "{} died twice under one leader", letter.position);
            harness.input(Input::DeadLettered { queue: letter.queue, position: letter.position });
        }
        prop_assert_eq!(harness.store.live(Q), []);
        let gone = settled(&harness, SettleReason::Expired) + settled(&harness, SettleReason::Dropped);
        prop_assert_eq!(published, taken + gone + dead.len() as u64);
        prop_assert!(!dead_letters || gone == 0);
    }
}

#[test]
fn an_after_deaths_request_waits_for_dead_letters_in_flight() {
    let mut harness = harness(dlx());
    harness.subscribe(1, 1, 0);
    harness.publish(1, &["a", "b"]);
    let kind = || SessionRequest::Info { queue: Q, uses: false, after_deaths: true };
    assert!(
        matches!(harness.request(1, kind()), Some(SessionResponse::Info(_))),
        "no dead letter is in flight"
    );
    reject(&mut harness, 1, range(1, 1));
    let request = RequestId(77);
    harness.frame(1, warren_proto::session::HomeFrame::Request { request, kind: kind() });
    assert_eq!(harness.response(1, request), None);
    assert!(matches!(
        harness.request(1, SessionRequest::Info { queue: Q, uses: false, after_deaths: false }),
        Some(SessionResponse::Info(_))
    ));
    confirm_dead_letters(&mut harness);
    assert!(matches!(harness.response(1, request), Some(SessionResponse::Info(_))));
}

#[test]
fn a_sweep_ends_only_a_long_wait_for_dead_letters() {
    let mut harness = harness(dlx());
    harness.subscribe(1, 1, 0);
    harness.publish(1, &["a"]);
    reject(&mut harness, 1, range(1, 1));
    let sweep_interval_ms = config().sweep_interval_ms;
    harness.wait(sweep_interval_ms);
    harness.wait(sweep_interval_ms - 250);
    let (request, kind) = (RequestId(77), SessionRequest::Info { queue: Q, uses: false, after_deaths: true });
    harness.frame(1, warren_proto::session::HomeFrame::Request { request, kind });
    harness.wait(250);
    assert_eq!(harness.response(1, request), None);
    harness.wait(sweep_interval_ms);
    assert_eq!(dead_letters_in_flight(&harness).len(), 1);
    assert!(matches!(harness.response(1, request), Some(SessionResponse::Info(_))));
}
