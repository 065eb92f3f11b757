//! RabbitMQ's tools: the commands that scripts, container files and runbooks call, with their texts and exit
//! codes. Each asks Warren's HTTP API. Data goes to standard output, what went wrong to standard error.

mod answer;
mod checks;
mod clients;
mod cluster;
mod command;
mod definitions;
mod line;
mod links;
mod lists;
mod meaningless;
mod node;
mod permissions;
mod plugin_file;
mod plugin_listeners;
mod plugins;
mod policies;
mod queues;
mod replicas;
mod settings;
mod startup;
mod status;
mod stop;
mod upgrades;
mod users;
mod vhosts;

use std::process::ExitCode;

use self::answer::{Answer, FORMATTERS, lines};
pub use self::command::Tool;
use self::command::{Act, Command};
use self::line::Line;
use self::stop::{Stop, UNAVAILABLE, USAGE};
use crate::escape::{escaped, json};
use crate::operator::say;

/// How alike a name must be to one that there is, to be suggested: 1 is the same.
const ALIKE: f64 = 0.8;

/// All commands, by what they are about.
const COMMANDS: &[&[Command]] = &[
    startup::COMMANDS,
    cluster::COMMANDS,
    users::COMMANDS,
    permissions::COMMANDS,
    vhosts::COMMANDS,
    policies::COMMANDS,
    settings::COMMANDS,
    lists::COMMANDS,
    clients::COMMANDS,
    definitions::COMMANDS,
    status::COMMANDS,
    checks::COMMANDS,
    queues::COMMANDS,
    links::COMMANDS,
    plugins::COMMANDS,
    upgrades::COMMANDS,
    meaningless::COMMANDS,
];

fn commands(tool: Tool) -> impl Iterator<Item = &'static Command> {
    COMMANDS.iter().copied().flatten().filter(move |command| command.tools.contains(&tool))
}

/// Runs one of RabbitMQ's programs with these arguments.
pub fn run(tool: Tool, given: &[String]) -> ExitCode {
    let general = Line::read(given, &[]);
    let wants_help = general.is("help");
    let Some(name) = general.words.first().map(String::as_str) else {
        return match (wants_help, given.iter().any(|part| part == "--version")) {
            (_, true) => run(tool, &["version".to_owned()]),
            (true, false) => show(&overview(tool)),
            (false, false) => fail(&overview(tool), USAGE),
        };
    };
    if name == "help" {
        return match general.words.get(1) {
            Some(name) => explain(tool, name),
            None => show(&overview(tool)),
        };
    }
    let Some(command) = commands(tool).find(|command| command.name == name) else {
        return unknown(tool, name);
    };
    if wants_help {
        return explain(tool, name);
    }
    let mut line = Line::read(given, command.flags);
    line.words.remove(0);
    match carry_out(command, &line) {
        Ok((answer, node)) => {
            if let (Answer::Remark(text), false) = (&answer, line.is("silent")) {
                eprint!("{}", lines(text));
            }
            say(&answer.written(&line, &node));
            ExitCode::SUCCESS
        }
        Err(stop) => {
            let text = match &stop {
                Stop::Argument { text, .. } => format!(
                    "Error (argument validation): {}Arguments given:\n\t{}\n{}",
                    lines(text),
                    escaped(&given.join(" ")),
                    command.usage(tool)
                ),
                Stop::Failed { text, .. } | Stop::Plain { text, .. } if line.is_json() => {
                    json(&serde_json::json!({ "message": text, "result": "error" }))
                }
                Stop::Failed { text, .. } => format!("Error:\n{}", lines(text).trim_end()),
                Stop::Plain { text, .. } => lines(text).trim_end().to_owned(),
            };
            fail(&text, stop.code())
        }
    }
}

/// The answer, and the name of the node that gave it.
fn carry_out(command: &Command, line: &Line) -> Result<(Answer, String), Stop> {
    command.check(line)?;
    if let Some(unknown) = line.text("formatter").filter(|name| !FORMATTERS.contains(name)) {
        let text = format!("formatter '{unknown}' is none of {}", FORMATTERS.join(", "));
        return Err(Stop::Argument { code: USAGE, text });
    }
    let (ask, node) = match command.act {
        Act::Ask(ask) => match node::find(line) {
            // `stop --idempotent` succeeds if the node is not running.
            Err(Stop::Plain { code: UNAVAILABLE, .. }) if line.is("idempotent") => {
                return Ok((Answer::Remark("The node is not running.".to_owned()), String::new()));
            }
            found => (ask, found?),
        },
        Act::Await(ask) => (ask, startup::wait(line)?),
        Act::Alone(act) => return Ok((act(line)?, String::new())),
        Act::Needless(text) => return Ok((Answer::Remark(text.to_owned()), String::new())),
        Act::Absent(text) => return Err(Stop::no(text)),
    };
    if !line.is_terse() && !line.is_for_programs() {
        let opening = command.banner(line, &node.name);
        line.opening.replace(opening.lines().map(|line| format!("{line}\n")).collect());
    }
    if line.is("dry-run") {
        line.begin();
        return Ok((Answer::Raw(String::new()), node.name));
    }
    let answer = ask(line, &node);
    if !matches!(answer, Err(Stop::Argument { .. })) {
        line.begin();
    }
    Ok((answer?, node.name))
}

fn unknown(tool: Tool, name: &str) -> ExitCode {
    let near = commands(tool)
        .map(|command| (strsim::jaro(name, command.name), command.name))
        .filter(|(alike, _)| *alike > ALIKE)
        .max_by(|(one, _), (other, _)| one.total_cmp(other));
    let not_found = format!("\nCommand '{}' not found. \n", escaped(name));
    let elsewhere = COMMANDS.iter().copied().flatten().find(|command| command.name == name);
    match (elsewhere.and_then(|command| command.tools.first()), near) {
        (Some(other), _) => fail(&format!("{not_found}It is a command of {}. \n", other.name()), USAGE),
        (None, Some((_, near))) => fail(&format!("{not_found}Did you mean '{near}'? \n"), USAGE),
        (None, None) => fail(&format!("{not_found}{}", overview(tool)), USAGE),
    }
}

fn explain(tool: Tool, name: &str) -> ExitCode {
    let Some(command) = commands(tool).find(|command| command.name == name) else {
        return unknown(tool, name);
    };
    let flags: String = command.flags.iter().map(|flag| format!("\n   --{}", flag.name)).collect();
    let flags = if flags.is_empty() { flags } else { format!("\nIts own options:\n{flags}\n") };
    show(&format!("{}\n{}\n{flags}\n{GENERAL}", command.usage(tool), command.about))
}

const GENERAL: &str = "Options of all commands:

   -n, --node <node>         the node on this machine that is asked, if there are several
   -p, --vhost <vhost>       the virtual host, instead of /
   -q, --quiet               only what was asked for
   -s, --silent              the same, without column names
   -t, --timeout <seconds>   how long to wait
   --formatter <name>        table, json, csv, pretty_table, erlang
   --data-dir <directory>    the data directory of the node that is asked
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
    say(&format!("{text}\n"));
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
    fn every_command_has_one_meaning_in_each_program() {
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
    fn every_usage_names_the_arguments_that_are_needed() {
        for command in COMMANDS.iter().copied().flatten() {
            let named = command.usage.matches('<').count();
            assert!(named >= command.words.0, "{}", command.name);
        }
    }
}
