//! Finds dangling bindings: those whose source or destination neither exists nor is in the imported document.

use std::collections::BTreeSet;

use super::Step;
use super::errors::combine;
use crate::api::ApiRequest;
use crate::error::ApiError;

/// The query parameter that makes an import skip dangling bindings instead of failing.
pub(in crate::api) const SKIP_DANGLING: &str = "skip_dangling_bindings";

/// The exchanges that every new virtual host has.
const PREDECLARED_EXCHANGES: &[&str] =
    &["amq.direct", "amq.fanout", "amq.topic", "amq.headers", "amq.match", "amq.rabbitmq.trace"];
/// The name prefix of RabbitMQ's log and event exchanges. RabbitMQ's exports can contain bindings to them.
const SYSTEM_EXCHANGE_PREFIX: &str = "amq.rabbitmq.";

impl ApiRequest<'_> {
    /// Rejects dangling bindings, as RabbitMQ does. Skips bindings to system exchanges that Warren lacks.
    ///
    /// # Errors
    /// Returns 400 with a list of every missing queue and exchange.
    pub(super) fn check_bindings(&self, steps: &mut Vec<Step>) -> Result<(), ApiError> {
        if !steps.iter().any(|step| matches!(step, Step::Binding(_))) {
            return Ok(());
        }
        let mut known: BTreeSet<(&str, String, String)> = BTreeSet::new();
        known.extend(self.admin.exchanges(None).into_iter().map(|one| ("exchange", one.vhost, one.name)));
        for step in steps.iter() {
            match step {
                Step::Exchange(one) => drop(known.insert(("exchange", one.vhost.clone(), one.name.clone()))),
                Step::Queue { vhost, name, .. } => drop(known.insert(("queue", vhost.clone(), name.clone()))),
                Step::Vhost { name: vhost, .. } => {
                    known.extend(
                        PREDECLARED_EXCHANGES
                            .iter()
                            .map(|name| ("exchange", vhost.clone(), (*name).to_owned())),
                    );
                }
                _ => {}
            }
        }
        let mut errors = Vec::new();
        steps.retain(|step| {
            let (Step::Binding(binding) | Step::LeaveRing(binding)) = step else { return true };
            let destination = (if binding.to_queue { "queue" } else { "exchange" }, &binding.destination);
            let is_missing = |(kind, name): &(&str, &String)| {
                let is_existing_queue = *kind == "queue" && self.admin.spec(&binding.vhost, name).is_some();
                !is_existing_queue && !known.contains(&(*kind, binding.vhost.clone(), (*name).clone()))
            };
            let Some((kind, name)) =
                [("exchange", &binding.source), destination].into_iter().find(is_missing)
            else {
                return true;
            };
            let error = format!("bindings: no {kind} '{name}' in vhost '{}'", binding.vhost);
            if name.starts_with(SYSTEM_EXCHANGE_PREFIX) || self.flag(SKIP_DANGLING) {
                tracing::warn!(error, "skipping a binding in the imported definitions");
            } else {
                errors.push(error);
            }
            false
        });
        if errors.is_empty() { Ok(()) } else { Err(combine(errors)) }
    }
}
