//! Tests of the codec and the conversions, and the fixtures that they share with other tests.

mod codec;
mod conversion;

use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::Union;
use proptest::test_runner::RngSeed;
use warren_types::{AMQPValue, Message, MessageFormat, ShortStr};

use super::descriptor::{APPLICATION_PROPERTIES, DATA};
use super::{Described, Descriptor, PriorDeliveries, Published, Value, decode, encode_delivery};
use crate::{OrderedHeaders, PropertiesBuilder};

pub(super) fn seeded(cases: u32) -> ProptestConfig {
    ProptestConfig { cases, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() }
}

/// Generates values of every type. The elements of an array have one type and one descriptor.
pub(super) fn values() -> BoxedStrategy<Value> {
    let scalars = [
        Just(Value::Null).boxed(),
        any::<bool>().prop_map(Value::Bool).boxed(),
        any::<u8>().prop_map(Value::UByte).boxed(),
        any::<u16>().prop_map(Value::UShort).boxed(),
        prop_oneof![0..2_u32, 254..258_u32, any::<u32>()].prop_map(Value::UInt).boxed(),
        prop_oneof![0..2_u64, 254..258_u64, any::<u64>()].prop_map(Value::ULong).boxed(),
        any::<i8>().prop_map(Value::Byte).boxed(),
        any::<i16>().prop_map(Value::Short).boxed(),
        prop_oneof![-130..130_i32, any::<i32>()].prop_map(Value::Int).boxed(),
        prop_oneof![-130..130_i64, any::<i64>()].prop_map(Value::Long).boxed(),
        any::<f32>().prop_map(Value::Float).boxed(),
        any::<f64>().prop_map(Value::Double).boxed(),
        any::<[u8; 4]>().prop_map(Value::Decimal32).boxed(),
        any::<[u8; 8]>().prop_map(Value::Decimal64).boxed(),
        any::<[u8; 16]>().prop_map(Value::Decimal128).boxed(),
        any::<char>().prop_map(Value::Char).boxed(),
        any::<i64>().prop_map(Value::Timestamp).boxed(),
        any::<[u8; 16]>().prop_map(Value::Uuid).boxed(),
        vec(any::<u8>(), 0..8).prop_map(Value::Binary).boxed(),
        prop_oneof!["[a-zü\0]{0,5}", "a{250,260}"].prop_map(Value::String).boxed(),
        "[a-z:-]{0,8}".prop_map(Value::Symbol).boxed(),
    ];
    let descriptors = prop_oneof![
        prop_oneof![0..2_u64, any::<u64>()].prop_map(Descriptor::Code),
        "[a-z:]{0,8}".prop_map(Descriptor::Name)
    ]
    .boxed();
    let describe = |descriptor, value| Value::Described(Box::new(Described { descriptor, value }));
    let recursive = Union::new(scalars.clone()).prop_recursive(3, 24, 4, move |inner| {
        let lists = vec(inner.clone(), 0..4).prop_map(Value::List).boxed();
        let maps = vec((inner.clone(), inner.clone()), 0..3).prop_map(Value::Map).boxed();
        let arrays = vec(scalars[4].clone(), 0..3).prop_map(Value::Array).boxed();
        let types = scalars.iter().cloned().chain([lists.clone(), maps.clone(), arrays]);
        let elements = Union::new(types.map(|element| vec(element, 0..4)));
        prop_oneof![
            lists,
            maps,
            elements.clone().prop_map(Value::Array),
            (descriptors.clone(), elements).prop_map(move |(descriptor, elements)| {
                Value::Array(elements.into_iter().map(|value| describe(descriptor.clone(), value)).collect())
            }),
            (descriptors.clone(), inner).prop_map(move |(descriptor, value)| describe(descriptor, value)),
        ]
    });
    recursive.boxed()
}

pub(crate) fn short(text: &str) -> Option<ShortStr> {
    Some(ShortStr::try_from(text).unwrap())
}

pub(crate) fn text(text: &str) -> AMQPValue {
    AMQPValue::LongString(text.into())
}

pub(super) fn string_map(entries: &[(&str, Value)]) -> Value {
    Value::Map(entries.iter().map(|(key, value)| (Value::string(*key), value.clone())).collect())
}

pub(crate) fn symbol_map(entries: &[(&str, Value)]) -> Value {
    Value::Map(entries.iter().map(|(key, value)| (Value::symbol(*key), value.clone())).collect())
}

pub(crate) fn application(entries: &[(&str, Value)]) -> Value {
    Value::described(APPLICATION_PROPERTIES, string_map(entries))
}

pub(crate) fn data(bytes: &[u8]) -> Value {
    Value::described(DATA, Value::Binary(bytes.to_vec()))
}

fn encoded(sections: &[Value]) -> Bytes {
    sections.iter().flat_map(Value::to_bytes).collect()
}

fn store(published: Published) -> Message {
    published.into_message(short("events").unwrap(), short("key").unwrap())
}

/// Returns the stored form of a message from an AMQP 1.0 publisher.
pub(crate) fn publish(sections: &[Value]) -> Message {
    store(Published::parse(&encoded(sections)).unwrap())
}

/// Returns the stored form of a message from an AMQP 0-9-1 publisher.
pub(crate) fn amqp_091(builder: &PropertiesBuilder, headers: &[(&str, AMQPValue)], body: &[u8]) -> Message {
    let mut ordered = OrderedHeaders::default();
    headers.iter().for_each(|(key, value)| ordered.push(key, value));
    Message {
        exchange: short("events").unwrap(),
        routing_key: short("key").unwrap(),
        properties: builder.build_with(&ordered),
        body: Bytes::copy_from_slice(body),
        format: MessageFormat::AMQP_091,
    }
}

fn delivery(message: &Message, history: PriorDeliveries) -> Vec<u8> {
    let mut head = BytesMut::new();
    let rest = encode_delivery(message, history, &mut head);
    [&head[..], &rest[..]].concat()
}

fn decode_all(mut bytes: &[u8]) -> Vec<Value> {
    std::iter::from_fn(|| (!bytes.is_empty()).then(|| decode(&mut bytes).unwrap())).collect()
}

/// Returns the sections that an AMQP 1.0 consumer receives on the first delivery.
pub(crate) fn deliver(message: &Message) -> Vec<Value> {
    decode_all(&delivery(message, PriorDeliveries::default()))
}
