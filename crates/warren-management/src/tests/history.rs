//! Tests of the routes for queue history and deleted queues.

use serde_json::{Value, json};
use time::OffsetDateTime;

use super::routes::take_audit_log;
use crate::testing::Client;

const HISTORY: &str = "/api/warren/queues/%2F/hello/history";
const REPLAY: &str = "/api/warren/queues/%2F/hello/history/replay";

fn now_ms() -> u64 {
    (OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000_000) as u64
}

#[tokio::test]
async fn an_entry_is_a_browsed_message_with_its_cause() {
    let client = Client::of("guest");
    let query =
        "search=a%20b&since=7&until=1970-01-01T00:00:09Z&reason=acked,deleted&from=2&count=99999&truncate=5";
    let entry = json!({
        "position": 11, "state": "removed", "exchange": "", "routing_key": "", "redelivered": false,
        "properties": { "headers": {} }, "payload": "job", "payload_encoding": "string", "payload_bytes": 3,
        "truncated": false, "due_at": null, "message_key": null, "reason": "acked", "arrived_at": 100,
        "removed_at": 200, "deliveries": 2, "user": "ann", "consumer": null, "dead_letter_exchange": null,
        "connection": null, "client_name": null, "host": null, "operation": null, "original_position": 4, "queue_id": 6,
        "parked": null,
    });
    let reply = client.get(&format!("{HISTORY}?{query}")).await;
    assert_eq!(reply.body, json!({ "messages": [entry], "next": 12, "searched": 3 }));
    client.get(&format!("{HISTORY}?search=&since=&reason=")).await;
    let defaults = format!("look None None ffffffff b\"\" 0 50 {}", u64::MAX);
    assert_eq!(client.changes(), ["look Some(7) Some(9000) 241 b\"a b\" 2 10000 5", &defaults]);
}

#[tokio::test]
async fn a_deleted_queue_has_a_history_and_an_unknown_one_is_not_found() {
    for (method, resource) in [
        ("GET", "history"),
        ("GET", "history/summary"),
        ("DELETE", "history"),
        ("POST", "history/replay"),
        ("POST", "undelete"),
    ] {
        for (queue, status) in [("gone", 200), ("none", 404), ("orphan", 503)] {
            let path = format!("/api/warren/queues/%2F/{queue}/{resource}");
            assert_eq!(Client::of("guest").send(method, &path, "").await.status, status, "{method} {path}");
        }
    }
}

#[tokio::test]
async fn a_summary_counts_each_reason_once_per_interval() {
    let client = Client::of("guest");
    let reply = client.get(&format!("{HISTORY}/summary?since=100&interval=10&intervals=5000")).await;
    let expected = json!({
        "enabled": true, "ttl": 60_000, "max_bytes": 1000, "messages": 8, "bytes": 24, "oldest_at": 200,
        "newest_at": null,
        "last_purge_at": null, "since": 100, "interval": 10, "intervals": 1000,
        "removals": [
            { "time": 100, "reason": "deleted", "messages": 4 },
            { "time": 100, "reason": "moved", "messages": 2 },
            { "time": 110, "reason": "deleted", "messages": 2 },
        ],
    });
    assert_eq!(reply.body, expected);
    // `warren history` reads the node's time from the last of these.
    for (query, age_ms, interval) in
        [("", 3_599_999, 60_000), ("since=2h", 7_200_000, 120_001), ("interval=1&intervals=1", 0, 1)]
    {
        let before = now_ms();
        let summary = client.get(&format!("{HISTORY}/summary?{query}")).await.body;
        assert!((before..=now_ms()).contains(&(summary["since"].as_u64().unwrap() + age_ms)), "{query}");
        assert_eq!(summary["interval"], interval, "{query}");
    }
}

#[tokio::test]
async fn a_malformed_or_unknown_parameter_is_named_and_changes_nothing() {
    let client = Client::of("guest");
    for (method, rest, body, named) in [
        ("GET", "?reason=acked,lost", "", "'lost'"),
        ("GET", "?since=yesterday", "", "since 'yesterday'"),
        ("GET", "?reasons=acked", "", "'reasons'"),
        ("GET", "?since=1m&until=2h", "", "since is later than until"),
        ("DELETE", "?since=1m&until=2h", "", "since is later than until"),
        ("POST", "/replay", r#"{"since":2,"until":1}"#, "since is later than until"),
        ("POST", "/replay", r#"{"to":""}"#, "invalid to"),
        ("GET", "/summary?interval=0", "", "interval '0'"),
        ("DELETE", "?serach=alice", "", "'serach'"),
        ("DELETE", "?host=", "", "invalid host"),
        ("DELETE", "?entry=last", "", "entry 'last'"),
        ("DELETE", "", r#"{"operation":null}"#, "invalid operation"),
        ("POST", "/replay", r#"{"from":"6-9-7-0-1-0-1-1"}"#, "invalid from"),
        ("DELETE", "?until=-1", "", "until '-1'"),
        ("DELETE", "?dry_run", "", "dry_run ''"),
        ("DELETE", "?reason=,", "", "reason ''"),
        ("DELETE", "", r#"{"search":4711}"#, "search '4711'"),
        ("POST", "/replay", r#"{"dryrun":true}"#, "'dryrun'"),
        ("POST", "/replay", r#"{"reason":["acked",7]}"#, "reason '7'"),
        ("POST", "/replay", r#"{"from":9}"#, "from '9'"),
        ("POST", "/replay", r#"{"to":{"exchange":"logs","routing_key":"q"}}"#, "invalid to"),
    ] {
        let reply = client.send(method, &format!("{HISTORY}{rest}"), body).await;
        assert_eq!(reply.status, 400, "{rest} {body}");
        assert!(reply.body["reason"].as_str().unwrap().contains(named), "{}", reply.body);
    }
    assert_eq!(client.changes(), [""; 0]);
}

#[tokio::test]
async fn an_erasure_ends_at_the_current_time_and_takes_filters_from_the_body_too() {
    let (client, before) = (Client::of("guest"), now_ms());
    let reply = client.send("DELETE", &format!("{HISTORY}?from=3"), r#"{"search":"x"}"#).await.body;
    let until = reply["until"].as_u64().unwrap();
    assert!((before..=now_ms()).contains(&until));
    assert_eq!(reply, json!({ "erased": 2, "searched": 3, "next": null, "until": until }));
    assert_eq!(client.changes(), [format!("erase guest hello None Some({until}) ffffffff b\"x\" 3")]);
}

#[tokio::test]
async fn a_replay_reports_its_progress_and_the_entries_that_did_not_fit() {
    let client = Client::of("guest");
    let body =
        r#"{"until":5,"from":"6-9-7","reason":["acked","purged"],"to":{"exchange":"","routing_key":"q"}}"#;
    assert_eq!(
        client.send("POST", &format!("{REPLAY}?since=3&until=1h"), body).await.body,
        json!({ "replayed": 2, "skipped": 1, "oversized": 3, "superseded": 8, "missing": 4, "refused": 0, "left": 7, "next": "6-9-7", "until": 5,
            "lost": 1, "duplicates": 6, "operations": 2, "complete_since": null })
    );
    assert_eq!(
        client.send("POST", REPLAY, r#"{"to":"full","reason":[],"until":7}"#).await.body,
        json!({ "replayed": 2, "skipped": 1, "oversized": 3, "superseded": 8, "missing": 4, "refused": 7, "left": 0, "next": null, "until": 5,
            "lost": 1, "duplicates": 6, "operations": 2, "complete_since": null })
    );
    let expected = [
        r#"replay guest hello Some(3) Some(5) 21 b"" Some("q") Some("6-9-7")"#,
        r#"replay guest hello None Some(7) 0 b"" Some("full") None"#,
    ];
    assert_eq!(client.changes(), expected);
}

#[tokio::test]
async fn changes_are_audited_without_the_search_text_and_dry_runs_are_not() {
    let client = Client::of("guest");
    for (method, path, body, logged) in [
        ("DELETE", "hello/history?search=alice&until=5", "", "2 entries erased; until 5; with a search"),
        ("DELETE", "orphan/history?search=alice", "", "failed; unknown number of entries erased"),
        (
            "POST",
            "hello/history/replay?reason=deleted",
            r#"{"search":"alice"}"#,
            "to 'hello'; reason deleted;",
        ),
        ("POST", "gone/undelete", "", "2 messages restored"),
        ("DELETE", "hello/history?dry_run=true", "", ""),
        ("POST", "hello/history/replay", r#"{"dry_run":true}"#, ""),
        ("POST", "hello/history/replay?dry_run=true", r#"{"dry_run":false}"#, ""),
    ] {
        take_audit_log();
        client.send(method, &format!("/api/warren/queues/%2F/{path}"), body).await;
        let log = take_audit_log();
        assert_eq!(log.contains("changed"), !logged.is_empty(), "{path}: {log}");
        assert!(log.contains(logged) && !log.contains("alice"), "{path}: {log}");
    }
    assert_eq!(client.changes().len(), 3);
}

#[tokio::test]
async fn a_deleted_queue_is_restored_by_its_id() {
    let client = Client::of("guest");
    let reply = client.send("POST", "/api/warren/queues/%2F/gone/undelete", r#"{"queue_id":20}"#).await;
    let expected = json!({
        "queue_id": 20, "created": true, "bindings": 1,
        "lost_bindings": [{ "source": "logs", "routing_key": "k", "arguments": {} }],
        "replayed": 2, "skipped": 1, "oversized": 3, "superseded": 8, "missing": 4, "refused": 0, "left": 7, "next": "6-9-7",
        "duplicates": 6,
    });
    assert_eq!(reply.body, expected);
    assert_eq!(client.changes(), ["undelete guest gone Some(20) None"]);
}

#[tokio::test]
async fn deleted_queues_are_listed_only_to_users_who_may_read_them() {
    let gone = json!({
        "vhost": "/", "name": "gone", "queue_id": 20, "type": "classic", "arguments": {}, "bindings": 0,
        "deleted_at": 1, "deleted_by": "ann", "expires_at": 2,
    });
    // `guest` is an administrator without permissions in `other`, and `ann` has no read permission.
    for (user, vhost, expected) in [
        ("guest", "", vec![gone.clone()]),
        ("guest", "/%2F", vec![gone]),
        ("guest", "/other", vec![]),
        ("ann", "", vec![]),
        ("mon", "", vec![]),
    ] {
        let reply = Client::of(user).get(&format!("/api/warren/deleted-queues{vhost}")).await;
        assert_eq!(reply.body, Value::Array(expected), "{user} {vhost}");
    }
}
