//! Merges the sources of settings: RabbitMQ's files, the TOML file, environment variables and flags. A later source
//! overrides an earlier one. Values stay strings here; `Reader` parses them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use toml::de::{DeTable, DeValue};

use super::origin::{ConfigError, Origin, RawValue};
use super::rabbitmq::{
    self, AdoptedSettings, Auth, AuthKeys, ClusterKeys, DataPaths, Output, RejectedKey, is_within,
};
use super::settings::{Arity, SETTINGS, Setting, suggestion};
use super::text_file::{read_lines, read_text};

/// The default configuration file. It does not have to exist.
pub const DEFAULT_FILE: &str = "/etc/warren/warren.toml";
/// The file names for which `--config` expects RabbitMQ's format instead of TOML.
const RABBITMQ_FILES: [&str; 2] = ["rabbitmq.conf", "rabbitmq.config"];
/// `WARREN_` variables that belong to the CLI or to scripts, not to the server.
const NON_SERVER_VARIABLES: &[&str] = &[
    "WARREN_CONFIG",
    "WARREN_NODE",
    "WARREN_USER",
    "WARREN_OUTPUT",
    "WARREN_CA",
    "WARREN_DEV_JSON",
    "WARREN_CACHE",
    "WARREN_BIN",
    "WARREN_OLD_BIN",
];

/// The values of command-line flags, by the key of their setting.
pub type Flags = BTreeMap<&'static str, Vec<String>>;

/// The process's environment, which tests can replace.
pub struct Environment<'a> {
    /// All environment variables that are valid UTF-8.
    pub variables: &'a BTreeMap<String, String>,
    /// The configuration file to read if no other is named. It does not have to exist.
    pub default_file: &'a Path,
}

/// The merged raw values of all sources, and the errors found while reading them.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    /// The value with the highest precedence for each setting that is set.
    pub(crate) given: BTreeMap<&'static str, RawValue>,
    /// Errors found while reading the sources, such as unreadable files, unknown keys and wrong types.
    pub(crate) errors: Vec<ConfigError>,
    /// Problems that do not prevent the startup.
    pub(crate) warnings: Vec<String>,
    /// The file that was read, if any.
    pub(crate) file: Option<PathBuf>,
    /// Settings whose value only replaces the default, and does not count as an explicit choice.
    pub(crate) replaced_defaults: BTreeSet<&'static str>,
    /// Where RabbitMQ's configuration places its data.
    pub(crate) data_paths: DataPaths,
    /// RabbitMQ's `cluster_formation.target_cluster_size_hint`.
    pub(crate) target_cluster_size: Option<usize>,
    /// RabbitMQ's `total_memory_available_override_value` in bytes.
    pub(crate) total_memory: Option<u64>,
    cluster_keys: ClusterKeys,
    auth_keys: AuthKeys,
}

impl Sources {
    /// Reads every source. `config` is the file named by `--config`.
    pub(crate) fn read(
        config: Option<&Path>,
        flags: &Flags,
        process: &Environment<'_>,
        host_name: &str,
    ) -> Self {
        let mut sources = Self::default();
        let named = config.map(Path::to_path_buf).or_else(|| {
            process.variables.get("WARREN_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from)
        });
        let is_rabbitmq = |path: &Path| RABBITMQ_FILES.iter().any(|name| path.ends_with(name));
        let rabbitmq_file = named.clone().filter(|path| is_rabbitmq(path));
        match named {
            Some(path) if is_rabbitmq(&path) => {}
            Some(path) => sources.read_file(path),
            None if process.default_file.exists() => sources.read_file(process.default_file.to_owned()),
            None => {}
        }
        sources.read_variables(process);
        for setting in SETTINGS {
            if let Some(values) = flags.get(setting.key) {
                sources.put(setting, values.clone(), Origin::Flag(setting.flag()));
            }
        }
        // These are read last, because they depend on `ignore_rabbitmq_keys`.
        let rejected_keys = sources.read_rabbitmq(rabbitmq_file.as_deref(), process, host_name);
        sources.report(rejected_keys);
        sources
    }

    /// Adds the cluster settings from RabbitMQ's configuration that apply to the node with this data directory.
    pub(crate) fn adopt_cluster_keys(&mut self, data_dir: &Path) -> AdoptedSettings {
        let Self { given, replaced_defaults, errors, warnings, cluster_keys, .. } = self;
        std::mem::take(cluster_keys).apply(data_dir, Output { given, replaced_defaults, errors, warnings })
    }

    /// Builds the authentication backends from RabbitMQ's keys and `auth_config`.
    pub(crate) fn build_auth(&mut self, variables: &BTreeMap<String, String>) -> Auth {
        let keys = std::mem::take(&mut self.auth_keys);
        keys.build(self.given.get("auth_config"), &self.ignored_keys(), variables)
    }

    fn ignored_keys(&self) -> Vec<String> {
        self.given.get("ignore_rabbitmq_keys").map(|given| given.values.clone()).unwrap_or_default()
    }

    fn read_file(&mut self, path: PathBuf) {
        let text = match read_lines(&path) {
            Ok(text) => text,
            Err(reason) => {
                return self.error(Origin::Default, format!("failed to read {}: {reason}", path.display()));
            }
        };
        let (table, errors) = DeTable::parse_recoverable(&text);
        for error in errors {
            let line = error.span().map_or(1, |span| line_of(&text, span.start));
            self.error(
                Origin::File { path: path.clone(), line },
                format!("invalid TOML: {}", error.message()),
            );
        }
        for (key, value) in table.get_ref() {
            let origin = Origin::File { path: path.clone(), line: line_of(&text, key.span().start) };
            let Some(setting) = Setting::find(key.get_ref()) else {
                let names = SETTINGS.iter().map(|setting| setting.key);
                self.error(origin, unknown_key(key.get_ref(), suggestion(key.get_ref(), names)));
                continue;
            };
            match values_of(setting, value.get_ref()) {
                Ok(values) => self.put(setting, values, origin),
                Err(text) => self.error(origin, format!("{}: {text}", setting.key)),
            }
        }
        self.file = Some(path);
    }

    /// Takes the settings that are still unset from RabbitMQ's files and variables. Returns the keys that Warren
    /// cannot honour.
    fn read_rabbitmq(
        &mut self,
        named: Option<&Path>,
        process: &Environment<'_>,
        host_name: &str,
    ) -> Vec<RejectedKey> {
        let (mut translation, cluster_keys, data_paths) =
            rabbitmq::read(named, process.variables, host_name, &self.ignored_keys());
        // Warren's own `proxy_protocol` overrides RabbitMQ's keys, even when it is false.
        if self.given.contains_key("proxy_protocol") {
            translation.settings.remove("proxy_protocol_for");
        }
        (self.data_paths, self.target_cluster_size) = (data_paths, cluster_keys.target_size);
        self.total_memory = translation.total_memory;
        for (key, mut given) in translation.settings {
            // A closed listener is an empty list, or `none` where the setting takes one address.
            if given.values.is_empty()
                && Setting::find(key).is_some_and(|setting| setting.arity == Arity::One)
            {
                given.values.push("none".to_owned());
            }
            self.given.entry(key).or_insert(given);
        }
        self.errors.splice(..0, translation.errors);
        self.warnings.splice(..0, translation.warnings);
        self.file = self.file.take().or(translation.file);
        (self.cluster_keys, self.auth_keys) = (cluster_keys, translation.auth);
        translation.rejected_keys
    }

    fn report(&mut self, rejected_keys: Vec<RejectedKey>) {
        let ignored = self.ignored_keys();
        for RejectedKey { key, origin, reason } in rejected_keys {
            if ignored.iter().any(|root| is_within(&key, root)) {
                self.warnings
                    .push(format!("{origin}: ignoring {key}, because it is listed in ignore_rabbitmq_keys"));
            } else {
                let remedy = "To start without it, remove it or list it in ignore_rabbitmq_keys";
                self.error(origin, format!("{key}: {reason}. {remedy}"));
            }
        }
    }

    fn read_variables(&mut self, process: &Environment<'_>) {
        for setting in SETTINGS {
            let own = setting.variable();
            for name in setting.alias.into_iter().chain([own.as_str()]) {
                // RabbitMQ treats an empty variable as unset, and Compose files rely on that.
                let get = |variable: &str| {
                    process.variables.get(variable).filter(|value| name == own || !value.is_empty())
                };
                if let Some(text) = get(name) {
                    self.put(setting, split(setting, text), Origin::Variable(name.to_owned()));
                }
                let file_name = format!("{name}_FILE");
                // Skip a `_FILE` variable that is a setting in its own right. The node reloads such a file
                // while it runs.
                if SETTINGS.iter().any(|other| other.variable() == file_name) {
                    continue;
                }
                let Some(path) = get(&file_name) else { continue };
                match read_text(Path::new(path)) {
                    Ok(text) => {
                        let text = text.trim_end_matches(['\r', '\n']);
                        self.put(setting, split(setting, text), Origin::Variable(file_name));
                    }
                    Err(reason) => {
                        self.error(Origin::Variable(file_name), format!("failed to read {path}: {reason}"))
                    }
                }
            }
        }
        let known: Vec<String> = SETTINGS.iter().map(Setting::variable).collect();
        for name in process.variables.keys().filter(|name| name.starts_with("WARREN_")) {
            let base = name.strip_suffix("_FILE").unwrap_or(name);
            if known.iter().any(|variable| variable == base) || NON_SERVER_VARIABLES.contains(&name.as_str())
            {
                continue;
            }
            // This is not an error, because Kubernetes sets variables such as WARREN_SERVICE_HOST for a Service
            // named `warren`. The common prefix must not count as similarity.
            let keys = SETTINGS.iter().map(|setting| setting.key);
            if let Some(key) = suggestion(name.trim_start_matches("WARREN_"), keys) {
                let suggested = key.to_ascii_uppercase();
                self.warnings
                    .push(format!("ignoring the unknown variable {name}; did you mean WARREN_{suggested}?"));
            }
        }
    }

    fn put(&mut self, setting: &'static Setting, values: Vec<String>, origin: Origin) {
        let values = match setting.arity {
            // Do not split on commas, because a user name may be a certificate's distinguished name.
            Arity::Many if setting.key == "loopback_users" && matches!(origin, Origin::File { .. }) => values,
            Arity::Many => values.iter().flat_map(|value| split(setting, value)).collect(),
            Arity::One => values,
        };
        self.given.insert(setting.key, RawValue { values, origin });
    }

    fn error(&mut self, origin: Origin, text: String) {
        self.errors.push(ConfigError { origin, text });
    }
}

fn unknown_key(name: &str, suggested: Option<&str>) -> String {
    match suggested {
        _ if ["auth_backends", "auth_cache", "auth_http", "auth_ldap", "auth_oauth2"].contains(&name) => {
            format!(
                "unknown key {name:?}; put the keys of the authentication backends in the text of auth_config"
            )
        }
        Some(suggested) => format!("unknown key {name:?}; did you mean {suggested:?}?"),
        None => format!("unknown key {name:?}; `warren server --help` lists all settings"),
    }
}

fn line_of(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

/// Splits a comma-separated list, trims the elements and drops empty ones.
fn split(setting: &Setting, text: &str) -> Vec<String> {
    match setting.arity {
        Arity::One => vec![text.to_owned()],
        Arity::Many => {
            text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
        }
    }
}

/// Converts a TOML value to strings. Numbers, booleans and strings are interchangeable, because the setting parses
/// the result as it parses a variable.
fn values_of(setting: &Setting, value: &DeValue<'_>) -> Result<Vec<String>, String> {
    if let (Arity::Many, DeValue::Array(items)) = (setting.arity, value) {
        return items.iter().map(|item| text_of(item.get_ref())).collect();
    }
    Ok(split(setting, &text_of(value)?))
}

fn text_of(value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map(|number| number.to_string())
            .map_err(|_| format!("{} is out of range", number.as_str())),
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Boolean(value) => Ok(value.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => {
            Err(format!("expected a string, number or boolean, found {}", value.type_str()))
        }
    }
}
