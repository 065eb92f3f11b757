//! Commands that stop a node from serving clients while its process keeps running: `stop_app`, `suspend_listeners` and
//! their counterparts.
//!
//! A command records the state in a file in the data directory, and makes the node reload. The node closes its client
//! listeners while that file exists, and deletes the file when it restarts. Replication is not affected.

use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};
use warren_config::reload::{self, LISTENERS_SUSPENDED, RELOAD_FILE, SUSPENSION_FILE, replace_file};

use super::clients::close_local_connections;

use crate::rabbit::command::{Action, CTL, Command};
use crate::rabbit::command_line::CommandLine;
use crate::rabbit::error::CommandError;
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

/// How long a node may take to apply a reload.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) const COMMANDS: &[Command] = &[
    // Scripts often run these two right after `rabbitmq-server -detached`, so they wait for the node.
    Command::new("stop_app", CTL)
        .about("Disconnects all clients and stops accepting new ones")
        .banner("Stopping rabbit application on node {node} ...")
        .action(Action::WhenStarted(|_, node| suspend(node, Suspension::AppStopped).map(|()| Output::Done))),
    Command::new("start_app", CTL)
        .about("Accepts clients again after stop_app")
        .banner("Starting node {node} ...")
        .action(Action::WhenStarted(start_app)),
    Command::new("suspend_listeners", CTL)
        .about("Stops accepting client connections; existing ones stay open")
        .banner("Suspending the client listeners of node {node} ...")
        .action(Action::OnNode(|_, node| suspend(node, Suspension::Listeners).map(|()| Output::Done))),
    Command::new("resume_listeners", CTL)
        .about("Accepts client connections again")
        .banner("Resuming the client listeners of node {node} ...")
        .action(Action::OnNode(|_, node| resume_listeners(node))),
];

/// The reason why a node is not accepting clients. Each variant includes the effects of the preceding ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Suspension {
    /// The client listeners were closed by `suspend_listeners`.
    Listeners,
    /// The only node of a cluster was put into maintenance mode by `drain`.
    Maintenance,
    /// The node was stopped by `stop_app`.
    AppStopped,
    /// A cluster member received `stop_app` and `reset`, but no `join_cluster` yet.
    ResetPending,
}

impl Suspension {
    /// Returns the name of the command that causes this state, which is stored in the suspension file.
    fn name(self) -> &'static str {
        match self {
            Self::Listeners => "suspend_listeners",
            Self::Maintenance => "drain",
            Self::AppStopped => "stop_app",
            Self::ResetPending => "reset",
        }
    }

    pub(crate) fn is_app_stopped(self) -> bool {
        self >= Self::AppStopped
    }
}

/// Returns the suspension state of a local node, or `None` if the node is serving clients or is remote.
pub(crate) fn current(node: &Target) -> Option<Suspension> {
    let content = fs::read_to_string(data_dir(node).ok()?.join(SUSPENSION_FILE)).ok()?;
    let all =
        [Suspension::Listeners, Suspension::Maintenance, Suspension::AppStopped, Suspension::ResetPending];
    all.into_iter().find(|state| state.name() == content)
}

/// Closes the node's client listeners, and also its client connections unless `state` is [`Suspension::Listeners`].
pub(crate) fn suspend(node: &Target, state: Suspension) -> Result<(), CommandError> {
    let previous = current(node);
    record(node, previous.max(Some(state)))?;
    // A later reload must not apply a request that was reported as failed.
    reload(node).or_else(|error| record(node, previous).and(Err(error)))?;
    match state {
        Suspension::Listeners => Ok(()),
        Suspension::Maintenance => close_local_connections(node, "", "Node was put into maintenance mode"),
        Suspension::AppStopped | Suspension::ResetPending => {
            close_local_connections(node, "", "broker forced connection closure with reason 'shutdown'")
        }
    }
}

/// Reopens the client listeners after `suspend_listeners` or `drain`.
pub(crate) fn resume_listeners(node: &Target) -> Result<Output, CommandError> {
    if current(node).is_some_and(Suspension::is_app_stopped) {
        return Err(CommandError::failed(format!(
            "{} was stopped with stop_app. Run `rabbitmqctl start_app`.",
            node.name
        )));
    }
    resume(node)
}

fn resume(node: &Target) -> Result<Output, CommandError> {
    match current(node) {
        Some(previous) => {
            record(node, None)?;
            // Keep the state after a failure, so that the command can be retried.
            reload(node).or_else(|error| record(node, Some(previous)).and(Err(error)))?;
        }
        // The state of a remote node is known only from its readiness.
        None if node.api.health("/health/ready")?.reason.as_deref() == Some(LISTENERS_SUSPENDED) => {
            reload(node)?;
        }
        None => {}
    }
    Ok(Output::Done)
}

fn start_app(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let pending_reset = check_no_pending_reset(node);
    resume(node).and_then(|output| pending_reset.map(|()| output))
}

/// Records that a cluster member was asked to reset. As in RabbitMQ, `stop_app` must come first.
pub(crate) fn defer_reset(node: &Target) -> Result<(), CommandError> {
    if !current(node).is_some_and(Suspension::is_app_stopped) {
        return Err(not_reset_error(node));
    }
    record(node, Some(Suspension::ResetPending))
}

/// Records that the node has "rejoined" its own cluster, which makes the reset unnecessary.
pub(crate) fn cancel_pending_reset(node: &Target) -> Result<(), CommandError> {
    if current(node) == Some(Suspension::ResetPending) {
        record(node, Some(Suspension::AppStopped))
    } else {
        Ok(())
    }
}

/// Fails if a reset is pending, because the calling script then wrongly assumes that the node has left its
/// cluster.
pub(crate) fn check_no_pending_reset(node: &Target) -> Result<(), CommandError> {
    if current(node) == Some(Suspension::ResetPending) { Err(not_reset_error(node)) } else { Ok(()) }
}

fn not_reset_error(node: &Target) -> CommandError {
    CommandError::failed(format!(
        "{0} was not reset: it is still a cluster member and has all its data. To make it leave, run `warren nodes \
         remove {0}`, and then start it with an empty data directory.",
        node.name
    ))
}

/// Makes the node apply `enabled_plugins` and the suspension file, and waits until it has. Returns whether some changes
/// still need a restart.
pub(crate) fn reload(node: &Target) -> Result<bool, CommandError> {
    let path = data_dir(node)?.join(RELOAD_FILE);
    let failed =
        |reason: &str| CommandError::failed(format!("{} did not apply the change: {reason}", node.name));
    let io_failed = |error: io::Error| failed(&error.to_string());
    replace_file(&path, Some("")).map_err(io_failed)?;
    if let Some(socket) = node.api.socket() {
        socket.process().and_then(|process| Ok(kill_process(process, Signal::HUP)?)).map_err(io_failed)?;
    }
    let started = Instant::now();
    let mut result = String::new();
    while result.is_empty() && started.elapsed() < RELOAD_TIMEOUT {
        std::thread::sleep(POLL_INTERVAL);
        result = fs::read_to_string(&path).map_err(io_failed)?;
    }
    replace_file(&path, None).map_err(io_failed)?;
    match result.as_str() {
        reload::APPLIED => Ok(false),
        reload::RESTART_NEEDED => Ok(true),
        "" => Err(failed("it did not respond. This command needs a node that runs Warren 0.4.0 or later.")),
        error => Err(failed(error)),
    }
}

fn record(node: &Target, state: Option<Suspension>) -> Result<(), CommandError> {
    let path = data_dir(node)?.join(SUSPENSION_FILE);
    replace_file(&path, state.map(Suspension::name))
        .map_err(|error| CommandError::failed(format!("failed to write {}: {error}", path.display())))
}

fn data_dir(node: &Target) -> Result<&Path, CommandError> {
    node.api.socket().and_then(|socket| socket.path.parent()).ok_or_else(|| {
        CommandError::failed("This command needs the node's admin socket. Run it on the node's host, as root or as the node's user.")
    })
}
