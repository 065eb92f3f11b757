//! The encoding of values, and the decoder's limits.

use proptest::collection::vec;
use proptest::prelude::*;

use super::{seeded, values};
use crate::amqp10::decode::skip;
use crate::amqp10::{DEPTH_MAX, DecodeError, VALUES_MAX, Value, decode};

fn decoded(mut bytes: &[u8]) -> Result<Value, DecodeError> {
    let value = decode(&mut bytes)?;
    assert!(bytes.is_empty(), "{} bytes are left", bytes.len());
    Ok(value)
}

#[test]
fn values_have_the_encoding_of_the_specification() {
    let described = |number| Value::described(7, Value::UByte(number));
    let cases: [(Value, &[u8]); _] = [
        (Value::Null, b"\x40"),
        (Value::Bool(true), b"\x41"),
        (Value::Bool(false), b"\x42"),
        (Value::UShort(258), b"\x60\x01\x02"),
        (Value::UInt(0), b"\x43"),
        (Value::UInt(255), b"\x52\xff"),
        (Value::UInt(256), b"\x70\0\0\x01\0"),
        (Value::ULong(0), b"\x44"),
        (Value::ULong(256), b"\x80\0\0\0\0\0\0\x01\0"),
        (Value::Byte(-1), b"\x51\xff"),
        (Value::Short(-2), b"\x61\xff\xfe"),
        (Value::Int(-128), b"\x54\x80"),
        (Value::Int(128), b"\x71\0\0\0\x80"),
        (Value::Long(127), b"\x55\x7f"),
        (Value::Long(-129), b"\x81\xff\xff\xff\xff\xff\xff\xff\x7f"),
        (Value::Float(1.0), b"\x72\x3f\x80\0\0"),
        (Value::Double(1.0), b"\x82\x3f\xf0\0\0\0\0\0\0"),
        (Value::Char('ü'), b"\x73\0\0\0\xfc"),
        (Value::Timestamp(1), b"\x83\0\0\0\0\0\0\0\x01"),
        (Value::Uuid(*b"0123456789abcdef"), b"\x980123456789abcdef"),
        (Value::Binary(vec![0]), b"\xa0\x01\0"),
        (Value::string("ü"), b"\xa1\x02\xc3\xbc"),
        (Value::symbol("x"), b"\xa3\x01x"),
        (Value::List(Vec::new()), b"\x45"),
        (Value::List(vec![Value::Null]), b"\xc0\x02\x01\x40"),
        (Value::Map(vec![(Value::Null, Value::UInt(0))]), b"\xc1\x03\x02\x40\x43"),
        (Value::Array(vec![Value::Bool(true), Value::Bool(false)]), b"\xe0\x04\x02\x56\x01\0"),
        (Value::Array(vec![described(1), described(2)]), b"\xe0\x07\x02\0\x53\x07\x50\x01\x02"),
    ];
    for (value, bytes) in cases {
        assert_eq!(value.to_bytes(), bytes, "{value:?}");
        assert_eq!(decoded(bytes), Ok(value));
    }
}

#[test]
fn other_valid_encodings_are_accepted() {
    let cases: [(&[u8], Value); _] = [
        (b"\x56\x01", Value::Bool(true)),
        (b"\x52\0", Value::UInt(0)),
        (b"\x70\0\0\0\x01", Value::UInt(1)),
        (b"\x80\0\0\0\0\0\0\0\0", Value::ULong(0)),
        (b"\x71\xff\xff\xff\xff", Value::Int(-1)),
        (b"\xb0\0\0\0\0", Value::Binary(Vec::new())),
        (b"\xb1\0\0\0\x01x", Value::string("x")),
        (b"\xb3\0\0\0\x01x", Value::symbol("x")),
        (b"\xc0\x01\0", Value::List(Vec::new())),
        (b"\xd0\0\0\0\x05\0\0\0\x01\x40", Value::List(vec![Value::Null])),
        (b"\xd1\0\0\0\x04\0\0\0\0", Value::Map(Vec::new())),
        (b"\xe0\x04\x02\x52\x01\x02", Value::Array(vec![Value::UInt(1), Value::UInt(2)])),
        (b"\xf0\0\0\0\x07\0\0\0\x01\xa3\x01x", Value::Array(vec![Value::symbol("x")])),
        (b"\0\x80\0\0\0\0\0\0\0\x75\x40", Value::described(0x75, Value::Null)),
    ];
    for (bytes, value) in cases {
        assert_eq!(decoded(bytes), Ok(value), "{bytes:x?}");
    }
    assert_eq!(decoded(b"\0\xa3\x10amqp:data:binary\x40").unwrap().code(), Some(0x75));
}

#[test]
fn sizes_and_counts_around_255_round_trip() {
    for length in 235..=260 {
        let text = Value::string("a".repeat(length));
        assert_eq!(text.to_bytes().len(), length + if length <= 255 { 2 } else { 5 });
        for value in [
            Value::Binary(vec![1; length]),
            Value::symbol("a".repeat(length)),
            Value::List(vec![Value::Null; length]),
            Value::Array(vec![Value::Null; length]),
            Value::Array(vec![Value::UByte(1); length]),
            Value::Map(vec![(Value::Null, Value::Null); length / 2]),
            Value::Map(vec![(Value::Null, Value::List(vec![text.clone()]))]),
            text,
        ] {
            assert_eq!(decoded(&value.to_bytes()), Ok(value));
        }
    }
}

#[test]
fn malformed_values_are_refused() {
    let cases: [(&[u8], DecodeError); _] = [
        (b"\x01", DecodeError::UnknownType(0x01)),
        (b"\x57\0", DecodeError::UnknownType(0x57)),
        (b"\0\x40\x40", DecodeError::Invalid("descriptor")),
        (b"\xc1\x02\x01\x40", DecodeError::Invalid("map: a key has no value")),
        // An element must not extend past its list.
        (b"\xc0\x02\x01\x50\x01", DecodeError::Truncated),
        (b"\xb0\xff\xff\xff\xffx", DecodeError::Truncated),
        (b"\xd0\xff\xff\xff\xff\0\0\0\x01\x40", DecodeError::Truncated),
        (b"\xd0\0\0\0\x05\xff\xff\xff\xff\x40", DecodeError::Truncated),
        (b"\xd1\0\0\0\x05\xff\xff\xff\xfe\x40", DecodeError::Truncated),
        // Nulls in an array take no bytes, so only the limit on values stops these four billion.
        (b"\xf0\0\0\0\x05\xff\xff\xff\xff\x40", DecodeError::TooMany),
    ];
    for (bytes, error) in cases {
        assert_eq!(decoded(bytes), Err(error), "{bytes:x?}");
    }
}

#[test]
fn nesting_is_limited() {
    let wrappers: [fn(Value) -> Value; _] = [
        |value| Value::List(vec![value]),
        |value| Value::Map(vec![(Value::Null, value)]),
        |value| Value::Array(vec![value]),
        |value| Value::described(1, value),
    ];
    for wrap in wrappers {
        let deepest = (0..DEPTH_MAX).fold(Value::Null, |value, _| wrap(value));
        assert_eq!(decoded(&deepest.to_bytes()).as_ref(), Ok(&deepest));
        assert_eq!(decoded(&wrap(deepest).to_bytes()), Err(DecodeError::TooDeep));
    }
    let descriptors = vec![0; 100_000];
    assert!(decoded(&descriptors).is_err());
    assert_eq!(skip(&mut &descriptors[..]), Err(DecodeError::Truncated));
}

#[test]
fn the_number_of_values_is_limited_across_containers() {
    let nulls = |count| vec![Value::Null; count];
    assert!(decoded(&Value::List(nulls(VALUES_MAX)).to_bytes()).is_ok());
    let halves = Value::List(vec![Value::Array(nulls(VALUES_MAX / 2)); 2]);
    for value in [Value::List(nulls(VALUES_MAX + 1)), halves] {
        assert_eq!(decoded(&value.to_bytes()).err(), Some(DecodeError::TooMany));
    }
}

proptest! {
    #![proptest_config(seeded(1000))]

    #[test]
    fn values_round_trip(value in values(), cut: prop::sample::Index) {
        let bytes = value.to_bytes();
        prop_assert_eq!(decoded(&bytes), Ok(value));
        let followed = [&bytes[..], b"\x40"].concat();
        prop_assert_eq!(skip(&mut &followed[..]), Ok(&bytes[..]));
        prop_assert_eq!(decoded(&bytes[..cut.index(bytes.len())]), Err(DecodeError::Truncated));
    }

    #[test]
    fn arbitrary_bytes_never_panic(
        value in values(),
        at: prop::sample::Index,
        noise in vec(any::<u8>(), 1..4),
    ) {
        let mut bytes = value.to_bytes().to_vec();
        let at = at.index(bytes.len());
        bytes.splice(at..=at, noise);
        if let Ok(value) = decode(&mut &bytes[..]) {
            // Compare encodings, because the value may contain NaN.
            prop_assert_eq!(decoded(&value.to_bytes()).unwrap().to_bytes(), value.to_bytes());
        }
    }
}
