//! The contents of `enabled_plugins`.

use std::collections::BTreeSet;

use super::keys::Entry;
use crate::origin::Origin;

/// Maps each plugin to the plugins that it enables, directly or transitively.
const DEPENDENCIES: &[(&str, &[&str])] = &[
    ("rabbitmq_web_mqtt", &["rabbitmq_mqtt"]),
    ("rabbitmq_web_mqtt_examples", &["rabbitmq_web_mqtt", "rabbitmq_mqtt"]),
    ("rabbitmq_web_stomp", &["rabbitmq_stomp"]),
    ("rabbitmq_web_stomp_examples", &["rabbitmq_web_stomp", "rabbitmq_stomp"]),
    ("rabbitmq_federation_management", &["rabbitmq_management"]),
    ("rabbitmq_shovel_management", &["rabbitmq_management"]),
    ("rabbitmq_stream_management", &["rabbitmq_management"]),
    ("rabbitmq_management_visualiser", &["rabbitmq_management"]),
    ("rabbitmq_top", &["rabbitmq_management"]),
    ("rabbitmq_tracing", &["rabbitmq_management"]),
    ("rabbitmq_federation_prometheus", &["rabbitmq_prometheus"]),
    ("rabbitmq_shovel_prometheus", &["rabbitmq_prometheus"]),
];

/// The enabled plugins.
#[derive(Debug)]
pub(super) struct PluginList {
    /// The explicitly listed plugins. Each entry's key is the plugin's name.
    pub(super) listed: Vec<Entry>,
    /// The file or variable that the list came from.
    pub(super) origin: Origin,
    implied: BTreeSet<&'static str>,
}

impl PluginList {
    pub(super) fn new(names: Vec<(String, Origin)>, origin: Origin) -> Self {
        let is_listed = |plugin: &str| names.iter().any(|(name, _)| name == plugin);
        let dependencies = DEPENDENCIES.iter().filter(|(plugin, _)| is_listed(plugin));
        let implied = dependencies.flat_map(|(_, implied)| implied.iter().copied()).collect();
        let listed = names.into_iter().map(|(key, origin)| Entry { key, value: String::new(), origin });
        Self { listed: listed.collect(), origin, implied }
    }

    pub(super) fn contains(&self, plugin: &str) -> bool {
        self.implied.contains(plugin) || self.listed.iter().any(|entry| entry.key == plugin)
    }
}
