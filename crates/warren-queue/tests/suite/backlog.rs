//! Migrated backlogs: messages published locally wait behind those that arrive from another
//! broker's queue.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::sync::Arc;

use crate::kit::*;
use warren_proto::session::HomeFrame;
use warren_types::{Message, QueueSettings, SessionPublish, SubscriptionId};

fn backlog_settings() -> QueueSettings {
    QueueSettings { awaits_backlog: true, ..QueueSettings::default() }
}

fn harness(settings: QueueSettings) -> Harness {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness
}

/// Publishes migrated messages to the queue, starting at the sequence number `first_seq`.
fn publish_migrated(harness: &mut Harness, first_seq: u64, messages: &[&str]) {
    let publish = |text: &&str| SessionPublish {
        queues: vec![Q],
        message: message(text),
        is_backlog: true,
        ..SessionPublish::default()
    };
    let messages = messages.iter().map(publish).collect();
    harness.frame(1, HomeFrame::Publish { first_seq, messages });
}

fn publish_local(harness: &mut Harness, first_seq: u64, messages: Vec<Message>) {
    let publish = |message| SessionPublish { queues: vec![Q], message, ..SessionPublish::default() };
    let messages = messages.into_iter().map(publish).collect();
    harness.frame(1, HomeFrame::Publish { first_seq, messages });
}

fn get_all(harness: &mut Harness) -> Vec<String> {
    std::iter::from_fn(|| harness.get(1).unwrap().0).collect()
}

/// Releases a snapshot and returns the id of the next one.
fn release(harness: &mut Harness, snapshot: u64) -> u64 {
    let state = harness.leader.release_held(harness.now, Q, snapshot).unwrap();
    harness.flush();
    state.snapshot
}

#[test]
fn local_publishes_wait_behind_the_backlog() {
    let mut harness = harness(backlog_settings());
    publish_local(&mut harness, 1, vec![message("new 1"), message("new 2")]);
    assert_eq!(get_all(&mut harness), [] as [&str; 0]);
    publish_migrated(&mut harness, 3, &["old 1", "old 2"]);
    assert_eq!(get_all(&mut harness), ["old 1", "old 2"]);
    let snapshot = release(&mut harness, 0);
    publish_local(&mut harness, 5, vec![message("new 3")]);
    publish_migrated(&mut harness, 6, &["old 3"]);
    let next = release(&mut harness, snapshot);
    assert_eq!(get_all(&mut harness), ["old 3", "new 1", "new 2"]);
    release(&mut harness, snapshot);
    assert_eq!(get_all(&mut harness), [] as [&str; 0], "a snapshot is released once");
    assert_ne!(next, snapshot);
    let next = release(&mut harness, 0);
    release(&mut harness, next);
    assert_eq!(get_all(&mut harness), ["new 3"]);
}

#[test]
fn queue_is_in_use_only_with_a_consumer_or_poller() {
    let mut harness = harness(backlog_settings());
    publish_migrated(&mut harness, 1, &["old"]);
    let is_used = |harness: &mut Harness| harness.leader.release_held(harness.now, Q, 0).unwrap().is_used;
    assert!(!is_used(&mut harness), "it was just made");
    assert_eq!(get_all(&mut harness), ["old"]);
    assert!(is_used(&mut harness));
    harness.wait(30_000);
    assert!(!is_used(&mut harness));
    harness.subscribe(1, 1, 10);
    assert!(is_used(&mut harness));
}

#[test]
fn a_queue_without_a_backlog_holds_nothing_back() {
    let mut harness = harness(backlog_settings());
    publish_local(&mut harness, 1, vec![message("a")]);
    assert_eq!(get_all(&mut harness), [] as [&str; 0]);
    harness.directory.settings.insert(Q, Arc::default());
    harness.directory.revision += 1;
    harness.directory.settings_revision += 1;
    harness.wait(1_000);
    assert_eq!(get_all(&mut harness), ["a"]);
}

#[test]
fn identical_backlog_messages_are_all_delivered() {
    let mut harness = harness(backlog_settings());
    publish_migrated(&mut harness, 1, &["a", "a", "b"]);
    publish_migrated(&mut harness, 4, &["b", "c"]);
    assert_eq!(get_all(&mut harness), ["a", "a", "b", "b", "c"]);
    assert_eq!(harness.confirmed_seqs(1).0, 5);
}

#[test]
fn a_new_leader_holds_messages_back_until_the_next_release() {
    let mut harness = harness(backlog_settings());
    publish_local(&mut harness, 1, vec![message("new")]);
    let snapshot = release(&mut harness, 0);
    publish_migrated(&mut harness, 2, &["old"]);
    harness.fail_over(0, &[]);
    harness.attach(1, 1, 2);
    release(&mut harness, snapshot);
    publish_migrated(&mut harness, 3, &["old"]);
    assert_eq!(get_all(&mut harness), ["old", "old"]);
    let snapshot = release(&mut harness, 0);
    release(&mut harness, snapshot);
    assert_eq!(get_all(&mut harness), ["new"]);
}

fn reconfigure(harness: &mut Harness, settings: QueueSettings) {
    harness.directory.settings.insert(Q, Arc::new(settings));
    harness.directory.revision += 1;
    harness.directory.settings_revision += 1;
}

#[test]
fn a_linked_queue_does_not_expire_and_gets_a_full_lease_afterwards() {
    let expiring = QueueSettings { expires_ms: Some(5_000), ..QueueSettings::default() };
    let mut harness = harness(QueueSettings { is_linked: true, ..expiring.clone() });
    publish_local(&mut harness, 1, vec![message("a")]);
    harness.wait(20_000);
    reconfigure(&mut harness, expiring);
    harness.wait(4_000);
    assert_eq!(harness.deletes, []);
    harness.wait(2_000);
    assert_eq!(harness.deletes, [Q]);
}

#[test]
fn a_linked_queue_is_auto_deleted_only_after_the_migration_and_when_empty() {
    let mut harness = harness(QueueSettings { is_linked: true, ..QueueSettings::default() });
    harness.directory.declare(Q, true);
    harness.subscribe(1, 10, 1);
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    harness.wait(6_000);
    publish_local(&mut harness, 1, vec![message("a")]);
    reconfigure(&mut harness, QueueSettings::default());
    harness.wait(6_000);
    assert_eq!(harness.deletes, []);
    harness.request(1, warren_proto::session::SessionRequest::Purge { queue: Q, user: "ops".into() });
    harness.wait(6_000);
    assert_eq!(harness.deletes, [Q]);
}
