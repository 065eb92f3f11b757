//! The sources of settings: built in, a TOML file, the environment, flags. Later ones win. Knows no types:
//! values are still text here, and `ServerConfig` parses them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use toml::de::{DeTable, DeValue};
use warren_types::text;

use super::rabbitmq::{self, Meant};
use super::settings::{Arity, SETTINGS, Setting, suggestion};

/// The file that is read, if it exists, when no other is named.
pub const DEFAULT_FILE: &str = "/etc/warren/warren.toml";
/// The name by which RabbitMQ's own configuration is known from a file in TOML.
const RABBITMQ_FILE: &str = "rabbitmq.conf";
/// Where RabbitMQ looks for its files, which are usually not there.
const RABBITMQ_FOLDER: &str = "/etc/rabbitmq";
/// A configuration file larger than this is no configuration file.
const FILE_MAX_BYTES: u64 = 1024 * 1024;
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

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The setting was not given.
    BuiltIn,
    /// A line of a file.
    File {
        /// The file.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
    },
    /// An environment variable.
    Variable(String),
    /// The command line.
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BuiltIn => f.write_str("built-in"),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Flag(flag) => write!(f, "--{flag}"),
        }
    }
}

/// Something wrong in the configuration, for a person to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// The source of the wrong value.
    pub origin: Origin,
    /// The mistake, and the correction.
    pub text: String,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::BuiltIn => f.write_str(&self.text),
            origin @ (Origin::File { .. } | Origin::Variable(_) | Origin::Flag(_)) => {
                write!(f, "{origin}: {}", self.text)
            }
        }
    }
}

/// A setting's text with its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Given {
    /// The values; exactly one for a setting of [`Arity::One`].
    pub(crate) values: Vec<String>,
    /// The source of the values.
    pub(crate) origin: Origin,
}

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
}

impl Gathered {
    /// Reads every source. `config` is the file named by `--config`.
    pub(crate) fn read(config: Option<&Path>, flags: &Flags, around: &Surroundings<'_>) -> Self {
        let mut gathered = Self::default();
        gathered.read_rabbitmq(around);
        gathered.read_file(config, around);
        gathered.read_variables(around);
        for setting in SETTINGS {
            if let Some(values) = flags.get(setting.key) {
                gathered.put(setting, values.clone(), Origin::Flag(setting.flag()));
            }
        }
        gathered
    }

    fn read_file(&mut self, config: Option<&Path>, around: &Surroundings<'_>) {
        let named = config.map(Path::to_path_buf).or_else(|| {
            around.variables.get("WARREN_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from)
        });
        let path = match named {
            Some(path) => path,
            None if around.default_file.exists() => around.default_file.to_path_buf(),
            None => return,
        };
        if path.file_name().is_some_and(|name| name == RABBITMQ_FILE) {
            self.read_rabbitmq_file(&path, around);
            self.file = Some(path);
            return;
        }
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

    /// Reads what RabbitMQ's own variables say and name.
    fn read_rabbitmq(&mut self, around: &Surroundings<'_>) {
        let named = |name: &str| around.variables.get(name).filter(|value| !value.is_empty());
        // First: the configuration may say that a plugin's port is another.
        if let Some(path) = named("RABBITMQ_ENABLED_PLUGINS_FILE").map(Path::new).filter(|path| path.exists())
        {
            match read_text(path) {
                Ok(text) => {
                    rabbitmq::enabled_plugins(&text, path)
                        .into_iter()
                        .for_each(|meant| self.take_over(meant));
                }
                Err(reason) => {
                    self.mistake(Origin::BuiltIn, format!("cannot read {}: {reason}", path.display()));
                }
            }
        }
        if let Some(name) = named("RABBITMQ_CONFIG_FILE") {
            // RabbitMQ takes the name with and without its end.
            let path =
                PathBuf::from(if name.ends_with(".conf") { name.clone() } else { format!("{name}.conf") });
            if path.exists() {
                self.read_rabbitmq_file(&path, around);
            } else if !path.starts_with(RABBITMQ_FOLDER) {
                self.warnings
                    .push(format!("RABBITMQ_CONFIG_FILE names {}, which is not there", path.display()));
            }
        }
        if let Some(folder) = named("RABBITMQ_CONFIG_FILES") {
            let files = fs::read_dir(folder.trim_end_matches("/*.conf")).into_iter().flatten().flatten();
            let mut files: Vec<PathBuf> = files.map(|file| file.path()).collect();
            files.retain(|path| path.extension().is_some_and(|end| end == "conf"));
            files.sort();
            for path in files {
                self.read_rabbitmq_file(&path, around);
            }
        }
        for meant in rabbitmq::from_variables(around.variables) {
            self.take_over(meant);
        }
    }

    fn read_rabbitmq_file(&mut self, path: &Path, around: &Surroundings<'_>) {
        let text = match read_text(path) {
            Ok(text) => text,
            Err(reason) => {
                return self.mistake(Origin::BuiltIn, format!("cannot read {}: {reason}", path.display()));
            }
        };
        let translated = rabbitmq::translate(&text, path, around.variables);
        for meant in translated.meant {
            self.take_over(meant);
        }
        for (origin, text) in translated.mistakes {
            self.mistake(origin, text);
        }
        if !translated.rest.is_empty() {
            let rest = translated.rest.join(", ");
            self.warnings.push(format!("{}: not read, since they mean nothing here: {rest}", path.display()));
        }
    }

    fn take_over(&mut self, Meant { key, values, origin }: Meant) {
        if let Some(setting) = Setting::find(key) {
            self.put(setting, values, origin);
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

fn read_text(path: &Path) -> Result<String, String> {
    let size = fs::metadata(path).map_err(|error| error.to_string())?.len();
    if size > FILE_MAX_BYTES {
        return Err(format!("{size} bytes are more than a configuration's {FILE_MAX_BYTES}"));
    }
    let octets = fs::read(path).map_err(|error| error.to_string())?;
    text::decode(&octets).map(Cow::into_owned).map_err(|error| error.to_string())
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
    Ok(vec![text_of(value)?])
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
