//! Computes `erlang:phash2/1` of the terms as which RabbitMQ holds routing keys and header values. That function
//! is built on Bob Jenkins's lookup2, and has the same results in every Erlang release.

use warren_types::AMQPValue;

use crate::arguments::{bytes, integer, type_name};

const GOLDEN_RATIO: u32 = 0x9e37_79b9;

/// Each type of term is salted with a multiple of [`GOLDEN_RATIO`].
#[derive(Clone, Copy)]
enum Salt {
    SmallInteger = 1,
    EndOfList = 2,
    Atom = 3,
    Tuple = 9,
    LargeNegative = 10,
    LargePositive = 11,
    Float = 12,
    Binary = 13,
}

pub(super) fn of_bytes(bytes: &[u8]) -> u32 {
    Hash(0).binary(bytes).finish()
}

pub(super) fn of_strings(list: &[&str]) -> u32 {
    list.iter().fold(Hash(0), |hash, text| hash.binary(text.as_bytes())).end_of_list().finish()
}

/// Hashes a header's value. Only the first element of an array or table counts.
pub(super) fn of_field(value: &AMQPValue) -> u32 {
    let first = match value {
        AMQPValue::FieldArray(array) => array.as_slice().first().map(|first| Hash(0).element(first)),
        AMQPValue::FieldTable(table) => {
            table.inner().first_key_value().map(|(key, first)| Hash(0).entry(key.as_str(), first))
        }
        _ => None,
    };
    first.unwrap_or_else(|| Hash(0).value(value)).finish()
}

#[derive(Clone, Copy)]
struct Hash(u32);

impl Hash {
    fn finish(self) -> u32 {
        self.0 % (1 << 27)
    }

    fn value(self, value: &AMQPValue) -> Self {
        match value {
            AMQPValue::Void => self.atom("undefined"),
            AMQPValue::Boolean(flag) => self.atom(if *flag { "true" } else { "false" }),
            AMQPValue::Float(number) => self.float((*number).into()),
            AMQPValue::Double(number) => self.float(*number),
            AMQPValue::Timestamp(seconds) => self.integer((*seconds).into()),
            AMQPValue::DecimalValue(decimal) => {
                self.words(Salt::Tuple, 2, 0).integer(decimal.scale.into()).integer(decimal.value.into())
            }
            AMQPValue::FieldArray(array) => array.as_slice().iter().fold(self, Self::element).end_of_list(),
            AMQPValue::FieldTable(table) => table
                .inner()
                .iter()
                .fold(self, |hash, (key, value)| hash.entry(key.as_str(), value))
                .end_of_list(),
            other => match integer(other) {
                Some(number) => self.integer(number.into()),
                None => self.binary(bytes(other).unwrap_or_default()),
            },
        }
    }

    fn element(self, value: &AMQPValue) -> Self {
        self.words(Salt::Tuple, 2, 0).atom(type_name(value)).value(value)
    }

    fn entry(self, key: &str, value: &AMQPValue) -> Self {
        self.words(Salt::Tuple, 3, 0).binary(key.as_bytes()).atom(type_name(value)).value(value)
    }

    fn end_of_list(self) -> Self {
        if self.0 == 0 { Self(3_468_870_702) } else { self.words(Salt::EndOfList, 2, 0) }
    }

    /// An atom's name is hashed with Weinberger's function.
    fn atom(self, name: &str) -> Self {
        let hash = name.bytes().fold(0_u32, |hash, byte| {
            let hash = (hash << 4).wrapping_add(byte.into());
            let top = hash & 0xf000_0000;
            hash ^ top ^ (top >> 24)
        });
        if self.0 == 0 { Self(hash) } else { self.words(Salt::Atom, hash, 0) }
    }

    fn integer(self, number: i128) -> Self {
        let (low, high) = (number.unsigned_abs() as u32, (number.unsigned_abs() >> 32) as u32);
        match number {
            ..-0x800_0000 => self.words(Salt::LargeNegative, low, high),
            -0x800_0000..0 => {
                self.words(Salt::SmallInteger, low, 0).words(Salt::SmallInteger, low.wrapping_neg(), 0)
            }
            0..0x800_0000 => self.words(Salt::SmallInteger, low, 0),
            0x800_0000.. => self.words(Salt::LargePositive, low, high),
        }
    }

    fn float(self, number: f64) -> Self {
        // Both zeros have the same hash.
        let bits = if number == 0.0 { 0 } else { number.to_bits() };
        self.words(Salt::Float, (bits >> 32) as u32, bits as u32)
    }

    fn binary(self, bytes: &[u8]) -> Self {
        let initial = GOLDEN_RATIO.wrapping_mul(Salt::Binary as u32).wrapping_add(self.0);
        if bytes.is_empty() {
            return Self(initial);
        }
        let (blocks, rest) = bytes.as_chunks::<12>();
        let state = blocks
            .iter()
            .fold([GOLDEN_RATIO, GOLDEN_RATIO, initial], |state, block| mix(state, little_endian(block)));
        let [a, b, c] = little_endian(rest);
        let [.., hash] = mix(state, [a, b, (c << 8).wrapping_add(bytes.len() as u32)]);
        Self(hash)
    }

    fn words(self, salt: Salt, first: u32, second: u32) -> Self {
        let salt = GOLDEN_RATIO.wrapping_mul(salt as u32);
        let [.., hash] = mix([salt, salt, self.0], [first, second, 0]);
        Self(hash)
    }
}

/// Reads up to 12 bytes, padded with zeros.
fn little_endian(bytes: &[u8]) -> [u32; 3] {
    let number = bytes.iter().rev().fold(0_u128, |number, byte| (number << 8) | u128::from(*byte));
    [number as u32, (number >> 32) as u32, (number >> 64) as u32]
}

fn mix([a, b, c]: [u32; 3], [x, y, z]: [u32; 3]) -> [u32; 3] {
    let (mut a, mut b, mut c) = (a.wrapping_add(x), b.wrapping_add(y), c.wrapping_add(z));
    for (first, second, third) in [(13, 8, 13), (12, 16, 5), (3, 10, 15)] {
        a = a.wrapping_sub(b).wrapping_sub(c) ^ (c >> first);
        b = b.wrapping_sub(c).wrapping_sub(a) ^ (a << second);
        c = c.wrapping_sub(a).wrapping_sub(b) ^ (b >> third);
    }
    [a, b, c]
}
