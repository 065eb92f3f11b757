//! Orders the bindings of consistent hash exchanges, so that each key stays with its queue.
//!
//! The ring lists the destinations in the order in which they were bound. Warren exports bindings in that order, but
//! RabbitMQ reveals it only through `rabbitmq-diagnostics`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use super::definitions::Definition;
use super::queue::QueueName;
use super::text::{push_finding, read_file, text};
use crate::operator::api::Failure;

const CONSISTENT_HASH: &str = "x-consistent-hash";
const HASH_TYPES: [&str; 2] = [CONSISTENT_HASH, "x-modulus-hash"];

/// The position and the weight of each queue in a ring.
type Ring = BTreeMap<String, (u64, u64)>;

/// The rings that the operator has provided, by exchange.
#[derive(Default)]
pub(super) struct HashRings(BTreeMap<QueueName, Ring>);

impl HashRings {
    pub(super) fn read(path: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = path else { return Ok(Self::default()) };
        let content = read_file(path)?;
        let states = serde_json::Deserializer::from_str(&content).into_iter::<Value>();
        let rings: Option<_> = states.map(|state| parse_ring(&state.ok()?)).collect();
        let expected = "the JSON output of `rabbitmq-diagnostics consistent_hash_exchange_ring_state`";
        rings
            .map(Self)
            .ok_or_else(|| Failure::Usage(format!("{} does not contain {expected}", path.display())))
    }

    /// Sorts the bindings from RabbitMQ's consistent hash exchanges. Returns findings about the exchanges whose order
    /// had to be assumed, unless `is_new` rejects all but one of their bindings.
    pub(super) fn order(
        &self,
        definitions: &mut [Definition],
        is_new: impl Fn(&Definition) -> bool,
    ) -> Result<Vec<String>, Failure> {
        let exchanges = exchanges_of_type(definitions, &[CONSISTENT_HASH]);
        let mut bound = BTreeMap::<QueueName, Vec<&mut Definition>>::new();
        for binding in definitions.iter_mut().filter(|one| one.kind == "bindings" && !one.is_from_warren()) {
            let source = QueueName::of(&binding.object, "source");
            if exchanges.contains(&source) {
                bound.entry(source).or_default().push(binding);
            }
        }
        let mut assumed = Vec::new();
        for (exchange, places) in bound {
            let mut bindings: Vec<Definition> = places.iter().map(|place| (**place).clone()).collect();
            if let Some(ring) = self.0.get(&exchange) {
                sort_by_ring(&mut bindings, ring).map_err(|queue| {
                    Failure::Failed(format!("the ring of exchange {exchange} does not match its binding to '{queue}'; export the ring again"))
                })?;
            } else {
                bindings.sort_by_cached_key(|binding| natural_key(text(&binding.object, "destination")));
                assumed.extend(
                    (bindings.iter().filter(|binding| is_new(binding)).count() > 1).then_some(exchange),
                );
            }
            places.into_iter().zip(bindings).for_each(|(place, binding)| *place = binding);
        }
        let mut findings = Vec::new();
        push_finding(
            &mut findings,
            "Keys of these consistent hash exchanges move to other queues, unless the queues were bound in the order of their names",
            &assumed,
            "RabbitMQ's HTTP API does not report the order. Provide it with `--hash-rings`, or pass `--accept-key-moves`.",
        );
        Ok(findings)
    }
}

/// Returns the hash exchanges that will not have the destinations that they have in the `old` bindings, because one is
/// not imported, or because the exchange already has `local` bindings.
pub(super) fn with_other_destinations(
    definitions: &[Definition],
    old: &[Value],
    local: &[Value],
) -> Vec<QueueName> {
    let source = |binding: &Value| QueueName::of(binding, "source");
    let ends = |binding: &Value| (source(binding), text(binding, "destination").to_owned());
    let imported: BTreeSet<_> =
        definitions.iter().filter(|one| one.kind == "bindings").map(|one| ends(&one.object)).collect();
    let changed =
        old.iter().filter(|binding| !imported.contains(&ends(binding))).chain(local).map(source).collect();
    exchanges_of_type(definitions, &HASH_TYPES).intersection(&changed).cloned().collect()
}

fn exchanges_of_type(definitions: &[Definition], types: &[&str]) -> BTreeSet<QueueName> {
    let matching = definitions
        .iter()
        .filter(|one| one.kind == "exchanges" && types.contains(&text(&one.object, "type")));
    matching.map(|one| QueueName::of(&one.object, "name")).collect()
}

fn parse_ring(state: &Value) -> Option<(QueueName, Ring)> {
    let name = text(state, "exchange").to_owned();
    let vhost =
        text(state, "message").split_once(&format!("'{name}' in vhost '"))?.1.strip_suffix('\'')?.to_owned();
    let mut ring = Ring::new();
    for (bucket, queue) in state.get("buckets")?.as_object()? {
        // A queue's buckets are adjacent, so any of them gives its position.
        ring.entry(queue.as_str()?.to_owned()).or_insert((bucket.parse().ok()?, 0)).1 += 1;
    }
    Some((QueueName { vhost, name }, ring))
}

/// Sorts bindings so that they build `ring`. Fails with the name of a queue whose bindings do not fit it.
fn sort_by_ring(bindings: &mut [Definition], ring: &Ring) -> Result<(), String> {
    let queue = |binding: &Definition| text(&binding.object, "destination").to_owned();
    // Of several bindings to one queue, the first determines the weight.
    let place = |binding: &Definition| {
        let (position, weight) = ring.get(&queue(binding))?;
        Some((*position, text(&binding.object, "routing_key").parse() != Ok(*weight)))
    };
    bindings.sort_by_cached_key(place);
    let mut firsts = bindings.chunk_by(|one, other| queue(one) == queue(other)).filter_map(<[_]>::first);
    firsts.find(|first| !matches!(place(first), Some((_, false)))).map_or(Ok(()), |first| Err(queue(first)))
}

/// Returns a key that sorts `q2` before `q10`.
fn natural_key(name: &str) -> Vec<(usize, Vec<u8>)> {
    let runs = name.as_bytes().chunk_by(|one, other| one.is_ascii_digit() == other.is_ascii_digit());
    runs.map(|run| (run.iter().filter(|byte| byte.is_ascii_digit()).count(), run.to_vec())).collect()
}
