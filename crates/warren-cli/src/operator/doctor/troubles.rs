//! What can be wrong with a cluster, and what to do then. Each trouble is found in what the HTTP API says; knows
//! no connection.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// With fewer open files than this a busy node runs out of them.
const FILES_ADVISED: u64 = 65_536;
/// Entries by which a follower may be behind for a moment.
const LAG_MAX: u64 = 10_000;
/// Seconds by which clocks may differ: they tell when messages expire.
const CLOCKS_MAX_S: u64 = 5;
/// Most names that one trouble lists.
const NAMED_MAX: usize = 5;

/// Something that is wrong now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Trouble {
    /// What it is, and why.
    pub(super) what: String,
    /// What helps.
    pub(super) cure: String,
}

/// What a cluster says of itself.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// `/api/overview`.
    pub(super) overview: Value,
    /// `/api/nodes`.
    pub(super) nodes: Value,
    /// `/api/warren/shards`.
    pub(super) shards: Value,
    /// `/api/queues`.
    pub(super) queues: Value,
    /// `/api/connections`.
    pub(super) connections: Value,
    /// `/api/bindings`.
    pub(super) bindings: Value,
    /// Why the node that is asked does not serve clients, if it does not.
    pub(super) not_ready: Option<String>,
    /// The certificates that expire soon, as the health check lists them.
    pub(super) expiring: Value,
    /// The clocks of the nodes that were asked and of this machine, in seconds.
    pub(super) clocks: Vec<(String, u64)>,
}

/// Everything that is wrong, the worst first.
pub(super) fn all(facts: &Facts) -> Vec<Trouble> {
    const CHECKS: &[fn(&Facts) -> Vec<Trouble>] = &[
        not_ready,
        nodes_down,
        partitions,
        leaderless,
        sick,
        blocked,
        nearly_full,
        lagging,
        dead_letters,
        growing,
        unroutable,
        certificates,
        open_files,
        drained,
        clocks,
    ];
    CHECKS.iter().flat_map(|check| check(facts)).collect()
}

fn rows(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text<'a>(object: &'a Value, key: &str) -> &'a str {
    object.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn count(object: &Value, key: &str) -> u64 {
    object.get(key).and_then(Value::as_u64).unwrap_or_default()
}

fn is(object: &Value, key: &str) -> bool {
    object.get(key).and_then(Value::as_bool).unwrap_or(false)
}

fn rate(object: &Value, pointer: &str) -> f64 {
    object.pointer(pointer).and_then(Value::as_f64).unwrap_or_default()
}

/// The first names, and how many there are besides.
fn listed(names: &[String]) -> String {
    let shown = names.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn nodes_where(facts: &Facts, wanted: impl Fn(&Value) -> bool) -> Vec<String> {
    rows(&facts.nodes).filter(|node| wanted(node)).map(|node| text(node, "name").to_owned()).collect()
}

/// One trouble about all of these, if there are any.
fn about(names: &[String], what: impl Fn(&str) -> String, cure: &str) -> Vec<Trouble> {
    if names.is_empty() {
        return Vec::new();
    }
    vec![Trouble { what: what(&listed(names)), cure: cure.to_owned() }]
}

fn not_ready(facts: &Facts) -> Vec<Trouble> {
    let trouble = |why: &String| Trouble {
        what: format!("The node that was asked does not serve clients: {why}."),
        cure: "Wait if it has just started. Else bring the other nodes back: it needs the majority of them."
            .to_owned(),
    };
    facts.not_ready.iter().map(trouble).collect()
}

fn nodes_down(facts: &Facts) -> Vec<Trouble> {
    let down = nodes_where(facts, |node| !is(node, "running"));
    about(
        &down,
        |names| format!("These nodes do not answer the others: {names}."),
        "Start them, or mend their network. One that is gone for good: warren nodes replace NODE",
    )
}

fn partitions(facts: &Facts) -> Vec<Trouble> {
    let cut = rows(&facts.nodes).filter(|node| is(node, "running")).filter_map(|node| {
        let from: Vec<&str> = rows(node.get("partitions")?).filter_map(Value::as_str).collect();
        (!from.is_empty()).then(|| format!("{} from {}", text(node, "name"), from.join(" and ")))
    });
    about(
        &cut.collect::<Vec<_>>(),
        |names| format!("The network between nodes is cut: {names}."),
        "Look at the links, and at firewalls, for port 25672 in both directions",
    )
}

fn leaderless(facts: &Facts) -> Vec<Trouble> {
    let running = nodes_where(facts, |node| is(node, "running"));
    let runs = |leader: &str| running.iter().any(|name| name == leader);
    let stuck: Vec<String> = rows(&facts.shards)
        .filter(|shard| !runs(text(shard, "leader")))
        .map(|shard| text(shard, "name").to_owned())
        .collect();
    let queues: Vec<String> = rows(&facts.queues)
        .filter(|queue| matches!(text(queue, "state"), "minority" | "down"))
        .map(|queue| text(queue, "name").to_owned())
        .collect();
    let tail = if queues.is_empty() { String::new() } else { format!(" Queues: {}.", listed(&queues)) };
    about(
        &stuck,
        |names| format!("Groups of queues have no leader, and stand still: {names}.{tail}"),
        "More than half of a group's nodes must run: bring them back",
    )
}

/// What the nodes themselves know to be wrong, each with what helps.
fn sick(facts: &Facts) -> Vec<Trouble> {
    let all = rows(&facts.nodes).flat_map(|node| node.get("troubles").into_iter().flat_map(rows));
    all.map(|trouble| {
        let (what, cure) = text(trouble, "text").rsplit_once("; ").unwrap_or((text(trouble, "text"), ""));
        let mut letters = cure.chars();
        let cure = letters.next().map(|first| first.to_uppercase().chain(letters).collect());
        let kind = match text(trouble, "kind") {
            "low_disk" => "Disks are nearly full: ",
            "low_memory" => "Nodes have too little memory: ",
            _ => "",
        };
        Trouble { what: format!("{kind}{what}."), cure: cure.unwrap_or_default() }
    })
    .collect()
}

fn blocked(facts: &Facts) -> Vec<Trouble> {
    let names: Vec<String> = rows(&facts.connections)
        .filter(|connection| text(connection, "state") == "blocked")
        .map(|connection| format!("{} of {}", text(connection, "name"), text(connection, "user")))
        .collect();
    about(
        &names,
        |names| format!("Connections publish and are not read from, until the alarm is over: {names}."),
        "End the alarm",
    )
}

fn nearly_full(facts: &Facts) -> Vec<Trouble> {
    let names = nodes_where(facts, |node| {
        let (free, limit) = (count(node, "disk_free"), count(node, "disk_free_limit"));
        is(node, "running") && !is(node, "disk_free_alarm") && limit > 0 && free < limit.saturating_mul(2)
    });
    about(
        &names,
        |names| format!("Disks will soon be too full: {names}."),
        "Make room before free space falls below disk_free_limit, when publishers are stopped",
    )
}

fn lagging(facts: &Facts) -> Vec<Trouble> {
    let mut behind: BTreeMap<&str, u64> = BTreeMap::new();
    for shard in rows(&facts.shards) {
        for (node, entries) in shard.get("lag").and_then(Value::as_object).into_iter().flatten() {
            let most = behind.entry(node).or_default();
            *most = entries.as_u64().unwrap_or_default().max(*most);
        }
    }
    let running = nodes_where(facts, |node| is(node, "running"));
    let names: Vec<String> = behind
        .into_iter()
        .filter(|(node, entries)| *entries > LAG_MAX && running.iter().any(|name| name == node))
        .map(|(node, entries)| format!("{node} by {entries} entries"))
        .collect();
    about(
        &names,
        |names| format!("Replicas are behind their leaders: {names}."),
        "Look at the disk and the network of that node: it cannot take over until it has caught up",
    )
}

/// The queues that get what others have given up.
fn dead_letter_queues(facts: &Facts) -> BTreeSet<(&str, &str)> {
    let mut found = BTreeSet::new();
    for queue in rows(&facts.queues) {
        let of = |place: &str, key: &str| queue.pointer(&format!("/{place}/{key}")).and_then(Value::as_str);
        let said = |arguments: &str, policy: &str| {
            of("arguments", arguments).or_else(|| of("effective_policy_definition", policy))
        };
        let vhost = text(queue, "vhost");
        let Some(exchange) = said("x-dead-letter-exchange", "dead-letter-exchange") else { continue };
        if exchange.is_empty() {
            let key = said("x-dead-letter-routing-key", "dead-letter-routing-key");
            found.extend(key.filter(|key| *key != text(queue, "name")).map(|key| (vhost, key)));
            continue;
        }
        let bound = rows(&facts.bindings).filter(|binding| {
            text(binding, "vhost") == vhost
                && text(binding, "source") == exchange
                && text(binding, "destination_type") == "queue"
        });
        found.extend(bound.map(|binding| (vhost, text(binding, "destination"))));
    }
    found
}

fn is_unread(queue: &Value) -> bool {
    count(queue, "messages_ready") > 0 && queue.get("consumers").and_then(Value::as_u64) == Some(0)
}

fn dead_letters(facts: &Facts) -> Vec<Trouble> {
    let targets = dead_letter_queues(facts);
    let names: Vec<String> = rows(&facts.queues)
        .filter(|queue| is_unread(queue) && targets.contains(&(text(queue, "vhost"), text(queue, "name"))))
        .map(|queue| format!("{} ({} messages)", text(queue, "name"), count(queue, "messages_ready")))
        .collect();
    about(
        &names,
        |names| format!("Dead letters wait, and nobody reads them: {names}."),
        "Look at them: warren browse QUEUE. When the cause is mended, put them back: warren move QUEUE --to-origin",
    )
}

fn growing(facts: &Facts) -> Vec<Trouble> {
    let targets = dead_letter_queues(facts);
    let is_growing = |queue: &&Value| rate(queue, "/messages_ready_details/rate") > 0.0;
    let is_told = |queue: &&Value| targets.contains(&(text(queue, "vhost"), text(queue, "name")));
    let names: Vec<String> = rows(&facts.queues)
        .filter(|queue| is_unread(queue) && is_growing(queue) && !is_told(queue))
        .map(|queue| format!("{} ({} messages)", text(queue, "name"), count(queue, "messages_ready")))
        .collect();
    about(
        &names,
        |names| format!("Queues grow, and have no consumer: {names}."),
        "Start the consumers. If nobody needs the messages, limit the queue: warren policies set limit '^NAME$' \
         '{\"max-length\":100000}'",
    )
}

fn unroutable(facts: &Facts) -> Vec<Trouble> {
    let of = |key: &str| rate(&facts.overview, &format!("/message_stats/{key}_details/rate"));
    let lost = of("return_unroutable") + of("drop_unroutable");
    if lost <= 0.0 {
        return Vec::new();
    }
    vec![Trouble {
        what: format!("Messages are published that no queue takes: {lost:.1} a second."),
        cure: "Compare the publishers' exchange and routing key with the bindings: rabbitmqctl list_bindings. An \
               alternate exchange keeps such messages"
            .to_owned(),
    }]
}

fn certificates(facts: &Facts) -> Vec<Trouble> {
    let names: Vec<String> = rows(&facts.expiring)
        .map(|one| {
            let dates: Vec<&str> = ["certfile_expires_on", "cacertfile_expires_on"]
                .iter()
                .filter_map(|key| one.get(*key))
                .flat_map(rows)
                .filter_map(Value::as_str)
                .collect();
            format!("{} ({})", text(one, "certfile"), dates.join(", "))
        })
        .collect();
    about(
        &names,
        |names| format!("Certificates expire soon, and clients will not connect then: {names}."),
        "Put new ones in the same files: the node reads them anew by itself, or at once at SIGHUP",
    )
}

fn open_files(facts: &Facts) -> Vec<Trouble> {
    let names: Vec<String> = rows(&facts.nodes)
        .filter(|node| is(node, "running") && (1..FILES_ADVISED).contains(&count(node, "fd_total")))
        .map(|node| format!("{} ({})", text(node, "name"), count(node, "fd_total")))
        .collect();
    about(
        &names,
        |names| format!("Nodes may open few files, and each connection takes one: {names}."),
        "Raise the limit: LimitNOFILE=1048576 for systemd, --ulimit nofile=1048576 for Docker",
    )
}

fn drained(facts: &Facts) -> Vec<Trouble> {
    about(
        &nodes_where(facts, |node| is(node, "running") && is(node, "being_drained")),
        |names| format!("Nodes are drained, so that others do their work: {names}."),
        "When you are done with them: warren nodes undrain NODE",
    )
}

fn clocks(facts: &Facts) -> Vec<Trouble> {
    let (first, last) = (
        facts.clocks.iter().min_by_key(|(_, clock)| *clock),
        facts.clocks.iter().max_by_key(|(_, clock)| *clock),
    );
    let (Some((slow, from)), Some((fast, to))) = (first, last) else { return Vec::new() };
    let apart = to.saturating_sub(*from);
    if apart <= CLOCKS_MAX_S {
        return Vec::new();
    }
    vec![Trouble {
        what: format!("Clocks differ by {apart} s: {slow} is behind {fast}."),
        cure: "Set them by NTP: messages would expire too early or too late after a change of leader"
            .to_owned(),
    }]
}
