//! A planned change of leader, which clients must not notice.

use crate::groups::{grouping, with_headers};
use crate::kit::{Harness, Q, consumer, held, message, range, text};
use warren_proto::session::{Counts, HomeFrame, SessionRequest, SessionResponse, Subscribe};
use warren_queue::{HandoverStage, Input};
use warren_types::groups::{GroupLimits, QueueControl, Rate};
use warren_types::{Message, Position, QueueSettings};

/// A queue with six messages, whose consumer has received the first two. More are below the delivered mark.
fn with_backlog(settings: QueueSettings, subscribe: Subscribe) -> Harness {
    let mut harness = Harness::new();
    harness.directory.settings.insert(Q, settings.into());
    harness.attach(1, 1, 1);
    harness.frame(1, HomeFrame::Subscribe(subscribe));
    harness.publish(1, &["a", "b", "c", "d", "e", "f"]);
    assert_eq!(harness.delivered(1, 7), ["a", "b"]);
    harness
}

/// Hands over, and returns what a consumer that holds the first `holds` messages receives from the next leader.
fn after_handover(mut harness: Harness, holds: u64) -> Vec<String> {
    harness.prepare_handover();
    harness.fail_over(0, &[1]);
    let claims = (1..=holds).map(|at| held(Some(7), &[range(at, at)])).collect();
    harness.attach_with(2, 1, 2, vec![consumer(7, 10)], claims);
    harness.delivered(2, 7)
}

/// A handover has started while "a" was being dead-lettered, and "b" has expired since.
fn with_dead_letters() -> Harness {
    let mut harness = Harness::new();
    let settings = QueueSettings {
        message_ttl_ms: Some(100),
        dead_letter_exchange: Some("dead".into()),
        ..QueueSettings::default()
    };
    harness.directory.settings.insert(Q, settings.into());
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.wait(200);
    harness.leader.start_handover_stage(HandoverStage::Finishing);
    harness.publish(1, &["b"]);
    harness.wait(200);
    assert_eq!(dead_letters(&harness), ["a"]);
    harness
}

fn dead_letters(harness: &Harness) -> Vec<String> {
    harness.dead_letters.iter().map(|letter| text(&letter.message)).collect()
}

#[test]
fn an_unplanned_change_flags_undelivered_messages() {
    let mut harness = with_backlog(QueueSettings::default(), consumer(7, 2));
    harness.fail_over(0, &[1]);
    harness.attach_with(2, 1, 2, vec![consumer(7, 3)], vec![held(Some(7), &[range(1, 2)])]);
    assert_eq!(harness.delivered(2, 7), ["c*"]);
}

#[test]
fn a_handover_flags_only_the_messages_that_a_client_has_received() {
    let backlog = || with_backlog(QueueSettings::default(), consumer(7, 2));
    assert_eq!(after_handover(backlog(), 2), ["c", "d", "e", "f"]);
    assert_eq!(after_handover(backlog(), 0), ["a*", "b*", "c", "d", "e", "f"]);
    for (was_sent, second) in [(false, "b"), (true, "b*")] {
        let mut harness = backlog();
        harness.frame(1, HomeFrame::Unsubscribe { subscription: consumer(7, 2).subscription });
        harness.return_deliveries(1, &[range(2, 2)], false, was_sent);
        assert_eq!(after_handover(harness, 1), [second, "c", "d", "e", "f"]);
    }
}

#[test]
fn a_handover_commits_and_delivers_the_publishes_that_it_has_accepted() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.subscribe(1, 7, 2);
    harness.hold = true;
    harness.publish(1, &["a"]);
    harness.leader.start_handover_stage(HandoverStage::Flushing);
    assert!(harness.leader.is_full() && !harness.leader.is_handover_stage_complete());
    harness.commit(usize::MAX);
    assert!(harness.leader.is_handover_stage_complete());
    assert_eq!(harness.delivered(1, 7), ["a"]);
}

#[test]
fn a_handover_repeats_no_dead_letter() {
    let mut harness = with_dead_letters();
    assert!(!harness.leader.is_handover_stage_complete());
    harness.input(Input::DeadLettered { queue: Q, position: Position(1) });
    harness.prepare_handover();
    harness.fail_over(0, &[]);
    harness.wait(200);
    assert_eq!(dead_letters(&harness), ["a", "b"]);
}

#[test]
fn dead_letters_resume_when_a_handover_is_cancelled() {
    let mut harness = with_dead_letters();
    harness.leader.cancel_handover();
    harness.flush();
    assert_eq!(dead_letters(&harness), ["a", "b"]);
}

#[test]
fn a_handover_is_refused_if_clients_could_notice_it() {
    let (plain, default) = (|| consumer(7, 2), QueueSettings::default);
    for (settings, subscribe, expected) in [
        (QueueSettings { max_length: Some(10), ..default() }, plain(), "length"),
        (QueueSettings { message_ttl_ms: Some(100), ..default() }, plain(), "TTL"),
    ] {
        let found = with_backlog(settings, subscribe).obstacle();
        assert!(found.is_some_and(|obstacle| obstacle.contains(expected)), "{expected}: {found:?}");
    }
}

#[test]
fn ranked_consumers_and_requeued_messages_do_not_prevent_a_handover() {
    let plain = || consumer(7, 2);
    for subscribe in [
        Subscribe { exclusive: true, ..plain() },
        Subscribe { priority: 1, ..plain() },
        Subscribe { single_active: true, ..plain() },
        plain(),
    ] {
        let mut harness = with_backlog(QueueSettings::default(), subscribe.clone());
        if subscribe == plain() {
            harness.return_deliveries(1, &[range(1, 1)], true, true);
        }
        assert_eq!(harness.obstacle(), None);
    }
}

#[test]
fn a_handover_does_not_wait_for_a_paused_queue() {
    let mut harness = with_backlog(QueueSettings::default(), consumer(7, 2));
    assert!(
        harness.leader.control(harness.now, &harness.directory, Q, (QueueControl::Pause, "ops"), 1).is_ok()
    );
    harness.flush();
    assert_eq!(harness.obstacle(), None);
    harness.prepare_handover();
    assert_eq!(harness.store.opening_state().queues[0].mark, Position(2));
}

#[test]
fn a_backlog_prevents_a_move_with_groups_but_not_with_a_rate_limit() {
    let limits = GroupLimits { concurrency: 1, ..GroupLimits::default() };
    let rate = std::num::NonZeroU64::new(1).map(Rate);
    for settings in [
        QueueSettings { grouping: Some(grouping("user", limits, false)), ..QueueSettings::default() },
        QueueSettings { delivery_rate: rate, ..QueueSettings::default() },
    ] {
        let is_grouped = settings.grouping.is_some();
        let mut harness = Harness::new();
        harness.directory.settings.insert(Q, settings.into());
        harness.attach(1, 1, 1);
        harness.subscribe(1, 7, 5);
        harness.publish_messages(1, vec![with_headers("a", &[("user", "u")])]);
        assert_eq!(harness.delivered(1, 7), ["a"]);
        assert_eq!(harness.obstacle(), None);
        harness.publish_messages(1, vec![with_headers("b", &[("user", "u")])]);
        assert_eq!(harness.obstacle().is_some(), is_grouped);
    }
}

#[test]
fn a_handover_lowers_the_mark_of_each_priority() {
    let settings = QueueSettings { max_priority: Some(5), ..QueueSettings::default() };
    let mut harness = with_backlog(settings, consumer(7, 2));
    harness.publish_messages(1, vec![Message { properties: vec![1 << 3, 0, 5].into(), ..message("high") }]);
    assert_eq!(after_handover(harness, 2), ["high", "c", "d", "e", "f"]);
}

#[test]
fn a_handover_does_not_restart_a_running_expiry_timer() {
    let mut harness = Harness::new();
    let settings = QueueSettings { expires_ms: Some(60_000), ..QueueSettings::default() };
    harness.directory.settings.insert(Q, settings.into());
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    assert_eq!(harness.obstacle(), Some("a queue's x-expires timer is running"));
    harness.subscribe(1, 7, 2);
    assert_eq!(harness.obstacle(), None);
}

/// Returns the number of publishes to `Q` in its own statistics, and in a listing.
fn reported_publishes(harness: &mut Harness, key: u64) -> Option<(u64, Vec<u64>)> {
    let info = harness.request(key, SessionRequest::Info { queue: Q, uses: false, after_deaths: false })?;
    let list = harness.request(key, SessionRequest::List)?;
    let (SessionResponse::Info(counts), SessionResponse::List(list)) = (info, list) else { return None };
    Some((counts.total.publish, list.iter().map(|counts| counts.total.publish).collect()))
}

#[test]
fn a_queue_keeps_its_counters_and_the_totals_do_not_repeat_them() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.subscribe(1, 7, 2);
    harness.publish(1, &["a", "b"]);
    harness.settle(1, &[range(1, 2)]);
    harness.wait(100);
    for key in [2, 3] {
        let counters = Counts::encode_list(&harness.leader.counters_to_pass_on());
        harness.fail_over(0, &[1]);
        harness.leader.inherit_counters(&Counts::decode_list(counters).unwrap());
        harness.attach(key, 1, key);
        assert_eq!(harness.leader.stats().queues, 0, "the queue is idle");
        assert_eq!(reported_publishes(&mut harness, key), Some((2, vec![2])));
    }
    harness.publish_messages_from(3, 3, &["c"]);
    assert_eq!(reported_publishes(&mut harness, 3), Some((3, vec![3])));
    assert_eq!(harness.leader.totals(harness.now).all().counted.publish, 1);
    harness.input(Input::QueueDeleted(Q));
    assert_eq!(harness.leader.counters_to_pass_on(), []);
}

#[test]
fn rejections_that_reach_the_next_leader_before_its_stored_state_keep_their_order() {
    let reject = |at| HomeFrame::Settle {
        seq: at,
        queue: Q,
        ranges: vec![range(at, at)],
        rejected: true,
        failed: true,
        deferrable: true,
    };
    for (stored, resent) in [(1, 2), (2, 1)] {
        let settings =
            QueueSettings { dead_letter_exchange: Some("dead".into()), ..QueueSettings::default() };
        let mut harness = with_backlog(settings, consumer(7, 2));
        harness.leader.start_handover_stage(HandoverStage::Finishing);
        (1..=stored).for_each(|at| harness.frame(1, reject(at)));
        harness.prepare_handover();
        harness.hold_reads = true;
        harness.fail_over(0, &[1]);
        harness.attach_with(2, 1, 2, vec![], vec![held(None, &[range(resent, 2)])]);
        harness.frame(2, reject(resent));
        assert!(harness.dead_letters.is_empty() && !harness.pending_reads.is_empty());
        harness.hold_reads = false;
        while let Some(read) = harness.pending_reads.pop_front() {
            harness.input(read);
        }
        assert_eq!(dead_letters(&harness), ["a", "b"], "{stored} stored");
    }
}
