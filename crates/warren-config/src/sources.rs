//! The sources of settings: built in, a TOML file, the environment, flags. Later ones win. Knows no types:
//! values are still text here, and `ServerConfig` parses them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use toml::de::{DeTable, DeValue};

use super::origin::{Given, Mistake, Origin};
use super::rabbitmq::{self, Adoption, ClusterKeys, Output, Refusal};
use super::settings::{Arity, SETTINGS, Setting, suggestion};
use super::text_file::read_text;

/// The file that is read, if it exists, when no other is named.
pub const DEFAULT_FILE: &str = "/etc/warren/warren.toml";
/// The names by which `--config` tells RabbitMQ's files from a TOML file.
const RABBITMQ_FILES: [&str; 2] = ["rabbitmq.conf", "rabbitmq.config"];
/// Variables that begin with `WARREN_` and are no settings of the server: the commands' and the scripts'.
const OTHER_VARIABLES: &[&str] = &[
    "WARREN_CONFIG",
    "WARREN_NODE",
    "WARREN_USER",
    "WARREN_OUTPUT",
    "WARREN_CA",
    "WARREN_CACHE",
    "WARREN_BIN",
    "WARREN_OLD_BIN",
];

/// The command line's values, by the setting of their flag.
pub type Flags = BTreeMap<&'static str, Vec<String>>;

/// The environment of the process, which tests replace by a small one.
pub struct Surroundings<'a> {
    /// All environment variables that are UTF-8.
    pub variables: &'a BTreeMap<String, String>,
    /// The file that is read, if it exists, when none is named.
    pub default_file: &'a Path,
}

/// All given values, by key, and the mistakes in the sources themselves.
#[derive(Debug, Default)]
pub(crate) struct Gathered {
    /// The winning value of each given setting.
    pub(crate) given: BTreeMap<&'static str, Given>,
    /// Unreadable files, unknown keys, wrong types.
    pub(crate) mistakes: Vec<Mistake>,
    /// Things that are probably not meant, but harmless.
    pub(crate) warnings: Vec<String>,
    /// The file that was read, if any.
    pub(crate) file: Option<PathBuf>,
    /// Given settings whose value only replaces the default, and does not count as an explicit choice.
    pub(crate) replaced_defaults: BTreeSet<&'static str>,
    cluster_keys: ClusterKeys,
}

impl Gathered {
    /// Reads every source. `config` is the file named by `--config`.
    pub(crate) fn read(
        config: Option<&Path>,
        flags: &Flags,
        around: &Surroundings<'_>,
        host_name: &str,
    ) -> Self {
        let mut gathered = Self::default();
        let named = config.map(Path::to_path_buf).or_else(|| {
            around.variables.get("WARREN_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from)
        });
        let is_rabbitmq = |path: &Path| RABBITMQ_FILES.iter().any(|name| path.ends_with(name));
        let refusals =
            gathered.read_rabbitmq(named.as_deref().filter(|path| is_rabbitmq(path)), around, host_name);
        let rabbitmq_proxy = gathered.given.remove("proxy_protocol_for");
        match named {
            Some(path) if is_rabbitmq(&path) => {}
            Some(path) => gathered.read_file(path),
            None if around.default_file.exists() => gathered.read_file(around.default_file.to_owned()),
            None => {}
        }
        gathered.read_variables(around);
        for setting in SETTINGS {
            if let Some(values) = flags.get(setting.key) {
                gathered.put(setting, values.clone(), Origin::Flag(setting.flag()));
            }
        }
        // Warren's own `proxy_protocol` overrides RabbitMQ's keys, also when it is false.
        if let Some(given) = rabbitmq_proxy.filter(|_| !gathered.given.contains_key("proxy_protocol")) {
            gathered.given.entry("proxy_protocol_for").or_insert(given);
        }
        gathered.report(refusals);
        gathered
    }

    /// Adds those of RabbitMQ's cluster settings that apply to the node with this data directory.
    pub(crate) fn adopt_cluster_keys(&mut self, data_dir: &Path) -> Adoption {
        let Self { given, replaced_defaults, mistakes, warnings, cluster_keys, .. } = self;
        std::mem::take(cluster_keys).apply(data_dir, Output { given, replaced_defaults, mistakes, warnings })
    }

    fn read_file(&mut self, path: PathBuf) {
        let text = match read_text(&path) {
            Ok(text) => text,
            Err(reason) => {
                return self.mistake(Origin::BuiltIn, format!("cannot read {}: {reason}", path.display()));
            }
        };
        let (table, errors) = DeTable::parse_recoverable(&text);
        for error in errors {
            let line = error.span().map_or(1, |span| line_of(&text, span.start));
            self.mistake(Origin::File { path: path.clone(), line }, format!("not TOML: {}", error.message()));
        }
        for (key, value) in table.get_ref() {
            let origin = Origin::File { path: path.clone(), line: line_of(&text, key.span().start) };
            let Some(setting) = Setting::find(key.get_ref()) else {
                let names = SETTINGS.iter().map(|setting| setting.key);
                self.mistake(origin, unknown("key", key.get_ref(), suggestion(key.get_ref(), names)));
                continue;
            };
            match values_of(setting, value.get_ref()) {
                Ok(values) => self.put(setting, values, origin),
                Err(text) => self.mistake(origin, format!("{}: {text}", setting.key)),
            }
        }
        self.file = Some(path);
    }

    /// Reads RabbitMQ's files and variables, and returns the keys that Warren cannot honour.
    fn read_rabbitmq(
        &mut self,
        named: Option<&Path>,
        around: &Surroundings<'_>,
        host_name: &str,
    ) -> Vec<Refusal> {
        let (translation, cluster_keys) = rabbitmq::read(named, around.variables, host_name);
        for (key, mut given) in translation.settings {
            // A closed listener is an empty list, or `none` where the setting takes one address.
            if given.values.is_empty()
                && Setting::find(key).is_some_and(|setting| setting.arity == Arity::One)
            {
                given.values.push("none".to_owned());
            }
            self.given.insert(key, given);
        }
        (self.mistakes, self.warnings) = (translation.mistakes, translation.warnings);
        (self.file, self.cluster_keys) = (translation.file, cluster_keys);
        translation.refusals
    }

    fn report(&mut self, refusals: Vec<Refusal>) {
        let ignored =
            self.given.get("ignore_rabbitmq_keys").map(|given| given.values.clone()).unwrap_or_default();
        for Refusal { key, origin, reason } in refusals {
            let covers = |root: &String| {
                key.strip_prefix(root.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            };
            if ignored.iter().any(covers) {
                self.warnings.push(format!("{origin}: {key} is ignored, as ignore_rabbitmq_keys asks"));
            } else {
                let remedy = "To start without it, remove it or list it in ignore_rabbitmq_keys";
                self.mistake(origin, format!("{key}: {reason}. {remedy}"));
            }
        }
    }

    fn read_variables(&mut self, around: &Surroundings<'_>) {
        for setting in SETTINGS {
            let own = setting.variable();
            for name in setting.alias.into_iter().chain([own.as_str()]) {
                if let Some(text) = around.variables.get(name) {
                    self.put(setting, split(setting, text), Origin::Variable(name.to_owned()));
                }
                let file_name = format!("{name}_FILE");
                // Another setting has this name: the node itself reads that file, again and again.
                if SETTINGS.iter().any(|other| other.variable() == file_name) {
                    continue;
                }
                let Some(path) = around.variables.get(&file_name) else { continue };
                match read_text(Path::new(path)) {
                    Ok(text) => {
                        let text = text.trim_end_matches(['\r', '\n']);
                        self.put(setting, split(setting, text), Origin::Variable(file_name));
                    }
                    Err(reason) => {
                        self.mistake(Origin::Variable(file_name), format!("cannot read {path}: {reason}"))
                    }
                }
            }
        }
        let known: Vec<String> = SETTINGS.iter().map(Setting::variable).collect();
        for name in around.variables.keys().filter(|name| name.starts_with("WARREN_")) {
            let base = name.strip_suffix("_FILE").unwrap_or(name);
            if known.iter().any(|variable| variable == base) || OTHER_VARIABLES.contains(&name.as_str()) {
                continue;
            }
            // This is no mistake: an orchestrator may set WARREN_SERVICE_HOST and the like for a service
            // called so.
            if let Some(meant) = suggestion(name, known.iter().map(String::as_str)) {
                self.warnings
                    .push(format!("the variable {name} is not known and ignored; did you mean {meant}?"));
            }
        }
    }

    fn put(&mut self, setting: &'static Setting, values: Vec<String>, origin: Origin) {
        let values = match setting.arity {
            // A user that is named after a certificate has commas in its name.
            Arity::Many if setting.key == "loopback_users" && matches!(origin, Origin::File { .. }) => values,
            Arity::Many => values.iter().flat_map(|value| split(setting, value)).collect(),
            Arity::One => values,
        };
        self.given.insert(setting.key, Given { values, origin });
    }

    fn mistake(&mut self, origin: Origin, text: String) {
        self.mistakes.push(Mistake { origin, text });
    }
}

/// "unknown key ..." with what was probably meant.
pub(crate) fn unknown(what: &str, name: &str, meant: Option<&str>) -> String {
    match meant {
        Some(meant) => format!("unknown {what} {name:?}, did you mean {meant:?}?"),
        None => format!("unknown {what} {name:?}; `warren server --help` lists them all"),
    }
}

fn line_of(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

/// Splits a list in one string: elements are separated by commas and may have blanks around them; empty ones
/// are dropped.
fn split(setting: &Setting, text: &str) -> Vec<String> {
    match setting.arity {
        Arity::One => vec![text.to_owned()],
        Arity::Many => {
            text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
        }
    }
}

/// Converts a TOML value to text. Numbers, booleans and strings are all accepted where one value is expected:
/// the setting parses them, as it does a variable.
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
        DeValue::Boolean(truth) => Ok(truth.to_string()),
        DeValue::Float(_) | DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => {
            Err(format!("cannot be of type {}", value.type_str()))
        }
    }
}
