//! Decodes AMQP 1.0 values. Nothing is allocated for a length or count before the bytes are known to exist, and
//! both the nesting and the number of values are limited.

use super::value::{Described, Descriptor, Value};

/// The maximum nesting of lists, maps, arrays and described values.
pub const DEPTH_MAX: usize = 32;
/// The maximum number of values in one performative or message section. Message bodies are not decoded, so it
/// does not apply to them.
pub const VALUES_MAX: usize = 65_536;
/// How far the number of values may exceed the number of encoded bytes. The elements of an array can have no bytes at
/// all, and a few bytes must not expand to many values.
pub const EMPTY_VALUES_MAX: usize = 256;
/// The maximum length of a symbolic descriptor. Each element of an array has a copy.
const NAME_MAX_BYTES: usize = 255;

/// An error in an encoded value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain each variant")]
pub enum DecodeError {
    #[error("a value is truncated")]
    Truncated,
    #[error("unknown type code {0:#04x}")]
    UnknownType(u8),
    #[error("invalid {0}")]
    Invalid(&'static str),
    #[error("values are nested more than {DEPTH_MAX} deep")]
    TooDeep,
    #[error("more than {VALUES_MAX} values, or far more values than bytes")]
    TooMany,
}

/// Decodes the value at the front of `input`, and advances `input` past it.
///
/// # Errors
/// Returns a [`DecodeError`] if the value is malformed or exceeds a limit.
pub fn decode(input: &mut &[u8]) -> Result<Value, DecodeError> {
    Decoder { values_left: VALUES_MAX.min(input.len() + EMPTY_VALUES_MAX) }.value(input, DEPTH_MAX)
}

struct Decoder {
    values_left: usize,
}

impl Decoder {
    fn value(&mut self, input: &mut &[u8], depth: usize) -> Result<Value, DecodeError> {
        match byte(input)? {
            0 => {
                let descriptor = descriptor(input)?;
                self.spend(1)?;
                let value = self.value(input, deeper(depth)?)?;
                Ok(Value::Described(Box::new(Described { descriptor, value })))
            }
            code => self.with_type(code, input, depth),
        }
    }

    fn with_type(&mut self, code: u8, input: &mut &[u8], depth: usize) -> Result<Value, DecodeError> {
        let mut content = content(code, input)?;
        let input = &mut content;
        Ok(match code {
            0x40 => Value::Null,
            0x41 | 0x42 => Value::Bool(code == 0x41),
            0x43 => Value::UInt(0),
            0x44 => Value::ULong(0),
            0x45 => Value::List(Vec::new()),
            0x50 => Value::UByte(byte(input)?),
            0x51 => Value::Byte(byte(input)?.cast_signed()),
            0x52 => Value::UInt(byte(input)?.into()),
            0x53 => Value::ULong(byte(input)?.into()),
            0x54 => Value::Int(byte(input)?.cast_signed().into()),
            0x55 => Value::Long(byte(input)?.cast_signed().into()),
            0x56 => Value::Bool(byte(input)? != 0),
            0x60 => Value::UShort(u16::from_be_bytes(fixed(input)?)),
            0x61 => Value::Short(i16::from_be_bytes(fixed(input)?)),
            0x70 => Value::UInt(u32::from_be_bytes(fixed(input)?)),
            0x71 => Value::Int(i32::from_be_bytes(fixed(input)?)),
            0x72 => Value::Float(f32::from_be_bytes(fixed(input)?)),
            0x73 => {
                let character = char::from_u32(u32::from_be_bytes(fixed(input)?));
                Value::Char(character.unwrap_or(char::REPLACEMENT_CHARACTER))
            }
            0x74 => Value::Decimal32(fixed(input)?),
            0x80 => Value::ULong(u64::from_be_bytes(fixed(input)?)),
            0x81 => Value::Long(i64::from_be_bytes(fixed(input)?)),
            0x82 => Value::Double(f64::from_be_bytes(fixed(input)?)),
            0x83 => Value::Timestamp(i64::from_be_bytes(fixed(input)?)),
            0x84 => Value::Decimal64(fixed(input)?),
            0x94 => Value::Decimal128(fixed(input)?),
            0x98 => Value::Uuid(fixed(input)?),
            0xa0 | 0xb0 => Value::Binary(input.to_vec()),
            0xa1 | 0xb1 => text(input, Value::String),
            0xa3 | 0xb3 => text(input, Value::Symbol),
            0xc0 | 0xd0 => Value::List(self.elements(code, input, deeper(depth)?)?),
            0xc1 | 0xd1 => {
                let mut elements = self.elements(code, input, deeper(depth)?)?.into_iter();
                if elements.len() % 2 != 0 {
                    return Err(DecodeError::Invalid("map: a key has no value"));
                }
                Value::Map(std::iter::from_fn(|| elements.next().zip(elements.next())).collect())
            }
            0xe0 | 0xf0 => Value::Array(self.array(code, input, deeper(depth)?)?),
            other => return Err(DecodeError::UnknownType(other)),
        })
    }

    fn elements(&mut self, code: u8, input: &mut &[u8], depth: usize) -> Result<Vec<Value>, DecodeError> {
        let count = length(code, input)?;
        if count > input.len() {
            return Err(DecodeError::Truncated);
        }
        self.spend(count)?;
        let mut elements = Vec::with_capacity(count);
        for _ in 0..count {
            elements.push(self.value(input, depth)?);
        }
        Ok(elements)
    }

    fn array(&mut self, code: u8, input: &mut &[u8], depth: usize) -> Result<Vec<Value>, DecodeError> {
        let count = length(code, input)?;
        if count == 0 {
            return Ok(Vec::new());
        }
        self.spend(count)?;
        let (descriptor, code, depth) = match byte(input)? {
            0 => (Some(descriptor(input)?), byte(input)?, deeper(depth)?),
            code => (None, code, depth),
        };
        match &descriptor {
            Some(Descriptor::Name(name)) => self.spend(count * (1 + name.len() / size_of::<Value>()))?,
            Some(Descriptor::Code(_)) => self.spend(count)?,
            None => {}
        }
        let mut elements = Vec::new();
        for _ in 0..count {
            let value = self.with_type(code, input, depth)?;
            elements.push(match descriptor.clone() {
                Some(descriptor) => Value::Described(Box::new(Described { descriptor, value })),
                None => value,
            });
        }
        Ok(elements)
    }

    fn spend(&mut self, values: usize) -> Result<(), DecodeError> {
        self.values_left = self.values_left.checked_sub(values).ok_or(DecodeError::TooMany)?;
        Ok(())
    }
}

fn deeper(depth: usize) -> Result<usize, DecodeError> {
    depth.checked_sub(1).ok_or(DecodeError::TooDeep)
}

fn text(bytes: &[u8], wrap: fn(String) -> Value) -> Value {
    String::from_utf8(bytes.to_vec()).map_or_else(|error| Value::Binary(error.into_bytes()), wrap)
}

/// Decodes the descriptor that follows a zero byte.
pub(super) fn descriptor(input: &mut &[u8]) -> Result<Descriptor, DecodeError> {
    let code = byte(input)?;
    let mut content = content(code, input)?;
    match code {
        0x44 => Ok(Descriptor::Code(0)),
        0x53 => Ok(Descriptor::Code(byte(&mut content)?.into())),
        0x80 => Ok(Descriptor::Code(u64::from_be_bytes(fixed(&mut content)?))),
        // Only symbols are valid names, but some clients send strings.
        0xa1 | 0xb1 | 0xa3 | 0xb3 if content.len() <= NAME_MAX_BYTES => match str::from_utf8(content) {
            Ok(name) => Ok(Descriptor::Name(name.to_owned())),
            Err(_) => Err(DecodeError::Invalid("descriptor")),
        },
        _ => Err(DecodeError::Invalid("descriptor")),
    }
}

/// Advances `input` past one value without decoding it, and returns its encoding.
pub(super) fn skip<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let (start, mut values) = (*input, 1_usize);
    while values > 0 {
        match byte(input)? {
            // A descriptor and a value follow.
            0 => values += 1,
            code => {
                content(code, input)?;
                values -= 1;
            }
        }
    }
    start.get(..start.len() - input.len()).ok_or(DecodeError::Truncated)
}

/// Returns the encoded keys and values of a map. Stops at the first malformed entry.
pub(super) fn raw_entries(mut map: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut open = || {
        let code = byte(&mut map).ok().filter(|code| matches!(code, 0xc1 | 0xd1))?;
        let mut entries = content(code, &mut map).ok()?;
        Some((length(code, &mut entries).ok()? / 2, entries))
    };
    let (count, mut entries) = open().unwrap_or_default();
    std::iter::from_fn(move || skip(&mut entries).ok().zip(skip(&mut entries).ok())).take(count)
}

/// Returns the bytes of an encoded binary, string or symbol.
pub(super) fn raw_bytes(mut encoded: &[u8]) -> Option<&[u8]> {
    let code = byte(&mut encoded).ok().filter(|code| matches!(code >> 4, 0xa | 0xb))?;
    content(code, &mut encoded).ok()
}

/// Takes the content of a value with this type code. The code's upper four bits determine the width.
fn content<'a>(code: u8, input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let size = match code >> 4 {
        0x4 => 0,
        width @ 0x5..=0x9 => 1 << (width - 0x5),
        0xa..=0xf => length(code, input)?,
        _ => return Err(DecodeError::UnknownType(code)),
    };
    input.split_off(..size).ok_or(DecodeError::Truncated)
}

/// Reads a size or a count, which has four bytes in the long form of a type and one in the short form.
fn length(code: u8, input: &mut &[u8]) -> Result<usize, DecodeError> {
    Ok(if code & 0x10 == 0 { byte(input)?.into() } else { u32::from_be_bytes(fixed(input)?) as usize })
}

fn byte(input: &mut &[u8]) -> Result<u8, DecodeError> {
    input.split_off_first().copied().ok_or(DecodeError::Truncated)
}

fn fixed<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], DecodeError> {
    let (bytes, rest) = input.split_first_chunk().ok_or(DecodeError::Truncated)?;
    *input = rest;
    Ok(*bytes)
}
