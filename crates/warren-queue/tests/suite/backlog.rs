//! Migrated backlogs: messages published locally wait behind those that arrive from another
//! broker's queue.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::sync::Arc;

use crate::kit::*;
use warren_proto::session::HomeFrame;
use warren_types::{Message, QueueSettings, SessionPublish, SubscriptionId};

fn waiting() -> QueueSettings {
    QueueSettings { awaits_backlog: true, ..QueueSettings::default() }
}

fn bench(settings: QueueSettings) -> Bench {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut bench = Bench::with(config(), directory);
    bench.attach(1, 1, 1);
    bench
}

/// Publishes migrated messages to the queue, starting at the sequence number `first_seq`.
fn put(bench: &mut Bench, first_seq: u64, messages: &[&str]) {
    let publish = |text: &&str| SessionPublish {
        queues: vec![Q],
        message: message(text),
        is_backlog: true,
        ..SessionPublish::default()
    };
    let messages = messages.iter().map(publish).collect();
    bench.frame(1, HomeFrame::Publish { first_seq, messages });
}

fn local(bench: &mut Bench, first_seq: u64, messages: Vec<Message>) {
    let publish = |message| SessionPublish { queues: vec![Q], message, ..SessionPublish::default() };
    let messages = messages.into_iter().map(publish).collect();
    bench.frame(1, HomeFrame::Publish { first_seq, messages });
}

fn get_all(bench: &mut Bench) -> Vec<String> {
    std::iter::from_fn(|| bench.get(1).unwrap().0).collect()
}

/// Releases a snapshot and returns the id of the next one.
fn release(bench: &mut Bench, snapshot: u64) -> u64 {
    let state = bench.leader.release_held(bench.now, Q, snapshot).unwrap();
    bench.flush();
    state.snapshot
}

#[test]
fn local_publishes_wait_behind_the_backlog() {
    let mut bench = bench(waiting());
    local(&mut bench, 1, vec![message("new 1"), message("new 2")]);
    assert_eq!(get_all(&mut bench), [] as [&str; 0]);
    put(&mut bench, 3, &["old 1", "old 2"]);
    assert_eq!(get_all(&mut bench), ["old 1", "old 2"]);
    let snapshot = release(&mut bench, 0);
    local(&mut bench, 5, vec![message("new 3")]);
    put(&mut bench, 6, &["old 3"]);
    let next = release(&mut bench, snapshot);
    assert_eq!(get_all(&mut bench), ["old 3", "new 1", "new 2"]);
    release(&mut bench, snapshot);
    assert_eq!(get_all(&mut bench), [] as [&str; 0], "a snapshot is released once");
    assert_ne!(next, snapshot);
    let next = release(&mut bench, 0);
    release(&mut bench, next);
    assert_eq!(get_all(&mut bench), ["new 3"]);
}

#[test]
fn only_a_consumer_or_a_poller_makes_a_queue_used() {
    let mut bench = bench(waiting());
    put(&mut bench, 1, &["old"]);
    let is_used = |bench: &mut Bench| bench.leader.release_held(bench.now, Q, 0).unwrap().is_used;
    assert!(!is_used(&mut bench), "it was just made");
    assert_eq!(get_all(&mut bench), ["old"]);
    assert!(is_used(&mut bench));
    bench.wait(30_000);
    assert!(!is_used(&mut bench));
    bench.subscribe(1, 1, 10);
    assert!(is_used(&mut bench));
}

#[test]
fn a_queue_without_a_backlog_holds_nothing_back() {
    let mut bench = bench(waiting());
    local(&mut bench, 1, vec![message("a")]);
    assert_eq!(get_all(&mut bench), [] as [&str; 0]);
    bench.directory.settings.insert(Q, Arc::default());
    bench.directory.revision += 1;
    bench.directory.settings_revision += 1;
    bench.wait(1_000);
    assert_eq!(get_all(&mut bench), ["a"]);
}

#[test]
fn equal_messages_of_the_backlog_are_all_delivered() {
    let mut bench = bench(waiting());
    put(&mut bench, 1, &["a", "a", "b"]);
    put(&mut bench, 4, &["b", "c"]);
    assert_eq!(get_all(&mut bench), ["a", "a", "b", "b", "c"]);
    assert_eq!(bench.marks(1).0, 5);
}

#[test]
fn a_new_leader_holds_messages_back_until_the_next_release() {
    let mut bench = bench(waiting());
    local(&mut bench, 1, vec![message("new")]);
    let snapshot = release(&mut bench, 0);
    put(&mut bench, 2, &["old"]);
    bench.fail_over(0, &[]);
    bench.attach(1, 1, 2);
    release(&mut bench, snapshot);
    put(&mut bench, 3, &["old"]);
    assert_eq!(get_all(&mut bench), ["old", "old"]);
    let snapshot = release(&mut bench, 0);
    release(&mut bench, snapshot);
    assert_eq!(get_all(&mut bench), ["new"]);
}

fn reconfigure(bench: &mut Bench, settings: QueueSettings) {
    bench.directory.settings.insert(Q, Arc::new(settings));
    bench.directory.revision += 1;
    bench.directory.settings_revision += 1;
}

#[test]
fn a_linked_queue_does_not_expire_and_gets_a_full_lease_afterwards() {
    let expiring = QueueSettings { expires_ms: Some(5_000), ..QueueSettings::default() };
    let mut bench = bench(QueueSettings { is_linked: true, ..expiring.clone() });
    local(&mut bench, 1, vec![message("a")]);
    bench.wait(20_000);
    reconfigure(&mut bench, expiring);
    bench.wait(4_000);
    assert_eq!(bench.deletes, []);
    bench.wait(2_000);
    assert_eq!(bench.deletes, [Q]);
}

#[test]
fn a_linked_queue_is_auto_deleted_only_after_the_migration_and_when_empty() {
    let mut bench = bench(QueueSettings { is_linked: true, ..QueueSettings::default() });
    bench.directory.declare(Q, true);
    bench.subscribe(1, 10, 1);
    bench.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    bench.wait(6_000);
    local(&mut bench, 1, vec![message("a")]);
    reconfigure(&mut bench, QueueSettings::default());
    bench.wait(6_000);
    assert_eq!(bench.deletes, []);
    bench.request(1, warren_proto::session::SessionRequest::Purge { queue: Q });
    bench.wait(6_000);
    assert_eq!(bench.deletes, [Q]);
}
