//! The positions of lanes that only the entries which a recovery has lost may have used.

#![allow(clippy::unwrap_used, reason = "test code")]

use std::sync::Arc;

use warren_proto::operate::history::ParkMessages;
use warren_proto::session::HomeFrame;
use warren_queue::LeaderConfig;
use warren_types::parking::ParkCause;
use warren_types::tally::Taken;
use warren_types::{Generation, Message, QueueSettings, SessionPublish};

use crate::delayed::delayed_publish;
use crate::kit::*;

const FIRST: u64 = (1 << 32) + 1;

fn recovered(settings: QueueSettings) -> Harness {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut harness = Harness::with(LeaderConfig { term: Generation(1).first_term(), ..config() }, directory);
    harness.attach(1, 1, 1);
    harness
}

/// Returns the next position of each lane that holds clients' messages, except the default lane.
fn next_positions(harness: &Harness) -> Vec<u64> {
    let lanes = harness.store.opening_state().queues.into_iter();
    let others = lanes.filter(|lane| lane.queue != Q && warren_proto::shard::holds_messages(lane.queue));
    others.map(|lane| lane.next_position.0).collect()
}

fn get_all(harness: &mut Harness, key: u64) -> Vec<String> {
    std::iter::from_fn(|| harness.get(key).unwrap().0).collect()
}

#[test]
fn a_new_priority_starts_at_the_positions_of_its_generation() {
    let mut harness = recovered(QueueSettings { max_priority: Some(5), ..QueueSettings::default() });
    let prioritized =
        |text, priority| Message { properties: vec![1 << 3, 0, priority].into(), ..message(text) };
    harness.hold = true;
    harness.publish_messages(1, vec![prioritized("c", 1), prioritized("a", 5), prioritized("d", 1)]);
    harness.publish_messages(1, vec![prioritized("b", 5)]);
    harness.hold = false;
    harness.commit(usize::MAX);
    assert_eq!(next_positions(&harness), [FIRST + 2; 2]);
    assert_eq!(harness.get(1), Some((Some("a".to_owned()), 3)));
}

#[test]
fn scheduled_messages_start_at_the_positions_of_their_generation() {
    let mut harness = recovered(QueueSettings::default());
    for (first_seq, text) in [(1, "a"), (2, "b")] {
        harness.frame(1, HomeFrame::Publish { first_seq, messages: vec![delayed_publish(text, 1000)] });
    }
    assert_eq!(next_positions(&harness), [FIRST + 2]);
    harness.wait(2000);
    assert_eq!(get_all(&mut harness, 1), ["a", "b"]);
}

#[test]
fn messages_that_are_parked_on_arrival_start_at_the_positions_of_their_generation() {
    let mut harness = recovered(QueueSettings { parks: true, ..QueueSettings::default() });
    for text in ["a", "b"] {
        let batch =
            ParkMessages { queue: Q, cause: ParkCause::ShovelReturned, messages: vec![message(text)] };
        harness.leader.park(harness.now, &harness.directory, batch, 0, &mut Vec::new()).unwrap();
        harness.flush();
    }
    assert_eq!(next_positions(&harness), [FIRST + 2]);
}

#[test]
fn a_migration_does_not_count_the_skipped_positions_as_arrivals() {
    let mut harness = recovered(QueueSettings { awaits_backlog: true, ..QueueSettings::default() });
    let stored =
        |harness: &mut Harness| harness.leader.tally(harness.now, &harness.directory, Q, 1).unwrap().stored;
    assert_eq!(stored(&mut harness), 0);
    harness.leader.record_taken(Q, 1, Taken::default(), 0);
    let publish = SessionPublish {
        queues: vec![Q],
        message: message("old"),
        is_backlog: true,
        ..SessionPublish::default()
    };
    harness.frame(1, HomeFrame::Publish { first_seq: 1, messages: vec![publish; 2] });
    assert_eq!((next_positions(&harness), stored(&mut harness)), (vec![FIRST + 2], 2));
}
