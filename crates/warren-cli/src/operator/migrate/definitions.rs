//! Selects the old broker's definitions that this cluster imports, and adapts them. This module does no I/O.

use std::collections::BTreeSet;
use std::rc::Rc;

use serde_json::{Map, Value};
use warren_api::migrate::fingerprint;

use super::queue::{QueueName, Role, is_federation_object};
use super::text::{flag, items, push_finding, text};

/// The lists of a definitions document, ordered so that each refers only to earlier ones.
const DEFINITION_KINDS: [&str; 9] = [
    "users",
    "vhosts",
    "permissions",
    "exchanges",
    "topic_permissions",
    "parameters",
    "policies",
    "queues",
    "bindings",
];
/// The exchanges in which RabbitMQ reports on itself. Their bindings are not migrated.
pub(super) const EVENT_EXCHANGES: [&str; 2] = ["amq.rabbitmq.event", "amq.rabbitmq.log"];
/// The fingerprint that distinguishes a migration from one that version 0.2.0 has started.
pub(super) const KEEPS_MIRRORING_KEYS: &str = "0000000000000001";

/// One object to import.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Definition {
    /// The name of the list that contains the object, such as `queues`.
    pub(super) kind: &'static str,
    pub(super) object: Value,
    /// The fields of a Warren broker's export that determine how its objects are read. Empty for RabbitMQ.
    origin: Rc<Map<String, Value>>,
}

impl Definition {
    pub(super) fn is_from_warren(&self) -> bool {
        !self.origin.is_empty()
    }

    pub(super) fn fingerprint(&self) -> String {
        fingerprint(self.kind, &self.object)
    }

    /// Whether a migration that has recorded these fingerprints has already handled the object.
    pub(super) fn is_in(&self, imported: &BTreeSet<String>) -> bool {
        if imported.contains(&self.fingerprint()) {
            return true;
        }
        // Version 0.2.0 removed mirroring keys, skipped the policies that had no others, and added no queue type.
        let mut earlier = self.object.clone();
        remove_policy_keys(&mut earlier, "ha-");
        if let Some(arguments) = earlier.get_mut("arguments").and_then(Value::as_object_mut) {
            arguments.remove("x-queue-type");
        }
        let was_skipped = earlier.get("definition").and_then(Value::as_object).is_some_and(Map::is_empty);
        !imported.contains(KEEPS_MIRRORING_KEYS)
            && (was_skipped || imported.contains(&fingerprint(self.kind, &earlier)))
    }

    /// Returns the user that this definition declares, or gives permissions to.
    pub(super) fn user(&self) -> Option<&str> {
        match self.kind {
            "users" => Some(text(&self.object, "name")),
            "permissions" | "topic_permissions" => Some(text(&self.object, "user")),
            _ => None,
        }
    }

    /// Returns the queue that this definition declares, if any.
    pub(super) fn queue(&self) -> Option<QueueName> {
        (self.kind == "queues").then(|| QueueName::of(&self.object, "name"))
    }

    /// Returns the queue that this definition declares, if its messages are migrated.
    pub(super) fn linked_queue(&self) -> Option<QueueName> {
        self.queue().filter(|_| Role::of(&self.object) == Role::Linked)
    }

    /// Returns the stream that this definition declares, if any.
    pub(super) fn stream(&self) -> Option<QueueName> {
        self.queue().filter(|_| Role::of(&self.object) == Role::Stream)
    }

    /// Returns the destination queue, if this definition is a queue binding.
    pub(super) fn bound_queue(&self) -> Option<QueueName> {
        let binds_queue = self.kind == "bindings" && text(&self.object, "destination_type") == "queue";
        binds_queue.then(|| QueueName::of(&self.object, "destination"))
    }
}

/// The definitions to import, in the order of [`DEFINITION_KINDS`].
#[derive(Debug, Default)]
pub(super) struct Selection {
    pub(super) definitions: Vec<Definition>,
    /// Descriptions of the definitions that were skipped or changed, shown in the migration plan.
    pub(super) differences: Vec<String>,
}

/// Selects the definitions to import from an exported document. `only_vhost` restricts them to one virtual host.
pub(super) fn select(document: &Value, only_vhost: Option<&str>) -> Selection {
    let mut selection = Selection::default();
    let is_rabbitmq = text(document, "product_name") != "Warren";
    let fields = ["product_name", "rabbitmq_definition_format"].into_iter().filter(|_| !is_rabbitmq);
    let origin: Rc<Map<_, _>> =
        Rc::new(fields.filter_map(|key| Some((key.to_owned(), document.get(key)?.clone()))).collect());
    let (mut links, mut mirrored, mut federated, mut versioned) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    // A binding with a missing source or destination would make the import fail.
    let (mut queues, mut skipped_exchanges) = (BTreeSet::new(), BTreeSet::new());
    for kind in DEFINITION_KINDS {
        for object in items(document, kind) {
            let vhost = text(object, if kind == "vhosts" { "name" } else { "vhost" });
            if kind != "users" && only_vhost.is_some_and(|only_vhost| only_vhost != vhost) {
                continue;
            }
            let mut definition = Definition { kind, object: object.clone(), origin: Rc::clone(&origin) };
            let name = QueueName::of(object, "name");
            let is_kept = match kind {
                "exchanges" if is_federation_object(object) => {
                    skipped_exchanges.insert(name);
                    false
                }
                "parameters" if is_link(object) => {
                    links.push(format!("{} '{}'", text(object, "component"), name.name));
                    false
                }
                "parameters" => {
                    mirrored.extend(object.pointer("/value/definition/ha-mode").map(|_| name));
                    true
                }
                "policies" => {
                    // Mirroring keys stay, because they restrict a policy to classic queues.
                    mirrored.extend(object.pointer("/definition/ha-mode").map(|_| name.clone()));
                    if remove_policy_keys(&mut definition.object, "federation-") {
                        federated.push(name);
                    }
                    definition
                        .object
                        .get("definition")
                        .and_then(Value::as_object)
                        .is_some_and(|keys| !keys.is_empty())
                }
                "queues" if matches!(Role::of(object), Role::Linked | Role::Stream) => {
                    if is_rabbitmq {
                        keep_deduplication_scope(&mut definition.object);
                        keep_queue_type(&mut definition.object);
                    }
                    if object.pointer("/arguments/x-queue-version").and_then(Value::as_u64) == Some(1) {
                        versioned.push(name.clone());
                    }
                    queues.insert(name);
                    true
                }
                "queues" => false,
                "bindings" => {
                    let (source, destination) =
                        (QueueName::of(object, "source"), QueueName::of(object, "destination"));
                    let has_destination = match definition.bound_queue() {
                        Some(queue) => queues.contains(&queue),
                        None => !skipped_exchanges.contains(&destination),
                    };
                    has_destination
                        && !skipped_exchanges.contains(&source)
                        && !EVENT_EXCHANGES.contains(&source.name.as_str())
                }
                _ => true,
            };
            if is_kept {
                selection.definitions.push(definition);
            }
        }
    }
    let globals = items(document, "global_parameters").iter().map(|parameter| text(parameter, "name"));
    let is_user_defined = |name: &&str| {
        !matches!(*name, "cluster_name" | "cluster_tags" | "imported_definition_hash_value")
            && !name.starts_with("internal")
    };
    let globals: Vec<&str> = globals.filter(is_user_defined).collect();
    let lines = &mut selection.differences;
    push_finding(
        lines,
        "Shovels and federation upstreams are not imported",
        &links,
        "Define them here when you finish.",
    );
    push_finding(
        lines,
        "Federation keys are removed from these policies",
        &federated,
        "Set them again with the upstreams.",
    );
    push_finding(
        lines,
        "Mirroring keys have no effect in these policies",
        &mirrored,
        "Every durable queue is replicated here.",
    );
    push_finding(
        lines,
        "The argument x-queue-version 1 is removed from these queues",
        &versioned,
        "Clients can keep declaring them with it, but a new queue cannot have it.",
    );
    push_finding(
        lines,
        "Global parameters are not imported",
        &globals,
        "Set the ones that you need on this cluster.",
    );
    selection
}

fn is_link(parameter: &Value) -> bool {
    matches!(text(parameter, "component"), "shovel" | "federation-upstream" | "federation-upstream-set")
}

/// Removes a policy's keys that start with `prefix`. Returns whether it had any.
fn remove_policy_keys(policy: &mut Value, prefix: &str) -> bool {
    let Some(keys) = policy.get_mut("definition").and_then(Value::as_object_mut) else { return false };
    let before = keys.len();
    keys.retain(|key, _| !key.starts_with(prefix));
    keys.len() < before
}

/// Sets `x-deduplication-scope` to `queue` on a queue that uses deduplication, unless it is already set.
///
/// RabbitMQ's deduplication plugin drops a duplicate only while the original is in the queue. Warren's
/// default would also drop it after the original was consumed. Redeclarations do not compare this argument.
fn keep_deduplication_scope(queue: &mut Value) {
    let Some(arguments) = queue.get_mut("arguments") else { return };
    if flag(arguments, "x-message-deduplication")
        && let Some(arguments) = arguments.as_object_mut()
    {
        arguments.entry("x-deduplication-scope").or_insert_with(|| "queue".into());
    }
}

/// Adds the queue's type to its arguments. The import would otherwise give it the virtual host's default type.
fn keep_queue_type(queue: &mut Value) {
    let kind = text(queue, "type").to_owned();
    if matches!(kind.as_str(), "classic" | "quorum" | "stream")
        && let Some(arguments) = queue.get_mut("arguments").and_then(Value::as_object_mut)
    {
        arguments.entry("x-queue-type").or_insert_with(|| kind.into());
    }
}

/// Builds the request body for `POST /api/definitions`.
pub(super) fn document(definitions: &[Definition]) -> Value {
    let mut document = definitions.first().map(|first| (*first.origin).clone()).unwrap_or_default();
    for same_kind in definitions.chunk_by(|a, b| a.kind == b.kind) {
        let Some(first) = same_kind.first() else { continue };
        document.insert(first.kind.to_owned(), same_kind.iter().map(|one| one.object.clone()).collect());
    }
    Value::Object(document)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn selected(exported: &Value, only_vhost: Option<&str>) -> Value {
        document(&select(exported, only_vhost).definitions)
    }

    #[test]
    fn unsupported_objects_are_skipped_with_their_bindings() {
        let binding = |source: &str, queue: &str| json!({ "vhost": "/", "source": source, "destination": queue, "destination_type": "queue" });
        let exported = json!({
            "policies": [
                { "vhost": "/", "name": "mirrors", "definition": { "ha-mode": "all" } },
                { "vhost": "/", "name": "both", "definition": { "ha-mode": "all", "max-length": 5 } },
            ],
            "parameters": [{ "vhost": "/", "component": "shovel", "name": "s", "value": {} }],
            "global_parameters": [{ "name": "cluster_name" }, { "name": "mqtt_default_vhosts" }],
            "exchanges": [{ "vhost": "/", "name": "federation: x -> b A", "type": "x-federation-upstream" }],
            "queues": [{ "vhost": "/", "name": "q" }, { "vhost": "/", "name": "mqtt-wills-1" }],
            "bindings": [
                binding("amq.topic", "q"), binding("amq.topic", "amq.gen-1"), binding("amq.rabbitmq.event", "q"),
                binding("federation: x -> b A", "q"),
            ],
        });
        let expected = json!({
            "policies": exported["policies"],
            "queues": [{ "vhost": "/", "name": "q" }],
            "bindings": [binding("amq.topic", "q")],
        });
        assert_eq!(selected(&exported, None), expected);
        let differences = select(&exported, None).differences.join("\n");
        for wanted in ["shovel 's'", "mirrors, both", ": mqtt_default_vhosts."] {
            assert!(differences.contains(wanted), "{wanted}: {differences}");
        }
    }

    #[test]
    fn selects_only_the_vhost_in_the_uri() {
        let queue = |vhost: &str| json!({ "vhost": vhost, "name": "q" });
        let exported =
            json!({ "vhosts": [{ "name": "a" }, { "name": "b" }], "queues": [queue("a"), queue("b")] });
        assert_eq!(
            selected(&exported, Some("b")),
            json!({ "vhosts": [{ "name": "b" }], "queues": [queue("b")] })
        );
    }

    #[test]
    fn queues_of_rabbitmqs_deduplication_plugin_keep_its_scope() {
        for (product, deduplicates, scope) in [
            ("RabbitMQ", true, json!("queue")),
            ("RabbitMQ", false, Value::Null),
            ("Warren", true, Value::Null),
        ] {
            let queue = json!({ "name": "q", "arguments": { "x-message-deduplication": deduplicates } });
            let imported = selected(&json!({ "product_name": product, "queues": [queue] }), None);
            assert_eq!(imported["queues"][0]["arguments"]["x-deduplication-scope"], scope, "{product}");
        }
    }
}
