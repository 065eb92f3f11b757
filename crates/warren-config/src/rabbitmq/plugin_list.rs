//! The contents of `enabled_plugins`.

use std::collections::BTreeSet;

use super::keys::Entry;
use crate::origin::Origin;
use crate::plugins::with_dependencies;

/// The enabled plugins.
#[derive(Debug)]
pub(super) struct PluginList {
    /// The explicitly listed plugins. Each entry's key is the plugin's name.
    pub(super) listed: Vec<Entry>,
    /// The file or variable that the list came from.
    pub(super) origin: Origin,
    /// The listed plugins and their dependencies.
    enabled: BTreeSet<String>,
}

impl PluginList {
    pub(super) fn new(names: Vec<(String, Origin)>, origin: Origin) -> Self {
        let enabled = with_dependencies(&names.iter().map(|(name, _)| name.clone()).collect());
        let listed = names.into_iter().map(|(key, origin)| Entry { key, value: String::new(), origin });
        Self { listed: listed.collect(), origin, enabled }
    }

    pub(super) fn contains(&self, plugin: &str) -> bool {
        self.enabled.contains(plugin)
    }
}
