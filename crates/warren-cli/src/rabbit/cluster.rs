//! The cluster: who belongs to it, who joins and leaves, and a node's end.

use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};

use super::answer::{Answer, Cell, Rows};
use super::command::{ANY, Act, BOTH, CTL, Command, Tool};
use super::line::{Kind, Line, flag};
use super::lists::checked;
use super::node::Node;
use super::startup::refused;
use super::status::{alarm_lines, listener_lines, listener_maps, section};
use super::stop::{Stop, TOO_LATE, USAGE};
use crate::operator::api::{Change, Failure, encode};
use crate::operator::{Duty, change_duty};

/// How long to wait for nodes, and until one has left, in seconds.
const PATIENCE_S: u64 = 300;
/// Pause between two looks.
const LOOK: Duration = Duration::from_millis(200);

const FLAG: &[&str] = &["name", "state", "stability", "provided_by", "desc", "doc_url"];
const FEATURE: &[&str] = &["name", "deprecation_phase", "state", "provided_by", "desc", "doc_url"];

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "cluster_status",
        tools: BOTH,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Cluster status of node {node} ...",
        about: "Shows the nodes, their versions, alarms and listeners",
        act: Act::Ask(status),
    },
    Command {
        name: "await_online_nodes",
        tools: CTL,
        usage: "<count> [--timeout <timeout>]",
        words: (1, 1),
        flags: &[],
        banner: "Will wait for at least {0} nodes to join the cluster of {node}.",
        about: "Waits until so many nodes run",
        act: Act::Ask(await_nodes),
    },
    Command {
        name: "join_cluster",
        tools: CTL,
        usage: "[--disc] <existing_cluster_member>",
        words: (1, 1),
        flags: &[flag("disc", Kind::Truth), flag("ram", Kind::Truth)],
        banner: "Clustering node {node} with {0}",
        about: "Checks that the node is in a cluster with another: it joins by its seeds",
        act: Act::Ask(join),
    },
    Command {
        name: "forget_cluster_node",
        tools: CTL,
        usage: "[--offline] <existing_cluster_member>",
        words: (1, 1),
        flags: &[flag("offline", Kind::Truth)],
        banner: "Removing node {0} from the cluster",
        about: "Takes a node out of the cluster for good, once the others have what it holds",
        act: Act::Ask(forget),
    },
    Command {
        name: "reset",
        tools: CTL,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Resetting node {node} ...",
        about: "Checks that a node has nothing to forget: only an empty data directory makes it new",
        act: Act::Ask(reset),
    },
    Command {
        name: "force_reset",
        tools: CTL,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Forcefully resetting node {node} ...",
        about: "The same as reset",
        act: Act::Ask(reset),
    },
    Command {
        name: "stop",
        tools: CTL,
        usage: "[--idempotent] [<pidfile>]",
        words: (0, 1),
        flags: &[flag("idempotent", Kind::Truth)],
        banner: "Stopping and halting node {node} ...",
        about: "Ends the process of a node on this machine, after its leaders have moved",
        act: Act::Ask(stop),
    },
    Command {
        name: "shutdown",
        tools: CTL,
        usage: "[--wait]",
        words: (0, 0),
        flags: &[flag("wait", Kind::Truth)],
        banner: "",
        about: "The same as stop",
        act: Act::Ask(stop),
    },
    Command {
        name: "list_feature_flags",
        tools: BOTH,
        usage: "[<column> ...]",
        words: (0, ANY),
        flags: &[],
        banner: "Listing feature flags ...",
        about: "Lists RabbitMQ's feature flags, all of which are enabled",
        act: Act::Ask(|line, node| features(line, node, "/api/feature-flags", FLAG, &["name", "state"])),
    },
    Command {
        name: "enable_feature_flag",
        tools: CTL,
        usage: "[--opt-in] <all | feature_flag>",
        words: (1, 1),
        flags: &[flag("opt-in", Kind::Truth), flag("experimental", Kind::Truth)],
        banner: "Enabling feature flag \"{0}\" ...",
        about: "Checks that there is such a flag: all are enabled",
        act: Act::Ask(enable),
    },
    Command {
        name: "list_deprecated_features",
        tools: BOTH,
        usage: "[--used] [<column> ...]",
        words: (0, ANY),
        flags: &[flag("used", Kind::Truth)],
        banner: "Listing deprecated features ...",
        about: "Lists features that RabbitMQ has deprecated",
        act: Act::Ask(|line, node| {
            let path =
                if line.is("used") { "/api/deprecated-features/used" } else { "/api/deprecated-features" };
            features(line, node, path, FEATURE, &["name", "deprecation_phase", "state"])
        }),
    },
    Command {
        name: "has_reached_target_cluster_size",
        tools: &[Tool::Ctl, Tool::Diagnostics, Tool::Upgrade],
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Checking if target cluster size has been reached on node {node} ...",
        about: "Health check: do all nodes of the cluster run?",
        act: Act::Ask(|_, node| {
            let (is_so, said) = node.api.verdict("/api/health/checks/reached-target-cluster-size")?;
            let count = |key: &str| said.get(key).cloned().unwrap_or_default();
            let (name, online, target) = (&node.name, count("online"), count("target"));
            match is_so {
                true => Ok(Answer::Text(format!("Target cluster size has been reached on node {name}"))),
                false => Err(Stop::failed(format!(
                    "Target cluster size on node {name} has not been reached: {online} of {target} nodes are online"
                ))),
            }
        }),
    },
];

/// A text of an object.
pub(super) fn text<'a>(object: &'a Value, key: &str) -> &'a str {
    object.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn is(object: &Value, key: &str) -> bool {
    object.get(key).and_then(Value::as_bool).unwrap_or(false)
}

/// The nodes of the cluster.
///
/// # Errors
/// [`Stop`] when they cannot be asked for.
pub(super) fn nodes(node: &Node) -> Result<Vec<Value>, Stop> {
    Ok(node.api.get("/api/nodes")?.as_array().cloned().unwrap_or_default())
}

fn status(_line: &Line, node: &Node) -> Result<Answer, Stop> {
    let nodes = nodes(node)?;
    let name = node.api.get("/api/cluster-name")?;
    let running: Vec<&Value> = nodes.iter().filter(|node| is(node, "running")).collect();
    let cores = |node: &Value| node.get("processors").and_then(Value::as_u64).unwrap_or_default();
    let all = |of: &dyn Fn(&Value) -> String| running.iter().map(|node| of(node)).collect::<Vec<_>>();
    let names = |nodes: &mut dyn Iterator<Item = &Value>| -> Vec<String> {
        nodes.map(|node| text(node, "name").to_owned()).collect()
    };
    let state = |node: &Value| match is(node, "being_drained") {
        true => "marked for maintenance",
        false => "not under maintenance",
    };
    let parted: Vec<(String, Value)> = nodes
        .iter()
        .map(|node| (text(node, "name").to_owned(), node.get("partitions").cloned().unwrap_or_default()))
        .filter(|(_, from)| from.as_array().is_some_and(|from| !from.is_empty()))
        .collect();
    let partitions: Vec<String> =
        parted.iter().map(|(name, from)| format!("Node {name} cannot communicate with {from}")).collect();
    let flags = node.api.get("/api/feature-flags")?;
    let flag_lines: Vec<String> = flags
        .as_array()
        .into_iter()
        .flatten()
        .map(|flag| format!("Flag: {}, state: {}", text(flag, "name"), text(flag, "state")))
        .collect();
    let total: u64 = running.iter().map(|node| cores(node)).sum();
    let version = |node: &Value| {
        format!(
            "{}: Warren, with the commands of RabbitMQ {}",
            text(node, "name"),
            text(node, "rabbitmq_version")
        )
    };
    let shown = [
        section(
            "Basics",
            &[
                format!("Cluster name: {}", text(&name, "name")),
                format!("Total CPU cores available cluster-wide: {total}"),
            ],
        ),
        section("Cluster Tags", &[]),
        section("Disk Nodes", &names(&mut nodes.iter())),
        section("Running Nodes", &names(&mut running.iter().copied())),
        section("Versions", &all(&version)),
        section(
            "CPU Cores",
            &all(&|node| format!("Node: {}, available CPU cores: {}", text(node, "name"), cores(node))),
        ),
        section(
            "Maintenance status",
            &all(&|node| format!("Node: {}, status: {}", text(node, "name"), state(node))),
        ),
        section("Alarms", &alarm_lines(&nodes)),
        section("Network Partitions", &partitions),
        section("Listeners", &listener_lines(node, &format!("Node: {}, interface", node.name))),
        section("Feature flags", &flag_lines),
    ]
    .join("\n");
    let by_node = |of: &dyn Fn(&Value) -> Value| -> Map<String, Value> {
        running.iter().map(|node| (text(node, "name").to_owned(), of(node))).collect()
    };
    let json = json!({
        "cluster_name": text(&name, "name"),
        "cluster_tags": [],
        "disk_nodes": names(&mut nodes.iter()),
        "running_nodes": names(&mut running.iter().copied()),
        "alarms": super::status::alarm_maps(&nodes),
        "partitions": Map::from_iter(parted),
        "listeners": { &node.name: listener_maps(node) },
        "versions": by_node(&|node| json!({
            "rabbitmq_name": "RabbitMQ",
            "rabbitmq_version": text(node, "rabbitmq_version"),
            "erlang_version": text(node, "erlang_version"),
        })),
        "cpu_cores": by_node(&|node| cores(node).into()),
        "maintenance_status": by_node(&|node| state(node).into()),
        "feature_flags": flags,
    });
    Ok(Answer::Both { text: shown, json })
}

fn await_nodes(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let bad = || Stop::bad_argument("Argument must be a positive integer");
    let wanted: usize = line.word(0).parse().map_err(|_| bad())?;
    let patience = Duration::from_secs(line.timeout_s().unwrap_or(PATIENCE_S));
    let began = Instant::now();
    line.begin();
    loop {
        if nodes(node)?.iter().filter(|node| is(node, "running")).count() >= wanted {
            return Ok(Answer::Done);
        }
        if began.elapsed() >= patience {
            return Err(refused(format!(
                "Error: timed out while waiting. Not enough nodes joined {}'s cluster.",
                node.name
            )));
        }
        std::thread::sleep(LOOK);
    }
}

/// The node that a script calls so: by its name, or by its host where it says `rabbit@HOST`.
pub(super) fn member<'a>(nodes: &'a [Value], wanted: &str) -> Option<&'a str> {
    let host = wanted.strip_prefix("rabbit@");
    let of_host =
        |name: &str| host.is_some_and(|host| name.split_once('@').is_some_and(|(_, own)| own == host));
    nodes.iter().map(|node| text(node, "name")).find(|name| *name == wanted || of_host(name))
}

fn join(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let nodes = nodes(node)?;
    match member(&nodes, line.word(0)) {
        Some(name) if name == node.name => {
            Err(refused(format!("Error: cannot cluster node with itself: {name}")))
        }
        Some(_) => Ok(Answer::Text("The node is already a member of this cluster".to_owned())),
        None => Err(Stop::failed(format!(
            "{} is not in the cluster of {}. A Warren node joins when it starts: start it with an empty data \
             directory and --seeds HOST:25672, the address of a node of that cluster.",
            line.word(0),
            node.name
        ))),
    }
}

fn forget(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let nodes = nodes(node)?;
    let absent = || Stop::failed("The node selected is not in the cluster.");
    let name = member(&nodes, line.word(0)).ok_or_else(absent)?;
    line.begin();
    change_duty(&node.api, name, Duty::Remove, line.timeout_s().unwrap_or(PATIENCE_S))?;
    Ok(Answer::Done)
}

/// Scripts reset a node before it joins: what they want is there if it knows nothing yet, or is in a cluster.
fn reset(_line: &Line, node: &Node) -> Result<Answer, Stop> {
    let nodes = nodes(node)?.len();
    if nodes > 1 {
        return Ok(Answer::Remark(format!(
            "Nothing was reset: {} is in a cluster of {nodes} nodes, and stays there. To take it out: warren nodes \
             remove {}",
            node.name, node.name
        )));
    }
    let known = node.api.get("/api/definitions")?;
    let count = |key: &str| known.get(key).and_then(Value::as_array).map_or(0, Vec::len);
    let declared = ["queues", "exchanges", "bindings", "policies"].iter().any(|key| count(key) > 0);
    if declared || count("users") > 1 || count("vhosts") > 1 {
        return Err(Stop::failed(
            "Nothing was reset, for things are declared on this node. To make it new, stop it and start it with an \
             empty data directory.",
        ));
    }
    Ok(Answer::Remark("There is nothing to reset: nothing has been declared yet.".to_owned()))
}

/// Ends the process as a supervisor would, and waits for its end.
fn stop(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let Some(socket) = node.api.socket() else {
        return Err(Stop::Argument {
            code: USAGE,
            text: "a node is stopped on its own machine, by whoever started it".to_owned(),
        });
    };
    let failed = |error: &dyn std::fmt::Display| Stop::failed(format!("cannot stop {}: {error}", node.name));
    line.begin();
    let process = socket.process().map_err(|error| failed(&error))?;
    rustix::process::kill_process(process, rustix::process::Signal::TERM).map_err(|error| failed(&error))?;
    let began = Instant::now();
    let patience = Duration::from_secs(line.timeout_s().unwrap_or(PATIENCE_S));
    while runs(process) {
        if began.elapsed() >= patience {
            return Err(Stop::Failed { code: TOO_LATE, text: format!("{} has not ended yet", node.name) });
        }
        std::thread::sleep(LOOK);
    }
    Ok(Answer::Done)
}

/// Whether a process has not ended yet. One that nobody has waited for keeps its number.
fn runs(process: rustix::process::Pid) -> bool {
    let status =
        std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_nonzero())).unwrap_or_default();
    let is_left = status.rsplit_once(')').is_some_and(|(_, rest)| rest.trim_start().starts_with('Z'));
    !is_left && rustix::process::test_kill_process(process).is_ok()
}

fn features(
    line: &Line,
    node: &Node,
    path: &str,
    known: &[&'static str],
    usual: &[&str],
) -> Result<Answer, Stop> {
    let columns = checked(line, known, usual)?;
    let found = node.api.get(path)?;
    let cell = |one: &Value, name: &str| Cell::Plain(one.get(name).cloned().unwrap_or_default());
    let row = |one: &Value| columns.iter().map(|name| cell(one, name)).collect();
    let rows = found.as_array().into_iter().flatten().map(row).collect();
    Ok(Answer::Rows(Rows { columns, rows, drawn: path.contains("deprecated") }))
}

fn enable(line: &Line, node: &Node) -> Result<Answer, Stop> {
    if line.word(0) == "all" {
        return Ok(Answer::Done);
    }
    let path = format!("/api/feature-flags/{}/enable", encode(line.word(0)));
    match node.api.change(Change::Put, &path, &json!({})) {
        Err(Failure::Refused { .. } | Failure::NotFound { .. }) => Err(Stop::Failed {
            code: USAGE,
            text: format!("This feature flag is not supported by node {}", node.name),
        }),
        enabled => {
            enabled?;
            Ok(Answer::Done)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_may_name_a_member_by_its_host() {
        let nodes = [json!({ "name": "warren@a" }), json!({ "name": "n2" })];
        assert_eq!(member(&nodes, "rabbit@a"), Some("warren@a"));
        assert_eq!(member(&nodes, "n2"), Some("n2"));
        assert_eq!((member(&nodes, "rabbit@b"), member(&nodes, "warren")), (None, None));
    }
}
