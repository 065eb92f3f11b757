//! Decides which entries of a file belong to which virtual host.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::{entries, list, text};
use crate::api::parameters::{LIMITS_PARAMETER, VHOST_LIMITS};
use crate::error::ApiError;
use crate::request::body::Object;

/// The lists that a virtual host's definitions can have.
pub(super) const VHOST_LISTS: [&str; 5] = ["exchanges", "policies", "parameters", "queues", "bindings"];
/// The lists whose entries name no virtual host in RabbitMQ's export of a single one.
const TOPOLOGY_LISTS: [&str; 3] = ["exchanges", "queues", "bindings"];

/// Restricts the document to `scope`. Without one, the export of a single virtual host returns to that virtual host,
/// which is created unless it is among `vhosts`. Returns a warning about skipped entries.
///
/// # Errors
/// Returns 400 if the file says nothing about `scope`, or if neither names a virtual host.
pub(super) fn resolve(
    document: &mut Map<String, Value>,
    body: &Object,
    scope: Option<&str>,
    vhosts: &[String],
) -> Result<Option<String>, ApiError> {
    let is_single = is_single_vhost(document, body);
    let Some(vhost) = scope else {
        if is_single && named_vhosts(document, &TOPOLOGY_LISTS).is_empty() {
            return_to_origin(document, body, vhosts)?;
        }
        return Ok(None);
    };
    if is_single {
        set_vhost(document, vhost);
    }
    let skipped = select_vhost(document, vhost)?;
    add_limits(document, body, vhost);
    Ok((skipped > 0).then(|| format!("entries outside vhost '{vhost}' are skipped ({skipped})")))
}

/// Older exports have no format field, and name their virtual host in policies and parameters only. LavinMQ names it in
/// every entry.
fn is_single_vhost(document: &Map<String, Value>, body: &Object) -> bool {
    if let Some(format) = body.get("rabbitmq_definition_format") {
        return format == "single_virtual_host";
    }
    let has_topology = TOPOLOGY_LISTS.iter().any(|name| !list(document, name).is_empty());
    let names_topology = !named_vhosts(document, &TOPOLOGY_LISTS).is_empty();
    let is_older_export = !names_topology && (has_topology || body.get("rabbit_version").is_some());
    ["vhosts", "users"].iter().all(|list| body.get(list).is_none())
        && named_vhosts(document, &VHOST_LISTS).len() <= 1
        && (is_older_export || body.get("lavinmq_version").is_some())
}

fn named_vhosts<'a>(document: &'a Map<String, Value>, lists: &[&str]) -> BTreeSet<&'a str> {
    lists.iter().flat_map(|name| list(document, name)).filter_map(|item| text(item, "vhost")).collect()
}

fn set_vhost(document: &mut Map<String, Value>, vhost: &str) {
    for name in VHOST_LISTS {
        for entry in entries(document, name) {
            entry.insert("vhost".to_owned(), vhost.into());
        }
    }
}

fn return_to_origin(
    document: &mut Map<String, Value>,
    body: &Object,
    vhosts: &[String],
) -> Result<(), ApiError> {
    let named = named_vhosts(document, &VHOST_LISTS).first().copied();
    let Some(vhost) = body.text("original_vhost_name")?.or(named).map(str::to_owned) else {
        let reason = "the file does not name its virtual host; choose one, for example with --vhost";
        return Err(ApiError::BadRequest(reason.to_owned()));
    };
    add_limits(document, body, &vhost);
    set_vhost(document, &vhost);
    if !vhosts.contains(&vhost) {
        let entry = json!([{ "name": vhost, "metadata": body.get("metadata") }]);
        document.entry("vhosts").or_insert(entry);
    }
    Ok(())
}

/// Keeps the entries that name this virtual host or none, and returns the number of the others.
fn select_vhost(document: &mut Map<String, Value>, vhost: &str) -> Result<usize, ApiError> {
    let (mut kept, mut foreign, mut global, mut is_listed) = (0, 0, 0, false);
    for (list, items) in document.iter_mut() {
        let Value::Array(items) = items else { continue };
        let count = items.len();
        if VHOST_LISTS.contains(&list.as_str()) {
            items.retain(|item| text(item, "vhost").is_none_or(|named| named == vhost));
            for item in items.iter_mut().filter_map(Value::as_object_mut) {
                item.remove("vhost");
            }
            (kept, foreign) = (kept + items.len(), foreign + count - items.len());
        } else {
            is_listed |= list == "vhosts" && items.iter().any(|item| text(item, "name") == Some(vhost));
            global += count;
            items.clear();
        }
    }
    if foreign > 0 && kept == 0 && !is_listed {
        return Err(ApiError::BadRequest(format!(
            "the definitions describe other virtual hosts, but not '{vhost}'"
        )));
    }
    Ok(foreign + global)
}

/// Turns the limits in the virtual host's entry, or at the top of its export, into a parameter unless there is one.
/// Pruning would otherwise remove limits that the file has.
fn add_limits(document: &mut Map<String, Value>, body: &Object, vhost: &str) {
    let mut vhosts = body.get("vhosts").and_then(Value::as_array).into_iter().flatten();
    let entry = vhosts.find(|item| text(item, "name") == Some(vhost));
    let limits = entry.map_or_else(|| body.get("limits"), |entry| entry.get("limits"));
    let Some(limits) = limits.and_then(Value::as_object).filter(|limits| !limits.is_empty()) else { return };
    let Value::Array(parameters) = document.entry("parameters").or_insert_with(|| json!([])) else { return };
    if !parameters.iter().any(|item| text(item, "component") == Some(VHOST_LIMITS)) {
        parameters.push(json!({ "component": VHOST_LIMITS, "name": LIMITS_PARAMETER, "value": limits }));
    }
}
