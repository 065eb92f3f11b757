//! `warren nodes`: lists, admits, drains and removes nodes, and reports progress until the operation has finished.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::json;
use warren_api::{AdmittedHost, ClusterSecret, Node, Overview, Preview};

use super::api::{Api, Failure, WriteMethod, encode};
use super::plan::{self, Consent};
use super::table::{Table, or_dash};
use super::{Connection, pluralize};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A node that is asked about its own removal exits soon after its last replica has moved.
const OWN_REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Behind a load balancer, a node that has not applied the operation yet may respond. That is no cancellation.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The metadata group keeps a drained voter while it has fewer other nodes.
const METADATA_VOTERS_MIN: usize = 3;
const ADMITTED_HOSTS: &str = "/api/warren/admitted-hosts";
const LEAVING: &str = "leaving the cluster";

/// The arguments of `warren nodes`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct NodesArguments {
    #[command(subcommand)]
    command: Option<Nodes>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Subcommand)]
enum Nodes {
    /// List the nodes (the default).
    List(Connection),
    /// Prepare a node for maintenance: transfer its leaders, and move its replicas if other nodes can take them.
    Drain(Target),
    /// Return a drained node to service, or cancel a removal that has not finished.
    Undrain(Target),
    /// Permanently remove a node from the cluster, after moving its replicas.
    ///
    /// The node may be down. The command fails if data would be lost. A removed node stops, and cannot rejoin with
    /// its data directory.
    Remove(Removal),
    /// Remove a node, but only if another node can take its replicas. Start the new node first.
    Replace(Removal),
    /// Print the secret that the cluster has generated, for the cluster_secret_file of a new node.
    ///
    /// Only a cluster that was running without credentials generates one. A configured secret is never printed.
    Secret(Connection),
    /// Accept certificates of the cluster's CA for a host that is not a seed or a member, so that it can join.
    Admit(Host),
    /// List the admitted hosts.
    Admitted(Connection),
    /// Revoke the admission of a host. This does not remove a member.
    Revoke(Host),
}

#[derive(Debug, Args)]
struct Host {
    /// A host name or IP address in the node's certificate.
    #[arg(value_name = "HOST")]
    host: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
struct Target {
    /// The node's name, or its ID if two nodes have the same name.
    #[arg(value_name = "NODE")]
    name: String,
    /// How long to wait for completion; 0 returns immediately. The operation continues in either case.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait: u64,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
struct Removal {
    #[command(flatten)]
    target: Target,
    /// Discard the transient messages that a stopped node has saved.
    #[arg(long)]
    force: bool,
}

impl Removal {
    /// Returns the target, unless its removal would discard saved messages without `--force`.
    fn checked_target(&self) -> Result<&Target, Failure> {
        let Target { name, connection, .. } = &self.target;
        if !self.force && has_stranded_messages(&connection.api()?.get_as::<Vec<Node>>("/api/nodes")?, name) {
            let failure =
                Failure::Failed(format!("{name} is down, and has saved messages of transient queues"));
            return Err(
                failure.with_hint("start the node so that it returns them, or add --force to discard them")
            );
        }
        Ok(&self.target)
    }
}

/// Whether a node has saved messages that it cannot return, because it is down.
fn has_stranded_messages(nodes: &[Node], name: &str) -> bool {
    find(nodes, name).is_some_and(|node| node.has_saved_messages && !node.running)
}

/// Runs `warren nodes`.
pub(crate) fn nodes(arguments: &NodesArguments) -> Result<(), Failure> {
    let (target, operation) = match &arguments.command {
        None => return list(&arguments.connection),
        Some(Nodes::List(connection)) => return list(connection),
        Some(Nodes::Secret(connection)) => return print_secret(connection),
        Some(Nodes::Admit(host)) => return change_admission(host, WriteMethod::Put),
        Some(Nodes::Admitted(connection)) => return list_admitted(connection),
        Some(Nodes::Revoke(host)) => return change_admission(host, WriteMethod::Delete),
        Some(Nodes::Drain(target)) => (target, NodeOperation::Drain),
        Some(Nodes::Undrain(target)) => (target, NodeOperation::Undrain),
        Some(Nodes::Remove(removal)) => (removal.checked_target()?, NodeOperation::Remove),
        Some(Nodes::Replace(removal)) => (removal.checked_target()?, NodeOperation::Replace),
    };
    let api = target.connection.api()?;
    let path = operation.path(&target.name);
    let plan = match operation {
        NodeOperation::Undrain => Preview::default(),
        NodeOperation::Drain | NodeOperation::Remove | NodeOperation::Replace => {
            plan::approve(&api, WriteMethod::Post, &path, &json!({}), Consent::Requested)?
        }
    };
    operation.run_planned(&api, &target.name, target.wait, &plan)
}

fn list(connection: &Connection) -> Result<(), Failure> {
    connection.print(connection.api()?.get("/api/nodes")?, |nodes: Vec<Node>| nodes_table(&nodes).to_string())
}

fn print_secret(connection: &Connection) -> Result<(), Failure> {
    let response = connection.api()?.get("/api/warren/cluster-secret")?;
    crate::private_file::make_private(std::io::stdout());
    connection.print(response, |generated: ClusterSecret| format!("{}\n", generated.secret))
}

fn list_admitted(connection: &Connection) -> Result<(), Failure> {
    let response = connection.api()?.get(ADMITTED_HOSTS)?;
    connection
        .print(response, |hosts: Vec<AdmittedHost>| hosts.into_iter().map(|one| one.host + "\n").collect())
}

fn change_admission(Host { host, connection }: &Host, method: WriteMethod) -> Result<(), Failure> {
    let (api, path) = (connection.api()?, format!("{ADMITTED_HOSTS}/{}", encode(host)));
    if method == WriteMethod::Delete {
        return super::plan::run(&api, method, &path, &json!({}), super::plan::Consent::Requested).map(drop);
    }
    api.change(method, &path, &json!({}))
}

/// A change to a node's role in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeOperation {
    Drain,
    Undrain,
    Remove,
    Replace,
}

impl NodeOperation {
    /// Starts the operation on the node with this name or ID, and reports progress for up to `wait_s` seconds.
    pub(crate) fn run(self, api: &Api, name: &str, wait_s: u64) -> Result<(), Failure> {
        self.run_planned(api, name, wait_s, &Preview::default())
    }

    fn path(self, name: &str) -> String {
        format!("/api/warren/nodes/{}/{}", encode(name), self.name())
    }

    fn run_planned(self, api: &Api, name: &str, wait_s: u64, plan: &Preview) -> Result<(), Failure> {
        let started = Instant::now();
        let is_late = || started.elapsed() >= Duration::from_secs(wait_s);
        let nodes: Vec<Node> = api.get_as("/api/nodes")?;
        // Track the node by its ID, because its replacement may have the same name.
        let id = find(&nodes, name).map_or(name, |node| &node.node_id);
        let replicas_before = total_replicas(&nodes);
        let is_own_removal = matches!(self, Self::Remove | Self::Replace)
            && api.get_as::<Overview>("/api/overview?columns=node").is_ok_and(|overview| {
                let queried = overview.node.and_then(|name| find(&nodes, &name));
                queried.is_some_and(|queried| queried.node_id == id)
            });
        let path = plan::with_token(&self.path(name), plan);
        if let Err(failure) = api.change(WriteMethod::Post, &path, &json!({})) {
            let is_unknown = matches!(failure, Failure::NotFound { .. });
            return Err(if is_unknown { unknown_node(name, &nodes) } else { failure });
        }
        if matches!(self, Self::Remove | Self::Replace) && has_stranded_messages(&nodes, name) {
            eprintln!("{name}: its saved messages of transient queues are discarded");
        }
        let mut reported = String::new();
        let mut mismatch_since: Option<Instant> = None;
        loop {
            match api.get_as::<Vec<Node>>("/api/nodes") {
                Ok(nodes) => {
                    let node = find(&nodes, id);
                    if let Err(cancelled) = self.ensure_not_cancelled(name, node) {
                        if mismatch_since.get_or_insert_with(Instant::now).elapsed() >= CATCH_UP_TIMEOUT {
                            return Err(cancelled);
                        }
                        std::thread::sleep(POLL_INTERVAL);
                        continue;
                    }
                    mismatch_since = None;
                    let progress = match node {
                        Some(node) => self.progress(node, &nodes),
                        // A removed node no longer learns of the other nodes' progress.
                        None if self == Self::Replace && !is_own_removal => {
                            replacement_progress(&nodes, replicas_before)
                        }
                        None => None,
                    };
                    let Some(progress) = progress else {
                        self.report_end(name, node);
                        return Ok(());
                    };
                    if progress != reported {
                        eprintln!("{name}: {progress}");
                        reported = progress;
                    }
                    if wait_s == 0 {
                        return Ok(());
                    }
                    if is_late() {
                        return Err(Failure::Unfinished(format!(
                            "{name} is still {reported} after {wait_s} s; the operation continues in the background"
                        )));
                    }
                }
                Err(Failure::Unreachable { .. } | Failure::InvalidResponse(_)) if is_own_removal => {
                    let hint = "run `warren nodes` on another host to see whether it has been removed";
                    if reported != LEAVING {
                        return Err(Failure::Unfinished(format!("{name} has stopped")).with_hint(hint));
                    }
                    self.report_end(name, None);
                    return Ok(());
                }
                // The queried node may be restarting, or an election may be in progress.
                Err(Failure::Unreachable { .. } | Failure::Timeout { .. } | Failure::Refused { .. })
                    if !is_late() => {}
                Err(failure) => return Err(failure),
            }
            std::thread::sleep(if is_own_removal { OWN_REMOVAL_POLL_INTERVAL } else { POLL_INTERVAL });
        }
    }

    /// Fails if another command has replaced this operation, whose end state will then never hold.
    fn ensure_not_cancelled(self, name: &str, node: Option<&Node>) -> Result<(), Failure> {
        let (operation, duty) = match (self, node.map(|node| node.duty.as_str())) {
            (Self::Undrain, _) | (Self::Drain, Some("drained")) => return Ok(()),
            (Self::Remove | Self::Replace, None | Some("leaving")) => return Ok(()),
            (Self::Drain, duty) => ("drain", duty),
            (Self::Remove | Self::Replace, duty) => ("removal", duty),
        };
        let state =
            duty.map_or("it has left the cluster".to_owned(), |duty| format!("its duty is now {duty}"));
        Err(Failure::Failed(format!("the {operation} of {name} was cancelled: {state}")))
    }

    fn report_end(self, name: &str, node: Option<&Node>) {
        match self {
            Self::Drain => {
                if let Some(kept) = node.map(|node| node.replicas).filter(|kept| *kept > 0) {
                    eprintln!("{name}: keeps {}, which no other node can take", pluralize(kept, "replica"));
                }
                eprintln!("{name}: drained");
            }
            Self::Undrain => {}
            Self::Remove | Self::Replace => eprintln!("{name}: removed"),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Drain => "drain",
            Self::Undrain => "undrain",
            Self::Remove => "remove",
            Self::Replace => "replace",
        }
    }

    /// Describes the remaining work for a node that is still a member. Returns `None` if there is none.
    fn progress(self, node: &Node, nodes: &[Node]) -> Option<String> {
        let leaders = node.shards_led + u64::from(node.metadata_leader);
        let active = || nodes.iter().filter(|other| !other.being_drained);
        let work = match self {
            Self::Undrain => return None,
            Self::Drain if leaders > 0 || node.moving > 0 => {
                format!("{} and {}", pluralize(leaders, "leader"), pluralize(node.moving, "replica"))
            }
            Self::Drain if node.metadata_voter && active().count() >= METADATA_VOTERS_MIN => {
                "its vote in the metadata group".to_owned()
            }
            Self::Drain => return None,
            Self::Remove | Self::Replace => match node.replicas.max(node.moving) {
                0 => return Some(LEAVING.to_owned()),
                replicas => pluralize(replicas, "replica"),
            },
        };
        let down = Vec::from_iter(active().filter(|other| !other.running).map(|other| other.name.as_str()));
        let obstacle = if down.is_empty() { String::new() } else { format!(" (down: {})", down.join(", ")) };
        Some(format!("waiting for {work} to move{obstacle}"))
    }
}

/// Describes the remaining work after a replaced node has left. A removal does not wait for a successor that fails.
fn replacement_progress(nodes: &[Node], replicas_before: u64) -> Option<String> {
    let missing = replicas_before.saturating_sub(total_replicas(nodes));
    let copying = nodes.iter().map(|node| node.moving).max().unwrap_or_default();
    (missing + copying > 0)
        .then(|| format!("waiting for {} to be copied", pluralize(missing + copying, "replica")))
}

fn total_replicas(nodes: &[Node]) -> u64 {
    nodes.iter().map(|node| node.replicas).sum()
}

/// Finds the node with this name or ID, as the server does: a name means the successor of a leaving node that has it
/// too. Returns `None` for an ambiguous name, which the server then reports.
fn find<'a>(nodes: &'a [Node], name: &str) -> Option<&'a Node> {
    let mut matches = Vec::from_iter(nodes.iter().filter(|node| node.name == name || node.node_id == name));
    if matches.len() > 1 {
        matches.retain(|node| node.duty != "leaving");
    }
    matches.pop().filter(|_| matches.is_empty())
}

fn unknown_node(name: &str, nodes: &[Node]) -> Failure {
    let known: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    Failure::NotFound {
        path: format!("node '{name}'"),
        reason: format!("the cluster's nodes are {}", known.join(", ")),
    }
}

/// Lists the node's resource alarms.
pub(super) fn format_alarms(node: &Node) -> &'static str {
    match (node.disk_free_alarm, node.mem_alarm) {
        (false, false) => "-",
        (true, false) => "disk",
        (false, true) => "memory",
        (true, true) => "disk, memory",
    }
}

pub(super) fn nodes_table(nodes: &[Node]) -> Table {
    let columns = [
        "node",
        "running",
        "duty",
        "zone",
        "address",
        "metadata",
        "alarms",
        "replicas",
        "moving",
        "shards led",
    ];
    let mut table = Table::new(&columns, 7);
    for node in nodes {
        let metadata = match (node.metadata_leader, node.metadata_voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "follower",
        };
        table.row([
            node.name.clone(),
            node.running.to_string(),
            node.duty.clone(),
            or_dash(node.zone.as_ref()),
            node.address.clone(),
            metadata.to_owned(),
            format_alarms(node).to_owned(),
            node.replicas.to_string(),
            node.moving.to_string(),
            node.shards_led.to_string(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;
    use crate::operator::api::decode;

    /// Removes the queried node, which reports this many replicas and then exits.
    fn remove_own_node(replicas: u64, moving: u64) -> Result<(), Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let api = Api::new(&listener.local_addr().unwrap().to_string(), "guest:guest", 60, None).unwrap();
        let nodes = json!([{ "name": "a", "node_id": "1", "duty": "leaving", "replicas": replicas, "moving": moving }]);
        std::thread::spawn(move || {
            for body in [&nodes, &json!({ "node": "a" }), &json!({}), &nodes].map(ToString::to_string) {
                let (mut stream, _) = listener.accept().unwrap();
                let _length = stream.read(&mut [0; 4096]).unwrap();
                let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}", body.len());
                write!(stream, "{head}\r\n\r\n{body}").unwrap();
                stream.read_to_end(&mut Vec::new()).unwrap();
            }
        });
        NodeOperation::Remove.run(&api, "a", 30)
    }

    #[test]
    fn the_removal_of_the_queried_node_ends_when_that_node_exits() {
        remove_own_node(0, 0).unwrap();
        assert_eq!(remove_own_node(2, 2).unwrap_err().to_string(), "a has stopped");
        assert_eq!(remove_own_node(0, 1).unwrap_err().to_string(), "a has stopped");
    }

    #[test]
    fn a_drain_ends_when_the_node_has_no_leaders_and_no_moving_replicas() {
        for (operation, shards_led, moving, expected) in [
            (NodeOperation::Drain, 2, 1, Some("waiting for 2 leaders and 1 replica to move")),
            (NodeOperation::Drain, 0, 0, None),
            (NodeOperation::Remove, 0, 0, Some("waiting for 4 replicas to move")),
        ] {
            let node = Node { shards_led, moving, replicas: 4, ..Node::default() };
            assert_eq!(operation.progress(&node, &[]).as_deref(), expected);
        }
    }

    #[test]
    fn a_drain_waits_for_a_voter_only_if_enough_other_nodes_can_vote() {
        let voter = Node { metadata_voter: true, ..Node::default() };
        let others = [("a", true), ("b", true), ("c", false)].map(|(name, running)| Node {
            name: name.to_owned(),
            running,
            ..Node::default()
        });
        assert_eq!(NodeOperation::Drain.progress(&voter, &others[..2]), None);
        assert_eq!(
            NodeOperation::Drain.progress(&voter, &others).unwrap(),
            "waiting for its vote in the metadata group to move (down: c)"
        );
    }

    #[test]
    fn a_replacement_ends_when_the_cluster_has_as_many_replicas_as_before() {
        let nodes = |replicas, moving| [Node { replicas, moving, ..Node::default() }];
        assert_eq!(replacement_progress(&nodes(4, 0), 6).unwrap(), "waiting for 2 replicas to be copied");
        assert_eq!(replacement_progress(&nodes(6, 1), 6).unwrap(), "waiting for 1 replica to be copied");
        assert_eq!(replacement_progress(&nodes(6, 0), 6), None);
    }

    #[test]
    fn an_operation_that_another_command_has_cancelled_fails() {
        let full = Node { duty: "full".to_owned(), ..Node::default() };
        for (operation, node, expected) in [
            (NodeOperation::Drain, Some(&full), "the drain of a was cancelled: its duty is now full"),
            (NodeOperation::Drain, None, "the drain of a was cancelled: it has left the cluster"),
            (NodeOperation::Remove, Some(&full), "the removal of a was cancelled: its duty is now full"),
        ] {
            assert_eq!(operation.ensure_not_cancelled("a", node).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn a_name_means_the_successor_of_a_leaving_node() {
        let nodes = [("1", "leaving"), ("2", "full")].map(|(id, duty)| Node {
            name: "a".to_owned(),
            node_id: id.to_owned(),
            duty: duty.to_owned(),
            ..Node::default()
        });
        assert_eq!(["a", "1"].map(|name| find(&nodes, name).unwrap().node_id.as_str()), ["2", "1"]);
    }

    #[test]
    fn the_table_shows_each_nodes_role_in_the_metadata_group() {
        let node = json!({ "name": "a", "running": true, "duty": "full", "zone": null, "address": "a:1",
            "metadata_leader": false, "metadata_voter": true, "replicas": 3, "moving": 0, "shards_led": 1 });
        assert_eq!(
            nodes_table(&[decode(node).unwrap()]).plain(),
            "node\trunning\tduty\tzone\taddress\tmetadata\talarms\treplicas\tmoving\tshards led\n\
             a\ttrue\tfull\t-\ta:1\tvoter\t-\t3\t0\t1\n"
        );
    }
}
