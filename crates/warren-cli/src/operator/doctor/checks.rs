//! The checks of `warren doctor`. Each is a pure function of a snapshot of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use warren_api::{
    Binding, Connection, ExpiringCertificate, HealthIssue, Node, Overview, Policy, Queue, Rate, Shard,
    StandbyStatus,
};
use warren_config::reload::LISTENERS_SUSPENDED;

use super::standby;
use crate::operator::pluralize;

/// The recommended minimum for the open file limit. A busy node with a lower limit may run out of file
/// descriptors.
const RECOMMENDED_FILE_LIMIT: u64 = 65_536;
/// The largest replication lag, in log entries, that is normal under load.
const LAG_MAX: u64 = 10_000;
/// The largest acceptable clock skew, in seconds. Message expiry depends on the clocks.
const CLOCK_SKEW_MAX_S: i64 = 5;
/// Maximum number of names listed for one problem.
const NAMES_MAX: usize = 5;

/// A current problem and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) summary: String,
    /// Advice on how to fix the problem, without a final period.
    pub(super) remedy: String,
}

impl Problem {
    pub(super) fn new(summary: String, remedy: &str) -> Self {
        Self { summary, remedy: remedy.to_owned() }
    }
}

/// The state of the cluster, as reported by the HTTP API.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub(super) overview: Overview,
    pub(super) nodes: Vec<Node>,
    pub(super) shards: Vec<Shard>,
    pub(super) queues: Vec<Queue>,
    pub(super) connections: Vec<Connection>,
    pub(super) bindings: Vec<Binding>,
    pub(super) policies: Vec<Policy>,
    pub(super) operator_policies: Vec<Policy>,
    /// The reason why the queried node is not ready, if it is not.
    pub(super) not_ready: Option<String>,
    pub(super) expiring: Vec<ExpiringCertificate>,
    /// The name of each machine whose time is known, with its offset from the local clock in seconds.
    pub(super) clocks: Vec<(String, i64)>,
    pub(super) standby: StandbyStatus,
}

impl Snapshot {
    fn running_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.running)
    }

    fn is_running(&self, name: &str) -> bool {
        self.running_nodes().any(|node| node.name == name)
    }
}

/// Returns all problems, the most severe first.
pub(super) fn run_all(snapshot: &Snapshot) -> Vec<Problem> {
    let availability = [not_ready, nodes_down, partitions, leaderless_shards].map(|check| check(snapshot));
    let health_issues = snapshot.nodes.iter().flat_map(|node| &node.troubles).map(health_issue);
    let warnings = [
        blocked_connections,
        low_disk_space,
        replication_lag,
        paused_queues,
        held_groups,
        policy_conflicts,
        legacy_policies,
        unread_dead_letters,
        growing_queues,
        unroutable_messages,
        expiring_certificates,
        low_file_limits,
        drained_nodes,
        clock_skew,
    ]
    .map(|check| check(snapshot));
    let urgent =
        availability.into_iter().flatten().chain(health_issues).chain(standby::check(&snapshot.standby));
    urgent.chain(warnings.into_iter().flatten()).collect()
}

/// Joins the first few names, and counts the rest. Returns `None` if there are none.
fn join(mut names: impl Iterator<Item = String>) -> Option<String> {
    let first: Vec<String> = names.by_ref().take(NAMES_MAX).collect();
    match names.count() {
        0 => (!first.is_empty()).then(|| first.join(", ")),
        more => Some(format!("{} and {more} more", first.join(", "))),
    }
}

fn rate(details: Option<&Rate>) -> f64 {
    details.map_or(0.0, |details| details.rate)
}

fn not_ready(snapshot: &Snapshot) -> Option<Problem> {
    let reason = snapshot.not_ready.as_deref()?;
    let remedy = if reason == LISTENERS_SUSPENDED {
        "Run `rabbitmqctl start_app` or `rabbitmq-upgrade revive` on the node's host"
    } else if snapshot.overview.cluster_name.is_empty() {
        "If the node has just started, wait. Otherwise check its log, and check on every node that `seeds` and \
         `cluster_advertise` resolve and that the cluster secret is the same"
    } else {
        "If the node has just started, wait. Otherwise restart the missing nodes: a majority must be running"
    };
    Some(Problem::new(format!("The queried node is not serving clients: {reason}."), remedy))
}

fn nodes_down(snapshot: &Snapshot) -> Option<Problem> {
    let nodes = join(snapshot.nodes.iter().filter(|node| !node.running).map(|node| node.name.clone()))?;
    Some(Problem::new(
        format!("Nodes are down or unreachable: {nodes}."),
        "Start them, or fix their network. If a node is permanently lost, run `warren nodes replace NODE`",
    ))
}

fn partitions(snapshot: &Snapshot) -> Option<Problem> {
    let partitioned = snapshot.running_nodes().filter(|node| !node.partitions.is_empty());
    let pairs = join(
        partitioned.map(|node| format!("{} cannot reach {}", node.name, node.partitions.join(" and "))),
    )?;
    Some(Problem::new(
        format!("The network is partitioned: {pairs}."),
        "Check that the inter-node port (25672 by default) is reachable in both directions",
    ))
}

fn leaderless_shards(snapshot: &Snapshot) -> Option<Problem> {
    // Before the cluster has formed, there are no members to restart, and `not_ready` gives the right advice.
    if snapshot.nodes.is_empty() {
        return None;
    }
    let has_leader =
        |shard: &Shard| shard.leader.as_deref().is_some_and(|leader| snapshot.is_running(leader));
    let shards =
        join(snapshot.shards.iter().filter(|shard| !has_leader(shard)).map(|shard| shard.name.clone()))?;
    let queues = snapshot.queues.iter().filter(|queue| matches!(queue.state.as_str(), "minority" | "down"));
    let queues =
        join(queues.map(|queue| queue.name.clone())).map(|queues| format!(" Affected queues: {queues}."));
    Some(Problem::new(
        format!("Shards have no leader and are unavailable: {shards}.{}", queues.unwrap_or_default()),
        "Restart the missing nodes: a majority of each shard's replicas must be running",
    ))
}

/// Converts an issue that a node detected itself. Its text has the form "description; remedy".
fn health_issue(issue: &HealthIssue) -> Problem {
    let (description, remedy) = issue.text.rsplit_once("; ").unwrap_or((&issue.text, ""));
    let mut characters = remedy.chars();
    let remedy = characters.next().map(|first| first.to_uppercase().chain(characters).collect());
    let prefix = match issue.kind.as_str() {
        "low_disk" => "Disk alarm: ",
        "low_memory" => "Memory alarm: ",
        _ => "",
    };
    Problem { summary: format!("{prefix}{description}."), remedy: remedy.unwrap_or_default() }
}

fn blocked_connections(snapshot: &Snapshot) -> Option<Problem> {
    let blocked = snapshot.connections.iter().filter(|connection| connection.state == "blocked");
    let connections =
        join(blocked.map(|connection| format!("{} (user {})", connection.name, connection.user)))?;
    if standby::exceeds_max_lag(&snapshot.standby) {
        return Some(Problem::new(
            format!("Publishing connections are blocked: {connections}."),
            "They resume when the standby has caught up",
        ));
    }
    Some(Problem::new(
        format!("Publishing connections are blocked by an alarm: {connections}."),
        "Free up memory or disk space to clear the alarm",
    ))
}

fn low_disk_space(snapshot: &Snapshot) -> Option<Problem> {
    let is_low =
        |node: &&Node| !node.disk_free_alarm && node.disk_free < node.disk_free_limit.saturating_mul(2);
    let nodes = join(snapshot.running_nodes().filter(is_low).map(|node| node.name.clone()))?;
    Some(Problem::new(
        format!("Free disk space is close to the alarm threshold: {nodes}."),
        "Free up space. Publishers are blocked when it falls below disk_free_limit",
    ))
}

fn replication_lag(snapshot: &Snapshot) -> Option<Problem> {
    let mut worst: BTreeMap<&str, u64> = BTreeMap::new();
    for (node, entries) in snapshot.shards.iter().flat_map(|shard| &shard.lag) {
        let lag = worst.entry(node).or_default();
        *lag = (*lag).max(*entries);
    }
    let lagging = worst.into_iter().filter(|(node, entries)| *entries > LAG_MAX && snapshot.is_running(node));
    let nodes = join(lagging.map(|(node, entries)| format!("{node} by {entries} entries")))?;
    Some(Problem::new(
        format!("Replicas are lagging behind their leaders: {nodes}."),
        "Check the disk and the network of these nodes. A replica cannot become the leader until it has caught up",
    ))
}

/// Names a queue, with its virtual host unless that is the default one.
fn qualified_name(queue: &Queue) -> String {
    if queue.vhost == "/" { queue.name.clone() } else { format!("{} in vhost {}", queue.name, queue.vhost) }
}

fn paused_queues(snapshot: &Snapshot) -> Option<Problem> {
    let queues = join(snapshot.queues.iter().filter(|queue| queue.state == "paused").map(qualified_name))?;
    Some(Problem::new(
        format!("Queues are paused: {queues}."),
        "Their consumers receive no messages until you run `warren queues resume QUEUE`",
    ))
}

fn held_groups(snapshot: &Snapshot) -> Option<Problem> {
    let queues =
        join(snapshot.queues.iter().filter(|queue| queue.groups_held > Some(0)).map(qualified_name))?;
    Some(Problem::new(
        format!("Message groups are held after a failure: {queues}."),
        "List them with `warren groups list QUEUE --state held`. Return their dead letters with `warren move`, and \
         then run `warren groups resume QUEUE KEY`",
    ))
}

fn policy_conflicts(snapshot: &Snapshot) -> Option<Problem> {
    let queues = join(snapshot.queues.iter().filter_map(|queue| {
        let reason = queue.policy_conflict.as_deref()?.trim_end_matches('.');
        Some(format!("{} ({reason})", qualified_name(queue)))
    }))?;
    Some(Problem::new(
        format!("Queues have a policy conflict: {queues}."),
        "Change the policy's definition, or narrow its pattern so that it does not match these queues",
    ))
}

fn legacy_policies(snapshot: &Snapshot) -> Option<Problem> {
    let lists = [("policy", &snapshot.policies), ("operator policy", &snapshot.operator_policies)];
    let policies = join(lists.into_iter().flat_map(|(kind, policies)| {
        let legacy = policies.iter().filter(|policy| policy.legacy_reach);
        legacy.map(move |policy| format!("{kind} '{}' in vhost '{}'", policy.name, policy.vhost))
    }))?;
    Some(Problem::new(
        format!("Policies keep their legacy reach, and may match other queues than in RabbitMQ: {policies}."),
        "Once the upgrade is complete, set each again with `warren policies set`. First check which limits would then \
         apply, because they can delete messages; see \"Legacy reach\" in docs/queues.md",
    ))
}

/// Returns the vhost and name of each queue that receives dead letters.
fn dead_letter_queues(snapshot: &Snapshot) -> BTreeSet<(&str, &str)> {
    let (mut queues, mut exchanges) = (BTreeSet::new(), BTreeSet::new());
    for queue in &snapshot.queues {
        let setting = |key: &str| {
            let argument = queue.arguments.get(&format!("x-{key}"));
            argument.or_else(|| queue.effective_policy_definition.get(key))?.as_str()
        };
        let vhost = queue.vhost.as_str();
        match setting("dead-letter-exchange") {
            Some("") => {
                let target = setting("dead-letter-routing-key").filter(|key| *key != queue.name);
                queues.extend(target.map(|target| (vhost, target)));
            }
            exchange => exchanges.extend(exchange.map(|exchange| (vhost, exchange))),
        }
    }
    let bindings = snapshot.bindings.iter().filter(|binding| {
        binding.destination_type == "queue" && exchanges.contains(&(&*binding.vhost, &*binding.source))
    });
    queues.extend(bindings.map(|binding| (&*binding.vhost, &*binding.destination)));
    queues
}

/// Lists the queues that have messages but no consumers, filtered by `select`. The second argument of
/// `select` is whether the queue receives dead letters.
fn unconsumed_queues(snapshot: &Snapshot, select: impl Fn(&Queue, bool) -> bool) -> Option<String> {
    let dead_letter_queues = dead_letter_queues(snapshot);
    join(snapshot.queues.iter().filter_map(|queue| {
        let ready = queue.messages_ready.filter(|ready| *ready > 0 && queue.consumers == Some(0))?;
        select(queue, dead_letter_queues.contains(&(&*queue.vhost, &*queue.name)))
            .then(|| format!("{} ({})", queue.name, pluralize(ready, "message")))
    }))
}

fn unread_dead_letters(snapshot: &Snapshot) -> Option<Problem> {
    let queues = unconsumed_queues(snapshot, |_, has_dead_letters| has_dead_letters)?;
    Some(Problem::new(
        format!("Dead-letter queues have messages but no consumers: {queues}."),
        "Inspect them with `warren browse QUEUE`. After fixing the cause, return them with `warren move QUEUE \
         --to-origin`",
    ))
}

fn growing_queues(snapshot: &Snapshot) -> Option<Problem> {
    let queues = unconsumed_queues(snapshot, |queue, has_dead_letters| {
        !has_dead_letters && rate(queue.messages_ready_details.as_ref()) > 0.0
    })?;
    Some(Problem::new(
        format!("Queues are growing and have no consumers: {queues}."),
        "Start the consumers, or limit the length with `warren policies set limit '^NAME$' '{\"max-length\":100000}'`",
    ))
}

fn unroutable_messages(snapshot: &Snapshot) -> Option<Problem> {
    let stats = &snapshot.overview.message_stats;
    let rate = rate(stats.return_unroutable_details.as_ref()) + rate(stats.drop_unroutable_details.as_ref());
    (rate > 0.0).then(|| {
        Problem::new(
            format!("Clients are publishing unroutable messages: {rate:.1} per second."),
            "Compare their exchanges and routing keys with `rabbitmqctl list_bindings`, or capture the messages with \
             an alternate exchange",
        )
    })
}

fn expiring_certificates(snapshot: &Snapshot) -> Option<Problem> {
    let certificates = join(snapshot.expiring.iter().map(|certificate| {
        let dates = [&*certificate.certfile_expires_on, &*certificate.cacertfile_expires_on].concat();
        format!("{} ({})", certificate.certfile, dates.join(", "))
    }))?;
    Some(Problem::new(
        format!("Certificates expire soon: {certificates}."),
        "Replace the files. The node reloads them automatically, or immediately on SIGHUP",
    ))
}

fn low_file_limits(snapshot: &Snapshot) -> Option<Problem> {
    let limited =
        snapshot.running_nodes().filter(|node| (1..RECOMMENDED_FILE_LIMIT).contains(&node.fd_total));
    let nodes = join(limited.map(|node| format!("{} ({})", node.name, node.fd_total)))?;
    Some(Problem::new(
        format!("The open file limit is low, which limits connections: {nodes}."),
        "Raise it with LimitNOFILE=1048576 for systemd, or --ulimit nofile=1048576 for Docker",
    ))
}

fn drained_nodes(snapshot: &Snapshot) -> Option<Problem> {
    let nodes =
        join(snapshot.running_nodes().filter(|node| node.being_drained).map(|node| node.name.clone()))?;
    Some(Problem::new(
        format!("Nodes are drained: {nodes}."),
        "After the maintenance, run `warren nodes undrain NODE`",
    ))
}

fn clock_skew(snapshot: &Snapshot) -> Option<Problem> {
    let (slowest, lowest) = snapshot.clocks.iter().min_by_key(|(_, offset)| *offset)?;
    let (fastest, highest) = snapshot.clocks.iter().max_by_key(|(_, offset)| *offset)?;
    let skew = highest.saturating_sub(*lowest);
    (skew > CLOCK_SKEW_MAX_S).then(|| {
        Problem::new(
            format!("Clocks differ by {skew} s: {slowest} is behind {fastest}."),
            "Synchronize them with NTP. Otherwise messages can expire too early or too late after a leader change",
        )
    })
}
