//! Converts the backends' Erlang terms to the keys of `rabbitmq.conf`.
//!
//! A term of an unexpected shape becomes a key that no backend knows, and so prevents startup.

use super::keys::Keys;
use super::terms::{OriginAt, child, text};
use crate::syntax::erlang::{Term, Value};

/// The options of `key_config` that `rabbitmq.conf` has below `https`.
const HTTPS_OPTIONS: &[&str] = &[
    "cacertfile",
    "crl_check",
    "depth",
    "fail_if_no_peer_cert",
    "hostname_verification",
    "peer_verification",
    "verify",
];
/// The other options of `key_config`.
const KEY_OPTIONS: &[&str] = &["algorithms", "default_key", "jwks_url", "signing_keys"];

const HOSTNAME_VERIFICATION: &str = "ssl_options.hostname_verification";

/// Sets one key of an application, and returns `false` if it does not belong to the backends. As in RabbitMQ,
/// the term replaces the key's whole previous value.
pub(super) fn set_term(
    keys: &mut Keys,
    (application, key): (&str, &str),
    term: &Term,
    origin_at: OriginAt<'_>,
) -> bool {
    let (prefix, name) = match (application, key) {
        ("rabbit", "auth_backends") => ("", key),
        ("rabbitmq_web_dispatch", "auth_backends") => ("http_dispatch.", key),
        // These tune the data structures of RabbitMQ's cache.
        ("rabbitmq_auth_backend_cache", "cache_module_args") => return true,
        ("rabbitmq_auth_backend_cache", _) => ("auth_cache.", key),
        ("rabbitmq_auth_backend_http", "ssl_hostname_verification") => ("auth_http.", HOSTNAME_VERIFICATION),
        ("rabbitmq_auth_backend_http", _) => ("auth_http.", key),
        ("rabbitmq_auth_backend_ldap", _) => ("auth_ldap.", ldap_name(key)),
        ("rabbitmq_auth_backend_oauth2", _) => ("auth_oauth2.", oauth2_name(key)),
        ("rabbitmq_management", _) if key.starts_with("oauth_") || key == "login_session_timeout" => {
            ("management.", key)
        }
        _ => return false,
    };
    let path = format!("{prefix}{name}");
    // This option has its own term, so `ssl_options` does not replace it.
    let kept = keys.take(&format!("{prefix}{HOSTNAME_VERIFICATION}"));
    keys.remove_tree(&path);
    if let Some(entry) = kept {
        keys.set(entry.key, entry.value, entry.origin);
    }
    let mut writer = Writer { keys, origin_at };
    match (name, &term.value) {
        ("auth_backends", Value::List(links)) if !links.is_empty() => {
            for (link, number) in links.iter().zip(1..) {
                writer.link(&format!("{path}.{number}"), link);
            }
        }
        // An empty chain admits nobody, so it must not become the default chain.
        ("auth_backends", _) => writer.set(&path, text(term), term),
        ("cached_backend", _) => writer.link(&path, term),
        ("key_config", _) if prefix == "auth_oauth2." => writer.key_config(term),
        _ if name.starts_with("queries.") && !is_encrypted(term) => writer.set(&path, term.to_string(), term),
        _ => writer.option(&path, name, term),
    }
    true
}

fn ldap_name(key: &str) -> &str {
    match key {
        "pool_size" => "connection_pool_size",
        "resource_access_query" => "queries.resource_access",
        "ssl_hostname_verification" => HOSTNAME_VERIFICATION,
        "tag_queries" => "queries.tags",
        "topic_access_query" => "queries.topic_access",
        "vhost_access_query" => "queries.vhost_access",
        _ => key,
    }
}

fn oauth2_name(key: &str) -> &str {
    if key == "extra_scopes_source" { "additional_scopes_key" } else { key }
}

struct Writer<'a> {
    keys: &'a mut Keys,
    origin_at: OriginAt<'a>,
}

impl Writer<'_> {
    fn set(&mut self, key: &str, value: impl Into<String>, term: &Term) {
        self.keys.set(key, value, (self.origin_at)(term.line));
    }

    /// Writes `Module`, `{Authn, Authz}` or `{Authn, [Authz]}`. Several modules are joined with colons.
    fn link(&mut self, path: &str, term: &Term) {
        match tuple(term) {
            [authn, authz] => {
                self.set(&format!("{path}.authn"), text(authn), authn);
                self.set(&format!("{path}.authz"), text(authz), authz);
            }
            _ => self.set(path, text(term), term),
        }
    }

    fn key_config(&mut self, term: &Term) {
        let https = HTTPS_OPTIONS.iter().map(|option| format!("https.{option}"));
        for option in KEY_OPTIONS.iter().map(|option| (*option).to_owned()).chain(https) {
            self.keys.remove_tree(&format!("auth_oauth2.{option}"));
        }
        let Some(options) = pairs(term) else { return self.set("auth_oauth2.key_config", text(term), term) };
        for (option, value) in options {
            let parent = match option {
                _ if HTTPS_OPTIONS.contains(&option) => "auth_oauth2.https",
                _ if KEY_OPTIONS.contains(&option) || option == "jwks_uri" => "auth_oauth2",
                _ => "auth_oauth2.key_config",
            };
            self.option(&child(parent, option), option, value);
        }
    }

    /// Writes the value of the option `name`, whose key is `path`.
    fn option(&mut self, path: &str, name: &str, term: &Term) {
        match (name, tuple(term), pairs(term)) {
            _ if is_encrypted(term) => self.set(path, text(term), term),
            ("dn_lookup_bind" | "other_bind", [dn, password], _) => {
                self.set(&format!("{path}.user_dn"), text(dn), dn);
                self.set(&format!("{path}.password"), text(password), password);
            }
            ("additional_scopes_key" | "oauth_scopes", _, None) => self.set(path, words(term), term),
            // A resource server with an empty map must not inherit the top-level aliases.
            ("scope_aliases", _, Some(aliases)) if aliases.is_empty() => self.set(path, "", term),
            ("scope_aliases", _, Some(aliases)) => {
                for ((alias, scopes), number) in aliases.into_iter().zip(1..) {
                    self.set(&format!("{path}.{number}.alias"), alias, scopes);
                    self.scopes(&format!("{path}.{number}.scope"), scopes);
                }
            }
            ("signing_keys", _, Some(keys)) => {
                for (id, key) in keys {
                    self.signing_key(&child(path, id), key);
                }
            }
            ("resource_servers" | "oauth_providers" | "oauth_resource_servers", _, Some(sections)) => {
                for (id, options) in sections {
                    // A dot would end the section's name.
                    let path = child(path, &id.replace('.', "%2E"));
                    self.option(&path, "", options);
                    self.set(&format!("{path}.id"), id, options);
                }
            }
            // An empty list allows no algorithm, so it must not become the default.
            ("algorithms", _, Some(_)) => self.set(path, text(term), term),
            (_, _, Some(options)) => {
                for (option, value) in options {
                    let option = match option {
                        "server_name_indication" => "sni",
                        option => oauth2_name(option),
                    };
                    self.option(&child(path, option), option, value);
                }
            }
            _ => self.values(path, term),
        }
    }

    /// Writes a single value, or a list as `path.1`, `path.2` and so on.
    fn values(&mut self, path: &str, term: &Term) {
        let Value::List(elements) = &term.value else { return self.set(path, text(term), term) };
        for (element, number) in elements.iter().zip(1..) {
            self.set(&format!("{path}.{number}"), text(element), element);
        }
    }

    fn scopes(&mut self, path: &str, term: &Term) {
        let scopes = match &term.value {
            // The value is split at spaces later. In a scope, `%20` has the same meaning as a space.
            Value::List(scopes) => {
                scopes.iter().map(|scope| text(scope).replace(' ', "%20")).collect::<Vec<_>>().join(" ")
            }
            _ => text(term),
        };
        self.set(path, scopes, term);
    }

    fn signing_key(&mut self, path: &str, term: &Term) {
        let value = match tuple(term) {
            [_, key] if is_encrypted(key) => text(key),
            [Term { value: Value::Atom(kind), .. }, key] => match (kind.as_str(), pairs(key)) {
                ("map" | "json", Some(fields)) => {
                    match fields.iter().find(|(_, value)| is_encrypted(value)) {
                        Some((_, value)) => text(value),
                        None => json(key).to_string(),
                    }
                }
                ("json" | "pem" | "pem_file", None) => text(key),
                _ => return self.set(&format!("{path}.{kind}"), "", term),
            },
            _ if is_encrypted(term) => text(term),
            _ => return self.set(&format!("{path}.type"), "", term),
        };
        self.set(path, value, term);
    }
}

fn json(term: &Term) -> serde_json::Value {
    match (&term.value, pairs(term)) {
        (_, Some(fields)) => fields.into_iter().map(|(name, value)| (name, json(value))).collect(),
        (Value::List(elements), None) => elements.iter().map(json).collect(),
        _ => text(term).into(),
    }
}

fn tuple(term: &Term) -> &[Term] {
    if let Value::Tuple(elements) = &term.value { elements } else { &[] }
}

/// Returns the entries of a map or property list.
fn pairs(term: &Term) -> Option<Vec<(&str, &Term)>> {
    let Value::List(elements) = &term.value else { return None };
    let pair = |element| match tuple(element) {
        _ if is_encrypted(element) => None,
        [Term { value: Value::Atom(name) | Value::Text(name) | Value::Binary(name), .. }, value] => {
            Some((name.as_str(), value))
        }
        _ => None,
    };
    elements.iter().map(pair).collect()
}

fn is_encrypted(term: &Term) -> bool {
    matches!(tuple(term), [Term { value: Value::Atom(tag), .. }, _] if tag == "encrypted")
}

/// Formats one value, or a list of values with spaces between them.
fn words(term: &Term) -> String {
    match &term.value {
        Value::List(elements) => elements.iter().map(text).collect::<Vec<_>>().join(" "),
        _ => text(term),
    }
}
