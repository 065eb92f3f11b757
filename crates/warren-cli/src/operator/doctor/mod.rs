//! `warren doctor`: collects the cluster's state, and reports each problem with a remedy.

mod checks;
mod queues;
mod standby;
#[cfg(test)]
mod tests;

use std::net::{TcpStream, ToSocketAddrs as _};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use warren_api::{ExpiringCertificate, Overview, StandbyStatus};

use self::checks::{Problem, Snapshot};
use super::api::{Api, Failure, decode};
use super::status::{get_standby, standby_line};
use super::{Connection, DEFAULT_NODE, DEFAULT_USER, Output, pluralize, print_json, print_stdout};
use crate::escape::escaped;

/// Certificates that expire within this many days are reported.
const CERTIFICATE_WARNING_DAYS: u64 = 30;
/// Timeout for checking whether a port is open.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The arguments of `warren doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArguments {
    /// Also check the clock and the certificates of the node at this URL. Can be repeated.
    #[arg(long, value_name = "URL")]
    also: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren doctor`. The exit code is 1 if it finds a problem.
pub(crate) fn doctor(arguments: &DoctorArguments) -> Result<ExitCode, Failure> {
    let connection = &arguments.connection;
    let (problems, pairing) = match connection.api().and_then(|api| collect(&api, arguments)) {
        Ok(snapshot) => (checks::run_all(&snapshot), standby_line(&snapshot.standby)),
        Err(failure @ Failure::Usage(_)) => return Err(failure),
        Err(failure) => (vec![diagnose_failure(connection, &failure)], None),
    };
    match connection.output {
        Output::Json => {
            let to_json = |problem: &Problem| json!({ "trouble": problem.summary, "cure": problem.remedy });
            print_json(&problems.iter().map(to_json).collect())?;
        }
        Output::Table => {
            let heading = pairing.map(|line| format!("{line}\n\n")).unwrap_or_default();
            print_stdout(&(heading + &format_report(&problems)));
        }
    }
    Ok(if problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn format_report(problems: &[Problem]) -> String {
    if problems.is_empty() {
        return "No problems found.\n".to_owned();
    }
    let format = |problem: &Problem| match problem.remedy.as_str() {
        "" => format!("{}\n\n", escaped(&problem.summary)),
        remedy => format!("{}\n    {}.\n\n", escaped(&problem.summary), escaped(remedy)),
    };
    let report: String = problems.iter().map(format).collect();
    format!("{report}{} found.\n", pluralize(problems.len() as u64, "problem"))
}

fn collect(api: &Api, arguments: &DoctorArguments) -> Result<Snapshot, Failure> {
    let not_ready = match api.check("/health/ready") {
        Ok(_) => None,
        Err(Failure::Failed(reason)) => Some(reason),
        Err(failure) => return Err(failure),
    };
    let (overview, date) = match api.get_with_date("/api/overview") {
        // A node that is still starting reports nothing else.
        Err(Failure::Refused { status: 503, .. }) if not_ready.is_some() => {
            return Ok(Snapshot { not_ready, ..Snapshot::default() });
        }
        response => response?,
    };
    let overview: Overview = decode(overview)?;
    let mut clocks = Vec::from_iter(clock_offset(overview.node.as_deref().unwrap_or("the node"), date));
    let mut expiring = expiring_certificates(api)?;
    let connection = &arguments.connection;
    for node in &arguments.also {
        let user = connection.user.as_deref().unwrap_or(DEFAULT_USER);
        let api = Api::new(node, user, connection.timeout, connection.ca.as_deref())?;
        clocks.extend(clock_offset(node, api.get_with_date("/api/whoami")?.1));
        expiring.extend(expiring_certificates(&api)?);
    }
    clocks.push(("this machine".to_owned(), 0));
    let standby: StandbyStatus = get_standby(api)?.map(decode).transpose()?.unwrap_or_default();
    // The queues of a cluster that refuses clients do not run. The primary reports their problems.
    let serves_clients = matches!(standby.state.as_str(), "" | "primary");
    let (queues, bindings) = if serves_clients { queues::collect(api)? } else { Default::default() };
    Ok(Snapshot {
        overview,
        nodes: api.get_as("/api/nodes")?,
        shards: api.get_as("/api/warren/shards")?,
        queues,
        connections: api.get_as("/api/connections")?,
        bindings,
        policies: api.get_as("/api/policies")?,
        operator_policies: api.get_as("/api/operator-policies")?,
        not_ready,
        expiring,
        clocks,
        standby,
    })
}

fn expiring_certificates(api: &Api) -> Result<Vec<ExpiringCertificate>, Failure> {
    let path = format!("/api/health/checks/certificate-expiration/{CERTIFICATE_WARNING_DAYS}/days");
    Ok(api.health(&path)?.expired.unwrap_or_default())
}

/// Compares the `Date` header of a response that has just arrived with the local clock.
fn clock_offset(node: &str, date: Option<String>) -> Option<(String, i64)> {
    Some((node.to_owned(), parse_http_date(&date?)? - OffsetDateTime::now_utc().unix_timestamp()))
}

/// Converts a date such as `Tue, 22 Dec 2026 02:00:00 GMT` to Unix time.
fn parse_http_date(date: &str) -> Option<i64> {
    OffsetDateTime::parse(date, &Rfc2822).ok().map(OffsetDateTime::unix_timestamp)
}

/// Explains why the node could not be queried.
fn diagnose_failure(connection: &Connection, failure: &Failure) -> Problem {
    let node = connection.node.as_deref().unwrap_or(DEFAULT_NODE);
    match failure {
        Failure::AccessDenied(reason) if reason.contains("localhost") => Problem::new(
            format!("{node} allows this user to log in only from localhost."),
            "On the node's host, run `warren users add NAME --tags administrator`. Then pass that user with --user",
        ),
        Failure::AccessDenied(reason) if reason == "Login failed" => Problem::new(
            format!("{node} rejected the user name or password."),
            "Pass credentials with --user NAME:PASSWORD. On the node's host, commands need none, and `warren users \
             set NAME --password-file -` resets a password",
        ),
        Failure::AccessDenied(reason) => Problem::new(
            format!("{node} denied access: {reason}."),
            "Log in as a user with the administrator or monitoring tag",
        ),
        Failure::Annotated { failure, .. } => diagnose_failure(connection, failure),
        Failure::Unreachable { node, .. } if failure.is_unknown_ca() => Problem::new(
            format!("The certificate of {node} was issued by an unknown CA."),
            "Pass the CA certificate with --ca",
        ),
        Failure::Unreachable { node, .. } | Failure::Timeout { node, .. } if is_port_open(node) => {
            Problem::new(
                format!("The port is open, but the HTTP API does not respond at {node}: {failure}."),
                "Check the scheme and the port. The HTTP API usually uses 15672; 5672 is for AMQP, and 25672 for \
             inter-node traffic",
            )
        }
        Failure::Unreachable { .. } | Failure::Timeout { .. } => Problem::new(
            format!("The node is unreachable: {failure}."),
            "Start the node, or select a running one with --node. If it has exited, its log has the reason",
        ),
        Failure::Failed(_)
        | Failure::Usage(_)
        | Failure::NotFound { .. }
        | Failure::Unfinished(_)
        | Failure::Refused { .. }
        | Failure::Disk { .. }
        | Failure::InvalidResponse(_) => {
            Problem::new(format!("Failed to query {node}: {failure}."), "Check the node's log")
        }
    }
}

/// Whether the host and port of a URL accept TCP connections.
fn is_port_open(url: &str) -> bool {
    let Some((_, rest)) = url.split_once("://") else { return false };
    let mut addresses = rest.split('/').next().unwrap_or_default().to_socket_addrs().into_iter().flatten();
    addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
}
