//! The JSON encoding of calls. The adapter's tests send a sample of each call through both encodings.

use warren_api::calls::{ControlQueue, Flow, GetFlow, ListConnections, Move, Traffic};
use warren_types::QueueId;
use warren_types::groups::{GROUP_KEY_MAX_BYTES, QueueControl};

use super::{decode_response, encode_request, encode_response, split_request};

#[test]
fn a_request_is_its_name_and_the_fields_that_differ_from_their_defaults() {
    let request = encode_request(&ListConnections { queues: vec![QueueId(3)], ..ListConnections::default() });
    assert_eq!(&request[..], b"\x06ListConnections {\"queues\":[3]}");
    assert_eq!(split_request(&request), Some((&b"ListConnections"[..], &br#"{"queues":[3]}"#[..])));
    assert_eq!(split_request(b"\x0a\x02 x"), None);
}

#[test]
fn a_response_from_another_release_may_have_more_or_fewer_fields() {
    let response = decode_response::<GetFlow>(br#"{"Ok":{"total":{"publish":2,"later":1},"later":[]}}"#);
    let total = Traffic { publish: 2, ..Traffic::default() };
    assert_eq!(response.unwrap(), Some(Flow { total, ..Flow::default() }));
}

#[test]
fn a_node_that_does_not_serve_the_queue_is_distinguished_from_an_invalid_response() {
    assert_eq!(decode_response::<Move>(&encode_response::<Move>(None)).unwrap(), None);
    assert!(decode_response::<Move>(b"").is_err());
}

#[test]
fn a_command_with_an_oversized_key_is_rejected() {
    for (length, is_valid) in [(GROUP_KEY_MAX_BYTES, true), (GROUP_KEY_MAX_BYTES + 1, false)] {
        let control = QueueControl::PauseGroup(vec![b'k'; length].into());
        let json =
            serde_json::to_vec(&ControlQueue { queue: QueueId(1), control, user: "ops".into() }).unwrap();
        assert_eq!(serde_json::from_slice::<ControlQueue>(&json).is_ok(), is_valid, "{length}");
    }
}
