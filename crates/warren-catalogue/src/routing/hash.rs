//! The `x-consistent-hash` exchange, as in RabbitMQ's plugin. It routes each message to one
//! destination, chosen by hashing the routing key, a header or a property. The binding key is the
//! destination's weight.
//!
//! It uses weighted rendezvous hashing: each destination gets a score from the message's hash and
//! its own identity, and the best score wins. Adding or removing a destination moves only that
//! destination's share. All nodes must choose the same destination, so the result uses only integer
//! arithmetic, and does not depend on the order of binding, which snapshots do not preserve.

use std::collections::BTreeMap;

use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode};

use super::{HashedProperty, Target};
use crate::arguments::{bytes, format_value, term};
use crate::binding_key::BindingKey;
use crate::names::amqp_error;

const HASH_HEADER: &str = "hash-header";
const HASH_PROPERTY: &str = "hash-property";
const WEIGHT_MAX: i64 = 10_000;

/// Hashes parts of a message with FNV-1a and a final mix. The result must be the same on every node
/// and in every release.
pub(super) fn stable_hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for part in parts {
        for byte in part {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        // The separator keeps `a`, `b` apart from `ab`.
        hash = (hash ^ 0x1ff).wrapping_mul(0x0100_0000_01b3);
    }
    mix(hash)
}

// The SplitMix64 finalizer: each input bit flips about half of the output bits.
fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// The part of a message that is hashed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum HashOn {
    #[default]
    RoutingKeys,
    Header(String),
    Property(HashedProperty),
}

impl HashOn {
    /// Parses the exchange's `hash-header` and `hash-property` arguments.
    ///
    /// # Errors
    /// Returns a 406 error if both are set (`hash-header and hash-property are mutually exclusive`), or if
    /// the property cannot be hashed (`Unsupported property: …`).
    pub(super) fn parse(arguments: &FieldTable) -> Result<Self, AmqpError> {
        let invalid = |text: String| Err(amqp_error(ReplyCode::PreconditionFailed, text));
        match (arguments.inner().get(HASH_HEADER), arguments.inner().get(HASH_PROPERTY)) {
            (None, None) => Ok(Self::RoutingKeys),
            (Some(_), Some(_)) => invalid("hash-header and hash-property are mutually exclusive".to_owned()),
            (Some(header), None) => Ok(Self::Header(format_value(header))),
            (None, Some(property)) => match bytes(property) {
                Some(b"message_id") => Ok(Self::Property(HashedProperty::MessageId)),
                Some(b"correlation_id") => Ok(Self::Property(HashedProperty::CorrelationId)),
                Some(b"timestamp") => Ok(Self::Property(HashedProperty::Timestamp)),
                Some(_) | None => invalid(format!("Unsupported property: {}", format_value(property))),
            },
        }
    }

    /// Hashes a header's value. All messages without the header get the same hash.
    pub(super) fn hash_header(value: Option<&AMQPValue>) -> u64 {
        match value {
            Some(value) => stable_hash([b"value".as_slice(), format_value(value).as_bytes()]),
            None => stable_hash([b"undefined".as_slice()]),
        }
    }

    /// Like [`Self::hash_header`], for a property.
    pub(super) fn hash_property(value: Option<&[u8]>) -> u64 {
        match value {
            Some(value) => stable_hash([b"value".as_slice(), value]),
            None => stable_hash([b"undefined".as_slice()]),
        }
    }
}

/// The destinations of an exchange with their weights.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConsistentHash {
    pub(super) on: HashOn,
    targets: BTreeMap<Target, Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    identity: u64,
    /// The number of bindings with each weight. The lowest weight applies, regardless of the order
    /// of binding.
    weights: BTreeMap<u32, u32>,
}

impl ConsistentHash {
    pub(super) fn new(arguments: &FieldTable) -> Self {
        // Invalid arguments are refused when the exchange is declared.
        Self { on: HashOn::parse(arguments).unwrap_or_default(), targets: BTreeMap::new() }
    }

    /// Adds a binding.
    ///
    /// # Errors
    /// Returns a 406 error if the binding key is not an integer from 1 to 10,000.
    pub(super) fn insert(&mut self, key: &BindingKey) -> Result<(), AmqpError> {
        let weight = weight(&key.routing_key)?;
        let entry = self
            .targets
            .entry(key.target.clone())
            .or_insert_with(|| Entry { identity: identity(&key.target), weights: BTreeMap::new() });
        *entry.weights.entry(weight).or_default() += 1;
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &BindingKey) {
        let (Ok(weight), Some(entry)) = (weight(&key.routing_key), self.targets.get_mut(&key.target)) else {
            return;
        };
        if let Some(count) = entry.weights.get_mut(&weight) {
            *count -= 1;
            if *count == 0 {
                entry.weights.remove(&weight);
            }
        }
        if entry.weights.is_empty() {
            self.targets.remove(&key.target);
        }
    }

    pub(super) fn pick(&self, hash: u64) -> Option<&Target> {
        let mut best: Option<(&Target, u64, u64)> = None;
        for (target, entry) in &self.targets {
            let weight = entry.weights.keys().next().copied().map_or(1, u64::from);
            let cost = cost(mix(hash ^ entry.identity));
            // Compares cost / weight by cross-multiplying. The products are below 2^38 times
            // 10,000.
            if best.is_none_or(|(_, other, weight_of_other)| cost * weight_of_other < other * weight) {
                best = Some((target, cost, weight));
            }
        }
        best.map(|(target, ..)| target)
    }
}

fn weight(key: &str) -> Result<u32, AmqpError> {
    let invalid = |text: String| Err(amqp_error(ReplyCode::PreconditionFailed, text));
    match key.parse::<i64>() {
        Err(_) => {
            let key = term(&AMQPValue::LongString(key.into()));
            invalid(format!("The binding key must be an integer: {key}"))
        }
        Ok(..=0) => invalid("The binding key must be greater than 0".to_owned()),
        Ok(weight) if weight > WEIGHT_MAX => invalid(format!("The binding key must not exceed {WEIGHT_MAX}")),
        Ok(weight) => Ok(u32::try_from(weight).unwrap_or(1)),
    }
}

fn identity(target: &Target) -> u64 {
    match target {
        Target::Queue(queue) => stable_hash([b"queue".as_slice(), &queue.0.to_be_bytes()]),
        Target::Exchange(name) => stable_hash([b"exchange".as_slice(), name.as_bytes()]),
    }
}

// Computes -log2(`number` / 2^64) as a fixed-point number with 32 fractional bits. For uniform
// input, the result is exponentially distributed. If each destination's cost is divided by its
// weight, the chance of having the smallest is therefore proportional to the weight.
fn cost(number: u64) -> u64 {
    let number = number | 1;
    let shift = number.leading_zeros();
    let whole = u64::from(63 - shift);
    // The mantissa is between 1 and 2, with 31 fractional bits. Each squaring yields one bit of the
    // logarithm.
    let mut mantissa = (number << shift) >> 32;
    let mut fraction = 0_u64;
    for bit in (8..32).rev() {
        mantissa = (mantissa * mantissa) >> 31;
        if mantissa >= 1 << 32 {
            mantissa >>= 1;
            fraction |= 1 << bit;
        }
    }
    (64 << 32) - ((whole << 32) | fraction)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cost_is_the_negative_logarithm() {
        for (number, expected) in
            [(1_u64 << 63, 1.0_f64), (1 << 62, 2.0), (3 << 62, 0.415_037), (1, 64.0), (u64::MAX, 0.0)]
        {
            #[allow(clippy::cast_precision_loss, reason = "a test of a rounded number")]
            let found = cost(number) as f64 / (1_u64 << 32) as f64;
            assert!((found - expected).abs() < 1e-5, "{number}: {found}");
        }
    }

    #[test]
    fn hashes_never_change() {
        // All nodes, whatever their release, must route a key to the same queue.
        assert_eq!(stable_hash([b"a".as_slice()]), 0x2c45_9687_a86e_4e45);
        assert_ne!(stable_hash([b"ab".as_slice()]), stable_hash([b"a".as_slice(), b"b"]));
    }
}
