//! Commands for cluster membership, feature flags, and stopping a node.

use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};
use warren_api::{ClusterName, Definitions, FeatureFlag, Node};

use super::lists::select_columns;
use super::startup::refused_error;
use super::status::{alarm_lines, listener_lines, listeners_json, section};
use super::suspension::{self, Suspension};
use crate::operator::NodeOperation;
use crate::operator::api::{Failure, encode};
use crate::rabbit::command::{Action, CTL, CTL_AND_DIAGNOSTICS, Command, Tool, UNLIMITED_ARITY};
use crate::rabbit::command_line::{CommandLine, Kind, flag};
use crate::rabbit::error::{CommandError, EX_TEMPFAIL, EX_USAGE};
use crate::rabbit::node::Target;
use crate::rabbit::output::{Output, Rows};

/// The default timeout, in seconds, for waiting for nodes, a removal or a shutdown.
const DEFAULT_TIMEOUT_S: u64 = 300;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const FEATURE_FLAG_COLUMNS: &[&str] = &["name", "state", "stability", "provided_by", "desc", "doc_url"];
const DEPRECATED_FEATURE_COLUMNS: &[&str] =
    &["name", "deprecation_phase", "state", "provided_by", "desc", "doc_url"];

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("cluster_status", CTL_AND_DIAGNOSTICS)
        .about("Shows the nodes, their versions, alarms and listeners")
        .banner("Cluster status of node {node} ...")
        .action(Action::OnNode(status)),
    Command::new("await_online_nodes", CTL)
        .about("Waits until the given number of nodes is running")
        .usage("<count> [--timeout <timeout>]")
        .arity(1, 1)
        .banner("Will wait for at least {0} nodes to join the cluster of {node}.")
        .action(Action::OnNode(await_nodes)),
    Command::new("join_cluster", CTL)
        .about("Checks that the node is in the given cluster; nodes join through their seeds at startup")
        .usage("[--disc] <existing_cluster_member>")
        .arity(1, 1)
        .flags(&[flag("disc", Kind::Switch), flag("ram", Kind::Switch)])
        .banner("Clustering node {node} with {0}")
        .action(Action::OnNode(join)),
    Command::new("forget_cluster_node", CTL)
        .about("Permanently removes a node from the cluster, after moving its replicas")
        .usage("[--offline] <existing_cluster_member>")
        .arity(1, 1)
        .flags(&[flag("offline", Kind::Switch)])
        .banner("Removing node {0} from the cluster")
        .action(Action::OnNode(forget)),
    Command::new("reset", CTL)
        .about("Succeeds on an empty node or before join_cluster; never erases data")
        .banner("Resetting node {node} ...")
        .action(Action::OnNode(reset)),
    Command::new("force_reset", CTL)
        .about("Same as reset")
        .banner("Forcefully resetting node {node} ...")
        .action(Action::OnNode(reset)),
    Command::new("stop", CTL)
        .about("Stops a local node gracefully, and waits for it to exit")
        .usage("[--idempotent] [<pidfile>]")
        .arity(0, 1)
        .flags(&[flag("idempotent", Kind::Switch)])
        .banner("Stopping and halting node {node} ...")
        .action(Action::OnNode(stop)),
    Command::new("shutdown", CTL)
        .about("Same as stop")
        .usage("[--wait]")
        .flags(&[flag("wait", Kind::Switch)])
        .action(Action::OnNode(stop)),
    Command::new("list_feature_flags", CTL_AND_DIAGNOSTICS)
        .about("Lists RabbitMQ's feature flags, all of which are enabled")
        .usage("[<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .banner("Listing feature flags ...")
        .action(Action::OnNode(|line, node| {
            features(line, node, "/api/feature-flags", FEATURE_FLAG_COLUMNS, &["name", "state"])
        })),
    Command::new("enable_feature_flag", CTL)
        .about("Checks that a feature flag exists; all flags are always enabled")
        .usage("[--opt-in] <all | feature_flag>")
        .arity(1, 1)
        .flags(&[flag("opt-in", Kind::Switch), flag("experimental", Kind::Switch)])
        .banner("Enabling feature flag \"{0}\" ...")
        .action(Action::OnNode(enable)),
    Command::new("list_deprecated_features", CTL_AND_DIAGNOSTICS)
        .about("Lists features that RabbitMQ has deprecated")
        .usage("[--used] [<column> ...]")
        .arity(0, UNLIMITED_ARITY)
        .flags(&[flag("used", Kind::Switch)])
        .banner("Listing deprecated features ...")
        .action(Action::OnNode(|line, node| {
            let path = if line.is_set("used") {
                "/api/deprecated-features/used"
            } else {
                "/api/deprecated-features"
            };
            features(line, node, path, DEPRECATED_FEATURE_COLUMNS, &["name", "deprecation_phase", "state"])
        })),
    Command::new("has_reached_target_cluster_size", &[Tool::Ctl, Tool::Diagnostics, Tool::Upgrade])
        .about("Health check that fails until the expected number of nodes have joined")
        .banner("Checking if target cluster size has been reached on node {node} ...")
        .action(Action::OnNode(|_, node| {
            let result = node.api.health("/api/health/checks/reached-target-cluster-size")?;
            let (name, online, target) =
                (&node.name, result.online.unwrap_or_default(), result.target.unwrap_or_default());
            match result.is_ok() {
                true => Ok(Output::Text(format!("Target cluster size has been reached on node {name}"))),
                false => Err(CommandError::failed(format!(
                    "Target cluster size on node {name} has not been reached: {online} of {target} nodes are online"
                ))),
            }
        })),
];

/// Returns the members of the cluster.
pub(crate) fn nodes(node: &Target) -> Result<Vec<Node>, CommandError> {
    let mut members: Vec<Node> = node.api.get_as("/api/nodes")?;
    // In a single-node cluster, a drain is not recorded in the cluster's metadata.
    if suspension::current(node) == Some(Suspension::Maintenance) {
        members.iter_mut().for_each(|member| member.being_drained |= member.name == node.name);
    }
    Ok(members)
}

fn status(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let members = nodes(node)?;
    let cluster: ClusterName = node.api.get_as("/api/cluster-name")?;
    let flags: Vec<FeatureFlag> = node.api.get_as("/api/feature-flags")?;
    let running = || members.iter().filter(|member| member.running);
    let partitioned = || members.iter().filter(|member| !member.partitions.is_empty());
    let per_node = |line: &dyn Fn(&Node) -> String| running().map(line).collect::<Vec<_>>();
    let maintenance = |member: &Node| match member.being_drained {
        true => "marked for maintenance",
        false => "not under maintenance",
    };
    let names: Vec<String> = members.iter().map(|member| member.name.clone()).collect();
    let running_names = per_node(&|member| member.name.clone());
    let partitions = partitioned()
        .map(|member| format!("Node {} cannot communicate with {}", member.name, json!(member.partitions)));
    let flag_lines = flags.iter().map(|flag| format!("Flag: {}, state: {}", flag.name, flag.state));
    let cores: u64 = running().map(|member| member.processors).sum();
    let basics = [
        format!("Cluster name: {}", cluster.name),
        format!("Total CPU cores available cluster-wide: {cores}"),
    ];
    let text = [
        section("Basics", &basics),
        section("Cluster Tags", &[]),
        section("Disk Nodes", &names),
        section("Running Nodes", &running_names),
        section(
            "Versions",
            &per_node(&|member| {
                format!("{}: Warren, compatible with RabbitMQ {}", member.name, member.rabbitmq_version)
            }),
        ),
        section(
            "CPU Cores",
            &per_node(&|member| format!("Node: {}, available CPU cores: {}", member.name, member.processors)),
        ),
        section(
            "Maintenance status",
            &per_node(&|member| format!("Node: {}, status: {}", member.name, maintenance(member))),
        ),
        section("Alarms", &alarm_lines(&members)),
        section("Network Partitions", &partitions.collect::<Vec<_>>()),
        section("Listeners", &listener_lines(node, &format!("Node: {}, interface", node.name))),
        section("Feature flags", &flag_lines.collect::<Vec<_>>()),
    ]
    .join("\n");
    let by_node = |value: &dyn Fn(&Node) -> Value| -> Map<String, Value> {
        running().map(|member| (member.name.clone(), value(member))).collect()
    };
    let json = json!({
        "cluster_name": cluster.name,
        "cluster_tags": [],
        "disk_nodes": names,
        "running_nodes": running_names,
        "alarms": super::status::alarms_json(&members),
        "partitions": Map::from_iter(partitioned().map(|member| (member.name.clone(), json!(member.partitions)))),
        "listeners": { &node.name: listeners_json(node) },
        "versions": by_node(&|member| json!({
            "rabbitmq_name": "RabbitMQ",
            "rabbitmq_version": member.rabbitmq_version,
            "erlang_version": member.erlang_version,
        })),
        "cpu_cores": by_node(&|member| member.processors.into()),
        "maintenance_status": by_node(&|member| maintenance(member).into()),
        "feature_flags": flags,
    });
    Ok(Output::Structured { text, json })
}

fn await_nodes(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let invalid = || CommandError::bad_argument("Argument must be a positive integer");
    let wanted: usize = line.argument(0).parse().map_err(|_| invalid())?;
    let timeout = Duration::from_secs(line.timeout_s().unwrap_or(DEFAULT_TIMEOUT_S));
    let started = Instant::now();
    line.print_banner();
    loop {
        if nodes(node)?.iter().filter(|node| node.running).count() >= wanted {
            return Ok(Output::Done);
        }
        if started.elapsed() >= timeout {
            return Err(refused_error(format!(
                "Error: timed out while waiting. Not enough nodes joined {}'s cluster.",
                node.name
            )));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Finds a member by its name, or by its host if `wanted` has the form `rabbit@HOST`.
pub(crate) fn member<'a>(nodes: &'a [Node], wanted: &str) -> Option<&'a str> {
    let host = wanted.strip_prefix("rabbit@");
    let is_on_host =
        |name: &str| host.is_some_and(|host| name.split_once('@').is_some_and(|(_, own)| own == host));
    nodes.iter().map(|node| node.name.as_str()).find(|name| *name == wanted || is_on_host(name))
}

fn join(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let nodes = nodes(node)?;
    match member(&nodes, line.argument(0)) {
        Some(name) if name == node.name => {
            Err(refused_error(format!("Error: cannot cluster node with itself: {name}")))
        }
        Some(_) => {
            suspension::cancel_pending_reset(node)?;
            Ok(Output::Text("The node is already a member of this cluster".to_owned()))
        }
        None => Err(CommandError::failed(format!(
            "{} is not in the cluster of {}. A Warren node joins a cluster only at startup: stop it, and start \
             it with an empty data directory and --seeds HOST:25672, the address of a member.",
            line.argument(0),
            node.name
        ))),
    }
}

fn forget(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let nodes = nodes(node)?;
    let not_found = || CommandError::failed("The node selected is not in the cluster.");
    let name = member(&nodes, line.argument(0)).ok_or_else(not_found)?;
    line.print_banner();
    NodeOperation::Remove.run(&node.api, name, line.timeout_s().unwrap_or(DEFAULT_TIMEOUT_S))?;
    Ok(Output::Done)
}

/// Emulates `reset`. Warren never erases a running node, so this succeeds only if the outcome is the same as
/// that of a real reset.
///
/// For a cluster member, the outcome depends on the next command. A reset followed by `join_cluster` with the
/// same cluster changes nothing, and join scripts run that sequence on every start. Without `join_cluster`,
/// the next `start_app` or `stop` fails.
fn reset(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    if nodes(node)?.len() > 1 {
        suspension::defer_reset(node)?;
        return Ok(Output::Notice(format!(
            "{} is a cluster member and keeps its data. Run join_cluster next to confirm its membership; otherwise \
             start_app will fail. To leave the cluster, run `warren nodes remove {0}`.",
            node.name
        )));
    }
    let Definitions { queues, exchanges, bindings, policies, parameters, users, vhosts, .. } =
        node.api.get_as("/api/definitions")?;
    let objects = queues.len() + exchanges.len() + bindings.len() + policies.len() + parameters.len();
    if objects > 0 || users.unwrap_or_default().len() > 1 || vhosts.unwrap_or_default().len() > 1 {
        return Err(CommandError::failed(
            "The node was not reset, because Warren does not erase a running node. Stop it, and start it with an \
             empty data directory.",
        ));
    }
    Ok(Output::Notice("There is nothing to reset: the node is empty.".to_owned()))
}

/// Sends SIGTERM, as a supervisor would, and waits for the process to exit.
fn stop(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let Some(socket) = node.api.socket() else {
        return Err(CommandError::Argument {
            code: EX_USAGE,
            text: "this command must run on the node's host, as root or as the node's user".to_owned(),
        });
    };
    let failed = |error: &dyn std::fmt::Display| {
        CommandError::failed(format!("failed to stop {}: {error}", node.name))
    };
    line.print_banner();
    let pending_reset = suspension::check_no_pending_reset(node);
    let process = socket.process().map_err(|error| failed(&error))?;
    rustix::process::kill_process(process, rustix::process::Signal::TERM).map_err(|error| failed(&error))?;
    let started = Instant::now();
    let timeout = Duration::from_secs(line.timeout_s().unwrap_or(DEFAULT_TIMEOUT_S));
    while is_running(process) {
        if started.elapsed() >= timeout {
            return Err(CommandError::Failed {
                code: EX_TEMPFAIL,
                text: format!("timed out waiting for {} to exit", node.name),
            });
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    pending_reset.map(|()| Output::Done)
}

/// Whether a process is still running. A zombie keeps its ID, but has exited.
fn is_running(process: rustix::process::Pid) -> bool {
    let status =
        std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_nonzero())).unwrap_or_default();
    let is_zombie = status.rsplit_once(')').is_some_and(|(_, rest)| rest.trim_start().starts_with('Z'));
    !is_zombie && rustix::process::test_kill_process(process).is_ok()
}

fn features(
    line: &CommandLine,
    node: &Target,
    path: &str,
    known: &[&'static str],
    default: &[&str],
) -> Result<Output, CommandError> {
    let columns = select_columns(line, known, default)?;
    let features: Vec<Value> = node.api.get_as(path)?;
    Ok(Output::Rows(Rows { bordered: path.contains("deprecated"), ..Rows::select(&features, &columns) }))
}

fn enable(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    if line.argument(0) == "all" {
        return Ok(Output::Done);
    }
    let path = format!("/api/feature-flags/{}/enable", encode(line.argument(0)));
    match node.api.put(&path, &json!({})) {
        Err(Failure::Refused { .. } | Failure::NotFound { .. }) => Err(CommandError::Failed {
            code: EX_USAGE,
            text: format!("This feature flag is not supported by node {}", node.name),
        }),
        enabled => {
            enabled?;
            Ok(Output::Done)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_may_name_a_member_by_its_host() {
        let nodes = ["warren@a", "n2"].map(|name| Node { name: name.to_owned(), ..Node::default() });
        assert_eq!(member(&nodes, "rabbit@a"), Some("warren@a"));
        assert_eq!(member(&nodes, "n2"), Some("n2"));
        assert_eq!((member(&nodes, "rabbit@b"), member(&nodes, "warren")), (None, None));
    }
}
