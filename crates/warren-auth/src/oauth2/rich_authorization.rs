//! Translates the `authorization_details` claim of a rich authorization request (RFC 9396) into scopes.

use serde_json::Value;

use super::pattern::{Pattern, Syntax};
use super::token::Claims;

const PERMISSIONS: [&str; 3] = ["configure", "write", "read"];
const TAGS: [&str; 4] = ["administrator", "monitoring", "policymaker", "management"];

/// Returns the scopes, without a prefix, that details of type `kind` grant for the resource server `id`.
pub(super) fn scopes(claims: &Claims, id: &str, kind: &str, syntax: Syntax) -> Vec<String> {
    let details = claims.get("authorization_details").and_then(Value::as_array).into_iter().flatten();
    let mut scopes = Vec::new();
    for detail in details.filter(|detail| detail.get("type").and_then(Value::as_str) == Some(kind)) {
        let allows = |action: &&str| strings(detail.get("actions")).any(|listed| listed == *action);
        let paths: Vec<_> = strings(detail.get("locations")).filter_map(|at| path(at, id, syntax)).collect();
        for permission in PERMISSIONS.into_iter().filter(allows) {
            scopes.extend(paths.iter().map(|path| format!("{permission}:{path}")));
        }
        if !paths.is_empty() {
            scopes.extend(TAGS.into_iter().filter(allows).map(|tag| format!("tag:{tag}")));
        }
    }
    scopes
}

/// Returns a string, or the strings in a list.
fn strings(value: Option<&Value>) -> impl Iterator<Item = &str> {
    let items = value.map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
    items.into_iter().flatten().filter_map(Value::as_str)
}

/// Turns `cluster:ID/vhost:V/queue:Q` into `V/Q/*`, unless the location is in another cluster.
fn path(location: &str, id: &str, syntax: Syntax) -> Option<String> {
    let attribute = |name| location.rsplit('/').find_map(|part| part.strip_prefix(name)?.strip_prefix(':'));
    let cluster = Pattern::parse(attribute("cluster")?, Syntax::Wildcard, &Claims::new())?;
    let name = match (attribute("queue"), attribute("exchange")) {
        (Some(queue), Some(exchange)) if queue != exchange => return None,
        (queue, exchange) => queue.or(exchange),
    };
    let any = match syntax {
        Syntax::Wildcard => "*",
        Syntax::Regex => ".*",
    };
    let parts = [attribute("vhost"), name, attribute("routing-key")].map(|part| part.unwrap_or(any));
    cluster.matches(id, "").then(|| parts.join("/"))
}
