//! Chooses a queue's deduplication settings. The scope comes from the first of these that is set: the
//! argument `x-deduplication-scope`, the policy key `deduplication-scope`, and the default that was stored
//! with the queue when it was declared.

use std::sync::Arc;

use warren_types::{AMQPValue, Deduplication, DeduplicationScope, FieldTable};

use crate::Catalogue;
use crate::arguments::{bytes, integer, without};

/// The argument that enables deduplication. RabbitMQ's plugin has a policy key of the same name.
pub(crate) const ENABLE_ARGUMENT: &str = "x-message-deduplication";
pub(crate) const SCOPE: &str = "x-deduplication-scope";
/// The argument that stores a queue's default scope, which applies if neither [`SCOPE`] nor a policy sets a
/// scope.
pub(crate) const DEFAULT_SCOPE: &str = "x-default-deduplication-scope";

const DEFAULT_HEADER: &str = "x-deduplication-header";
const DEFAULT_WINDOW_SIZE: u64 = 1024;

impl Catalogue {
    /// Returns the scope that the global parameter `default_deduplication_scope` selects for new queues. The
    /// parameter overrides the nodes' setting. A migration sets it, because a migration cannot edit the
    /// nodes' configuration files.
    #[must_use]
    pub fn default_deduplication_scope(&self) -> Option<DeduplicationScope> {
        match self.global_parameter("default_deduplication_scope")? {
            "\"queue\"" => Some(DeduplicationScope::Queue),
            "\"window\"" => Some(DeduplicationScope::Window),
            _ => None,
        }
    }
}

/// Adds a node's default scope to the arguments of a new queue, before the node proposes it. The scope is
/// then the same on every node, and stays the same when the setting changes.
pub fn store_default_scope(default: DeduplicationScope, arguments: &mut FieldTable) {
    // Without the argument the scope is `window`, as it is for queues of earlier releases.
    if default == DeduplicationScope::Queue && is_enabled(arguments) {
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
            store_default_scope(default, &mut stored);
            let scope = settings(&with_policy(&stored, &table(&definition), crate::QueueKind::Classic))
                .map(|found| found.scope);
            assert_eq!(scope, expected, "{default:?} {arguments:?} {definition:?}");
        }
    }

    #[test]
    fn a_policy_with_an_unknown_scope_is_refused() {
        assert!(check_definition(&table(&[("deduplication-scope", "queue")]), |_| true).is_ok());
        let error = check_definition(&table(&[("deduplication-scope", "all")]), |_| true).unwrap_err();
        assert!(error.text.contains("is not a valid deduplication scope"), "{error:?}");
    }
}
