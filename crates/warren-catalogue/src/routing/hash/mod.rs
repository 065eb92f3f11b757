//! The exchanges that route each message to one destination by a hash. `x-consistent-hash` hashes the routing key, a
//! header or a property, and its binding keys are weights. `x-modulus-hash` ignores binding keys.
//!
//! An exchange keeps the algorithm that it was declared with, because moving a key breaks the order of its messages.

mod legacy;
mod phash2;
mod ring;

use std::sync::Arc;

use warren_proto::catalogue::{Destination, ExchangeKind, ExchangeRecord, Hashing};
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode};

use self::legacy::Legacy;
use self::ring::Ring;
pub use self::ring::hash_ring_bucket;
use super::delayed::inner_kind;
use super::{HashedProperty, RouteInput, Router, Target};
use crate::Catalogue;
use crate::arguments::{bytes, format_value, term};
use crate::binding_key::BindingKey;
use crate::names::amqp_error;

const HASH_HEADER: &str = "hash-header";
const HASH_PROPERTY: &str = "hash-property";
const WEIGHT_MAX: i64 = 10_000;

impl Catalogue {
    /// Returns the hashing to propose for a new exchange: the `imported` one, or else RabbitMQ's. The result is
    /// `None` for a type that does not hash.
    #[must_use]
    pub fn hashing_for(&self, exchange: &ExchangeRecord, imported: Option<Hashing>) -> Option<Hashing> {
        let hashes = matches!(inner_kind(exchange), ExchangeKind::ConsistentHash | ExchangeKind::ModulusHash);
        hashes.then(|| match imported {
            Some(legacy @ Hashing::Legacy { .. }) => legacy,
            Some(Hashing::RabbitMq { .. }) | None => Hashing::RabbitMq { ring: Vec::new() },
        })
    }

    /// Returns what another cluster needs, besides the bindings, to route like this hash exchange.
    #[must_use]
    pub fn hashing(&self, vhost: &str, exchange: &str) -> Option<Hashing> {
        let Router::Hash(hash) = &self.vhosts.get(vhost)?.exchanges.get(exchange)?.router else {
            return None;
        };
        Some(match &hash.algorithm {
            Algorithm::Legacy(legacy) => Hashing::Legacy { queue_ids: legacy.queue_ids() },
            Algorithm::Ring(_) | Algorithm::Modulus(_) => {
                Hashing::RabbitMq { ring: hash.ring().unwrap_or_default() }
            }
        })
    }
}

/// The part of a message that is hashed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum HashOn {
    #[default]
    RoutingKeys,
    Header(Arc<str>),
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
            (Some(header), None) => Ok(Self::Header(format_value(header).into())),
            (None, Some(property)) => match bytes(property) {
                Some(b"message_id") => Ok(Self::Property(HashedProperty::MessageId)),
                Some(b"correlation_id") => Ok(Self::Property(HashedProperty::CorrelationId)),
                Some(b"timestamp") => Ok(Self::Property(HashedProperty::Timestamp)),
                Some(_) | None => invalid(format!("Unsupported property: {}", format_value(property))),
            },
        }
    }
}

/// The routing index of a hash exchange.
#[derive(Clone, Debug)]
pub(crate) struct HashRouter {
    on: HashOn,
    is_consistent: bool,
    algorithm: Algorithm,
}

#[derive(Clone, Debug)]
enum Algorithm {
    Ring(Ring),
    /// One entry for each binding, sorted as in RabbitMQ: by whether it leads to a queue, and then by name.
    Modulus(Vec<(bool, Arc<str>, Target)>),
    Legacy(Legacy),
}

impl HashRouter {
    pub(super) fn new(exchange: &ExchangeRecord) -> Self {
        let is_consistent = inner_kind(exchange) == ExchangeKind::ConsistentHash;
        let algorithm = match &exchange.hashing {
            Hashing::Legacy { queue_ids } => Algorithm::Legacy(Legacy::new(queue_ids.clone())),
            Hashing::RabbitMq { .. } if is_consistent => Algorithm::Ring(Ring::default()),
            Hashing::RabbitMq { .. } => Algorithm::Modulus(Vec::new()),
        };
        // Invalid arguments are refused when the exchange is declared.
        let on = HashOn::parse(&exchange.arguments).ok().filter(|_| is_consistent).unwrap_or_default();
        Self { on, is_consistent, algorithm }
    }

    /// Adds a binding to the destination `name`.
    ///
    /// # Errors
    /// Returns a 406 error if a weight is not an integer from 1 to 10,000.
    pub(super) fn insert(&mut self, key: &BindingKey, name: Arc<str>) -> Result<(), AmqpError> {
        let (target, weight) = (key.target.clone(), self.weight(key)?);
        match &mut self.algorithm {
            Algorithm::Ring(ring) => ring.insert(target, name, weight),
            Algorithm::Legacy(legacy) => legacy.insert(target, name, weight),
            Algorithm::Modulus(entries) => {
                let entry = (matches!(target, Target::Queue(_)), name, target);
                entries.insert(entries.partition_point(|other| *other <= entry), entry);
            }
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &BindingKey) {
        let Ok(weight) = self.weight(key) else { return };
        match &mut self.algorithm {
            Algorithm::Ring(ring) => ring.remove(&key.target),
            Algorithm::Legacy(legacy) => legacy.remove(&key.target, weight),
            Algorithm::Modulus(entries) => {
                if let Some(index) = entries.iter().position(|(.., target)| *target == key.target) {
                    entries.remove(index);
                }
            }
        }
    }

    fn weight(&self, key: &BindingKey) -> Result<u64, AmqpError> {
        if self.is_consistent { weight(&key.routing_key) } else { Ok(1) }
    }

    /// Whether the destination depends on more than the routing keys.
    pub(super) fn is_message_dependent(&self) -> bool {
        self.on != HashOn::RoutingKeys
    }

    pub(super) fn pick<'h>(
        &self,
        message: RouteInput<'_>,
        headers: impl FnOnce() -> &'h FieldTable,
    ) -> Option<&Target> {
        match &self.algorithm {
            Algorithm::Ring(ring) => ring.pick(ring::seed(&self.on, message, headers)),
            Algorithm::Modulus(entries) => {
                let index = (phash2::of_strings(message.routing_keys) as usize).checked_rem(entries.len())?;
                entries.get(index).map(|(.., target)| target)
            }
            Algorithm::Legacy(legacy) => {
                let hash = legacy::hash(&self.on, message, headers);
                if self.is_consistent { legacy.pick_by_score(hash) } else { legacy.pick_by_modulus(hash) }
            }
        }
    }

    /// Returns the ring, if the exchange has one. A snapshot must store it, because it depends on past bindings.
    pub(crate) fn ring(&self) -> Option<Vec<(Destination, u64)>> {
        let Algorithm::Ring(ring) = &self.algorithm else { return None };
        Some(ring.entries())
    }

    pub(crate) fn has_empty_ring(&self) -> bool {
        matches!(&self.algorithm, Algorithm::Ring(ring) if ring.is_empty())
    }

    /// Replaces the ring with a snapshot's. Returns `None` if that does not fit the bindings.
    pub(crate) fn restore_ring(&mut self, entries: &[(Destination, u64)]) -> Option<()> {
        if let Algorithm::Ring(ring) = &mut self.algorithm {
            *ring = ring.rearranged(entries)?;
        }
        Some(())
    }
}

fn weight(key: &str) -> Result<u64, AmqpError> {
    let invalid = |text: String| Err(amqp_error(ReplyCode::PreconditionFailed, text));
    match key.parse::<i64>() {
        Err(_) => {
            let key = term(&AMQPValue::LongString(key.into()));
            invalid(format!("The binding key must be an integer: {key}"))
        }
        Ok(..=0) => invalid("The binding key must be greater than 0".to_owned()),
        Ok(weight) if weight > WEIGHT_MAX => invalid(format!("The binding key must not exceed {WEIGHT_MAX}")),
        Ok(weight) => Ok(weight.unsigned_abs()),
    }
}
