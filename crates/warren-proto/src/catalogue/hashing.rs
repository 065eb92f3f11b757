//! How a hash exchange chooses a destination.

use std::collections::BTreeMap;

use super::Destination;
use crate::generated::catalogue as pb;

/// The algorithm of a hash exchange, with the state that its bindings do not determine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hashing {
    /// The algorithm of releases before log format 10, which depends on queue ids.
    Legacy {
        /// The ids that queues had in the cluster from which the exchange was imported.
        queue_ids: BTreeMap<String, u64>,
    },
    /// RabbitMQ's algorithm.
    RabbitMq {
        /// The destinations of a consistent hash exchange in order, with their weights. Empty in a declaration.
        ring: Vec<(Destination, u64)>,
    },
}

impl Default for Hashing {
    fn default() -> Self {
        Self::Legacy { queue_ids: BTreeMap::new() }
    }
}

impl Hashing {
    /// Returns whether releases before log format 10 would misread this value.
    #[must_use]
    pub fn is_new_format(&self) -> bool {
        *self != Self::default()
    }

    pub(super) fn slots(&self) -> Vec<pb::HashSlot> {
        let slot =
            |name: &String, is_exchange, number| pb::HashSlot { name: name.clone(), is_exchange, number };
        match self {
            Self::Legacy { queue_ids } => queue_ids.iter().map(|(name, id)| slot(name, false, *id)).collect(),
            Self::RabbitMq { ring } => ring
                .iter()
                .map(|(destination, weight)| match destination {
                    Destination::Queue(name) => slot(name, false, *weight),
                    Destination::Exchange(name) => slot(name, true, *weight),
                })
                .collect(),
        }
    }

    pub(super) fn from_wire(like_rabbitmq: bool, slots: Vec<pb::HashSlot>) -> Self {
        if !like_rabbitmq {
            return Self::Legacy {
                queue_ids: slots.into_iter().map(|slot| (slot.name, slot.number)).collect(),
            };
        }
        let entry = |slot: pb::HashSlot| match slot.is_exchange {
            true => (Destination::Exchange(slot.name), slot.number),
            false => (Destination::Queue(slot.name), slot.number),
        };
        Self::RabbitMq { ring: slots.into_iter().map(entry).collect() }
    }
}
