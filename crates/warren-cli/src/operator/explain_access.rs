//! `warren explain-access`, which shows how the backends decide a login and its permission checks.

use std::io::{BufRead as _, IsTerminal as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use warren_api::{AccessExplanation, ExplainAccessRequest};

use super::Connection;
use super::api::{Failure, decode};
use super::manage::read_password;
use super::table::Table;

/// The command line of `warren explain-access`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("resource").args(["queue", "exchange"]))]
pub(crate) struct ExplainAccessArguments {
    /// The user's name. It can be omitted for a token.
    #[arg(required_unless_present_any = ["password_file", "ask_password"])]
    name: Option<String>,
    /// Read the password or token from the first line of this file; `-` means stdin. Without a password, the
    /// user is looked up as for a login with a client certificate.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Prompt for the password or token.
    #[arg(long, conflicts_with = "password_file")]
    ask_password: bool,
    /// Check access to this virtual host [default: / if a queue or an exchange is given]
    #[arg(long)]
    vhost: Option<String>,
    /// Check access to this queue or stream.
    #[arg(long)]
    queue: Option<String>,
    /// Check access to this exchange.
    #[arg(long)]
    exchange: Option<String>,
    /// Check access to this routing key on the topic exchange.
    #[arg(long, value_name = "KEY", requires = "exchange", conflicts_with = "queue")]
    routing_key: Option<String>,
    /// Check only this permission [default: each one that applies]
    #[arg(long, requires = "resource", value_parser = ["configure", "write", "read"])]
    permission: Option<String>,
    /// The client's IP address [default: 127.0.0.1]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Use the HTTP API's backends instead of those of the messaging protocols.
    #[arg(long)]
    http_api: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren explain-access`.
///
/// # Errors
/// Returns [`Failure::Failed`] after printing the explanation if access is refused.
pub(crate) fn explain_access(arguments: &ExplainAccessArguments) -> Result<(), Failure> {
    let password = match &arguments.password_file {
        Some(file) => Some(read_password(file)?),
        None => arguments.ask_password.then(prompt).transpose()?,
    };
    let has_resource = arguments.queue.is_some() || arguments.exchange.is_some();
    let request = ExplainAccessRequest {
        user: arguments.name.clone().unwrap_or_default(),
        password,
        http_api: arguments.http_api,
        address: arguments.address.map(|address| address.to_string()),
        vhost: arguments.vhost.clone().or_else(|| has_resource.then(|| "/".to_owned())),
        queue: arguments.queue.clone(),
        exchange: arguments.exchange.clone(),
        routing_key: arguments.routing_key.clone(),
        permission: arguments.permission.clone(),
    };
    let response: serde_json::Value = arguments.connection.api()?.post(PATH, &request)?;
    let allowed = decode::<AccessExplanation>(response.clone())?.allowed;
    arguments.connection.print(response, format)?;
    if allowed { Ok(()) } else { Err(Failure::Failed("access is refused".to_owned())) }
}

/// The route that explains a decision.
pub(crate) const PATH: &str = "/api/warren/explain-access";

fn format(explanation: AccessExplanation) -> String {
    let mut table = Table::new(&["check", "backend", "outcome", "reason"], usize::MAX);
    for step in explanation.steps {
        table.row([step.check, step.backend, step.outcome, step.reason]);
    }
    table.to_string()
}

/// Reads a line from the terminal without echoing it.
fn prompt() -> Result<String, Failure> {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return read_password(Path::new("-"));
    }
    let failed = |error: std::io::Error| Failure::Usage(format!("failed to read the password: {error}"));
    let original = tcgetattr(&stdin).map_err(|error| failed(error.into()))?;
    let mut silent = original.clone();
    silent.local_modes.remove(LocalModes::ECHO);
    silent.local_modes.insert(LocalModes::ECHONL);
    tcsetattr(&stdin, OptionalActions::Now, &silent).map_err(|error| failed(error.into()))?;
    eprint!("Password or token: ");
    let mut line = String::new();
    let read = stdin.lock().read_line(&mut line);
    tcsetattr(&stdin, OptionalActions::Now, &original).map_err(|error| failed(error.into()))?;
    read.map_err(failed)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}
