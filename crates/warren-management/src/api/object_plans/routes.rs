//! Finds the routes that lose their last destination with some bindings, and the messages that depend on them.

use std::collections::{BTreeMap, BTreeSet};

use warren_broker::admin::{BindingInfo, ExchangeInfo};
use warren_types::AMQPValue;

use super::{NAMES_MAX, named, plural};
use crate::api::ApiRequest;
use crate::api::plan::Plan;
use crate::error::ApiError;
use crate::offload::offload;

impl ApiRequest<'_> {
    /// Adds the routes of `removed` that no other binding serves. `is_removed` selects all bindings that go.
    pub(super) fn add_lost_routes(
        &self,
        plan: &mut Plan,
        vhost: &str,
        removed: &[BindingInfo],
        is_removed: impl Fn(&BindingInfo) -> bool,
        forwarders: &Forwarders,
    ) {
        let exchanges = self.admin.exchanges(Some(vhost));
        let mut by_source = BTreeMap::<&str, Vec<&BindingInfo>>::new();
        for binding in removed.iter().filter(|binding| !binding.source.is_empty()) {
            by_source.entry(&binding.source).or_default().push(binding);
        }
        let mut losses = Vec::new();
        for (source, bindings) in by_source {
            let Some(exchange) = exchanges.iter().find(|exchange| exchange.name == source) else { continue };
            let is_unbound = self.admin.reader().bindings_from(vhost, source).iter().all(&is_removed);
            let mut text = if is_unbound {
                format!("exchange '{source}' loses its last destination")
            } else {
                let lost =
                    bindings.into_iter().filter(|binding| !self.is_served(exchange, binding, &is_removed));
                let keys = Vec::from_iter(lost.map(|one| one.routing_key.clone()).collect::<BTreeSet<_>>());
                if keys.is_empty() {
                    continue;
                }
                format!("exchange '{source}' loses its last destination for {}", named("binding key", &keys))
            };
            if let Some(messages) = forwarders.describe(source) {
                text = format!("{text}; it receives {messages}");
            }
            losses.push(text);
        }
        let more = losses.len().saturating_sub(NAMES_MAX);
        losses.into_iter().take(NAMES_MAX).for_each(|text| plan.lose(text));
        if more > 0 {
            plan.lose(format!("the same applies to {}", plural(more, "more exchange")));
        }
    }

    /// Returns the queues and exchanges of a vhost that forward messages to an exchange.
    pub(super) async fn forwarders(&self, vhost: &str) -> Result<Forwarders, ApiError> {
        let (reader, name) = (self.admin.reader(), vhost.to_owned());
        let dead_letters = offload(move || reader.dead_letter_routes(&name)).await?;
        let policies = self.admin.policies(Some(vhost), false);
        let alternate = |exchange: ExchangeInfo| {
            let policy = policies.iter().find(|policy| exchange.policy.as_ref() == Some(&policy.name));
            let mut tables = [&exchange.arguments].into_iter().chain(policy.map(|policy| &policy.definition));
            let Some(AMQPValue::LongString(target)) =
                tables.find_map(|table| table.inner().get("alternate-exchange"))
            else {
                return None;
            };
            Some((exchange.name.clone(), target.to_string()))
        };
        let alternates = self.admin.exchanges(Some(vhost)).into_iter().filter_map(alternate).collect();
        Ok(Forwarders { dead_letters, alternates })
    }

    /// Returns whether a remaining binding of the exchange takes the messages of a removed one.
    fn is_served(
        &self,
        exchange: &ExchangeInfo,
        removed: &BindingInfo,
        is_removed: impl Fn(&BindingInfo) -> bool,
    ) -> bool {
        if !matches!(exchange.kind.as_str(), "direct" | "topic" | "headers") {
            return true;
        }
        // As a routing key, a pattern is matched by the patterns that cover it. Only `*` wrongly matches `#`.
        let hashes = |binding: &BindingInfo| binding.routing_key.split('.').any(|word| word == "#");
        let route =
            self.admin.route(&exchange.vhost, &exchange.name, &removed.routing_key, &removed.arguments);
        let mut path = route.into_iter().flat_map(|route| route.path);
        path.any(|step| {
            step.source == exchange.name && !is_removed(&step) && (hashes(&step) || !hashes(removed))
        })
    }
}

/// The objects that send messages to an exchange without a binding.
pub(super) struct Forwarders {
    /// Each queue with its dead letter exchange and routing key.
    dead_letters: Vec<(String, String, Option<String>)>,
    /// Each exchange with its alternate exchange.
    alternates: Vec<(String, String)>,
}

impl Forwarders {
    /// Describes the messages that are forwarded to an exchange, if any are.
    pub(super) fn describe(&self, exchange: &str) -> Option<String> {
        let queues = self.dead_letters.iter().filter(|(_, target, _)| target == exchange);
        let queues: Vec<String> = queues.map(|(queue, ..)| queue.clone()).collect();
        let exchanges = self.alternates.iter().filter(|(_, target)| target == exchange);
        let exchanges: Vec<String> = exchanges.map(|(source, _)| source.clone()).collect();
        let parts = [("dead letters", "queue", queues), ("unroutable messages", "exchange", exchanges)];
        let parts = parts.iter().filter(|(.., names)| !names.is_empty());
        let parts =
            Vec::from_iter(parts.map(|(what, noun, names)| format!("the {what} of {}", named(noun, names))));
        (!parts.is_empty()).then(|| parts.join(" and "))
    }

    /// Returns the other queues whose dead letters reach a queue through the default exchange.
    pub(super) fn dead_lettering_to(&self, queue: &str) -> Vec<String> {
        let sources = self.dead_letters.iter().filter(|(source, exchange, key)| {
            source != queue && exchange.is_empty() && key.as_deref() == Some(queue)
        });
        sources.map(|(source, ..)| source.clone()).collect()
    }
}
