//! Encodes AMQP 1.0 values in their shortest form. The functions let hot paths encode without building a
//! [`Value`].

use bytes::{BufMut, Bytes, BytesMut};

use super::value::{Descriptor, Value};

impl Value {
    /// Appends the value's encoding.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Bool(value) => boolean(*value, out),
            Self::UInt(number) => uint(*number, out),
            Self::ULong(number) => ulong(*number, out),
            Self::Int(number @ -128..=127) => out.put_slice(&[0x54, number.to_le_bytes()[0]]),
            Self::Long(number @ -128..=127) => out.put_slice(&[0x55, number.to_le_bytes()[0]]),
            Self::Binary(bytes) => binary(bytes, out),
            Self::String(text) => string(text, out),
            Self::Symbol(text) => symbol(text, out),
            Self::List(elements) if elements.is_empty() => out.put_u8(0x45),
            Self::Described(described) => {
                put_descriptor(&described.descriptor, out);
                described.value.encode(out);
            }
            other => {
                let start = out.len();
                other.put_constructor(out);
                other.put_content(out);
                shorten(start, out);
            }
        }
    }

    /// Returns the value's encoding.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.encode(&mut out);
        out.freeze()
    }

    /// Appends the type code that fits every value of the type, as the elements of an array need.
    fn put_constructor(&self, out: &mut BytesMut) {
        out.put_u8(match self {
            Self::Null => 0x40,
            Self::Bool(_) => 0x56,
            Self::UByte(_) => 0x50,
            Self::UShort(_) => 0x60,
            Self::UInt(_) => 0x70,
            Self::ULong(_) => 0x80,
            Self::Byte(_) => 0x51,
            Self::Short(_) => 0x61,
            Self::Int(_) => 0x71,
            Self::Long(_) => 0x81,
            Self::Float(_) => 0x72,
            Self::Double(_) => 0x82,
            Self::Decimal32(_) => 0x74,
            Self::Decimal64(_) => 0x84,
            Self::Decimal128(_) => 0x94,
            Self::Char(_) => 0x73,
            Self::Timestamp(_) => 0x83,
            Self::Uuid(_) => 0x98,
            Self::Binary(_) => 0xb0,
            Self::String(_) => 0xb1,
            Self::Symbol(_) => 0xb3,
            Self::List(_) => 0xd0,
            Self::Map(_) => 0xd1,
            Self::Array(_) => 0xf0,
            Self::Described(described) => {
                put_descriptor(&described.descriptor, out);
                return described.value.put_constructor(out);
            }
        });
    }

    fn put_content(&self, out: &mut BytesMut) {
        match self {
            Self::Null => {}
            Self::Bool(value) => out.put_u8((*value).into()),
            Self::UByte(number) => out.put_u8(*number),
            Self::UShort(number) => out.put_u16(*number),
            Self::UInt(number) => out.put_u32(*number),
            Self::ULong(number) => out.put_u64(*number),
            Self::Byte(number) => out.put_i8(*number),
            Self::Short(number) => out.put_i16(*number),
            Self::Int(number) => out.put_i32(*number),
            Self::Long(number) | Self::Timestamp(number) => out.put_i64(*number),
            Self::Float(number) => out.put_f32(*number),
            Self::Double(number) => out.put_f64(*number),
            Self::Decimal32(bytes) => out.put_slice(bytes),
            Self::Decimal64(bytes) => out.put_slice(bytes),
            Self::Decimal128(bytes) | Self::Uuid(bytes) => out.put_slice(bytes),
            Self::Char(character) => out.put_u32((*character).into()),
            Self::Binary(bytes) => put_sized(bytes, out),
            Self::String(text) | Self::Symbol(text) => put_sized(text.as_bytes(), out),
            Self::List(elements) => put_compound(out, |out| {
                elements.iter().for_each(|element| element.encode(out));
                elements.len()
            }),
            Self::Map(entries) => put_compound(out, |out| {
                entries.iter().flat_map(|(key, value)| [key, value]).for_each(|element| element.encode(out));
                entries.len() * 2
            }),
            Self::Array(elements) => put_compound(out, |out| {
                elements.first().unwrap_or(&Self::Symbol(String::new())).put_constructor(out);
                elements.iter().for_each(|element| element.put_content(out));
                elements.len()
            }),
            Self::Described(described) => described.value.put_content(out),
        }
    }
}

/// Appends a null.
pub fn null(out: &mut BytesMut) {
    out.put_u8(0x40);
}

/// Appends a boolean.
pub fn boolean(value: bool, out: &mut BytesMut) {
    out.put_u8(if value { 0x41 } else { 0x42 });
}

/// Appends a 32-bit unsigned integer.
pub fn uint(number: u32, out: &mut BytesMut) {
    match number.to_be_bytes() {
        [0, 0, 0, 0] => out.put_u8(0x43),
        [0, 0, 0, small] => out.put_slice(&[0x52, small]),
        [a, b, c, d] => out.put_slice(&[0x70, a, b, c, d]),
    }
}

fn ulong(number: u64, out: &mut BytesMut) {
    match u8::try_from(number) {
        Ok(0) => out.put_u8(0x44),
        Ok(small) => out.put_slice(&[0x53, small]),
        Err(_) => {
            out.put_u8(0x80);
            out.put_u64(number);
        }
    }
}

/// Appends binary data.
pub fn binary(bytes: &[u8], out: &mut BytesMut) {
    put_length(0xa0, bytes.len(), out);
    out.put_slice(bytes);
}

/// Appends a string.
pub fn string(text: &str, out: &mut BytesMut) {
    put_length(0xa1, text.len(), out);
    out.put_slice(text.as_bytes());
}

/// Appends a symbol.
pub fn symbol(text: &str, out: &mut BytesMut) {
    put_length(0xa3, text.len(), out);
    out.put_slice(text.as_bytes());
}

/// Appends the start of a data section, which `length` bytes of payload must follow.
pub fn data_prefix(length: usize, out: &mut BytesMut) {
    descriptor(super::descriptor::DATA, out);
    put_length(0xa0, length, out);
}

/// Appends a numeric descriptor, which the described value must follow.
pub fn descriptor(code: u64, out: &mut BytesMut) {
    out.put_u8(0);
    ulong(code, out);
}

/// Appends a list. `elements` appends its elements and returns their number.
pub fn list(out: &mut BytesMut, elements: impl FnOnce(&mut BytesMut) -> usize) {
    let start = out.len();
    out.put_u8(0xd0);
    put_compound(out, elements);
    shorten(start, out);
}

/// Appends a map. `entries` appends its keys and values, and returns the number of pairs.
pub fn map(out: &mut BytesMut, entries: impl FnOnce(&mut BytesMut) -> usize) {
    let start = out.len();
    out.put_u8(0xd1);
    put_compound(out, |out| entries(out) * 2);
    shorten(start, out);
}

fn put_descriptor(of: &Descriptor, out: &mut BytesMut) {
    match of {
        Descriptor::Code(code) => descriptor(*code, out),
        Descriptor::Name(name) => {
            out.put_u8(0);
            symbol(name, out);
        }
    }
}

fn put_length(short_code: u8, length: usize, out: &mut BytesMut) {
    match u8::try_from(length) {
        Ok(length) => out.put_slice(&[short_code, length]),
        Err(_) => {
            out.put_u8(short_code | 0x10);
            out.put_u32(to_u32(length));
        }
    }
}

fn put_sized(bytes: &[u8], out: &mut BytesMut) {
    out.put_u32(to_u32(bytes.len()));
    out.put_slice(bytes);
}

fn put_compound(out: &mut BytesMut, elements: impl FnOnce(&mut BytesMut) -> usize) {
    let start = out.len();
    out.put_u64(0);
    let count = elements(out);
    let size = out.len() - start - 4;
    if let Some(mut prefix) = out.get_mut(start..start + 8) {
        prefix.put_u32(to_u32(size));
        prefix.put_u32(to_u32(count));
    }
}

/// Rewrites the list, map or array that ends the buffer in its short form, if it fits.
fn shorten(start: usize, out: &mut BytesMut) {
    let Some(encoded) = out.get_mut(start..) else { return };
    if let [code @ (0xd0 | 0xd1 | 0xf0), 0, 0, 0, size, 0, 0, 0, count, ..] = *encoded {
        encoded.copy_within(9.., 3);
        (&mut *encoded).put_slice(&[code - 0x10, size - 3, count]);
        out.truncate(out.len() - 6);
    }
}

/// Messages have at most 512 MiB, so every length fits.
fn to_u32(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}
