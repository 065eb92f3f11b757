use bytes::Bytes;
use warren_types::UnixMillis;
use warren_types::stream::{
    ChunkFilter, ConsumerGroup, DeliveredChunk, StreamEvent, StreamOffset, StreamRequest,
};

use super::kit::*;

const GROUP: &[(&str, &str)] = &[("single-active-consumer", "true"), ("name", "g")];

fn deliver(rig: &mut Rig, data: &Bytes) {
    let (time, data) = (UnixMillis(4), data.clone());
    let chunk =
        DeliveredChunk { offset: 5, time, entries: 2, records: 3, crc: 6, last_chunk: 9, data: data.into() };
    rig.stream_event(StreamEvent::Deliver(1, chunk));
}

fn encoded_chunk(data: &[u8]) -> Vec<u8> {
    let time_epoch_offset = [4, 1, 5].map(u64::to_be_bytes).concat();
    [&[0x50, 0, 0, 2, 0, 0, 0, 3][..], &time_epoch_offset, &count(6), &count(data.len()), &[0; 8], data]
        .concat()
}

#[test]
fn deliver_has_version_2_once_the_client_has_announced_it() {
    let (mut rig, data) = (Rig::open().with_subscription(1, &[]), Bytes::from("data"));
    deliver(&mut rig, &data);
    rig.assert_sent(&[frame(8, &[&[1], &encoded_chunk(&data)])]);
    rig.send(&[request(27, &[&list([vec![0, 8, 0, 1, 0, 2]])])]);
    assert_eq!(rig.out.split()[14..30], [0, 0, 0, 20, 0, 1, 0, 1, 0, 1, 0, 2, 0, 1, 0, 2]);
    deliver(&mut rig, &data);
    rig.assert_sent(&[versioned_frame(8, 2, &[&[1], &9_u64.to_be_bytes(), &encoded_chunk(&data)])]);
}

#[test]
fn a_large_chunk_is_not_copied_and_keeps_its_place_in_the_output() {
    let (mut rig, large) = (Rig::open().with_subscription(1, &[]), Bytes::from(vec![7; 100_000]));
    deliver(&mut rig, &large);
    assert_eq!(
        rig.machine.take_shared_output().last().unwrap().into_memory().unwrap().as_ptr(),
        large.as_ptr()
    );
    let all = [Bytes::from("before"), large, Bytes::from("after")];
    all.iter().for_each(|data| deliver(&mut rig, data));
    rig.assert_sent(&all.map(|data| frame(8, &[&[1], &encoded_chunk(&data)])));
}

#[test]
fn unwritten_deliveries_do_not_stop_credit() {
    let (mut rig, data) = (Rig::open().with_subscription(1, &[]), Bytes::from(vec![7; 4000]));
    (0..1000).for_each(|_| deliver(&mut rig, &data));
    rig.send(&[frame(9, &[&[1, 0, 1]])]);
    rig.assert_commands(&["Credit(1, 1)"]);
}

#[test]
fn the_properties_select_a_filter_and_a_group() {
    let mut rig = Rig::open();
    let more = [("filter.0", "a"), ("filter.x", "b"), ("match-unfiltered", "true"), ("super-stream", "S")];
    rig.send(&[subscribe(1, &[GROUP, &more].concat())]);
    let Some(StreamRequest::Subscribe(subscription)) = rig.requests().pop() else { panic!() };
    assert_eq!(
        subscription.filter,
        Some(ChunkFilter { values: vec!["a".into(), "b".into()], unfiltered: true })
    );
    assert_eq!(subscription.group, Some(ConsumerGroup { name: "g".into(), super_stream: Some("S".into()) }));
}

#[test]
fn every_offset_type_is_decoded_and_the_properties_may_be_missing() {
    for (spec, expected) in [
        (&[0, 1][..], StreamOffset::First),
        (&[0, 2], StreamOffset::Last),
        (&[0, 3], StreamOffset::Next),
        (&[0, 4, 0, 0, 0, 0, 0, 0, 0, 7], StreamOffset::Offset(7)),
        (&[0, 5, 0, 0, 0, 0, 0, 0, 0, 7], StreamOffset::Since(UnixMillis(7))),
        (&[0, 5, 0xff, 0, 0, 0, 0, 0, 0, 7], StreamOffset::Since(UnixMillis(0))),
    ] {
        let mut rig = Rig::open();
        rig.send(&[request(7, &[&[1], &string("s"), spec, &[0, 10]])]);
        let Some(StreamRequest::Subscribe(subscription)) = rig.requests().pop() else { panic!("{spec:?}") };
        assert_eq!((subscription.offset, subscription.credit), (expected, 10));
    }
}

#[test]
fn subscription_ids_and_group_names_are_checked() {
    let mut rig = Rig::open().with_subscription(0, &[]);
    rig.send(&[subscribe(0, &[]), subscribe(1, &GROUP[..1]), request(12, &[&[1]]), frame(9, &[&[1, 0, 1]])]);
    let no_credit = frame(0x8009, &[&[0, 4, 1]]);
    rig.assert_sent(&[response(7, 3, &[]), response(7, 17, &[]), response(12, 4, &[]), no_credit]);
    rig.assert_commands(&[]);
    let mut rig = (1..=u8::MAX).fold(rig, |rig, id| rig.with_subscription(id, &[]));
    rig.send(&[subscribe(0, &[])]);
    rig.assert_sent(&[response(7, 17, &[])]);
}

#[test]
fn a_single_active_consumer_chooses_its_offset_when_it_is_activated() {
    let mut rig = Rig::open().with_subscription(1, GROUP);
    rig.send(&[frame(9, &[&[1, 0, 2]])]);
    rig.stream_event(StreamEvent::ConsumerUpdate { subscription: 1, active: true });
    rig.assert_sent(&[frame(0x8009, &[&[0, 17, 1]]), frame(26, &[&count(1), &[1, 1]])]);
    let answer = |id| frame(0x801a, &[&count(id), &[0, 1, 0, 4], &9_u64.to_be_bytes()]);
    rig.send(&[answer(2), answer(1), answer(1), frame(9, &[&[1, 0, 3]])]);
    rig.assert_commands(&["Credit(1, 2)", "ConsumerUpdated(1, Some(Offset(9)))", "Credit(1, 3)"]);
    rig.wait_ms(100_000);
    rig.assert_sent(&[]);
    assert!(!rig.is_finished);
}

#[test]
fn an_unanswered_update_closes_the_connection_unless_the_answer_may_be_stuck() {
    for is_stalled in [false, true] {
        let mut rig = Rig::open().with_subscription(1, GROUP);
        rig.stream_event(StreamEvent::ConsumerUpdate { subscription: 1, active: true });
        rig.has_capacity = !is_stalled;
        rig.send(&[publish(1, &[1])]);
        rig.wait_ms(59_999);
        assert!(!rig.is_finished);
        rig.wait_ms(1);
        assert_eq!(rig.is_finished, !is_stalled);
    }
}

#[test]
fn an_answer_does_not_reach_a_new_subscription_with_the_same_id() {
    let mut rig = Rig::open().with_subscription(1, GROUP);
    rig.stream_event(StreamEvent::ConsumerUpdate { subscription: 1, active: true });
    rig.send(&[request(12, &[&[1]])]);
    rig.out.clear();
    let mut rig = rig.with_subscription(1, GROUP);
    rig.send(&[frame(0x801a, &[&count(1), &[0, 1, 0, 0]])]);
    rig.assert_commands(&[]);
}
