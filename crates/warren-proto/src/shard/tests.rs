//! Tests that records round-trip and that the encoding matches the generated encoder's.

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message as _;
use warren_types::{Message, Position, PositionRange, QueueId, SessionId, ShortStr, UnixMillis};

use super::{
    Enqueue, EnqueuedMessage, Import, ImportedFrame, ImportedMessage, ImportedPlace, ImportedReference,
    ImportedStream, Op, Record, RecordBuilder, STANDBY_CURSOR, SettleReason, StreamPoint, holds_messages,
    is_side_lane, is_staging_queue, staging_queue,
};
use crate::DecodeError;
use crate::generated::shard as wire;

fn any_number() -> impl Strategy<Value = u64> {
    prop_oneof![0_u64..300, any::<u64>(), Just(u64::MAX)]
}

fn any_bytes(max: usize) -> impl Strategy<Value = Bytes> {
    proptest::collection::vec(any::<u8>(), 0..max).prop_map(Bytes::from)
}

fn any_name() -> impl Strategy<Value = ShortStr> {
    proptest::collection::vec(any::<char>(), 0..60)
        .prop_map(|text| ShortStr::try_from(text.into_iter().collect::<String>().as_str()).unwrap())
}

fn any_ranges() -> impl Strategy<Value = Vec<PositionRange>> {
    let range = (1_u64..1 << 40, 0_u64..1000)
        .prop_map(|(first, more)| PositionRange { first: Position(first), last: Position(first + more) });
    proptest::collection::vec(range, 0..5)
}

fn any_message() -> impl Strategy<Value = EnqueuedMessage> {
    let queues = proptest::collection::vec(any_number().prop_map(QueueId), 0..4);
    (any_number(), queues, any_name(), any_name(), any_bytes(40), any_bytes(400), any::<u8>()).prop_map(
        |(seq, queues, exchange, routing_key, properties, body, format)| EnqueuedMessage {
            seq,
            queues,
            message: Message {
                exchange,
                routing_key,
                properties,
                body,
                format: warren_types::MessageFormat(format),
            },
        },
    )
}

fn any_import() -> impl Strategy<Value = Import> {
    let (queue, time) = (|| any_number().prop_map(QueueId), || any_number().prop_map(UnixMillis));
    let position = || (0_u64..1 << 48).prop_map(Position);
    let point = || {
        (position(), any_number(), any_number()).prop_map(|(position, messages, bytes)| StreamPoint {
            position,
            messages,
            bytes,
        })
    };
    let message = || any_message().prop_map(|enqueued| enqueued.message);
    let places =
        proptest::collection::btree_map(queue(), (position(), any::<u32>()), 0..4).prop_map(|places| {
            let place =
                |(queue, (position, delivery_count))| ImportedPlace { queue, position, delivery_count };
            places.into_iter().map(place).collect::<Vec<_>>()
        });
    prop_oneof![
        Just(Import::Reset),
        Just(Import::ResetUsage),
        (places, time(), message()).prop_map(|(places, time, message)| {
            Import::Message(Box::new(ImportedMessage { places, time, message }))
        }),
        (queue(), position(), position(), any::<bool>())
            .prop_map(|(queue, next, mark, used)| Import::Queue { queue, next, mark, used }),
        (queue(), point(), time(), message()).prop_map(|(queue, start, time, message)| {
            Import::Frame(Box::new(ImportedFrame { queue, start, time, message }))
        }),
        (queue(), point(), point(), point(), time()).prop_map(|(queue, head, last, tail, time)| {
            Import::Stream(Box::new(ImportedStream { queue, head, last, tail, time }))
        }),
        (queue(), any::<bool>(), any_bytes(256), any_number()).prop_map(
            |(queue, is_producer, name, value)| {
                Import::Reference(Box::new(ImportedReference { queue, is_producer, name, value }))
            }
        ),
    ]
}

fn any_op() -> impl Strategy<Value = Op> {
    let queue = || any_number().prop_map(QueueId);
    let reason = prop_oneof![
        Just(SettleReason::Acked),
        Just(SettleReason::Rejected),
        Just(SettleReason::Expired),
        Just(SettleReason::Dropped),
        Just(SettleReason::DeliveryLimit),
        Just(SettleReason::DeadLettered),
    ];
    prop_oneof![
        (any_number(), any_number(), proptest::collection::vec(any_message(), 0..5)).prop_map(
            |(session, last_seq, messages)| {
                Op::Enqueue(Enqueue { session: SessionId(session), last_seq, messages })
            }
        ),
        (queue(), reason, any_ranges()).prop_map(|(queue, reason, ranges)| Op::Settle {
            queue,
            reason,
            ranges
        }),
        (queue(), any_ranges()).prop_map(|(queue, ranges)| Op::Return { queue, ranges }),
        (queue(), any_number()).prop_map(|(queue, up_to)| Op::Reserve { queue, up_to: Position(up_to) }),
        (queue(), any_number(), any_ranges()).prop_map(|(queue, up_to, keep)| Op::Purge {
            queue,
            up_to: Position(up_to),
            keep
        }),
        any_import().prop_map(Op::Import),
        queue().prop_map(|queue| Op::DropQueue { queue }),
        any_number().prop_map(|session| Op::CloseSession { session: SessionId(session) }),
        queue().prop_map(|queue| Op::MarkUsed { queue }),
        (queue(), any_number()).prop_map(|(queue, after)| Op::Unreserve { queue, after: Position(after) }),
        (queue(), any_number()).prop_map(|(queue, up_to)| Op::Skip { queue, up_to: Position(up_to) }),
        queue().prop_map(|queue| Op::OpenStream { queue }),
        (queue(), any::<[u64; 3]>()).prop_map(|(queue, [position, messages, bytes])| Op::TrimStream {
            queue,
            head: StreamPoint { position: Position(position), messages, bytes },
        }),
        (any_number(), any_number(), proptest::collection::vec(any_number(), 0..5)).prop_map(
            |(session, learned, sequences)| Op::Refuse { session: SessionId(session), learned, sequences },
        ),
    ]
}

fn any_record() -> impl Strategy<Value = Record> {
    (any_number(), proptest::collection::vec(any_op(), 0..6))
        .prop_map(|(time, ops)| Record { time: UnixMillis(time), ops })
}

proptest! {
    #[test]
    fn records_round_trip(record in any_record()) {
        prop_assert_eq!(super::canonical::record(&record.encode()), Some(record.clone()));
        prop_assert_eq!(Record::decode_generated(record.encode()), Ok(record));
    }

    #[test]
    fn bodies_are_found_without_decoding(record in any_record()) {
        let (encoded, mut found) = (record.encode(), Vec::new());
        Record::visit_bodies(&encoded, |start, body| found.push(encoded.slice(start..start + body.len())));
        let messages = record.ops.into_iter().flat_map(|op| match op {
            Op::Enqueue(enqueue) => enqueue.messages,
            _ => Vec::new(),
        });
        let bodies = messages.map(|enqueued| enqueued.message.body).filter(|body| !body.is_empty());
        prop_assert_eq!(found, Vec::from_iter(bodies));
    }

    #[test]
    fn the_encoding_matches_the_generated_encoder(record in any_record()) {
        let bytes = record.encode();
        let generated = wire::Record::decode(bytes.clone()).unwrap();
        prop_assert_eq!(generated.encode_to_vec(), bytes);
    }

    #[test]
    fn appending_an_operation_equals_encoding_the_longer_record(mut record in any_record(), op in any_op()) {
        let cursor = Op::Enqueue(Enqueue { session: STANDBY_CURSOR, last_seq: 7, messages: Vec::new() });
        for op in [op, cursor] {
            let appended = Record::append_op(&record.encode(), &op);
            record.ops.push(op);
            prop_assert_eq!(&appended, &record.encode());
            prop_assert_eq!(super::canonical::record(&appended), Some(record.clone()));
        }
        let mut builder = RecordBuilder::default();
        record.ops.iter().for_each(|op| builder.push(op));
        prop_assert_eq!(builder.finish(), Record { time: UnixMillis(0), ..record }.encode());
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in any_bytes(200)) {
        if let Ok(record) = Record::decode(bytes) {
            prop_assert_eq!(Record::decode(record.encode()), Ok(record));
        }
    }

    #[test]
    fn both_decoders_agree_on_a_corrupt_record(
        record in any_record(),
        at in any::<prop::sample::Index>(),
        to: u8,
    ) {
        let mut bytes = record.encode().to_vec();
        let at = at.index(bytes.len());
        bytes[at] = to;
        let bytes = Bytes::from(bytes);
        prop_assert_eq!(Record::decode(bytes.clone()), Record::decode_generated(bytes.clone()));
        if let Ok(record) = Record::decode(bytes) {
            prop_assert_eq!(Record::decode(record.encode()), Ok(record));
        }
    }
}

fn sample() -> Record {
    let message = Message {
        exchange: ShortStr::try_from("amq.topic").unwrap(),
        routing_key: ShortStr::try_from("a.b").unwrap(),
        properties: Bytes::from_static(&[0x10, 0, 2]),
        body: Bytes::from_static(b"hello"),
        ..Message::default()
    };
    let messages = vec![EnqueuedMessage { seq: 300, queues: vec![QueueId(1), QueueId(200)], message }];
    let ranges = vec![PositionRange { first: Position(5), last: Position(9) }];
    Record {
        time: UnixMillis(1000),
        ops: vec![
            Op::Enqueue(Enqueue { session: SessionId(7), last_seq: 301, messages }),
            Op::Settle { queue: QueueId(1), reason: SettleReason::Rejected, ranges },
        ],
    }
}

#[test]
fn version_1_encoding_is_stable() {
    let expected = [
        &[0x08, 1, 0x10, 0xe8, 0x07][..],
        &[0x1a, 52, 0x0a, 50, 0x09, 7, 0, 0, 0, 0, 0, 0, 0, 0x10, 0xad, 0x02, 0x1a, 36],
        &[0x08, 0xac, 0x02, 0x12, 3, 1, 0xc8, 0x01, 0x1a, 9],
        b"amq.topic",
        &[0x22, 3],
        b"a.b",
        &[0x2a, 3, 0x10, 0, 2, 0x32, 5],
        b"hello",
        &[0x1a, 12, 0x12, 10, 0x08, 1, 0x10, 2, 0x1a, 4, 0x08, 5, 0x10, 5],
    ]
    .concat();
    assert_eq!(sample().encode(), expected);
    assert_eq!(Record::decode(Bytes::from(expected)), Ok(sample()));
}

#[test]
fn decoded_bodies_are_slices_of_the_input() {
    let bytes = sample().encode();
    let record = Record::decode(bytes.clone()).unwrap();
    let Op::Enqueue(enqueue) = &record.ops[0] else { panic!("{record:?}") };
    let message = &enqueue.messages[0].message;
    for part in [&message.body, &message.properties, message.exchange.bytes()] {
        assert!(bytes.as_ptr_range().contains(&part.as_ptr()));
    }
}

#[test]
fn empty_range_is_omitted_on_encode_and_rejected_on_decode() {
    let ranges = vec![PositionRange { first: Position(9), last: Position(8) }];
    let record = |ranges| Record { time: UnixMillis(0), ops: vec![Op::Return { queue: QueueId(1), ranges }] };
    assert_eq!(Record::decode(record(ranges).encode()), Ok(record(Vec::new())));
    let empty = Bytes::from_static(&[0x08, 1, 0x1a, 6, 0x1a, 4, 0x12, 2, 0x08, 9]);
    let refused = DecodeError::Field { what: "position range", field: "count" };
    assert_eq!(Record::decode(empty), Err(refused));
}

#[test]
fn only_a_record_that_writes_to_a_side_lane_has_version_7() {
    for (lane, version) in [(0, 1), (0x200, 1), (0x201, 7), (0x203, 7), (0x8201, 1)] {
        let queues = vec![QueueId(lane << 48 | 1)];
        let messages = vec![EnqueuedMessage { seq: 1, queues, message: Message::default() }];
        let enqueue = Enqueue { session: SessionId(0), last_seq: 1, messages };
        let record = Record { time: UnixMillis(1), ops: vec![Op::Enqueue(enqueue)] };
        let bytes = record.encode();
        assert!(bytes.starts_with(&[0x08, version]), "lane {lane:#x}");
        assert_eq!(Record::decode_generated(bytes.clone()).as_ref(), Ok(&record));
        assert_eq!(Record::decode(bytes), Ok(record));
    }
}

#[test]
fn an_import_has_version_9_and_is_validated() {
    let encode = |import| Record { ops: vec![Op::Import(import)], ..Record::default() }.encode();
    assert_eq!(encode(Import::Reset), [0x08, 9, 0x1a, 4, 0x62, 2, 0x0a, 0][..]);
    let place = ImportedPlace { queue: QueueId(1), position: Position(1), delivery_count: 0 };
    let twice = ImportedMessage { places: vec![place; 2], time: UnixMillis(1), message: Message::default() };
    let long =
        ImportedReference { queue: QueueId(1), is_producer: true, name: vec![0; 256].into(), value: 1 };
    for (import, field) in [
        (Import::Message(Box::new(twice)), "places"),
        (Import::Reference(Box::new(long)), "name"),
        (
            Import::Queue { queue: QueueId(1), next: Position(u64::MAX), mark: Position(0), used: false },
            "position",
        ),
    ] {
        assert_eq!(Record::decode(encode(import)), Err(DecodeError::Field { what: "import", field }));
    }
}

#[test]
fn a_staging_queue_is_no_other_kind_of_lane() {
    assert_eq!(staging_queue(5), QueueId(0x02ff_0000_0000_0005));
    for queue in [0, 5, u64::MAX].map(staging_queue) {
        assert!(is_staging_queue(queue) && !is_side_lane(queue) && !holds_messages(queue));
    }
}

#[test]
fn unknown_versions_and_operations_are_refused() {
    let cases: &[(&[u8], DecodeError)] = &[
        (&[], DecodeError::Field { what: "shard record", field: "version" }),
        (&[0x08, 2], DecodeError::Version { what: "shard record", found: 2, known: 1 }),
        // An empty operation, and one with the unknown field 31.
        (&[0x08, 1, 0x1a, 0], DecodeError::Unknown { what: "shard record" }),
        (&[0x08, 1, 0x1a, 3, 0xfa, 1, 0], DecodeError::Unknown { what: "shard record" }),
        // A settlement without a reason, and one with the unknown reason 99.
        (&[0x08, 1, 0x1a, 2, 0x12, 0], DecodeError::Field { what: "settle", field: "reason" }),
        (&[0x08, 1, 0x1a, 4, 0x12, 2, 0x10, 99], DecodeError::Unknown { what: "settle" }),
    ];
    for (bytes, expected) in cases {
        let refused = Record::decode(Bytes::from_static(bytes));
        assert_eq!(refused.as_ref(), Err(expected), "{bytes:x?}");
    }
    let torn = Record::decode(sample().encode().slice(..40));
    assert!(matches!(torn, Err(DecodeError::Malformed { .. })), "{torn:?}");
}
