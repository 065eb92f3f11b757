//! The hashing of exchanges that were declared before log format 10. Its results must never change.
//!
//! A consistent hash exchange uses weighted rendezvous hashing: each destination gets a score from the message's
//! hash and its own identity, and the best score wins. A queue's identity is its id.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_types::{AMQPValue, FieldTable, QueueId, fnv};

use super::HashOn;
use crate::arguments::format_value;
use crate::binding_key::Target;
use crate::routing::RouteInput;

#[derive(Clone, Debug)]
pub(super) struct Legacy {
    /// The ids that queues had in the cluster from which the exchange was imported.
    former_ids: BTreeMap<String, u64>,
    /// Added to the ids of other queues, to keep them apart from the former ids.
    offset: u64,
    /// The destinations, sorted by alias.
    entries: Vec<Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    target: Target,
    name: Arc<str>,
    /// The target with the queue id that is hashed.
    alias: Target,
    identity: u64,
    /// The weights of the bindings, sorted. The lowest applies.
    weights: Vec<u64>,
}

impl Legacy {
    pub(super) fn new(former_ids: BTreeMap<String, u64>) -> Self {
        Self { offset: former_ids.values().copied().max().unwrap_or(0), former_ids, entries: Vec::new() }
    }

    pub(super) fn insert(&mut self, target: Target, name: Arc<str>, weight: u64) {
        let alias = match (&target, self.former_ids.get(&*name)) {
            (Target::Queue(_), Some(former)) => Target::Queue(QueueId(*former)),
            (Target::Queue(id), None) => Target::Queue(QueueId(id.0.wrapping_add(self.offset))),
            (Target::Exchange(_), _) => target.clone(),
        };
        let index = self.entries.partition_point(|entry| (&entry.alias, &entry.target) < (&alias, &target));
        match self.entries.get_mut(index).filter(|entry| entry.target == target) {
            Some(Entry { weights, .. }) => {
                weights.insert(weights.partition_point(|low| *low <= weight), weight)
            }
            None => {
                let entry = Entry { identity: identity(&alias), target, name, alias, weights: vec![weight] };
                self.entries.insert(index, entry);
            }
        }
    }

    pub(super) fn remove(&mut self, target: &Target, weight: u64) {
        self.entries.retain_mut(|entry| {
            if entry.target == *target
                && let Ok(index) = entry.weights.binary_search(&weight)
            {
                entry.weights.remove(index);
            }
            !entry.weights.is_empty()
        });
    }

    /// Returns the id that is hashed for each bound queue.
    pub(super) fn queue_ids(&self) -> BTreeMap<String, u64> {
        let id = |entry: &Entry| match entry.alias {
            Target::Queue(id) => Some((entry.name.to_string(), id.0)),
            Target::Exchange(_) => None,
        };
        self.entries.iter().filter_map(id).collect()
    }

    pub(super) fn pick_by_modulus(&self, hash: u64) -> Option<&Target> {
        let index = usize::try_from(hash.checked_rem(self.entries.len() as u64)?).ok()?;
        self.entries.get(index).map(|entry| &entry.target)
    }

    pub(super) fn pick_by_score(&self, hash: u64) -> Option<&Target> {
        let mut best: Option<(&Target, u64, u64)> = None;
        for entry in &self.entries {
            let weight = entry.weights.first().copied().unwrap_or(1);
            let cost = cost(mix(hash ^ entry.identity));
            // Compares cost / weight by cross-multiplying. The products are below 2^38 times 10,000.
            if best.is_none_or(|(_, other, weight_of_other)| cost * weight_of_other < other * weight) {
                best = Some((&entry.target, cost, weight));
            }
        }
        best.map(|(target, ..)| target)
    }
}

/// Hashes a message. All messages without the header or property get the same hash.
pub(super) fn hash<'h>(
    on: &HashOn,
    message: RouteInput<'_>,
    headers: impl FnOnce() -> &'h FieldTable,
) -> u64 {
    let text = |value: &AMQPValue| format_value(value).into_bytes();
    let value = match on {
        HashOn::RoutingKeys => return stable_hash(message.routing_keys.iter().map(|key| key.as_bytes())),
        HashOn::Header(name) => headers().inner().get(&**name).map(text),
        HashOn::Property(property) => (message.property)(property.clone()).map(|value| match value {
            AMQPValue::Timestamp(seconds) => seconds.to_be_bytes().to_vec(),
            other => text(&other),
        }),
    };
    match value {
        Some(value) => stable_hash([b"value".as_slice(), &value]),
        None => stable_hash([b"undefined".as_slice()]),
    }
}

/// Hashes parts of a message with FNV-1a and a final mix. The result must be the same on every node
/// and in every release.
fn stable_hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    // The separator keeps `a`, `b` apart from `ab`.
    mix(fnv::hash64(parts.into_iter().flat_map(|part| part.iter().copied().map(u16::from).chain([0x1ff]))))
}

// The SplitMix64 finalizer: each input bit flips about half of the output bits.
fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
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
