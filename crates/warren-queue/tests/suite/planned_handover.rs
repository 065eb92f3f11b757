//! A planned change of leader, which clients must not notice.

use crate::groups::{grouping, with_headers};
use crate::kit::{Harness, Q, consumer, held, message, range};
use warren_proto::session::{Counts, HomeFrame, SessionRequest, SessionResponse, Subscribe};
use warren_queue::{HandoverStage, Input, SessionKey};
use warren_types::groups::{GroupLimits, QueueControl, Rate};
use warren_types::{Message, QueueSettings};

const HELD_BACK: &str =
    "a pause, a rate limit or a message group holds back messages below the delivered mark";

/// A queue with six messages, whose consumer has received the first two. All are below the delivered mark.
fn with_backlog(settings: QueueSettings, subscribe: Subscribe) -> Harness {
    let mut harness = Harness::new();
    harness.directory.settings.insert(Q, settings.into());
    harness.attach(1, 1, 1);
    harness.frame(1, HomeFrame::Subscribe(subscribe));
    harness.publish(1, &["a", "b", "c", "d", "e", "f"]);
    assert_eq!(harness.delivered(1, 7), ["a", "b"]);
    harness
}

fn advance(harness: &mut Harness) -> Result<HandoverStage, &'static str> {
    let stage = harness.leader.advance_handover(harness.now);
    harness.flush();
    stage
}

/// Lets the consumer use up the delivered mark during a handover, while "g" arrives.
fn drained() -> Harness {
    let mut harness = with_backlog(QueueSettings::default(), consumer(7, 2));
    assert_eq!(advance(&mut harness), Ok(HandoverStage::Shrinking));
    harness.publish(1, &["g"]);
    harness.settle(1, &[range(1, 2)]);
    harness.settle(1, &[range(3, 4)]);
    assert_eq!(harness.delivered(1, 7), ["c", "d", "e", "f"]);
    assert_eq!(advance(&mut harness), Ok(HandoverStage::Draining), "deliveries are in flight");
    harness
}

#[test]
fn an_unplanned_change_flags_undelivered_messages() {
    let mut harness = with_backlog(QueueSettings::default(), consumer(7, 2));
    harness.fail_over(0, &[1]);
    harness.attach_with(2, 1, 2, vec![consumer(7, 3)], vec![held(Some(7), &[range(1, 2)])]);
    assert_eq!(harness.delivered(2, 7), ["c*"]);
}

#[test]
fn a_handover_flags_and_repeats_no_message() {
    let mut harness = drained();
    harness.hold = true;
    harness.settle(1, &[range(5, 5)]);
    harness.credit(1, 7, 6, 6);
    assert_eq!(advance(&mut harness), Ok(HandoverStage::Flushing));
    assert!(harness.leader.is_full());
    harness.commit(usize::MAX);
    assert_eq!(advance(&mut harness), Ok(HandoverStage::Ready));
    assert!(harness.delivered(1, 7).is_empty());
    harness.hold = false;
    harness.fail_over(0, &[1]);
    harness.attach_with(2, 1, 2, vec![consumer(7, 2)], vec![held(Some(7), &[range(6, 6)])]);
    assert_eq!(harness.delivered(2, 7), ["g"]);
}

#[test]
fn deliveries_resume_when_a_handover_is_cancelled() {
    let mut harness = drained();
    harness.settle(1, &[range(5, 6)]);
    assert!(harness.delivered(1, 7).is_empty());
    harness.leader.cancel_handover();
    harness.flush();
    assert_eq!(harness.delivered(1, 7), ["g"]);
}

#[test]
fn a_handover_is_refused_if_clients_could_notice_it() {
    let (plain, default) = (|| consumer(7, 2), QueueSettings::default);
    for (settings, subscribe, expected) in [
        (QueueSettings { max_length: Some(10), ..default() }, plain(), "length"),
        (QueueSettings { message_ttl_ms: Some(100), ..default() }, plain(), "TTL"),
    ] {
        let stage = advance(&mut with_backlog(settings, subscribe));
        assert!(stage.is_err_and(|obstacle| obstacle.contains(expected)), "{expected}: {stage:?}");
    }
}

#[test]
fn ranked_consumers_and_requeued_messages_prevent_a_handover_only_during_an_upgrade() {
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
        assert!(advance(&mut harness).is_ok());
        harness.directory.has_old_node = true;
        harness.wait(1);
        assert!(advance(&mut harness).is_err_and(|obstacle| obstacle.contains("older release")));
    }
}

#[test]
fn a_handover_does_not_wait_for_a_paused_queue() {
    let mut harness = with_backlog(QueueSettings::default(), consumer(7, 2));
    assert!(
        harness.leader.control(harness.now, &harness.directory, Q, (QueueControl::Pause, "ops"), 1).is_ok()
    );
    harness.flush();
    assert_eq!(advance(&mut harness), Err(HELD_BACK));
}

#[test]
fn groups_and_rate_limits_prevent_a_handover_only_while_they_hold_back_messages() {
    let limits = GroupLimits { concurrency: 1, ..GroupLimits::default() };
    let rate = std::num::NonZeroU64::new(1).map(Rate);
    for settings in [
        QueueSettings { grouping: Some(grouping("user", limits, false)), ..QueueSettings::default() },
        QueueSettings { delivery_rate: rate, ..QueueSettings::default() },
    ] {
        let mut harness = Harness::new();
        harness.directory.settings.insert(Q, settings.into());
        harness.attach(1, 1, 1);
        harness.subscribe(1, 7, 5);
        harness.publish_messages(1, vec![with_headers("a", &[("user", "u")])]);
        assert_eq!(harness.delivered(1, 7), ["a"]);
        assert_eq!(harness.leader.handover_obstacle(harness.now), None);
        harness.publish_messages(1, vec![with_headers("b", &[("user", "u")])]);
        assert_eq!(advance(&mut harness), Err(HELD_BACK));
    }
}

#[test]
fn a_handover_does_not_wait_for_messages_behind_a_higher_priority() {
    let settings = QueueSettings { max_priority: Some(5), ..QueueSettings::default() };
    let mut harness = with_backlog(settings, consumer(7, 2));
    assert_eq!(advance(&mut harness), Ok(HandoverStage::Shrinking));
    harness.settle(1, &[range(1, 2)]);
    assert_eq!(harness.delivered(1, 7), ["c", "d"]);
    harness.publish_messages(1, vec![Message { properties: vec![1 << 3, 0, 5].into(), ..message("high") }]);
    // Without a flush, draining starts before the new message is reserved.
    let ranges = vec![range(3, 4)];
    let settle =
        HomeFrame::Settle { seq: 2, queue: Q, ranges, rejected: false, failed: false, deferrable: true };
    let input = Input::Frame(SessionKey(1), settle);
    harness.leader.step(harness.now, &harness.directory, input, &mut Vec::new());
    assert_eq!(advance(&mut harness), Ok(HandoverStage::Draining));
    assert!(harness.delivered(1, 7).is_empty());
    assert!(advance(&mut harness).is_err_and(|obstacle| obstacle.contains("higher priority")));
    assert_eq!(harness.delivered(1, 7), ["high", "e"]);
}

#[test]
fn a_handover_does_not_restart_a_running_expiry_timer() {
    let mut harness = Harness::new();
    let settings = QueueSettings { expires_ms: Some(60_000), ..QueueSettings::default() };
    harness.directory.settings.insert(Q, settings.into());
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    assert_eq!(advance(&mut harness), Err("a queue's x-expires timer is running"));
    harness.subscribe(1, 7, 2);
    assert_eq!(harness.leader.handover_obstacle(harness.now), None);
}

#[test]
fn a_handover_waits_until_the_response_to_a_get_has_arrived() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.subscribe(1, 7, 1);
    harness.publish(1, &["a", "b"]);
    assert_eq!(harness.get(1), Some((Some("b".to_owned()), 0)));
    assert_eq!(advance(&mut harness), Err("a queue is being read with basic.get"));
    harness.wait(1_000);
    assert_eq!(harness.leader.handover_obstacle(harness.now), None);
    assert_eq!(harness.get(1), Some((None, 0)));
    assert_eq!(harness.leader.handover_obstacle(harness.now), None, "an empty response can be repeated");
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
