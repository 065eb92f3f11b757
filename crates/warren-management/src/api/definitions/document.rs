//! Reads a file for Warren's own commands and the management UI: import, diff, apply and prune all start here.
//!
//! RabbitMQ's routes and `load_definitions` skip this step, and so tolerate what makes a file ambiguous: they ignore
//! unknown lists and a queue's `type`, accept an object twice, and move every object into the request's vhost.

mod fields;
mod ownership;
mod scope;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use warren_types::queue_arguments::QueueKind;

pub(super) use self::ownership::{belongs_to_client, is_generated};
use self::scope::VHOST_LISTS;
use super::errors::{LISTS, combine};
use super::round_trip::Exporter;
use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::request::body::Object;

const QUEUE_TYPE: &str = "x-queue-type";
/// The fields that identify the exporter.
const EXPORTER_FIELDS: [&str; 2] = ["product_name", "rabbitmq_definition_format"];
/// The fields that identify an object in any list except `bindings`.
const IDENTITY_FIELDS: [&str; 5] = ["vhost", "component", "name", "user", "exchange"];

/// A file without ambiguities.
pub(super) struct Document {
    /// The definitions, which every import reads in the same way.
    pub(super) body: Object,
    /// Sentences about what has been left out.
    pub(super) warnings: Vec<String>,
    /// The exchanges with a binding that was skipped because its destination is missing.
    pub(super) dangling_sources: BTreeSet<String>,
}

pub(super) fn has_definitions(body: &Object) -> bool {
    VHOST_LISTS.iter().any(|list| body.get(list).is_some())
}

impl ApiRequest<'_> {
    /// Reads the request's body. The import reports malformed entries.
    ///
    /// # Errors
    /// Returns 400 with a list of all ambiguities.
    pub(super) fn read_document(&self, scope: Option<&str>) -> Result<Document, ApiError> {
        let body = self.body;
        let mut errors = unknown_lists(body);
        let has_section = LISTS.iter().chain(&["limits"]).any(|key| body.get(key).is_some());
        if errors.is_empty() && !has_section && body.keys().next().is_some() {
            errors.push(format!("no definitions found; expected one of {}", LISTS.join(", ")));
        }
        let keys = LISTS.iter().chain(&EXPORTER_FIELDS);
        let mut document: Map<String, Value> =
            keys.filter_map(|key| Some(((*key).to_owned(), body.get(key)?.clone()))).collect();
        // A misspelt `vhost` must be reported before it selects entries.
        let mut warnings = fields::check_unknown(&document, &mut errors);
        if !errors.is_empty() {
            return Err(combine(errors));
        }
        warnings.extend(scope::resolve(&mut document, body, scope, &self.admin.vhosts())?);
        let exporter = Exporter::of(body);
        let is_rabbitmq_export = exporter == Exporter::Other
            && ["rabbit_version", "rabbitmq_version"].iter().any(|key| body.get(key).is_some());
        warnings.extend(self.drop_client_queues(&mut document, scope));
        let (dangling_sources, warning) = self.drop_unexported_ends(&mut document, scope, is_rabbitmq_export);
        warnings.extend(warning);
        errors.extend(fields::typeless(list(&document, "exchanges")).map(fields::missing_type));
        for list in LISTS.iter().filter(|list| **list != "bindings") {
            if let Some(Value::Array(items)) = document.get_mut(*list) {
                errors.extend(remove_duplicates(list, items));
            }
        }
        let users = self.admin.users();
        let hashes: BTreeMap<&str, &str> =
            users.iter().map(|user| (&*user.name, &*user.password_hash)).collect();
        entries(&mut document, "users").for_each(|user| keep_password(user, &hashes));
        entries(&mut document, "vhosts").for_each(drop_undefined_type);
        errors.extend(entries(&mut document, "queues").filter_map(|queue| name_type(queue, exporter).err()));
        if !errors.is_empty() {
            return Err(combine(errors));
        }
        Ok(Document { body: Object::new(document), warnings, dangling_sources })
    }
}

fn unknown_lists(body: &Object) -> Vec<String> {
    let is_list = |value: &Value| value.as_array().is_some_and(|items| items.iter().any(Value::is_object));
    let unknown = body.keys().filter(|key| !LISTS.contains(key) && body.get(key).is_some_and(is_list));
    unknown.map(|key| format!("unknown list '{key}'; expected one of {}", LISTS.join(", "))).collect()
}

/// Removes repeated entries, and returns an error for each one that contradicts an earlier one.
fn remove_duplicates(list: &str, items: &mut Vec<Value>) -> Vec<String> {
    let (mut first, mut errors, mut is_kept) = (BTreeMap::new(), Vec::new(), Vec::new());
    for item in items.iter() {
        let name = text(item, "name").or_else(|| text(item, "user"));
        let earlier = first.insert(IDENTITY_FIELDS.map(|field| text(item, field)), item);
        if let Some(name) = name.filter(|_| earlier.is_some_and(|earlier| earlier != item)) {
            errors.push(format!("{list}: '{name}' is defined twice in different ways"));
        }
        is_kept.push(earlier != Some(item));
    }
    let mut is_kept = is_kept.into_iter();
    items.retain(|_| is_kept.next().unwrap_or(true));
    errors
}

/// A file in version control may leave out passwords, which an import would clear.
fn keep_password(user: &mut Map<String, Value>, hashes: &BTreeMap<&str, &str>) {
    let is_absent = |key: &str| user.get(key).is_none_or(Value::is_null);
    let hash = user.get("name").and_then(Value::as_str).and_then(|name| hashes.get(name));
    if let Some(hash) = hash.filter(|_| is_absent("password") && is_absent("password_hash")) {
        user.insert("password_hash".to_owned(), (*hash).into());
    }
}

/// RabbitMQ exports `undefined` for a vhost without a default type. It must not clear the node's default, which a
/// vhost stores with its first queue.
fn drop_undefined_type(vhost: &mut Map<String, Value>) {
    vhost.retain(|key, value| key != "default_queue_type" || value.as_str() != Some("undefined"));
    if let Some(Value::Object(metadata)) = vhost.get_mut("metadata") {
        drop_undefined_type(metadata);
    }
}

/// Copies a queue's `type` to its arguments.
fn name_type(queue: &mut Map<String, Value>, exporter: Exporter) -> Result<(), String> {
    let Some(given) = queue.get("type").and_then(Value::as_str) else { return Ok(()) };
    let name = queue.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
    let known = QueueKind::ALL.into_iter().find(|kind| given == kind.as_str() || given == kind.module());
    let kind = match known {
        Some(kind) => kind.as_str(),
        // RabbitMQ has a type of its own for the queues of MQTT subscriptions.
        None if matches!(given, "" | "undefined") || is_generated(&name) => return Ok(()),
        // A misspelled `quorum` would convert the queue to a classic one.
        None => {
            return Err(format!(
                "queues: '{name}' has the unknown type '{given}'; expected classic, quorum or stream"
            ));
        }
    };
    let arguments = queue.entry("arguments").or_insert(Value::Null);
    if arguments.is_null() || arguments.as_array().is_some_and(Vec::is_empty) {
        *arguments = Value::Object(Map::new());
    }
    let Some(arguments) = arguments.as_object_mut() else { return Ok(()) };
    match arguments.get(QUEUE_TYPE).map(Value::as_str) {
        // The import keeps a queue that Warren has exported classic, and adds the argument only if that needs it.
        None if known == Some(QueueKind::Classic) && exporter != Exporter::Other => {}
        None | Some(Some("" | "undefined")) => drop(arguments.insert(QUEUE_TYPE.to_owned(), kind.into())),
        Some(named) if named == Some(kind) => {}
        Some(_) => {
            return Err(format!("queues: '{name}' has the type {kind}, which contradicts its {QUEUE_TYPE}"));
        }
    }
    Ok(())
}

fn entries<'a>(
    document: &'a mut Map<String, Value>,
    list: &'static str,
) -> impl Iterator<Item = &'a mut Map<String, Value>> {
    document
        .get_mut(list)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
        .filter_map(Value::as_object_mut)
}

fn text<'a>(item: &'a Value, key: &str) -> Option<&'a str> {
    item.get(key)?.as_str()
}

fn list<'a>(document: &'a Map<String, Value>, name: &str) -> &'a [Value] {
    document.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Returns the virtual host and the name in an entry's field.
fn locate<'a>(item: &'a Value, scope: Option<&'a str>, field: &str) -> Option<(&'a str, &'a str)> {
    scope.or_else(|| text(item, "vhost")).zip(text(item, field))
}
