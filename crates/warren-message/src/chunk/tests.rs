use std::io::Write;

use warren_types::FieldTable;
use warren_types::chunk::{Batch, ChunkBuilder, chunk_message};

use super::unpack::{GZIP, LZ4, SNAPPY, SNAPPY_XERIAL_MAGIC, UNCOMPRESSED, UNPACKED_MAX_BYTES, ZSTD};
use super::*;
use crate::PropertiesBuilder;
use crate::amqp10::descriptor::{DATA, MESSAGE_ANNOTATIONS};
use crate::amqp10::{Sections, decode, to_amqp_091};

fn short(text: &str) -> ShortStr {
    ShortStr::try_from(text).unwrap()
}

fn data(body: &str) -> Vec<u8> {
    Value::described(DATA, Value::Binary(body.into())).to_bytes().into()
}

fn annotated(annotations: &[(&str, &str)], body: &str) -> Vec<u8> {
    let map = annotations.iter().map(|(key, value)| (Value::symbol(*key), Value::string(*value))).collect();
    [Value::described(MESSAGE_ANNOTATIONS, Value::Map(map)).to_bytes().into(), data(body)].concat()
}

fn prefixed(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

fn packed(bodies: &[&str]) -> Vec<u8> {
    bodies.iter().flat_map(|body| prefixed(&data(body))).collect()
}

fn batch(compression: u8, records: u16, unpacked_bytes: usize, data: &[u8]) -> Entry<'_> {
    Entry::Batch(Batch { compression, records, unpacked_bytes: unpacked_bytes.try_into().unwrap(), data })
}

fn filtered_chunk(entries: &[(Option<&[u8]>, Entry<'_>)]) -> Message {
    let mut builder = ChunkBuilder::new(b"");
    entries.iter().for_each(|(filter, entry)| builder.push(0, *filter, *entry));
    chunk_message(short("s"), builder.finish().unwrap())
}

fn chunk(entries: &[Entry<'_>]) -> Message {
    filtered_chunk(&entries.iter().map(|entry| (None, *entry)).collect::<Vec<_>>())
}

/// Returns the records as `index:body`, the way an AMQP 0-9-1 consumer sees them.
fn bodies(chunk: &Message, skip: u32, max: usize) -> String {
    let show = |(index, mut message)| {
        to_amqp_091(&mut message);
        format!("{index}:{}", String::from_utf8_lossy(&message.body))
    };
    split_chunk(chunk, skip, max).into_iter().map(show).collect::<Vec<_>>().join(" ")
}

fn only(record: &[u8], filter: Option<&[u8]>) -> Message {
    split_chunk(&filtered_chunk(&[(filter, Entry::Single(record))]), 0, 1).remove(0).1
}

fn compressed(plain: &[u8]) -> Vec<(&'static str, u8, Vec<u8>)> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(plain).unwrap();
    let mut framed = snap::write::FrameEncoder::new(Vec::new());
    framed.write_all(plain).unwrap();
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    lz4.write_all(plain).unwrap();
    let raw = |block| snap::raw::Encoder::new().compress_vec(block).unwrap();
    let blocks: Vec<u8> = plain.chunks(plain.len() / 2).flat_map(|block| prefixed(&raw(block))).collect();
    vec![
        ("gzip", GZIP, gzip.finish().unwrap()),
        ("framed Snappy", SNAPPY, framed.into_inner().unwrap()),
        ("raw Snappy", SNAPPY, raw(plain)),
        ("xerial Snappy", SNAPPY, [SNAPPY_XERIAL_MAGIC, &[0, 0, 0, 1, 0, 0, 0, 1], &blocks].concat()),
        ("LZ4", LZ4, lz4.finish().unwrap()),
        ("zstd", ZSTD, ruzstd::encoding::compress_to_vec(plain, ruzstd::encoding::CompressionLevel::Fastest)),
    ]
}

#[test]
fn every_range_of_a_chunk_has_the_right_records() {
    let (first, middle, last) = (data("a"), packed(&["b", "c", "d"]), data("e"));
    let chunk =
        chunk(&[Entry::Single(&first), batch(UNCOMPRESSED, 3, middle.len(), &middle), Entry::Single(&last)]);
    let all = ["0:a", "1:b", "2:c", "3:d", "4:e"];
    for (skip, max) in (0..7).flat_map(|skip| (0..7).map(move |max| (skip, max))) {
        let expected: Vec<_> = all.into_iter().skip(skip as usize).take(max).collect();
        assert_eq!(bodies(&chunk, skip, max), expected.join(" "), "skip {skip}, max {max}");
    }
}

#[test]
fn every_compression_is_unpacked() {
    let long = "b".repeat(200_000);
    let plain = packed(&["a", &long]);
    for (name, compression, bytes) in compressed(&plain) {
        for declared in [plain.len(), UNPACKED_MAX_BYTES] {
            let chunk = chunk(&[batch(compression, 2, declared, &bytes)]);
            assert!(bodies(&chunk, 0, 9) == format!("0:a 1:{long}"), "{name}, {declared} bytes");
        }
    }
}

#[test]
fn a_batch_that_is_corrupt_or_larger_than_declared_only_takes_its_indexes() {
    let (plain, last) = (packed(&["a", "b"]), data("c"));
    for (name, compression, bytes) in compressed(&plain) {
        let too_large = batch(compression, 2, plain.len() - 1, &bytes);
        let truncated = batch(compression, 2, plain.len(), &bytes[..bytes.len() - 9]);
        let unknown = batch(5, 2, plain.len(), &bytes);
        assert_eq!(
            bodies(&chunk(&[too_large, truncated, unknown, Entry::Single(&last)]), 0, 9),
            "6:c",
            "{name}"
        );
    }
}

#[test]
fn a_wrong_record_count_does_not_shift_later_records() {
    let (plain, last) = (packed(&["a", "b"]), data("c"));
    for (records, expected) in [(1, "0:a 1:c"), (4, "0:a 1:b 4:c")] {
        let chunk = chunk(&[batch(UNCOMPRESSED, records, plain.len(), &plain), Entry::Single(&last)]);
        assert_eq!(bodies(&chunk, 0, 9), expected);
    }
}

#[test]
fn a_chunk_is_decompressed_to_a_limited_total_size() {
    let ((_, compression, bytes), last) = (compressed(&packed(&["a"])).remove(0), data("b"));
    let mut entries = vec![batch(compression, 1, UNPACKED_MAX_BYTES, &bytes); 5];
    entries.push(Entry::Single(&last));
    assert_eq!(bodies(&chunk(&entries), 0, 9), "0:a 1:a 2:a 3:a 5:b");
    assert_eq!(bodies(&chunk(&entries), 4, 9), "5:b");
}

#[test]
fn a_zstd_block_cannot_expand_to_gigabytes() {
    // One raw byte, then a block of 98,047 sequences in RLE mode that each repeat it 65,539 times.
    let mut block = vec![0, 0xff, 0xff, 0xff, 0x54, 0, 2, 52];
    block.resize(block.len() + 100_000, 0);
    block.push(1);
    let header = (u32::try_from(block.len()).unwrap() << 3 | 0b101).to_le_bytes();
    let frame = [&[0x28, 0xb5, 0x2f, 0xfd, 0, 0x58, 8, 0, 0, b'a'], &header[..3], &block].concat();
    assert_eq!(bodies(&chunk(&[batch(ZSTD, 1, 1000, &frame)]), 0, 9), "");
}

#[test]
fn a_record_that_is_not_amqp_becomes_a_plain_body() {
    for record in [&b"plain"[..], b"", b"\0Su\xa0\x09short"] {
        let message = only(record, None);
        assert_eq!((&message.body[..], message.format), (record, MessageFormat::AMQP_091));
        assert_eq!((message.exchange, message.routing_key), (short(""), short("s")));
    }
}

#[test]
fn an_annotation_that_an_amqp_publisher_could_not_send_is_ignored() {
    let mut message = only(&annotated(&[("colour", "red"), ("x-cc", "key"), ("x-size", "L")], "a"), None);
    to_amqp_091(&mut message);
    let headers = Properties::new(&message.properties).ordered_headers();
    assert_eq!(headers, [("x-size".to_owned(), AMQPValue::LongString("L".into()))]);
    assert_eq!(message.body, "a");
}

#[test]
fn a_record_keeps_the_route_in_its_annotations() {
    let message = only(&annotated(&[("x-routing-key", "key"), ("x-exchange", "events")], "a"), None);
    assert_eq!((message.exchange, message.routing_key), (short("events"), short("key")));
}

#[test]
fn the_filter_value_reaches_consumers_of_both_amqp_versions() {
    for record in [data("a"), annotated(&[(FILTER_VALUE_HEADER, "other")], "a"), b"plain".to_vec()] {
        let (message, mut encoded) = (only(&record, Some(b"red")), Vec::new());
        assert_eq!(filter_value(&message), Some(b"red".to_vec()));
        encode_entry(&message, &mut encoded);
        let annotations = decode(&mut Sections::parse(&encoded).unwrap().annotations.unwrap()).unwrap();
        assert_eq!(annotations.get(FILTER_VALUE_HEADER), Some(&Value::string("red")));
    }
    assert_eq!(filter_value(&only(&data("a"), Some(b"\xff"))), Some(vec![0xff]));
    assert_eq!(filter_value(&only(&data("a"), None)), None);
}

/// The expected bytes are those of RabbitMQ 4.3.6, except that it puts `x-routing-key` before `x-exchange`.
#[test]
fn an_amqp_091_message_is_encoded_as_rabbitmq_does() {
    let mut headers = FieldTable::default();
    headers.insert("n".into(), AMQPValue::LongInt(5));
    headers.insert("s".into(), AMQPValue::LongString("v".into()));
    let properties = PropertiesBuilder {
        delivery_mode: Some(2),
        priority: Some(3),
        expiration: Some(short("1000")),
        message_id: Some(short("m")),
        content_type: Some(short("t")),
        kind: Some(short("k")),
        headers: Some(headers),
        ..PropertiesBuilder::default()
    };
    let message = Message {
        exchange: short(""),
        routing_key: short("s"),
        properties: properties.build(),
        body: "hi".into(),
        format: MessageFormat::AMQP_091,
    };
    let mut encoded = b"before".to_vec();
    encode_entry(&message, &mut encoded);
    let expected: [&[u8]; 6] = [
        b"before",
        b"\0Sp\xc0\x0b\x05AP\x03p\0\0\x03\xe8AC",
        b"\0Sr\xc1\x32\x06\xa3\x0ax-exchange\xa1\0\xa3\x0dx-routing-key\xa1\x01s\xa3\x0cx-basic-type\xa1\x01k",
        b"\0Ss\xc0\x0c\x07\xa1\x01m@@@@@\xa3\x01t",
        b"\0St\xc1\x0c\x04\xa1\x01nT\x05\xa1\x01s\xa1\x01v",
        b"\0Su\xa0\x02hi",
    ];
    assert_eq!(encoded, expected.concat());
}
