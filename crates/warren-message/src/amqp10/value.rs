//! The values of the AMQP 1.0 type system (part 1 of the specification).

use super::descriptor;

/// A value of any AMQP 1.0 type.
#[derive(Clone, Debug, Default, PartialEq)]
#[allow(missing_docs, reason = "the specification's types")]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    UByte(u8),
    UShort(u16),
    UInt(u32),
    ULong(u64),
    Byte(i8),
    Short(i16),
    Int(i32),
    Long(i64),
    Float(f32),
    Double(f64),
    Decimal32([u8; 4]),
    Decimal64([u8; 8]),
    Decimal128([u8; 16]),
    Char(char),
    /// Milliseconds since the Unix epoch.
    Timestamp(i64),
    Uuid([u8; 16]),
    /// Binary data. A string or symbol that is not valid UTF-8 is decoded as this too.
    Binary(Vec<u8>),
    String(String),
    Symbol(String),
    List(Vec<Value>),
    Map(Vec<(Value, Value)>),
    /// Values of one type. If they are described, they have the same descriptor.
    Array(Vec<Value>),
    Described(Box<Described>),
}

/// A value with a descriptor that gives it a meaning.
#[derive(Clone, Debug, PartialEq)]
pub struct Described {
    /// The descriptor.
    pub descriptor: Descriptor,
    /// The value.
    pub value: Value,
}

/// The descriptor of a described value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Descriptor {
    /// A numeric descriptor.
    Code(u64),
    /// A symbolic descriptor.
    Name(String),
}

impl Descriptor {
    /// Returns the numeric descriptor, which is also known for the names of standard types.
    #[must_use]
    pub fn code(&self) -> Option<u64> {
        match self {
            Self::Code(code) => Some(*code),
            Self::Name(name) => descriptor::code_of(name),
        }
    }
}

impl Value {
    /// Creates a string.
    pub fn string(text: impl Into<String>) -> Self {
        Self::String(text.into())
    }

    /// Creates a symbol.
    pub fn symbol(text: impl Into<String>) -> Self {
        Self::Symbol(text.into())
    }

    /// Creates a value with a numeric descriptor.
    #[must_use]
    pub fn described(code: u64, value: Self) -> Self {
        Self::Described(Box::new(Described { descriptor: Descriptor::Code(code), value }))
    }

    /// Creates a described list. Trailing nulls are omitted.
    #[must_use]
    pub fn composite(code: u64, mut fields: Vec<Self>) -> Self {
        while fields.pop_if(|field| matches!(field, Self::Null)).is_some() {}
        Self::described(code, Self::List(fields))
    }

    /// Returns the text of a string or symbol.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) | Self::Symbol(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the value of an integer of any width.
    #[must_use]
    pub fn as_integer(&self) -> Option<i128> {
        Some(match *self {
            Self::UByte(number) => number.into(),
            Self::UShort(number) => number.into(),
            Self::UInt(number) => number.into(),
            Self::ULong(number) => number.into(),
            Self::Byte(number) => number.into(),
            Self::Short(number) => number.into(),
            Self::Int(number) => number.into(),
            Self::Long(number) => number.into(),
            _ => return None,
        })
    }

    /// Returns the numeric descriptor of a described value.
    #[must_use]
    pub fn code(&self) -> Option<u64> {
        match self {
            Self::Described(described) => described.descriptor.code(),
            _ => None,
        }
    }

    /// Looks up a string or symbol key in a map.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Self> {
        let Self::Map(entries) = self else { return None };
        entries.iter().find(|(name, _)| name.as_str() == Some(key)).map(|(_, value)| value)
    }
}
