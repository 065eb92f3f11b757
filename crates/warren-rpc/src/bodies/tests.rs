use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::time::Instant;
use tonic::body::Body;
use warren_proto::session::BodyId;
use warren_types::NodeId;

use super::SharedBodies;
use super::frame::BodyFrame;
use super::received::{HELD_MAX, HELD_MAX_BYTES, Received, SLOTS_MAX};
use super::sent::{Cursor, LIFETIME, Sent, WINDOW_BYTES};
use crate::Inbound;

const PEER: NodeId = NodeId(2);
const STREAM: u64 = 7;
const FIRST: BodyId = BodyId { stream: STREAM, number: 0 };

fn sender(now: Instant, bodies: &[&[u8]]) -> Sent {
    let mut sent = Sent::default();
    sent.open(PEER, STREAM);
    bodies
        .iter()
        .for_each(|body| sent.add(now, &mut Cursor::default(), body, || Bytes::copy_from_slice(body)));
    sent
}

fn receiver() -> Received {
    let mut received = Received::default();
    received.open(STREAM);
    received
}

/// Passes the waiting frames through their encoding, and returns their number.
fn transfer(now: Instant, sent: &mut Sent, received: &mut Received) -> usize {
    std::iter::from_fn(|| sent.next_frame(PEER, STREAM))
        .map(|frame| received.on_frame(now, STREAM, BodyFrame::decode(frame.encode()).unwrap()))
        .count()
}

#[test]
fn a_body_is_sent_once_and_held_until_its_last_reference_is_resolved() {
    let (now, mut received) = (Instant::now(), receiver());
    let mut sent = sender(now, &[b"body"]);
    let ids = [(); 3].map(|()| sent.reference(PEER, &mut Cursor::default(), b"body").unwrap());
    assert!(received.awaits(ids[0]));
    assert_eq!(transfer(now, &mut sent, &mut received), 1);
    assert_eq!(received.resolve(ids[0]).unwrap(), "body");
    sent.expire(now + LIFETIME);
    assert_eq!(
        (sent.reference(PEER, &mut Cursor::default(), b"body"), transfer(now, &mut sent, &mut received)),
        (None, 1)
    );
    for id in &ids[1..] {
        assert_eq!(received.resolve(*id).unwrap(), "body");
    }
    assert_eq!((sent.bytes(), received.bytes()), (0, 0));
}

#[test]
fn a_different_body_with_the_same_checksum_is_not_shared() {
    // Appending a message's CRC-32 gives every message the same checksum.
    let [first, second] =
        [b"one", b"two"].map(|text| [&text[..], &crc32fast::hash(text).to_le_bytes()].concat());
    assert_eq!(crc32fast::hash(&first), crc32fast::hash(&second));
    let mut sent = sender(Instant::now(), &[&first, &second]);
    assert!(sent.reference(PEER, &mut Cursor::default(), &first).is_some());
    assert_eq!(sent.reference(PEER, &mut Cursor::default(), &second), None);
}

#[test]
fn only_the_first_of_a_frames_consecutive_bodies_needs_a_checksum() {
    let bodies = Vec::from_iter((0..100_u64).map(u64::to_le_bytes));
    let now = Instant::now();
    let mut sent = sender(now, &Vec::from_iter(bodies.iter().map(|body| &body[..])));
    let (before, mut added, mut found) = (sent.checksums(), Cursor::default(), Cursor::default());
    for (number, body) in (0..).zip(&bodies[10..]) {
        sent.add(now, &mut added, body, || panic!("the body is already recent"));
        assert_eq!(sent.reference(PEER, &mut found, body), Some(BodyId { stream: STREAM, number }));
    }
    assert_eq!(sent.checksums() - before, 2);
}

#[test]
fn a_frame_may_skip_repeat_and_reorder_bodies_and_have_others_between_them() {
    let (now, mut received, mut cursor) = (Instant::now(), receiver(), Cursor::default());
    let mut sent = sender(now, &[b"a", b"b", b"c", b"d"]);
    for body in ["a", "x", "b", "d", "d", "long", "c", "a", "c"] {
        let id = sent.reference(PEER, &mut cursor, body.as_bytes());
        transfer(now, &mut sent, &mut received);
        let expected = (body <= "d").then(|| Bytes::from(body));
        assert_eq!(id.map(|id| received.resolve(id).unwrap()), expected);
    }
}

#[test]
fn a_lost_reference_keeps_a_bounded_number_of_slots() {
    let (now, mut received) = (Instant::now(), receiver());
    for number in 0..=SLOTS_MAX as u64 {
        assert_eq!(received.bytes(), usize::from(number > 0));
        received.on_frame(now, STREAM, BodyFrame::Body("x".into()));
        received.on_frame(now, STREAM, BodyFrame::Release { number, references: (number == 0).into() });
    }
    assert_eq!((received.bytes(), received.resolve(FIRST)), (0, None));
}

#[test]
fn a_new_stream_gets_the_body_again_and_a_peer_without_one_gets_no_reference() {
    let mut sent = sender(Instant::now(), &[b"body"]);
    assert_eq!(sent.reference(NodeId(3), &mut Cursor::default(), b"body"), None);
    assert_eq!(sent.reference(PEER, &mut Cursor::default(), b"body").unwrap().stream, STREAM);
    sent.close(PEER, STREAM);
    assert_eq!(sent.reference(PEER, &mut Cursor::default(), b"body"), None);
    sent.open(PEER, STREAM + 1);
    assert_eq!(sent.reference(PEER, &mut Cursor::default(), b"body").unwrap().stream, STREAM + 1);
    assert_eq!(sent.next_frame(PEER, STREAM + 1), Some(BodyFrame::Body("body".into())));
}

#[test]
fn memory_is_bounded_if_the_peer_stops_reading_or_references_are_lost() {
    let (now, mut received) = (Instant::now(), receiver());
    let mut sent = sender(now, &[]);
    let reference = |sent: &mut Sent, number: u8| {
        let body = Bytes::from(vec![number; WINDOW_BYTES / 4]);
        sent.add(now, &mut Cursor::default(), &body, || body.clone());
        assert!(sent.bytes() <= WINDOW_BYTES);
        sent.reference(PEER, &mut Cursor::default(), &body)
    };
    assert_eq!((0..10).filter_map(|number| reference(&mut sent, number)).count(), 4);
    for number in 10..40 {
        transfer(now, &mut sent, &mut received);
        assert!(reference(&mut sent, number).is_some() && received.bytes() <= HELD_MAX_BYTES);
    }
    assert!(!received.awaits(FIRST) && received.resolve(FIRST).is_none());
    received.expire(now + HELD_MAX);
    assert_eq!(received.bytes(), 0);
}

#[test]
fn the_streams_of_broken_connections_share_one_limit() {
    let (now, mut received) = (Instant::now(), Received::default());
    let body = Bytes::from(vec![0; HELD_MAX_BYTES / 4]);
    for stream in 0..30 {
        received.open(stream);
        received.on_frame(now, stream, BodyFrame::Body(body.clone()));
        assert!(received.bytes() <= HELD_MAX_BYTES);
    }
    let kept = (0..30).filter(|stream| received.resolve(BodyId { stream: *stream, number: 0 }).is_some());
    assert_eq!(Vec::from_iter(kept), [26, 27, 28, 29]);
}

#[test]
fn no_body_is_awaited_after_the_end_of_its_stream() {
    let mut received = receiver();
    received.end(STREAM);
    assert!(!received.awaits(FIRST) && received.resolve(FIRST).is_none());
}

#[tokio::test]
async fn no_body_is_awaited_from_a_silent_stream_once_its_sender_has_opened_another() {
    let bodies = Arc::<SharedBodies>::default();
    let open = |stream| Arc::clone(&bodies).receive((PEER, stream), Inbound::new(Body::empty(), None), ());
    // A stream that is never read neither delivers nor ends.
    let _silent = open(STREAM);
    let mut waiting = pin!(bodies.resolve(PEER, [FIRST].into_iter()));
    assert_eq!(waiting.as_mut().now_or_never(), None);
    let _next = open(STREAM + 1);
    assert_eq!(waiting.now_or_never(), Some(None));
}
