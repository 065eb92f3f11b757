//! Version 2: `rabbitmqadmin queues declare --name jobs`.

mod access;
mod cluster;
mod format;
mod parameters;
mod topology;

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command};

use self::format::Style;
use super::connection::{self, Settings, option, switch};
use super::operation::{Call, Field, Kind, Operation, Reply};
use crate::operator::api::Failure;

const EXIT_USAGE: u8 = 64;
const EXIT_FAILED: u8 = 65;
const EXIT_UNHEALTHY: u8 = 69;

/// The options that an environment variable can set, with its name after `RABBITMQADMIN_`.
const VARIABLES: &[(&str, &str)] = &[
    ("config", "CONFIG_FILE_PATH"),
    ("node", "NODE_ALIAS"),
    ("hostname", "TARGET_HOST"),
    ("port", "TARGET_PORT"),
    ("base_uri", "BASE_URI"),
    ("path_prefix", "API_PATH_PREFIX"),
    ("vhost", "TARGET_VHOST"),
    ("username", "USERNAME"),
    ("password", "PASSWORD"),
    ("ssl", "USE_TLS"),
    ("request_timeout", "TIMEOUT"),
    ("quiet", "QUIET_MODE"),
    ("non_interactive", "NON_INTERACTIVE_MODE"),
    ("table_style", "TABLE_STYLE"),
];

/// The options in [`VARIABLES`] that do not describe a particular broker.
const PORTABLE_OPTIONS: &[&str] = &["vhost", "request_timeout", "quiet", "non_interactive", "table_style"];

/// Returns the names of the variables that select a broker or log in to it.
pub(super) fn broker_variables() -> impl Iterator<Item = String> {
    let selecting = VARIABLES.iter().filter(|(id, _)| !PORTABLE_OPTIONS.contains(id));
    selecting.map(|(_, name)| format!("RABBITMQADMIN_{name}"))
}

fn operations() -> impl Iterator<Item = &'static Operation> {
    [topology::OPERATIONS, access::OPERATIONS, parameters::OPERATIONS, cluster::OPERATIONS]
        .into_iter()
        .flatten()
}

pub(super) fn parse(arguments: &[String]) -> Result<ArgMatches, clap::Error> {
    let mut groups = BTreeMap::<&str, Vec<Command>>::new();
    for operation in operations() {
        for (group, name) in operation.names.split(", ").filter_map(|name| name.split_once(' ')) {
            let command = Command::new(name).args(operation.fields.iter().filter_map(argument));
            groups.entry(group).or_default().push(command);
        }
    }
    let group = |(name, commands): (&'static str, Vec<Command>)| {
        let about = commands.iter().map(Command::get_name).collect::<Vec<_>>().join(", ");
        Command::new(name).about(about).subcommand_required(true).subcommands(commands)
    };
    let mut root = connection::command()
        .about("Manage a broker through its HTTP API")
        .after_help("Version 1's syntax works too; see `rabbitmqadmin help subcommands`.")
        .version(warren_types::RABBITMQ_VERSION)
        .disable_version_flag(true)
        .subcommand_required(true)
        .subcommands(groups.into_iter().map(group))
        .args([
            switch("ssl", "use-tls", "Use HTTPS, by default on port 15671"),
            option("ssl_ca_cert_file", "tls-ca-cert-file", "CA certificates, in PEM"),
            option("ssl_cert_file", "tls-cert-file", "Client certificate, in PEM"),
            option("ssl_key_file", "tls-key-file", "Client key, in PEM"),
            switch("ssl_insecure", "insecure", "Do not verify the server's certificate").short('k'),
            option("request_timeout", "timeout", "Timeout in seconds [default: 120]"),
            switch("non_interactive", "non-interactive", "Print no borders or headers").global(true),
            option("table_style", "table-style", "modern, sharp, ascii, dots, markdown, psql or borderless")
                .global(true),
            switch("version", "version", "Print the compatible RabbitMQ version").action(ArgAction::Version),
        ]);
    for (id, name) in VARIABLES {
        root = root.mut_arg(id, |option| option.env(format!("RABBITMQADMIN_{name}")).hide_env_values(true));
    }
    root.try_get_matches_from(arguments)
}

fn argument(field: &Field) -> Option<Arg> {
    let argument = Arg::new(field.name).long(field.name).short(field.short).aliases(field.alias);
    match field.kind {
        Kind::Constant => None,
        Kind::Switch => Some(argument.action(ArgAction::SetTrue)),
        Kind::Text | Kind::Json => Some(
            argument.required(field.is_required).default_values(field.default).allow_negative_numbers(true),
        ),
    }
}

pub(super) fn run(matches: &ArgMatches) -> ExitCode {
    match execute(matches) {
        Ok(text) => super::succeed(&text),
        Err(Failure::Usage(text)) => super::fail(&text, EXIT_USAGE),
        Err(Failure::Failed(reason)) => {
            super::fail(&format!("health check failed: {reason}"), EXIT_UNHEALTHY)
        }
        Err(failure) => super::fail(&failure.to_string(), EXIT_FAILED),
    }
}

fn execute(matches: &ArgMatches) -> Result<String, Failure> {
    let found = matches.subcommand().and_then(|(group, matches)| {
        let (name, given) = matches.subcommand()?;
        Some((operations().find(|operation| operation.is_named(&format!("{group} {name}")))?, given))
    });
    let (operation, given) = found.ok_or_else(|| Failure::Usage("unknown command".to_owned()))?;
    let settings = Settings::read(matches)?;
    let style = Style::named(&settings.get("table_style").unwrap_or("modern").to_lowercase())?;
    let mut body = operation.body(|field| match field.kind {
        Kind::Constant => None,
        Kind::Switch => given.get_flag(field.name).then_some("true"),
        Kind::Text | Kind::Json => given.get_one::<String>(field.name).map(String::as_str),
    })?;
    body.insert("vhost".to_owned(), settings.get("vhost").unwrap_or("/").into());
    let mut call = Call { api: settings.connect(&settings.url(15671)?)?, body, query: Vec::new() };
    if call.text("page").or(call.text("page-size")).is_some() {
        let value = |key, default| call.text(key).unwrap_or(default).to_owned();
        call.query = vec![("page", value("page", "1")), ("page_size", value("page-size", "100"))];
    }
    match call.run(operation.action) {
        Ok(Reply::Done) => Ok(String::new()),
        Ok(Reply::Text(_)) if settings.is_on("quiet") && operation.names.starts_with("health_check") => {
            Ok(String::new())
        }
        Ok(Reply::Text(text)) => Ok(text + "\n"),
        Ok(Reply::Rows(items, columns)) => {
            let rows = format::cells(&items, columns, call.text("columns"));
            Ok(if settings.is_on("non_interactive") { format::plain(&rows) } else { style.render(&rows) })
        }
        Err(Failure::NotFound { .. }) if call.body.contains_key("idempotently") => Ok(String::new()),
        Err(failure) => Err(failure),
    }
}
