//! `warren doctor`: prints the list of problems that the nodes compute. It adds only what a node cannot know: why
//! the request failed, and how the clocks compare with this machine's.

#[cfg(test)]
mod tests;

use std::net::{TcpStream, ToSocketAddrs as _};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use warren_api::problems::{Audience, Findings, Severity, kinds, report};
use warren_api::{Problem, StandbyStatus};
use warren_config::reload::LISTENERS_SUSPENDED;

use super::api::{Api, Failure};
use super::status::standby_line;
use super::{Connection, Output, pluralize, print_json, print_stdout};
use crate::escape::escaped;

const PROBLEMS_PATH: &str = "/api/warren/problems";
/// Stands for the node's name, which a starting node does not report.
const QUERIED_NODE: &str = "the queried node";
/// Timeout for checking whether a port is open.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The arguments of `warren doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArguments {
    /// Also check the clock of the node at this URL. Can be repeated.
    #[arg(long, value_name = "URL")]
    also: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren doctor`. The exit code is 1 if it finds a problem.
pub(crate) fn doctor(arguments: &DoctorArguments) -> Result<ExitCode, Failure> {
    let connection = &arguments.connection;
    let (problems, pairing) = match connection.api().and_then(|api| collect(&api, arguments)) {
        Ok((problems, standby)) => (problems, standby_line(&standby)),
        Err(failure @ Failure::Usage(_)) => return Err(failure),
        Err(failure) => (vec![diagnose_failure(connection, &failure)], None),
    };
    match connection.output {
        Output::Json => {
            let to_json = |problem: &Problem| {
                json!({
                    "kind": problem.kind,
                    "severity": problem.severity,
                    "in_progress": problem.in_progress,
                    "count": problem.count,
                    "trouble": problem.summary,
                    "cure": problem.remedy,
                })
            };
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
    let format = |problem: &Problem| {
        let prefix = if problem.in_progress { "In progress: " } else { "" };
        match problem.remedy.as_str() {
            "" => format!("{prefix}{}\n\n", escaped(&problem.summary)),
            remedy => format!("{prefix}{}\n    {}.\n\n", escaped(&problem.summary), escaped(remedy)),
        }
    };
    let report: String = problems.iter().map(format).collect();
    format!("{report}{} found.\n", pluralize(problems.len() as u64, "problem"))
}

fn collect(api: &Api, arguments: &DoctorArguments) -> Result<(Vec<Problem>, StandbyStatus), Failure> {
    let describe = |findings: &Findings| report(findings, Audience { is_monitor: true, can_see: &|_| true });
    let readiness = check_readiness(api)?;
    let mut problems: Vec<Problem> = match api.get_as(PROBLEMS_PATH) {
        // A node that is still starting reports nothing else.
        Err(Failure::Refused { status: 503, .. }) if readiness.iter().next().is_some() => {
            return Ok((describe(&readiness), StandbyStatus::default()));
        }
        Err(Failure::NotFound { .. }) => {
            return Err(Failure::Failed(
                "this command needs a node that runs Warren 0.4.0 or later".to_owned(),
            ));
        }
        listed => listed?,
    };
    let standby: StandbyStatus = api.get_as("/api/standby")?;
    let mut findings = Findings::default();
    check_clock(api, QUERIED_NODE, &mut findings)?;
    let connection = &arguments.connection;
    for node in &arguments.also {
        let api = connection.selection().api_at(node, connection.timeout)?;
        check_clock(&api, node, &mut findings)?;
    }
    if problems.iter().any(|problem| problem.kind == kinds::CLOCK_DIFFERENCE.name) {
        findings.remove(kinds::CLOCK_DIFFERENCE);
    }
    problems.extend(describe(&findings));
    Ok((problems, standby))
}

fn check_readiness(api: &Api) -> Result<Findings, Failure> {
    let mut findings = Findings::default();
    match api.check("/health/ready") {
        Ok(_) => {}
        Err(Failure::Failed(reason)) if reason == LISTENERS_SUSPENDED => {
            findings.add(kinds::LISTENERS_SUSPENDED, QUERIED_NODE.to_owned());
        }
        Err(Failure::Failed(reason)) => findings.add_not_ready(QUERIED_NODE, &reason),
        Err(failure) => return Err(failure),
    }
    Ok(findings)
}

/// Compares a response's `Date` header with this machine's clock. A slow response is not mistaken for a difference.
fn check_clock(api: &Api, node: &str, findings: &mut Findings) -> Result<(), Failure> {
    let now = || OffsetDateTime::now_utc().unix_timestamp();
    let (sent, (_, date), received) = (now(), api.get_with_date("/api/whoami")?, now());
    if let Some(date) = date.as_deref().and_then(parse_http_date) {
        findings.check_clocks(node, "this machine", u64::try_from(sent - date).unwrap_or_default());
        findings.check_clocks("this machine", node, u64::try_from(date - received).unwrap_or_default());
    }
    Ok(())
}

/// Converts a date such as `Tue, 22 Dec 2026 02:00:00 GMT` to Unix time.
fn parse_http_date(date: &str) -> Option<i64> {
    OffsetDateTime::parse(date, &Rfc2822).ok().map(OffsetDateTime::unix_timestamp)
}

/// Explains why the node could not be queried.
fn diagnose_failure(connection: &Connection, failure: &Failure) -> Problem {
    let selection = connection.selection();
    let node = selection.url();
    match failure {
        Failure::AccessDenied(reason) if reason.contains("localhost") => query_failed(
            format!("{node} allows this user to log in only from localhost."),
            "On the node's host, run `warren users add NAME --tags administrator`. Then pass that user with --user",
        ),
        Failure::AccessDenied(reason) if reason == "Login failed" => query_failed(
            format!("{node} rejected the user name or password."),
            "Pass credentials with --user NAME:PASSWORD. On the node's host, commands need none, and `warren users \
             set NAME --password-file -` resets a password",
        ),
        Failure::AccessDenied(reason) => query_failed(
            format!("{node} denied access: {reason}."),
            "Log in as a user with the administrator or monitoring tag",
        ),
        Failure::Annotated { failure, .. } => diagnose_failure(connection, failure),
        Failure::Unreachable { node, .. } if failure.is_unknown_ca() => query_failed(
            format!("The certificate of {node} was issued by an unknown CA."),
            "Pass the CA certificate with --ca",
        ),
        Failure::Unreachable { node, .. } | Failure::Timeout { node, .. } if is_port_open(node) => {
            query_failed(
                format!("The port is open, but the HTTP API does not respond at {node}: {failure}."),
                "Check the scheme and the port. The HTTP API usually uses 15672; 5672 is for AMQP, and 25672 for \
             inter-node traffic",
            )
        }
        Failure::Unreachable { .. } | Failure::Timeout { .. } => query_failed(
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
            query_failed(format!("Failed to query {node}: {failure}."), "Check the node's log")
        }
    }
}

fn query_failed(summary: String, remedy: &str) -> Problem {
    let (kind, severity) = ("query_failed".to_owned(), Severity::Failing.as_str().to_owned());
    Problem { kind, severity, count: 1, summary, remedy: remedy.to_owned(), ..Problem::default() }
}

/// Whether the host and port of a URL accept TCP connections.
fn is_port_open(url: &str) -> bool {
    let Some((_, rest)) = url.split_once("://") else { return false };
    let mut addresses = rest.split('/').next().unwrap_or_default().to_socket_addrs().into_iter().flatten();
    addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
}
