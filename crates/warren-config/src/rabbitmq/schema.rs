//! Reports how Warren treats each key in RabbitMQ's schema files, by running the translation on that key alone.
//! The configuration reference is generated from the result.

use std::collections::BTreeSet;

use super::keys::matches;
use super::translation::Translation;
use crate::origin::Origin;

/// How Warren treats a key of `rabbitmq.conf`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyClass {
    /// The key is implemented by these settings.
    Honoured(BTreeSet<&'static str>),
    /// The key configures the authentication backends, which validate it if they are in use.
    Authentication,
    /// The key has no effect, and ignoring it grants no access.
    Ignored,
    /// The key prevents startup for the given reason, unless its value imposes no restriction.
    Refused(String),
}

/// The value that each key is set to when it is probed. No key treats this value as unrestricted.
const PROBE_VALUE: &str = "7";
/// Additional probe values, so that every supported key is tried with a value of the right type.
const TYPED_PROBES: &[&str] = &["true", "none", "verify_peer", "classic"];

/// Keys whose settings cannot be found by probing, because they take effect later or only together with other
/// keys.
const INDIRECT_KEYS: &[(&str, &[&str])] = &[
    ("cluster_formation.classic_config.**", &["seeds"]),
    ("cluster_formation.k8s.**", &["seeds", "cluster_advertise"]),
    ("cluster_formation.dns.**", &["seeds_dns"]),
    ("cluster_formation.peer_discovery_backend", &["seeds", "seeds_dns"]),
    ("cluster_formation.target_cluster_size_hint", &["expect"]),
    ("distribution.**", &["cluster_listen"]),
    ("erlang.distribution.**", &["cluster_listen"]),
    ("management.listener.ssl", &["https_listen"]),
    ("total_memory_available_override_value", &["memory_high_watermark", "disk_free_limit"]),
];

/// Returns every key in the schema files of RabbitMQ 3.8 to 4.3 and its plugins, with its class.
pub fn schema_keys() -> impl Iterator<Item = (&'static str, KeyClass)> {
    let rows = include_str!("schema_keys.txt").lines().filter(|row| !row.starts_with('#'));
    rows.filter_map(|row| row.split_once(' ')).map(|(_, key)| (key, classify(key)))
}

fn classify(key: &str) -> KeyClass {
    if super::auth::is_auth_key(key) {
        return KeyClass::Authentication;
    }
    let probed = probe(key, PROBE_VALUE);
    if let Some(refusal) = probed.rejected_keys.first() {
        return KeyClass::Refused(refusal.reason.clone());
    }
    if probed.warnings.iter().any(|warning| warning.contains("ignoring keys")) {
        return KeyClass::Ignored;
    }
    if let Some((_, settings)) = INDIRECT_KEYS.iter().find(|(pattern, _)| matches(pattern, key)) {
        return KeyClass::Honoured(settings.iter().copied().collect());
    }
    let typed = TYPED_PROBES.iter().map(|value| probe(key, value));
    let mut settings: BTreeSet<_> = typed.chain([probed]).flat_map(|one| one.settings.into_keys()).collect();
    // Side effects are left out: any restriction disables `/ws`, and any TLS option enables its listener.
    settings.remove("http_websocket_protocols");
    if settings.iter().any(|setting| !setting.ends_with("_listen")) {
        settings.retain(|setting| !setting.ends_with("_listen"));
    }
    KeyClass::Honoured(settings)
}

fn probe(key: &str, value: &str) -> Translation {
    let mut translation = Translation::default();
    translation.keys.set(key.replace('$', ""), value, Origin::Default);
    super::translate(&mut translation, Vec::new(), "localhost");
    translation
}
