//! Leaves out what belongs to clients. A file must not bring back the queue of a client that has left: it would
//! never get a consumer, and so collect messages forever.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use warren_api::list_names;
use warren_types::QueueSpec;
use warren_types::scalar::parse_boolean;
use warren_types::server_named::is_server_named;

use super::{list, locate, text};
use crate::api::ApiRequest;
use crate::api::definitions::{RESERVED_PREFIX, is_system_exchange};

/// The name prefixes of the objects that subscriptions and federation links declare.
const GENERATED_PREFIXES: [&str; 3] = ["mqtt-subscription-", "stomp-subscription-", "federation: "];
/// Maximum number of objects that a warning names.
const NAMES_MAX: usize = 10;

pub(in crate::api::definitions) fn is_generated(name: &str) -> bool {
    GENERATED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether a queue is exclusive, auto-delete or server-named.
pub(in crate::api::definitions) fn belongs_to_client(queue: &QueueSpec) -> bool {
    queue.exclusive.is_some() || queue.auto_delete || is_named_by_broker(&queue.name)
}

fn is_named_by_broker(queue: &str) -> bool {
    queue.starts_with(RESERVED_PREFIX) || is_server_named(queue)
}

fn describes_client_queue(entry: &Value) -> bool {
    let is_set = |flag: &str| match entry.get(flag) {
        Some(Value::String(text)) => parse_boolean(text) == Some(true),
        other => other.and_then(Value::as_bool) == Some(true),
    };
    is_set("exclusive") || is_set("auto_delete") || text(entry, "name").is_some_and(is_named_by_broker)
}

impl ApiRequest<'_> {
    /// Removes the queues of clients and their bindings, and returns a warning that names them.
    pub(super) fn drop_client_queues(
        &self,
        document: &mut Map<String, Value>,
        scope: Option<&str>,
    ) -> Option<String> {
        let mut skipped = BTreeSet::new();
        retain(document, "queues", |entry| match locate(entry, scope, "name") {
            Some(queue) if describes_client_queue(entry) => {
                skipped.insert(owned(queue));
                false
            }
            Some(_) | None => true,
        });
        let listed = listed(document, "queues", scope);
        retain(document, "bindings", |entry| {
            let Some((vhost, name)) = locate(entry, scope, "destination").filter(|_| is_to_queue(entry))
            else {
                return true;
            };
            let queue = owned((vhost, name));
            let is_of_client = !listed.contains(&queue)
                && (skipped.contains(&queue)
                    || is_named_by_broker(name)
                    || self.admin.spec(vhost, name).is_some_and(|queue| belongs_to_client(&queue)));
            skipped.extend(is_of_client.then_some(queue));
            !is_of_client
        });
        let names = names(&skipped)?;
        Some(format!("exclusive, auto-delete and server-named queues are left to their clients: {names}"))
    }

    /// RabbitMQ exports the bindings of exclusive queues and internal exchanges, but not those objects. Removes such
    /// bindings, and returns their sources and a warning. In any other file, a missing end is a mistake.
    pub(super) fn drop_unexported_ends(
        &self,
        document: &mut Map<String, Value>,
        scope: Option<&str>,
        is_rabbitmq_export: bool,
    ) -> (BTreeSet<String>, Option<String>) {
        let (queues, exchanges) = (listed(document, "queues", scope), listed(document, "exchanges", scope));
        let stored: BTreeSet<_> =
            self.admin.exchanges(scope).into_iter().map(|one| (one.vhost, one.name)).collect();
        let is_unexported = |(vhost, name): (&str, &str), is_queue: bool| {
            let end = owned((vhost, name));
            let (is_listed, exists) = match is_queue {
                true => (queues.contains(&end), self.admin.spec(vhost, name).is_some()),
                false => (exchanges.contains(&end), is_system_exchange(name) || stored.contains(&end)),
            };
            !is_listed && (is_generated(name) || (is_rabbitmq_export && !exists))
        };
        let (mut sources, mut missing) = (BTreeSet::new(), BTreeSet::new());
        retain(document, "bindings", |entry| {
            let ends = [("source", false), ("destination", is_to_queue(entry))];
            let end = ends.into_iter().find_map(|(field, is_queue)| {
                locate(entry, scope, field).filter(|end| is_unexported(*end, is_queue))
            });
            let Some(end) = end else { return true };
            if !is_generated(end.1) {
                sources.extend(text(entry, "source").map(str::to_owned));
            }
            missing.insert(owned(end));
            false
        });
        let warning = names(&missing).map(|names| {
            format!(
                "the bindings of {names} are skipped, because the file lacks these objects; RabbitMQ does not \
                 export exclusive queues and internal exchanges"
            )
        });
        (sources, warning)
    }
}

fn is_to_queue(binding: &Value) -> bool {
    text(binding, "destination_type") == Some("queue")
}

fn owned((vhost, name): (&str, &str)) -> (String, String) {
    (vhost.to_owned(), name.to_owned())
}

fn listed(document: &Map<String, Value>, name: &str, scope: Option<&str>) -> BTreeSet<(String, String)> {
    list(document, name).iter().filter_map(|entry| locate(entry, scope, "name")).map(owned).collect()
}

fn retain(document: &mut Map<String, Value>, list: &str, is_kept: impl FnMut(&Value) -> bool) {
    if let Some(Value::Array(items)) = document.get_mut(list) {
        items.retain(is_kept);
    }
}

fn names(objects: &BTreeSet<(String, String)>) -> Option<String> {
    let first = objects.iter().take(NAMES_MAX).map(|(_, name)| name.as_str());
    (!objects.is_empty()).then(|| list_names(first, objects.len() as u64))
}
