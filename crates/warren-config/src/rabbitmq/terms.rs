//! Converts the Erlang terms of `advanced.config` and `rabbitmq.config` to the keys of `rabbitmq.conf`, so that
//! one translation and one classification serve both formats.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::keys::Keys;
use crate::origin::Origin;
use crate::syntax::SyntaxError;
use crate::syntax::erlang::{Term, Value};

/// Prefixes of `application.key.option` and their names in `rabbitmq.conf`, applied in order. Most keys only
/// lose the application's prefix.
const RENAMES: &[(&str, &str)] = &[
    ("rabbit.", ""),
    ("rabbitmq_", ""),
    (
        "quorum_relaxed_checks_on_redeclaration",
        "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration",
    ),
    (
        "incoming_message_interceptors.set_header_timestamp",
        "message_interceptors.incoming.set_header_timestamp.overwrite",
    ),
    (
        "incoming_message_interceptors.set_header_routing_node",
        "message_interceptors.incoming.set_header_routing_node.overwrite",
    ),
    ("message_interceptors.rabbit_msg_interceptor_", "message_interceptors.incoming.set_header_"),
    ("tcp_listeners", "listeners.tcp"),
    ("ssl_listeners", "listeners.ssl"),
    ("mqtt.tcp_listeners", "mqtt.listeners.tcp"),
    ("mqtt.ssl_listeners", "mqtt.listeners.ssl"),
    ("stomp.tcp_listeners", "stomp.listeners.tcp"),
    ("stomp.ssl_listeners", "stomp.listeners.ssl"),
    ("stream.tcp_listeners", "stream.listeners.tcp"),
    ("stream.ssl_listeners", "stream.listeners.ssl"),
    ("stomp.default_user.login", "stomp.default_user"),
    ("stomp.default_user.passcode", "stomp.default_pass"),
    ("management.tcp_config", "management.tcp"),
    ("management.ssl_config", "management.ssl"),
    ("prometheus.tcp_config", "prometheus.tcp"),
    ("prometheus.ssl_config", "prometheus.ssl"),
    ("prometheus.ssl.ssl_opts", "prometheus.ssl"),
    ("web_mqtt.tcp_config", "web_mqtt.tcp"),
    ("web_mqtt.ssl_config", "web_mqtt.ssl"),
    ("web_stomp.tcp_config", "web_stomp.tcp"),
    ("web_stomp.ssl_config", "web_stomp.ssl"),
    ("web_dispatch.", "http_dispatch."),
    ("definitions.local_path", "definitions.local.path"),
    ("definitions.url", "definitions.https.url"),
    ("definitions.hashing_algorithm", "definitions.hashing.algorithm"),
    ("definitions.ssl_options", "definitions.tls"),
    ("cluster_nodes", "cluster_formation.classic_config.nodes"),
    ("cluster_formation.peer_discovery_dns", "cluster_formation.dns"),
    ("cluster_formation.peer_discovery_k8s", "cluster_formation.k8s"),
    ("cluster_formation.k8s.k8s_", "cluster_formation.k8s."),
    ("kernel.inet_dist_use_interface", "distribution.listener.interface"),
    ("kernel.inet_dist_listen_min", "distribution.listener.port_range.min"),
    ("kernel.inet_dist_listen_max", "distribution.listener.port_range.max"),
];

/// The final segments of keys whose list elements are plain values, even if they look like `{option, Value}`
/// pairs.
const VALUE_LIST_KEYS: &[&str] = &["tcp_listeners", "ssl_listeners", "ciphers"];

/// Maximum length of a key. Every nested value repeats its key, so the limit keeps memory linear.
const KEY_MAX_BYTES: usize = 255;

/// A function that returns the origin for a line number.
pub(super) type OriginAt<'a> = &'a dyn Fn(usize) -> Origin;

/// Applies a whole file of the form `[{Application, [{Key, Value}]}]` to `keys`.
///
/// # Errors
/// Returns [`SyntaxError`] if the term has a different shape.
pub(super) fn apply(keys: &mut Keys, file: &Term, origin_at: OriginAt<'_>) -> Result<(), SyntaxError> {
    for (application, entries) in pairs(file)? {
        for (key, term) in pairs(entries)? {
            set(keys, (application, key), term, origin_at);
        }
    }
    Ok(())
}

fn pairs(list: &Term) -> Result<Vec<(&str, &Term)>, SyntaxError> {
    let wrong = |term: &Term| SyntaxError {
        line: term.line,
        reason: "expected the form [{application, [{key, Value}]}]".to_owned(),
    };
    let Value::List(elements) = &list.value else { return Err(wrong(list)) };
    elements.iter().map(|element| pair(element).ok_or_else(|| wrong(element))).collect()
}

/// Sets one key of an application. As in RabbitMQ, the term replaces the key's whole previous value.
pub(super) fn set(keys: &mut Keys, (application, key): (&str, &str), term: &Term, origin_at: OriginAt<'_>) {
    if super::auth_terms::set_term(keys, (application, key), term, origin_at) {
        return;
    }
    let path = child(application, key);
    let name = rename(&path);
    keys.remove_tree(&name);
    let origin = origin_at(term.line);
    let elements = match &term.value {
        Value::List(elements) | Value::Tuple(elements) => elements.as_slice(),
        Value::Atom(_) | Value::Number(_) | Value::Text(_) | Value::Binary(_) => &[],
    };
    match (name.as_str(), &term.value, elements) {
        ("loopback_users" | "default_user_tags", Value::List(_), _) => {
            let default = if name == "loopback_users" { "guest" } else { "administrator" };
            keys.set(format!("{name}.{default}"), "false", origin);
            for element in elements {
                keys.set(
                    format!("{name}.{}", text(element).replace('.', "\\.")),
                    "true",
                    origin_at(element.line),
                );
            }
        }
        ("default_permissions", _, [configure, write, read]) => {
            for (access, pattern) in [("configure", configure), ("write", write), ("read", read)] {
                keys.set(format!("{name}.{access}"), text(pattern), origin_at(pattern.line));
            }
        }
        ("vm_memory_high_watermark", _, [kind, limit]) => {
            keys.set(format!("{name}.{}", text(kind)), text(limit), origin);
        }
        ("disk_free_limit", _, [kind, limit]) => {
            keys.set(format!("{name}.{}", text(kind).trim_start_matches("mem_")), text(limit), origin);
        }
        ("disk_free_limit", _, []) => keys.set("disk_free_limit.absolute", text(term), origin),
        ("cluster_formation.classic_config.nodes", Value::Tuple(_), [nodes, _node_type]) => {
            flatten(keys, &path, nodes, origin_at);
        }
        _ => flatten(keys, &path, term, origin_at),
    }
}

fn flatten(keys: &mut Keys, path: &str, term: &Term, origin_at: OriginAt<'_>) {
    let elements = match &term.value {
        Value::List(elements) if !elements.is_empty() => elements,
        _ => return keys.set(rename(path), text(term), origin_at(term.line)),
    };
    let holds_values = path.rsplit('.').next().is_some_and(|last| VALUE_LIST_KEYS.contains(&last));
    for (index, element) in elements.iter().enumerate() {
        let (name, value) = match pair(element).filter(|_| !holds_values) {
            Some((option, value)) => (option.to_owned(), value),
            None => ((index + 1).to_string(), element),
        };
        flatten(keys, &child(path, &name), value, origin_at);
    }
}

pub(super) fn child(parent: &str, name: &str) -> String {
    let cut = |text: &'_ str| text.chars().take(KEY_MAX_BYTES).collect::<String>();
    cut(&format!("{}.{}", cut(parent), cut(name)))
}

fn rename(path: &str) -> String {
    RENAMES.iter().fold(path.to_owned(), |path, (from, to)| match path.strip_prefix(from) {
        Some(rest) => format!("{to}{rest}"),
        None => path,
    })
}

fn pair(term: &Term) -> Option<(&str, &Term)> {
    let Value::Tuple(elements) = &term.value else { return None };
    match elements.as_slice() {
        [Term { value: Value::Atom(name), .. }, value] => Some((name, value)),
        _ => None,
    }
}

/// Formats a term as a `rabbitmq.conf` value. The elements of a tuple are joined with colons, which gives
/// `host:port` for a listener and `encrypted:...` for an encrypted value.
pub(super) fn text(term: &Term) -> String {
    match &term.value {
        Value::Atom(text) | Value::Number(text) | Value::Text(text) | Value::Binary(text) => text.clone(),
        Value::List(elements) if elements.is_empty() => "none".to_owned(),
        Value::List(elements) | Value::Tuple(elements) => {
            let mut parts: Vec<String> = elements.iter().map(text).collect();
            // A listener may name its address family, which the address implies.
            parts.pop_if(|last| matches!(last.as_str(), "inet" | "inet6" | "auto"));
            ip_address(&parts).unwrap_or_else(|| parts.join(":"))
        }
    }
}

fn ip_address(parts: &[String]) -> Option<String> {
    let numbers: Vec<u16> = parts.iter().map(|part| part.parse().ok()).collect::<Option<_>>()?;
    match <[u16; 8]>::try_from(numbers) {
        Ok(segments) => Some(Ipv6Addr::from(segments).to_string()),
        Err(_) => parts.join(".").parse::<Ipv4Addr>().ok().map(|address| address.to_string()),
    }
}
