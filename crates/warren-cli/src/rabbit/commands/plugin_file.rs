//! Reads and writes RabbitMQ's `enabled_plugins` file.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use warren_config::syntax::erlang::{self, Term, Value};
use warren_types::text;

use crate::rabbit::command_line::CommandLine;
use crate::rabbit::error::{CommandError, EX_DATAERR};

/// Names of plugins.
pub(crate) type Plugins = BTreeSet<String>;

/// The plugins that are enabled if there is no `enabled_plugins` file.
const DEFAULT_PLUGINS: [&str; 2] = ["rabbitmq_management", "rabbitmq_prometheus"];

/// Returns the path of the `enabled_plugins` file that a node would read in the current environment, if any.
pub(crate) fn path(line: &CommandLine) -> Result<Option<PathBuf>, CommandError> {
    match line.option("enabled-plugins-file") {
        Some(named) => Ok(Some(PathBuf::from(named))),
        None => warren_config::enabled_plugins_file(&warren_config::variables())
            .map_err(|error| CommandError::failed(error.to_string())),
    }
}

/// Reads the explicitly enabled plugins.
pub(crate) fn read(path: &Path) -> Result<Plugins, CommandError> {
    let failed = |reason: String| CommandError::Failed {
        code: EX_DATAERR,
        text: format!("failed to read {}: {reason}", path.display()),
    };
    match std::fs::read(path) {
        Ok(bytes) => parse(&text::decode(&bytes).map_err(|error| failed(error.to_string()))?).map_err(failed),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(DEFAULT_PLUGINS.map(str::to_owned).into()),
        Err(error) => Err(failed(error.to_string())),
    }
}

/// Writes the file in place, since it may be a mount point, which cannot be replaced.
pub(crate) fn write(path: &Path, plugins: &Plugins) -> Result<(), CommandError> {
    std::fs::write(path, format(plugins))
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
