//! Version 1: `rabbitmqadmin declare queue name=jobs`. Every failure exits with 1.

mod commands;
mod format;

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches};
use serde_json::{Map, Value};

use self::commands::OPERATIONS;
use self::format::{Format, Layout};
use super::connection::{self, Settings, option, switch};
use super::operation::{Action, Call, Field, Operation, Reply};
use crate::operator::api::Failure;

/// A valid command line.
pub(super) enum Command {
    Help,
    Request(Box<Request>),
}

pub(super) struct Request {
    options: ArgMatches,
    operation: &'static Operation,
    body: Map<String, Value>,
    columns: Vec<String>,
}

fn options() -> clap::Command {
    // Puppet shortens `--username` to `--user`.
    connection::command().infer_long_args(true).args([
        switch("ssl", "ssl", "Use HTTPS").short('s'),
        option("ssl_ca_cert_file", "ssl-ca-cert-file", "CA certificates, in PEM"),
        option("ssl_cert_file", "ssl-cert-file", "Client certificate, in PEM"),
        option("ssl_key_file", "ssl-key-file", "Client key, in PEM"),
        switch("ssl_insecure", "ssl-insecure", "Do not verify the server's certificate").short('k'),
        switch(
            "any_hostname",
            "ssl-disable-hostname-verification",
            "Ignored: the host name is still verified",
        ),
        option("request_timeout", "request-timeout", "Timeout in seconds [default: 120]").short('t'),
        option("format", "format", "table, tsv, long, kvp, bash, raw_json or pretty_json").short('f'),
        option("sort", "sort", "Column to sort by").short('S'),
        switch("sort_reverse", "sort-reverse", "Reverse the order").short('R'),
        option("depth", "depth", "Levels of nested objects to show [default: 1]").short('d'),
        Arg::new("command").action(ArgAction::Append),
    ])
}

/// Whether an argument has the form `key=value`.
pub(super) fn is_assignment(argument: &str) -> bool {
    let mut fields = OPERATIONS.iter().flat_map(|operation| operation.fields);
    argument.split_once('=').is_some_and(|(key, _)| fields.any(|field| field.name == key))
}

pub(super) fn parse(arguments: &[String]) -> Result<Command, Failure> {
    let options =
        options().try_get_matches_from(arguments).map_err(|error| Failure::Usage(error.to_string()))?;
    let words = options.get_many::<String>("command").into_iter().flatten();
    let words: Vec<&str> = words.map(String::as_str).collect();
    if matches!(words.as_slice(), ["help", "subcommands" | "config"]) {
        return Ok(Command::Help);
    }
    let found = [1, 2].into_iter().find_map(|length| {
        let (name, rest) = words.split_at_checked(length)?;
        Some((OPERATIONS.iter().find(|operation| operation.is_named(&name.join(" ")))?, rest))
    });
    let usage = |text: &str| Failure::Usage(format!("{text}; see `rabbitmqadmin help subcommands`"));
    let (operation, rest) = found.ok_or_else(|| usage("unknown command"))?;
    let (mut given, mut columns) = (BTreeMap::new(), Vec::new());
    match (operation.action, rest) {
        (Action::List(..), _) => columns.extend(rest.iter().map(|column| (*column).to_owned())),
        (_, [file]) if takes_file(operation) => given.extend([("file", *file)]),
        _ => {
            for word in rest {
                let (key, value) = word.split_once('=').ok_or_else(|| usage("expected key=value"))?;
                if operation.fields.iter().all(|field| field.name != key) {
                    return Err(usage(&format!("unknown argument \"{key}\"")));
                }
                given.insert(key, value);
            }
        }
    }
    let body = operation.body(|field| given.get(field.name).copied())?;
    Ok(Command::Request(Box::new(Request { options, operation, body, columns })))
}

fn takes_file(operation: &Operation) -> bool {
    matches!(operation.names, "export" | "import")
}

pub(super) fn run(command: Command) -> ExitCode {
    let Command::Request(request) = command else { return super::succeed(&help()) };
    let text = match execute(*request) {
        Ok(text) => return super::succeed(&text),
        Err(Failure::NotFound { path, .. }) => format!("Not found: {path}"),
        Err(Failure::AccessDenied(reason)) => format!("Access refused: {reason}"),
        Err(Failure::Unreachable { node, reason }) => format!("Could not connect: {node}: {reason}"),
        Err(failure) => failure.to_string(),
    };
    super::fail(&format!("*** {text}"), 1)
}

fn execute(Request { options, operation, mut body, columns }: Request) -> Result<String, Failure> {
    let settings = Settings::read(&options)?;
    let is_quiet =
        settings.is_on("quiet") || (settings.get("verbose").is_some() && !settings.is_on("verbose"));
    let format = Format::named(settings.get("format").unwrap_or("table"))?;
    let mut layout = Layout { format, columns, depth: settings.number("depth", 1)?, is_quiet };
    let mut vhost = settings.get("vhost");
    let mut query = Vec::new();
    if let Action::List(_, default_columns) = operation.action {
        layout.default_to(default_columns);
        query.extend((!layout.columns.is_empty()).then(|| ("columns", layout.columns.join(","))));
        query.extend(settings.get("sort").map(|column| ("sort", column.to_owned())));
        query.extend(settings.is_on("sort_reverse").then(|| ("sort_reverse", "true".to_owned())));
    } else if !takes_file(operation) {
        vhost = vhost.or(settings.get("declare_vhost")).or(Some("/"));
    }
    body.entry("vhost").or_insert(vhost.into());
    let call = Call { api: settings.connect(&settings.url(15672)?)?, body, query };
    let (host, file) = (settings.host(), call.text("file").unwrap_or_default());
    Ok(match (call.run(operation.action)?, operation.names) {
        (Reply::Rows(rows, default_columns), _) => {
            layout.default_to(default_columns);
            layout.render(rows)
        }
        (Reply::Text(definitions), "export") => definitions + "\n",
        _ if is_quiet => String::new(),
        (Reply::Text(text), _) => text + "\n",
        (Reply::Done, "export") => format!("Exported definitions for {host} to \"{file}\"\n"),
        (Reply::Done, "import") => format!("Uploaded definitions from \"{file}\" to {host}.\n"),
        (Reply::Done, name) => {
            name.split_once(' ').map(|(verb, noun)| format!("{noun} {verb}d\n")).unwrap_or_default()
        }
    })
}

fn help() -> String {
    let argument = |field: &Field| match field.is_required {
        true => format!(" {}=...", field.name),
        false => format!(" [{}=...]", field.name),
    };
    let mut text = format!("{}\nCommands:\n", options().render_help());
    for operation in OPERATIONS {
        let arguments = match operation.action {
            Action::List(..) => " [COLUMN...]".to_owned(),
            _ if takes_file(operation) => " FILE".to_owned(),
            _ => operation.fields.iter().map(argument).collect(),
        };
        text += &format!("  {}{arguments}\n", operation.names);
    }
    text + "\nThe configuration file has sections such as [default]. Its keys are the names in angle brackets, and `ssl`.\n"
}
