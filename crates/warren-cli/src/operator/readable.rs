//! Names the object of a failed request for Warren's own commands. The HTTP API imitates RabbitMQ, so it identifies a
//! missing object only by the request's path.

use warren_types::uri::unescape;

/// Describes the object at an API path. Returns `None` if the path names no object.
pub(super) fn object_at(path: &str, reason: &str) -> Option<String> {
    let path = path.split('?').next()?.strip_prefix("/api/")?;
    let path = path.strip_prefix("warren/").unwrap_or(path);
    let segments = path.strip_prefix("preview/").unwrap_or(path).split('/').map(unescape);
    let segments: Vec<String> = segments.collect::<Result<_, _>>().ok()?;
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let (vhost, object) = match segments.as_slice() {
        ["users" | "user-limits", user, ..] => return Some(format!("user '{user}'")),
        ["global-parameters", name] => return Some(format!("global parameter '{name}'")),
        ["vhosts" | "vhost-limits", vhost, ..]
        | ["queues" | "deleted-queues" | "parked" | "exchanges" | "definitions" | "find", vhost] => {
            return Some(format!("vhost '{vhost}'"));
        }
        ["queues", vhost, queue, "messages", position] => {
            (vhost, format!("message {position} of queue '{queue}'"))
        }
        ["queues", vhost, queue, "scheduled", position, ..] => {
            (vhost, format!("scheduled message {position} of queue '{queue}'"))
        }
        ["queues", vhost, queue, "undelete"] => (vhost, format!("deleted queue '{queue}'")),
        ["queues", vhost, queue, ..] => (vhost, format!("queue '{queue}'")),
        ["exchanges", vhost, exchange, ..] => (vhost, format!("exchange '{exchange}'")),
        ["bindings", vhost, "e", source, _, destination, ..] => {
            (vhost, format!("the binding from '{source}' to '{destination}'"))
        }
        ["policies", vhost, name] => (vhost, format!("policy '{name}'")),
        ["operator-policies", vhost, name] => (vhost, format!("operator policy '{name}'")),
        ["parameters", component, vhost, name] => (vhost, format!("{component} parameter '{name}'")),
        ["permissions", vhost, user] => (vhost, format!("a permission of user '{user}'")),
        ["topic-permissions", vhost, user] => (vhost, format!("a topic permission of user '{user}'")),
        ["topic-permissions", vhost, user, exchange] => {
            (vhost, format!("a topic permission of user '{user}' for exchange '{exchange}'"))
        }
        _ => return None,
    };
    Some(if reason == "vhost_not_found" {
        format!("vhost '{vhost}'")
    } else {
        format!("{object} in vhost '{vhost}'")
    })
}
