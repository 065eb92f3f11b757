//! The values that filters compare. As in RabbitMQ, the AMQP type does not matter within a kind: a timestamp
//! equals an integer, and a string equals a symbol or binary with the same bytes.

use std::cmp::Ordering;

use crate::amqp10::Value;

#[derive(Clone, Copy, Debug)]
pub(super) enum Scalar<'a> {
    /// SQL's NULL: a missing field, a value that filters cannot compare, or the result of invalid arithmetic.
    Unknown,
    Bool(bool),
    Integer(i128),
    /// Always finite.
    Float(f64),
    Bytes(&'a [u8]),
}

impl<'a> Scalar<'a> {
    pub(super) fn of(value: &'a Value) -> Self {
        match value {
            Value::Bool(value) => Self::Bool(*value),
            Value::Float(number) => Self::float((*number).into()),
            Value::Double(number) => Self::float(*number),
            Value::Char(character) => Self::Integer(u32::from(*character).into()),
            Value::Timestamp(ms) => Self::Integer((*ms).into()),
            Value::Uuid(bytes) => Self::Bytes(bytes),
            Value::Binary(bytes) => Self::Bytes(bytes),
            Value::String(text) | Value::Symbol(text) => Self::Bytes(text.as_bytes()),
            other => other.as_integer().map_or(Self::Unknown, Self::Integer),
        }
    }

    pub(super) fn float(number: f64) -> Self {
        if number.is_finite() { Self::Float(number) } else { Self::Unknown }
    }

    pub(super) fn is_unknown(self) -> bool {
        matches!(self, Self::Unknown)
    }

    pub(super) fn as_float(self) -> Option<f64> {
        match self {
            Self::Integer(number) => Some(number as f64),
            Self::Float(number) => Some(number),
            Self::Unknown | Self::Bool(_) | Self::Bytes(_) => None,
        }
    }

    /// Whether both values are known, of the same kind and equal.
    pub(super) fn equals(self, other: Self) -> bool {
        match (self, other) {
            (Self::Bool(left), Self::Bool(right)) => left == right,
            _ => self.order(other) == Some(Ordering::Equal),
        }
    }

    /// Orders two numbers or two byte strings.
    pub(super) fn order(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Bytes(left), Self::Bytes(right)) => Some(left.cmp(right)),
            (Self::Integer(left), Self::Integer(right)) => Some(left.cmp(&right)),
            (Self::Float(left), Self::Float(right)) => left.partial_cmp(&right),
            // The conversion to a float rounds, so a tie is decided on integers.
            (Self::Integer(left), Self::Float(right)) => {
                Some((left as f64).partial_cmp(&right)?.then(left.cmp(&(right as i128))))
            }
            (Self::Float(_), Self::Integer(_)) => other.order(self).map(Ordering::reverse),
            _ => None,
        }
    }
}
