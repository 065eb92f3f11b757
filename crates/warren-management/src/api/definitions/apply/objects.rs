//! Describes objects by an identity and a table of fields, so that one comparison serves all kinds.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use warren_api::{Difference, SettingChange, Table, policy_kind};
use warren_broker::admin::{
    BindingInfo, ExchangeInfo, ParameterRecord, PermissionInfo, PolicyInfo, TopicPermissionRecord,
};
use warren_types::FieldTable;

use crate::api::definitions::round_trip::encode_if_lossy;
use crate::field_table::{settings_from_json, to_json, to_map};

const HIDDEN: &str = "<hidden>";
const CHANGED: &str = "<changed>";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity {
    kind: String,
    vhost: Option<String>,
    name: String,
    pub(super) description: String,
}

/// An object and the fields that are compared.
pub(super) type Described = (Identity, Table);

/// Identifies a binding within its virtual host, regardless of the width of its integers, which JSON does not record.
pub(super) type BindingKey = (String, String, bool, String, String, Option<String>);

impl Identity {
    pub(super) fn new(kind: &str, vhost: Option<&str>, name: &str) -> Self {
        Self::labelled(kind, vhost, name, format!("{kind} '{name}'"))
    }

    pub(super) fn labelled(kind: &str, vhost: Option<&str>, name: &str, label: String) -> Self {
        let description = match vhost {
            Some(vhost) => format!("{label} in vhost '{vhost}'"),
            None => label,
        };
        Self { kind: kind.to_owned(), vhost: vhost.map(str::to_owned), name: name.to_owned(), description }
    }

    pub(super) fn difference(self, action: &str, fields: Vec<SettingChange>) -> Difference {
        let Self { kind, vhost, name, description } = self;
        Difference { action: action.to_owned(), kind, vhost, name, description, fields, conflict: None }
    }

    /// Returns `None` if the object exists and has these fields.
    pub(super) fn compare(self, before: Option<&Table>, after: &Table) -> Option<Difference> {
        let fields = changed_fields(before.unwrap_or(&Table::new()), after);
        match before {
            Some(_) => (!fields.is_empty()).then(|| self.difference("change", fields)),
            None => Some(self.difference("create", fields)),
        }
    }
}

pub(super) fn changed_fields(before: &Table, after: &Table) -> Vec<SettingChange> {
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changed = names.into_iter().filter(|name| before.get(*name) != after.get(*name));
    let value = |table: &Table, name: &str| table.get(name).cloned().unwrap_or_default();
    changed
        .map(|name| SettingChange {
            name: name.clone(),
            before: value(before, name),
            after: value(after, name),
        })
        .collect()
}

/// Replaces the values of the selected fields with placeholders.
pub(super) fn hide(fields: &mut [SettingChange], is_secret: impl Fn(&str, &Value) -> bool) {
    for field in fields {
        if is_secret(&field.name, &field.before) || is_secret(&field.name, &field.after) {
            let is_new = field.before.is_null();
            if !is_new {
                field.before = HIDDEN.into();
            }
            if !field.after.is_null() {
                field.after = if is_new { HIDDEN } else { CHANGED }.into();
            }
        }
    }
}

/// A parameter can hold any JSON, so only numbers, flags and the names of objects are known to be harmless.
pub(super) fn may_be_secret(name: &str, value: &Value) -> bool {
    let names_object =
        ["queue", "exchange", "exchange-key", "ack-mode"].iter().any(|end| name.ends_with(end));
    match value {
        Value::Null | Value::Bool(_) => false,
        Value::Number(_) => name == "value",
        Value::String(_) => !names_object,
        Value::Array(_) | Value::Object(_) => true,
    }
}

pub(super) fn table(object: Value) -> Table {
    if let Value::Object(table) = object { table } else { Table::new() }
}

/// Returns settings as they are after an export and an import.
pub(super) fn settings(stored: &FieldTable) -> Table {
    settings_from_json(Some(&to_json(stored))).map_or_else(|_| to_map(stored), |read| to_map(&read))
}

/// Adds settings to an object's own fields. The prefix keeps their names apart.
fn with_settings(own: Value, prefix: &str, stored: &FieldTable) -> Table {
    let mut fields = table(own);
    fields.extend(settings(stored).into_iter().map(|(name, value)| (format!("{prefix}.{name}"), value)));
    fields
}

pub(super) fn permission(one: &PermissionInfo) -> Described {
    let label = format!("permissions of user '{}'", one.user);
    let fields = json!({ "configure": one.configure, "write": one.write, "read": one.read });
    (Identity::labelled("permission", Some(&one.vhost), &one.user, label), table(fields))
}

pub(super) fn topic_permission(one: &TopicPermissionRecord) -> Described {
    let label = format!("topic permissions of user '{}' on exchange '{}'", one.user, one.exchange);
    let fields = json!({ "write": one.write, "read": one.read });
    (Identity::labelled("topic permission", Some(&one.vhost), &one.user, label), table(fields))
}

pub(super) fn exchange(one: &ExchangeInfo) -> Described {
    let ExchangeInfo { kind, durable, auto_delete, internal, .. } = one;
    let own = json!({ "type": kind, "durable": durable, "auto_delete": auto_delete, "internal": internal });
    (Identity::new("exchange", Some(&one.vhost), &one.name), with_settings(own, "arguments", &one.arguments))
}

pub(super) fn policy(one: &PolicyInfo) -> Described {
    let own = json!({ "pattern": one.pattern, "apply-to": one.apply_to, "priority": one.priority });
    let identity = Identity::new(policy_kind(one.operator), Some(&one.vhost), &one.name);
    (identity, with_settings(own, "definition", &one.definition))
}

pub(super) fn parameter(one: &ParameterRecord) -> Described {
    let kind = if one.vhost.is_some() { &one.component } else { "global parameter" };
    let fields = match serde_json::from_str(&one.value).unwrap_or_default() {
        Value::Object(fields) if one.vhost.is_some() => fields,
        value => table(json!({ "value": value })),
    };
    (Identity::new(kind, one.vhost.as_deref(), &one.name), fields)
}

pub(super) fn binding(one: &BindingInfo) -> Identity {
    let BindingInfo { vhost, source, destination, to_queue, routing_key, arguments } = one;
    let kind = if *to_queue { "queue" } else { "exchange" };
    let mut label =
        format!("binding from exchange '{source}' to {kind} '{destination}' with key '{routing_key}'");
    if !arguments.inner().is_empty() {
        label = format!("{label} and arguments {}", to_json(arguments));
    }
    Identity::labelled("binding", Some(vhost), destination, label)
}

pub(super) fn binding_key(one: &BindingInfo) -> BindingKey {
    let (readable, exact) = (to_json(&one.arguments).to_string(), encode_if_lossy(&one.arguments));
    (one.source.clone(), one.destination.clone(), one.to_queue, one.routing_key.clone(), readable, exact)
}

pub(super) fn kept_warning(object: &str) -> String {
    format!("{object} already exists with different settings, and an import does not change it")
}

pub(super) fn inert_warning(object: &str, argument: &str) -> String {
    format!("{object}: '{argument}' differs, but has no effect, and is left as it is")
}
