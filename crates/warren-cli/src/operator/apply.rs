//! `warren definitions diff` and `apply`: compare a definitions file with the cluster, and make the cluster match it.

use std::path::{Path, PathBuf};

use clap::Args;
use warren_api::{DefinitionsDiff, Difference, Preview, setting_text};

use super::api::{Failure, WriteMethod, decode, encode};
use super::manage::read_definitions;
use super::preview::{render, render_warnings};
use super::{Connection, pluralize};
use crate::escape::escaped;

/// The default of `--timeout`. One request applies the whole file, which can have thousands of objects.
const TIMEOUT_S: &str = "600";

/// The arguments of `warren definitions diff`, which `apply` shares.
#[derive(Debug, Args)]
#[command(mut_arg("timeout", |timeout| timeout.default_value(TIMEOUT_S)))]
pub(crate) struct DiffArguments {
    /// The definitions file; `-` means stdin.
    #[arg(required_unless_present = "prune")]
    file: Option<PathBuf>,
    /// Consider only this virtual host: all of a single-vhost export, or its part of a full export.
    #[arg(long, short = 'p', value_name = "NAME")]
    vhost: Option<String>,
    /// Also remove what the file lacks in the virtual host. With a regular expression, only objects whose names match.
    #[arg(long, value_name = "PATTERN", requires = "vhost")]
    prune: Option<Option<String>>,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `warren definitions apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArguments {
    /// Show the changes, and make none.
    #[arg(long)]
    dry_run: bool,
    /// Apply the file even if that replaces a password, removes messages, history or a safeguard such as a dead letter
    /// exchange, or prunes queues that have consumers.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    common: DiffArguments,
}

/// Runs `warren definitions diff`.
pub(super) fn diff(arguments: &DiffArguments) -> Result<(), Failure> {
    match arguments.send("diff", Vec::new())?.difference_count {
        0 => Ok(()),
        count => Err(Failure::Failed(format!("found {}", pluralize(count, "difference")))),
    }
}

/// Runs `warren definitions apply`.
pub(super) fn apply(arguments: &ApplyArguments) -> Result<(), Failure> {
    let ApplyArguments { dry_run, force, common } = arguments;
    let action = if *dry_run { "diff" } else { "apply" };
    let diff = common.send(action, vec![format!("force={force}")])?;
    if diff.conflict_count > 0 {
        return Err(Failure::Failed(format!(
            "{} cannot be applied",
            pluralize(diff.conflict_count, "difference")
        )));
    }
    if diff.needs_force && !force {
        eprintln!("hint: applying this file needs --force");
    }
    Ok(())
}

impl DiffArguments {
    /// Sends the file, and prints the differences.
    fn send(&self, action: &str, mut query: Vec<String>) -> Result<DefinitionsDiff, Failure> {
        let (file, pattern) = match (&self.file, self.prune.as_ref().and_then(Option::as_deref)) {
            (Some(file), pattern) => (file.as_path(), pattern),
            // In `--prune FILE`, the option has taken the file for its pattern.
            (None, Some(file)) => (Path::new(file), None),
            (None, None) => return Err(Failure::Usage("the definitions file is missing".to_owned())),
        };
        let document = read_definitions(file)?;
        query.push(format!("prune={}", self.prune.is_some()));
        query.extend(pattern.map(|pattern| format!("pattern={}", encode(pattern))));
        let scope = self.vhost.as_ref().map(|vhost| format!("/{}", encode(vhost))).unwrap_or_default();
        let (api, path) = (self.connection.api()?, format!("/api/warren/{action}/definitions{scope}"));
        let response = match api.request(WriteMethod::Post, &format!("{path}?{}", query.join("&")), &document)
        {
            Err(Failure::NotFound { reason, .. }) => {
                if self.vhost.is_some() {
                    api.reject_missing(&format!("/api/vhosts{scope}"))?;
                }
                return Err(Failure::NotFound { path, reason });
            }
            response => response?,
        };
        self.connection.print(response.clone(), |diff| describe(&diff))?;
        decode(response)
    }
}

fn describe(diff: &DefinitionsDiff) -> String {
    let mut lines: Vec<String> = diff.differences.iter().flat_map(difference_lines).collect();
    match diff.difference_count.saturating_sub(diff.differences.len() as u64) {
        0 if lines.is_empty() => lines.push("no differences".to_owned()),
        0 => {}
        more => lines.push(format!("and {}", pluralize(more, "more difference"))),
    }
    let text: String = lines.iter().map(|line| escaped(line) + "\n").collect();
    // The differences above are what is selected and overwritten.
    let effect =
        Preview { selected_count: 0, selected: Vec::new(), overwrites: Vec::new(), ..diff.preview.clone() };
    match diff.preview.queue_count {
        0 => text + &render_warnings(&diff.preview),
        _ => format!("{text}\neffect on queues:\n{}", render(&effect)),
    }
}

fn difference_lines(difference: &Difference) -> Vec<String> {
    let mut lines = vec![format!("{} {}", difference.action, difference.description)];
    lines.extend(difference.fields.iter().map(|field| match difference.action.as_str() {
        "create" => format!("  {}: {}", field.name, setting_text(&field.after)),
        _ => format!("  {field}"),
    }));
    lines.extend(difference.conflict.iter().map(|reason| format!("  conflict: {reason}")));
    lines
}
