//! Reads and writes RabbitMQ's `enabled_plugins` file, and the record that replaces it on a node without one.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use warren_config::data_files::LISTED_PLUGINS_FILE;
use warren_config::plugins::is_built_in;
use warren_config::reload::replace_file;
use warren_config::syntax::erlang::{self, Term, Value};
use warren_types::text;

use crate::rabbit::command_line::CommandLine;
use crate::rabbit::error::{CommandError, EX_DATAERR};
use crate::rabbit::node::{Target, selection};

/// Names of plugins.
pub(crate) type Plugins = BTreeSet<String>;

const STANDARD_FILE: &str = "/etc/rabbitmq/enabled_plugins";

/// Returns the variables that describe the selected node. Under `warren dev`, they describe the host's broker instead.
pub(crate) fn variables(line: &CommandLine) -> BTreeMap<String, String> {
    if selection(line).is_dev() { BTreeMap::new() } else { warren_config::variables() }
}

/// Returns the path of the `enabled_plugins` file that a node would read in the current environment, or else the one
/// that `node` reads.
pub(crate) fn path(line: &CommandLine, node: Option<&Target>) -> Result<Option<PathBuf>, CommandError> {
    if let Some(named) = line.option("enabled-plugins-file") {
        return Ok(Some(PathBuf::from(named)));
    }
    let find = |variables: &_| {
        warren_config::enabled_plugins_file(variables)
            .map_err(|error| CommandError::failed(error.to_string()))
    };
    match find(&variables(line))? {
        None if node.and_then(reads_standard_file) == Some(true) => Ok(Some(PathBuf::from(STANDARD_FILE))),
        found => Ok(found),
    }
}

/// Whether a local node reads [`STANDARD_FILE`]. Puppet and Ansible run commands without the variables of the node's
/// systemd unit. No other path is taken from the node, because its user must not choose the file that root writes.
fn reads_standard_file(node: &Target) -> Option<bool> {
    let process = PathBuf::from(format!("/proc/{}", node.api.socket()?.process().ok()?.as_raw_nonzero()));
    // A node in a container has a different directory at the same path.
    let identity =
        |root: &Path| root.join("etc/rabbitmq").metadata().ok().map(|found| (found.dev(), found.ino()));
    let environment = std::fs::read_to_string(process.join("environ")).ok()?;
    let variables = environment.split('\0').filter_map(|pair| pair.split_once('='));
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    Some(
        identity(&process.join("root"))? == identity(Path::new("/"))?
            && warren_config::enabled_plugins_file(&variables).ok()?? == Path::new(STANDARD_FILE),
    )
}

/// Reads the explicitly enabled plugins.
pub(crate) fn read(line: &CommandLine, path: &Path) -> Result<Plugins, CommandError> {
    let failed = |reason: String| CommandError::Failed {
        code: EX_DATAERR,
        text: format!("failed to read {}: {reason}", path.display()),
    };
    match std::fs::read(path) {
        Ok(bytes) => parse(&text::decode(&bytes).map_err(|error| failed(error.to_string()))?).map_err(failed),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Ok(warren_config::default_plugins(&variables(line))
                .iter()
                .map(|name| (*name).to_owned())
                .collect())
        }
        Err(error) => Err(failed(error.to_string())),
    }
}

/// Writes the file in place, since it may be a mount point, which cannot be replaced.
pub(crate) fn write(path: &Path, plugins: &Plugins) -> Result<(), CommandError> {
    std::fs::write(path, format(plugins))
        .map_err(|error| CommandError::failed(format!("failed to write {}: {error}", path.display())))
}

/// Returns the path of a local node's record. The node never reads it: it only makes `list` agree with `enable`.
pub(crate) fn record_path(line: &CommandLine, node: Option<&Target>) -> Option<PathBuf> {
    match node.and_then(|node| node.api.socket()) {
        Some(socket) => Some(socket.path.with_file_name(LISTED_PLUGINS_FILE)),
        None => Some(selection(line).data_dir()?.join(LISTED_PLUGINS_FILE)),
    }
}

/// Reads a record, which is empty until a command has written it.
pub(crate) fn read_record(path: &Path) -> Plugins {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines().filter(|name| is_built_in(name)).map(str::to_owned).collect()
}

/// Replaces a record.
pub(crate) fn write_record(path: &Path, plugins: &Plugins) -> Result<(), CommandError> {
    replace_file(path, Some(&plugins.iter().map(|name| format!("{name}\n")).collect::<String>()))
        .map_err(|error| CommandError::failed(format!("failed to write {}: {error}", path.display())))
}

fn parse(text: &str) -> Result<Plugins, String> {
    let term = erlang::parse(text).map_err(|error| format!("line {}: {}", error.line, error.reason))?;
    let name = |term: Term| if let Value::Atom(name) = term.value { Some(name) } else { None };
    let names = match term.map(|term| term.value) {
        None => Some(Plugins::new()),
        Some(Value::List(elements)) => elements.into_iter().map(name).collect(),
        Some(_) => None,
    };
    names.ok_or_else(|| "expected a list such as [rabbitmq_management].".to_owned())
}

fn format(plugins: &Plugins) -> String {
    let atom = |name: &String| {
        let is_plain = name.starts_with(|first: char| first.is_ascii_lowercase())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        if is_plain { name.clone() } else { format!("'{}'", name.replace('\\', "\\\\").replace('\'', "\\'")) }
    };
    format!("[{}].\n", plugins.iter().map(atom).collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_rewritten_in_rabbitmqs_format_and_keeps_unknown_plugins() {
        let plugins = parse("% ours\r\n[rabbitmq_top, 'my-plugin',\r\n rabbitmq_mqtt].").unwrap();
        assert_eq!(format(&plugins), "['my-plugin',rabbitmq_mqtt,rabbitmq_top].\n");
        assert_eq!(parse(""), Ok(Plugins::new()));
        assert!(parse("[rabbitmq_mqtt").is_err() && parse("{rabbitmq_mqtt}.").is_err());
    }
}
