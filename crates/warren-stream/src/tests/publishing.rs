use warren_types::chunk::{Chunk, Entry};
use warren_types::connection::Event;
use warren_types::stream::StreamEvent;
use warren_types::{AmqpError, ReplyCode};

use super::kit::*;
use crate::Settings;

fn batch(id: u64, compression: u8, records: u8, unpacked_bytes: usize) -> Vec<u8> {
    let head = [0x80 | compression << 4, 0, records];
    [&id.to_be_bytes()[..], &head, &count(unpacked_bytes), &count(3), b"zip"].concat()
}

/// Returns the number of records in each chunk that the broker has received.
fn records(rig: &mut Rig) -> Vec<u32> {
    rig.chunks().iter().map(|body| Chunk::parse(body).unwrap().records).collect()
}

#[test]
fn a_frame_becomes_a_chunk_with_its_ids_and_filter_values() {
    let mut rig = Rig::open().with_publisher(3, "p");
    let item = |id: u64, filter: &[u8]| [&id.to_be_bytes()[..], filter, &count(1), b"m"].concat();
    rig.send(&[versioned_frame(2, 2, &[&[3], &list([item(0, &string("red")), item(5, &[0xff, 0xff])])])]);
    let bodies = rig.chunks();
    let chunk = Chunk::parse(&bodies[0]).unwrap();
    assert_eq!((chunk.producer, chunk.id_range()), (&b"p"[..], Some((0, 5))));
    assert!(chunk.iter().eq([Entry::Single(b"m"); 2]));
    assert!(chunk.entry_filter_values().eq([Some(&b"red"[..]), None]));
    rig.assert_sent(&[]);
    rig.confirm(&[1]);
    rig.assert_sent(&[confirms(3, &[0, 5])]);
    rig.assert_commands(&["CountPublishes(3, PublishCounts { published: 0, confirmed: 2, errored: 0 })"]);
}

#[test]
fn only_consecutive_single_messages_of_one_publisher_are_merged() {
    let mut rig = Rig::open().with_publisher(1, "").with_publisher(2, "");
    let one = |publisher| publish(publisher, &[1]);
    let lone_batch = frame(2, &[&[2], &list([batch(1, 1, 9, 100)])]);
    rig.send(&[one(1), one(1), one(1), publish(1, &[1; 5]), one(1), one(2), lone_batch, one(2), one(2)]);
    assert_eq!(records(&mut rig), [3, 5, 1, 1, 9, 2]);
    rig.send(&vec![frame(2, &[&[1], &list([message(1, &[0; 30_000])])]); 3]);
    assert_eq!(records(&mut rig), [2, 1]);
}

#[test]
fn a_request_does_not_overtake_a_merged_chunk() {
    let mut rig = Rig::open().with_publisher(1, "p");
    rig.send(&[publish(1, &[1]), request(5, &[&string("p"), &string("s")])]);
    let printed = format!("{:?}", rig.commands);
    assert!(printed.find("Publish(").unwrap() < printed.find("Request(").unwrap(), "{printed}");
}

#[test]
fn a_chunk_ends_where_the_ids_of_a_named_publisher_do_not_ascend() {
    let mut rig = Rig::open().with_publisher(1, "p");
    rig.send(&[publish(1, &[1, 2, u64::MAX, 0, 4])]);
    assert_eq!(records(&mut rig), [3, 2]);
    rig.confirm(&[1, 2]);
    rig.assert_sent(&[confirms(1, &[1, 2, u64::MAX, 0, 4])]);
}

#[test]
fn outcomes_stay_in_order_and_within_the_frame_limit() {
    let mut rig = Rig::open_with(Settings::default(), 45, 0).with_publisher(1, "").with_publisher(2, "");
    rig.send(&[[1, 2], [3, 4], [5, 6], [7, 8], [9, 10]].map(|ids| publish(1, &ids)));
    rig.send(&[publish(2, &[1])]);
    rig.confirm(&[3, 2, 6]);
    rig.event(Event::Rejected(vec![token(4)]));
    rig.event(Event::PublishFailed(token(5), AmqpError::new(ReplyCode::AccessRefused, "")));
    rig.assert_sent(&[confirms(2, &[1])]);
    rig.confirm(&[1]);
    let failed = [errors(1, &[7, 8], 6), errors(1, &[9, 10], 16)].concat();
    rig.assert_sent(&[confirms(1, &[1, 2, 3, 4]), confirms(1, &[5, 6]), failed]);
}

#[test]
fn deleting_a_publisher_waits_for_its_confirms() {
    let mut rig = Rig::open().with_publisher(1, "");
    rig.send(&[publish(1, &[7]), request(6, &[&[1]])]);
    rig.assert_sent(&[]);
    rig.confirm(&[1]);
    rig.assert_sent(&[confirms(1, &[7]), response(6, 1, &[])]);
}

#[test]
fn a_late_confirm_does_not_reach_a_new_publisher_with_the_same_id() {
    let mut rig = Rig::open().with_publisher(1, "");
    rig.send(&[publish(1, &[7]), request(6, &[&[1]])]);
    rig.wait_ms(1000);
    rig.assert_sent(&[response(6, 1, &[])]);
    let mut rig = rig.with_publisher(1, "");
    rig.send(&[publish(1, &[7])]);
    rig.confirm(&[1]);
    rig.assert_sent(&[]);
    rig.confirm(&[2]);
    rig.assert_sent(&[confirms(1, &[7])]);
}

#[test]
fn a_publisher_ends_with_its_stream() {
    let mut rig = Rig::open().with_publisher(1, "");
    rig.stream_event(StreamEvent::Unavailable {
        stream: "s".into(),
        publishers: vec![1],
        subscriptions: vec![],
    });
    rig.send(&[publish(1, &[1, 2]), request(6, &[&[1]])]);
    rig.assert_sent(&[frame(16, &[&[0, 6], &string("s")]), errors(1, &[1, 2], 18), response(6, 18, &[])]);
    rig.assert_commands(&[]);
}

#[test]
fn an_invalid_batch_is_refused_with_the_rest_of_its_frame() {
    for bad in [batch(2, 1, 0, 10), batch(2, 1, 3, 11), batch(2, 5, 1, 10), batch(2, 1, 200, (64 << 20) + 1)]
    {
        let mut rig = Rig::open().with_publisher(1, "");
        rig.send(&[frame(2, &[&[1], &list([batch(1, 4, 3, 12), bad, message(3, b"")])])]);
        assert_eq!(records(&mut rig), [3]);
        rig.assert_sent(&[errors(1, &[2, 3], 17)]);
    }
}

#[test]
fn only_the_messages_that_are_too_large_are_refused() {
    let mut rig =
        Rig::open_with(Settings { max_message_bytes: 4, ..Settings::default() }, 0, 0).with_publisher(1, "");
    let entries = [message(1, b"large"), message(2, b"fits"), batch(3, 1, 2, 17), batch(4, 1, 2, 16)];
    rig.send(&[frame(2, &[&[1], &list(entries)])]);
    assert_eq!(records(&mut rig), [3]);
    rig.confirm(&[1]);
    rig.assert_sent(&[errors(1, &[1, 3], 17), confirms(1, &[2, 4])]);
}

#[test]
fn a_truncated_entry_closes_the_socket() {
    let mut rig = Rig::open().with_publisher(1, "");
    rig.send(&[frame(2, &[&[1], &list([message(1, b"body")[..14].to_vec()])])]);
    rig.assert_sent(&[]);
    assert!(rig.is_finished && rig.chunks().is_empty());
}

#[test]
fn a_merged_chunk_is_published_even_if_the_next_frame_closes_the_socket() {
    let mut rig = Rig::open().with_publisher(1, "");
    rig.send(&[publish(1, &[1]), frame(2, &[&[9], &count(1), b"cut"])]);
    assert!(rig.is_finished);
    assert_eq!(records(&mut rig), [1]);
}

#[test]
fn publishes_pause_at_the_unconfirmed_limit_until_a_quarter_is_confirmed() {
    let mut rig =
        Rig::open_with(Settings { max_unconfirmed: 12, ..Settings::default() }, 0, 0).with_publisher(1, "");
    rig.send(&vec![publish(1, &[1, 2]); 7]);
    assert_eq!(records(&mut rig).len(), 6);
    rig.confirm(&[1]);
    assert_eq!(records(&mut rig).len(), 0);
    rig.confirm(&[2]);
    assert_eq!(records(&mut rig).len(), 1);
}

#[test]
fn without_capacity_credit_flows_up_to_the_first_publish() {
    let mut rig = Rig::open().with_publisher(1, "").with_subscription(2, &[]);
    rig.has_capacity = false;
    rig.send(&[frame(9, &[&[2, 0, 1]]), publish(1, &[1]), frame(9, &[&[2, 0, 5]])]);
    rig.assert_commands(&["Credit(2, 1)"]);
    rig.has_capacity = true;
    rig.poll();
    assert_eq!(records(&mut rig), [1]);
    assert!(rig.input.is_empty());
}
