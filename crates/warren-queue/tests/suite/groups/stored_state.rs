//! A new leader that has yet to read a queue's stored state, which has the holds and overrides of its groups.

use warren_message::scheduling::DELIVERY_TIME;
use warren_proto::session::HomeFrame;
use warren_proto::shard::StoredMessage;
use warren_queue::ControlError;
use warren_types::groups::{GroupLimits, GroupOverrides, GroupQuery, QueueControl, ScheduledAction};
use warren_types::{Overflow, Position, QueueSettings};

use super::{grouping, publish, with_headers};
use crate::kit::*;

/// Returns a new leader whose reads are pending. Its queue is empty, group `h` is held, and group `b` has a maximum
/// length of 1. `settings` has replaced the policy that grouped the queue.
fn new_leader(settings: QueueSettings) -> Harness {
    let mut harness = Harness::new();
    let grouping = Some(grouping("tenant", GroupLimits::default(), true));
    harness.configure(QueueSettings { grouping, ..QueueSettings::default() });
    harness.attach(1, 1, 1);
    publish(&mut harness, &["h1"]);
    harness.get(1).unwrap();
    let ranges = vec![range(1, 1)];
    harness.frame(
        1,
        HomeFrame::Settle { seq: 1, queue: Q, ranges, rejected: true, failed: true, deferrable: false },
    );
    let overrides = GroupOverrides { max_length: Some(1), ..GroupOverrides::default() };
    let limit = QueueControl::LimitGroup("b".into(), overrides);
    harness.leader.control(harness.now, &harness.directory, Q, (limit, "ops"), 1).unwrap();
    harness.configure(settings);
    harness.hold_reads = true;
    harness.fail_over(0, &[1]);
    harness.attach(1, 1, 2);
    harness.set_last_publish_seq(1, 1);
    harness
}

fn finish_reads(harness: &mut Harness) {
    assert!(!harness.pending_reads.is_empty());
    while let Some(read) = harness.pending_reads.pop_front() {
        harness.input(read);
    }
}

#[test]
fn a_publish_waits_for_the_overridden_length_of_its_group() {
    for grouping in [Some(grouping("tenant", GroupLimits::default(), true)), None] {
        let settings = QueueSettings { grouping, overflow: Overflow::RejectPublish, ..Default::default() };
        let mut harness = new_leader(settings.clone());
        publish(&mut harness, &["b1", "b2"]);
        finish_reads(&mut harness);
        assert_eq!((harness.counts(), &harness.nacked[..]), ((1, 0), &[3][..]), "{settings:?}");
    }
}

#[test]
fn the_queue_drops_nothing_until_its_groups_are_known() {
    let mut harness = new_leader(QueueSettings { max_length: Some(2), ..QueueSettings::default() });
    publish(&mut harness, &["a1", "b1", "b2"]);
    finish_reads(&mut harness);
    assert_eq!(harness.store.live(Q), [Position(2), Position(4)]);
}

#[test]
fn a_listing_of_groups_can_be_retried_until_the_holds_are_known() {
    let mut harness = new_leader(QueueSettings::default());
    let list = |harness: &Harness| harness.leader.groups(Q, &GroupQuery::default()).map(drop);
    assert_eq!(list(&harness), Err(ControlError::Loading));
    finish_reads(&mut harness);
    assert_eq!(list(&harness), Ok(()));
}

#[test]
fn an_operator_cannot_release_a_scheduled_message_until_the_limit_of_its_group_is_known() {
    let mut harness = new_leader(QueueSettings {
        overflow: Overflow::RejectPublishDeadLetter,
        dead_letter_exchange: Some("dlx".into()),
        ..QueueSettings::default()
    });
    finish_reads(&mut harness);
    harness.hold_reads = false;
    harness.publish_messages(1, vec![with_headers("b2", &[("tenant", "b"), (DELIVERY_TIME, "4600000")])]);
    publish(&mut harness, &["b1"]);
    let scheduled = harness.leader.parts(Q).into_iter().find_map(|part| {
        let (messages, _) = harness.store.load(part.stored, Position(0), 100, u64::MAX);
        let found = messages.into_iter().find(|stored| text(&stored.message) == "b2")?;
        Some(StoredMessage { position: part.position(found.position), ..found })
    });
    let release = |harness: &mut Harness| {
        let action = (ScheduledAction::DeliverNow, "ops");
        harness.leader.act_on_scheduled(harness.now, Q, scheduled.clone().unwrap(), action, 2)
    };
    harness.hold_reads = true;
    harness.fail_over(0, &[1]);
    harness.attach(1, 1, 3);
    assert_eq!(release(&mut harness), Err(ControlError::Loading));
    finish_reads(&mut harness);
    harness.hold_reads = false;
    assert_eq!(release(&mut harness), Ok(true));
    harness.wait(0);
    assert_eq!((harness.counts(), harness.dead_letters.len()), ((1, 0), 1));
}
