//! RabbitMQ's command-line tools, with the same commands, output and exit codes. The commands are clients of Warren's
//! HTTP API. Results go to stdout, and errors to stderr.

mod command;
mod command_line;
mod commands;
mod error;
mod node;
mod output;

use std::process::ExitCode;

pub use self::command::Tool;
use self::command::{Action, Command};
use self::command_line::CommandLine;
use self::commands::{COMMANDS, startup};
use self::error::{CommandError, EX_UNAVAILABLE, EX_USAGE};
use self::output::{FORMATTERS, Output, lines};
use crate::escape::{escaped, json};
use crate::operator::print_stdout;

/// Minimum similarity, from 0 to 1, for suggesting a command in place of a misspelled one.
const SIMILARITY_MIN: f64 = 0.8;

fn commands(tool: Tool) -> impl Iterator<Item = &'static Command> {
    COMMANDS.iter().copied().flatten().filter(move |command| command.tools.contains(&tool))
}

/// Runs one of RabbitMQ's tools with these arguments.
pub fn run(tool: Tool, given: &[String]) -> ExitCode {
    let general = CommandLine::parse(given, &[]);
    let wants_help = general.is_set("help");
    let Some(name) = general.arguments.first().map(String::as_str) else {
        return match (wants_help, given.iter().any(|part| part == "--version")) {
            (_, true) => run(tool, &["version".to_owned()]),
            (true, false) => show(&overview(tool)),
            (false, false) => fail(&overview(tool), EX_USAGE),
        };
    };
    if let ("autocomplete", Some(prefix)) = (name, general.arguments.get(1)) {
        let mut names: Vec<&str> = commands(tool)
            .map(|command| command.name)
            .filter(|name| name.starts_with(prefix.as_str()))
            .collect();
        names.sort_unstable();
        return show(&names.join("\n"));
    }
    if name == "help" {
        return match general.arguments.get(1).map(String::as_str) {
            None | Some("help" | "autocomplete") => show(&overview(tool)),
            Some(name) => command_help(tool, name),
        };
    }
    let Some(command) = commands(tool).find(|command| command.name == name) else {
        return unknown(tool, name);
    };
    if wants_help {
        return command_help(tool, name);
    }
    let mut line = CommandLine::parse(given, command.flags);
    line.arguments.remove(0);
    match execute(command, &line) {
        Ok((output, node)) => {
            if let (Output::Notice(text), false) = (&output, line.is_set("silent")) {
                eprint!("{}", lines(text));
            }
            print_stdout(&output.render(&line, &node));
            ExitCode::SUCCESS
        }
        Err(error) => {
            let text = match &error {
                CommandError::Argument { text, .. } => format!(
                    "Error (argument validation): {}Arguments given:\n\t{}\n{}",
                    lines(text),
                    escaped(&given.join(" ")),
                    command.usage(tool)
                ),
                CommandError::Failed { text, .. } | CommandError::Plain { text, .. } if line.is_json() => {
                    json(&serde_json::json!({ "message": text, "result": "error" }))
                }
                CommandError::Failed { text, .. } => format!("Error:\n{}", lines(text).trim_end()),
                CommandError::Plain { text, .. } => lines(text).trim_end().to_owned(),
            };
            fail(&text, error.code())
        }
    }
}

/// Runs a command, and returns its output and the name of the node that it ran on.
fn execute(command: &Command, line: &CommandLine) -> Result<(Output, String), CommandError> {
    // The options of an unsupported command are unknown, and its advice helps more than a usage error.
    if !matches!(command.action, Action::Unsupported(_)) {
        command.check(line)?;
    }
    if let Some(unknown) = line.option("formatter").filter(|name| !FORMATTERS.contains(name)) {
        let text = format!("unknown formatter '{unknown}'; expected one of {}", FORMATTERS.join(", "));
        return Err(CommandError::Argument { code: EX_USAGE, text });
    }
    let (handler, node) = match command.action {
        Action::OnNode(handler) => match node::find(line) {
            // `stop --idempotent` succeeds if the node is not running.
            Err(CommandError::Plain { code: EX_UNAVAILABLE, .. }) if line.is_set("idempotent") => {
                return Ok((Output::Notice("The node is not running.".to_owned()), String::new()));
            }
            found => (handler, found?),
        },
        Action::WhenStarted(handler) => (handler, startup::wait_until(line, |_| true)?),
        Action::WhenReady(handler) => (handler, startup::wait(line)?),
        Action::Local(_) if line.is_set("dry-run") => return Ok((Output::Raw(String::new()), String::new())),
        Action::Local(handler) => return Ok((handler(line)?, String::new())),
        Action::NoOp(text) => return Ok((Output::Notice(text.to_owned()), String::new())),
        Action::Unsupported(text) => return Err(CommandError::plain(text)),
    };
    if !line.is_quiet() && !line.is_machine_readable() {
        let banner = command.banner(line, &node.name);
        line.pending_banner.replace(banner.lines().map(|line| format!("{line}\n")).collect());
    }
    if line.is_set("dry-run") {
        line.print_banner();
        return Ok((Output::Raw(String::new()), node.name));
    }
    let output = handler(line, &node);
    if !matches!(output, Err(CommandError::Argument { .. })) {
        line.print_banner();
    }
    Ok((output?, node.name))
}

fn unknown(tool: Tool, name: &str) -> ExitCode {
    let suggestion = commands(tool)
        .map(|command| (strsim::jaro(name, command.name), command.name))
        .filter(|(similarity, _)| *similarity > SIMILARITY_MIN)
        .max_by(|(one, _), (other, _)| one.total_cmp(other));
    let not_found = format!("\nCommand '{}' not found. \n", escaped(name));
    let elsewhere = COMMANDS.iter().copied().flatten().find(|command| command.name == name);
    match (elsewhere.and_then(|command| command.tools.first()), suggestion) {
        (Some(other), _) => fail(&format!("{not_found}It belongs to {}. \n", other.name()), EX_USAGE),
        (None, Some((_, suggestion))) => {
            fail(&format!("{not_found}Did you mean '{suggestion}'? \n"), EX_USAGE)
        }
        (None, None) => fail(&format!("{not_found}{}", overview(tool)), EX_USAGE),
    }
}

fn command_help(tool: Tool, name: &str) -> ExitCode {
    let Some(command) = commands(tool).find(|command| command.name == name) else {
        return unknown(tool, name);
    };
    let flags: String = command.flags.iter().map(|flag| format!("\n   --{}", flag.name)).collect();
    let flags = if flags.is_empty() { flags } else { format!("\nCommand options:\n{flags}\n") };
    show(&format!("{}\n{}\n{flags}\n{GENERAL_OPTIONS}", command.usage(tool), command.about))
}

const GENERAL_OPTIONS: &str = "General options:

   -n, --node <node>         the local node to connect to, if there are several
   -p, --vhost <vhost>       the virtual host [default: /]
   -q, --quiet               suppress informational messages
   -s, --silent              also suppress table headers
   -t, --timeout <seconds>   the operation timeout
   --formatter <name>        the output format: table, json, csv, pretty_table or erlang
   --data-dir <directory>    the data directory of the local node to connect to
";

fn overview(tool: Tool) -> String {
    let name = tool.name();
    let width = commands(tool).map(|command| command.name.len()).max().unwrap_or_default();
    let list: String = commands(tool)
        .filter(|command| !command.about.is_empty())
        .map(|command| format!("   {:width$}  {}\n", command.name, command.about))
        .collect();
    format!(
        "\nUsage\n\n{name} [--node <node>] [--timeout <timeout>] [--longnames] [--quiet] <command> [<command \
         options>]\n\nAvailable commands:\n\n{list}\nUse '{name} help <command>' to learn more about a specific \
         command\n"
    )
}

fn show(text: &str) -> ExitCode {
    print_stdout(&format!("{text}\n"));
    ExitCode::SUCCESS
}

fn fail(text: &str, code: u8) -> ExitCode {
    eprintln!("{text}");
    ExitCode::from(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_names_are_unique_within_each_tool() {
        for tool in [Tool::Ctl, Tool::Diagnostics, Tool::Plugins, Tool::Queues, Tool::Streams, Tool::Upgrade]
        {
            let mut names: Vec<&str> = commands(tool).map(|command| command.name).collect();
            let count = names.len();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), count, "{tool:?}");
            assert_eq!(Tool::named(tool.name()), Some(tool));
        }
    }

    #[test]
    fn every_usage_lists_the_required_arguments() {
        for command in COMMANDS.iter().copied().flatten() {
            let named = command.usage.matches('<').count();
            assert!(named >= command.arity.0, "{}", command.name);
        }
    }
}
