//! Reports the queues that an import left unchanged. As in RabbitMQ, the API silently skips a queue that exists.

use std::collections::HashMap;

use serde_json::Value;

use super::api::Api;
use crate::escape::escaped;

/// Warns about each imported queue that differs from the export at `path`. `scope` is the vhost in that path.
pub(super) fn warn(api: &Api, path: &str, scope: Option<&str>, imported: &Value) {
    if queues(imported, scope).next().is_none() {
        return;
    }
    let exported = api.get(path).unwrap_or_else(|failure| {
        eprintln!("warning: failed to check for conflicting queues: {}", escaped(&failure.to_string()));
        Value::Null
    });
    let existing: HashMap<_, _> = queues(&exported, scope).collect();
    for ((vhost, name), wanted) in queues(imported, scope) {
        if existing.get(&(vhost, name)).is_some_and(|current| differs(wanted, current)) {
            let queue = escaped(&format!("queue '{name}' in vhost '{vhost}'"));
            eprintln!("warning: {queue} already exists with different settings, and was not changed");
        }
    }
}

/// Lists a document's queues by vhost and name.
fn queues<'a>(
    document: &'a Value,
    scope: Option<&'a str>,
) -> impl Iterator<Item = ((&'a str, &'a str), &'a Value)> {
    document.get("queues").and_then(Value::as_array).into_iter().flatten().filter_map(move |queue| {
        let vhost = scope.or_else(|| queue.get("vhost")?.as_str())?;
        Some(((vhost, queue.get("name")?.as_str()?), queue))
    })
}

fn differs(wanted: &Value, current: &Value) -> bool {
    let [(wanted_type, wanted_arguments), (current_type, current_arguments)] =
        [wanted, current].map(|queue| {
            let mut arguments =
                queue.get("arguments").and_then(Value::as_object).cloned().unwrap_or_default();
            (arguments.remove("x-queue-type"), arguments)
        });
    let flag_differs =
        |key: &str| wanted.get(key).is_some_and(|flag| flag.is_boolean() && Some(flag) != current.get(key));
    wanted_arguments != current_arguments
        || wanted_type.is_some_and(|kind| kind != current_type.unwrap_or_else(|| Value::from("classic")))
        || flag_differs("durable")
        || flag_differs("auto_delete")
}
