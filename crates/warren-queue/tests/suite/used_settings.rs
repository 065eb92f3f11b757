//! A new leader continues from the settings that its predecessor used. The model covers their effect on messages.

use warren_queue::Input;
use warren_types::{Position, QueueSettings};

use crate::kit::*;

fn with_ttl(ms: u64) -> QueueSettings {
    QueueSettings { message_ttl_ms: Some(ms), ..QueueSettings::default() }
}

/// Returns a new leader whose catalogue is one revision behind. Its predecessor has delivered "a", but not "b".
fn behind() -> Harness {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.configure(QueueSettings::default());
    let stale = harness.directory.clone();
    harness.configure(QueueSettings::default());
    harness.subscribe(1, 7, 1);
    harness.publish(1, &["a", "b"]);
    harness.directory = stale;
    harness.fail_over(0, &[1, 2]);
    assert!(harness.leader.is_ahead_of(&harness.directory));
    harness
}

#[test]
fn a_leader_waits_for_its_catalogue_without_a_timeout_and_then_for_the_claims() {
    let mut harness = behind();
    harness.attach_with(2, 2, 1, vec![consumer(8, 2)], Vec::new());
    harness.wait(600_000);
    assert_eq!(harness.frames(2), []);
    harness.directory.revision += 1;
    harness.wait(1);
    assert_eq!(harness.counts(), (0, 2), "node 1 has had no chance to claim its delivery");
    harness.attach_with(3, 1, 2, vec![consumer(7, 1)], vec![held(Some(7), &[range(1, 1)])]);
    assert_eq!(harness.delivered(2, 8), ["b*"]);
}

#[test]
fn a_restored_cluster_serves_with_a_lower_revision_once_its_catalogue_is_current() {
    let mut harness = behind();
    harness.attach_with(2, 2, 1, vec![consumer(8, 2)], Vec::new());
    harness.attach(3, 1, 2);
    assert_eq!(harness.frames(2), []);
    harness.input(Input::CatalogueCurrent);
    assert_eq!(harness.delivered(2, 8), ["a*", "b*"]);
}

#[test]
fn a_backlog_from_an_older_release_expires_with_the_current_ttl() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.configure(with_ttl(1000));
    harness.publish(1, &["a"]);
    harness.rewrite_in_old_format();
    assert_eq!(harness.store.opening_state().queues.len(), 1);
    for key in [2, 3] {
        harness.fail_over(0, &[1]);
        harness.attach(key, 1, key);
    }
    assert_eq!(harness.store.live(Q), [Position(1)]);
    harness.wait(1000);
    assert_eq!(harness.store.live(Q), []);
}

#[test]
fn a_stored_ttl_lets_its_queue_become_idle_and_is_deleted_with_it() {
    for is_idle in [false, true] {
        let mut harness = Harness::new();
        harness.attach(1, 1, 1);
        harness.configure(with_ttl(1000));
        harness.publish(1, &["a"]);
        assert_eq!(harness.store.opening_state().queues.len(), 3);
        if is_idle {
            (0..3).for_each(|_| harness.wait(20_000));
            assert_eq!(harness.leader.stats().idle_queues, 1);
        }
        harness.directory.queues.remove(&Q);
        harness.input(Input::QueueDeleted(Q));
        assert_eq!(harness.store.opening_state().queues.len(), 1, "only the shard's revision is left");
    }
}
