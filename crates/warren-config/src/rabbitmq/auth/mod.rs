//! Collects the keys of the authentication backends from RabbitMQ's sources and from `auth_config`.
//!
//! `warren-auth` interprets the keys. This module knows only which backend each of them belongs to.

mod chain;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use warren_auth::{Backends, KeyError};

use super::files::expand_references;
use super::keys::{Entry, Keys, is_within};
use super::logins::ENCRYPTED_VALUE;
use super::translation::{AuthKeys, Translation};
use crate::origin::{ConfigError, Origin, RawValue};
use crate::syntax::conf::{self, Statement};

/// The prefix of each backend's keys, and the backend's name.
const BACKEND_PREFIXES: &[(&str, &str)] = &[
    ("auth_cache.", "cache"),
    ("auth_http.", "http"),
    ("auth_ldap.", "ldap"),
    ("auth_oauth2.", "oauth2"),
    ("management.oauth_", "oauth2"),
];

/// The backends that are plugins in RabbitMQ.
const PLUGIN_BACKENDS: [&str; 5] = ["cache", "http", "internal_loopback", "ldap", "oauth2"];

/// Parts of keys whose values are secret.
const SECRET_KEY_PARTS: &[&str] = &["password", "secret", ".ssl_options.key."];

/// The configured backends, and the problems with their keys.
#[derive(Debug, Default)]
pub(crate) struct Auth {
    pub(crate) backends: Backends,
    pub(crate) errors: Vec<ConfigError>,
    pub(crate) warnings: Vec<String>,
    /// The effective chains, for detecting a change.
    pub(crate) chains: String,
    /// The effective keys as TOML comments. Secrets are masked.
    pub(crate) printed: String,
    /// The sources of the secrets.
    pub(crate) secret_origins: Vec<Origin>,
}

/// Whether a key belongs to a backend or to the chain.
pub(super) fn is_auth_key(key: &str) -> bool {
    chain::root_of(key).is_some()
        || matches!(key, "management.disable_basic_auth" | "management.login_session_timeout")
        || backend_of(key).is_some()
}

fn backend_of(key: &str) -> Option<&'static str> {
    BACKEND_PREFIXES.iter().find(|(prefix, _)| key.starts_with(prefix)).map(|(_, backend)| *backend)
}

impl AuthKeys {
    /// Removes the backends' keys from `translation`.
    pub(super) fn take(translation: &mut Translation) -> Self {
        let mut keys = Keys::default();
        for Entry { key, value, origin } in translation.keys.take_if(|entry| is_auth_key(&entry.key)) {
            keys.set(key, value, origin);
        }
        let is_disabled = |backend: &&str| {
            translation.is_enabled(&format!("rabbitmq_auth_backend_{backend}")) == Some(false)
        };
        Self { keys, disabled: PLUGIN_BACKENDS.into_iter().filter(is_disabled).collect() }
    }

    /// Builds the backends. `own` is the value of `auth_config`, and `ignored` that of `ignore_rabbitmq_keys`.
    pub(crate) fn build(
        mut self,
        own: Option<&RawValue>,
        ignored: &[String],
        environment: &BTreeMap<String, String>,
    ) -> Auth {
        let mut auth = Auth::default();
        for Entry { key, origin, .. } in
            self.keys.take_if(|entry| ignored.iter().any(|root| is_within(&entry.key, root)))
        {
            let warning = format!("{origin}: ignoring {key}, because it is listed in ignore_rabbitmq_keys");
            auth.warnings.push(warning);
        }
        let own = own.map(|own| parse_own(own, environment, &mut auth.errors)).unwrap_or_default();
        // A chain is replaced as a whole, because the entries of two chains would grant more access than either.
        for root in own.entries().filter_map(|entry| chain::root_of(&entry.key)) {
            self.keys.remove_tree(root);
        }
        chain::drop_disabled(&mut self.keys, &self.disabled, &mut auth);
        for entry in own.entries() {
            self.keys.set(&entry.key, &entry.value, entry.origin.clone());
        }
        self.drop_unused(&mut auth);
        for entry in self.keys.entries().filter(|entry| entry.value.starts_with("encrypted:")) {
            let text = format!("{}: {ENCRYPTED_VALUE}", entry.key);
            auth.errors.push(ConfigError { origin: entry.origin.clone(), text });
        }
        if auth.errors.is_empty() {
            self.validate(&mut auth);
        }
        auth
    }

    /// Removes the keys of the backends that no chain uses.
    fn drop_unused(&mut self, auth: &mut Auth) {
        let used = chain::used_backends(&self.keys);
        let mut unused: BTreeMap<&str, Vec<Entry>> = BTreeMap::new();
        for entry in
            self.keys.take_if(|entry| backend_of(&entry.key).is_some_and(|name| !used.contains(name)))
        {
            unused.entry(backend_of(&entry.key).unwrap_or_default()).or_default().push(entry);
        }
        for (backend, entries) in unused {
            let Some(Entry { origin, .. }) = entries.first() else { continue };
            let keys = entries.iter().map(|entry| entry.key.as_str()).collect::<Vec<_>>().join(", ");
            auth.warnings.push(format!(
                "{origin}: ignoring keys of the {backend} backend, which is not in use: {keys}"
            ));
        }
    }

    fn validate(&self, auth: &mut Auth) {
        // `rabbitmq.conf` escapes the dots in a key ID or an alias.
        let keys = self.keys.entries().map(|entry| (entry.key.replace("\\.", "."), entry.value.as_str()));
        let (backends, warnings) = match Backends::from_keys(keys.collect()) {
            Ok(built) => built,
            Err(errors) => return auth.errors.extend(errors.iter().map(|error| self.locate(error))),
        };
        auth.backends = backends;
        auth.warnings.extend(warnings.iter().map(|warning| self.locate(warning).to_string()));
        // Only valid keys are printed, because a misspelt one would not be recognized as a secret.
        for entry @ Entry { key, value, origin } in self.keys.entries() {
            let is_secret = is_secret(entry);
            // Some services expect a secret in the URL's path.
            let is_url = key.starts_with("auth_http.") && key.ends_with("_path");
            let shown = if is_secret || is_url { "***" } else { value };
            auth.printed += &format!("# {} = {shown:?}  # {origin}\n", key.escape_debug());
            if is_secret {
                auth.secret_origins.push(origin.clone());
            }
            if chain::root_of(key).is_some() {
                auth.chains += &format!("{key}={value} ");
            }
        }
    }

    /// Adds the source to a problem. A missing key is reported at the chain's entry that needs it.
    fn locate(&self, error: &KeyError) -> ConfigError {
        let backend = backend_of(&format!("{}.", error.key));
        let entry = self.keys.entries().find(|entry| is_within(&entry.key, &error.key));
        let entry = entry.or_else(|| chain::entry_naming(&self.keys, backend?));
        ConfigError {
            origin: entry.map_or(Origin::Default, |entry| entry.origin.clone()),
            text: error.to_string(),
        }
    }
}

/// Parses the value of `auth_config`.
fn parse_own(own: &RawValue, environment: &BTreeMap<String, String>, errors: &mut Vec<ConfigError>) -> Keys {
    let mut report = |text: String| {
        errors.push(ConfigError { origin: own.origin.clone(), text: format!("auth_config: {text}") });
    };
    let (mut written, mut keys) = (Keys::default(), Keys::default());
    for statement in conf::parse(&own.values.join("\n")) {
        match statement {
            Ok((_, Statement::Assign { key, value })) if is_auth_key(&key) => {
                written.set(key, value, own.origin.clone());
            }
            Ok((line, Statement::Assign { .. } | Statement::Include(_))) => report(format!(
                "line {line}: expected a key of the authentication backends, such as auth_backends.1"
            )),
            Err(error) => report(format!("line {}: {}", error.line, error.reason)),
        }
    }
    for Entry { key, value, origin } in written.entries() {
        let expanded = match value.strip_prefix("$(<").and_then(|rest| rest.strip_suffix(')')) {
            Some(file) => crate::text_file::read_text(file.trim().as_ref())
                .map(|text| text.trim_end_matches(['\r', '\n']).to_owned())
                .map_err(|reason| format!("failed to read {}: {reason}", file.trim())),
            None => expand_references(value, &written, environment, &mut 0),
        };
        match expanded {
            Ok(value) => keys.set(key, value, origin.clone()),
            Err(reason) => report(format!("{key}: {reason}")),
        }
    }
    keys
}

fn is_secret(Entry { key, value, .. }: &Entry) -> bool {
    // A URL can have credentials before its host or in its query, and an inline JWK can be a shared secret.
    SECRET_KEY_PARTS.iter().any(|part| key.contains(part))
        || value.split_once("://").is_some_and(|(_, rest)| rest.contains(['@', '?']))
        || (key.contains(".signing_keys.") && value.contains(['{', '\n']))
}
