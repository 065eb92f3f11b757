//! Fuzzes the value decoder and the address parser.

use warren_amqp10::address::Address;
use warren_amqp10::{Described, Descriptor, Value};
use warren_message::amqp10::uri::{queue_address, unescape};
use warren_message::amqp10::{DEPTH_MAX, EMPTY_VALUES_MAX, VALUES_MAX, decode};
use warren_types::uri::escape;

use crate::mutate::Rng;

/// Returns a value of every primitive type.
pub(super) fn scalars() -> Vec<Value> {
    vec![
        Value::Null,
        Value::Bool(true),
        Value::UByte(200),
        Value::UShort(60_000),
        Value::UInt(u32::MAX),
        Value::ULong(u64::MAX),
        Value::Byte(-1),
        Value::Short(-300),
        Value::Int(7),
        Value::Long(i64::MIN),
        Value::Float(f32::NAN),
        Value::Double(0.5),
        Value::Decimal32([1; 4]),
        Value::Decimal64([2; 8]),
        Value::Decimal128([3; 16]),
        Value::Char('ä'),
        Value::Timestamp(-1),
        Value::Uuid([4; 16]),
        Value::Binary(vec![0, 255]),
        Value::string("text"),
        Value::symbol("symbol"),
    ]
}

/// Returns a list that is nested `depth` deep.
pub(super) fn nested(depth: usize) -> Value {
    (0..depth).fold(Value::Null, |inner, _| Value::List(vec![inner]))
}

/// Returns seed values of every type, and values at the limits of nesting and size.
#[must_use]
pub fn value_seeds() -> Vec<Vec<u8>> {
    let named = Described { descriptor: Descriptor::Name("amqp:open:list".to_owned()), value: nested(2) };
    let values = [
        Value::List(scalars()),
        Value::Map(scalars().into_iter().map(|value| (value.clone(), value)).collect()),
        Value::List(scalars().into_iter().map(|value| Value::Array(vec![value; 2])).collect()),
        Value::Array(vec![Value::Described(named.into()); 3]),
        Value::described(0x77, Value::string("x".repeat(300))),
        nested(DEPTH_MAX),
    ];
    // An array of more nulls than the limit, in ten bytes.
    let nulls = vec![0xf0, 0, 0, 0, 5, 0, 1, 0, 1, 0x40];
    // These nulls are within the limit only because of the bytes that follow them.
    let padded =
        [&Value::Array(vec![Value::Null; 2 * EMPTY_VALUES_MAX]).to_bytes()[..], &[0; EMPTY_VALUES_MAX]]
            .concat();
    values.iter().map(|value| value.to_bytes().to_vec()).chain([nulls, padded]).collect()
}

/// Decodes a value, which must be within the limits and survive a round trip.
pub fn value(mut bytes: &[u8], _: &mut Rng) {
    let input_bytes = bytes.len();
    let Ok(value) = decode(&mut bytes) else { return };
    let count = count_descendants(&value, 0);
    assert!(count <= VALUES_MAX.min(input_bytes + EMPTY_VALUES_MAX), "{count} values in {input_bytes} bytes");
    let written = value.to_bytes();
    // The limit on values depends on the size of the input, which the shortest encoding may not reach.
    let padding = vec![0; input_bytes.saturating_sub(written.len())];
    let mut rest = &[&written[..], &padding].concat()[..];
    let again = decode(&mut rest).expect("an encoded value must decode");
    assert_eq!(rest.len(), padding.len(), "the decoder must consume exactly the encoded value");
    // NaN is not equal to itself, so the encoded bytes are compared.
    assert_eq!(again.to_bytes(), written);
}

fn count_descendants(value: &Value, depth: usize) -> usize {
    assert!(depth <= DEPTH_MAX, "a value is nested {depth} deep");
    let count = |child| 1 + count_descendants(child, depth + 1);
    match value {
        Value::List(elements) | Value::Array(elements) => elements.iter().map(count).sum(),
        Value::Map(entries) => entries.iter().map(|(key, value)| count(key) + count(value)).sum(),
        Value::Described(described) => count(&described.value),
        _ => 0,
    }
}

/// Returns seed addresses of both versions.
#[must_use]
pub fn address_seeds() -> Vec<Vec<u8>> {
    let addresses = [
        "/queues/a%2Fb%20%C3%A4",
        "/exchanges/amq.topic/a.%23",
        "/exchanges/x",
        "/amq/queue/a%2Fb",
        "/exchange/x/k",
        "/topic/a.*",
        "/queue",
    ];
    addresses.map(Into::into).into()
}

/// Parses an address. Its names must fit AMQP 0-9-1, and those of version 2 must survive a round trip.
pub fn address(bytes: &[u8], _: &mut Rng) {
    let text = String::from_utf8_lossy(bytes);
    assert_eq!(unescape(&escape(&text)).as_deref(), Some(&*text));
    for address in [Address::parse(&text), Address::parse_v1(&text)].iter().flatten() {
        let fits = match address {
            Address::Queue(name) | Address::DeclaredQueue(name) => (1..=255).contains(&name.len()),
            Address::Exchange { name, key } => key.iter().chain([name]).all(|name| name.len() <= 255),
        };
        assert!(fits, "{address:?}");
    }
    let Some(address) = Address::parse(&text) else { return };
    let written = match &address {
        Address::Queue(name) => queue_address(name),
        Address::Exchange { name, key: Some(key) } => format!("/exchanges/{}/{}", escape(name), escape(key)),
        Address::DeclaredQueue(_) | Address::Exchange { key: None, .. } => panic!("version 1: {address:?}"),
    };
    assert_eq!(Address::parse(&written), Some(address));
}
