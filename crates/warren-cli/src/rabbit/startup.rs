//! Commands about a node's start: is it there, is it ready, and waiting for that.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::answer::Answer;
use super::command::{Act, BOTH, Command, DIAGNOSTICS, Tool};
use super::line::{Kind, Line, short};
use super::node::{Node, find};
use super::stop::{SOFTWARE, Stop, TOO_LATE};
use crate::operator::api::Failure;

/// Pause between two looks.
const LOOK: Duration = Duration::from_millis(100);
/// How long to wait for a node that starts, in seconds, if nothing else is said.
const PATIENCE_S: u64 = 300;
/// How long to wait for a process that is not there: a script may just have started it.
const ARRIVAL: Duration = Duration::from_secs(10);

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "ping",
        tools: BOTH,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Will ping {node}. This only checks if the node's process answers. Timeout: {timeout} s.",
        about: "Checks that the node's process answers",
        // It has just said its name.
        act: Act::Ask(|_, _| Ok(Answer::Text("Ping succeeded".to_owned()))),
    },
    Command {
        name: "await_startup",
        tools: BOTH,
        usage: "[--timeout <timeout>]",
        words: (0, 0),
        flags: &[],
        banner: "",
        about: "Waits until the node serves clients",
        act: Act::Await(|_, _| Ok(Answer::Done)),
    },
    Command {
        name: "wait",
        tools: BOTH,
        usage: "[<pidfile>] [--pid|-P <pid>]",
        words: (0, 1),
        flags: &[short('P', "pid", Kind::Whole)],
        banner: "",
        about: "Waits until the node serves clients; needs no PID file",
        act: Act::Await(|_, node| Ok(Answer::Text(format!("Node '{}' is running", node.name)))),
    },
    Command {
        name: "check_running",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Checking if RabbitMQ is running on node {node} ...",
        about: "Health check: does the node serve clients?",
        act: Act::Ask(check_running),
    },
    Command {
        name: "is_running",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Asking node {node} for its status ...",
        about: "Says whether the node serves clients",
        act: Act::Ask(is_running),
    },
    Command {
        name: "is_booting",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Asking node {node} for its boot status ...",
        about: "Says whether the node is still starting",
        act: Act::Ask(is_booting),
    },
    Command {
        name: "version",
        tools: &[Tool::Ctl, Tool::Diagnostics, Tool::Plugins, Tool::Queues, Tool::Streams, Tool::Upgrade],
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "",
        about: "The RabbitMQ version whose commands these are",
        act: Act::Alone(|_| {
            let version = warren_broker::RABBITMQ_VERSION;
            Ok(Answer::Both { text: version.to_owned(), json: json!({ "version": version }) })
        }),
    },
];

/// Waits until a node is ready.
///
/// # Errors
/// [`Stop`] when that takes too long, or no process answers.
pub(super) fn wait(line: &Line) -> Result<Node, Stop> {
    let patience = Duration::from_secs(line.timeout_s().unwrap_or(PATIENCE_S));
    let began = Instant::now();
    let mut last_seen = began;
    loop {
        let found = find(line);
        match found {
            Ok(node) if node.is_up && matches!(is_ready(&node), Ok(Ok(()))) => return Ok(node),
            Ok(_) => last_seen = Instant::now(),
            Err(stop @ Stop::Argument { .. }) => return Err(stop),
            // The node never started, or it has exited while starting.
            Err(stop) if last_seen.elapsed() >= ARRIVAL.min(patience) => return Err(stop),
            Err(_) => {}
        }
        if began.elapsed() >= patience {
            let text = format!("the node does not serve clients after {} s", patience.as_secs());
            return Err(Stop::Failed { code: TOO_LATE, text });
        }
        std::thread::sleep(LOOK);
    }
}

/// Whether the node serves clients; if not, why.
///
/// # Errors
/// [`Stop`] when it cannot be asked.
pub(super) fn is_ready(node: &Node) -> Result<Result<(), String>, Stop> {
    match node.api.check("/health/ready") {
        Ok(_) => Ok(Ok(())),
        Err(Failure::No(reason)) => Ok(Err(reason)),
        Err(failure) => Err(failure.into()),
    }
}

fn running(node: &Node) -> String {
    format!("RabbitMQ on node {} is fully booted and running", node.name)
}

fn not_running(node: &Node) -> String {
    format!(
        "RabbitMQ on node {} is not running or has not fully booted yet (check with is_booting)",
        node.name
    )
}

fn check_running(_line: &Line, node: &Node) -> Result<Answer, Stop> {
    match is_ready(node)? {
        Ok(()) => Ok(Answer::Text(running(node))),
        Err(why) => Err(Stop::failed(format!("{}: {why}", not_running(node)))),
    }
}

fn is_running(_line: &Line, node: &Node) -> Result<Answer, Stop> {
    let runs = is_ready(node)?.is_ok();
    Ok(verdict(runs, if runs { running(node) } else { not_running(node) }))
}

fn is_booting(_line: &Line, node: &Node) -> Result<Answer, Stop> {
    let boots = !node.is_up || is_ready(node)?.is_err();
    let text = match boots {
        true => format!("RabbitMQ on node {} is booting", node.name),
        false => format!(
            "RabbitMQ on node {} is fully booted (check with is_running), stopped or has not started booting \
             yet",
            node.name
        ),
    };
    Ok(verdict(boots, text))
}

fn verdict(result: bool, text: String) -> Answer {
    Answer::Both { json: json!({ "result": Value::Bool(result), "message": text }), text }
}

/// A node that cannot do what is asked of it now, or does not want to.
pub(super) fn refused(text: String) -> Stop {
    Stop::Failed { code: SOFTWARE, text }
}
