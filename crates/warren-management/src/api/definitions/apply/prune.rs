//! Selects the objects of a virtual host that a document lacks. It spares those that clients and links create at
//! runtime, and everything that a remaining object uses or sends messages to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_api::Parameter;
use warren_broker::admin::{
    BindingInfo, ExchangeInfo, ParameterRecord, Pattern, PolicyInfo, is_internal_queue,
};
use warren_broker::interfaces::links::PURPOSE_ARGUMENT;
use warren_types::{FieldTable, QueueSpec};

use super::flows::{Link, Needed, Remaining, Routes, upstream_queues};
use super::objects::{BindingKey, binding_key};
use super::removals::Removals;
use crate::api::ApiRequest;
use crate::api::definitions::document::{belongs_to_client, is_generated};
use crate::api::definitions::{Step, is_system_exchange};
use crate::api::links::check_deletable;
use crate::api::parameters::{LIMITS_PARAMETER, OPERATOR_POLICY, VHOST_LIMITS};
use crate::error::ApiError;
use crate::offload::offload_regex_search;

/// The objects that exist in a virtual host.
struct Existing {
    vhost: String,
    queues: Vec<Arc<QueueSpec>>,
    exchanges: Vec<ExchangeInfo>,
    bindings: Vec<BindingInfo>,
    policies: Vec<PolicyInfo>,
    parameters: Vec<Parameter>,
    /// The links of all virtual hosts, with their names.
    links: Vec<(String, Link)>,
    upstream_queues: BTreeSet<String>,
}

/// The objects that a document has entries for.
#[derive(Default)]
struct Listed {
    queues: BTreeMap<String, FieldTable>,
    exchanges: BTreeMap<String, ExchangeInfo>,
    bindings: Vec<BindingInfo>,
    binding_keys: BTreeSet<BindingKey>,
    /// Both ends of each binding, by name and whether they are queues. They count as listed too.
    ends: BTreeSet<(String, bool)>,
    policies: BTreeMap<(bool, String), PolicyInfo>,
    /// Each parameter by component and name, with its link if it has one.
    parameters: BTreeMap<(String, String), Option<Link>>,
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
        let links: Vec<(String, Link)> =
            self.admin.parameters().iter().filter_map(|one| Some((one.name.clone(), link(one)?))).collect();
        let (vhost, all_policies) = (vhost.to_owned(), self.admin.policies(None, false));
        offload_regex_search(move || {
            let (queues, bindings) = (reader.queue_specs(Some(&vhost)), reader.bindings(Some(&vhost)));
            let upstream_queues =
                upstream_queues(&vhost, &links, &all_policies, |other| reader.queue_specs(Some(other)));
            let existing =
                Existing { vhost, queues, exchanges, bindings, policies, parameters, links, upstream_queues };
            prune(&existing, &listed, &pattern)
        })
        .await
    }
}

fn link(record: &ParameterRecord) -> Option<Link> {
    let (vhost, value) = (record.vhost.clone()?, serde_json::from_str(&record.value).ok()?);
    Some(Link { vhost, component: record.component.clone(), value })
}

fn is_spared(queue: &QueueSpec) -> bool {
    belongs_to_client(queue)
        || !queue.durable
        || queue.arguments.contains_key("x-expires")
        || is_internal_queue(&queue.name)
        || is_generated(&queue.name)
        || queue.arguments.contains_key(PURPOSE_ARGUMENT)
}

fn prune(existing: &Existing, listed: &Listed, pattern: &Pattern) -> Removals {
    let exchanges = listed.exchanges.values().chain(&existing.exchanges);
    let routes = Routes::new(exchanges, &existing.bindings, &listed.bindings);
    let mut needed = Needed::default();
    let mut removals = select(existing, listed, &needed, pattern);
    let unlisted = removals.differences();
    loop {
        let before = needed.clone();
        needed.extend(&remaining(existing, listed, &removals), &routes);
        if needed == before {
            break;
        }
        removals = select(existing, listed, &needed, pattern);
    }
    let removed: BTreeSet<_> = removals.differences().into_iter().map(|one| one.description).collect();
    let spared =
        unlisted.into_iter().filter(|one| one.kind != "binding" && !removed.contains(&one.description));
    removals.spared = spared.map(|one| one.description).collect();
    let deleted: BTreeSet<&str> = removals.exchanges.iter().map(|one| one.name.as_str()).collect();
    let lost =
        routes.lost_with(&removals.bindings).into_iter().filter(|(source, _)| !deleted.contains(source));
    let lost_routes = lost.map(|(source, route)| (source.to_owned(), route)).collect();
    Removals { lost_routes, ..removals }
}

fn remaining<'a>(existing: &'a Existing, listed: &'a Listed, removals: &Removals) -> Remaining<'a> {
    let queues: BTreeSet<&str> = removals.queues.iter().map(|one| &*one.name).collect();
    let queues = (existing.queues.iter().map(|one| (&*one.name, &*one.arguments)))
        .filter(|(name, _)| !queues.contains(name) && !listed.queues.contains_key(*name))
        .chain(listed.queues.iter().map(|(name, arguments)| (name.as_str(), arguments)));
    let exchanges: BTreeSet<&str> = removals.exchanges.iter().map(|one| one.name.as_str()).collect();
    let exchanges = existing.exchanges.iter().filter(|one| !exchanges.contains(one.name.as_str()));
    let mut replaced: BTreeSet<_> = removals.policies.iter().map(|one| (one.operator, &one.name)).collect();
    replaced.extend(listed.policies.keys().map(|(operator, name)| (*operator, name)));
    let policies = existing.policies.iter().filter(|one| !replaced.contains(&(one.operator, &one.name)));
    let mut replaced: BTreeSet<_> =
        removals.parameters.iter().map(|one| (&one.component, &one.name)).collect();
    replaced.extend(listed.parameters.keys().map(|(component, name)| (component, name)));
    let links = (existing.links.iter())
        .filter(|(name, link)| link.vhost != existing.vhost || !replaced.contains(&(&link.component, name)));
    Remaining {
        vhost: &existing.vhost,
        queues: queues.collect(),
        exchanges: exchanges.chain(listed.exchanges.values()).collect(),
        policies: policies.chain(listed.policies.values()).collect(),
        links: links.map(|(_, link)| link).chain(listed.parameters.values().flatten()).collect(),
        upstream_queues: &existing.upstream_queues,
    }
}

fn select(existing: &Existing, listed: &Listed, needed: &Needed, pattern: &Pattern) -> Removals {
    let mut removals = Removals::default();
    let policies = existing.policies.iter().filter(|one| {
        !listed.policies.contains_key(&(one.operator, one.name.clone())) && pattern.matches(&one.name)
    });
    removals.policies.extend(policies.cloned());
    let parameters = existing.parameters.iter().filter(|one| {
        !listed.parameters.contains_key(&(one.component.clone(), one.name.clone()))
            && !needed.has_parameter(&one.component, &one.name)
            && pattern.matches(&one.name)
            && check_deletable(&one.value).is_ok()
    });
    removals.parameters.extend(parameters.cloned());
    // The queues whose bindings the document decides.
    let mut managed = BTreeSet::new();
    for queue in existing.queues.iter().filter(|queue| !is_spared(queue) && pattern.matches(&queue.name)) {
        if listed.queues.contains_key(&*queue.name) || listed.ends.contains(&(queue.name.to_string(), true)) {
            managed.insert(&*queue.name);
        } else if !needed.queues.contains(&*queue.name) {
            managed.insert(&*queue.name);
            removals.queues.push(Arc::clone(queue));
        }
    }
    let mut used: Vec<&str> = needed.exchanges.iter().map(String::as_str).collect();
    let mut incoming = BTreeMap::<&str, Vec<&BindingInfo>>::new();
    for binding in existing.bindings.iter().filter(|binding| !binding.source.is_empty()) {
        let key = binding_key(binding);
        if listed.binding_keys.contains(&key) || needed.bindings.contains(&key) {
            continue;
        }
        if !binding.to_queue {
            incoming.entry(&binding.destination).or_default().push(binding);
        } else if managed.contains(binding.destination.as_str()) {
            removals.bindings.push(binding.clone());
        } else {
            used.push(&binding.source);
        }
    }
    // An exchange that stays only because it is used keeps its incoming bindings, and so their sources stay too.
    let (mut unlisted, mut kept) = (BTreeMap::new(), Vec::new());
    for exchange in &existing.exchanges {
        let name = &exchange.name;
        if is_generated(name) || exchange.arguments.contains_key(PURPOSE_ARGUMENT) || !pattern.matches(name) {
            kept.push(exchange);
        } else if !(listed.exchanges.contains_key(name)
            || listed.ends.contains(&(name.clone(), false))
            || is_system_exchange(name))
        {
            unlisted.insert(name.as_str(), exchange);
        }
    }
    loop {
        kept.extend(used.drain(..).filter_map(|name| unlisted.remove(name)));
        let Some(exchange) = kept.pop() else { break };
        used.extend(
            incoming.remove(exchange.name.as_str()).into_iter().flatten().map(|one| one.source.as_str()),
        );
    }
    removals.bindings.extend(incoming.into_values().flatten().cloned());
    removals.exchanges.extend(unlisted.into_values().cloned());
    removals
}

impl Listed {
    fn of(steps: &[Step]) -> Self {
        let mut listed = Self::default();
        for step in steps {
            match step {
                Step::Queue { name, arguments, .. } => {
                    drop(listed.queues.insert(name.clone(), arguments.clone()))
                }
                Step::Exchange(one) => drop(listed.exchanges.insert(one.name.clone(), one.clone())),
                Step::Binding(one) => {
                    listed
                        .ends
                        .extend([(one.source.clone(), false), (one.destination.clone(), one.to_queue)]);
                    listed.binding_keys.insert(binding_key(one));
                    listed.bindings.push(one.clone());
                }
                Step::Policy(one) => {
                    drop(listed.policies.insert((one.operator, one.name.clone()), one.clone()))
                }
                Step::Parameter(one) => {
                    listed.parameters.insert((one.component.clone(), one.name.clone()), link(one));
                }
                Step::VhostLimits { .. } => {
                    listed.parameters.insert((VHOST_LIMITS.to_owned(), LIMITS_PARAMETER.to_owned()), None);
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
