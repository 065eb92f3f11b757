//! The operations of the HTTP API on links: validating parameters, reporting status, and restarting.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, Hasher as _};
use std::time::Duration;

use serde_json::{Map, Value};
use warren_broker::admin::{Admin, AdminError};

use crate::desired::{DesiredLink, desired_links, parameter_id};
use crate::federation::{self, definition};
use crate::records::{self, Records};
use crate::shovel;
use crate::uri::{AmqpUri, Endpoint, without_credentials};

/// The components whose parameters define links.
pub const COMPONENTS: &[&str] = &[shovel::COMPONENT, definition::UPSTREAM, definition::UPSTREAM_SET];

/// How long a request waits for a shovel to stop. A shovel waits up to 3 s for outstanding confirms.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between two checks of whether a shovel has stopped.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Whether the component's parameters are internal, and hidden from listings and exports.
#[must_use]
pub fn is_hidden(component: &str) -> bool {
    component == warren_broker::AWAITS_BACKLOG
}

/// Validates a parameter that `owner` wants to set, and returns all errors with RabbitMQ's texts. `owner` is
/// empty for the node's operator.
#[must_use]
pub fn validate(admin: &dyn Admin, owner: &str, component: &str, name: &str, value: &Value) -> Vec<String> {
    let errors = validate_definition(component, name, value);
    if !errors.is_empty() {
        return errors;
    }
    let refusal = limit_violation(admin, value).or_else(|| match component {
        shovel::COMPONENT => shovel::permission_error(admin, owner, value),
        definition::UPSTREAM => federation::permission_error(admin, owner, value),
        _ => None,
    });
    refusal.into_iter().collect()
}

/// Whether a parameter's value has a URI without a host. Such a link reads or publishes on this cluster with its
/// owner's permissions.
#[must_use]
pub fn has_local_end(value: &str) -> bool {
    let object: Map<String, Value> = serde_json::from_str(value).unwrap_or_default();
    uris(&object).any(|uri| uri.endpoint == Endpoint::Local)
}

/// The URIs of a shovel or an upstream.
fn uris(object: &Map<String, Value>) -> impl Iterator<Item = AmqpUri> {
    ["src-uri", "dest-uri", "uri"].into_iter().flat_map(|key| crate::fields::uris(object, key))
}

/// Returns an error message for the first host or file in a parameter's URIs that this node's limits do not
/// allow.
fn limit_violation(admin: &dyn Admin, value: &Value) -> Option<String> {
    let (object, limits) = (value.as_object()?, admin.link_limits());
    uris(object).find_map(|uri| crate::limits::check_uri(&limits, &uri).err()).map(|error| error.to_string())
}

/// Like [`validate`], but without checking permissions, limits or existing objects.
#[must_use]
pub fn validate_definition(component: &str, name: &str, value: &Value) -> Vec<String> {
    match component {
        shovel::COMPONENT => shovel::definition::validate(name, value),
        _ => definition::validate(component, name, value),
    }
}

/// Returns an error message if a policy has more than one of the federation keys. `has` tests whether the
/// policy has a key.
#[must_use]
pub fn validate_policy(has: impl Fn(&str) -> bool) -> Option<&'static str> {
    definition::validate_policy(has)
}

/// Records the owner of a parameter that is about to be set. Its links get the owner's permissions.
///
/// # Errors
/// Returns an [`AdminError`] if the write fails. The caller must not set the parameter in that case.
pub async fn set_owner(
    admin: &dyn Admin,
    owner: &str,
    component: &str,
    vhost: &str,
    name: &str,
) -> Result<(), AdminError> {
    let record = records::owner(&parameter_id(component, vhost, name), owner);
    if !admin.parameters().contains(&record) {
        admin.set_parameter(record).await?;
    }
    Ok(())
}

/// Removes the owner of a parameter. Its links stop until [`set_owner`] sets a new one.
///
/// # Errors
/// Returns an [`AdminError`] if the write fails. The owner may still be set in that case.
pub async fn clear_owner(
    admin: &dyn Admin,
    component: &str,
    vhost: &str,
    name: &str,
) -> Result<(), AdminError> {
    let record = records::owner(&parameter_id(component, vhost, name), "");
    admin.clear_parameter(None, "", &record.name).await
}

/// A snapshot of the owners of all link parameters.
pub struct Owners(BTreeMap<records::Id, String>);

impl Owners {
    /// Reads the owners from the catalogue.
    #[must_use]
    pub fn read(admin: &dyn Admin) -> Self {
        Self(Records::read(&admin.parameters()).owners)
    }

    /// Returns the user with whose permissions a parameter's links run. The name is empty for the node's
    /// operator.
    #[must_use]
    pub fn get(&self, component: &str, vhost: &str, name: &str) -> Option<&str> {
        self.0.get(&parameter_id(component, vhost, name)).map(String::as_str)
    }
}

/// Returns a parameter's value with the credentials and query strings removed from its URIs.
#[must_use]
pub fn without_passwords(value: &Value) -> Value {
    let redact =
        |uri: &Value| uri.as_str().map_or_else(|| uri.clone(), |uri| without_credentials(uri).into());
    match value {
        Value::Object(object) => {
            let fields = object.iter().map(|(key, value)| {
                let value = match value {
                    Value::Array(uris) if key.ends_with("uri") => uris.iter().map(redact).collect(),
                    uri if key.ends_with("uri") => redact(uri),
                    other => other.clone(),
                };
                (key.clone(), value)
            });
            Value::Object(fields.collect())
        }
        other => other.clone(),
    }
}

/// Returns the status of all links in the format of RabbitMQ's API. The `component` field holds the kind of
/// link, such as `shovel` or `federation`. A link that no node is running is reported as starting.
pub async fn reports(admin: &dyn Admin) -> Vec<Map<String, Value>> {
    let mut reports = BTreeMap::new();
    for report in admin.link_reports().await.into_iter().flat_map(|(_, reports)| reports) {
        if let Ok(Value::Object(mut report)) = serde_json::from_str(&report) {
            let link = report.remove("link").and_then(|link| link.as_str().map(str::to_owned));
            report.remove("revision");
            reports.insert(link.unwrap_or_default(), report);
        }
    }
    let parameters = admin.parameters();
    let desired = desired_links(admin, &parameters, &Records::read(&parameters));
    let names: BTreeSet<String> = desired.keys().map(ToString::to_string).collect();
    // A link that was deleted may still be stopping.
    reports.retain(|link, _| names.contains(link));
    for (id, link) in &desired {
        reports.entry(id.to_string()).or_insert_with(|| {
            let mut report = link.status().report("");
            report.remove("node");
            report.insert("id".to_owned(), id.short().into());
            let key = if report.contains_key("status") { "error" } else { "reason" };
            report.insert(key.to_owned(), "waiting for a node to start the link".into());
            report
        });
    }
    reports.into_values().collect()
}

/// Waits until no node runs an outdated definition of a shovel that was just changed or deleted. As in RabbitMQ, the
/// old shovel then takes no message that is published after the response. Does nothing for other components.
///
/// The wait is limited, and does not cover nodes that are unreachable or run an older release.
pub async fn wait_for_old_shovel(admin: &dyn Admin, component: &str, vhost: &str, name: &str) {
    if component != shovel::COMPONENT {
        return;
    }
    let (id, current) = (parameter_id(component, vhost, name).to_string(), admin.revision());
    let is_outdated = |report: &String| {
        let report: Value = serde_json::from_str(report).unwrap_or_default();
        report.get("link").and_then(Value::as_str) == Some(id.as_str())
            && report.get("revision").and_then(Value::as_u64).is_some_and(|revision| revision < current)
    };
    let waiting = async {
        while admin.link_reports().await.iter().any(|(_, reports)| reports.iter().any(is_outdated)) {
            tokio::time::sleep(STOP_POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(STOP_TIMEOUT, waiting).await.is_err() {
        tracing::warn!(vhost, name, "timed out waiting for a changed or deleted shovel to stop");
    }
}

/// Restarts a shovel on whichever node runs it. Returns false if it does not exist.
///
/// # Errors
/// Returns an [`AdminError`] if the cluster did not record the request.
pub async fn restart_shovel(admin: &dyn Admin, vhost: &str, name: &str) -> Result<bool, AdminError> {
    restart(admin, |id, _| *id == parameter_id(shovel::COMPONENT, vhost, name)).await
}

/// Restarts the federation link with this short id. Returns false if the vhost has no such link.
///
/// # Errors
/// Returns an [`AdminError`] if the cluster did not record the request.
pub async fn restart_link(admin: &dyn Admin, vhost: &str, short: &str) -> Result<bool, AdminError> {
    restart(admin, |id, link| id.short() == short && link.vhost() == vhost).await
}

async fn restart(
    admin: &dyn Admin,
    matches: impl Fn(&records::Id, &DesiredLink) -> bool,
) -> Result<bool, AdminError> {
    let parameters = admin.parameters();
    let desired = desired_links(admin, &parameters, &Records::read(&parameters));
    let found = desired.into_iter().find(|(id, link)| matches(id, link));
    let Some((id, _)) = found else { return Ok(false) };
    let nonce = std::collections::hash_map::RandomState::new().build_hasher().finish();
    admin.set_parameter(records::restart(&id, &format!("{nonce:016x}"))).await?;
    Ok(true)
}
