//! Fuzzes a whole connection of the stream protocol, and the parser of stored chunks.
#![allow(clippy::panic, reason = "a panic reports a failure")]

use std::time::Duration;

use bytes::BytesMut;
use warren_stream::{Endpoint, Machine, Mechanism, Settings};
use warren_types::chunk::{Batch, Chunk, ChunkBuilder, Entry};
use warren_types::connection::{Command, Event, SINGLE_CHANNEL, Step};
use warren_types::stream::{
    DeliveredChunk, StreamCommand, StreamError, StreamEvent, StreamReply, StreamRequest,
};
use warren_types::{ConnectionId, PublishToken, UnixMillis};

use crate::mutate::Rng;

const HANDSHAKE: &[(u16, u16, &[u8])] = &[
    (17, 1, b"\0\0\0\x01\0\0\0\x01\0\x01k\0\x01v"),
    (18, 1, b"\0\0\0\x02"),
    (19, 1, b"\0\0\0\x03\0\x05PLAIN\0\0\0\x04\0u\0p"),
    (20, 1, b"\0\0\x10\0\0\0\0\x3c"),
    (21, 1, b"\0\0\0\x04\0\x01/"),
];
const PUBLISHING: &[(u16, u16, &[u8])] = &[
    (1, 1, b"\0\0\0\x05\x01\0\x01p\0\x01s"),
    (7, 1, b"\0\0\0\x06\x01\0\x01s\0\x04\0\0\0\0\0\0\0\x07\0\x0a\0\0\0\x01\0\x08filter.0\0\x01a"),
    (2, 1, b"\x01\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\x02hi"),
    (2, 2, b"\x01\0\0\0\x01\0\0\0\0\0\0\0\x02\0\x01a\0\0\0\x02hi"),
    (2, 1, b"\x01\0\0\0\x02\0\0\0\0\0\0\0\x09\x90\0\x02\0\0\0\x10\0\0\0\x01z\0\0\0\0\0\0\0\x03\0\0\0\0"),
    (9, 1, b"\x01\0\x01"),
    (10, 1, b"\0\x01r\0\x01s\0\0\0\0\0\0\0\x01"),
    (6, 1, b"\0\0\0\x07\x01"),
    (22, 1, b"\0\0\0\x08\0\x01\0\x02OK"),
];
const REQUESTS: &[(u16, u16, &[u8])] = &[
    (27, 1, b"\0\0\0\x05\0\0\0\x01\0\x08\0\x01\0\x02"),
    (13, 1, b"\0\0\0\x06\0\x01s\0\0\0\x01\0\x10max-length-bytes\0\x0210"),
    (29, 1, b"\0\0\0\x07\0\x01S\0\0\0\x01\0\x03S-0\0\0\0\x01\0\x010\0\0\0\0"),
    (15, 1, b"\0\0\0\x08\0\0\0\x02\0\x01s\0\x01t"),
    (
        7,
        1,
        b"\0\0\0\x09\x01\0\x01s\0\x01\0\x01\0\0\0\x02\0\x16single-active-consumer\0\x04true\0\x04name\0\x01g",
    ),
    (0x801a, 1, b"\0\0\0\x01\0\x01\0\x05\0\0\0\0\0\0\0\x01"),
    (12, 1, b"\0\0\0\x0a\x01"),
    (24, 1, b"\0\0\0\x0b\0\x010\0\x01S"),
    (31, 1, b"\0\0\0\x0c\0\x01s\0\x02\0\0\0\0"),
    (19, 1, b"\0\0\0\x0d\0\x05PLAIN\0\0\0\x04\0u\0q"),
    (23, 1, b""),
];

fn encode(frames: &[(u16, u16, &[u8])]) -> Vec<u8> {
    let frame = |(key, version, fields): &(u16, u16, &[u8])| {
        let size = u32::try_from(fields.len() + 4).unwrap_or_default();
        [size.to_be_bytes().as_slice(), &key.to_be_bytes(), &version.to_be_bytes(), fields].concat()
    };
    frames.iter().flat_map(frame).collect()
}

/// Returns valid byte streams from a client. The handshake is a seed of its own, so that most mutations reach an open
/// connection.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    [HANDSHAKE, PUBLISHING, REQUESTS].map(encode).into()
}

/// Feeds the input to a new connection and to an open one, both whole and in random pieces. Each run must do bounded
/// work and write only whole frames. The split may change the chunks, but not the entries in them.
pub fn run(bytes: &[u8], rng: &mut Rng) {
    for bytes in [bytes.to_vec(), [&encode(HANDSHAKE), bytes].concat()] {
        let cuts = (0..8).map(|_| rng.below(bytes.len() + 1)).collect();
        assert_eq!(
            feed(&bytes, Vec::new()),
            feed(&bytes, cuts),
            "the result depends on how the input is split"
        );
    }
}

/// Returns the published entries, and whether the connection has closed.
fn feed(bytes: &[u8], mut cuts: Vec<usize>) -> (Vec<u8>, bool) {
    let endpoint = Endpoint {
        followers: 0,
        host: "node".to_owned(),
        port: 5552,
        properties: Vec::new(),
        mechanisms: vec![Mechanism::Plain, Mechanism::AmqPlain, Mechanism::Anonymous],
        accepts_external: true,
    };
    let settings = Settings { max_unconfirmed: 4, max_message_bytes: 100, ..Settings::default() };
    let (mut machine, now) = (Machine::new(settings, endpoint), Duration::ZERO);
    let (mut input, mut out, mut published) = (BytesMut::new(), BytesMut::new(), Vec::new());
    let (mut fed, mut steps, mut is_closed) = (0, 0, false);
    cuts.push(bytes.len());
    cuts.sort_unstable();
    for cut in cuts {
        input.extend_from_slice(bytes.get(std::mem::replace(&mut fed, cut)..cut).unwrap_or_default());
        while !is_closed && let Some(step) = machine.poll(now, &mut input, &mut out, true) {
            steps += 1;
            assert!(steps <= 100 + bytes.len(), "{steps} steps");
            match step {
                Step::Command(command) => {
                    for event in execute(command, &mut published) {
                        machine.handle_event(now, event, &mut out);
                    }
                }
                Step::Finish | Step::CloseSocket(_) | Step::Sent { .. } => is_closed = true,
            }
        }
    }
    let sent: Vec<u8> =
        machine.take_shared_output().filter_map(|part| part.into_memory()).flatten().chain(out).collect();
    assert!(
        sent.len() <= 1024 + bytes.len() * 16,
        "{} bytes of output for {} of input",
        sent.len(),
        bytes.len()
    );
    let mut rest = sent.as_slice();
    while let Some((size, frames)) = rest.split_first_chunk() {
        let Some(next) = frames.get(u32::from_be_bytes(*size) as usize..) else { break };
        rest = next;
    }
    assert!(rest.is_empty(), "the output ends inside a frame");
    (published, is_closed)
}

/// A minimal replacement for the broker, which delivers every chunk to subscription 1.
fn execute(command: StreamCommand, published: &mut Vec<u8>) -> Vec<StreamEvent> {
    let event = match command {
        StreamCommand::Connection(Command::Authenticate(..)) => {
            Event::Authenticated { user: "u".into(), result: Ok(()) }
        }
        StreamCommand::Connection(Command::OpenVhost(_)) => Event::VhostOpened(Ok(())),
        StreamCommand::Connection(Command::AwaitStored) => Event::Drained,
        StreamCommand::Connection(Command::Publish(publish)) => {
            let Some(chunk) = Chunk::of(&publish.message) else { panic!("an invalid chunk was published") };
            assert_eq!(chunk.iter().count(), usize::from(chunk.entries));
            assert_eq!(chunk.iter().map(|entry| entry.records()).sum::<u32>(), chunk.records);
            published.extend_from_slice(chunk.data);
            let Chunk { entries, records, crc, .. } = chunk;
            let (time, data) = (UnixMillis(0), publish.message.body.slice_ref(chunk.data));
            let delivered =
                DeliveredChunk { offset: 0, time, entries, records, crc, last_chunk: 0, data: data.into() };
            let number = publish.number;
            let token =
                PublishToken { connection: ConnectionId(1), channel: SINGLE_CHANNEL, opening: 0, number };
            return vec![
                StreamEvent::Connection(Event::Confirmed(vec![token])),
                StreamEvent::Deliver(1, delivered),
            ];
        }
        StreamCommand::Request(request) => return reply(*request),
        _ => return Vec::new(),
    };
    vec![StreamEvent::Connection(event)]
}

fn reply(request: StreamRequest) -> Vec<StreamEvent> {
    let done = StreamEvent::Reply(Ok(StreamReply::Done));
    match request {
        StreamRequest::Subscribe(subscription) if subscription.group.is_some() => {
            vec![done, StreamEvent::ConsumerUpdate { subscription: subscription.id, active: true }]
        }
        StreamRequest::Subscribe(_)
        | StreamRequest::DeclarePublisher { .. }
        | StreamRequest::UpdateSecret(_) => {
            vec![done]
        }
        _ => vec![StreamEvent::Reply(Err(StreamError::NotFound))],
    }
}

/// Returns valid chunks, with and without a producer and filter values.
#[must_use]
pub fn chunk_seeds() -> Vec<Vec<u8>> {
    let batch = Entry::Batch(Batch { compression: 1, records: 3, unpacked_bytes: 40, data: b"zip" });
    let build = |(producer, filter_value): (&[u8], Option<&[u8]>)| {
        let mut builder = ChunkBuilder::new(producer);
        builder.push(1, None, Entry::Single(b"first"));
        builder.push(2, filter_value, batch);
        builder.push(9, filter_value, Entry::Single(b""));
        builder.finish().unwrap_or_default().to_vec()
    };
    vec![build((b"", None)), build((b"producer", Some(b"red")))]
}

/// Parses a chunk and reads all of it.
pub fn chunk(bytes: &[u8], _: &mut Rng) {
    let Some(chunk) = Chunk::parse(bytes) else { return };
    assert!(chunk.split(chunk.producer).all(|body| Chunk::parse(&body).is_some_and(|one| one.entries == 1)));
    assert!(chunk.entries > 0 && chunk.records >= u32::from(chunk.entries));
    let mut encoded = Vec::new();
    chunk.iter().for_each(|entry| entry.encode(&mut encoded));
    assert!(encoded.len() <= chunk.data.len());
    assert_eq!(chunk.entry_filter_values().count(), usize::from(chunk.entries));
    for value in chunk.entry_filter_values().flatten() {
        assert!(chunk.has_filter_value(|other| other == Some(value)));
    }
    std::hint::black_box(chunk.id_range());
}
