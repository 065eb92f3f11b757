//! Chooses a queue's deduplication settings. The scope comes from the first of these that is set: the
//! argument `x-deduplication-scope`, the policy key `deduplication-scope`, and the default that was stored
//! with the queue when it was declared.

use std::sync::Arc;

use warren_proto::catalogue::ParameterRecord;
use warren_types::{AMQPValue, Deduplication, DeduplicationScope, FieldTable};

use crate::arguments::{bytes, integer, without};
use crate::{Awaiting, Catalogue, Feature};

/// The argument that enables deduplication. RabbitMQ's plugin has a policy key of the same name.
pub(crate) const ENABLE_ARGUMENT: &str = "x-message-deduplication";
pub(crate) const SCOPE: &str = "x-deduplication-scope";
/// The argument that stores a queue's default scope, which applies if neither [`SCOPE`] nor a policy sets a
/// scope.
pub(crate) const DEFAULT_SCOPE: &str = "x-default-deduplication-scope";

/// The global parameter that overrides the nodes' setting. A migration and an upgrade set it, because neither can edit
/// the nodes' configuration files.
const SCOPE_PARAMETER: &str = "default_deduplication_scope";

const DEFAULT_HEADER: &str = "x-deduplication-header";
const DEFAULT_WINDOW_SIZE: u64 = 1024;

impl Catalogue {
    /// Returns the default scope of a new queue on a node with the setting `configured`, or `None` if the queue's
    /// arguments decide.
    #[must_use]
    pub fn default_deduplication_scope(
        &self,
        configured: Option<DeduplicationScope>,
    ) -> Option<DeduplicationScope> {
        let is_upgraded =
            matches!(self.require(Feature::PluginDeduplication), Ok(()) | Err(Awaiting::ClusterStart));
        match self.global_parameter(SCOPE_PARAMETER) {
            Some("\"queue\"") => Some(DeduplicationScope::Queue),
            Some("\"window\"") => Some(DeduplicationScope::Window),
            Some(_) | None => configured.or((!is_upgraded).then_some(DeduplicationScope::Window)),
        }
    }

    /// Keeps `window` as the default of an upgraded cluster whose applications rely on it. Replicas do not know the
    /// nodes' setting, but the newest queue that depends on the default shows it.
    pub(crate) fn keep_window_default(&mut self) {
        let queues = self.vhosts.values().flat_map(|vhost| vhost.queues.values());
        let by_default = queues.filter(|queue| {
            is_enabled(&queue.arguments)
                && !queue.arguments.contains_key(SCOPE)
                && !asks_for_window(&queue.arguments)
        });
        if by_default
            .max_by_key(|queue| queue.id)
            .is_some_and(|queue| !queue.arguments.contains_key(DEFAULT_SCOPE))
        {
            let (name, value) = (SCOPE_PARAMETER.to_owned(), "\"window\"".to_owned());
            let record = ParameterRecord { vhost: None, component: String::new(), name: name.clone(), value };
            self.parameters.entry((None, String::new(), name)).or_insert(record);
        }
    }
}

fn asks_for_window(arguments: &FieldTable) -> bool {
    ["x-cache-size", "x-cache-ttl"].into_iter().any(|key| arguments.contains_key(key))
}

/// Adds the default scope to the arguments of a new queue, before a node proposes it. The scope is then the same on
/// every node, and stays the same when the default changes. Without a `default`, it is `queue` as in RabbitMQ's plugin,
/// unless the arguments describe a window.
pub fn store_default_scope(default: Option<DeduplicationScope>, arguments: &mut FieldTable) {
    // Without the argument the scope is `window`, as it is for queues of earlier releases.
    if is_enabled(arguments)
        && default.map_or_else(|| !asks_for_window(arguments), |scope| scope == DeduplicationScope::Queue)
    {
        default_to_queue_scope(arguments);
    }
    // An import names this scope to override the node's default.
    if is_enabled(arguments) && arguments.inner().get(DEFAULT_SCOPE).and_then(bytes) == Some(b"window") {
        *arguments = without(&[DEFAULT_SCOPE], arguments);
    }
}

/// Selects the scope `queue` unless the arguments already name a scope.
pub(crate) fn default_to_queue_scope(arguments: &mut FieldTable) {
    if !arguments.contains_key(SCOPE) && !arguments.contains_key(DEFAULT_SCOPE) {
        arguments.insert(DEFAULT_SCOPE.into(), AMQPValue::LongString("queue".into()));
    }
}

pub(crate) fn is_enabled(arguments: &FieldTable) -> bool {
    arguments.inner().get(ENABLE_ARGUMENT) == Some(&AMQPValue::Boolean(true))
}

/// Reads the deduplication settings from a queue's effective arguments. Returns `None` if deduplication is
/// disabled.
pub(crate) fn settings(arguments: &FieldTable) -> Option<Deduplication> {
    let table = arguments.inner();
    let number = |key: &str| table.get(key).and_then(integer).and_then(|value| u64::try_from(value).ok());
    let text = |key: &str| table.get(key).and_then(bytes).and_then(|value| std::str::from_utf8(value).ok());
    is_enabled(arguments).then(|| Deduplication {
        scope: match text(SCOPE).or_else(|| text(DEFAULT_SCOPE)) {
            Some("queue") => DeduplicationScope::Queue,
            Some(_) | None => DeduplicationScope::Window,
        },
        header: Arc::from(text("x-deduplication-header").unwrap_or(DEFAULT_HEADER)),
        size: number("x-cache-size").unwrap_or(DEFAULT_WINDOW_SIZE),
        ttl_ms: number("x-cache-ttl"),
    })
}

#[cfg(test)]
mod tests {
    use DeduplicationScope::{Queue, Window};

    use super::*;
    use crate::policy_keys::{check_definition, with_policy};

    fn table(entries: &[(&str, &str)]) -> FieldTable {
        let mut table = FieldTable::default();
        for (key, value) in entries {
            let value =
                value.parse().map_or_else(|_| AMQPValue::LongString((*value).into()), AMQPValue::Boolean);
            table.insert((*key).into(), value);
        }
        table
    }

    #[test]
    fn an_argument_overrides_a_policy_which_overrides_the_default_at_declaration() {
        let on = (ENABLE_ARGUMENT, "true");
        let policy = |scope| ("deduplication-scope", scope);
        for (default, arguments, definition, expected) in [
            (Window, vec![on], vec![], Some(Window)),
            (Queue, vec![on], vec![], Some(Queue)),
            (Queue, vec![], vec![policy("queue")], None),
            (Window, vec![on], vec![policy("queue")], Some(Queue)),
            (Queue, vec![on], vec![policy("window")], Some(Window)),
            (Queue, vec![on, (SCOPE, "window")], vec![policy("queue")], Some(Window)),
            (Window, vec![on, (SCOPE, "queue")], vec![policy("window")], Some(Queue)),
            // The plugin's policy key selects the plugin's scope, unless the queue already has a window.
            (Window, vec![], vec![on], Some(Queue)),
            (Window, vec![], vec![on, policy("window")], Some(Window)),
            (Window, vec![on], vec![on], Some(Window)),
            (Queue, vec![on], vec![(ENABLE_ARGUMENT, "false")], None),
        ] {
            let mut stored = table(&arguments);
            store_default_scope(Some(default), &mut stored);
            let scope = settings(&with_policy(&stored, &table(&definition), crate::QueueKind::Classic))
                .map(|found| found.scope);
            assert_eq!(scope, expected, "{default:?} {arguments:?} {definition:?}");
        }
    }

    #[test]
    fn without_a_default_a_queue_has_the_plugins_scope_unless_it_asks_for_a_window() {
        for (argument, expected) in [
            (("x-deduplication-header", "id"), Queue),
            (("x-cache-size", "5"), Window),
            (("x-cache-ttl", "5"), Window),
            ((SCOPE, "window"), Window),
        ] {
            let mut stored = table(&[(ENABLE_ARGUMENT, "true"), argument]);
            store_default_scope(None, &mut stored);
            assert_eq!(settings(&stored).unwrap().scope, expected, "{argument:?}");
        }
    }

    #[test]
    fn a_policy_with_an_unknown_scope_is_refused() {
        assert!(check_definition(&table(&[("deduplication-scope", "queue")]), |_| true).is_ok());
        let error = check_definition(&table(&[("deduplication-scope", "all")]), |_| true).unwrap_err();
        assert!(error.text.contains("is not a valid deduplication scope"), "{error:?}");
    }
}
