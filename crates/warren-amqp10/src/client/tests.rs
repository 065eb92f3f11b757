//! Tests of the client against a scripted peer.

use proptest::prelude::*;

use super::*;
use crate::Field;
use crate::frame::AMQP_HEADER;
use crate::performative::{Begin, Disposition, Open, SaslMechanisms, SaslOutcome, Transfer};

/// The peer's handle, which differs from both of the client's.
const HANDLE: u32 = 7;

fn frames(script: impl FnOnce(&mut BytesMut)) -> BytesMut {
    let mut input = BytesMut::new();
    script(&mut input);
    input
}

fn events(client: &mut Client, mut input: BytesMut) -> Result<Vec<Event>, Failure> {
    std::iter::from_fn(|| client.next_event(&mut input).transpose()).collect()
}

fn feed(client: &mut Client, performative: impl Field) -> Result<Vec<Event>, Failure> {
    events(client, frames(|out| frame::encode(0, performative, out)))
}

fn sent(client: &mut Client) -> Vec<Frame> {
    std::iter::from_fn(|| frame::decode(client.output(), 512).unwrap()).collect()
}

fn new_client() -> Client {
    Client::new(Options {
        credentials: Credentials::Anonymous,
        container_id: "c".into(),
        hostname: "h".into(),
        max_frame_size: 4096,
        idle_timeout_ms: 0,
        properties: Value::Null,
    })
}

fn handshake(mechanism: &str, code: u8) -> BytesMut {
    frames(|out| {
        out.extend_from_slice(&SASL_HEADER);
        frame::encode(0, SaslMechanisms { mechanisms: vec![mechanism.into()] }, out);
        frame::encode(0, SaslOutcome { code }, out);
        out.extend_from_slice(&AMQP_HEADER);
        frame::encode(0, Open { max_frame_size: Some(512), ..Open::default() }, out);
        frame::encode(0, Begin::default(), out);
    })
}

/// Returns a client with an attached link. `role` is the client's.
fn attached(role: bool) -> Client {
    let mut client = new_client();
    assert_eq!(events(&mut client, handshake("ANONYMOUS", 0)), Ok(vec![Event::Opened]));
    if role == SENDER {
        client.attach_sender(LinkOptions::default());
    } else {
        let options = ReceiverOptions { prefetch: 4, max_message_size: 10, filter: None };
        client.attach_receiver(LinkOptions::default(), options);
    }
    let attach =
        Attach { max_message_size: Some(2000), ..LinkOptions::default().attach(HANDLE, !role, None) };
    assert_eq!(feed(&mut client, attach), Ok(vec![Event::Attached]));
    client.output().clear();
    client
}

fn grant(client: &mut Client, credit: u32, incoming_window: u32) {
    let flow = Flow { handle: Some(HANDLE), link_credit: Some(credit), incoming_window, ..Flow::default() };
    assert_eq!(feed(client, flow), Ok(vec![]));
}

fn message(bytes: usize) -> Outgoing {
    Outgoing { parts: [Bytes::from_static(b"h"), vec![1; bytes - 1].into()], awaits_outcomes: false }
}

fn dispose(client: &mut Client, (first, last): (u32, u32), state: Option<DeliveryState>) -> Vec<u64> {
    let settled = Some(state.is_some());
    let disposition = Disposition { role: RECEIVER, first, last: Some(last), settled, state };
    let number = |event| if let Event::Outcome { number, .. } = event { number } else { panic!() };
    feed(client, disposition).unwrap().into_iter().map(number).collect()
}

fn transfer(client: &mut Client, id: u32, payload: &[u8], more: bool) -> Result<Vec<Event>, Failure> {
    let header = frame::TransferHeader { handle: HANDLE, delivery_id: id, settled: false, more };
    events(client, frames(|out| frame::encode_transfer(0, header, [payload, &[]], out)))
}

fn dispositions(client: &mut Client) -> Vec<(u32, u32, DeliveryState)> {
    let of_frame = |frame: Frame| match frame.performative? {
        Performative::Disposition(one) => Some((one.first, one.last?, one.state?)),
        _ => None,
    };
    sent(client).into_iter().filter_map(of_frame).collect()
}

#[test]
fn a_failed_handshake_names_its_cause() {
    for (input, expected) in [
        (BytesMut::from(&b"AMQP\0\0\x09\x01"[..]), Failure::Header),
        (handshake("PLAIN", 0), Failure::Mechanism("PLAIN".into())),
        (handshake("ANONYMOUS", 1), Failure::Login(1)),
    ] {
        assert_eq!(events(&mut new_client(), input), Err(expected));
    }
}

#[test]
fn messages_wait_for_credit_and_frames_wait_for_the_window() {
    let mut client = attached(SENDER);
    assert_eq!([client.send(message(1000)), client.send(message(5))], [1, 2]);
    assert_eq!((sent(&mut client).len(), client.backlog()), (0, 1005));
    grant(&mut client, 1, 2);
    let mut transfers = sent(&mut client);
    assert_eq!(transfers.len(), 2);
    // The peer has seen none of the frames, so the same flow grants nothing more.
    grant(&mut client, 1, 2);
    assert_eq!(sent(&mut client), []);
    grant(&mut client, 1, 100);
    transfers.extend(sent(&mut client));
    let payload: Vec<u8> = transfers.iter().flat_map(|frame| frame.payload.to_vec()).collect();
    assert_eq!((payload, client.backlog()), (message(1000).parts.concat(), 5));
}

#[test]
fn each_delivery_gets_one_outcome_whatever_ranges_the_peer_sends() {
    let mut client = attached(SENDER);
    grant(&mut client, 10, 10);
    for _ in 0..4 {
        client.send(message(1));
    }
    let accepted = || Some(DeliveryState::Accepted);
    assert!(dispose(&mut client, (0, 3), None).is_empty());
    assert!(dispose(&mut client, (2, 1), accepted()).is_empty());
    assert!(dispose(&mut client, (5, 1000), accepted()).is_empty());
    assert_eq!(dispose(&mut client, (1, 2), Some(DeliveryState::Released)), [2, 3]);
    assert_eq!(dispose(&mut client, (u32::MAX, 1 << 30), accepted()), [1, 4]);
}

#[test]
fn a_message_can_wait_for_earlier_outcomes_and_an_oversized_one_is_never_sent() {
    let mut client = attached(SENDER);
    grant(&mut client, 10, 10);
    client.send(message(1));
    client.send(Outgoing { awaits_outcomes: true, ..message(1) });
    client.send(message(2001));
    assert_eq!((sent(&mut client).len(), client.oversized()), (1, None));
    dispose(&mut client, (0, 0), Some(DeliveryState::Accepted));
    assert_eq!(sent(&mut client).len(), 1);
    assert_eq!(client.oversized(), Some(Oversized { size_bytes: 2001, max_bytes: 2000 }));
}

#[test]
fn a_held_delivery_is_never_accepted_and_is_released_on_close() {
    let mut client = attached(RECEIVER);
    for id in [u32::MAX, 0, 1, 2] {
        transfer(&mut client, id, b"m", false).unwrap();
    }
    client.hold(3);
    client.accept(0..=4);
    let accepted = |id| (id, id, DeliveryState::Accepted);
    assert_eq!(dispositions(&mut client), [accepted(u32::MAX), accepted(0), accepted(2)]);
    assert!(client.close());
    assert_eq!(dispositions(&mut client), [(1, 1, DeliveryState::Released)]);
    assert_eq!(feed(&mut client, End::default()), Ok(vec![]));
    assert_eq!(feed(&mut client, Close::default()), Ok(vec![Event::Closed]));
}

#[test]
fn a_subscription_is_closed_only_on_request_and_when_it_is_empty() {
    for (ends, has_delivery, is_closed) in [(false, false, false), (true, true, false), (true, false, true)] {
        let mut client = attached(RECEIVER);
        if has_delivery {
            transfer(&mut client, 0, b"m", false).unwrap();
        }
        if ends {
            assert_eq!(client.end_subscription(), is_closed);
        }
        client.close();
        let closed = sent(&mut client).into_iter().find_map(|frame| match frame.performative? {
            Performative::Detach(detach) => detach.closed,
            _ => None,
        });
        assert_eq!(closed, Some(is_closed), "{ends} {has_delivery}");
    }
}

fn credits(client: &mut Client) -> Vec<u32> {
    let of_frame = |frame: Frame| match frame.performative? {
        Performative::Flow(flow) => flow.link_credit,
        _ => None,
    };
    sent(client).into_iter().filter_map(of_frame).collect()
}

#[test]
fn a_lower_prefetch_withdraws_credit_and_tolerates_deliveries_in_flight() {
    let mut client = attached(RECEIVER);
    client.set_prefetch(1);
    assert_eq!(credits(&mut client), [1]);
    for id in 0..4 {
        transfer(&mut client, id, b"m", false).unwrap();
    }
    client.accept(0..=3);
    assert!(credits(&mut client).is_empty());
    client.set_prefetch(10);
    assert_eq!(credits(&mut client), [9]);
}

#[test]
fn deliveries_that_the_peer_takes_back_are_not_replaced() {
    let mut client = attached(RECEIVER);
    for id in 0..4 {
        transfer(&mut client, id, b"m", false).unwrap();
    }
    let state = Some(DeliveryState::Released);
    feed(&mut client, Disposition { role: SENDER, first: 0, last: Some(3), settled: None, state }).unwrap();
    assert!(client.is_revoked());
    assert!(credits(&mut client).is_empty());
}

#[test]
fn frames_are_joined_and_an_aborted_delivery_is_dropped() {
    let mut client = attached(RECEIVER);
    transfer(&mut client, 0, b"lost", true).unwrap();
    let abort = Transfer { handle: HANDLE, aborted: Some(true), ..Transfer::default() };
    assert_eq!(feed(&mut client, abort), Ok(vec![]));
    transfer(&mut client, 1, b"a", true).unwrap();
    let delivery = Event::Delivery { tag: 1, payload: Bytes::from_static(b"ab") };
    assert_eq!(transfer(&mut client, 1, b"b", false), Ok(vec![delivery]));
}

#[test]
fn a_peer_cannot_exceed_the_credit_or_the_message_size() {
    let mut client = attached(RECEIVER);
    for id in 0..4 {
        transfer(&mut client, id, b"m", false).unwrap();
    }
    assert_eq!(transfer(&mut client, 4, b"m", false), Err(Failure::Violation("transfer without credit")));
    let mut client = attached(RECEIVER);
    transfer(&mut client, 0, &[0; 10], true).unwrap();
    assert_eq!(transfer(&mut client, 0, b"m", true), Err(Failure::TooLarge(10)));
}

#[test]
fn a_peer_that_never_reads_cannot_make_the_output_grow() {
    let mut client = attached(SENDER);
    for _ in 0..5000 {
        feed(&mut client, Flow { echo: Some(true), ..Flow::default() }).unwrap();
        client.heartbeat();
    }
    assert!((1..ECHO_OUTPUT_MAX_BYTES + 512).contains(&client.backlog()));
}

proptest! {
    #[test]
    fn arbitrary_counters_cause_no_panic(
        role: bool,
        steps in prop::collection::vec((0..4, prop::array::uniform3(prop_oneof![0..6_u32, any::<u32>()])), 0..30),
    ) {
        let mut client = attached(role);
        for (kind, [a, b, c]) in steps {
            let result = match kind {
                0 => feed(&mut client, Flow {
                    handle: Some(HANDLE), next_incoming_id: Some(a), incoming_window: b, delivery_count: Some(a),
                    link_credit: Some(c), drain: Some(c % 2 == 0), ..Flow::default()
                }),
                1 => feed(&mut client, Disposition {
                    role: !role, first: a, last: Some(b), settled: None, state: Some(DeliveryState::Released),
                }),
                2 => transfer(&mut client, a, b"m", b % 2 == 0),
                _ => {
                    client.send(message(600));
                    client.accept(0..=a.into());
                    Ok(Vec::new())
                }
            };
            if result.is_err() {
                break;
            }
        }
        prop_assert!(client.close());
    }
}
