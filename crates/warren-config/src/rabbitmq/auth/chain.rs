//! Finds out which backends the chains name, and removes those whose plugin is not enabled.

use std::collections::{BTreeMap, BTreeSet};

use super::Auth;
use crate::origin::ConfigError;
use crate::rabbitmq::keys::{Entry, Keys, is_within};

const CHAINS: [&str; 2] = ["auth_backends", "http_dispatch.auth_backends"];
const CACHED_BACKEND: &str = "auth_cache.cached_backend";

/// Returns the name of the chain that a key is part of.
pub(super) fn root_of(key: &str) -> Option<&'static str> {
    CHAINS.into_iter().find(|root| is_within(key, root))
}

/// Returns the short names of the backends in a value.
fn names(value: &str) -> impl Iterator<Item = &str> {
    value.split(':').map(|module| match module.trim().trim_start_matches("rabbit_auth_backend_") {
        "oauth" => "oauth2",
        name => name,
    })
}

fn names_within(keys: &Keys, root: &str) -> BTreeSet<String> {
    let entries = keys.entries().filter(|entry| is_within(&entry.key, root));
    entries.flat_map(|entry| names(&entry.value)).map(str::to_owned).collect()
}

/// Returns the backends that a chain uses, directly or through the cache.
pub(super) fn used_backends(keys: &Keys) -> BTreeSet<String> {
    let mut used: BTreeSet<String> = CHAINS.iter().flat_map(|root| names_within(keys, root)).collect();
    if used.contains("cache") {
        used.extend(names_within(keys, CACHED_BACKEND));
    }
    used
}

/// Returns the first key that selects `backend`.
pub(super) fn entry_naming<'a>(keys: &'a Keys, backend: &str) -> Option<&'a Entry> {
    keys.entries()
        .filter(|entry| root_of(&entry.key).is_some() || is_within(&entry.key, CACHED_BACKEND))
        .find(|entry| names(&entry.value).any(|name| name == backend))
}

/// Removes the entries that need a disabled plugin, as RabbitMQ does. A chain that becomes empty is an error,
/// because the default would be the internal user database, which contains `guest`.
///
/// RabbitMQ keeps an entry if only some of its authorization backends are disabled. Warren removes it, because
/// the others alone would grant more access.
pub(super) fn drop_disabled(keys: &mut Keys, disabled: &BTreeSet<&'static str>, auth: &mut Auth) {
    let cached = names_within(keys, CACHED_BACKEND);
    let missing_plugin = |name: &str| match name {
        // Earlier releases accepted a cache of the internal backend without its plugin.
        "cache" if cached.iter().all(|name| name == "internal") => None,
        "cache" => disabled.iter().find(|one| **one == "cache" || cached.contains(**one)).copied(),
        name => disabled.get(name).copied(),
    };
    for root in CHAINS {
        let mut dropped = BTreeMap::new();
        for entry in keys.descendants(root) {
            if let Some(backend) = names(&entry.value).find_map(missing_plugin) {
                let link = entry.key.trim_end_matches(".authn").trim_end_matches(".authz").to_owned();
                dropped.insert(link, (entry.origin.clone(), backend));
            }
        }
        for link in dropped.keys() {
            keys.remove_tree(link);
        }
        let is_empty = keys.descendants(root).next().is_none();
        for (link, (origin, backend)) in dropped {
            let cause = format!("the plugin rabbitmq_auth_backend_{backend} is not enabled");
            if is_empty {
                let text =
                    format!("{link}: {cause}, and no other backend is left; add it to enabled_plugins");
                auth.errors.push(ConfigError { origin, text });
            } else {
                auth.warnings.push(format!("{origin}: ignoring {link}, because {cause}"));
            }
        }
    }
}
