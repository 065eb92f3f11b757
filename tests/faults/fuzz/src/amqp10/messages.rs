//! Fuzzes published messages and their conversions. A message that the broker has accepted must be deliverable with
//! either protocol.

use bytes::{Bytes, BytesMut};
use warren_amqp10::{Value, descriptor};
use warren_message::amqp10::{
    ENCODED_BODY_TYPE, MessageProperties, PriorDeliveries, Published, Sections, annotate, decode,
    encode_delivery, merge_annotations, to_amqp_091,
};
use warren_message::{OrderedHeaders, PropertiesBuilder, check};
use warren_types::{AMQPValue, DeliveryCounts, FieldTable, Message, MessageFormat, ShortStr, table};

use super::values::{nested, scalars};
use crate::mutate::Rng;

fn short(text: &str) -> ShortStr {
    ShortStr::try_from(text).expect("a short name")
}

fn map(key: fn(String) -> Value, prefix: &str, values: Vec<Value>) -> Vec<(Value, Value)> {
    values.into_iter().enumerate().map(|(index, value)| (key(format!("{prefix}{index}")), value)).collect()
}

/// Returns seed messages with every section and every kind of body.
#[must_use]
pub fn message_seeds() -> Vec<Vec<u8>> {
    let header =
        Value::composite(descriptor::HEADER, vec![Value::Bool(true), Value::UByte(4), Value::UInt(1000)]);
    let mut annotations =
        map(Value::Symbol, "x-", vec![Value::List(scalars()), nested(30), Value::Char('x')]);
    annotations.push((Value::symbol("x-cc"), Value::List(vec![Value::string("key")])));
    annotations.push((Value::symbol("x-delay"), Value::Long(5)));
    let annotations = Value::described(descriptor::MESSAGE_ANNOTATIONS, Value::Map(annotations));
    let properties = MessageProperties {
        message_id: Value::Uuid([1; 16]),
        user_id: Value::Binary(b"guest".to_vec()),
        to: Value::string("/queues/q"),
        subject: Value::string("subject"),
        reply_to: Value::string("/queues/a%2Fb"),
        correlation_id: Value::Binary(vec![255; 3]),
        content_type: Value::symbol("text/plain"),
        creation_time: Value::Timestamp(1_700_000_000_000),
        group_id: Value::string("group"),
        ..MessageProperties::default()
    };
    let application = Value::Map(map(Value::String, "p", scalars()));
    let application = Value::described(descriptor::APPLICATION_PROPERTIES, application);
    let small_map = |code| Value::described(code, Value::Map(map(Value::Symbol, "x-", vec![Value::Int(1)])));
    let data = Value::described(descriptor::DATA, Value::Binary(b"body".to_vec()));
    let sequence = Value::described(descriptor::SEQUENCE, Value::List(scalars()));
    let messages = [
        vec![data.clone()],
        vec![header.clone(), properties.into_section(), application, data.clone(), data],
        vec![annotations, Value::described(descriptor::VALUE, Value::string("text"))],
        vec![header, small_map(descriptor::DELIVERY_ANNOTATIONS), sequence, small_map(descriptor::FOOTER)],
    ];
    messages.iter().map(|sections| sections.iter().flat_map(Value::to_bytes).collect()).collect()
}

/// Returns the stored form of a payload, or `None` if the broker refuses it.
pub(super) fn publish(payload: &[u8]) -> Option<Message> {
    Some(Published::parse(&Bytes::copy_from_slice(payload)).ok()?.into_message(short("x"), short("key")))
}

/// Publishes a message with AMQP 1.0 and delivers it with both protocols, before and after a consumer has annotated
/// it.
pub fn message(bytes: &[u8], rng: &mut Rng) {
    let Some(mut message) = publish(bytes) else { return };
    let published = Sections::parse(bytes).expect("an accepted message must have valid sections");
    for _ in 0..2 {
        let delivered = deliver(&message, rng);
        let bare = Sections::parse(&delivered).expect("a delivery must be valid").from_properties;
        assert_eq!(bare, published.from_properties, "the bare message has changed");

        let mut converted = message.clone();
        to_amqp_091(&mut converted);
        assert_eq!(converted.format, MessageFormat::AMQP_091);
        check(&converted.properties).expect("the translated properties must be valid");
        let data: Vec<&[u8]> = published.data().collect();
        assert_eq!(
            converted.body,
            if data.is_empty() { published.from_body.to_vec() } else { data.concat() }
        );
        // A shovel may publish the converted message again.
        deliver(&converted, rng);

        let Some(Ok(added)) = published.annotations.map(|added| merge_annotations(&[], added)) else {
            return;
        };
        annotate(&mut message, &added);
    }
}

/// Encodes a delivery, and checks that a client can decode the sections that the broker has written.
fn deliver(message: &Message, rng: &mut Rng) -> Bytes {
    let mut count = || [0, 1, u32::MAX].get(rng.below(3)).copied().unwrap_or_default();
    let counts = DeliveryCounts { acquired: count(), failed: count() };
    let history = PriorDeliveries { redelivered: count() > 0, failures: count(), counts };
    let mut head = BytesMut::new();
    let rest = encode_delivery(message, history, &mut head);
    let stored = message.properties.len() + message.body.len();
    assert!(head.len() <= 1024 + stored * 32, "{} bytes for a message of {stored}", head.len());
    head.extend_from_slice(&rest);
    let sections = Sections::parse(&head).expect("a delivery must be valid");
    assert!(sections.body_kind.is_some(), "a delivery must have a body");
    let written =
        [sections.header, sections.annotations, sections.properties, sections.application_properties];
    for mut section in written.into_iter().flatten() {
        decode(&mut section).expect("a delivered section must decode");
    }
    head.freeze()
}

/// Returns seed properties of AMQP 0-9-1 messages.
#[must_use]
pub fn conversion_seeds() -> Vec<Vec<u8>> {
    let text = |text: &str| AMQPValue::LongString(text.into());
    let mut death = FieldTable::default();
    for (key, value) in [
        ("queue", text("q")),
        ("reason", text("rejected")),
        ("count", AMQPValue::LongLongInt(2)),
        ("time", AMQPValue::Timestamp(5)),
        ("routing-keys", AMQPValue::FieldArray(vec![text("key")].into())),
        ("original-expiration", text("100")),
    ] {
        death.insert(key.to_owned().into(), value);
    }
    let mut headers = OrderedHeaders::default();
    headers.push("x-death", &AMQPValue::FieldArray(vec![AMQPValue::FieldTable(death); 2].into()));
    headers.push("CC", &AMQPValue::FieldArray(vec![text("key")].into()));
    headers.push("x-reply-to-topic", &text("a.b"));
    headers.push("x-correlation-id", &AMQPValue::ByteArray(vec![255].into()));
    let all = PropertiesBuilder {
        content_type: Some(short("text/plain")),
        delivery_mode: Some(2),
        priority: Some(9),
        reply_to: Some(short("a/b")),
        expiration: Some(short("315360000000")),
        message_id: Some(short("urn:uuid:550e8400-e29b-41d4-a716-446655440000")),
        timestamp: Some(u64::MAX),
        user_id: Some(short("guest")),
        app_id: Some(short("app")),
        ..PropertiesBuilder::default()
    };
    let encoded = PropertiesBuilder { kind: Some(short(ENCODED_BODY_TYPE)), ..PropertiesBuilder::default() };
    let mut seeds = vec![all.build(), encoded.build(), encoded.build_with(&headers)];
    for fields in crate::records::table_seeds() {
        let fields = table::decode(&fields).expect("a seed table must decode");
        let mut headers = OrderedHeaders::default();
        headers.push("x-table", &AMQPValue::FieldTable(fields.clone()));
        fields.inner().iter().for_each(|(key, value)| headers.push(key.as_str(), value));
        seeds.push(all.build_with(&headers));
    }
    seeds.iter().map(|seed| seed.to_vec()).collect()
}

/// Returns an AMQP 0-9-1 message with these properties, or `None` if the broker refuses them.
pub(super) fn publish_091(properties: &[u8], body: Vec<u8>) -> Option<Message> {
    check(properties).ok()?;
    let (properties, body) = (Bytes::copy_from_slice(properties), body.into());
    Some(Message { exchange: short("x"), routing_key: short("key"), properties, body, ..Message::default() })
}

/// Delivers an AMQP 0-9-1 message with AMQP 1.0. Its body may claim to be AMQP 1.0 sections.
pub fn conversion(bytes: &[u8], rng: &mut Rng) {
    let sections = Value::described(descriptor::VALUE, Value::string("text")).to_bytes().to_vec();
    let body = if rng.below(2) == 0 { sections } else { crate::mutate::generate_input(&[sections], rng) };
    let Some(message) = publish_091(bytes, body) else { return };
    let delivered = deliver(&message, rng);
    assert!(delivered.ends_with(&message.body), "the body has changed");
}
