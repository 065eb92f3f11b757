//! Commands that check whether a node is running and ready, or wait until it is.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use warren_config::reload::LISTENERS_SUSPENDED;

use super::suspension::{self, Suspension};
use crate::operator::api::Failure;
use crate::rabbit::command::{Action, CTL_AND_DIAGNOSTICS, Command, DIAGNOSTICS, Tool};
use crate::rabbit::command_line::{CommandLine, Kind, short};
use crate::rabbit::error::{CommandError, EX_SOFTWARE, EX_TEMPFAIL};
use crate::rabbit::node::{Target, find};
use crate::rabbit::output::Output;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The default timeout for a node's startup, in seconds.
const DEFAULT_TIMEOUT_S: u64 = 300;
/// How long to wait for the process to appear, since a script may have only just started it.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "ping",
        tools: CTL_AND_DIAGNOSTICS,
        usage: "",
        arity: (0, 0),
        flags: &[],
        banner: "Will ping {node}. This only checks if the node's process responds. Timeout: {timeout} s.",
        about: "Checks that the node's process responds",
        // Finding the node has already proved that it responds.
        action: Action::OnNode(|_, _| Ok(Output::Text("Ping succeeded".to_owned()))),
    },
    Command::new("await_startup", CTL_AND_DIAGNOSTICS)
        .about("Waits until the node is ready")
        .usage("[--timeout <timeout>]")
        .action(Action::WhenReady(|_, _| Ok(Output::Done))),
    Command::new("wait", CTL_AND_DIAGNOSTICS)
        .about("Waits until the node is ready; the PID file is not needed")
        .usage("[<pidfile>] [--pid|-P <pid>]")
        .arity(0, 1)
        .flags(&[short('P', "pid", Kind::Integer)])
        .action(Action::Local(wait_for_start)),
    Command::new("check_running", DIAGNOSTICS)
        .about("Health check that fails unless the node is fully booted and running")
        .banner("Checking if RabbitMQ is running on node {node} ...")
        .action(Action::OnNode(check_running)),
    Command::new("is_running", DIAGNOSTICS)
        .about("Reports whether the node is fully booted and running")
        .banner("Asking node {node} for its status ...")
        .action(Action::OnNode(is_running)),
    Command::new("is_booting", DIAGNOSTICS)
        .about("Reports whether the node is still booting")
        .banner("Asking node {node} for its boot status ...")
        .action(Action::OnNode(is_booting)),
    Command::new(
        "version",
        &[Tool::Ctl, Tool::Diagnostics, Tool::Plugins, Tool::Queues, Tool::Streams, Tool::Upgrade],
    )
    .about("Shows the RabbitMQ version that these tools are compatible with")
    .action(Action::Local(|_| {
        let version = warren_types::RABBITMQ_VERSION;
        Ok(Output::Structured { text: version.to_owned(), json: json!({ "version": version }) })
    })),
];

/// Runs `wait`. kolla-ansible starts the next node of a new cluster only after this has succeeded, so in its containers
/// a timeout is no failure while the node waits for those nodes. Other scripts use the node next, and need it to be ready.
fn wait_for_start(line: &CommandLine) -> Result<Output, CommandError> {
    let is_kolla = std::env::var_os("KOLLA_CONFIG_STRATEGY").is_some();
    let is_new =
        |node: Target| matches!(is_ready(&node), Ok(Err(reason)) if reason == warren_api::CLUSTER_NOT_FORMED);
    match wait(line) {
        Ok(node) => Ok(Output::Text(format!("Node '{}' is running", node.name))),
        Err(CommandError::Failed { code: EX_TEMPFAIL, .. }) if is_kolla && find(line).is_ok_and(is_new) => Ok(Output::Notice(
            "warning: the node has started, but serves no clients until the other nodes of its new cluster start".to_owned(),
        )),
        Err(error) => Err(error),
    }
}

/// Waits until the node is ready.
pub(crate) fn wait(line: &CommandLine) -> Result<Target, CommandError> {
    wait_until(line, |node| matches!(is_ready(node), Ok(Ok(()))))
}

/// Waits until the node serves the HTTP API and meets the condition.
///
/// # Errors
/// Returns an error if the timeout expires or the node's process does not appear.
pub(crate) fn wait_until(line: &CommandLine, condition: fn(&Target) -> bool) -> Result<Target, CommandError> {
    let timeout = Duration::from_secs(line.timeout_s().unwrap_or(DEFAULT_TIMEOUT_S));
    let started = Instant::now();
    let mut last_seen = started;
    loop {
        let found = find(line);
        match found {
            Ok(node) if node.is_up && condition(&node) => return Ok(node),
            Ok(_) => last_seen = Instant::now(),
            Err(error @ CommandError::Argument { .. }) => return Err(error),
            // The node never started, or it has exited while starting.
            Err(error) if last_seen.elapsed() >= PROCESS_TIMEOUT.min(timeout) => return Err(error),
            Err(_) => {}
        }
        if started.elapsed() >= timeout {
            let text = format!("the node is still not ready after {} s", timeout.as_secs());
            return Err(CommandError::Failed { code: EX_TEMPFAIL, text });
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Checks whether RabbitMQ would consider the node running. If not, the inner error holds the reason.
fn is_ready(node: &Target) -> Result<Result<(), String>, CommandError> {
    match node.api.check("/health/ready") {
        Ok(_) => Ok(Ok(())),
        // RabbitMQ counts a node in maintenance mode as running, but not one after `stop_app`.
        Err(Failure::Failed(reason))
            if reason == LISTENERS_SUSPENDED
                && suspension::current(node).is_some_and(|suspension| !suspension.is_app_stopped()) =>
        {
            Ok(Ok(()))
        }
        Err(Failure::Failed(reason)) => Ok(Err(reason)),
        Err(failure) => Err(failure.into()),
    }
}

fn running_message(node: &Target) -> String {
    format!("RabbitMQ on node {} is fully booted and running", node.name)
}

fn not_running_message(node: &Target) -> String {
    format!(
        "RabbitMQ on node {} is not running or has not fully booted yet (check with is_booting)",
        node.name
    )
}

fn check_running(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    match is_ready(node)? {
        Ok(()) => Ok(Output::Text(running_message(node))),
        Err(reason) => Err(CommandError::failed(format!("{}: {reason}", not_running_message(node)))),
    }
}

fn is_running(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let is_running = is_ready(node)?.is_ok();
    Ok(boolean_output(is_running, if is_running { running_message(node) } else { not_running_message(node) }))
}

fn is_booting(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let is_stopped = suspension::current(node).is_some_and(Suspension::is_app_stopped);
    let is_booting = !is_stopped && (!node.is_up || is_ready(node)?.is_err());
    let text = match is_booting {
        true => format!("RabbitMQ on node {} is booting", node.name),
        false => format!(
            "RabbitMQ on node {} is fully booted (check with is_running), stopped or has not started booting \
             yet",
            node.name
        ),
    };
    Ok(boolean_output(is_booting, text))
}

fn boolean_output(result: bool, text: String) -> Output {
    Output::Structured { json: json!({ "result": Value::Bool(result), "message": text }), text }
}

/// Creates an error with the exit code that RabbitMQ uses when a node refuses an operation.
pub(crate) fn refused_error(text: String) -> CommandError {
    CommandError::Failed { code: EX_SOFTWARE, text }
}
