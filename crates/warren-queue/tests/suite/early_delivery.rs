//! Deliveries before the commit. `pair::early` covers the failures that follow one.

use warren_proto::session::{Attach, EarlyClaim, HomeFrame, LeaderFrame, Location, Resend, SessionRequest};
use warren_proto::shard::{Op, PublishKey};
use warren_queue::LeaderConfig;
use warren_types::groups::GroupLimits;
use warren_types::{
    AMQPValue, Message, NodeId, Position, QueueId, QueueSettings, SessionId, SessionPublish, SubscriptionId,
};

use crate::delayed::delayed_publish;
use crate::groups::grouping;
use crate::kit::{Directory, Harness, Q, config, consumer, held, message, range};

const NONE: [&str; 0] = [];
const RESENDS_LANE: QueueId = QueueId(0x213 << 48);

fn early() -> QueueSettings {
    QueueSettings { supports_early_delivery: true, ..QueueSettings::default() }
}

/// Returns a leader whose records no longer commit. Session 1 publishes, and session 2 has consumer 1.
fn stalled(config: LeaderConfig, settings: QueueSettings, prefetch: u32) -> Harness {
    let mut harness = Harness::with(config, Directory::with([1]));
    harness.configure(settings);
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 1);
    harness.subscribe(2, 1, prefetch);
    harness.hold = true;
    harness
}

fn commit_all(harness: &mut Harness) {
    harness.commit(usize::MAX);
    harness.hold = false;
}

fn attach(harness: &mut Harness, session: u64, change: impl FnOnce(&mut Attach)) {
    let mut attach = Attach {
        session: SessionId(session),
        epoch: 2,
        node: NodeId(session),
        incarnation: 0,
        subscriptions: Vec::new(),
        held: Vec::new(),
        resends: Vec::new(),
        early: Vec::new(),
        generation: warren_types::Generation(0),
        recovered_seq: 0,
    };
    change(&mut attach);
    harness.frame(session, HomeFrame::Attach(attach));
}

/// Attaches session 1, and resends what it had sent to the first leader.
fn resend(harness: &mut Harness, texts: &[&str]) {
    attach(harness, 1, |attach| attach.resends.push(Resend { up_to_seq: texts.len() as u64, opened_at: 0 }));
    harness.publish(1, texts);
}

/// Attaches session 2, whose consumer holds a publish of session 1 at the first position.
fn claim(harness: &mut Harness, seq: u64) {
    attach(harness, 2, |attach| {
        attach.subscriptions.push(consumer(1, 0));
        attach.held.push(held(Some(1), &[range(1, 1)]));
        let key = PublishKey { session: SessionId(1), seq };
        attach.early.push(EarlyClaim { queue: Q, position: Position(1), key });
    });
}

fn located(harness: &mut Harness) -> Vec<Location> {
    let deliveries =
        |frame| if let LeaderFrame::Located { deliveries, .. } = frame { deliveries } else { Vec::new() };
    harness.frames(2).into_iter().flat_map(deliveries).collect()
}

#[test]
fn a_message_is_delivered_before_its_commit_and_confirmed_after_it() {
    let mut harness = stalled(config(), early(), 0);
    harness.publish(1, &["a", "b"]);
    assert_eq!(harness.delivered(2, 1), ["a", "b"]);
    assert_eq!((harness.confirmed_seqs(1).0, harness.counts()), (0, (0, 2)));
    commit_all(&mut harness);
    assert_eq!(harness.delivered(2, 1), NONE);
    assert_eq!((harness.confirmed_seqs(1).0, harness.counts()), (2, (0, 2)));
}

#[test]
fn an_ack_frees_the_consumer_for_the_next_uncommitted_message() {
    let mut harness = stalled(LeaderConfig { proposals_in_flight: 1, ..config() }, early(), 1);
    harness.publish(1, &["a"]);
    harness.publish(2, &["b"]);
    harness.publish(1, &["c"]);
    for (position, text) in (1..).zip(["a", "b", "c"]) {
        assert_eq!(harness.delivered(2, 1), [text]);
        if text != "c" {
            harness.settle(2, &[range(position, position)]);
        }
    }
    commit_all(&mut harness);
    let (stored, _) = harness.store.load(Q, Position(0), 10, 1000);
    assert_eq!(Vec::from_iter(stored.into_iter().map(|stored| stored.message)), [message("c")]);
}

#[test]
fn other_kinds_of_queues_deliver_only_what_is_committed() {
    let kinds = [
        QueueSettings::default(),
        QueueSettings { is_quorum: true, ..early() },
        QueueSettings { max_length: Some(10), ..early() },
        QueueSettings { max_length_bytes: Some(10), ..early() },
        QueueSettings { max_priority: Some(3), ..early() },
        QueueSettings { has_message_keys: true, ..early() },
    ];
    for settings in kinds {
        let mut harness = stalled(config(), settings.clone(), 0);
        harness.publish(1, &["a"]);
        assert_eq!(harness.delivered(2, 1), NONE, "{settings:?}");
        commit_all(&mut harness);
        assert_eq!(harness.delivered(2, 1), ["a"], "{settings:?}");
    }
}

#[test]
fn a_transaction_or_a_qos_2_message_waits_for_its_commit_and_is_not_overtaken() {
    let plain = |message| SessionPublish { queues: vec![Q], message, ..SessionPublish::default() };
    let properties =
        warren_message::with_header(&[0, 0], "x-mqtt-publish-qos", Some(&AMQPValue::ShortShortUInt(2)));
    for first in [
        SessionPublish { awaits_commit: true, ..plain(message("a")) },
        plain(Message { properties, ..message("a") }),
    ] {
        let mut harness = stalled(config(), early(), 0);
        harness.frame(1, HomeFrame::Publish { first_seq: 1, messages: vec![first] });
        harness.publish_messages_from(1, 2, &["b"]);
        assert_eq!(harness.delivered(2, 1), NONE);
        harness.commit(1);
        assert_eq!(harness.delivered(2, 1), ["a", "b"]);
    }
}

#[test]
fn a_requeue_and_a_rejection_wait_for_the_commit() {
    let mut harness =
        stalled(config(), QueueSettings { dead_letter_exchange: Some("dlx".into()), ..early() }, 0);
    harness.publish(1, &["a", "b"]);
    assert_eq!(harness.delivered(2, 1), ["a", "b"]);
    harness.return_deliveries(2, &[range(1, 1)], true, true);
    let ranges = vec![range(2, 2)];
    harness.frame(
        2,
        HomeFrame::Settle { seq: 2, queue: Q, ranges, rejected: true, failed: true, deferrable: true },
    );
    harness.publish(1, &["c"]);
    assert_eq!((harness.delivered(2, 1).len(), harness.dead_letters.len(), harness.loads), (0, 0, 0));
    commit_all(&mut harness);
    assert_eq!(harness.delivered(2, 1), ["a*", "c"]);
    assert_eq!(harness.dead_letters[0].message, message("b"));
}

#[test]
fn uncommitted_deliveries_are_limited_in_time() {
    let mut harness = stalled(config(), early(), 0);
    harness.publish(1, &["a"]);
    harness.wait(999);
    harness.publish(1, &["b"]);
    harness.wait(1);
    harness.publish(1, &["c"]);
    assert_eq!(harness.delivered(2, 1), ["a", "b"]);
    commit_all(&mut harness);
    assert_eq!(harness.delivered(2, 1), ["c"]);
}

#[test]
fn uncommitted_deliveries_are_limited_in_bytes() {
    let config = LeaderConfig { consumer_window_bytes: u64::MAX, proposals_in_flight: 100, ..config() };
    let mut harness = stalled(config, early(), 0);
    for _ in 0..20 {
        harness.publish_messages(1, vec![Message { body: vec![0; 1 << 20].into(), ..Message::default() }]);
    }
    assert_eq!(harness.take_deliveries(2, 1).len(), 16);
}

#[test]
fn a_due_message_does_not_take_the_position_of_an_early_delivery() {
    let mut harness = stalled(LeaderConfig { proposals_in_flight: 1, ..config() }, early(), 0);
    let due = delayed_publish("due", 100);
    harness.frame(1, HomeFrame::Publish { first_seq: 1, messages: vec![due] });
    harness.commit(usize::MAX);
    harness.publish_messages_from(1, 2, &["a"]);
    harness.publish(1, &["b"]);
    harness.wait(500);
    assert_eq!(harness.delivered(2, 1), ["a", "b"]);
    harness.settle(2, &[range(1, 2)]);
    commit_all(&mut harness);
    assert_eq!(harness.delivered(2, 1), ["due"]);
    assert_eq!(harness.store.live(Q), [Position(3)]);
}

#[test]
fn a_claim_takes_the_resent_publish_in_either_order_and_after_another_failover() {
    for (claims_first, fails_again) in [(true, false), (false, false), (false, true)] {
        let mut harness = stalled(config(), early(), 1);
        harness.publish(1, &["a", "b"]);
        harness.hold = false;
        harness.fail_over(0, &[1, 2]);
        if claims_first {
            claim(&mut harness, 1);
        }
        resend(&mut harness, &["a", "b"]);
        if fails_again {
            harness.fail_over(0, &[1, 2]);
            attach(&mut harness, 1, |_| {});
        }
        if !claims_first {
            claim(&mut harness, 1);
        }
        let moved_to = harness.store.live(Q).first().copied();
        assert!(moved_to > Some(Position(2)), "{moved_to:?}");
        assert_eq!(harness.delivered(2, 1), NONE);
        assert_eq!(located(&mut harness), [Location { position: Position(1), moved_to }]);
        harness.frame(2, HomeFrame::Relocated { queue: Q });
        assert_eq!(harness.delivered(2, 1), ["b*"]);
    }
}

#[test]
fn a_resent_publish_is_confirmed_at_once_but_delivered_only_after_the_takeover() {
    let mut harness = stalled(config(), early(), 0);
    harness.publish(1, &["a"]);
    harness.hold = false;
    harness.fail_over(0, &[1, 2]);
    resend(&mut harness, &["a"]);
    harness.subscribe(1, 1, 0);
    assert_eq!(harness.delivered(1, 1), NONE);
    assert_eq!(harness.confirmed_seqs(1).0, 1);
    harness.wait(harness.config.claim_grace_ms);
    assert_eq!(harness.delivered(1, 1), ["a*"]);
}

#[test]
fn a_claim_ends_once_the_publishers_node_has_restarted() {
    let mut harness = stalled(config(), early(), 0);
    harness.publish(1, &["a"]);
    harness.hold = false;
    harness.fail_over(0, &[1, 2]);
    claim(&mut harness, 1);
    harness.wait(harness.config.claim_limit_ms);
    assert_eq!((located(&mut harness).len(), harness.store.live(RESENDS_LANE).len()), (0, 1));
    harness.attach(3, 101, 1);
    assert_eq!(located(&mut harness), [Location { position: Position(1), moved_to: None }]);
    harness.wait(1);
    harness.wait(harness.config.claim_limit_ms);
    assert_eq!(harness.store.live(RESENDS_LANE), []);
}

#[test]
fn a_handover_skips_no_positions_and_flags_no_resent_publish() {
    let mut harness = stalled(config(), early(), 0);
    harness.hold = false;
    harness.prepare_handover();
    harness.fail_over(0, &[]);
    resend(&mut harness, &["a"]);
    harness.subscribe(1, 1, 0);
    assert_eq!((harness.delivered(1, 1), harness.store.live(Q)), (vec!["a".to_owned()], vec![Position(1)]));
}

#[test]
fn a_backlog_is_flagged_only_as_far_as_consumers_could_have_taken_it() {
    for (has_left, flagged) in [(false, 5), (true, 0)] {
        let mut harness = stalled(config(), early(), 1);
        harness.hold = false;
        if has_left {
            harness.frame(2, HomeFrame::Unsubscribe { subscription: SubscriptionId(1) });
        }
        harness.publish(1, &["m"; 50]);
        harness.fail_over(0, &[]);
        harness.attach(3, 3, 1);
        harness.subscribe(3, 1, 0);
        assert_eq!(harness.delivered(3, 1).iter().filter(|text| text.ends_with('*')).count(), flagged);
    }
}

#[test]
fn a_queue_without_consumers_gives_its_reservation_back() {
    let mut harness = stalled(config(), early(), 0);
    harness.hold = false;
    harness.frame(2, HomeFrame::Unsubscribe { subscription: SubscriptionId(1) });
    harness.wait(harness.config.sweep_interval_ms);
    assert!(harness.ops().any(|op| *op == Op::Unreserve { queue: Q, after: Position(0) }));
}

#[test]
fn a_queue_that_gets_groups_gives_its_reservation_back() {
    let mut harness = stalled(config(), early(), 0);
    harness.hold = false;
    harness.configure(QueueSettings {
        grouping: Some(grouping("user", GroupLimits::default(), false)),
        ..early()
    });
    harness.wait(harness.config.sweep_interval_ms);
    assert_eq!(harness.obstacle(), None);
    assert!(harness.ops().any(|op| *op == Op::Unreserve { queue: Q, after: Position(0) }));
}

#[test]
fn scheduled_messages_that_fall_due_in_a_failover_do_not_hide_an_early_delivery() {
    let mut harness = stalled(config(), early(), 1);
    let due = AMQPValue::LongLongInt(harness.now.0.cast_signed() + 500);
    let properties = warren_message::with_header(&[0, 0], "x-opt-delivery-time", Some(&due));
    let mut messages = vec![Message { properties, ..message("scheduled") }; 100];
    messages.push(message("a"));
    harness.publish_messages(1, messages.clone());
    assert_eq!(harness.delivered(2, 1), ["a"]);
    harness.hold = false;
    harness.fail_over(0, &[1, 2]);
    harness.wait(500);
    claim(&mut harness, 101);
    attach(&mut harness, 1, |attach| attach.resends.push(Resend { up_to_seq: 101, opened_at: 0 }));
    harness.publish_messages(1, messages);
    let last = harness.store.live(Q).last().copied();
    assert_eq!(located(&mut harness), [Location { position: Position(1), moved_to: last }]);
}

#[test]
fn a_ttl_of_0_does_not_expire_a_message_while_a_delivery_moves() {
    let mut harness = stalled(config(), QueueSettings { message_ttl_ms: Some(0), ..early() }, 0);
    harness.publish(1, &["a"]);
    harness.hold = false;
    harness.fail_over(0, &[1, 2]);
    claim(&mut harness, 1);
    resend(&mut harness, &["a"]);
    harness.publish(1, &["b"]);
    harness.wait(5);
    harness.frame(2, HomeFrame::Relocated { queue: Q });
    assert_eq!(harness.delivered(2, 1), ["b"]);
}

#[test]
fn a_purge_removes_an_early_delivery_that_was_returned_before_it() {
    let mut harness = stalled(config(), early(), 1);
    harness.publish(1, &["a"]);
    harness.hold = false;
    harness.fail_over(0, &[1, 2]);
    claim(&mut harness, 1);
    harness.frame(2, HomeFrame::Unsubscribe { subscription: SubscriptionId(1) });
    assert_eq!(harness.request(2, SessionRequest::Purge { queue: Q, user: "ops".into() }), None);
    resend(&mut harness, &["a"]);
    let moved_to = harness.store.live(Q)[0].0;
    harness.return_deliveries(2, &[range(moved_to, moved_to)], false, true);
    harness.frame(2, HomeFrame::Relocated { queue: Q });
    assert_eq!(harness.store.live(Q), []);
}
