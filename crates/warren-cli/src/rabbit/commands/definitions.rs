//! Commands that export and import definitions.

use std::path::Path;

use serde_json::Value;

use crate::operator::api::WriteMethod;
use crate::operator::preview::change_and_warn;
use crate::operator::read_text;
use crate::private_file::{make_private, write_private};
use crate::rabbit::command::{Action, CTL, Command};
use crate::rabbit::command_line::{CommandLine, Kind, flag};
use crate::rabbit::error::{CommandError, EX_DATAERR};
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

const JSON_ONLY: &str = "Warren supports definitions only in JSON format";

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("export_definitions", CTL)
        .about("Exports definitions to a file, or to stdout for \"-\"")
        .usage("<file_path | \"-\"> [--format <json>]")
        .arity(1, 1)
        .flags(&[flag("format", Kind::Text)])
        .action(Action::OnNode(export)),
    Command::new("import_definitions", CTL)
        .about("Imports definitions from a file or from stdin")
        .usage("[<file_path>] [--format <json>] [--skip-if-unchanged] [--timeout <timeout>]")
        .arity(0, 1)
        .flags(&[flag("format", Kind::Text), flag("skip-if-unchanged", Kind::Switch)])
        .banner("Importing definitions in JSON ...")
        .action(Action::OnNode(import)),
];

fn check_format(line: &CommandLine) -> Result<(), CommandError> {
    match line.option("format").map(str::to_lowercase).as_deref() {
        None | Some("json") => Ok(()),
        Some(_) => Err(CommandError::bad_argument(JSON_ONLY)),
    }
}

fn export(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    check_format(line)?;
    let file = line.argument(0);
    let text = node.api.get("/api/definitions")?.to_string();
    if file == "-" {
        make_private(std::io::stdout());
        return Ok(Output::Raw(text + "\n"));
    }
    let failed = |error: std::io::Error| CommandError::Failed {
        code: EX_DATAERR,
        text: format!("Could not write to file {file}: {error}"),
    };
    write_private(Path::new(file), &(text + "\n")).map_err(failed)?;
    Ok(match line.is_quiet() || line.is_machine_readable() {
        true => Output::Raw(String::new()),
        false => Output::Text(format!("Exporting definitions in JSON to a file at \"{file}\" ...")),
    })
}

fn import(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    check_format(line)?;
    let file = line.arguments.first().map_or("-", String::as_str);
    let text = read_text(Path::new(file)).map_err(|error| CommandError::bad_argument(&error.to_string()))?;
    let document: Value = serde_json::from_str(&text).map_err(|error| CommandError::Failed {
        code: EX_DATAERR,
        text: format!("Could not parse JSON document: {error}"),
    })?;
    change_and_warn(&node.api, WriteMethod::Post, "/api/definitions", &document)?;
    Ok(Output::Text("Successfully started definition import. The import is complete.".to_owned()))
}
