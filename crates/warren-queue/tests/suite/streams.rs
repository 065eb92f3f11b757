//! Streams: reader offsets, deliveries and retention.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::kit::*;
use proptest::prelude::*;
use warren_proto::session::{
    Delivery, HomeFrame, LeaderFrame, SessionRequest, SessionResponse, StreamFilter, StreamOffset, Subscribe,
};
use warren_proto::shard::{Op, SettleReason};
use warren_queue::{Input, Output, SessionKey, stream_offset};
use warren_types::{
    AMQPValue, FieldTable, Message, Position, PositionRange, QueueSettings, RequestId, StreamSettings,
    SubscriptionId, UnixMillis,
};

fn stream() -> QueueSettings {
    QueueSettings { stream: Some(StreamSettings::default()), ..QueueSettings::default() }
}

fn harness(settings: QueueSettings) -> Harness {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness
}

fn reader(subscription: u64, prefetch: u32, offset: StreamOffset) -> Subscribe {
    Subscribe { offset: Some(offset), ..consumer(subscription, prefetch) }
}

fn read(harness: &mut Harness, key: u64, subscription: u64, prefetch: u32, offset: StreamOffset) {
    harness.frame(key, HomeFrame::Subscribe(reader(subscription, prefetch, offset)));
}

/// Takes the deliveries that were sent to the reader.
fn take_sent(harness: &mut Harness, key: u64, subscription: u64) -> Vec<Delivery> {
    harness.take_deliveries(key, subscription)
}

fn texts(deliveries: &[Delivery]) -> Vec<String> {
    deliveries.iter().map(format_delivery).collect()
}

fn received_bodies(harness: &mut Harness, key: u64, subscription: u64) -> Vec<String> {
    texts(&take_sent(harness, key, subscription))
}

fn ack(harness: &mut Harness, key: u64, deliveries: &[Delivery]) {
    let ranges = PositionRange::collect(deliveries.iter().map(|delivery| delivery.position));
    harness.settle(key, &ranges);
}

#[test]
fn every_reader_gets_every_message_and_removes_none() {
    let mut harness = harness(stream());
    harness.publish(1, &["a", "b"]);
    read(&mut harness, 1, 1, 10, StreamOffset::First);
    read(&mut harness, 1, 2, 10, StreamOffset::First);
    harness.publish(1, &["c"]);
    for subscription in [1, 2] {
        let deliveries = take_sent(&mut harness, 1, subscription);
        assert_eq!(texts(&deliveries), ["a", "b", "c"]);
        ack(&mut harness, 1, &deliveries);
    }
    assert_eq!(harness.counts(), (3, 0));
    assert_eq!(harness.store.live(Q).len(), 3);
}

#[test]
fn a_browse_beyond_the_end_does_not_wait_for_readers() {
    let mut harness = harness(stream());
    harness.publish(1, &["a"]);
    harness.fail_over(0, &[1]);
    harness.attach(1, 1, 2);
    // The harness does not see the reader's load, which therefore stays in flight.
    let subscribe = HomeFrame::Subscribe(reader(1, 1, StreamOffset::First));
    let mut outputs = Vec::new();
    harness.leader.step(
        harness.now,
        &harness.directory,
        Input::Frame(SessionKey(1), subscribe),
        &mut outputs,
    );
    harness.leader.flush(harness.now, &mut outputs);
    assert!(outputs.iter().any(|output| matches!(output, Output::Load { .. })));
    let browse = SessionRequest::Browse { queue: Q, after: Position(u64::MAX), max_messages: 0 };
    assert!(harness.request(1, browse).is_some());
}

#[test]
fn a_browse_is_answered_if_its_stream_is_deleted_in_the_same_batch() {
    let mut harness = harness(stream());
    let kind = SessionRequest::Browse { queue: Q, after: Position(u64::MAX), max_messages: 0 };
    let browse = Input::Frame(SessionKey(1), HomeFrame::Request { request: RequestId(1), kind });
    harness.leader.step(harness.now, &harness.directory, browse, &mut Vec::new());
    harness.input(Input::QueueDeleted(Q));
    assert_eq!(harness.response(1, RequestId(1)), Some(SessionResponse::NoQueue));
}

#[test]
fn an_ack_only_frees_credit() {
    let mut harness = harness(stream());
    read(&mut harness, 1, 1, 2, StreamOffset::First);
    harness.publish(1, &["a", "b", "c", "d"]);
    let first = take_sent(&mut harness, 1, 1);
    assert_eq!(texts(&first), ["a", "b"]);
    ack(&mut harness, 1, &first[..1]);
    assert_eq!(received_bodies(&mut harness, 1, 1), ["c"]);
    // A home node that does not know whether the acknowledgement is recorded repeats it.
    ack(&mut harness, 1, &first[..1]);
    assert_eq!(received_bodies(&mut harness, 1, 1), [] as [&str; 0]);
}

#[test]
fn two_readers_on_one_home_node_are_independent() {
    let mut harness = harness(stream());
    read(&mut harness, 1, 1, 1, StreamOffset::First);
    read(&mut harness, 1, 2, 1, StreamOffset::First);
    harness.publish(1, &["a", "b"]);
    let (one, two) = (take_sent(&mut harness, 1, 1), take_sent(&mut harness, 1, 2));
    assert_ne!(one[0].position, two[0].position);
    assert_eq!(stream_offset(one[0].position), stream_offset(two[0].position));
    ack(&mut harness, 1, &one);
    assert_eq!(received_bodies(&mut harness, 1, 1), ["b"]);
    assert_eq!(received_bodies(&mut harness, 1, 2), [] as [&str; 0]);
}

#[test]
fn a_reader_starts_at_the_requested_offset() {
    let mut harness = harness(stream());
    for text in ["a", "b", "c", "d"] {
        harness.publish(1, &[text]);
        harness.wait(1000);
    }
    let began = harness.now.0 - 4000;
    let all = ["a", "b", "c", "d"];
    for (number, (offset, skipped)) in [
        (StreamOffset::First, 0),
        (StreamOffset::Last, 3),
        (StreamOffset::Next, 4),
        (StreamOffset::Offset(0), 0),
        (StreamOffset::Offset(2), 2),
        (StreamOffset::Offset(1000), 4),
        (StreamOffset::Since(UnixMillis(0)), 0),
        (StreamOffset::Since(UnixMillis(began)), 0),
        (StreamOffset::Since(UnixMillis(began + 1)), 1),
        (StreamOffset::Since(UnixMillis(began + 3000)), 3),
        (StreamOffset::Since(UnixMillis(u64::MAX)), 4),
    ]
    .into_iter()
    .enumerate()
    {
        let subscription = number as u64 + 1;
        read(&mut harness, 1, subscription, 100, offset);
        assert_eq!(received_bodies(&mut harness, 1, subscription), all[skipped..], "{offset:?}");
    }
}

#[test]
fn every_kind_of_offset_on_an_empty_stream_waits_for_the_first_message() {
    for offset in [
        StreamOffset::First,
        StreamOffset::Last,
        StreamOffset::Next,
        StreamOffset::Offset(0),
        StreamOffset::Since(UnixMillis(5)),
    ] {
        let mut harness = harness(stream());
        read(&mut harness, 1, 1, 10, offset);
        harness.publish(1, &["a"]);
        assert_eq!(received_bodies(&mut harness, 1, 1), ["a"], "{offset:?}");
    }
}

#[test]
fn a_reader_far_behind_is_served_from_the_store() {
    let mut harness = harness(stream());
    let bodies: Vec<String> = (0..5000).map(|number| number.to_string()).collect();
    harness.publish(1, &bodies.iter().map(String::as_str).collect::<Vec<_>>());
    read(&mut harness, 1, 1, 300, StreamOffset::First);
    let mut all = Vec::new();
    loop {
        let deliveries = take_sent(&mut harness, 1, 1);
        if deliveries.is_empty() {
            break;
        }
        all.extend(texts(&deliveries));
        harness.credit(1, 1, 1000, u64::MAX);
        ack(&mut harness, 1, &deliveries);
    }
    assert_eq!(all, bodies);
}

#[test]
fn readers_resume_at_their_offsets_after_a_failover() {
    let mut harness = harness(stream());
    read(&mut harness, 1, 1, 3, StreamOffset::First);
    harness.publish(1, &["a", "b", "c", "d", "e"]);
    let first = take_sent(&mut harness, 1, 1);
    assert_eq!(texts(&first), ["a", "b", "c"]);
    harness.fail_over(0, &[1]);
    let positions = PositionRange::collect(first.iter().map(|delivery| delivery.position));
    let next = StreamOffset::Offset(stream_offset(first[2].position) + 1);
    harness.attach_with(2, 1, 2, vec![reader(1, 3, next)], vec![held(Some(1), &positions)]);
    assert_eq!(received_bodies(&mut harness, 2, 1), [] as [&str; 0], "it holds three");
    ack(&mut harness, 2, &first);
    assert_eq!(received_bodies(&mut harness, 2, 1), ["d", "e"]);
}

#[test]
fn next_offset_is_resolved_and_reported() {
    let mut harness = harness(stream());
    harness.publish(1, &["a", "b"]);
    harness.frames(1);
    read(&mut harness, 1, 1, 3, StreamOffset::Next);
    let notified = harness.frames(1).into_iter().find_map(|frame| match frame {
        LeaderFrame::Subscribed { next_offset, .. } => Some(next_offset),
        _ => None,
    });
    assert_eq!(notified, Some(Some(2)));
}

#[test]
fn a_reader_ahead_of_the_leader_is_not_moved_back() {
    let mut harness = harness(stream());
    harness.publish(1, &["a", "b"]);
    harness.frames(1);
    for (offset, next) in [(1, Some(1)), (2, Some(2)), (3, Some(3))] {
        read(&mut harness, 1, 10 + offset, 3, StreamOffset::Offset(offset));
        let notified = harness.frames(1).into_iter().find_map(|frame| match frame {
            LeaderFrame::Subscribed { next_offset, .. } => Some(next_offset),
            _ => None,
        });
        assert_eq!(notified, Some(next), "from {offset}");
    }
}

#[test]
fn messages_over_the_size_limit_are_removed_from_the_head() {
    let mut harness = harness(QueueSettings { max_length_bytes: Some(6), ..stream() });
    harness.publish(1, &["aaa", "bbb"]);
    assert_eq!(harness.counts().0, 2);
    harness.publish(1, &["c"]);
    assert_eq!(harness.store.live(Q), [Position(2), Position(3)]);
    read(&mut harness, 1, 1, 10, StreamOffset::Offset(0));
    assert_eq!(received_bodies(&mut harness, 1, 1), ["bbb", "c"]);
    harness.publish(1, &["much too long"]);
    assert_eq!(harness.store.live(Q), [Position(4)], "the last one stays");
}

#[test]
fn messages_being_removed_are_not_delivered() {
    let mut harness = harness(QueueSettings { max_length_bytes: Some(2), ..stream() });
    harness.publish(1, &["a", "b"]);
    harness.hold = true;
    harness.publish(1, &["c"]);
    harness.commit(1);
    assert_eq!(harness.store.live(Q).len(), 3, "the removal is not recorded yet");
    assert_eq!(harness.counts().0, 2);
    read(&mut harness, 1, 1, 10, StreamOffset::First);
    assert_eq!(received_bodies(&mut harness, 1, 1), ["b", "c"]);
}

#[test]
fn messages_over_the_age_limit_are_removed_from_the_head() {
    let settings = QueueSettings {
        stream: Some(StreamSettings { max_age_ms: Some(10_000), ..StreamSettings::default() }),
        ..QueueSettings::default()
    };
    let mut harness = harness(settings);
    harness.publish(1, &["a", "b"]);
    harness.wait(6000);
    harness.publish(1, &["c", "d"]);
    harness.wait(6000);
    assert_eq!(harness.store.live(Q), [Position(3), Position(4)]);
    let expired = harness.ops().filter(|op| matches!(op, Op::Settle { reason: SettleReason::Expired, .. }));
    assert_eq!(expired.count(), 1);
    harness.wait(60_000);
    assert_eq!(harness.store.live(Q), [Position(4)]);
}

#[test]
fn a_timestamp_in_the_future_does_not_block_the_age_limit() {
    let limit = StreamSettings { max_age_ms: Some(10_000), ..StreamSettings::default() };
    let mut harness = harness(QueueSettings { stream: Some(limit), ..QueueSettings::default() });
    harness.wait(YEAR_MS);
    harness.publish(1, &["future"]);
    harness.fail_over_to_earlier_clock();
    harness.publish(1, &["a", "b"]);
    (0..9).for_each(|_| harness.wait(1000));
    assert_eq!(harness.store.live(Q).len(), 3);
    (0..9).for_each(|_| harness.wait(1000));
    assert_eq!(harness.store.live(Q), [Position(3)]);
}

#[test]
fn a_cancelled_reader_gets_nothing_more_and_nothing_is_requeued() {
    let mut harness = harness(stream());
    read(&mut harness, 1, 1, 10, StreamOffset::First);
    harness.publish(1, &["a"]);
    let deliveries = take_sent(&mut harness, 1, 1);
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(1) });
    harness.return_deliveries(1, &[PositionRange::one(deliveries[0].position)], true, true);
    harness.publish(1, &["b"]);
    assert_eq!(received_bodies(&mut harness, 1, 1), [] as [&str; 0]);
    assert_eq!(harness.counts(), (2, 0));
}

#[derive(Clone, Debug)]
enum Step {
    Publish(u8),
    Read { prefetch: u32, offset: u64 },
    Ack(usize),
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1..6_u8).prop_map(Step::Publish),
        1 => (1..5_u32, 0..20_u64).prop_map(|(prefetch, offset)| Step::Read { prefetch, offset }),
        5 => (0..6_usize).prop_map(Step::Ack),
        1 => Just(Step::FailOver),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// Each reader gets every message from its offset on, in order and once, never more than its prefetch at
    /// a time, under any leader.
    #[test]
    fn readers_receive_each_message_exactly_once(steps in prop::collection::vec(step(), 0..60)) {
        let mut harness = harness(stream());
        let (mut published, mut key) = (0_u64, 1_u64);
        // For each reader: the next message, its prefetch, its unacknowledged deliveries.
        let mut readers: BTreeMap<u64, (u64, u32, Vec<Delivery>)> = BTreeMap::new();
        for step in steps {
            match step {
                Step::Publish(count) => {
                    let more = (0..u64::from(count)).map(|more| (published + more).to_string());
                    let bodies: Vec<String> = more.collect();
                    harness.publish(key, &bodies.iter().map(String::as_str).collect::<Vec<_>>());
                    published += u64::from(count);
                }
                Step::Read { prefetch, offset } => {
                    let subscription = readers.len() as u64 + 1;
                    readers.insert(subscription, (offset, prefetch, Vec::new()));
                    read(&mut harness, key, subscription, prefetch, StreamOffset::Offset(offset));
                }
                Step::Ack(which) => {
                    let held: Vec<(u64, Delivery)> = readers
                        .iter()
                        .flat_map(|(id, (_, _, held))| held.iter().map(|delivery| (*id, delivery.clone())))
                        .collect();
                    if let Some((id, delivery)) = held.get(which) {
                        ack(&mut harness, key, std::slice::from_ref(delivery));
                        readers.get_mut(id).unwrap().2.retain(|held| held.position != delivery.position);
                    }
                }
                Step::FailOver => {
                    harness.fail_over(0, &[1]);
                    key += 1;
                    let subscriptions = readers
                        .iter()
                        .map(|(id, (next, prefetch, _))| reader(*id, *prefetch, StreamOffset::Offset(*next)))
                        .collect();
                    let claims = readers
                        .iter()
                        .map(|(id, (_, _, held_now))| {
                            let positions = held_now.iter().map(|delivery| delivery.position);
                            held(Some(*id), &PositionRange::collect(positions))
                        })
                        .collect();
                    harness.attach_with(key, 1, key, subscriptions, claims);
                    harness.set_last_publish_seq(key, published);
                }
            }
            for (id, (next, prefetch, held)) in &mut readers {
                for delivery in take_sent(&mut harness, key, *id) {
                    prop_assert_eq!(text(&delivery.message), next.to_string());
                    prop_assert_eq!(stream_offset(delivery.position), *next);
                    *next += 1;
                    held.push(delivery);
                }
                prop_assert!(held.len() <= *prefetch as usize);
                prop_assert!(held.len() == *prefetch as usize || *next >= published, "{} waits", id);
            }
            let ids: Vec<u64> = readers.keys().copied().collect();
            for id in ids {
                harness.credit(key, id, 1000, u64::MAX);
            }
        }
        prop_assert_eq!(harness.counts().0, published);
    }
}

/// A message with a filter value.
fn message_with_filter_value(text: &str, value: &str) -> Message {
    let mut table = FieldTable::default();
    table.insert("x-stream-filter-value".into(), AMQPValue::LongString(value.into()));
    let mut properties = (1_u16 << 13).to_be_bytes().to_vec();
    warren_types::table::encode(&table, &mut properties);
    Message { properties: properties.into(), ..message(text) }
}

#[test]
fn filters_apply_to_messages_in_memory_and_in_the_store() {
    let mut harness = harness(stream());
    let publish = |harness: &mut Harness| {
        let messages = [
            message_with_filter_value("a1", "a"),
            message_with_filter_value("b1", "b"),
            message("none"),
            message_with_filter_value("a2", "a"),
        ];
        harness.publish_messages(1, messages.into_iter().collect());
    };
    publish(&mut harness);
    let filter = |values: &[&str], unfiltered| {
        Some(StreamFilter {
            values: values.iter().map(|value| value.as_bytes().to_vec()).collect(),
            unfiltered,
            expressions: bytes::Bytes::new(),
        })
    };
    for (subscription, filter) in [
        (1, filter(&["a"], false)),
        (2, filter(&["b"], true)),
        (3, filter(&["a", "b"], false)),
        (4, filter(&[], false)),
    ] {
        let subscribe = Subscribe { filter, ..reader(subscription, 1, StreamOffset::First) };
        harness.frame(1, HomeFrame::Subscribe(subscribe));
    }
    publish(&mut harness);
    let mut all = vec![Vec::new(); 5];
    for _ in 0..8 {
        for (subscription, all) in (1_u64..=4).zip(all.iter_mut().skip(1)) {
            let deliveries = take_sent(&mut harness, 1, subscription);
            all.extend(texts(&deliveries));
            ack(&mut harness, 1, &deliveries);
        }
    }
    assert_eq!(all[1], ["a1", "a2", "a1", "a2"]);
    assert_eq!(all[2], ["b1", "none", "b1", "none"]);
    assert_eq!(all[3], ["a1", "b1", "a2", "a1", "b1", "a2"]);
    assert_eq!(all[4], [] as [&str; 0]);
}
