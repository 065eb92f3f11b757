//! `rabbitmqadmin`, RabbitMQ's client of the HTTP API, in both of its syntaxes.
//!
//! Version 1 takes `key=value` arguments, and version 2 takes options. RabbitMQ's images have shipped both under
//! the same name, so the command line decides which one runs.

mod actions;
pub mod config_file;
mod connection;
mod operation;
mod v1;
mod v2;

use std::io::IsTerminal as _;
use std::process::ExitCode;

use crate::escape::escaped;
use crate::operator::print_stdout;

/// The program's name.
pub const NAME: &str = "rabbitmqadmin";

/// Runs `rabbitmqadmin` with these arguments.
pub fn run(arguments: &[String]) -> ExitCode {
    match (v1::parse(arguments), v2::parse(arguments)) {
        // A few commands, such as `list queues`, are valid in both.
        (Ok(_), Ok(matches)) if has_v2_variables() || matches.subcommand_name() == Some("export") => {
            v2::run(&matches)
        }
        (Ok(command), _) => v1::run(command),
        (Err(_), Ok(matches)) => v2::run(&matches),
        (Err(error), Err(_)) if arguments.iter().any(|argument| v1::is_assignment(argument)) => {
            fail(&error.to_string(), 1)
        }
        (Err(_), Err(error)) => error.exit(),
    }
}

/// Keeps the variables that describe the host's broker from the `rabbitmqadmin` that `command` runs.
pub fn remove_broker_variables(command: &mut std::process::Command) {
    for name in v2::broker_variables() {
        command.env_remove(name);
    }
    // Any variable selects version 2's output, which a script may parse. This one has its default value.
    if has_v2_variables() {
        command.env("RABBITMQADMIN_NODE_ALIAS", "default");
    }
}

fn has_v2_variables() -> bool {
    warren_config::variables().keys().any(|name| name.starts_with("RABBITMQADMIN_"))
}

/// Prints a result. A pipe gets it unchanged, because it may hold the only copy of a consumed message.
fn succeed(text: &str) -> ExitCode {
    if std::io::stdout().is_terminal() {
        print_stdout(&printable(text));
    } else {
        print_stdout(text);
    }
    ExitCode::SUCCESS
}

fn fail(text: &str, code: u8) -> ExitCode {
    eprint!("{}", printable(text));
    ExitCode::from(code)
}

fn printable(text: &str) -> String {
    text.lines().map(|line| line.split('\t').map(escaped).collect::<Vec<_>>().join("\t") + "\n").collect()
}

/// Returns the width of each column, in characters.
fn column_widths<'a>(rows: impl IntoIterator<Item = &'a Vec<String>>) -> Vec<usize> {
    let mut widths = Vec::new();
    for row in rows {
        widths.resize(row.len(), 0);
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.lines().map(|line| line.chars().count()).fold(*width, usize::max);
        }
    }
    widths
}

/// Pads a cell on the right. `format!` cannot, because it limits widths to 16 bits and a cell may be a payload.
fn pad(cell: &str, width: usize) -> String {
    cell.to_owned() + &" ".repeat(width.saturating_sub(cell.chars().count()))
}
