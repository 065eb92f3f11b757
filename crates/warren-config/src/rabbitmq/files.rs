//! Finds RabbitMQ's files and merges them, key by key and in RabbitMQ's order.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use glob::Pattern;

use super::keys::Keys;
use super::plugin_list::PluginList;
use super::translation::Translation;
use super::{listeners, terms, variables};
use crate::origin::{ConfigError, Origin};
use crate::plugins::DEFAULT_PLUGINS;
use crate::syntax::VALUE_MAX_BYTES;
use crate::syntax::conf::{self, Statement};
use crate::syntax::erlang::{self, Term, Value};
use crate::text_file::read_lines;

/// Maximum number of files in the `rabbitmq.conf` format. The limit also breaks `include` cycles.
const FILES_MAX: usize = 256;
/// Maximum number of `$(...)` references that are expanded for one value. The limit also breaks reference
/// cycles.
const REFERENCES_MAX: usize = 64;
/// The characters of Erlang's wildcard syntax.
const WILDCARDS: [char; 4] = ['*', '?', '[', '{'];
const UNSUPPORTED_WILDCARD: &str = "Warren supports only the wildcard `*`, and only in the file name; name the directory or each file instead";

/// The directories that are searched for RabbitMQ's files, unless a variable gives a file's path.
pub(super) struct Layout {
    /// The configuration directories, in order of preference. Empty if no variable or flag points to
    /// RabbitMQ's files, so that a RabbitMQ installation on the same host does not configure Warren by
    /// accident.
    directories: Vec<PathBuf>,
    homes: Vec<PathBuf>,
}

impl Layout {
    fn new(named: Option<&Path>, environment: &BTreeMap<String, String>) -> Self {
        let variable = |name| environment.get(name).filter(|value| !value.is_empty()).map(Path::new);
        let root = variable("SYS_PREFIX").unwrap_or(Path::new("/"));
        let main = variable("RABBITMQ_CONFIG_FILE");
        let standard = main.or(variable("RABBITMQ_CONF_ENV_FILE")).map(|_| root.join("etc/rabbitmq"));
        let beside_main = main.or(named).and_then(Path::parent).map(Path::to_owned);
        let directories: Vec<PathBuf> = standard.into_iter().chain(beside_main).collect();
        let homes = variable("HOME").map(Path::to_owned).into_iter().chain([root.join("var/lib/rabbitmq")]);
        Self { homes: homes.filter(|_| !directories.is_empty()).collect(), directories }
    }

    /// Whether a variable or flag points to RabbitMQ's files.
    pub(super) fn is_in_use(&self) -> bool {
        !self.directories.is_empty()
    }

    /// Returns the possible paths of the Erlang cookie, in order of preference.
    pub(super) fn cookie_files(&self) -> Vec<PathBuf> {
        self.homes.iter().map(|home| home.join(".erlang.cookie")).collect()
    }

    /// Returns the path in `variable`, or if that is unset, the first existing file named `default` in the
    /// configuration directories.
    fn find(&self, variables: &Keys, variable: &str, default: &str) -> Option<PathBuf> {
        match variables.get(variable) {
            Some(entry) => Some(PathBuf::from(&entry.value)),
            None => {
                self.directories.iter().map(|directory| directory.join(default)).find(|path| exists(path))
            }
        }
    }
}

/// Returns whether a file exists. A file that cannot be checked counts as present, so that reading it reports
/// the error.
fn exists(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// Returns the `enabled_plugins` file of a node with these environment variables. The file may not exist yet.
/// Returns `None` if nothing points to RabbitMQ's files.
///
/// # Errors
/// Returns the first error in `rabbitmq-env.conf`, because that file may specify a different path.
pub fn enabled_plugins_file(environment: &BTreeMap<String, String>) -> Result<Option<PathBuf>, ConfigError> {
    let mut translation = Translation::default();
    let layout = read_variables(&mut translation, None, environment, &crate::host_name());
    match translation.errors.into_iter().next() {
        Some(error) => Err(error),
        None => Ok(layout
            .find(&translation.variables, "RABBITMQ_ENABLED_PLUGINS_FILE", "enabled_plugins")
            .or_else(|| {
                // Only a complete installation, such as the image, gets a new file in the standard directory.
                let is_installed =
                    environment.get("RABBITMQ_CONF_ENV_FILE").is_some_and(|path| !path.is_empty());
                layout.directories.first().filter(|_| is_installed).map(|path| path.join("enabled_plugins"))
            })),
    }
}

/// Returns the plugins in `RABBITMQ_ENABLED_PLUGINS`, if that variable replaces the file.
pub fn enabled_plugins_variable(environment: &BTreeMap<String, String>) -> Option<BTreeSet<String>> {
    let mut translation = Translation::default();
    read_variables(&mut translation, None, environment, &crate::host_name());
    Some(variables::plugin_list(&translation)?.listed.into_iter().map(|entry| entry.key).collect())
}

/// Returns the plugins that a node with these environment variables enables if its `enabled_plugins` does not exist.
pub fn default_plugins(environment: &BTreeMap<String, String>) -> &'static [&'static str] {
    let mut translation = Translation::default();
    read_variables(&mut translation, None, environment, &crate::host_name());
    if listeners::additional_node(&translation).is_some() { &[] } else { DEFAULT_PLUGINS }
}

/// Reads the environment and `rabbitmq-env.conf` into `translation`.
fn read_variables(
    translation: &mut Translation,
    named: Option<&Path>,
    environment: &BTreeMap<String, String>,
    host_name: &str,
) -> Layout {
    let layout = Layout::new(named, environment);
    variables::read_environment(translation, environment);
    if layout.is_in_use() {
        variables::read_unprefixed(translation, environment);
    }
    let env_file = environment.get("RABBITMQ_CONF_ENV_FILE").filter(|path| !path.is_empty());
    let env_file = env_file.map(PathBuf::from);
    let env_file = env_file.or_else(|| layout.find(&Keys::default(), "", "rabbitmq-env.conf"));
    if let Some(path) = env_file.filter(|path| exists(path))
        && let Some(text) = read_file(translation, &path)
    {
        variables::read_file(translation, (&path, &text), environment, host_name);
    }
    layout
}

/// Reads all sources into `translation`. A later source overrides an earlier one.
pub(super) fn read(
    translation: &mut Translation,
    named: Option<&Path>,
    environment: &BTreeMap<String, String>,
    host_name: &str,
) -> Layout {
    let layout = read_variables(translation, named, environment, host_name);
    variables::read_vm_arguments(translation);

    let has_variable = translation.variables.get("RABBITMQ_CONFIG_FILE").is_some();
    let mut files = match named {
        Some(named) if !has_variable => vec![named.to_owned()],
        Some(_) | None => main_files(translation, &layout),
    };
    translation.file = named.map(Path::to_owned).or_else(|| files.first().cloned());
    files.extend(additional_files(translation, &layout));
    files.extend(named.filter(|_| has_variable).map(Path::to_owned));
    let (mut erlang_files, conf_files): (Vec<_>, Vec<_>) =
        files.into_iter().partition(|path| is_erlang(path));
    read_conf_files(translation, &conf_files, environment);

    let advanced = layout.find(&translation.variables, "RABBITMQ_ADVANCED_CONFIG_FILE", "advanced.config");
    erlang_files.extend(advanced.filter(|path| exists(path)));
    for path in erlang_files {
        let origin_at = |line| Origin::File { path: path.clone(), line };
        if let Some(term) = read_term(translation, &path)
            && let Err(error) = terms::apply(&mut translation.keys, &term, &origin_at)
        {
            translation.error(origin_at(error.line), error.reason);
        }
    }

    let plugins = layout.find(&translation.variables, "RABBITMQ_ENABLED_PLUGINS_FILE", "enabled_plugins");
    translation.plugins = variables::plugin_list(translation)
        .or_else(|| plugins.filter(|path| exists(path)).map(|path| read_plugins(translation, &path)));
    layout
}

/// Finds the main file, whose name may omit the extension. If both formats exist, RabbitMQ reads only the old one.
/// Warren reads both, so that neither file's restrictions are dropped.
fn main_files(translation: &mut Translation, layout: &Layout) -> Vec<PathBuf> {
    let variable = translation.variables.get("RABBITMQ_CONFIG_FILE").map(|entry| PathBuf::from(&entry.value));
    let Some(path) = variable.or_else(|| Some(layout.directories.first()?.join("rabbitmq"))) else {
        return Vec::new();
    };
    let candidates = if path.ends_with("rabbitmq.conf") && !exists(&path) {
        vec![path.with_extension("config")]
    } else if path.is_file() || path.extension().is_some_and(|end| end == "conf" || end == "config") {
        vec![path.clone()]
    } else {
        vec![path.with_added_extension("conf"), path.with_added_extension("config")]
    };
    let found: Vec<PathBuf> = candidates.into_iter().filter(|path| exists(path)).collect();
    let old_format = path.with_extension("config");
    let warning = match found.as_slice() {
        [] if path.parent().is_some_and(|parent| parent.ends_with("etc/rabbitmq")) => None,
        [] => Some(format!("RABBITMQ_CONFIG_FILE names {}, which does not exist", path.display())),
        [new, old] => Some(format!(
            "both {} and {} exist; Warren merges them, whereas RabbitMQ reads only the latter",
            new.display(),
            old.display()
        )),
        [file] if *file != old_format && old_format.exists() => Some(format!(
            "ignoring {}, because RABBITMQ_CONFIG_FILE names {}",
            old_format.display(),
            file.display()
        )),
        _ => None,
    };
    translation.warnings.extend(warning);
    found
}

/// Finds the files of `conf.d`, or of the directory or pattern in `RABBITMQ_CONFIG_FILES`.
fn additional_files(translation: &mut Translation, layout: &Layout) -> Vec<PathBuf> {
    let variable = translation.variables.get("RABBITMQ_CONFIG_FILES").cloned();
    let Some(path) = layout.find(&translation.variables, "RABBITMQ_CONFIG_FILES", "conf.d") else {
        return Vec::new();
    };
    let Some(variable) = variable else { return expand_wildcard(translation, &path.join("*.conf")) };
    if !path.is_dir() {
        if !exists(&path) && has_unsupported_wildcard(&path) {
            translation.error(variable.origin, UNSUPPORTED_WILDCARD.to_owned());
        }
        return expand_wildcard(translation, &path);
    }
    // RabbitMQ reads every file of a directory that the variable names, whatever its extension.
    let mut files = expand_wildcard(translation, &path.join("*"));
    files.retain(|file| {
        let is_conf = file.extension().is_some_and(|end| end == "conf")
            || read_lines(file).ok().is_none_or(|text| conf::parse(&text).iter().all(Result::is_ok));
        if !is_conf {
            let warning = format!("ignoring {}, which is not in the format of rabbitmq.conf", file.display());
            translation.warnings.push(warning);
        }
        is_conf
    });
    files
}

fn has_unsupported_wildcard(pattern: &Path) -> bool {
    let name = pattern.file_name().unwrap_or_default().to_string_lossy();
    name.replace('*', "").contains(WILDCARDS)
        || name.contains("**")
        || pattern.parent().is_some_and(|parent| parent.to_string_lossy().contains(WILDCARDS))
}

fn is_erlang(path: &Path) -> bool {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("conf") => false,
        Some("config") => true,
        _ => read_lines(path).is_ok_and(|text| matches!(erlang::parse(&text), Ok(Some(_)))),
    }
}

/// Returns the files that match a path whose file name may contain `*`, sorted by name.
fn expand_wildcard(translation: &mut Translation, pattern: &Path) -> Vec<PathBuf> {
    let name = pattern.file_name().unwrap_or_default().to_string_lossy();
    if !name.contains('*') {
        return if exists(pattern) { vec![pattern.to_owned()] } else { Vec::new() };
    }
    let Ok(wildcard) = Pattern::new(&name) else {
        translation.error(Origin::Default, format!("{}: {UNSUPPORTED_WILDCARD}", pattern.display()));
        return Vec::new();
    };
    let directory = pattern.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let listed = fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>());
    let mut files = listed.unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            translation.error(Origin::Default, format!("failed to read {}: {error}", directory.display()));
        }
        Vec::new()
    });
    files.retain(|path| {
        !path.is_dir() && wildcard.matches(&path.file_name().unwrap_or_default().to_string_lossy())
    });
    files.sort();
    files
}

fn read_conf_files(translation: &mut Translation, paths: &[PathBuf], environment: &BTreeMap<String, String>) {
    let (mut written, mut count) = (Keys::default(), 0);
    for path in paths {
        read_conf(translation, path, &mut written, &mut count);
    }
    for entry in written.entries() {
        match expand_references(&entry.value, &written, environment, &mut 0) {
            Ok(value) => translation.keys.set(&entry.key, value, entry.origin.clone()),
            Err(reason) => translation.invalid(entry, &reason),
        }
    }
}

fn read_conf(translation: &mut Translation, path: &Path, keys: &mut Keys, count: &mut usize) {
    *count += 1;
    if *count > FILES_MAX {
        if *count == FILES_MAX + 1 {
            let text = format!(
                "{}: more than {FILES_MAX} files included; check for an include cycle",
                path.display()
            );
            translation.error(Origin::Default, text);
        }
        return;
    }
    let Some(text) = read_file(translation, path) else { return };
    let origin_at = |line| Origin::File { path: path.to_owned(), line };
    for statement in conf::parse(&text) {
        match statement {
            Ok((line, Statement::Assign { key, value })) => {
                match value.strip_prefix("$(<").and_then(|rest| rest.strip_suffix(')')) {
                    Some(file) => {
                        let value =
                            read_file(translation, &path.with_file_name(file.trim())).unwrap_or_default();
                        keys.set(key, value.trim_end_matches(['\r', '\n']), origin_at(line));
                    }
                    None => keys.set(key, value, origin_at(line)),
                }
            }
            Ok((line, Statement::Include(pattern))) if has_unsupported_wildcard(Path::new(&pattern)) => {
                translation.error(origin_at(line), format!("include: {UNSUPPORTED_WILDCARD}"));
            }
            Ok((line, Statement::Include(pattern))) => {
                let files = expand_wildcard(translation, &path.with_file_name(&pattern));
                if files.is_empty() && !pattern.contains('*') {
                    translation.warnings.push(format!("{}: {pattern} does not exist", origin_at(line)));
                }
                for file in files {
                    read_conf(translation, &file, keys, count);
                }
            }
            Err(error) => translation.error(origin_at(error.line), error.reason),
        }
    }
}

/// Replaces each `$(NAME)` with the value of that key or environment variable.
pub(super) fn expand_references(
    value: &str,
    keys: &Keys,
    environment: &BTreeMap<String, String>,
    count: &mut usize,
) -> Result<String, String> {
    let (mut expanded, mut rest) = (String::new(), value);
    loop {
        let reference =
            rest.split_once("$(").and_then(|(before, tail)| Some((before, tail.split_once(')')?)));
        expanded += reference.map_or(rest, |(before, _)| before);
        if expanded.len() > VALUE_MAX_BYTES {
            return Err(format!("the value is longer than {VALUE_MAX_BYTES} bytes"));
        }
        let Some((_, (name, after))) = reference else { return Ok(expanded) };
        *count += 1;
        if *count > REFERENCES_MAX {
            return Err(format!("more than {REFERENCES_MAX} references expanded; check for a cycle"));
        }
        match (keys.get(name.trim()), environment.get(name.trim())) {
            (Some(entry), _) => expanded += &expand_references(&entry.value, keys, environment, count)?,
            (None, Some(value)) => expanded += value,
            (None, None) => return Err(format!("the variable {name} is not set")),
        }
        rest = after;
    }
}

fn read_plugins(translation: &mut Translation, path: &Path) -> PluginList {
    let origin_at = |line| Origin::File { path: path.to_owned(), line };
    let mut names = Vec::new();
    if let Some(list) = read_term(translation, path) {
        let name = |term: &Term| match &term.value {
            Value::Atom(name) => Some((name.clone(), origin_at(term.line))),
            _ => None,
        };
        let parsed = match &list.value {
            Value::List(elements) => elements.iter().map(name).collect(),
            _ => None,
        };
        names = parsed.unwrap_or_else(|| {
            translation
                .error(origin_at(list.line), "expected a list such as [rabbitmq_management].".to_owned());
            Vec::new()
        });
    }
    PluginList::new(names, origin_at(1))
}

fn read_term(translation: &mut Translation, path: &Path) -> Option<Term> {
    erlang::parse(&read_file(translation, path)?).unwrap_or_else(|error| {
        translation.error(Origin::File { path: path.to_owned(), line: error.line }, error.reason);
        None
    })
}

fn read_file(translation: &mut Translation, path: &Path) -> Option<String> {
    let report =
        |reason| translation.error(Origin::Default, format!("failed to read {}: {reason}", path.display()));
    read_lines(path).map_err(report).ok()
}
