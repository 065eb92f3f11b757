//! Selects the objects of a virtual host that a document lacks. It spares those that clients and links create at
//! runtime, and every exchange or queue that a remaining object uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;
use warren_api::Parameter;
use warren_broker::admin::{BindingInfo, ExchangeInfo, Pattern, PolicyInfo, is_internal_queue};
use warren_broker::interfaces::links::{PURPOSE_ARGUMENT, SHOVEL};
use warren_types::{FieldTable, QueueSpec, table};

use super::objects::{BindingKey, binding_key};
use super::removals::Removals;
use crate::api::ApiRequest;
use crate::api::definitions::{RESERVED_PREFIX, Step, is_system_exchange};
use crate::api::links::check_deletable;
use crate::api::parameters::{LIMITS_PARAMETER, OPERATOR_POLICY, VHOST_LIMITS};
use crate::error::ApiError;
use crate::offload::offload_regex_search;

/// The name prefixes of the objects that subscriptions and federation links declare.
const GENERATED_PREFIXES: [&str; 3] = ["mqtt-subscription-", "stomp-subscription-", "federation: "];
/// The arguments and policy keys that name an exchange.
const EXCHANGE_KEYS: [&str; 3] = ["x-dead-letter-exchange", "dead-letter-exchange", "alternate-exchange"];

/// The objects that exist in a virtual host.
struct Existing {
    queues: Vec<Arc<QueueSpec>>,
    exchanges: Vec<ExchangeInfo>,
    bindings: Vec<BindingInfo>,
    policies: Vec<PolicyInfo>,
    parameters: Vec<Parameter>,
}

/// The objects that a document lists. Both ends of a binding count as listed.
#[derive(Default)]
struct Listed {
    queues: BTreeSet<String>,
    exchanges: BTreeSet<String>,
    bindings: BTreeSet<BindingKey>,
    policies: BTreeSet<(bool, String)>,
    parameters: BTreeSet<(String, String)>,
    /// The queues that have an entry, which replaces their stored arguments.
    declared_queues: BTreeSet<String>,
    used: Used,
}

/// The names that arguments, policies and shovels refer to.
#[derive(Default)]
struct Used {
    queues: BTreeSet<String>,
    exchanges: BTreeSet<String>,
}

impl ApiRequest<'_> {
    /// Returns the objects whose names match the pattern, and that the steps of an import lack.
    pub(super) async fn find_removals(
        &self,
        vhost: &str,
        pattern: Pattern,
        steps: &[Step],
    ) -> Result<Removals, ApiError> {
        let (listed, reader, exchanges) =
            (Listed::of(steps), self.admin.reader(), self.admin.exchanges(Some(vhost)));
        let policies = [false, true].map(|operator| self.admin.policies(Some(vhost), operator)).concat();
        let mut parameters = self.vhost_parameters(Some(vhost));
        parameters.retain(|parameter| parameter.component != OPERATOR_POLICY);
        let vhost = vhost.to_owned();
        offload_regex_search(move || {
            let (queues, bindings) = (reader.queue_specs(Some(&vhost)), reader.bindings(Some(&vhost)));
            select(Existing { queues, exchanges, bindings, policies, parameters }, listed, &pattern)
        })
        .await
    }
}

pub(super) fn is_generated(name: &str) -> bool {
    GENERATED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn is_spared(queue: &QueueSpec) -> bool {
    let is_temporary = !queue.durable
        || queue.auto_delete
        || queue.exclusive.is_some()
        || queue.arguments.contains_key("x-expires");
    is_temporary
        || queue.name.starts_with(RESERVED_PREFIX)
        || is_internal_queue(&queue.name)
        || is_generated(&queue.name)
        || queue.arguments.contains_key(PURPOSE_ARGUMENT)
}

fn select(existing: Existing, mut listed: Listed, pattern: &Pattern) -> Removals {
    let (mut removals, mut used) = (Removals::default(), std::mem::take(&mut listed.used));
    for policy in existing.policies {
        if listed.policies.contains(&(policy.operator, policy.name.clone())) {
            continue;
        }
        match pattern.matches(&policy.name) {
            true => removals.policies.push(policy),
            false => used.add_settings(&policy.definition),
        }
    }
    for parameter in existing.parameters {
        if listed.parameters.contains(&(parameter.component.clone(), parameter.name.clone())) {
            continue;
        }
        match pattern.matches(&parameter.name) && check_deletable(&parameter.value).is_ok() {
            true => removals.parameters.push(parameter),
            false => used.add_parameter(&parameter.component, &parameter.value),
        }
    }
    // The queues whose bindings the document decides.
    let mut managed = BTreeSet::new();
    for queue in &existing.queues {
        let is_listed = listed.queues.contains(&*queue.name);
        if !is_spared(queue)
            && pattern.matches(&queue.name)
            && (is_listed || !used.queues.contains(&*queue.name))
        {
            managed.insert(&*queue.name);
            if !is_listed {
                removals.queues.push(Arc::clone(queue));
                continue;
            }
        }
        if !listed.declared_queues.contains(&*queue.name) {
            used.add_settings(&queue.arguments);
        }
    }
    let mut to_exchanges = Vec::new();
    for binding in existing.bindings {
        if binding.source.is_empty() || listed.bindings.contains(&binding_key(&binding)) {
            continue;
        }
        if !binding.to_queue {
            to_exchanges.push(binding);
        } else if managed.contains(binding.destination.as_str()) {
            removals.bindings.push(binding);
        } else {
            used.exchanges.insert(binding.source);
        }
    }
    select_exchanges(existing.exchanges, to_exchanges, (&listed.exchanges, used), pattern, &mut removals);
    removals
}

/// Selects the exchanges and the unlisted bindings to them. An exchange that stays only because it is used keeps its
/// incoming bindings, and so their sources stay too.
fn select_exchanges(
    exchanges: Vec<ExchangeInfo>,
    bindings: Vec<BindingInfo>,
    (listed, mut used): (&BTreeSet<String>, Used),
    pattern: &Pattern,
    removals: &mut Removals,
) {
    let mut incoming = BTreeMap::<String, Vec<BindingInfo>>::new();
    for binding in bindings {
        incoming.entry(binding.destination.clone()).or_default().push(binding);
    }
    let (mut unlisted, mut kept) = (BTreeMap::new(), Vec::new());
    for exchange in exchanges {
        let is_of_link = is_generated(&exchange.name) || exchange.arguments.contains_key(PURPOSE_ARGUMENT);
        if is_of_link || !pattern.matches(&exchange.name) {
            kept.push(exchange);
        } else if listed.contains(&exchange.name) || is_system_exchange(&exchange.name) {
            used.add_settings(&exchange.arguments);
        } else {
            unlisted.insert(exchange.name.clone(), exchange);
        }
    }
    loop {
        kept.extend(std::mem::take(&mut used.exchanges).iter().filter_map(|name| unlisted.remove(name)));
        let Some(exchange) = kept.pop() else { break };
        used.add_settings(&exchange.arguments);
        used.exchanges
            .extend(incoming.remove(&exchange.name).into_iter().flatten().map(|binding| binding.source));
    }
    removals.bindings.extend(incoming.into_values().flatten());
    removals.exchanges.extend(unlisted.into_values());
}

impl Listed {
    fn of(steps: &[Step]) -> Self {
        let mut listed = Self::default();
        for step in steps {
            match step {
                Step::Queue { name, arguments, .. } => {
                    listed.queues.insert(name.clone());
                    listed.declared_queues.insert(name.clone());
                    listed.used.add_settings(arguments);
                }
                Step::Exchange(exchange) => {
                    listed.exchanges.insert(exchange.name.clone());
                    listed.used.add_settings(&exchange.arguments);
                }
                Step::Binding(binding) => {
                    let destinations =
                        if binding.to_queue { &mut listed.queues } else { &mut listed.exchanges };
                    destinations.insert(binding.destination.clone());
                    listed.exchanges.insert(binding.source.clone());
                    listed.bindings.insert(binding_key(binding));
                }
                Step::Policy(policy) => {
                    listed.policies.insert((policy.operator, policy.name.clone()));
                    listed.used.add_settings(&policy.definition);
                }
                Step::Parameter(record) => {
                    listed.parameters.insert((record.component.clone(), record.name.clone()));
                    let value = serde_json::from_str(&record.value).unwrap_or_default();
                    listed.used.add_parameter(&record.component, &value);
                }
                Step::VhostLimits { .. } => {
                    listed.parameters.insert((VHOST_LIMITS.to_owned(), LIMITS_PARAMETER.to_owned()));
                }
                Step::User { .. }
                | Step::Vhost { .. }
                | Step::Permission(_)
                | Step::TopicPermission(_)
                | Step::LeaveRing(_) => {}
            }
        }
        listed
    }
}

impl Used {
    fn add_settings(&mut self, settings: &FieldTable) {
        let names = EXCHANGE_KEYS.iter().filter_map(|key| table::bytes(settings.inner().get(*key)?));
        self.exchanges.extend(names.map(|name| String::from_utf8_lossy(name).into_owned()));
    }

    /// A shovel declares its queues, so they would return at once. Either URI may lead to this virtual host.
    fn add_parameter(&mut self, component: &str, value: &Value) {
        if component == SHOVEL {
            let name = |key: &str| value.get(key)?.as_str().map(str::to_owned);
            self.queues.extend(["src-queue", "dest-queue"].into_iter().filter_map(name));
            self.exchanges.extend(["src-exchange", "dest-exchange"].into_iter().filter_map(name));
        }
    }
}
