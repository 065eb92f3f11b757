//! Tests the rules against facts. `tests/features/commands/test_problems.py` causes problems on real nodes.

use serde_json::json;

use super::{
    Audience, ClientName, ClusterFacts, ConsumerFacts, Findings, Prefetch, Problem, QueueFacts,
    UnroutableFacts, kinds, report,
};

macro_rules! parsed {
    ($($json:tt)+) => { serde_json::from_value(json!($($json)+)).unwrap() };
}

fn everything(findings: &Findings) -> Vec<Problem> {
    report(findings, Audience { is_monitor: true, can_see: &|_| true })
}

fn text_of(problems: &[Problem]) -> String {
    let lines: Vec<_> =
        problems.iter().map(|one| format!("{} {} {}", one.title, one.summary, one.remedy)).collect();
    lines.join("\n")
}

fn kinds_of(problems: &[Problem]) -> String {
    problems.iter().map(|problem| problem.kind.as_str()).collect::<Vec<_>>().join(" ")
}

/// Changes the facts of a healthy standby with three nodes.
type Fault = fn(&mut ClusterFacts);

fn findings_after(fault: Fault) -> Findings {
    let node = |name: &str| {
        parsed!({ "name": name, "node_id": name.to_uppercase(), "running": true, "metadata_voter": true,
            "disk_free": 9000, "disk_free_limit": 1000, "fd_total": 1_048_576, "replicas": 1 })
    };
    let mut facts = ClusterFacts {
        nodes: vec![node("n1"), node("n2"), node("n3")],
        shards: parsed!([
            { "name": "1", "shard": 1, "leader": "N1", "members": ["N1", "N2", "N3"], "settled": true,
                "voters": ["N1", "N2", "N3"] },
            { "name": "metadata", "leader": "N1", "settled": true }
        ]),
        standby: parsed!({ "state": "standby", "stage": "following", "connected": true, "lag_ms": 150,
            "max_lag_ms": 60_000, "peer": { "name": "east" } }),
        ..ClusterFacts::default()
    };
    fault(&mut facts);
    let mut findings = Findings::default();
    facts.check(&mut findings);
    findings
}

/// Each fault with the kinds of its problems, and with text that they must contain.
#[rustfmt::skip]
const FAULTS: &[(Fault, &str, &str)] = &[
    (|_| {}, "", ""),
    (|c| c.nodes[1].running = false, "node_down under_replicated", "down or unreachable: n2."),
    (|c| (c.shards[0].voters[2], c.shards[0].settled) = parsed!(["N0", false]), "under_replicated replicas_moving", "1 (2 of 3)"),
    (|c| c.unsound = parsed!(["N2"]), "under_replicated", "1 (2 of 3)"),
    (|c| (c.nodes[1].running, c.nodes[2].running) = (false, false), "majority_lost leaderless_shards node_down",
        "1, metadata"),
    (|c| c.nodes[1].partitions = parsed!(["n3"]), "partition", "n2 cannot reach n3"),
    (|c| c.shards[0].leader = None, "leaderless_shards", "unavailable: 1."),
    (|c| c.shards[0].lag = parsed!({ "N2": 50_000 }), "replication_lag", "n2 by 50000 entries"),
    (|c| c.shards[0].lag = parsed!({ "N2": 300 }), "", ""),
    (|c| (c.shards[0].lag, c.nodes[1].disk_free_alarm) = (parsed!({ "N2": 300 }), true), "replication_lag", "by 300"),
    (|c| (c.shards[0].lag, c.shards[0].settled) = (parsed!({ "N2": 50_000 }), false), "replicas_moving", "1 of 1"),
    (|c| c.nodes[0].troubles = parsed!([{ "kind": "low_disk", "text": "low; add space", "stops_publishers": true }]),
        "publishers_blocked low_disk", "Disk alarm: low. Add space"),
    (|c| c.nodes[0].troubles = parsed!([{ "kind": "new", "text": "odd; wait" }]), "other", "odd. Wait"),
    (|c| c.nodes[0].disk_free = 1500, "disk_nearly_full", "threshold: n1."),
    (|c| c.nodes[0].fd_total = 1024, "low_file_limit", "n1 (1024)"),
    (|c| c.nodes[0].being_drained = true, "node_drained", "drained: n1."),
    (|c| c.nodes[2].duty = parsed!("leaving"), "too_few_nodes node_leaving", "n3 (replicas left: 1)"),
    (|c| { c.nodes.truncate(1); c.shards.clear() }, "", ""),
    (|c| { c.nodes.truncate(1); c.shards.clear(); c.expected_nodes = 3 }, "too_few_nodes", "1 of the 3"),
    (|c| c.held_format = Some(9), "upgrade_hold", "format 9"),
    (|c| c.history_drops.disk = 3, "history_dropped", "3 because a node is low on disk space. Add disk space"),
    (|c| c.history_drops.max_bytes = 4, "history_dropped", "4 because a virtual host has reached max-bytes. Raise the limit"),
    (|c| c.history_drops.index_size = 5, "history_dropped", "5 because their index needs too much memory. Raise the queue's"),
    (|c| c.unroutable_rate = 2.5, "unroutable_messages", "2.5 per second"),
    (|c| c.standby.connected = false, "primary_unreachable", "The primary east is unreachable."),
    (|c| (c.standby.state, c.standby.connected) = (parsed!("primary"), false), "standby_disconnected", "east"),
    (|c| c.standby.error = parsed!("no leader"), "standby_error", "is failing: no leader."),
    (|c| (c.standby.stage, c.standby.copy) = parsed!(["copying", { "remaining": 2, "total": 9 }]),
        "standby_copying", "(2 of 9 groups remain)."),
    (|c| c.standby.lag_ms = Some(45_000), "standby_lag", "is 45 s behind"),
    (|c| c.standby.lag_ms = Some(900_000), "standby_blocks_publishers", "15 min behind"),
    (|c| c.nodes[0].troubles = parsed!([{ "kind": "halted_shard", "text": "a; b" }]), "halted_shard", "n1 has halted"),
    (|c| c.standby.state = parsed!("held"), "cluster_held", "warren release"),
    (|c| c.standby.state = parsed!("fenced"), "fenced", "east was promoted"),
    (|c| c.standby.state = parsed!("yielding"), "promotion", "promotion of east"),
    (|c| c.standby.stage = parsed!("draining"), "promotion", "planned promotion of this cluster"),
    (|c| c.standby.stage = parsed!("promoting"), "promotion", "can no longer be aborted"),
    (|c| (c.standby.stage, c.standby.lag_ms) = parsed!(["awaiting_rejoin", 900_000]), "standby_missing", "east"),
];

#[test]
fn each_fault_is_reported() {
    for (fault, kinds, text) in FAULTS {
        let problems = everything(&findings_after(*fault));
        assert_eq!(kinds_of(&problems), *kinds);
        assert!(text_of(&problems).contains(text), "{text}: {problems:?}");
        assert!(problems.iter().all(|problem| !problem.remedy.is_empty()), "{problems:?}");
    }
}

#[test]
fn no_membership_change_is_advised_during_a_removal_or_without_a_majority() {
    let faults: [Fault; 3] = [
        |c| (c.nodes[2].duty, c.nodes[2].being_drained) = parsed!(["leaving", true]),
        |c| (c.nodes[2].duty, c.nodes[2].running) = parsed!(["leaving", false]),
        |c| (c.nodes[1].running, c.nodes[2].running) = (false, false),
    ];
    for fault in faults {
        let text = text_of(&everything(&findings_after(fault)));
        assert!(
            text.contains("n3") && !text.contains("undrain") && !text.contains("nodes replace"),
            "{text}"
        );
    }
}

#[test]
fn a_backlog_is_a_problem_only_without_consumers() {
    let idle = QueueFacts { vhost: "/", name: "q", ready: 5, ..QueueFacts::default() };
    let growing = QueueFacts { is_growing: true, ..idle };
    for (queue, receives_dead_letters, expected) in [
        (idle, false, ""),
        (idle, true, "unread_dead_letters"),
        (growing, false, "growing_queues"),
        (QueueFacts { has_consumers: true, ..growing }, true, ""),
        (QueueFacts { retains_messages: true, ..growing }, true, ""),
        (QueueFacts { is_delay_queue: true, ..growing }, true, ""),
        (QueueFacts { was_consumed: true, ..growing }, true, "growing_queues"),
    ] {
        let mut findings = Findings::default();
        findings.check_queue(queue, || receives_dead_letters);
        assert_eq!(kinds_of(&everything(&findings)), expected, "{queue:?}");
    }
}

#[test]
fn only_consumers_that_hold_up_messages_are_reported() {
    const MINUTE: u64 = 60_000;
    let drained = QueueFacts { has_consumers: true, oldest_delivery_ms: u64::MAX, ..QueueFacts::default() };
    let backlog = QueueFacts { ready: 9, oldest_ready_ms: MINUTE, ..drained };
    let growing = QueueFacts { is_growing: true, ..backlog };
    let holding = |held, prefetch, oldest_ms, newest_ms| ConsumerFacts {
        held,
        prefetch,
        oldest_ms,
        newest_ms,
        ..ConsumerFacts::default()
    };
    let busy = holding(1, Prefetch::Exhausted, MINUTE - 1, MINUTE - 1);
    let stalled = holding(1, Prefetch::Exhausted, MINUTE, MINUTE);
    for (case, queue, consumer, expected) in [
        ("a backlog that drains", backlog, busy, ""),
        ("a stall before a backlog", growing, stalled, "stuck_consumers"),
        ("one long job", drained, stalled, ""),
        ("a pause", QueueFacts { is_paused: true, ..growing }, stalled, ""),
        ("jobs that are usually long", QueueFacts { slowest_ack_ms: MINUTE, ..backlog }, stalled, ""),
        ("a raised timeout", backlog, ConsumerFacts { timeout_ms: 60 * MINUTE, ..stalled }, ""),
        (
            "a stall beside healthy consumers",
            drained,
            ConsumerFacts { held: 5, ..stalled },
            "stuck_consumers",
        ),
        ("a stall without a limit", drained, holding(5, Prefetch::Unlimited, MINUTE, 0), "stuck_consumers"),
        ("Celery's scheduled jobs", drained, holding(500, Prefetch::Available, 9 * MINUTE, MINUTE), ""),
        ("those beside a backlog", backlog, holding(500, Prefetch::Exhausted, 9 * MINUTE, 0), ""),
        ("a forgotten ack", drained, holding(1, Prefetch::Available, 30 * MINUTE, 0), "stuck_consumers"),
        ("too few consumers", growing, busy, "slow_consumers"),
        ("a burst", QueueFacts { oldest_ready_ms: 0, ..growing }, busy, ""),
        ("a rate limit", QueueFacts { has_idle_consumers: true, ..growing }, busy, ""),
        (
            "a backlog in the client",
            QueueFacts { ready: 0, unacked: 500, slowest_ack_ms: MINUTE, ..growing },
            holding(500, Prefetch::Unlimited, MINUTE, 0),
            "slow_consumers",
        ),
        (
            "a loop",
            QueueFacts { looping_position: 1, looping_redeliveries: 11, ..growing },
            busy,
            "redelivery_loops",
        ),
        ("a retry loop", QueueFacts { looping_redeliveries: 31, ..drained }, busy, "retry_loops"),
    ] {
        let mut findings = Findings::default();
        findings.check_consumers(queue, &mut [consumer]);
        assert_eq!(kinds_of(&everything(&findings)), expected, "{case}");
        let queue = QueueFacts { oldest_delivery_ms: consumer.oldest_ms, ..queue };
        assert!(expected.is_empty() || queue.is_suspect(), "{case}");
    }
}

#[test]
fn unroutable_messages_are_summed_over_the_nodes_and_every_exchange_is_named() {
    let name = "é".repeat(1000);
    let client = ClientName { connection: "a -> b", provided_name: Some(&name), user: "ann" };
    let route = |exchange, routing_key, messages| UnroutableFacts {
        vhost: "v",
        exchange,
        routing_key,
        messages,
        client,
    };
    let mut routes = Vec::from(["1", "2", "3", "4", "5", "6"].map(|key| route("noisy", key, 100)));
    routes.extend([route("", "typo", 1), route("", "typo", 2)]);
    let mut findings = Findings::default();
    findings.add_unroutable(routes);
    let text = text_of(&everything(&findings));
    let expected = format!(
        "exchange amq.default in vhost v, routing key 'typo' (3 messages), from connection '{}' (a -> b, user ann);",
        "é".repeat(50)
    );
    assert!(text.contains(&expected) && text.contains("and 2 more"), "{text}");
}

#[test]
fn a_link_is_failing_from_its_first_failure_until_it_runs() {
    for (component, status, expected) in [
        ("shovel", json!({ "state": "starting" }), 0),
        ("shovel", json!({ "state": "starting", "reason": "refused" }), 1),
        ("shovel", json!({ "state": "running", "blocked_status": "blocked", "reason": "full" }), 1),
        ("shovel", json!({ "state": "running", "blocked_status": "flow" }), 0),
        ("federation", json!({ "status": "error", "error": "refused" }), 1),
        ("federation", json!({ "status": "running" }), 0),
    ] {
        let mut findings = Findings::default();
        findings.check_link(component, &status);
        assert_eq!(findings.count(kinds::LINK_FAILING), expected, "{status}");
    }
}

#[test]
fn a_user_sees_only_the_queues_of_their_vhosts() {
    let mut findings = findings_after(|c| (c.nodes[1].running, c.nodes[0].fd_total) = (false, 1024));
    for vhost in ["hidden", "own"] {
        (0..1000).for_each(|number| findings.add_queue(kinds::PAUSED_QUEUES, vhost, &format!("q{number}")));
        findings.check_link("shovel", &json!({ "vhost": vhost, "name": "hidden", "reason": "hidden" }));
    }
    assert_eq!(findings.count(kinds::PAUSED_QUEUES), 2000);
    assert_eq!(findings.of_kind(kinds::PAUSED_QUEUES).count(), 10);
    let problems = report(&findings, Audience { is_monitor: false, can_see: &|vhost| vhost == "own" });
    assert_eq!(kinds_of(&problems), "node_down under_replicated link_failing paused_queues");
    let text = text_of(&problems);
    assert!(text.contains("q4 in vhost own and 995 more."), "{text}");
    assert!(!text.contains("hidden") && !text.contains("n2"), "{text}");
}

#[test]
fn the_order_of_the_nodes_responses_does_not_matter() {
    let merged = |nodes: [&str; 3]| {
        let mut all = Findings::default();
        for node in nodes {
            let mut own = Findings::default();
            own.add_not_ready(node, "stopping");
            own.iter().for_each(|finding| all.merge(parsed!(finding)));
        }
        text_of(&everything(&all))
    };
    assert!(merged(["a", "b", "a"]).contains("clients: a (stopping), b (stopping)."));
    assert_eq!(merged(["a", "b", "a"]), merged(["b", "b", "a"]));
}

#[test]
fn the_reference_and_the_alert_rules_match_the_table() {
    let root = std::path::Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../..");
    let reference = std::fs::read_to_string(root.join("docs/reference/problems.md")).unwrap();
    assert!(kinds::ALL.is_sorted_by_key(|kind| kind.severity));
    for kind in kinds::ALL {
        let (name, severity) = (format!("`{}`", kind.name), format!("| {} |", kind.severity.as_str()));
        assert!(reference.lines().any(|row| row.contains(&name) && row.contains(&severity)), "{name}");
    }
    let rules = std::fs::read_to_string(root.join("deploy/prometheus/warren.rules.yml")).unwrap();
    let selectors = rules.split("warren_problems{").skip(1).filter_map(|rest| rest.split('}').next());
    let values = selectors.flat_map(|selector| selector.split("kind").skip(1));
    let names: Vec<&str> =
        values.filter_map(|value| value.split('"').nth(1)).flat_map(|list| list.split('|')).collect();
    assert!(!names.is_empty());
    for name in names {
        assert_eq!(kinds::named(name).name, name);
    }
}
