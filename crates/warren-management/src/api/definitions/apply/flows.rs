//! Follows the messages that the broker sends by itself: dead letters, unroutable messages, and those of shovels and
//! federation. Their queues are usually empty and declared by an application, so a file lacks them although they are
//! needed. Where the route depends on the message, every possible one counts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;
use warren_broker::admin::{BindingInfo, ExchangeInfo, Pattern, PolicyInfo};
use warren_broker::interfaces::links::{SHOVEL, UPSTREAM, UPSTREAM_PATTERN, UPSTREAM_SET};
use warren_config::uri::AmqpUri;
use warren_types::{FieldTable, QueueSpec, table};

use super::objects::{BindingKey, binding_key};
use crate::api::definitions::hashing::routes_as;

/// A shovel, a federation upstream or a set of upstreams.
pub(super) struct Link {
    /// The virtual host that defines the link. Its URIs can lead to any other.
    pub(super) vhost: String,
    pub(super) component: String,
    pub(super) value: Value,
}

impl Link {
    /// Whether a URI in the field `key` names `vhost`. One without a virtual host stands for `default`.
    fn leads_to(&self, key: &str, default: &str, vhost: &str) -> bool {
        let value = self.value.get(key).unwrap_or(&Value::Null);
        let uris = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let mut uris = uris.iter().filter_map(Value::as_str).filter_map(|uri| AmqpUri::parse(uri).ok());
        uris.any(|uri| uri.vhost.as_deref().unwrap_or(default) == vhost)
    }
}

/// Returns the queues of `vhost` that other virtual hosts federate through an upstream without a `queue`. Such an
/// upstream uses the name of each federated queue.
pub(super) fn upstream_queues(
    vhost: &str,
    links: &[(String, Link)],
    policies: &[PolicyInfo],
    queues_of: impl Fn(&str) -> Vec<Arc<QueueSpec>>,
) -> BTreeSet<String> {
    let upstreams = links.iter().filter(|(_, link)| {
        link.component == UPSTREAM
            && link.vhost != vhost
            && link.value.get("queue").and_then(Value::as_str).is_none()
            && link.leads_to("uri", &link.vhost, vhost)
    });
    let upstreams: Vec<_> = upstreams.collect();
    let mut names = BTreeSet::new();
    for policy in policies.iter().filter(|one| one.apply_to != "exchanges" && federates(one)) {
        let named = text(&policy.definition, UPSTREAM);
        let is_selected = upstreams.iter().any(|(name, link)| {
            link.vhost == policy.vhost && named.is_none_or(|named| named == name.as_str())
        });
        if is_selected {
            let (pattern, queues) = (pattern_of(policy), queues_of(&policy.vhost));
            let matching = queues
                .iter()
                .filter(|queue| pattern.as_ref().is_none_or(|pattern| pattern.matches(&queue.name)));
            names.extend(matching.map(|queue| queue.name.to_string()));
        }
    }
    names
}

fn federates(policy: &PolicyInfo) -> bool {
    [UPSTREAM, UPSTREAM_SET, UPSTREAM_PATTERN].iter().any(|key| policy.definition.contains_key(key))
}

/// `None` matches everything. Unlike a permission, so does a policy with an empty pattern.
fn pattern_of(policy: &PolicyInfo) -> Option<Pattern> {
    Pattern::compile(&policy.pattern).ok().filter(|_| !policy.pattern.is_empty())
}

/// A virtual host as it would be after pruning.
pub(super) struct Remaining<'a> {
    pub(super) vhost: &'a str,
    /// Each queue's name and arguments.
    pub(super) queues: Vec<(&'a str, &'a FieldTable)>,
    pub(super) exchanges: Vec<&'a ExchangeInfo>,
    pub(super) policies: Vec<&'a PolicyInfo>,
    pub(super) links: Vec<&'a Link>,
    /// The queues from which the federated queues of other virtual hosts consume.
    pub(super) upstream_queues: &'a BTreeSet<String>,
}

/// The routes of a virtual host: those that exist, and those that the file lists.
pub(super) struct Routes<'a> {
    exchanges: BTreeMap<&'a str, &'a ExchangeInfo>,
    /// The bindings of each source, and whether the file lists them.
    outgoing: BTreeMap<&'a str, Vec<(&'a BindingInfo, bool)>>,
    /// The keys with which each queue is bound.
    keys: BTreeMap<&'a str, Vec<&'a str>>,
}

/// The objects that remaining ones need.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Needed {
    pub(super) queues: BTreeSet<String>,
    pub(super) exchanges: BTreeSet<String>,
    pub(super) bindings: BTreeSet<BindingKey>,
    /// Each upstream or set, by component and name.
    parameters: BTreeSet<(String, String)>,
    has_all_upstreams: bool,
}

/// An exchange that receives messages, and their routing key if it is fixed.
type Flow<'a> = (&'a str, Option<&'a str>);

impl Needed {
    pub(super) fn has_parameter(&self, component: &str, name: &str) -> bool {
        (self.has_all_upstreams && component == UPSTREAM)
            || self.parameters.contains(&(component.to_owned(), name.to_owned()))
    }

    /// Adds what the remaining objects need. Those additions remain too, so the caller repeats this until it is stable.
    pub(super) fn extend<'a>(&mut self, remaining: &Remaining<'a>, routes: &Routes<'a>) {
        let mut flows = setting_flows(remaining, routes);
        for link in remaining.links.iter().copied() {
            flows.extend(self.add_link(link, remaining.vhost));
        }
        self.add_upstreams(remaining);
        self.queues.extend(remaining.upstream_queues.iter().cloned());
        let mut seen = BTreeSet::new();
        while let Some(flow @ (exchange, key)) = flows.pop() {
            if exchange.is_empty() {
                self.queues.extend(key.map(str::to_owned));
            } else if seen.insert(flow) {
                self.exchanges.insert(exchange.to_owned());
                for binding in routes.taken_by(flow) {
                    self.bindings.insert(binding_key(binding));
                    match binding.to_queue {
                        true => drop(self.queues.insert(binding.destination.clone())),
                        false => flows.push((binding.destination.as_str(), key)),
                    }
                }
            }
        }
    }

    /// Adds the ends of a link that are in `vhost`, and returns what it publishes there.
    fn add_link<'a>(&mut self, link: &'a Link, vhost: &str) -> Option<Flow<'a>> {
        let field = |key: &str| link.value.get(key).and_then(Value::as_str);
        if link.component == UPSTREAM && link.leads_to("uri", &link.vhost, vhost) {
            self.queues.extend(field("queue").map(str::to_owned));
            self.exchanges.extend(field("exchange").map(str::to_owned));
        }
        if link.component != SHOVEL {
            return None;
        }
        let mut published = None;
        for end in ["src", "dest"] {
            let is_here = link.leads_to(&format!("{end}-uri"), "/", vhost);
            // A shovel declares its queues, so they would return at once.
            if is_here || link.vhost == vhost {
                let own = |name: &str| link.value.get(format!("{end}-{name}")).and_then(Value::as_str);
                let address = own("address").unwrap_or_default();
                let queue = own("queue").or_else(|| address.strip_prefix("/queues/"));
                self.queues.extend(queue.map(str::to_owned));
                let addressed = address.strip_prefix("/exchanges/").and_then(|rest| rest.split('/').next());
                let exchange = own("exchange").or(addressed);
                self.exchanges.extend(exchange.map(str::to_owned));
                if is_here && end == "dest" {
                    published = exchange.map(|exchange| (exchange, own("exchange-key")));
                }
            }
        }
        published
    }

    /// A policy that selects upstreams as a group needs them only if it would otherwise have none.
    fn add_upstreams(&mut self, remaining: &Remaining<'_>) {
        let own = || remaining.links.iter().filter(|link| link.vhost == remaining.vhost);
        let has_upstream = own().any(|link| link.component == UPSTREAM);
        for policy in &remaining.policies {
            for key in [UPSTREAM, UPSTREAM_SET, UPSTREAM_PATTERN] {
                match text(&policy.definition, key) {
                    Some(name) if key == UPSTREAM_PATTERN || (key, name) == (UPSTREAM_SET, "all") => {
                        self.has_all_upstreams |= !has_upstream;
                    }
                    Some(name) => drop(self.parameters.insert((key.to_owned(), name.to_owned()))),
                    None => {}
                }
            }
        }
        let sets = own().filter(|link| link.component == UPSTREAM_SET).filter_map(|set| set.value.as_array());
        let members = sets.flatten().filter_map(|member| member.get("upstream")?.as_str());
        self.parameters.extend(members.map(|name| (UPSTREAM.to_owned(), name.to_owned())));
    }
}

/// Returns the flows that arguments and policies cause. Any matching policy counts, whatever its priority.
fn setting_flows<'a>(remaining: &Remaining<'a>, routes: &Routes<'a>) -> Vec<Flow<'a>> {
    const EXCHANGE: &str = "dead-letter-exchange";
    const KEY: &str = "dead-letter-routing-key";
    const ALTERNATE: &str = "alternate-exchange";
    let (mut flows, mut patterns) = (Vec::new(), Vec::new());
    for policy in remaining.policies.iter().copied() {
        let definition = &policy.definition;
        flows.extend(text(definition, EXCHANGE).map(|exchange| (exchange, text(definition, KEY))));
        flows.extend(text(definition, ALTERNATE).map(|exchange| (exchange, None)));
        patterns.push((pattern_of(policy), policy));
    }
    let matching = |name: &str| -> Vec<&'a PolicyInfo> {
        let is_match =
            |pattern: &Option<Pattern>| pattern.as_ref().is_none_or(|pattern| pattern.matches(name));
        patterns.iter().filter(|(pattern, _)| is_match(pattern)).map(|(_, policy)| *policy).collect()
    };
    for &(name, arguments) in &remaining.queues {
        let (exchange, key) =
            (text(arguments, "x-dead-letter-exchange"), text(arguments, "x-dead-letter-routing-key"));
        let merged = matching(name).into_iter().map(|policy| {
            (exchange.or(text(&policy.definition, EXCHANGE)), key.or(text(&policy.definition, KEY)))
        });
        for target in merged.chain([(exchange, key)]) {
            match target {
                // A dead letter keeps the key with which it has arrived.
                (Some(""), None) => {
                    flows.extend(routes.keys.get(name).into_iter().flatten().map(|key| ("", Some(*key))));
                }
                (Some(exchange), key) => flows.push((exchange, key)),
                (None, _) => {}
            }
        }
    }
    for exchange in remaining.exchanges.iter().copied() {
        flows.extend(text(&exchange.arguments, ALTERNATE).map(|alternate| (alternate, None)));
        let is_federated = matching(&exchange.name)
            .iter()
            .any(|policy| matches!(policy.apply_to.as_str(), "all" | "exchanges") && federates(policy));
        // An upstream sends only what is bound here, so a file that binds the exchange decides what it receives.
        if is_federated && !routes.bindings_of(&exchange.name).any(|(_, is_listed)| is_listed) {
            flows.push((exchange.name.as_str(), None));
        }
    }
    flows
}

impl<'a> Routes<'a> {
    pub(super) fn new(
        exchanges: impl Iterator<Item = &'a ExchangeInfo>,
        existing: &'a [BindingInfo],
        listed: &'a [BindingInfo],
    ) -> Self {
        let exchanges = exchanges.map(|exchange| (exchange.name.as_str(), exchange)).collect();
        let mut routes = Self { exchanges, outgoing: BTreeMap::new(), keys: BTreeMap::new() };
        let bindings = existing.iter().map(|one| (one, false)).chain(listed.iter().map(|one| (one, true)));
        for (binding, is_listed) in bindings.filter(|(binding, _)| !binding.source.is_empty()) {
            routes.outgoing.entry(&binding.source).or_default().push((binding, is_listed));
            if binding.to_queue {
                routes.keys.entry(&binding.destination).or_default().push(&binding.routing_key);
            }
        }
        routes
    }

    /// Returns the source and the route of each of these bindings after whose removal the route has no destination.
    pub(super) fn lost_with(&self, removed: &'a [BindingInfo]) -> BTreeSet<(&'a str, String)> {
        let keys: BTreeSet<BindingKey> = removed.iter().map(binding_key).collect();
        let mut lost: BTreeSet<_> =
            removed.iter().map(|one| (one.source.as_str(), self.route(one))).collect();
        for source in removed.iter().map(|one| one.source.as_str()).collect::<BTreeSet<_>>() {
            for (kept, _) in self.bindings_of(source).filter(|(one, _)| !keys.contains(&binding_key(one))) {
                lost.remove(&(source, self.route(kept)));
            }
        }
        lost
    }

    fn bindings_of(&self, source: &str) -> impl Iterator<Item = (&'a BindingInfo, bool)> {
        self.outgoing.get(source).into_iter().flatten().copied()
    }

    /// Returns the bindings that a flow may take. The file replaces an unlisted one if it gives the same messages
    /// another queue, or binds the same two objects in another way.
    fn taken_by(&self, (source, key): Flow<'_>) -> Vec<&'a BindingInfo> {
        let may_match = |binding: &BindingInfo| match key {
            Some(key) if self.is_kind(source, "direct") => binding.routing_key == key,
            Some(key) if self.is_kind(source, "topic") => {
                binding.routing_key == key || binding.routing_key.contains(['*', '#'])
            }
            Some(_) | None => true,
        };
        let matching: Vec<_> = self.bindings_of(source).filter(|(binding, _)| may_match(binding)).collect();
        let listed = || matching.iter().filter(|(_, is_listed)| *is_listed).map(|(binding, _)| *binding);
        let routes: BTreeSet<_> = listed().filter(|one| one.to_queue).map(|one| self.route(one)).collect();
        let ends: BTreeSet<_> = listed().map(|one| (&one.destination, one.to_queue)).collect();
        let is_replaced = |one: &BindingInfo| {
            routes.contains(&self.route(one)) || ends.contains(&(&one.destination, one.to_queue))
        };
        matching
            .iter()
            .filter(|(one, is_listed)| *is_listed || !is_replaced(one))
            .map(|(one, _)| *one)
            .collect()
    }

    /// Describes the messages that a binding selects.
    fn route(&self, binding: &BindingInfo) -> String {
        if self.is_kind(&binding.source, "direct") || self.is_kind(&binding.source, "topic") {
            format!("messages with the key '{}'", binding.routing_key)
        } else if self.is_kind(&binding.source, "headers") {
            format!("messages with the headers {}", crate::field_table::to_json(&binding.arguments))
        } else {
            "its messages".to_owned()
        }
    }

    fn is_kind(&self, exchange: &str, kind: &str) -> bool {
        self.exchanges.get(exchange).is_some_and(|exchange| routes_as(exchange, kind))
    }
}

fn text<'a>(settings: &'a FieldTable, key: &str) -> Option<&'a str> {
    std::str::from_utf8(table::bytes(settings.inner().get(key)?)?).ok()
}
