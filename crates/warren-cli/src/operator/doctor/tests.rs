//! Each trouble is staged by what a cluster says when it has it. `tests/commands/test_doctor.py` stages those on
//! real clusters that can be made there.

use clap::Parser as _;
use serde_json::{Value, json};

use super::super::Connection;
use super::super::api::Failure;
use super::troubles::{Facts, all};
use super::{seconds, unasked, written};

/// A cluster of three nodes and one queue, with which nothing is wrong.
fn healthy() -> Facts {
    let node = |name: &str| {
        json!({ "name": name, "running": true, "mem_alarm": false, "disk_free_alarm": false, "partitions": [],
            "disk_free": 9_000_000, "disk_free_limit": 1000, "fd_total": 1_048_576, "being_drained": false })
    };
    Facts {
        overview: json!({ "message_stats": { "drop_unroutable_details": { "rate": 0.0 } } }),
        nodes: json!([node("a"), node("b"), node("c")]),
        shards: json!([{ "name": "1", "leader": "a", "members": ["a", "b", "c"], "lag": { "b": 0, "c": 3 } }]),
        queues: json!([{ "vhost": "/", "name": "work", "state": "running", "consumers": 1, "messages_ready": 5,
            "messages_ready_details": { "rate": 2.0 }, "arguments": {} }]),
        connections: json!([{ "name": "1 -> 2", "user": "ann", "state": "running" }]),
        bindings: json!([]),
        not_ready: None,
        expiring: json!([]),
        clocks: vec![("here".to_owned(), 100), ("a".to_owned(), 103)],
    }
}

fn staged(change: impl FnOnce(&mut Facts)) -> Vec<String> {
    let mut facts = healthy();
    change(&mut facts);
    all(&facts).into_iter().map(|trouble| trouble.what).collect()
}

fn set(value: &mut Value, pointer: &str, to: Value) {
    let (place, key) = pointer.rsplit_once('/').unwrap();
    value.pointer_mut(place).unwrap().as_object_mut().unwrap().insert(key.to_owned(), to);
}

#[test]
fn nothing_is_wrong_with_a_healthy_cluster() {
    assert_eq!(staged(|_| {}), Vec::<String>::new());
    assert_eq!(written(&all(&healthy())), "Nothing is wrong.\n");
}

type Stage = fn(&mut Facts);

/// The trouble, and words of the sentence that names it.
const STAGED: &[(&str, Stage, &[&str])] = &[
    (
        "no contact with a majority",
        |facts| facts.not_ready = Some("no leader of the metadata".to_owned()),
        &["does not serve clients", "no leader of the metadata"],
    ),
    ("a node is down", |facts| set(&mut facts.nodes, "/1/running", json!(false)), &["do not answer", "b"]),
    (
        "the network is cut",
        |facts| set(&mut facts.nodes, "/1/partitions", json!(["c"])),
        &["cut", "b from c"],
    ),
    (
        "no majority for a group of queues",
        |facts| {
            set(&mut facts.shards, "/0/leader", Value::Null);
            set(&mut facts.queues, "/0/state", json!("minority"));
        },
        &["no leader", "1", "work"],
    ),
    (
        "a node that knows itself that it is not well",
        |facts| {
            let text = "a has been low on disk for 2 min: other nodes lead its queues; make room";
            set(&mut facts.nodes, "/0/troubles", json!([{ "kind": "low_disk", "since": 1, "text": text }]));
        },
        &["Disks are nearly full: a has been low on disk for 2 min: other nodes lead its queues."],
    ),
    (
        "blocked connections",
        |facts| set(&mut facts.connections, "/0/state", json!("blocked")),
        &["not read from", "1 -> 2 of ann"],
    ),
    (
        "a disk that is nearly full",
        |facts| set(&mut facts.nodes, "/0/disk_free", json!(1500)),
        &["soon", "a"],
    ),
    (
        "a follower far behind",
        |facts| set(&mut facts.shards, "/0/lag", json!({ "b": 50_000 })),
        &["behind", "b by 50000 entries"],
    ),
    (
        "a queue without consumer that grows",
        |facts| set(&mut facts.queues, "/0/consumers", json!(0)),
        &["grow", "work (5 messages)"],
    ),
    (
        "a dead-letter queue that fills, by an argument",
        |facts| {
            set(&mut facts.queues, "/0/consumers", json!(0));
            set(&mut facts.queues, "/0/name", json!("dead"));
            let source = json!({ "vhost": "/", "name": "work", "arguments": { "x-dead-letter-exchange": "",
                "x-dead-letter-routing-key": "dead" } });
            facts.queues.as_array_mut().unwrap().push(source);
        },
        &["Dead letters", "dead (5 messages)"],
    ),
    (
        "a dead-letter queue that fills, by a policy and a binding",
        |facts| {
            set(&mut facts.queues, "/0/consumers", json!(0));
            let source = json!({ "vhost": "/", "name": "jobs", "arguments": {},
                "effective_policy_definition": { "dead-letter-exchange": "dlx" } });
            facts.queues.as_array_mut().unwrap().push(source);
            facts.bindings = json!([{ "vhost": "/", "source": "dlx", "destination": "work",
                "destination_type": "queue" }]);
        },
        &["Dead letters", "work (5 messages)"],
    ),
    (
        "unroutable publishes",
        |facts| set(&mut facts.overview, "/message_stats/drop_unroutable_details", json!({ "rate": 2.5 })),
        &["no queue takes", "2.5 a second"],
    ),
    (
        "a certificate about to expire",
        |facts| {
            facts.expiring = json!([{ "certfile": "/tls/cert.pem", "certfile_expires_on": ["2027-01-01"] }]);
        },
        &["expire", "/tls/cert.pem (2027-01-01)"],
    ),
    ("few open files", |facts| set(&mut facts.nodes, "/0/fd_total", json!(1024)), &["few files", "a (1024)"]),
    (
        "a node left drained",
        |facts| set(&mut facts.nodes, "/0/being_drained", json!(true)),
        &["drained", "a"],
    ),
    ("clocks apart", |facts| facts.clocks.push(("c".to_owned(), 40)), &["differ by 63 s", "c is behind a"]),
];

#[test]
fn each_staged_trouble_is_named_alone() {
    for (name, stage, words) in STAGED {
        let found = staged(stage);
        assert_eq!(found.len(), 1, "{name}: {found:?}");
        for word in *words {
            assert!(found.iter().all(|what| what.contains(word)), "{name}: {word}: {found:?}");
        }
    }
}

#[test]
fn names_are_shown_and_do_nothing_else() {
    let mut facts = healthy();
    set(&mut facts.queues, "/0/consumers", json!(0));
    set(&mut facts.queues, "/0/name", json!("\u{1b}[2J"));
    assert!(written(&all(&facts)).contains("\\u{1b}[2J (5 messages)"));
}

#[test]
fn times_of_http_are_read() {
    for (date, clock) in [
        ("Thu, 01 Jan 1970 00:00:00 GMT", Some(0)),
        ("Tue, 29 Feb 2000 12:30:01 GMT", Some(951_827_401)),
        ("Tue, 22 Dec 2026 02:00:00 GMT", Some(1_797_904_800)),
        ("yesterday", None),
    ] {
        assert_eq!(seconds(date), clock, "{date}");
    }
}

#[derive(clap::Parser)]
struct Line {
    #[command(flatten)]
    connection: Connection,
}

#[test]
fn who_cannot_ask_is_told_why() {
    let line = Line::try_parse_from(["doctor", "--node", "http://b.example:15672"]).unwrap();
    for (failure, words) in [
        (
            Failure::NotAllowed("User can only log in via localhost".to_owned()),
            "the user guest from another machine",
        ),
        (Failure::NotAllowed("Login failed".to_owned()), "not this password"),
        (Failure::NotAllowed("Not monitor user".to_owned()), "not tell this user enough: Not monitor user"),
        (Failure::Refused { status: 500, reason: "broken".to_owned() }, "no answer of use"),
    ] {
        let what = unasked(&line.connection, &failure).what;
        assert!(what.contains("http://b.example:15672") && what.contains(words), "{what}");
    }
}
