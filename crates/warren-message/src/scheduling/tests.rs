use warren_types::AMQPValue;

use super::*;
use crate::amqp10::descriptor::MESSAGE_ANNOTATIONS;
use crate::amqp10::tests::{amqp_091, application, data, deliver, publish, short, symbol_map, text};
use crate::amqp10::{MessageProperties, annotate, merge_annotations};
use crate::{Properties, PropertiesBuilder, check};

fn with_headers(headers: &[(&str, AMQPValue)]) -> Message {
    let builder = PropertiesBuilder { message_id: short("id"), ..PropertiesBuilder::default() };
    amqp_091(&builder, headers, b"body")
}

fn annotations(entries: &[(&str, Value)]) -> Value {
    Value::described(MESSAGE_ANNOTATIONS, symbol_map(entries))
}

/// Returns an AMQP 1.0 message with these annotations, and one with these application properties.
fn in_both_sections(entries: &[(&str, Value)]) -> [Message; 2] {
    [annotations(entries), application(entries)].map(|section| publish(&[section, data(b"body")]))
}

fn key(message: &Message, by: &str) -> Bytes {
    group_key(message, &by.parse().unwrap())
}

fn delivered_annotation(message: &Message, name: &str) -> Option<Value> {
    let Value::Described(section) = &deliver(message)[1] else { panic!("not a section") };
    section.value.get(name).cloned()
}

#[test]
fn a_header_is_converted_to_text() {
    for (value, expected) in [
        (text("42"), &b"42"[..]),
        (AMQPValue::ByteArray(vec![255, 0].into()), b"\xff\0"),
        (AMQPValue::ShortShortInt(-42), b"-42"),
        (AMQPValue::ShortShortUInt(200), b"200"),
        (AMQPValue::ShortInt(-42), b"-42"),
        (AMQPValue::ShortUInt(40_000), b"40000"),
        (AMQPValue::LongInt(-42), b"-42"),
        (AMQPValue::LongUInt(u32::MAX), b"4294967295"),
        (AMQPValue::LongLongInt(42), b"42"),
        (AMQPValue::Float(1.5), b"1.5"),
        (AMQPValue::Double(42.0), b"42"),
        (AMQPValue::Timestamp(42), b"42"),
        (AMQPValue::Boolean(true), b"true"),
        (text(""), b""),
        (AMQPValue::Void, b""),
        (AMQPValue::FieldArray(vec![text("a")].into()), b""),
    ] {
        let message = with_headers(&[("other", text("x")), ("tenant", value.clone())]);
        assert_eq!(key(&message, "header:tenant"), expected, "{value:?}");
        assert_eq!(key(&message, "header:Tenant"), "");
    }
    let decimal = Bytes::from_static(b"\x20\0\0\0\0\x08\x01kD\x02\0\0\x04\xd2");
    assert_eq!(key(&Message { properties: decimal, ..Message::default() }, "header:k"), "12.34");
    assert_eq!(key(&Message::default(), "header:tenant"), "");
    assert_eq!(key(&with_headers(&[]), "routing-key"), "key");
}

#[test]
fn an_amqp_10_header_is_found_even_if_the_translation_omits_it() {
    let large = Value::string("x".repeat(96 * 1024 - 20));
    let entries = [
        ("x-large", large),
        ("x-tenant-of-the-message", Value::ULong(42)),
        (ON_DUPLICATE, Value::symbol("drop")),
        (DELIVERY_TIME, Value::Long(5)),
    ];
    for message in in_both_sections(&entries) {
        assert_eq!(Properties::new(&message.properties).header("x-tenant-of-the-message"), None);
        assert_eq!(key(&message, "header:x-tenant-of-the-message"), "42");
        assert_eq!(on_duplicate(&message), Some(OnDuplicate::Drop));
        assert_eq!(delivery_time(&message), Some(UnixMillis(5)));
    }
}

#[test]
fn each_amqp_091_property_can_be_the_key() {
    let builder = PropertiesBuilder {
        app_id: short("app-id"),
        cluster_id: short("cluster-id"),
        content_encoding: short("content-encoding"),
        content_type: short("content-type"),
        correlation_id: short("correlation-id"),
        message_id: short("message-id"),
        reply_to: short("reply-to"),
        kind: short("type"),
        user_id: short("user-id"),
        ..PropertiesBuilder::default()
    };
    let message = amqp_091(&builder, &[], b"");
    for name in warren_types::groups::GROUP_PROPERTIES {
        let expected = match *name {
            "group-id" => "app-id",
            "subject" => "",
            name => name,
        };
        assert_eq!(group_key(&message, &GroupBy::Property(name)), expected);
    }
}

#[test]
fn amqp_10_properties_of_any_type_can_be_the_key() {
    let properties = MessageProperties {
        message_id: Value::Binary(vec![255, 1]),
        correlation_id: Value::ULong(42),
        subject: Value::string("orders"),
        group_id: Value::string("g".repeat(300)),
        ..MessageProperties::default()
    };
    let body = Value::described(crate::amqp10::descriptor::VALUE, Value::Int(1));
    let message = publish(&[properties.into_section(), body]);
    assert_eq!(key(&message, "property:message-id"), &b"\xff\x01"[..]);
    assert_eq!(key(&message, "property:correlation-id"), "42");
    assert_eq!(key(&message, "property:subject"), "orders");
    assert_eq!(key(&message, "property:group-id"), shorten("g".repeat(300).as_bytes()));
    assert_eq!(key(&message, "property:type"), "");
}

#[test]
fn a_long_key_is_shortened_to_valid_text_that_depends_on_all_of_it() {
    let shortened = |value: &str| key(&with_headers(&[("k", text(value))]), "header:k");
    assert_eq!(shortened(&"a".repeat(255)), "a".repeat(255));
    assert_eq!(shortened(&"a".repeat(256)), format!("{}#02d7160d77e18c6447be80c2e355c7ed", "a".repeat(222)));
    for padding in 0..4 {
        let long = "a".repeat(padding) + &"🐇".repeat(100);
        let (one, other) = (shortened(&format!("{long}1")), shortened(&format!("{long}2")));
        assert_ne!(one, other);
        assert_eq!(str::from_utf8(&one).map(str::len), Ok(GROUP_KEY_MAX_BYTES));
    }
}

#[test]
fn a_message_key_has_the_same_hash_in_every_release_and_protocol() {
    let mut messages = in_both_sections(&[(MESSAGE_KEY, Value::UInt(42))]).to_vec();
    messages.push(with_headers(&[(MESSAGE_KEY, text("42"))]));
    for message in &messages {
        assert_eq!(message_key_text(message), Some("42".into()));
        assert_eq!(message_key(message), Some(0x7347_5cb4_0a56_8e8d_a8a0_45ce_d110_137e));
    }
    assert_eq!(message_key(&with_headers(&[(MESSAGE_KEY, text(""))])), None);
    assert_eq!(message_key(&with_headers(&[])), None);
}

#[test]
fn an_action_must_be_known_and_needs_a_key() {
    let with_action = |action| with_headers(&[(MESSAGE_KEY, text("k")), (ON_DUPLICATE, action)]);
    for (name, action) in
        [("drop", OnDuplicate::Drop), ("replace", OnDuplicate::Replace), ("cancel", OnDuplicate::Cancel)]
    {
        let message = with_action(text(name));
        assert_eq!((on_duplicate(&message), check_on_duplicate(&message)), (Some(action), Ok(())));
    }
    for invalid in [text("Drop"), text(""), AMQPValue::LongInt(1), AMQPValue::Void] {
        let message = with_action(invalid);
        assert_eq!(on_duplicate(&message), None);
        assert!(check_on_duplicate(&message).unwrap_err().text.contains("expected drop, replace or cancel"));
    }
    let error = check_on_duplicate(&with_headers(&[(ON_DUPLICATE, text("drop"))])).unwrap_err();
    assert_eq!((error.code, error.text.contains(MESSAGE_KEY)), (ReplyCode::PreconditionFailed, true));
    assert_eq!(check_on_duplicate(&with_headers(&[])), Ok(()));
}

#[test]
fn an_action_is_refused_if_its_key_would_lose_its_milliseconds() {
    for (ms, is_refused) in [(1_700_000_000_001, true), (1_700_000_000_000, false)] {
        let headers = [(MESSAGE_KEY, Value::Timestamp(ms)), (ON_DUPLICATE, Value::string("replace"))];
        for message in in_both_sections(&headers) {
            assert_eq!(check_on_duplicate(&message).is_err(), is_refused, "{ms}");
            assert_eq!(message_key(&message).is_none(), is_refused, "{ms}");
        }
    }
}

#[test]
fn removing_the_action_leaves_the_rest_of_the_message() {
    let (kept, action) = ((MESSAGE_KEY, text("k")), (ON_DUPLICATE, text("drop")));
    let mut message = with_headers(&[action.clone(), kept.clone(), action]);
    remove_on_duplicate(&mut message);
    assert_eq!(message, with_headers(&[kept]));

    let properties = MessageProperties { subject: Value::string("s"), ..MessageProperties::default() };
    let build = |first: &[_], second: &[_]| {
        publish(&[annotations(first), properties.clone().into_section(), application(second), data(b"body")])
    };
    let with = [(ON_DUPLICATE, Value::string("drop")), (MESSAGE_KEY, Value::string("k"))];
    let without = &with[1..];
    for mut message in [build(&with, without), build(without, &with), build(&with, &with)] {
        remove_on_duplicate(&mut message);
        assert_eq!(message, build(without, without));
    }
}

#[test]
fn a_delivery_time_is_in_milliseconds_except_for_an_amqp_091_timestamp() {
    let latest = i64::MAX.cast_unsigned();
    for (value, expected) in [
        (AMQPValue::LongLongInt(1_700_000_000_123), Some(1_700_000_000_123)),
        (AMQPValue::ShortUInt(5), Some(5)),
        (AMQPValue::Timestamp(1_700_000_000), Some(1_700_000_000_000)),
        (AMQPValue::Timestamp(u64::MAX), Some(latest)),
        (text(" 1700000000123 "), Some(1_700_000_000_123)),
        (text(&"9".repeat(30)), Some(latest)),
        (AMQPValue::LongLongInt(-1), None),
        (AMQPValue::Double(1.7e12), Some(1_700_000_000_000)),
        (text("-1"), None),
        (AMQPValue::Double(1e300), Some(latest)),
        (AMQPValue::Float(1_048_576.0), Some(1_048_576)),
        (text("1700000000122.5"), Some(1_700_000_000_123)),
        (text("1.7E12"), Some(1_700_000_000_000)),
        (text(""), None),
        (text("NaN"), None),
        (AMQPValue::Void, None),
    ] {
        let message = with_headers(&[(DELIVERY_TIME, value.clone())]);
        assert_eq!(delivery_time(&message), expected.map(UnixMillis), "{value:?}");
    }
    for (value, expected) in [
        (Value::Timestamp(1_700_000_000_999), Some(1_700_000_000_999)),
        (Value::Timestamp(i64::MAX), Some(latest)),
        (Value::ULong(u64::MAX), Some(latest)),
        (Value::Timestamp(-1), None),
    ] {
        for message in in_both_sections(&[(DELIVERY_TIME, value.clone())]) {
            assert_eq!(delivery_time(&message), expected.map(UnixMillis), "{value:?}");
        }
    }
    assert_eq!(delivery_time(&Message::default()), None);
}

#[test]
fn the_group_sequence_replaces_the_value_of_the_publisher() {
    let [annotated, _] = in_both_sections(&[(GROUP_SEQUENCE, Value::Long(99))]);
    let forged = with_headers(&[(GROUP_SEQUENCE, text("99"))]);
    for mut message in [Message::default(), with_headers(&[]), forged, annotated, publish(&[data(b"")])] {
        let id = key(&message, "property:message-id");
        set_group_sequence(&mut message, 1 << 52);
        check(&message.properties).unwrap();
        assert_eq!(Properties::new(&message.properties).integer_header(GROUP_SEQUENCE), Some(1 << 52));
        assert_eq!(delivered_annotation(&message, GROUP_SEQUENCE), Some(Value::Long(1 << 52)));
        assert_eq!(key(&message, "property:message-id"), id);
    }
}

#[test]
fn a_consumer_cannot_add_a_key_or_an_action() {
    let added = symbol_map(&[(MESSAGE_KEY, Value::string("k")), (ON_DUPLICATE, Value::string("cancel"))]);
    let mut message = with_headers(&[]);
    annotate(&mut message, &merge_annotations(&[], &added.to_bytes()).unwrap());
    assert_eq!((message_key(&message), on_duplicate(&message)), (None, None));
}
