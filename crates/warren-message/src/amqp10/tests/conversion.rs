//! Message sections, deliveries to AMQP 1.0 consumers, and the conversions to and from AMQP 0-9-1.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use warren_types::{AMQPValue, Message, MessageFormat};

use super::{
    amqp_091, application, data, decode_all, deliver, delivery, encoded, publish, seeded, short, store,
    symbol_map, text, values,
};
use crate::amqp10::descriptor::{
    APPLICATION_PROPERTIES, DATA, DELIVERY_ANNOTATIONS, FOOTER, HEADER, MESSAGE_ANNOTATIONS, PROPERTIES,
    SEQUENCE, VALUE,
};
use crate::amqp10::{
    DEPTH_MAX, DecodeError, EMPTY_VALUES_MAX, MessageError, MessageProperties, PriorDeliveries, Published,
    Value, annotate, from_field, merge_annotations, to_amqp_091, to_field,
};
use crate::{Death, Properties, PropertiesBuilder, check, dead_letter, restore_dead_lettered};

const UUID: &str = "urn:uuid:abababab-abab-abab-abab-abababababab";

fn annotations(entries: &[(&str, Value)]) -> Value {
    Value::described(MESSAGE_ANNOTATIONS, symbol_map(entries))
}

fn delivered_annotations(message: &Message) -> Value {
    let Value::Described(section) = deliver(message).remove(1) else { panic!("not a section") };
    section.value
}

fn parse(sections: &[Value]) -> Result<Published, MessageError> {
    Published::parse(&encoded(sections))
}

fn rejected(message: &Message) -> Message {
    let exchange = &short("dead").unwrap();
    dead_letter(message, &Death { queue: "q", reason: "rejected", time: 7, exchange, routing_key: None })
        .message
}

#[test]
fn sections_must_be_in_order() {
    let parse_codes = |codes: &[u64]| {
        let section = |code: &u64| match *code {
            DATA => data(b""),
            HEADER | PROPERTIES | SEQUENCE => Value::composite(*code, Vec::new()),
            _ => Value::described(*code, Value::Map(Vec::new())),
        };
        parse(&codes.iter().map(section).collect::<Vec<_>>()).err()
    };
    for valid in [&[0x70, 0x71, 0x72, 0x73, 0x74, DATA, DATA, FOOTER][..], &[SEQUENCE, SEQUENCE], &[VALUE]] {
        assert_eq!(parse_codes(valid), None, "{valid:x?}");
    }
    for invalid in [
        &[PROPERTIES, HEADER, DATA][..],
        &[HEADER, HEADER, DATA],
        &[DATA, PROPERTIES],
        &[DATA, SEQUENCE],
        &[DATA, VALUE],
        &[VALUE, VALUE],
        &[DATA, FOOTER, DATA],
        &[DATA, FOOTER, FOOTER],
        &[0x10, DATA],
        &[DATA, 0x79],
    ] {
        assert_eq!(parse_codes(invalid), Some(MessageError::UnexpectedSection), "{invalid:x?}");
    }
    for bodiless in [&[][..], &[HEADER, PROPERTIES], &[FOOTER]] {
        assert_eq!(parse_codes(bodiless), Some(MessageError::NoBody), "{bodiless:x?}");
    }
}

#[test]
fn invalid_sections_are_refused() {
    let user = MessageProperties { user_id: Value::Binary(vec![b'a'; 256]), ..MessageProperties::default() };
    for section in [
        Value::composite(HEADER, vec![Value::UInt(1)]),
        Value::composite(HEADER, vec![Value::Null, Value::UInt(256)]),
        Value::composite(HEADER, vec![Value::Null, Value::Null, Value::Int(-1)]),
        annotations(&[("custom", Value::Null)]),
        annotations(&[("x-cc", Value::string("key"))]),
        Value::described(PROPERTIES, Value::Map(Vec::new())),
        Value::described(DATA, Value::string("text")),
        user.into_section(),
    ] {
        assert!(parse(&[section.clone(), data(b"")]).is_err(), "{section:?}");
    }
}

#[test]
fn the_bare_message_is_delivered_byte_for_byte() {
    // Each section has an encoding that the broker's encoder would not choose.
    let bare = [
        &b"\0\xa3\x14amqp:properties:list\xd0\0\0\0\x0a\0\0\0\x02\x70\0\0\0\x01\x40"[..],
        b"\0\x53\x74\xc1\x09\x02\xb1\0\0\0\x01k\x56\x01",
        b"\0\x53\x75\xb0\0\0\0\x01a\0\x53\x75\xa0\0",
        b"\0\x53\x78\xd1\0\0\0\x04\0\0\0\0",
    ]
    .concat();
    let head = encoded(&[
        Value::described(DELIVERY_ANNOTATIONS, symbol_map(&[("x-hop", Value::Null)])),
        annotations(&[("x-a", Value::Char('a')), ("x-b", Value::UInt(1)), ("x-exchange", Value::Null)]),
    ]);
    let published = store(Published::parse(&[&head[..], &bare].concat().into()).unwrap());
    let mut annotated = published.clone();
    let added = symbol_map(&[("x-b", Value::ULong(2)), ("x-cc", Value::List(Vec::new()))]);
    annotate(&mut annotated, &merge_annotations(&[], &added.to_bytes()).unwrap());
    for message in [&published, &annotated, &rejected(&published), &rejected(&annotated)] {
        let delivered = delivery(message, PriorDeliveries::default());
        let head = decode_all(delivered.strip_suffix(&bare[..]).unwrap());
        assert_eq!(
            head.iter().map(Value::code).collect::<Vec<_>>(),
            [Some(HEADER), Some(MESSAGE_ANNOTATIONS)]
        );
    }
    for (message, b) in [(&published, Value::UInt(1)), (&annotated, Value::ULong(2))] {
        let (exchange, key) = (Value::string("events"), Value::string("key"));
        let expected =
            [("x-exchange", exchange), ("x-routing-key", key), ("x-a", Value::Char('a')), ("x-b", b)];
        assert_eq!(delivered_annotations(message), symbol_map(&expected));
    }
    assert_eq!(Properties::new(&annotated.properties).header("x-b"), Some(AMQPValue::LongLongInt(2)));
}

#[test]
fn the_header_and_annotations_report_the_history() {
    let header = |ttl, is_first, count| {
        let fields = vec![Value::Bool(true), Value::UByte(3), ttl, Value::Bool(is_first), Value::UInt(count)];
        Value::composite(HEADER, fields)
    };
    let message = publish(&[header(Value::UInt(500), false, 9), data(b"")]);
    assert_eq!(deliver(&message)[0], header(Value::UInt(500), true, 0));
    let history = PriorDeliveries { redelivered: true, failures: 2, ..PriorDeliveries::default() };
    assert_eq!(decode_all(&delivery(&message, history))[0], header(Value::UInt(500), false, 2));

    let dead = rejected(&message);
    assert_eq!(deliver(&dead)[0], header(Value::Null, false, 0));
    assert_eq!(PriorDeliveries::in_stream(&dead).failures, 1);
    let death = symbol_map(&[
        ("queue", Value::string("q")),
        ("reason", Value::symbol("rejected")),
        ("count", Value::ULong(1)),
        ("first-time", Value::Timestamp(7000)),
        ("last-time", Value::Timestamp(7000)),
        ("exchange", Value::string("events")),
        ("routing-keys", Value::Array(vec![Value::string("key")])),
        ("ttl", Value::UInt(500)),
    ]);
    let annotations = delivered_annotations(&dead);
    assert_eq!(annotations.get("x-opt-deaths"), Some(&Value::Array(vec![death])));
    assert_eq!(annotations.get("x-first-death-queue"), Some(&Value::string("q")));
    assert_eq!(annotations.get("x-exchange"), Some(&Value::string("dead")));
}

#[test]
fn a_copied_dead_letter_keeps_its_deaths_in_both_protocols() {
    let header = Value::composite(HEADER, vec![Value::Null, Value::Null, Value::UInt(500)]);
    let dead = rejected(&publish(&[header, data(b"")]));
    let deaths = |message: &Message| {
        let mut message = message.clone();
        to_amqp_091(&mut message);
        Properties::new(&message.properties).header("x-death")
    };
    let copy = publish(&deliver(&dead));
    assert!(deaths(&dead).is_some());
    assert_eq!(deaths(&copy), deaths(&dead));
    assert_eq!(
        delivered_annotations(&copy).get("x-opt-deaths"),
        delivered_annotations(&dead).get("x-opt-deaths")
    );
    assert_eq!(deaths(&rejected(&copy)), Properties::new(&rejected(&copy).properties).header("x-death"));

    let large = Value::Array(vec![symbol_map(&[("queue", Value::String("q".repeat(50_000)))]); 3]);
    for (annotation, entries) in [(large, Some(1)), (Value::string("none"), None)] {
        let kept = deaths(&publish(&[annotations(&[("x-opt-deaths", annotation)]), data(b"")]));
        assert_eq!(kept.map(|kept| kept.as_array().unwrap().as_slice().len()), entries);
    }
}

#[test]
fn a_copied_dead_letter_returns_to_its_origin_without_its_deaths() {
    let original = Message { routing_key: short("eu.new").unwrap(), ..publish(&[data(b"job")]) };
    let copy = Message { routing_key: short("copies").unwrap(), ..publish(&deliver(&rejected(&original))) };
    let (queue, mut restored) = restore_dead_lettered(&copy).unwrap();
    assert_eq!((queue.as_str(), &restored.routing_key), ("q", &original.routing_key));
    assert_eq!(delivered_annotations(&restored).get("x-opt-deaths"), None);
    to_amqp_091(&mut restored);
    assert_eq!(Properties::new(&restored.properties).header("x-death"), None);
    assert_eq!(restored.body, Bytes::from_static(b"job"));
}

#[test]
fn fields_with_a_counterpart_convert_in_both_directions() {
    let header = [Value::Bool(true), Value::UByte(3), Value::UInt(500), Value::Bool(true), Value::UInt(0)];
    let sections = [
        Value::composite(HEADER, header.to_vec()),
        annotations(&[
            ("x-exchange", Value::string("events")),
            ("x-routing-key", Value::string("key")),
            ("x-cc", Value::List(vec![Value::string("other")])),
            ("x-tags", Value::List(vec![Value::Int(1)])),
            ("x-basic-type", Value::string("order")),
        ]),
        MessageProperties {
            message_id: Value::Uuid([0xab; 16]),
            user_id: Value::Binary(b"ann".to_vec()),
            reply_to: Value::string("/queues/a%20b%2F"),
            correlation_id: Value::string("request"),
            content_type: Value::symbol("text/plain"),
            content_encoding: Value::symbol("gzip"),
            creation_time: Value::Timestamp(7000),
            group_id: Value::string("shop"),
            ..MessageProperties::default()
        }
        .into_section(),
        application(&[("n", Value::Short(5))]),
        data(b"body"),
    ];
    let builder = PropertiesBuilder {
        content_type: short("text/plain"),
        content_encoding: short("gzip"),
        delivery_mode: Some(2),
        priority: Some(3),
        correlation_id: short("request"),
        reply_to: short("a b/"),
        expiration: short("500"),
        message_id: short(UUID),
        timestamp: Some(7),
        kind: short("order"),
        user_id: short("ann"),
        app_id: short("shop"),
        ..PropertiesBuilder::default()
    };
    let headers = [
        ("CC", AMQPValue::FieldArray(vec![text("other")].into())),
        ("x-tags", AMQPValue::FieldArray(vec![AMQPValue::LongInt(1)].into())),
        ("n", AMQPValue::ShortInt(5)),
    ];
    let (expected, mut converted) = (amqp_091(&builder, &headers, b"body"), publish(&sections));
    to_amqp_091(&mut converted);
    assert_eq!(converted, expected);
    assert_eq!(deliver(&expected), sections);
}

#[test]
fn identifiers_that_do_not_fit_a_property_become_headers() {
    let long = "a".repeat(256);
    for (id, property, header) in [
        (Value::ULong(u64::MAX), Some("18446744073709551615"), None),
        (Value::string(&long[1..]), Some(&long[1..]), None),
        (Value::string(&long), None, Some(text(&long))),
        (Value::Binary(vec![0, 1]), None, Some(AMQPValue::ByteArray(vec![0, 1].into()))),
    ] {
        let ids = MessageProperties { message_id: id.clone(), correlation_id: id, ..Default::default() };
        let sections = [ids.into_section(), data(b"")];
        let mut message = publish(&sections);
        to_amqp_091(&mut message);
        let properties = Properties::new(&message.properties);
        assert_eq!([properties.message_id(), properties.correlation_id()], [property; 2]);
        for key in ["x-message-id", "x-correlation-id"] {
            assert_eq!(properties.header(key), header);
        }
        if header.is_some() {
            assert_eq!(deliver(&message)[2..], sections);
        }
    }
}

#[test]
fn fields_without_a_counterpart_are_dropped() {
    let properties = MessageProperties {
        to: Value::string("/queues/q"),
        subject: Value::string("subject"),
        absolute_expiry_time: Value::Timestamp(1),
        group_sequence: Value::UInt(1),
        reply_to_group_id: Value::string("group"),
        ..MessageProperties::default()
    };
    let keys = Value::List(vec![Value::string("other")]);
    let application = application(&[
        (&"k".repeat(256), Value::Null),
        ("CC", keys.clone()),
        ("BCC", keys),
        ("huge", Value::Binary(vec![0; 128 * 1024])),
    ]);
    let published = parse(&[properties.into_section(), application, data(b"")]).unwrap();
    assert_eq!((published.to.as_deref(), published.subject.as_deref()), (Some("/queues/q"), Some("subject")));
    let transient = PropertiesBuilder { delivery_mode: Some(1), ..PropertiesBuilder::default() };
    assert_eq!(store(published).properties, transient.build());

    let (array, table) =
        (AMQPValue::FieldArray(Vec::new().into()), AMQPValue::FieldTable(Default::default()));
    assert_eq!(deliver(&amqp_091(&transient, &[("a", array), ("t", table)], b""))[2..], [data(b"")]);
}

#[test]
fn header_values_convert_by_type() {
    let map = Value::Map(vec![(Value::string("k"), Value::Null)]);
    let table = [("k".into(), AMQPValue::Void)].into_iter().collect::<std::collections::BTreeMap<_, _>>();
    for (value, field) in [
        (Value::Null, AMQPValue::Void),
        (Value::Bool(true), AMQPValue::Boolean(true)),
        (Value::UByte(1), AMQPValue::ShortShortUInt(1)),
        (Value::Byte(-1), AMQPValue::ShortShortInt(-1)),
        (Value::UShort(1), AMQPValue::ShortUInt(1)),
        (Value::UInt(1), AMQPValue::LongUInt(1)),
        (Value::Long(-1), AMQPValue::LongLongInt(-1)),
        (Value::Float(0.5), AMQPValue::Float(0.5)),
        (Value::Double(0.5), AMQPValue::Double(0.5)),
        (Value::Timestamp(7000), AMQPValue::Timestamp(7)),
        (Value::string("a".repeat(4096)), text(&"a".repeat(4096))),
        (Value::Binary(vec![b'a'; 4097]), text(&"a".repeat(4097))),
        (Value::Binary(vec![0]), text("\0")),
        (Value::Binary(vec![0xff]), AMQPValue::LongString([0xff_u8].as_slice().into())),
        (map, AMQPValue::FieldTable(table.into())),
    ] {
        assert_eq!(to_field(&value).as_ref(), Some(&field));
        assert_eq!(from_field(&field), value);
    }
    for (value, field) in [
        (Value::symbol("a"), Some(text("a"))),
        (Value::Char('ü'), Some(text("ü"))),
        (Value::Uuid([0xab; 16]), Some(text(UUID))),
        (Value::ULong(1), Some(AMQPValue::LongLongInt(1))),
        (Value::ULong(1 << 63), Some(text("9223372036854775808"))),
        (Value::Timestamp(7999), Some(AMQPValue::Timestamp(7))),
        (Value::Array(vec![Value::Null]), Some(AMQPValue::FieldArray(vec![AMQPValue::Void].into()))),
        (Value::Timestamp(-1), None),
        (Value::Decimal32([0; 4]), None),
        (Value::Float(f32::NAN), None),
        (Value::Double(f64::INFINITY), None),
    ] {
        assert_eq!(to_field(&value), field, "{value:?}");
    }
}

#[test]
fn data_sections_are_joined_and_other_bodies_stay_encoded() {
    let footer = Value::described(FOOTER, Value::Map(Vec::new()));
    let mut joined = publish(&[data(b"ab"), data(b""), data(b"c"), footer.clone()]);
    to_amqp_091(&mut joined);
    assert_eq!((&joined.body[..], joined.format), (&b"abc"[..], MessageFormat::AMQP_091));

    let sequence = Value::composite(SEQUENCE, vec![Value::Int(1)]);
    for body in [[Value::described(VALUE, Value::string("text")), footer], [sequence.clone(), sequence]] {
        let mut message = publish(&body);
        to_amqp_091(&mut message);
        assert_eq!(message.body, encoded(&body));
        assert_eq!(Properties::new(&message.properties).kind(), Some("amqp-1.0"));
        assert_eq!(deliver(&message)[2..], body);
    }
    let mislabeled = PropertiesBuilder { kind: short("amqp-1.0"), ..PropertiesBuilder::default() };
    assert_eq!(deliver(&amqp_091(&mislabeled, &[], b"text"))[2..], [data(b"text")]);
}

#[test]
fn the_deepest_annotation_is_a_valid_header() {
    let deepest = (1..DEPTH_MAX).fold(Value::Null, |value, _| Value::List(vec![value]));
    let message = publish(&[annotations(&[("x-deep", deepest.clone())]), data(b"")]);
    check(&message.properties).unwrap();
    assert_eq!(Properties::new(&message.properties).header("x-deep"), to_field(&deepest));
}

/// Generates the sections of a valid message with values of any type in its fields.
fn messages() -> impl Strategy<Value = Vec<Value>> {
    let names = "x-(a|b|death|delay|opt-deaths|basic-type|message-id|first-death-queue|k{254})";
    let annotations = vec((names.prop_map(Value::Symbol), values()), 0..3);
    let application = vec(("[a-c]|CC|x-death".prop_map(Value::String), values()), 0..3);
    (annotations, vec(values(), 0..14), application, values()).prop_map(
        |(annotations, mut fields, entries, body)| {
            if let Some(user_id) = fields.get_mut(1) {
                *user_id = Value::Null;
            }
            vec![
                Value::described(MESSAGE_ANNOTATIONS, Value::Map(annotations)),
                Value::composite(PROPERTIES, fields),
                Value::described(APPLICATION_PROPERTIES, Value::Map(entries)),
                Value::described(VALUE, body),
            ]
        },
    )
}

#[test]
fn merged_annotations_that_could_not_be_applied_are_refused() {
    let nulls = |key| symbol_map(&[(key, Value::Array(vec![Value::Null; EMPTY_VALUES_MAX]))]).to_bytes();
    let older = merge_annotations(&[], &nulls("x-a")).unwrap();
    assert!(merge_annotations(&older, &nulls("x-a")).is_ok());
    assert_eq!(merge_annotations(&older, &nulls("x-b")), Err(DecodeError::TooMany.into()));
}

proptest! {
    #![proptest_config(seeded(200))]

    #[test]
    fn any_message_has_valid_properties_and_deliveries(sections in messages(), added in values()) {
        let published = publish(&sections);
        let mut annotated = rejected(&published);
        annotate(&mut annotated, &merge_annotations(&[], &symbol_map(&[("x-a", added)]).to_bytes()).unwrap());
        for mut message in [published, annotated] {
            prop_assert!(check(&message.properties).is_ok());
            prop_assert_eq!(&deliver(&message)[2..], &sections[1..]);
            to_amqp_091(&mut message);
            prop_assert!(parse(&deliver(&message)).is_ok());
        }
    }

    #[test]
    fn corrupt_messages_never_panic(
        sections in messages(),
        changes in vec(any::<(prop::sample::Index, u8)>(), 8),
    ) {
        for (at, byte) in changes {
            let mut bytes = encoded(&sections).to_vec();
            *at.get_mut(&mut bytes) = byte;
            if let Ok(published) = Published::parse(&Bytes::from(bytes)) {
                let mut message = store(published);
                prop_assert!(check(&message.properties).is_ok());
                prop_assert!(Published::parse(&delivery(&message, PriorDeliveries::default()).into()).is_ok());
                to_amqp_091(&mut message);
            }
        }
    }
}
