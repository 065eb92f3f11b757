//! Tests each check against a snapshot. `tests/commands/test_doctor.py` reproduces some problems on real nodes.

use clap::Parser as _;
use serde_json::json;
use warren_api::Rate;
use warren_config::reload::LISTENERS_SUSPENDED;

use super::checks::{Snapshot, run_all};
use super::{diagnose_failure, format_report, parse_http_date};
use crate::operator::Connection;
use crate::operator::api::{Failure, decode};

macro_rules! parsed {
    ($($json:tt)+) => { decode(json!($($json)+)).unwrap() };
}

/// Returns the snapshot of a healthy cluster with three nodes and one queue.
fn healthy() -> Snapshot {
    let node = |name: &str| {
        parsed!({ "name": name, "running": true, "disk_free": 9_000_000, "disk_free_limit": 1000,
            "fd_total": 1_048_576 })
    };
    Snapshot {
        overview: parsed!({ "cluster_name": "c" }),
        nodes: vec![node("a"), node("b"), node("c")],
        shards: parsed!([{ "name": "1", "leader": "a", "members": ["a", "b", "c"], "lag": { "b": 0, "c": 3 } }]),
        queues: parsed!([{ "vhost": "/", "name": "work", "state": "running", "consumers": 1, "messages_ready": 5,
            "messages_ready_details": { "rate": 2.0 } }]),
        connections: parsed!([{ "name": "1 -> 2", "user": "ann", "state": "running" }]),
        clocks: vec![("here".to_owned(), 0), ("a".to_owned(), 3)],
        standby: parsed!({ "state": "standby", "stage": "following", "connected": true, "lag_ms": 150,
            "max_lag_ms": 60_000, "peer": { "name": "east" } }),
        ..Snapshot::default()
    }
}

#[test]
fn a_healthy_cluster_has_no_problems() {
    assert_eq!(format_report(&run_all(&healthy())), "No problems found.\n");
}

/// Introduces one problem into a healthy snapshot.
type Fault = fn(&mut Snapshot);

/// Faults, each paired with text that the report must contain.
const FAULTS: &[(Fault, &str)] = &[
    (
        |cluster| cluster.not_ready = Some("no leader".to_owned()),
        "not serving clients: no leader.\n    If the node has just started, wait. Otherwise restart",
    ),
    (
        |cluster| (cluster.not_ready, cluster.overview) = (Some("no leader".to_owned()), parsed!({})),
        "`cluster_advertise`",
    ),
    (|cluster| cluster.not_ready = Some(LISTENERS_SUSPENDED.to_owned()), "start_app"),
    (|cluster| cluster.standby.connected = false, "The primary east is unreachable."),
    (
        |cluster| (cluster.standby.state, cluster.standby.connected) = ("primary".to_owned(), false),
        "The standby east is not connected.",
    ),
    (|cluster| cluster.standby.error = Some("no leader".to_owned()), "and east is failing: no leader."),
    (
        |cluster| {
            (cluster.standby.stage, cluster.standby.copy) =
                ("copying".to_owned(), parsed!({ "remaining": 2, "total": 9 }))
        },
        "no complete copy yet (2 of 9 groups remain).",
    ),
    (|cluster| cluster.standby.lag_ms = Some(45_000), "is 45 s behind. A forced promotion"),
    (
        |cluster| cluster.standby.lag_ms = Some(900_000),
        "15 min behind, and the primary blocks publishers above 60 s.",
    ),
    (
        |cluster| cluster.standby.state = "fenced".to_owned(),
        "because east was promoted.\n    Run `warren standby rejoin",
    ),
    (|cluster| cluster.standby.state = "yielding".to_owned(), "a planned promotion of east is in progress"),
    (|cluster| cluster.standby.stage = "draining".to_owned(), "planned promotion of this cluster"),
    (|cluster| cluster.standby.stage = "promoting".to_owned(), "can no longer be aborted"),
    (
        |cluster| {
            (cluster.standby.stage, cluster.standby.lag_ms) = ("awaiting_rejoin".to_owned(), Some(900_000))
        },
        "east has not rejoined",
    ),
    (|cluster| cluster.nodes[1].running = false, "down or unreachable: b."),
    (|cluster| cluster.nodes[1].partitions = parsed!(["c"]), "b cannot reach c"),
    (
        |cluster| (cluster.shards[0].leader, cluster.queues[0].state) = (None, "minority".to_owned()),
        "no leader and are unavailable: 1. Affected queues: work.",
    ),
    (
        |cluster| {
            cluster.nodes[0].troubles = parsed!([{ "kind": "low_disk", "text": "a is low; free up space" }])
        },
        "Disk alarm: a is low.\n    Free up space.",
    ),
    (|cluster| cluster.connections[0].state = "blocked".to_owned(), "blocked by an alarm: 1 -> 2 (user ann)"),
    (|cluster| cluster.nodes[0].disk_free = 1500, "close to the alarm threshold: a."),
    (|cluster| cluster.shards[0].lag = parsed!({ "b": 50_000 }), "b by 50000 entries"),
    (|cluster| cluster.queues[0].state = "paused".to_owned(), "Queues are paused: work."),
    (|cluster| cluster.queues[0].groups_held = Some(1), "Message groups are held after a failure: work."),
    (
        |cluster| {
            cluster.queues.push(parsed!({ "vhost": "v", "name": "jobs", "policy_conflict": "a cause." }))
        },
        "policy conflict: jobs in vhost v (a cause).",
    ),
    (|cluster| cluster.queues[0].consumers = Some(0), "growing and have no consumers: work (5 messages)"),
    (
        |cluster| {
            cluster.queues[0].consumers = Some(0);
            cluster.queues.push(parsed!({ "vhost": "/", "name": "jobs",
                "arguments": { "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "work" } }));
        },
        "Dead-letter queues have messages but no consumers: work (5 messages)",
    ),
    (
        |cluster| {
            cluster.queues[0].consumers = Some(0);
            cluster.queues.push(parsed!({ "vhost": "/", "name": "jobs",
                "effective_policy_definition": { "dead-letter-exchange": "dlx" } }));
            cluster.bindings = parsed!([{ "vhost": "/", "source": "dlx", "destination": "work", "destination_type": "queue" }]);
        },
        "Dead-letter queues have messages but no consumers: work (5 messages)",
    ),
    (
        |cluster| cluster.overview.message_stats.drop_unroutable_details = Some(Rate::new(2.5)),
        "unroutable messages: 2.5 per second",
    ),
    (
        |cluster| {
            cluster.expiring = parsed!([{ "certfile": "/cert.pem", "certfile_expires_on": ["2027-01-01"] }])
        },
        "expire soon: /cert.pem (2027-01-01)",
    ),
    (|cluster| cluster.nodes[0].fd_total = 1024, "limits connections: a (1024)"),
    (|cluster| cluster.nodes[0].being_drained = true, "drained: a."),
    (|cluster| cluster.clocks.push(("c".to_owned(), -60)), "differ by 63 s: c is behind a"),
];

#[test]
fn each_fault_is_reported_as_one_problem() {
    for (fault, expected) in FAULTS {
        let mut snapshot = healthy();
        fault(&mut snapshot);
        let report = format_report(&run_all(&snapshot));
        assert!(
            report.contains(expected) && report.ends_with(".\n\n1 problem found.\n"),
            "{expected}: {report}"
        );
    }
}

#[test]
fn names_are_escaped() {
    let mut snapshot = healthy();
    (snapshot.queues[0].consumers, snapshot.queues[0].name) = (Some(0), "\u{1b}[2J".to_owned());
    assert!(format_report(&run_all(&snapshot)).contains("\\u{1b}[2J (5 messages)"));
}

#[test]
fn http_dates_are_parsed() {
    for (date, expected) in [("Tue, 22 Dec 2026 02:00:00 GMT", Some(1_797_904_800)), ("yesterday", None)] {
        assert_eq!(parse_http_date(date), expected, "{date}");
    }
}

#[derive(clap::Parser)]
struct Cli {
    #[command(flatten)]
    connection: Connection,
}

#[test]
fn a_failed_request_is_explained() {
    let node = "http://127.0.0.1:1";
    let cli = Cli::try_parse_from(["doctor", "--node", node]).unwrap();
    for (failure, expected) in [
        (Failure::AccessDenied("User can only log in via localhost".to_owned()), "only from localhost"),
        (Failure::AccessDenied("Login failed".to_owned()), "user name or password"),
        (Failure::AccessDenied("Not monitor user".to_owned()), "denied access: Not monitor user"),
        (Failure::Unreachable { node: node.to_owned(), reason: "UnknownIssuer".to_owned() }, "unknown CA"),
        (Failure::Refused { status: 500, reason: "broken".to_owned() }, "broken (HTTP 500)"),
    ] {
        let summary = diagnose_failure(&cli.connection, &failure).summary;
        assert!(summary.contains(node) && summary.contains(expected), "{summary}");
    }
}
