//! The RabbitMQ plugins whose features are built into Warren.

use std::collections::BTreeSet;

/// The plugins' names, as in `enabled_plugins`.
pub const BUILT_IN_PLUGINS: &[&str] = &[
    "rabbitmq_amqp1_0",
    "rabbitmq_auth_backend_cache",
    "rabbitmq_auth_backend_http",
    "rabbitmq_auth_backend_internal_loopback",
    "rabbitmq_auth_backend_ldap",
    "rabbitmq_auth_backend_oauth2",
    "rabbitmq_auth_mechanism_ssl",
    "rabbitmq_consistent_hash_exchange",
    "rabbitmq_delayed_message_exchange",
    "rabbitmq_event_exchange",
    "rabbitmq_exchange_federation",
    "rabbitmq_federation",
    "rabbitmq_federation_common",
    "rabbitmq_federation_management",
    "rabbitmq_federation_prometheus",
    "rabbitmq_management",
    "rabbitmq_management_agent",
    "rabbitmq_message_deduplication",
    "rabbitmq_mqtt",
    "rabbitmq_peer_discovery_common",
    "rabbitmq_peer_discovery_k8s",
    "rabbitmq_prometheus",
    "rabbitmq_queue_federation",
    "rabbitmq_random_exchange",
    "rabbitmq_recent_history_exchange",
    "rabbitmq_shovel",
    "rabbitmq_shovel_management",
    "rabbitmq_shovel_prometheus",
    "rabbitmq_stomp",
    "rabbitmq_stream",
    "rabbitmq_stream_management",
    "rabbitmq_web_dispatch",
    "rabbitmq_web_mqtt",
    "rabbitmq_web_stomp",
];

/// The plugins whose listeners are open if nothing lists the enabled plugins.
pub(crate) const DEFAULT_PLUGINS: &[&str] = &["rabbitmq_management", "rabbitmq_prometheus"];

/// Whether Warren provides the features of this plugin.
pub fn is_built_in(name: &str) -> bool {
    BUILT_IN_PLUGINS.contains(&name)
}

/// The plugins that each plugin enables directly.
const DEPENDENCIES: &[(&str, &[&str])] = &[
    ("rabbitmq_exchange_federation", &["rabbitmq_federation_common"]),
    ("rabbitmq_federation", &["rabbitmq_exchange_federation", "rabbitmq_queue_federation"]),
    ("rabbitmq_federation_management", &["rabbitmq_federation", "rabbitmq_management"]),
    ("rabbitmq_federation_prometheus", &["rabbitmq_federation", "rabbitmq_prometheus"]),
    ("rabbitmq_management", &["rabbitmq_management_agent", "rabbitmq_web_dispatch"]),
    ("rabbitmq_management_visualiser", &["rabbitmq_management"]),
    ("rabbitmq_peer_discovery_k8s", &["rabbitmq_peer_discovery_common"]),
    ("rabbitmq_prometheus", &["rabbitmq_management_agent", "rabbitmq_web_dispatch"]),
    ("rabbitmq_queue_federation", &["rabbitmq_federation_common"]),
    ("rabbitmq_shovel_management", &["rabbitmq_shovel", "rabbitmq_management"]),
    ("rabbitmq_shovel_prometheus", &["rabbitmq_shovel", "rabbitmq_prometheus"]),
    ("rabbitmq_stream_management", &["rabbitmq_stream", "rabbitmq_management"]),
    ("rabbitmq_top", &["rabbitmq_management"]),
    ("rabbitmq_tracing", &["rabbitmq_management"]),
    ("rabbitmq_web_mqtt", &["rabbitmq_mqtt"]),
    ("rabbitmq_web_mqtt_examples", &["rabbitmq_web_mqtt"]),
    ("rabbitmq_web_stomp", &["rabbitmq_stomp"]),
    ("rabbitmq_web_stomp_examples", &["rabbitmq_web_stomp"]),
];

/// Returns the plugins together with all plugins that they enable, directly or indirectly.
pub fn with_dependencies(plugins: &BTreeSet<String>) -> BTreeSet<String> {
    let mut all = plugins.clone();
    let mut pending: Vec<&str> = plugins.iter().map(String::as_str).collect();
    while let Some(plugin) = pending.pop() {
        let required =
            DEPENDENCIES.iter().filter(|(name, _)| *name == plugin).flat_map(|(_, required)| *required);
        pending.extend(required.filter(|name| all.insert((**name).to_owned())));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_are_transitive() {
        let all = with_dependencies(&["rabbitmq_shovel_management".to_owned()].into());
        assert!(all.contains("rabbitmq_shovel") && all.contains("rabbitmq_web_dispatch"), "{all:?}");
    }
}
