//! Everything that is declared, out of a cluster and into one.

use std::path::Path;

use serde_json::Value;

use super::answer::Answer;
use super::command::{Act, CTL, Command};
use super::line::{Kind, Line, flag};
use super::node::Node;
use super::stop::{DATA, Stop};
use crate::operator::api::Change;
use crate::operator::{read_text, write_private};

const NO_TERMS: &str = "Warren writes and reads definitions in JSON only";

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "export_definitions",
        tools: CTL,
        usage: "<file_path | \"-\"> [--format <json>]",
        words: (1, 1),
        flags: &[flag("format", Kind::Text)],
        banner: "",
        about: "Writes everything that is declared to a file, or to standard output for \"-\"",
        act: Act::Ask(export),
    },
    Command {
        name: "import_definitions",
        tools: CTL,
        usage: "[<file_path>] [--format <json>] [--skip-if-unchanged] [--timeout <timeout>]",
        words: (0, 1),
        flags: &[flag("format", Kind::Text), flag("skip-if-unchanged", Kind::Truth)],
        banner: "Importing definitions in JSON ...",
        about: "Declares everything that a file names, or standard input without one",
        act: Act::Ask(import),
    },
];

fn check_format(line: &Line) -> Result<(), Stop> {
    match line.text("format").map(str::to_lowercase).as_deref() {
        None | Some("json") => Ok(()),
        Some(_) => Err(Stop::bad_argument(NO_TERMS)),
    }
}

fn export(line: &Line, node: &Node) -> Result<Answer, Stop> {
    check_format(line)?;
    let file = line.word(0);
    let text = node.api.get("/api/definitions")?.to_string();
    if file == "-" {
        return Ok(Answer::Raw(text + "\n"));
    }
    let failed = |error: std::io::Error| Stop::Failed {
        code: DATA,
        text: format!("Could not write to file {file}: {error}"),
    };
    write_private(Path::new(file), &(text + "\n")).map_err(failed)?;
    Ok(match line.is_terse() || line.is_for_programs() {
        true => Answer::Raw(String::new()),
        false => Answer::Text(format!("Exporting definitions in JSON to a file at \"{file}\" ...")),
    })
}

fn import(line: &Line, node: &Node) -> Result<Answer, Stop> {
    check_format(line)?;
    let file = line.words.first().map_or("-", String::as_str);
    let text = read_text(Path::new(file)).map_err(|error| Stop::bad_argument(&error.to_string()))?;
    let document: Value = serde_json::from_str(&text).map_err(|error| Stop::Failed {
        code: DATA,
        text: format!("Could not parse JSON document: {error}"),
    })?;
    node.api.change(Change::Post, "/api/definitions", &document)?;
    Ok(Answer::Text("Successfully started definition import, and finished it.".to_owned()))
}
