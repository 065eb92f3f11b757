//! Tests that waiting messages do not pin buffers that are much larger than they are.

#![allow(clippy::unwrap_used, reason = "test code")]

use bytes::Bytes;
use warren_proto::session::{HomeFrame, StreamOffset, Subscribe};
use warren_proto::shard::{AppliedRecord, Record};
use warren_queue::{Input, LeaderConfig};
use warren_types::{
    Message, NodeId, QueueHost, QueueId, QueueSettings, SessionPublish, StreamSettings, SubscriptionId,
};

use crate::kit::*;

const UNREAD: QueueId = QueueId(2);

/// Returns a leader whose queue [`Q`] has a consumer, and whose queue [`UNREAD`] has none.
fn leader(config: LeaderConfig) -> Harness {
    let mut harness = Harness::with(config, Directory::with([1, 2]));
    harness.attach(1, 1, 1);
    harness.subscribe(1, 1, 0);
    harness
}

fn publish(harness: &mut Harness, first_seq: u64, messages: impl IntoIterator<Item = (QueueId, Message)>) {
    let publish =
        |(queue, message)| SessionPublish { queues: vec![queue], message, ..SessionPublish::default() };
    harness.frame(1, HomeFrame::Publish { first_seq, messages: messages.into_iter().map(publish).collect() });
    harness.records.clear();
}

/// Commits messages of these sizes in one record, as a replicated shard does. Returns the buffer of the record.
fn commit(harness: &mut Harness, sizes: &[(QueueId, usize)]) -> Bytes {
    commit_from(harness, 1, sizes)
}

fn commit_from(harness: &mut Harness, first_seq: u64, sizes: &[(QueueId, usize)]) -> Bytes {
    harness.hold = true;
    publish(
        harness,
        first_seq,
        sizes.iter().map(|(queue, size)| (*queue, expiring(&"x".repeat(*size), "60000"))),
    );
    let record = harness.pending.pop_front().unwrap();
    let buffer = record.encode();
    let applied =
        AppliedRecord { record: Record::decode(buffer.clone()).unwrap(), ..harness.store.apply(record) };
    harness.input(Input::Applied(vec![applied]));
    buffer
}

#[test]
fn a_small_unread_message_releases_its_record_and_a_delivered_one_is_not_copied() {
    let mut harness = leader(config());
    let record = commit(&mut harness, &[(Q, 100), (Q, 50_000), (UNREAD, 200)]);
    let deliveries = harness.take_deliveries(1, 1);
    assert_eq!(deliveries.len(), 2);
    assert!(deliveries.iter().all(|one| record.as_ptr_range().contains(&one.message.body.as_ptr())));
    drop(deliveries);
    assert_eq!(harness.leader.counts(UNREAD).unwrap().ready, 1);
    assert!(record.is_unique(), "the unread message pins its record");
}

#[test]
fn a_backlog_that_fills_its_record_is_not_copied() {
    let mut harness = leader(config());
    let record = commit(&mut harness, &[(UNREAD, 200); 10]);
    assert!(!record.is_unique());
}

#[test]
fn a_stream_keeps_its_recent_messages_only_for_a_reader_that_is_behind() {
    let mut directory = Directory::with([1]);
    let settings = QueueSettings { stream: Some(StreamSettings::default()), ..QueueSettings::default() };
    directory.settings.insert(Q, settings.into());
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness.frame(1, HomeFrame::Subscribe(Subscribe { offset: Some(StreamOffset::Next), ..consumer(1, 15) }));
    let record = commit(&mut harness, &[(Q, 200); 10]);
    assert_eq!(harness.take_deliveries(1, 1).len(), 10);
    assert!(record.is_unique(), "the reader has all of the messages");
    let record = commit_from(&mut harness, 11, &[(Q, 200); 10]);
    assert_eq!(harness.take_deliveries(1, 1).len(), 5);
    assert!(!record.is_unique());
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(1) });
    assert!(record.is_unique());
}

#[test]
fn a_transient_message_releases_its_read_buffer_even_while_it_is_unacknowledged() {
    for queue in [Q, UNREAD] {
        let mut harness = leader(LeaderConfig::new(QueueHost::Node(NodeId(1), Default::default())));
        let buffer = Bytes::from(vec![0; 64 << 10]);
        let message =
            Message { properties: buffer.slice(..2), body: buffer.slice(10..210), ..Message::default() };
        publish(&mut harness, 1, [(queue, message)]);
        assert_eq!(harness.store.live(queue).len(), 1);
        assert!(buffer.is_unique(), "the message in queue {queue} pins its read buffer");
    }
}

#[test]
fn transient_messages_are_copied_only_if_they_are_scattered() {
    for (distance, is_copied) in [(1050, false), (64 << 10, true)] {
        let mut harness = leader(LeaderConfig::new(QueueHost::Node(NodeId(1), Default::default())));
        let buffer = Bytes::from(vec![0; 60 * distance]);
        let message = |at: usize| Message { body: buffer.slice(at..at + 1000), ..Message::default() };
        publish(&mut harness, 1, (0..60).map(|number| (UNREAD, message(number * distance))));
        assert_eq!(harness.store.live(UNREAD).len(), 60);
        assert_eq!(buffer.is_unique(), is_copied, "messages {distance} bytes apart");
    }
}

#[test]
fn a_small_transient_message_is_copied_from_among_large_ones() {
    let mut harness = leader(LeaderConfig::new(QueueHost::Node(NodeId(1), Default::default())));
    let buffer = Bytes::from(vec![0; 64 << 10]);
    let message = |range| (Q, Message { body: buffer.slice(range), ..Message::default() });
    publish(&mut harness, 1, [message(0..50_000), message(50_050..50_250)]);
    let deliveries = harness.take_deliveries(1, 1);
    let shares_buffer =
        deliveries.iter().map(|one| buffer.as_ptr_range().contains(&one.message.body.as_ptr()));
    assert_eq!(shares_buffer.collect::<Vec<_>>(), [true, false]);
}
