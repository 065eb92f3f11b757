//! Idle queues cost no periodic work and little memory, and behave like any other queue when they are used again.

use std::sync::Arc;

use warren_proto::session::{SessionRequest, SessionResponse};
use warren_queue::Input;
use warren_types::{AckMode, Position, QueueId, QueueSettings};

use crate::kit::*;

const QUEUES: u64 = 1500;

/// Returns the number of lanes in the store, apart from the one with the shard's revision.
fn stored_lanes(harness: &Harness) -> u64 {
    harness.store.opening_state().queues.len() as u64 - 1
}

/// Returns a harness in which each of `count` queues has had one message.
fn used_once(count: u64) -> Harness {
    let mut harness = Harness::with(config(), Directory::with(1..=count));
    harness.attach(1, 1, 1);
    let ids: Vec<QueueId> = (1..=count).map(QueueId).collect();
    harness.publish_to(1, &ids, &["a"]);
    harness
}

/// Like [`used_once`], but the queues are empty and have become idle.
fn idle(count: u64) -> Harness {
    let mut harness = used_once(count);
    let limit = Arc::new(QueueSettings { max_length: Some(0), ..QueueSettings::default() });
    set_policy(&mut harness, &limit);
    finish_scan(&mut harness);
    set_policy(&mut harness, &Arc::default());
    finish_scan(&mut harness);
    harness.wait(10_000);
    assert_eq!(sizes(&harness), (0, count, 0));
    harness
}

fn set_policy(harness: &mut Harness, settings: &Arc<QueueSettings>) {
    let directory = &mut harness.directory;
    directory.settings = directory.queues.keys().map(|id| (*id, Arc::clone(settings))).collect();
    directory.revision += 1;
    directory.settings_revision = directory.revision;
}

/// Ticks until the leader has nothing more to do within a second. Returns the most lookups in one tick.
fn finish_scan(harness: &mut Harness) -> usize {
    let mut most = 0;
    loop {
        harness.directory.lookups.set(0);
        harness.wait(10);
        most = most.max(harness.directory.lookups.get());
        if harness.leader.next_tick().is_none_or(|at| at.0 > harness.now.0 + 1000) {
            return most;
        }
    }
}

/// Returns the number of full, idle and tracked queues.
fn sizes(harness: &Harness) -> (u64, u64, u64) {
    let stats = harness.leader.stats();
    (stats.queues as u64, stats.idle_queues as u64, stats.tracked_queues as u64)
}

fn expires(ms: u64) -> Arc<QueueSettings> {
    Arc::new(QueueSettings { expires_ms: Some(ms), ..QueueSettings::default() })
}

#[test]
fn ticks_and_declarations_do_not_visit_quiet_queues() {
    for mut harness in [idle(QUEUES), used_once(QUEUES)] {
        finish_scan(&mut harness);
        harness.wait(10_000);
        harness.directory.lookups.set(0);
        for id in (QUEUES + 1..=QUEUES + 10).map(QueueId) {
            harness.directory.declare(id, false);
            harness.directory.revision += 1;
            harness.wait(5000);
            harness.directory.queues.remove(&id);
            harness.directory.revision += 1;
            harness.input(Input::QueueDeleted(id));
        }
        assert_eq!((harness.directory.lookups.get(), harness.leader.stats().tracked_queues), (10, 0));
    }
}

#[test]
fn a_narrow_policy_visits_only_its_queues() {
    let mut harness = used_once(QUEUES);
    finish_scan(&mut harness);
    harness.wait(10_000);
    let limit = Arc::new(QueueSettings { max_length: Some(0), ..QueueSettings::default() });
    let directory = &mut harness.directory;
    directory.settings.insert(QueueId(700), limit);
    directory.reconfigured = Some(vec![QueueId(700)]);
    directory.revision += 1;
    directory.settings_revision = directory.revision;
    let lookups = finish_scan(&mut harness);
    assert!(lookups < 10, "{lookups} lookups");
    assert_eq!([699, 700].map(|id| harness.store.live(QueueId(id)).len()), [1, 0]);
}

#[test]
fn an_idle_queue_keeps_its_positions_and_counters() {
    let mut harness = used_once(1);
    assert_eq!(harness.get(1), Some((Some("a".into()), 0)));
    harness.settle(1, &[range(1, 1)]);
    let totals = harness.leader.totals(harness.now);
    harness.wait(10_000);
    assert_eq!((sizes(&harness), harness.leader.totals(harness.now)), ((0, 1, 0), totals));
    assert_eq!(harness.leader.counts(Q).unwrap().total.publish, 1);

    harness.publish(1, &["b"]);
    assert_eq!((sizes(&harness), harness.store.live(Q)), ((1, 0, 1), vec![Position(2)]));
    assert_eq!(harness.leader.counts(Q).unwrap().total.publish, 2);
    assert_eq!(harness.leader.totals(harness.now).all().counted.publish, 2);
    assert_eq!(harness.get(1), Some((Some("b".into()), 0)));
    // The delivered mark covers the new message too.
    harness.fail_over(0, &[]);
    harness.attach(2, 2, 1);
    assert_eq!(harness.get(2), Some((Some("b*".into()), 0)));
}

#[test]
fn a_message_whose_removal_is_uncommitted_does_not_return_to_an_idle_queue() {
    let mut harness = used_once(1);
    harness.hold = true;
    assert_eq!(harness.request(1, SessionRequest::Purge { queue: Q, user: "ops".into() }), None);
    // The queue keeps the result of the purge for a minute.
    harness.wait(60_000);
    harness.wait(10_000);
    assert_eq!((sizes(&harness), harness.store.live(Q)), ((0, 1, 0), vec![Position(1)]));
    let got =
        harness.request(1, SessionRequest::Get { queue: Q, ack_mode: AckMode::Manual, user: "app".into() });
    assert_eq!(got, Some(SessionResponse::Got { delivery: None, remaining: 0 }));
}

#[test]
fn a_listing_is_bounded_but_the_totals_count_every_idle_queue() {
    let harness = idle(QUEUES);
    assert_eq!(
        (harness.leader.list().len(), harness.leader.totals(harness.now).all().counted.publish),
        (1024, QUEUES)
    );
}

#[test]
fn a_new_leader_scans_idle_queues_in_steps_and_drops_the_deleted_ones() {
    let mut harness = idle(QUEUES);
    harness.directory.queues.remove(&QueueId(QUEUES));
    harness.fail_over(0, &[]);
    assert_eq!(sizes(&harness), (0, QUEUES, 0));
    let most = finish_scan(&mut harness);
    assert!(most <= 1024, "{most} lookups in one tick");
    harness.wait(5000);
    assert_eq!(sizes(&harness), (0, QUEUES - 1, 0));
    assert_eq!(stored_lanes(&harness), QUEUES - 1);
}

#[test]
fn deleting_an_idle_queue_drops_its_stored_state() {
    let mut harness = idle(1);
    harness.directory.queues.remove(&Q);
    harness.input(Input::QueueDeleted(Q));
    assert_eq!((sizes(&harness), stored_lanes(&harness)), ((0, 0, 0), 0));
}

#[test]
fn a_policy_expires_idle_and_unused_queues_unless_they_are_in_use() {
    let mut harness = idle(QUEUES);
    harness.directory.declare(QueueId(QUEUES + 1), false);
    set_policy(&mut harness, &expires(60_000));
    finish_scan(&mut harness);
    assert_eq!(sizes(&harness), (0, QUEUES + 1, 0));
    harness.subscribe(1, 1, 10);
    harness.wait(40_000);
    let declare = SessionRequest::Info { queue: QueueId(2), uses: true, after_deaths: false };
    assert!(matches!(harness.request(1, declare), Some(SessionResponse::Info(_))));
    assert_eq!(harness.deletes, []);

    harness.wait(20_000);
    finish_scan(&mut harness);
    harness.deletes.sort_unstable();
    assert_eq!(harness.deletes, (3..=QUEUES + 1).map(QueueId).collect::<Vec<_>>());
}

#[test]
fn a_leader_that_cannot_commit_deletes_no_expired_queue() {
    let mut harness = idle(2);
    set_policy(&mut harness, &expires(60_000));
    harness.wait(10);
    harness.hold = true;
    harness.wait(61_000);
    assert_eq!(harness.deletes, [], "a successor may have consumers");
    harness.commit(1);
    assert_eq!(harness.deletes, [Q, QueueId(2)]);
}

#[test]
fn a_new_policy_starts_the_expiry_timer_and_an_unchanged_one_does_not() {
    let mut harness = idle(2);
    harness.publish(1, &["a"]);
    harness.wait(100_000);
    for _ in 0..2 {
        set_policy(&mut harness, &expires(60_000));
        harness.wait(10);
        harness.wait(29_000);
    }
    assert_eq!(harness.deletes, []);
    harness.wait(3_000);
    assert_eq!(harness.deletes, [Q, QueueId(2)]);
}

#[test]
fn a_queue_does_not_expire_after_its_policy_is_removed() {
    let mut harness = idle(1);
    set_policy(&mut harness, &expires(60_000));
    finish_scan(&mut harness);
    assert!(harness.leader.next_tick().is_some());
    set_policy(&mut harness, &Arc::default());
    harness.wait(60_000);
    assert_eq!((harness.leader.next_tick(), harness.deletes), (None, vec![]));
}

#[test]
fn the_end_of_a_migration_resets_the_expiry_of_idle_and_unused_queues() {
    let mut harness = idle(1);
    harness.directory.declare(QueueId(2), false);
    let linked = QueueSettings { is_linked: true, expires_ms: Some(60_000), ..QueueSettings::default() };
    set_policy(&mut harness, &Arc::new(linked));
    harness.wait(10);
    harness.wait(30_000);
    set_policy(&mut harness, &expires(60_000));
    harness.wait(10);
    harness.wait(50_000);
    assert_eq!(harness.deletes, []);
    harness.wait(11_000);
    assert_eq!(harness.deletes, [Q, QueueId(2)]);
}
