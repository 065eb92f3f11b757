//! Keeps each key of a hash exchange on its queue through an export and an import.

use std::collections::BTreeMap;

use warren_api::Binding;
use warren_broker::admin::{AdminError, BindingInfo, Destination, ExchangeInfo, Hashing};
use warren_types::{AMQPValue, table};

use super::{Exporter, Step};
use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::request::body::Object;

pub(super) const CONSISTENT: &str = "x-consistent-hash";
const MODULUS: &str = "x-modulus-hash";

/// Reads the hashing of an exchange. `None` stands for that of a new exchange.
pub(super) fn read(exchange: &Object, exporter: Exporter) -> Result<Option<Hashing>, ApiError> {
    let Some(ids) = exchange.get("legacy_queue_ids") else {
        return Ok((exporter == Exporter::LegacyWarren).then(Hashing::default));
    };
    let queue_ids = serde_json::from_value(ids.clone())
        .map_err(|error| ApiError::BadRequest(format!("exchanges: invalid legacy_queue_ids: {error}")))?;
    Ok(Some(Hashing::Legacy { queue_ids }))
}

/// Orders the bindings of one exchange so that an import, here or in RabbitMQ, builds the same ring.
pub(super) fn order_by_ring(exchange: &ExchangeInfo, bindings: &mut [Binding]) {
    let (Some(Hashing::RabbitMq { ring }), true) = (&exchange.hashing, routes_as(exchange, CONSISTENT))
    else {
        return;
    };
    let places: BTreeMap<_, _> = ring
        .iter()
        .enumerate()
        .map(|(place, (destination, weight))| (destination, (place, *weight)))
        .collect();
    let place = |binding: &Binding| {
        let name = binding.destination.clone();
        let destination = if binding.destination_type == "queue" {
            Destination::Queue(name)
        } else {
            Destination::Exchange(name)
        };
        let (place, weight) = *places.get(&destination)?;
        Some((place, binding.routing_key.parse::<u64>() != Ok(weight)))
    };
    bindings.iter_mut().for_each(|binding| binding.inactive = place(binding).is_none());
    bindings.sort_by_cached_key(|binding| (binding.inactive, place(binding)));
}

/// An earlier release's export has no queue ids, but it lists an exchange's bindings in their order. That is all
/// that a modulus needs. For a consistent hash, declaring the queues in that order is the best guess at their ids.
pub(super) fn infer_queue_order(steps: &mut [Step]) {
    let (mut bound, mut places) = (BTreeMap::<_, Vec<String>>::new(), BTreeMap::new());
    for (place, step) in steps.iter().enumerate() {
        match step {
            Step::Binding(one) if one.to_queue => {
                bound
                    .entry((one.vhost.clone(), one.source.clone()))
                    .or_default()
                    .push(one.destination.clone());
            }
            Step::Queue { vhost, name, .. } => {
                places.insert((vhost.clone(), name.clone()), place);
            }
            _ => {}
        }
    }
    for step in steps.iter_mut() {
        let Step::Exchange(exchange) = step else { continue };
        let mut queues = bound.remove(&(exchange.vhost.clone(), exchange.name.clone())).unwrap_or_default();
        queues.dedup();
        if routes_as(exchange, MODULUS) {
            exchange.hashing = Some(Hashing::Legacy { queue_ids: queues.into_iter().zip(1..).collect() });
        } else if routes_as(exchange, CONSISTENT) {
            let keys = queues.into_iter().map(|queue| (exchange.vhost.clone(), queue));
            let (keys, mut taken): (Vec<_>, Vec<_>) =
                keys.filter_map(|key| places.remove_entry(&key)).unzip();
            taken.sort_unstable();
            places.extend(keys.into_iter().zip(taken));
        }
    }
    for queues in steps.split_mut(|step| !matches!(step, Step::Queue { .. })) {
        queues.sort_by_cached_key(|step| match step {
            Step::Queue { vhost, name, .. } => places.get(&(vhost.clone(), name.clone())).copied(),
            _ => None,
        });
    }
}

pub(super) fn is_hashed(exchange: &ExchangeInfo) -> bool {
    routes_as(exchange, CONSISTENT) || routes_as(exchange, MODULUS)
}

pub(super) fn routes_as(exchange: &ExchangeInfo, kind: &str) -> bool {
    match exchange.kind.as_str() {
        "x-delayed-message" => {
            exchange.arguments.inner().get("x-delayed-type").and_then(table::bytes) == Some(kind.as_bytes())
        }
        own => own == kind,
    }
}

impl ApiRequest<'_> {
    /// Takes a destination out of the ring as its client did: by removing a second binding.
    pub(super) async fn leave_ring(&self, mut binding: BindingInfo) -> Result<bool, AdminError> {
        binding.arguments.insert("x-warren-import".into(), AMQPValue::Boolean(true));
        self.admin.bind(binding.clone()).await?;
        self.admin.unbind(binding).await.map(|()| false)
    }
}
