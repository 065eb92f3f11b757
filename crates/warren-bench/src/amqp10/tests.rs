//! Runs the publisher and the consumer against scripted frames. The codec of `warren-amqp10` decodes their output.

use bytes::BytesMut;
use clap::Parser;
use warren_amqp10::frame::{self, TransferHeader};
use warren_amqp10::performative::{DeliveryState, Disposition, Flow, Performative, RECEIVER};
use warren_amqp10::{Field, Value, descriptor};

use super::client::Session;
use super::wire::{put_frame, read_message};
use super::{Amqp10Role, Consumer, Publisher, Side, Template, frames_per_message};
use crate::arguments::{Plan, RunArguments};
use crate::ledger::{Ledger, Selection};
use crate::measurements::Measurements;
use crate::pacing::Pacing;
use crate::producer::Producer;
use crate::protocol::Role as _;
use crate::stamp::Stamp;
use crate::uri::Scheme;

const FRAME_MAX: usize = 512;

#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    run: RunArguments,
}

struct Connection {
    role: Amqp10Role,
    measurements: Measurements,
}

impl Connection {
    fn new(line: &str, side: impl Fn(&Plan, &Session) -> Side) -> Self {
        let words = std::iter::once("run").chain(line.split_whitespace());
        let plan = Plan::new(Cli::try_parse_from(words).unwrap().run, Scheme::Amqp).unwrap();
        let session = Session { delivery_counts: vec![0; plan.queues], ..Session::default() };
        let measurements = Measurements::new(Ledger::new(Selection::Any, plan.distribution())).unwrap();
        Self { role: Amqp10Role::new(side(&plan, &session), &session), measurements }
    }

    fn publisher(line: &str) -> Self {
        Self::new(line, |plan, session| {
            let template = |queue: usize| Template::new(plan, queue, queue.try_into().unwrap(), FRAME_MAX);
            let producer = Producer::new(plan, 0, 9, Pacing::Unlimited, template);
            let frames = frames_per_message(plan.body_bytes, FRAME_MAX);
            Side::Publisher(Box::new(Publisher::new(producer, frames, session)))
        })
    }

    fn consumer(line: &str) -> Self {
        Self::new(line, |plan, session| Side::Consumer(Consumer::new(plan, vec![0], session)))
    }

    /// Processes `input`, and returns the frames that the connection sends next.
    fn read(&mut self, input: &[u8]) -> Vec<frame::Frame> {
        let mut out = Vec::new();
        assert_eq!(
            self.role.process_input(input, "broker", 5, &mut out, &mut self.measurements).unwrap(),
            input.len()
        );
        if let Some(producer) = self.role.producer_mut() {
            producer.fill(5, &mut out, &mut self.measurements);
        }
        let mut out = BytesMut::from(out.as_slice());
        std::iter::from_fn(|| frame::decode(&mut out, FRAME_MAX as u32).unwrap()).collect()
    }

    /// Processes one frame, and returns the handle and ID of each delivery that the connection starts next.
    fn published_after(&mut self, performative: impl Field) -> Vec<(u32, u32)> {
        let mut input = Vec::new();
        put_frame(&mut input, performative);
        let delivery = |frame: frame::Frame| match frame.performative {
            Some(Performative::Transfer(transfer)) => transfer.delivery_id.map(|id| (transfer.handle, id)),
            other => panic!("expected a transfer: {other:?}"),
        };
        self.read(&input).into_iter().filter_map(delivery).collect()
    }
}

fn window(next_incoming_id: u32, incoming_window: u32) -> Flow {
    Flow { next_incoming_id: Some(next_incoming_id), incoming_window, ..Flow::default() }
}

fn credit(handle: u32, delivery_count: u32, credit: u32) -> Flow {
    Flow {
        handle: Some(handle),
        delivery_count: Some(delivery_count),
        link_credit: Some(credit),
        ..window(0, 100)
    }
}

fn outcome(first: u32, last: u32, state: DeliveryState) -> Disposition {
    Disposition { role: RECEIVER, first, last: Some(last), settled: Some(true), state: Some(state) }
}

/// Returns deliveries of two frames each.
fn deliveries(ids: std::ops::Range<u32>) -> BytesMut {
    let mut out = BytesMut::new();
    for delivery_id in ids {
        let stamp = Stamp { run: 9, producer: 0, sequence: delivery_id.into(), sent_ns: 1 };
        let data =
            Value::described(descriptor::DATA, Value::Binary([stamp.to_bytes(); 2].concat())).to_bytes();
        let (first, second) = data.split_at(data.len() - 4);
        for (part, more) in [(first, true), (second, false)] {
            let header = TransferHeader { handle: 0, delivery_id, settled: false, more };
            frame::encode_transfer(0, header, [part, &[]], &mut out);
        }
    }
    out
}

#[test]
fn a_publisher_stops_at_the_first_link_without_credit() {
    let mut publisher = Connection::publisher("--size 16 --queues 2");
    assert_eq!(publisher.published_after(credit(0, 0, 3)), [(0, 0)]);
    assert_eq!(publisher.published_after(credit(1, 0, 2)), [(1, 1), (0, 2), (1, 3), (0, 4)]);
    // The broker sent this flow before it received the link's second message.
    assert_eq!(publisher.published_after(credit(1, 1, 1)), []);
    assert_eq!(publisher.published_after(credit(1, 2, 9)), [(1, 5)]);
}

#[test]
fn the_session_window_counts_frames() {
    let mut publisher = Connection::publisher("--size 1000");
    assert_eq!(publisher.published_after(Flow { incoming_window: 8, ..credit(0, 0, 100) }), [(0, 0), (0, 1)]);
    assert_eq!(publisher.published_after(window(6, 0)), []);
    assert_eq!(publisher.published_after(window(6, 3)), [(0, 2)]);
    assert_eq!(publisher.measurements.blocked, 1);
}

#[test]
fn outcomes_free_the_confirm_window() {
    let mut publisher = Connection::publisher("--size 16 --confirm-window 3");
    assert_eq!(publisher.published_after(credit(0, 0, 100)).len(), 3);
    assert_eq!(publisher.published_after(outcome(1, 2, DeliveryState::Accepted)), [(0, 3), (0, 4)]);
    assert_eq!(publisher.published_after(outcome(0, 0, DeliveryState::Released)), [(0, 5)]);
    let counts = publisher.measurements.ledger.counts;
    assert_eq!((counts.confirmed, counts.nacked), (2, 1));
}

#[test]
fn a_consumer_accepts_each_read_as_a_range_and_renews_half_used_credit() {
    let mut consumer = Connection::consumer("--prefetch 6");
    let mut read =
        |ids| consumer.read(&deliveries(ids)).into_iter().flat_map(|frame| frame.performative).collect();
    let accepted = |first, last| Performative::Disposition(outcome(first, last, DeliveryState::Accepted));
    let renewed = |frames, count| {
        let (incoming_window, outgoing_window) = (super::wire::SESSION_WINDOW, super::wire::SESSION_WINDOW);
        let next_incoming_id = Some(frames);
        Performative::Flow(Flow { next_incoming_id, incoming_window, outgoing_window, ..credit(0, count, 6) })
    };
    let sent: [Vec<Performative>; 3] = [read(0..0), read(0..2), read(2..3)];
    assert_eq!(sent, [vec![renewed(0, 0)], vec![accepted(0, 1)], vec![accepted(2, 2), renewed(6, 3)]]);
    assert_eq!(consumer.measurements.ledger.counts.distinct(), 3);
}

#[test]
fn the_stamp_is_found_behind_other_sections() {
    let stamp = Stamp { run: 1, producer: 2, sequence: 3, sent_ns: 4 };
    for first_acquirer in [true, false] {
        let header = vec![Value::Bool(true), Value::UByte(4), Value::Null, Value::Bool(first_acquirer)];
        let annotations = Value::Map(vec![(Value::symbol("x-routing-key"), Value::string("key"))]);
        let sections = [
            Value::composite(descriptor::HEADER, header),
            Value::described(descriptor::MESSAGE_ANNOTATIONS, annotations),
            Value::described(descriptor::DATA, Value::Binary(stamp.to_bytes().to_vec())),
        ];
        let payload = sections.map(|section| section.to_bytes()).concat();
        assert_eq!(read_message(&payload), (Some(stamp), !first_acquirer));
    }
}
