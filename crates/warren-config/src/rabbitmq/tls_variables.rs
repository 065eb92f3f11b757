//! The `RABBITMQ_SSL_*` and `RABBITMQ_MANAGEMENT_SSL_*` variables. RabbitMQ's image read them before 3.9, and
//! Testcontainers for Java still sets them.

use super::keys::{Entry, is_within};
use super::listeners::address;
use super::translation::Translation;

const MESSAGING: &str = "RABBITMQ_SSL_";
const MANAGEMENT: &str = "RABBITMQ_MANAGEMENT_SSL_";
const FILES: [&str; 3] = ["CACERTFILE", "CERTFILE", "KEYFILE"];
const VERIFICATION: [&str; 3] = ["DEPTH", "FAIL_IF_NO_PEER_CERT", "VERIFY"];
/// The keys that the variables would override.
const CONFLICTS: [&str; 4] = ["ssl_options", "listeners.ssl", "management.ssl", "management.listener"];

pub(super) fn is_tls_variable(name: &str) -> bool {
    let option = name.strip_prefix(MESSAGING).or_else(|| name.strip_prefix(MANAGEMENT));
    option.is_some_and(|option| FILES.contains(&option) || VERIFICATION.contains(&option))
}

/// Rejects the variables in `ignore_rabbitmq_keys`. Earlier releases started only if they were listed there, and
/// applying them would close such a node's HTTP port.
pub(super) fn reject_ignored(translation: &mut Translation, ignored: &[String]) {
    let entries =
        translation.variables.take_if(|entry| is_tls_variable(&entry.key) && ignored.contains(&entry.key));
    for entry in entries {
        translation.reject(&entry, "the variable is ignored");
    }
}

/// Converts the variables to keys of `rabbitmq.conf`.
pub(super) fn translate(translation: &mut Translation) {
    let given = translation.variables.take_if(|entry| is_tls_variable(&entry.key));
    if given.is_empty() {
        return;
    }
    let find = |prefix: &str, option: &str| {
        given.iter().find(|entry| entry.key.strip_prefix(prefix) == Some(option))
    };
    let messaging = given.iter().find(|entry| entry.key.starts_with(MESSAGING));
    let prefix = if messaging.is_some() { MESSAGING } else { MANAGEMENT };
    let missing = FILES.iter().find(|file| find(prefix, file).is_none());
    let conflict =
        translation.keys.entries().find(|entry| CONFLICTS.iter().any(|root| is_within(&entry.key, root)));
    let problem = conflict
        .map(|Entry { key, origin, .. }| format!("{origin} sets {key}; configure TLS in that file only"))
        .or_else(|| missing.map(|file| format!("{prefix}{file} must be set as well")));
    if let Some(problem) = problem {
        return given.iter().for_each(|entry| translation.reject(entry, &problem));
    }

    let keys = &mut translation.keys;
    if let Some(Entry { origin, .. }) = messaging {
        let [ip, port] =
            ["RABBITMQ_NODE_IP_ADDRESS", "RABBITMQ_NODE_PORT"].map(|name| translation.variables.get(name));
        keys.set("listeners.ssl.default", address(ip, port, 5671), origin.clone());
        if port.is_some() && !keys.entries().any(|entry| is_within(&entry.key, "listeners.tcp")) {
            keys.set("listeners.tcp", "none", origin.clone());
        }
        keys.set("ssl_options.verify", "verify_peer", origin.clone());
    }
    // HTTPS must not expose an API that the files bind to one address.
    if let Some(ip) = keys.get("management.tcp.ip").cloned() {
        keys.set("management.ssl.ip", ip.value, ip.origin);
    }
    for option in FILES.into_iter().chain(VERIFICATION) {
        let shared = find(MESSAGING, option);
        let management = find(MANAGEMENT, option).or(shared.filter(|_| FILES.contains(&option)));
        for (root, entry) in [("ssl_options", shared), ("management.ssl", management)] {
            if let Some(Entry { value, origin, .. }) = entry {
                keys.set(format!("{root}.{}", option.to_ascii_lowercase()), value, origin.clone());
            }
        }
    }
}
