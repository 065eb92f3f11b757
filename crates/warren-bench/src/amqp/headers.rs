//! The headers that `warren bench run` adds to messages: fixed ones, and one that holds a key.

use clap::Args;

use crate::amqp::wire::Field;
use crate::error::BenchError;

/// The width of a key. It is fixed, so that a key can be written into a prebuilt message.
pub(crate) const KEY_DIGITS: usize = 9;
/// The number of keys that fit in [`KEY_DIGITS`].
const KEYS_MAX: u64 = 1_000_000_000;
/// A prime above [`KEYS_MAX`]. Multiplying by it modulo any number of keys is a permutation.
const SHUFFLE_FACTOR: u64 = 2_654_435_761;

/// Options for message headers.
#[derive(Clone, Debug, Args)]
pub(crate) struct HeaderArguments {
    /// A header to add to every message. Integers, true and false are sent with their types. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// Give messages one of N keys in turn, and check the delivery order per key instead of per queue.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    keys: Option<u64>,
    /// The header that holds the key, a string of nine digits.
    #[arg(long, value_name = "NAME", default_value = "key", requires = "keys")]
    key_header: String,
    /// Use the keys in a fixed, scattered order instead of ascending order.
    #[arg(long, requires = "keys")]
    shuffle_keys: bool,
}

/// The headers of a run's messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Headers {
    /// The headers that are the same in every message.
    pub(crate) fixed: Vec<(String, Field)>,
    /// The header that holds the key, if messages have keys.
    pub(crate) keys: Option<Keys>,
}

/// The keys of a run's messages. Each producer cycles through all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Keys {
    /// The name of the header that holds the key.
    pub(crate) header: String,
    /// The number of keys, at least 1.
    pub(crate) count: u64,
    is_shuffled: bool,
}

impl HeaderArguments {
    /// Validates the options.
    pub(crate) fn headers(&self) -> Result<Headers, BenchError> {
        let fixed = self.header.iter().map(|text| Field::parse_named("--header", text));
        let keys = self.keys.map(|count| Keys {
            header: self.key_header.clone(),
            count,
            is_shuffled: self.shuffle_keys,
        });
        Ok(Headers { fixed: fixed.collect::<Result<_, _>>()?, keys })
    }
}

impl Headers {
    /// Returns a usage error if there are any headers, for protocols whose messages do not carry them.
    pub(crate) fn require_none(&self) -> Result<(), BenchError> {
        if *self == Self::default() {
            return Ok(());
        }
        Err(BenchError::Usage("--header and --keys are supported only with AMQP 0-9-1".to_owned()))
    }
}

impl Keys {
    /// Returns the key of a producer's message number `sequence`.
    #[inline]
    pub(crate) fn key(&self, sequence: u64) -> [u8; KEY_DIGITS] {
        let index = sequence % self.count;
        let mut number = if self.is_shuffled { index * SHUFFLE_FACTOR % self.count } else { index };
        let mut digits = [b'0'; KEY_DIGITS];
        for digit in digits.iter_mut().rev() {
            *digit += (number % 10) as u8;
            number /= 10;
        }
        digits
    }
}

impl Field {
    /// Parses the `NAME=VALUE` that was given for `option`. Integers and booleans keep their types.
    pub(crate) fn parse_named(option: &str, text: &str) -> Result<(String, Self), BenchError> {
        let (name, value) = text
            .split_once('=')
            .ok_or_else(|| BenchError::Usage(format!("invalid {option} '{text}': expected NAME=VALUE")))?;
        let field = match (value, value.parse()) {
            (_, Ok(number)) => Self::Integer(number),
            ("true", Err(_)) => Self::Bool(true),
            ("false", Err(_)) => Self::Bool(false),
            (text, Err(_)) => Self::Text(text.to_owned()),
        };
        Ok((name.to_owned(), field))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::amqp::wire::{Envelope, Template};
    use crate::message::Message as _;
    use crate::stamp::Stamp;

    fn keys(count: u64, is_shuffled: bool) -> Keys {
        Keys { header: "key".to_owned(), count, is_shuffled }
    }

    #[test]
    fn shuffling_permutes_the_keys() {
        let cycle = |keys: Keys| (1_000..2_000).map(|sequence| keys.key(sequence)).collect::<Vec<_>>();
        let (ascending, mut shuffled) = (cycle(keys(1_000, false)), cycle(keys(1_000, true)));
        assert_eq!([ascending[0], ascending[999]], [*b"000000000", *b"000000999"]);
        assert_ne!(shuffled, ascending);
        shuffled.sort_unstable();
        assert_eq!(shuffled, ascending);
    }

    #[test]
    fn a_keyed_message_equals_one_with_the_key_as_a_fixed_header() {
        let message = |headers, keys| {
            let envelope = Envelope { persistent: true, headers, keys, ..Envelope::default() };
            let mut out = vec![7; 10];
            Template::new(1, &envelope, 16, 4_096)
                .put(&mut out, Stamp { run: 1, producer: 2, sequence: 1_234, sent_ns: 4 });
            out
        };
        let other = ("other".to_owned(), Field::Integer(5));
        let key = ("key".to_owned(), Field::Text("000000234".to_owned()));
        assert_eq!(message(vec![other.clone()], Some(keys(1_000, false))), message(vec![other, key], None));
    }
}
