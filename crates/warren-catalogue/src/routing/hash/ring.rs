//! The consistent hashing of RabbitMQ's plugin.
//!
//! A destination's first binding appends as many buckets to the ring as its weight. Jump consistent hashing (Lamping
//! and Veach) selects a bucket, with random numbers from xorshift1024* (Vigna), seeded as Erlang seeds it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_proto::catalogue::Destination;
use warren_types::{AMQPValue, FieldTable};

use super::{HashOn, WEIGHT_MAX, phash2};
use crate::arguments::integer;
use crate::binding_key::Target;
use crate::routing::{HashedProperty, RouteInput};

#[derive(Clone, Debug, Default)]
pub(super) struct Ring {
    spans: Vec<Span>,
    members: BTreeSet<Target>,
}

/// The consecutive buckets of one destination.
#[derive(Clone, Debug)]
struct Span {
    target: Target,
    name: Arc<str>,
    weight: u64,
    /// The number of the bucket after the last.
    end: u64,
}

impl Span {
    fn destination(&self) -> Destination {
        match self.target {
            Target::Queue(_) => Destination::Queue(self.name.to_string()),
            Target::Exchange(_) => Destination::Exchange(self.name.to_string()),
        }
    }
}

impl Ring {
    pub(super) fn insert(&mut self, target: Target, name: Arc<str>, weight: u64) {
        if self.members.insert(target.clone()) {
            let end = self.spans.last().map_or(0, |last| last.end) + weight;
            self.spans.push(Span { target, name, weight, end });
        }
    }

    /// Removes a destination, even if it has another binding, as RabbitMQ does.
    pub(super) fn remove(&mut self, target: &Target) {
        let Some(index) = self.spans.iter().position(|span| span.target == *target) else { return };
        let removed = self.spans.remove(index);
        self.members.remove(target);
        self.spans.iter_mut().skip(index).for_each(|span| span.end -= removed.weight);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    pub(super) fn pick(&self, seed: u64) -> Option<&Target> {
        let bucket = jump(seed, self.spans.last()?.end);
        self.spans.get(self.spans.partition_point(|span| span.end <= bucket)).map(|span| &span.target)
    }

    pub(super) fn entries(&self) -> Vec<(Destination, u64)> {
        self.spans.iter().map(|span| (span.destination(), span.weight)).collect()
    }

    /// Returns a ring with these entries, or `None` if one is not in this ring or has an invalid weight.
    pub(super) fn rearranged(&self, entries: &[(Destination, u64)]) -> Option<Self> {
        let spans: BTreeMap<_, _> = self.spans.iter().map(|span| (span.destination(), span)).collect();
        let mut ring = Self::default();
        for (destination, weight) in entries {
            let span = spans.get(destination).filter(|_| (1..=WEIGHT_MAX.unsigned_abs()).contains(weight))?;
            ring.insert(span.target.clone(), Arc::clone(&span.name), *weight);
        }
        Some(ring)
    }
}

/// Returns the bucket of a routing key, or of a string in a header or property, in a ring of `buckets` buckets.
#[must_use]
pub fn hash_ring_bucket(key: &[u8], buckets: u64) -> u64 {
    jump(phash2::of_bytes(key).into(), buckets)
}

/// Returns the number that determines a message's bucket. The keys in `CC` and `BCC` do not count.
pub(super) fn seed<'h>(
    on: &HashOn,
    message: RouteInput<'_>,
    headers: impl FnOnce() -> &'h FieldTable,
) -> u64 {
    let of_text = |text: &str| u64::from(phash2::of_bytes(text.as_bytes()));
    let read = message.property;
    let value = match on {
        HashOn::RoutingKeys => return of_text(message.routing_keys.first().copied().unwrap_or_default()),
        HashOn::Header(name) => read(HashedProperty::NativeHeader(Arc::clone(name)))
            .or_else(|| headers().inner().get(&**name).cloned()),
        HashOn::Property(HashedProperty::MessageId) => read(HashedProperty::NativeMessageId),
        HashOn::Property(HashedProperty::CorrelationId) => read(HashedProperty::NativeCorrelationId),
        HashOn::Property(other) => match read(other.clone()) {
            Some(AMQPValue::Timestamp(seconds)) => return of_text(&seconds.to_string()),
            other => other,
        },
    };
    match value.unwrap_or(AMQPValue::Void) {
        AMQPValue::Timestamp(seconds) => seconds.wrapping_mul(1000),
        other => integer(&other).map_or_else(|| phash2::of_field(&other).into(), i64::cast_unsigned),
    }
}

// IEEE 754 defines these conversions and divisions exactly, so every node gets the same bucket.
fn jump(seed: u64, buckets: u64) -> u64 {
    let mut bucket = 0;
    for random in random_numbers(seed) {
        let fraction = random as f64 / (1_u128 << 64) as f64;
        let next = ((bucket + 1) as f64 / fraction) as u64;
        if next >= buckets {
            break;
        }
        bucket = next;
    }
    bucket
}

fn random_numbers(seed: u64) -> impl Iterator<Item = u64> {
    let part = |prime: u64| seed.wrapping_add(1).wrapping_mul(prime) % (1 << 21);
    let mut word = (part(2_097_131) << 43) | (part(2_097_133) << 22) | (part(2_097_143) << 1) | 1;
    let mut state = [0_u64; 16];
    // xorshift64* fills the state, from its end.
    for slot in state.iter_mut().rev() {
        word ^= word >> 12;
        word ^= word << 25;
        word ^= word >> 27;
        *slot = word.wrapping_mul(2_685_821_657_736_338_717);
    }
    let [mut previous, ..] = state;
    (0..16_usize).cycle().skip(1).map_while(move |index| {
        let slot = state.get_mut(index)?;
        let shifted = *slot ^ (*slot << 31);
        previous = shifted ^ (shifted >> 11) ^ previous ^ (previous >> 30);
        *slot = previous;
        Some(previous.wrapping_mul(1_181_783_497_276_652_981))
    })
}
