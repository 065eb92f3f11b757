//! Computes the upstream bindings that a federated exchange needs. This module performs no I/O.

use std::collections::BTreeMap;

use warren_broker::admin::BindingInfo;
use warren_types::table::{AMQPValue, FieldTable};

use super::hops::{BrokerId, has_visited};
use crate::headers::prepend;
use crate::json::ToLongString as _;

/// The binding argument that lists the downstream exchanges through which a binding was propagated.
const BOUND_FROM_ARGUMENT: &str = "x-bound-from";

/// The federated exchange, and how far its bindings may propagate.
pub(super) struct LocalExchange<'a> {
    pub(super) broker: BrokerId<'a>,
    /// The exchange's name, with a suffix that distinguishes this start of the link from the previous one.
    pub(super) exchange: String,
    pub(super) max_hops: u8,
}

/// The arguments of upstream bindings, keyed by routing key and encoded arguments. The key uses the encoded
/// form because field tables cannot be ordered.
pub(super) type Bindings = BTreeMap<(String, Vec<u8>), FieldTable>;

/// Returns the distinct bindings to create on the broker `upstream` for the local exchange's bindings.
pub(super) fn upstream_bindings<'a>(
    bindings: impl Iterator<Item = &'a BindingInfo>,
    local: &LocalExchange<'_>,
    upstream: BrokerId<'_>,
) -> Bindings {
    let mut result = Bindings::new();
    for binding in bindings {
        let Some(arguments) = upstream_arguments(&binding.arguments, local, upstream) else { continue };
        let mut encoded = Vec::new();
        warren_types::table::encode(&binding.arguments, &mut encoded);
        result.insert((binding.routing_key.clone(), encoded), arguments);
    }
    result
}

/// The arguments of the upstream binding, or `None` if the binding has no hops left. Bindings propagate as many
/// hops upstream as messages may travel downstream.
fn upstream_arguments(
    arguments: &FieldTable,
    local: &LocalExchange<'_>,
    upstream: BrokerId<'_>,
) -> Option<FieldTable> {
    let before = arguments.inner().get(BOUND_FROM_ARGUMENT);
    let hops = match before {
        Some(AMQPValue::FieldArray(path)) => {
            let remaining = match path.as_slice().first() {
                Some(AMQPValue::FieldTable(last)) => {
                    last.inner().get("hops").and_then(warren_types::table::integer).unwrap_or_default()
                }
                Some(_) | None => 0,
            };
            if has_visited(path.as_slice(), upstream) {
                0
            } else {
                (remaining - 1).min(local.max_hops.into())
            }
        }
        Some(_) | None => local.max_hops.into(),
    };
    if hops <= 0 {
        return None;
    }
    let mut entry = FieldTable::default();
    entry.insert("cluster-name".into(), local.broker.cluster.to_long_string());
    entry.insert("vhost".into(), local.broker.vhost.to_long_string());
    entry.insert("exchange".into(), local.exchange.as_str().to_long_string());
    entry.insert("hops".into(), AMQPValue::ShortInt(i16::try_from(hops).unwrap_or(i16::MAX)));
    let path = prepend(AMQPValue::FieldTable(entry), before.cloned());
    let mut result = arguments.clone();
    result.insert(BOUND_FROM_ARGUMENT.into(), path);
    Some(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binding(key: &str, arguments: FieldTable) -> BindingInfo {
        BindingInfo {
            vhost: "/".to_owned(),
            source: "x".to_owned(),
            destination: "q".to_owned(),
            to_queue: true,
            routing_key: key.to_owned(),
            arguments,
        }
    }

    fn local(cluster: &str, max_hops: u8) -> LocalExchange<'_> {
        LocalExchange { broker: BrokerId { cluster, vhost: "/" }, exchange: "/:x A".to_owned(), max_hops }
    }

    #[test]
    fn equal_bindings_are_merged_and_propagate_up_to_max_hops() {
        let upstream = |cluster| BrokerId { cluster, vhost: "/" };
        let plain = [binding("a", FieldTable::default()), binding("a", FieldTable::default())];
        let first = upstream_bindings(plain.iter(), &local("c", 2), upstream("b"));
        assert_eq!(first.len(), 1);
        let arguments = first.into_values().next().unwrap();
        // The next broker propagates the binding once more, and the one after it does not.
        let at_b = [binding("a", arguments)];
        assert!(upstream_bindings(at_b.iter(), &local("b", 5), upstream("c")).is_empty(), "a cycle");
        let second = upstream_bindings(at_b.iter(), &local("b", 5), upstream("a"));
        let at_a = [binding("a", second.into_values().next().unwrap())];
        assert!(upstream_bindings(at_a.iter(), &local("a", 5), upstream("z")).is_empty(), "no hops are left");
    }
}
