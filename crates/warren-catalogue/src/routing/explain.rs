//! Explains to an operator which queues a message would reach, and through which bindings. For an
//! exchange that routes at random, it shows one possible route.

use warren_proto::catalogue::{BindingRecord, Destination};
use warren_types::{AmqpError, FieldTable};

use super::walk::Step;
use super::{RouteExplanation, RouteInput, RouteSet, Router};
use crate::binding_key::{BindingKey, Target};
use crate::state::Catalogue;
use crate::topology::Exchange;

impl Catalogue {
    /// Routes a message like [`Catalogue::route`], and also returns the bindings that it follows. The cost is
    /// linear in the number of bindings of the exchanges on the route.
    ///
    /// # Errors
    /// Returns the same errors as [`Catalogue::route`].
    pub fn explain(
        &self,
        vhost: &str,
        exchange: &str,
        routing_key: &str,
        headers: &FieldTable,
    ) -> Result<RouteExplanation, AmqpError> {
        let (keys, headers_of) = ([routing_key], || Some(headers.clone()));
        let input = RouteInput::new(&keys, &headers_of);
        let (mut set, mut steps) = (RouteSet::default(), Vec::new());
        self.walk(vhost, exchange, input, &mut set, Some(&mut steps))?;
        let queues = set.iter().filter_map(|(_, queue)| Some(self.queue_by_id(queue)?.name.to_string()));
        let mut explained = RouteExplanation { queues: queues.collect(), path: Vec::new() };
        explained.queues.sort_unstable();
        for Step { source, target, is_alternate } in steps {
            let destination = match &target {
                Target::Exchange(name) => Destination::Exchange(name.to_string()),
                Target::Queue(queue) => match self.queue_by_id(*queue) {
                    Some(queue) => Destination::Queue(queue.name.to_string()),
                    None => continue,
                },
            };
            let record = |key: &str, arguments: &FieldTable| BindingRecord {
                vhost: vhost.to_owned(),
                source: source.to_string(),
                destination: destination.clone(),
                routing_key: key.to_owned(),
                arguments: arguments.clone(),
            };
            let Some(passed) = self.vhosts.get(vhost).and_then(|vhost| vhost.exchanges.get(&source)) else {
                continue;
            };
            if is_alternate || source.is_empty() {
                explained.path.push(record(routing_key, &FieldTable::default()));
                continue;
            }
            let to_target = passed.outgoing.iter().filter(|(key, _)| key.target == target);
            let taken = to_target
                .filter(|(key, arguments)| binding_matches(passed, key, arguments, routing_key, headers));
            explained.path.extend(taken.map(|(key, arguments)| record(&key.routing_key, arguments)));
        }
        // A message may match several bindings to one destination, and each of them produced a
        // step.
        let mut path: Vec<BindingRecord> = Vec::with_capacity(explained.path.len());
        for binding in explained.path {
            if !path.contains(&binding) {
                path.push(binding);
            }
        }
        explained.path = path;
        Ok(explained)
    }
}

/// Whether a binding would match the message if it were the exchange's only one.
fn binding_matches(
    exchange: &Exchange,
    binding: &BindingKey,
    arguments: &FieldTable,
    routing_key: &str,
    headers: &FieldTable,
) -> bool {
    let mut alone = Router::new(&exchange.record);
    // This cannot fail, because the binding was validated when it was created.
    let _taken = alone.insert(binding, arguments, Default::default);
    let mut found = false;
    let mut find = |_: &Target| found = true;
    match &alone {
        Router::Direct(direct) => direct.visit(routing_key, &mut find),
        Router::Topic(topic) => topic.visit(routing_key, &mut find),
        Router::Headers(by_headers) => by_headers.visit(headers, &mut find),
        Router::Fanout(_) | Router::Hash(_) | Router::Random(_) | Router::LocalRandom(_) => return true,
    }
    found
}
