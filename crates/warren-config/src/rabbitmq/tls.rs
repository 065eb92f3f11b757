//! The TLS options of each kind of listener.

use super::translation::Translation;
use crate::settings::tls::{self, TlsKeys};

/// Maps each key prefix of TLS options to Warren's settings. If two prefixes map to the same settings, the
/// later one wins.
pub(super) const TLS_OPTION_GROUPS: &[(&str, &TlsKeys)] = &[
    ("ssl_options", &tls::MESSAGING),
    ("management.listener.ssl_opts", &tls::HTTPS),
    ("management.ssl", &tls::HTTPS),
    ("prometheus.ssl", &tls::METRICS),
    ("web_mqtt.ssl", &tls::WEB_MQTT),
    ("web_stomp.ssl", &tls::WEB_STOMP),
];

pub(super) fn translate(translation: &mut Translation) {
    // The defaults of Erlang's `ssl` application apply to every listener.
    for key in ["ssl.versions", "ssl.protocol_version"] {
        if let Some((entries, origin)) = translation.keys.take_list(key) {
            for (_, settings) in TLS_OPTION_GROUPS {
                let versions = entries.iter().map(|entry| entry.value.clone()).collect();
                translation.set_list(settings.versions, versions, &origin);
            }
        }
    }
    for (prefix, settings) in TLS_OPTION_GROUPS {
        group(translation, prefix, settings);
    }
}

fn group(translation: &mut Translation, prefix: &str, settings: &TlsKeys) {
    let key = |option: &str| format!("{prefix}.{option}");
    for (option, setting) in [
        ("certfile", settings.cert),
        ("keyfile", settings.key),
        ("password", settings.key_password),
        ("cacertfile", settings.ca),
        ("depth", settings.verify_depth),
    ] {
        translation.copy(&key(option), setting);
    }
    // Erlang reads the key from the certificate file if no key file is set.
    if let Some(certificate) = translation.settings.get(settings.cert).cloned() {
        translation.settings.entry(settings.key).or_insert(certificate);
    }
    for (option, setting) in [("versions", settings.versions), ("ciphers", settings.ciphers)] {
        if let Some((entries, origin)) = translation.keys.take_list(&key(option)) {
            translation.set_list(setting, entries.into_iter().map(|entry| entry.value).collect(), &origin);
        }
    }
    if let Some(entry) = translation.keys.take(&key("verify"))
        && let Some(verify) = translation.word(&entry, &[("verify_peer", "true"), ("verify_none", "false")])
    {
        translation.set(settings.verify_peer, verify, &entry.origin);
        // Since Erlang 26, a server that verifies certificates requires one by default.
        translation.set(settings.fail_if_no_peer_cert, verify, &entry.origin);
    }
    if let Some(entry) = translation.keys.take(&key("fail_if_no_peer_cert"))
        && let Some(required) = translation.boolean(&entry)
    {
        translation.set(settings.fail_if_no_peer_cert, required.to_string(), &entry.origin);
    }
}
