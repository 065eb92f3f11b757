use warren_types::stream::{StreamError, StreamReply, StreamRequest, StreamStats};
use warren_types::{AMQPValue, FieldTable};

use super::kit::*;
use crate::Settings;

#[test]
fn one_request_is_in_flight_at_a_time() {
    let mut rig = Rig::open();
    rig.send(&[request(14, &[&string("a")]), request(11, &[&string("r"), &string("b")])]);
    assert_eq!(rig.requests(), [StreamRequest::Delete { stream: "a".into() }]);
    rig.reply(Ok(StreamReply::Done));
    assert_eq!(rig.requests(), [StreamRequest::QueryOffset { reference: "r".into(), stream: "b".into() }]);
    rig.reply(Ok(StreamReply::Number(3)));
    rig.assert_sent(&[response(14, 1, &[]), response(11, 1, &[&3_u64.to_be_bytes()])]);
}

#[test]
fn a_response_with_an_error_still_has_its_fields() {
    let (one, two) = (string("s"), [string("r"), string("s")].concat());
    let resolve = [&one[..], &[0, 1], EMPTY_LIST].concat();
    for (key, fields, expected) in [
        (5, &two, &[0; 8][..]),
        (11, &two, &[0; 8]),
        (24, &two, EMPTY_LIST),
        (25, &one, EMPTY_LIST),
        (28, &one, EMPTY_LIST),
        (30, &one, &[]),
        (31, &resolve, &[0, 4, 0, 0, 0, 0, 0, 0, 0, 0]),
    ] {
        let mut rig = Rig::open();
        rig.send(&[request(key, &[fields])]);
        rig.reply(Err(StreamError::NotFound));
        rig.assert_sent(&[response(key, 2, &[expected])]);
    }
}

#[test]
fn metadata_names_only_this_node() {
    let mut rig = Rig::open();
    let stream = |name, code, leader| [&string(name), &[0, code, leader, leader][..], EMPTY_LIST].concat();
    rig.send(&[request(15, &[&strings(&["a", "b", "a"])])]);
    rig.reply(Ok(StreamReply::Metadata(vec![
        ("a".into(), Ok(())),
        ("b".into(), Err(StreamError::NotFound)),
    ])));
    let nodes = list([[&[0, 0][..], &string("node"), &count(5552)].concat()]);
    rig.assert_sent(&[frame(0x800f, &[ID, &nodes, &list([stream("a", 1, 0), stream("b", 2, 0xff)])])]);
    rig.send(&[request(15, &[&strings(&["a", "a"])])]);
    rig.reply(Err(StreamError::NotAvailable));
    rig.assert_sent(&[frame(0x800f, &[ID, EMPTY_LIST, &list([stream("a", 6, 0xff)])])]);
}

#[test]
fn the_stats_of_an_empty_stream_are_minus_one() {
    let names = ["first_chunk_id", "last_chunk_id", "committed_chunk_id", "committed_offset"];
    for (stats, values) in
        [(None, [-1_i64; 4]), (Some(StreamStats { first: 1, last_chunk: 2, last: 3 }), [1, 2, 2, 3])]
    {
        let mut rig = Rig::open();
        rig.send(&[request(28, &[&string("s")])]);
        rig.reply(Ok(StreamReply::Stats(stats)));
        let fields =
            names.iter().zip(values).map(|(name, value)| [&string(name)[..], &value.to_be_bytes()].concat());
        rig.assert_sent(&[response(28, 1, &[&list(fields)])]);
    }
}

#[test]
fn create_converts_the_known_arguments() {
    let mut rig = Rig::open();
    rig.send(&[request(
        13,
        &[&string("s"), &pairs(&[("max-length-bytes", "10"), ("max-age", "7D"), ("x", "y")])],
    )]);
    let mut arguments = FieldTable::default();
    arguments.insert("x-max-length-bytes".into(), AMQPValue::LongLongInt(10));
    arguments.insert("x-max-age".into(), AMQPValue::LongString("7D".into()));
    assert_eq!(rig.requests(), [StreamRequest::Create { stream: "s".into(), arguments }]);
}

#[test]
fn a_limit_above_the_signed_range_is_capped() {
    let mut rig = Rig::open();
    rig.send(&[request(13, &[&string("s"), &pairs(&[("max-length-bytes", &u64::MAX.to_string())])])]);
    let Some(StreamRequest::Create { arguments, .. }) = rig.requests().pop() else { panic!() };
    assert_eq!(arguments.inner()["x-max-length-bytes"], AMQPValue::LongLongInt(i64::MAX));
}

#[test]
fn invalid_requests_are_refused_without_the_broker() {
    let settings = Settings { max_super_stream_partitions: 2, ..Settings::default() };
    let mut rig = Rig::open_with(settings, 0, 0).with_publisher(1, "p");
    let create = |value| request(13, &[&string("s"), &pairs(&[("max-length-bytes", value)])]);
    let create_super =
        |partitions, keys| request(29, &[&string("S"), &strings(partitions), &strings(keys), EMPTY_LIST]);
    for (key, sent) in [
        (1, declare_publisher(1, "")),
        (1, declare_publisher(2, "p")),
        (1, declare_publisher(2, &"p".repeat(256))),
        (13, create("-1")),
        (13, create("many")),
        (29, create_super(&[], &[])),
        (29, create_super(&["a", "b"], &["0"])),
        (29, create_super(&["a", "b", "c"], &["0", "1", "2"])),
    ] {
        rig.send(&[sent]);
        rig.assert_sent(&[response(key, 17, &[])]);
        rig.assert_commands(&[]);
    }
}

#[test]
fn a_client_that_does_not_read_its_responses_is_not_read() {
    let mut rig = Rig::open();
    rig.send(&vec![request(27, &[EMPTY_LIST]); 20_000]);
    assert!(rig.out.len() < 1_100_000 && !rig.machine.wants_input());
    rig.out.clear();
    rig.poll();
    assert!(!rig.out.is_empty());
}
