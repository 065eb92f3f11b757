//! Fuzzes the MQTT decoder for all protocol versions, and the conversion of publishes to messages.
#![allow(clippy::panic, clippy::expect_used, reason = "a panic reports a failure")]

use bytes::{Bytes, BytesMut};
use warren_mqtt::retained_reader::RetainedReader;
use warren_mqtt::topic::Sparkplug;
use warren_mqtt::{Outbound, Packet, Received, Sender, Version, decode, encode};
use warren_types::{ShortStr, UnixMillis};

use crate::mutate::Rng;

const MAX: usize = 1 << 16;

/// Returns seed inputs, each a valid byte stream from a client or a server.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let connects: [&[u8]; 3] = [
        b"\x10\x0f\0\x06MQIsdp\x03\x02\0\x0a\0\x01a",
        b"\x10\x1c\0\x04MQTT\x04\xc6\0\x0a\0\x01a\0\x01w\0\x01x\0\x03bob\0\x02pw",
        b"\x10\x1a\0\x04MQTT\x05\x02\0\x0a\x0d\x11\0\0\0\x05\x21\0\x0a\x27\0\x01\0\0\0\x01a",
    ];
    let packets: [&[u8]; 8] = [
        b"\x32\x07\0\x01a\0\x07hi",
        b"\x82\x0a\0\x01\0\x01a\0\0\x01b\x02",
        b"\x82\x0b\0\x01\x02\x0b\x05\0\x03a/#\x2d",
        b"\xa2\x05\0\x02\0\x01a",
        b"\x34\x1b\0\x01a\0\x07\x13\x02\0\0\0\x0a\x08\0\x01r\x09\0\x01c\x26\0\x01k\0\x01vhi",
        b"\x62\x02\0\x07\x40\x04\0\x07\x10\0",
        b"\xc0\0",
        b"\xe0\x07\x04\x05\x11\0\0\0\x01",
    ];
    let responses: &[u8] = b"\x20\x03\0\0\0\x90\x04\0\x01\0\x01\x33\x08\0\x01a\0\x07\0hi";
    connects.iter().chain([&responses]).map(|connect| [*connect, &packets.concat()].concat()).collect()
}

/// Feeds the input whole and in random pieces, which must yield the same packets. Every publish
/// must survive the conversion to a broker message and back.
pub fn run(bytes: &[u8], rng: &mut Rng) {
    let filters = ["a".to_owned(), "#".to_owned()];
    for version in [Version::V3_1_1, Version::V5] {
        let (mut reader, mut input) =
            (RetainedReader::new(version, ["c", "u", "p"], &filters), BytesMut::from(bytes));
        while let Ok(Some(publish)) = reader.next_message(&mut input) {
            assert!(publish.retain);
        }
    }
    let whole = packets(bytes, &[bytes.len()]);
    let cuts: Vec<usize> = (0..8).map(|_| rng.below(bytes.len() + 1)).collect();
    assert_eq!(whole, packets(bytes, &cuts), "the result depends on how the input is split");
    let exchange = ShortStr::try_from("amq.topic").expect("a short name");
    let (sparkplug, now) = (Sparkplug::On, UnixMillis(1_700_000_000_000));
    let sender = Sender::new(Some("me"), exchange, sparkplug);
    for packet in whole.0 {
        let Packet::Publish(publish) = packet else { continue };
        let properties = publish.properties.as_deref();
        let outbound = Outbound {
            topic: &publish.topic,
            qos: publish.qos,
            retain: publish.retain,
            properties,
            payload: &publish.payload,
        };
        let Ok(message) = sender.message(outbound, now) else { continue };
        warren_message::check(&message.properties).expect("properties as AMQP encodes them");
        let back = Received::new(&message, Version::V5, sparkplug, now);
        assert_eq!(&back.topic, publish.topic.bytes());
        assert_eq!((back.qos, back.retain), (publish.qos, publish.retain));
        let sent = properties.map(|properties| properties.user.clone()).unwrap_or_default();
        assert_eq!(back.properties.user, sent);
        let outgoing = encode::Outgoing {
            dup: false,
            qos: back.qos,
            retain: back.retain,
            topic: &back.topic,
            alias: None,
            id: publish.id.max(1),
            properties: &back.properties,
            subscription_ids: &[],
            payload: &message.body,
        };
        let mut out = BytesMut::new();
        assert!(encode::publish(&mut out, Version::V5, &outgoing, usize::MAX));
        let again = decode(&mut out, Some(Version::V5), usize::MAX);
        assert!(matches!(again, Ok(Some(Packet::Publish(_)))), "{again:?}");
    }
}

/// Decodes the input in pieces that end at `cuts`. Returns the packets before the first invalid one, and the
/// error, if any.
fn packets(bytes: &[u8], cuts: &[usize]) -> (Vec<Packet>, Option<warren_mqtt::DecodeError>) {
    let mut input = BytesMut::new();
    let mut cuts = cuts.to_vec();
    cuts.push(bytes.len());
    cuts.sort_unstable();
    let (mut fed, mut version, mut packets) = (0, None, Vec::new());
    for cut in cuts {
        input.extend_from_slice(&Bytes::copy_from_slice(bytes.get(fed..cut).unwrap_or_default()));
        fed = cut;
        loop {
            match decode(&mut input, version, MAX) {
                Ok(Some(packet)) => {
                    if let Packet::Connect(connect) = &packet {
                        version = Some(connect.version);
                    }
                    packets.push(packet);
                }
                Ok(None) => break,
                Err(error) => return (packets, Some(error)),
            }
        }
    }
    (packets, None)
}
