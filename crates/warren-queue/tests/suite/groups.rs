//! Message groups on a leader: when a group is released, and how a new leader finds the groups of a backlog.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

mod combinations;
mod random;
mod steps;
mod stored_state;

use std::sync::Arc;

use warren_types::groups::{GroupBy, GroupLimits, GroupQuery, Grouping, QueueControl};
use warren_types::{Message, QueueId, QueueSettings};

use crate::kit::*;

/// The side lanes of [`Q`] in the store.
pub(crate) const STATE_LANE: QueueId = QueueId(0x201 << 48 | Q.0);
const INDEX_LANE: QueueId = QueueId(0x203 << 48 | Q.0);

/// Returns a message with string headers.
pub(crate) fn with_headers(body: &str, headers: &[(&str, &str)]) -> Message {
    let mut table = Vec::new();
    for (name, value) in headers {
        table.push(u8::try_from(name.len()).unwrap());
        table.extend(name.bytes().chain([b'S']));
        table.extend(u32::try_from(value.len()).unwrap().to_be_bytes());
        table.extend(value.bytes());
    }
    let length = u32::try_from(table.len()).unwrap().to_be_bytes();
    Message { properties: [&[0x20, 0][..], &length, &table].concat().into(), ..message(body) }
}

pub(crate) fn grouping(header: &str, limits: GroupLimits, holds_on_failure: bool) -> Box<Grouping> {
    Box::new(Grouping { by: GroupBy::Header(header.into()), limits, holds_on_failure })
}

/// Returns a harness whose queue delivers the messages of each `tenant` one at a time.
fn ordered_harness() -> Harness {
    let grouping = Some(grouping("tenant", GroupLimits { concurrency: 1, ..GroupLimits::default() }, false));
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(QueueSettings { grouping, ..QueueSettings::default() }));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness
}

/// Publishes messages whose tenant is the first letter of their body.
fn publish(harness: &mut Harness, bodies: &[impl AsRef<str>]) {
    let messages = bodies.iter().map(AsRef::as_ref).map(|body| with_headers(body, &[("tenant", &body[..1])]));
    harness.publish_messages(1, messages.collect());
}

#[test]
fn a_group_waits_for_the_commit_of_its_ack() {
    let mut harness = ordered_harness();
    harness.subscribe(1, 1, 10);
    publish(&mut harness, &["a1", "a2", "b1"]);
    assert_eq!(harness.delivered(1, 1), ["a1", "b1"]);
    harness.hold = true;
    harness.settle(1, &[range(1, 1)]);
    harness.wait(100);
    assert_eq!((harness.pending.len(), harness.delivered(1, 1).len()), (1, 0));
    harness.commit(1);
    assert_eq!(harness.delivered(1, 1), ["a2"]);
}

#[test]
fn a_new_leader_groups_a_backlog_from_the_index() {
    let mut harness = ordered_harness();
    // The only message of group b is in the middle, where only the index can reveal it.
    let bodies: Vec<_> = (1..=5000).map(|n| format!("{}{n}", if n == 2500 { 'b' } else { 'a' })).collect();
    bodies.chunks(250).for_each(|bodies| publish(&mut harness, bodies));
    assert!(!harness.store.live(INDEX_LANE).is_empty());

    harness.messages_read.clear();
    harness.fail_over(0, &[1]);
    harness.attach(2, 1, 2);
    let (list, _) = harness.leader.groups(Q, &GroupQuery { count: 10, ..GroupQuery::default() }).unwrap();
    let depths: Vec<_> = list.groups.iter().map(|group| (&group.key[..], group.ready)).collect();
    assert_eq!((depths, list.ungrouped), (vec![(&b"a"[..], 4999), (&b"b"[..], 1)], 0));
    // The index lags by fewer than 1,024 messages, and the lag is checked every 256 messages.
    assert!(harness.messages_read[&Q] < 1024 + 256, "{:?}", harness.messages_read);

    harness.subscribe(2, 1, 10);
    assert_eq!(harness.delivered(2, 1), ["a1*", "b2500*"]);
    harness.settle_all(2);
    assert_eq!(harness.delivered(2, 1), ["a2"]);

    let purge = QueueControl::PurgeGroup("a".into());
    assert_eq!(
        harness.leader.control(harness.now, &harness.directory, Q, (purge, "ops"), 1).unwrap().purged,
        4997
    );
    harness.settle_all(2);
    assert_eq!((harness.store.live(Q), harness.store.live(INDEX_LANE)), (vec![], vec![]));
}

/// Fails over to a leader whose catalogue lacks the policy that groups the queue. Returns the queue's real settings.
fn fail_over_to_stale_catalogue(harness: &mut Harness) -> Arc<QueueSettings> {
    // Otherwise the whole shard would wait for the catalogue.
    harness.rewrite_in_old_format();
    let settings = harness.directory.settings.remove(&Q).unwrap();
    (harness.directory.revision, harness.directory.settings_revision) = (0, 0);
    harness.fail_over(0, &[1]);
    harness.attach_with(2, 1, 2, vec![consumer(1, 10)], Vec::new());
    settings
}

/// Returns a harness with two messages of one group, in a queue that a policy of revision 5 has grouped.
fn grouped_by_policy() -> Harness {
    let mut harness = ordered_harness();
    (harness.directory.revision, harness.directory.settings_revision) = (5, 5);
    publish(&mut harness, &["a1", "a2"]);
    harness
}

#[test]
fn a_new_leader_waits_for_its_catalogue_to_have_the_grouping() {
    let mut harness = grouped_by_policy();
    let settings = fail_over_to_stale_catalogue(&mut harness);
    harness.wait(1000);
    assert!(harness.delivered(2, 1).is_empty());
    harness.directory.settings.insert(Q, settings);
    (harness.directory.revision, harness.directory.settings_revision) = (5, 5);
    harness.wait(100);
    assert_eq!(harness.take_deliveries(2, 1).len(), 1);
}

#[test]
fn a_new_leader_gives_up_waiting_for_its_catalogue() {
    let mut harness = grouped_by_policy();
    fail_over_to_stale_catalogue(&mut harness);
    harness.wait(29_000);
    assert!(harness.delivered(2, 1).is_empty());
    harness.wait(1100);
    assert_eq!(harness.take_deliveries(2, 1).len(), 2);
}
