//! Reads booleans and integers in every form in which clients write them.
//!
//! Client libraries format values as their language does: Python and .NET write `True`, and JavaScript picks the
//! smallest type that holds a number. Declaration arguments are typed, as in RabbitMQ, and use [`table::integer`].

use std::str::FromStr;

use crate::table::{self, AMQPValue};

/// Parses `true` or `false` in any letter case.
///
/// `1` and `0` are not booleans. RabbitMQ ignores them, so `requeue:0` must not start to discard messages.
#[must_use]
pub fn parse_boolean(text: impl AsRef<[u8]>) -> Option<bool> {
    let is = |word: &[u8]| text.as_ref().trim_ascii().eq_ignore_ascii_case(word);
    if is(b"true") { Some(true) } else { is(b"false").then_some(false) }
}

/// Parses a decimal integer, which may have surrounding spaces or a zero fraction, as in `5000.0`.
#[must_use]
pub fn parse_integer<N: FromStr>(text: impl AsRef<[u8]>) -> Option<N> {
    let text = str::from_utf8(text.as_ref()).ok()?.trim();
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    whole.parse().ok().filter(|_| fraction.bytes().all(|digit| digit == b'0'))
}

/// Converts a double to an integer if it represents one exactly.
#[must_use]
pub fn double_to_integer(number: f64) -> Option<i64> {
    // Below this value, doubles represent every integer exactly.
    const EXACT_INTEGER_LIMIT: f64 = 9_007_199_254_740_992.0;
    #[expect(clippy::cast_possible_truncation, reason = "an integer within range")]
    (number.fract() == 0.0 && number.abs() < EXACT_INTEGER_LIMIT).then_some(number as i64)
}

/// Reads a boolean header. STOMP and MQTT clients can only send it as text.
#[must_use]
pub fn boolean(value: &AMQPValue) -> Option<bool> {
    match value {
        AMQPValue::Boolean(flag) => Some(*flag),
        other => parse_boolean(text(other)?),
    }
}

/// Reads an integer header: an integer of any width, a float without a fraction, or text.
#[must_use]
pub fn integer(value: &AMQPValue) -> Option<i64> {
    match value {
        AMQPValue::Float(number) => double_to_integer((*number).into()),
        AMQPValue::Double(number) => double_to_integer(*number),
        other => table::integer(other).or_else(|| parse_integer(text(other)?)),
    }
}

fn text(value: &AMQPValue) -> Option<&[u8]> {
    match value {
        AMQPValue::LongString(text) => Some(text.as_bytes()),
        AMQPValue::ShortString(text) => Some(text.as_str().as_bytes()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_ignore_letter_case_and_nothing_else_is_a_boolean() {
        for (texts, expected) in [
            (["true", "True", " TRUE "], Some(true)),
            (["false", "False", "FALSE"], Some(false)),
            (["", "0", "truest"], None),
        ] {
            for text in texts {
                assert_eq!(boolean(&AMQPValue::LongString(text.into())), expected, "{text}");
            }
        }
    }

    #[test]
    fn integers_are_never_rounded_or_wrapped() {
        for text in ["7", "+7", " 007 ", "7.0", "7.000"] {
            assert_eq!(parse_integer::<u8>(text), Some(7), "{text}");
        }
        for text in ["", ".0", "7.5", "7.0.0", "-7", "256", "7s"] {
            assert_eq!(parse_integer::<u8>(text), None, "{text}");
        }
        for number in [7.5, 1e300, f64::NAN, f64::INFINITY] {
            assert_eq!(integer(&AMQPValue::Double(number)), None, "{number}");
        }
    }
}
