//! Finds the misspelt and missing fields whose default would silently change a file's meaning.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use warren_config::suggestion;

use super::{list, locate, text};
use crate::api::ApiRequest;
use crate::api::definitions::is_system_exchange;

/// The fields that the entries of each list can have.
#[rustfmt::skip]
const FIELDS: &[(&str, &[&str])] = &[
    ("users", &["name", "password", "password_hash", "hashing_algorithm", "tags", "limits"]),
    ("vhosts", &["name", "description", "tags", "metadata", "default_queue_type", "inherits_queue_type", "limits",
        "protected_from_deletion", "tracing"]),
    ("permissions", &["user", "vhost", "configure", "write", "read"]),
    ("topic_permissions", &["user", "vhost", "exchange", "write", "read"]),
    ("global_parameters", &["name", "value"]),
    ("parameters", &["vhost", "component", "name", "value", "owner", "delegation", "legacy_reach"]),
    ("policies", &["vhost", "name", "pattern", "apply-to", "priority", "definition", "legacy_reach"]),
    ("exchanges", &["vhost", "name", "type", "durable", "auto_delete", "internal", "arguments",
        "legacy_queue_ids"]),
    ("queues", &["vhost", "name", "type", "durable", "auto_delete", "exclusive", "arguments", "old_declarations"]),
    ("bindings", &["vhost", "source", "destination", "destination_type", "routing_key", "arguments",
        "properties_key", "inactive", "encoded_arguments"]),
];

/// Adds an error for each unknown field that seems to stand for a known one, and returns warnings about the others.
/// Tools add fields of their own, and operators add comments.
pub(super) fn check_unknown(document: &Map<String, Value>, errors: &mut Vec<String>) -> Vec<String> {
    let mut ignored = BTreeSet::new();
    for (name, known) in FIELDS {
        for item in list(document, name) {
            let Some(entry) = item.as_object() else { continue };
            for field in entry.keys().filter(|field| !known.contains(&field.as_str())) {
                let absent = known.iter().copied().filter(|known| !entry.contains_key(*known));
                let typed = if field == "args" { "arguments" } else { field.as_str() };
                let is_argument = field.starts_with("x-") && known.contains(&"arguments");
                let remedy = match suggestion(typed, absent) {
                    _ if is_argument => "move it into 'arguments'".to_owned(),
                    Some(meant) => format!("did you mean '{meant}'?"),
                    None => {
                        ignored.insert(format!("{name}: the unknown field '{field}' is ignored"));
                        continue;
                    }
                };
                errors.push(format!("{name}: {} has the unknown field '{field}'; {remedy}", label(item)));
            }
        }
    }
    ignored.into_iter().collect()
}

pub(super) fn typeless(exchanges: &[Value]) -> impl Iterator<Item = &Value> {
    let is_declared = |item: &&Value| text(item, "name").is_some_and(|name| !is_system_exchange(name));
    exchanges.iter().filter(is_declared).filter(|item| is_absent(item, "type"))
}

pub(super) fn missing_type(exchange: &Value) -> String {
    format!("exchanges: {} has no type", label(exchange))
}

impl ApiRequest<'_> {
    /// Returns an error for each new exchange without a type, and for each binding without a key that its exchange
    /// uses. RabbitMQ refuses them too.
    pub(in crate::api::definitions) fn missing_fields(&self, scope: Option<&str>) -> Vec<String> {
        let listed =
            |name: &str| self.body.get(name).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        let stored = self.admin.exchanges(scope);
        let mut kinds: BTreeMap<_, _> =
            stored.iter().map(|one| ((one.vhost.as_str(), one.name.as_str()), one.kind.as_str())).collect();
        let is_new = |item: &&Value| locate(item, scope, "name").is_some_and(|key| !kinds.contains_key(&key));
        let mut errors: Vec<String> =
            typeless(listed("exchanges")).filter(is_new).map(missing_type).collect();
        for item in listed("exchanges") {
            if let Some((key, kind)) = locate(item, scope, "name").zip(text(item, "type")) {
                kinds.entry(key).or_insert(kind);
            }
        }
        for item in listed("bindings").iter().filter(|item| is_absent(item, "routing_key")) {
            let Some(source) = locate(item, scope, "source") else { continue };
            let ignores_keys = matches!(source.1, "" | "amq.fanout" | "amq.headers" | "amq.match")
                || kinds.get(&source).is_some_and(|kind| matches!(*kind, "fanout" | "headers"));
            if !ignores_keys {
                errors.push(format!("bindings: {} has no routing_key", label(item)));
            }
        }
        errors
    }
}

fn is_absent(item: &Value, field: &str) -> bool {
    item.get(field).is_none_or(Value::is_null)
}

fn label(item: &Value) -> String {
    match (text(item, "name").or_else(|| text(item, "user")), text(item, "source"), text(item, "destination"))
    {
        (Some(name), ..) => format!("'{name}'"),
        (None, Some(source), Some(destination)) => format!("the binding from '{source}' to '{destination}'"),
        (None, ..) => "an entry".to_owned(),
    }
}
