//! Tests of the routes for queue history and deleted queues.

use std::time::SystemTime;

use serde_json::{Value, json};

use super::routes::take_audit_log;
use crate::testing::{Client, TestNode, assert_includes};

const HISTORY: &str = "/api/warren/queues/%2F/jobs/history";
const REPLAY: &str = "/api/warren/queues/%2F/jobs/history/replay";

/// Declares a queue that keeps a history, and publishes `alice` and `bob` to it.
async fn declare(node: &TestNode, queue: &str) -> Client {
    let client = node.client("guest");
    let policy = json!({ "pattern": "^(jobs|gone)$", "apply-to": "queues", "definition": { "history-ttl": 3_600_000 } });
    client.call("PUT", "/api/policies/%2F/history", policy).await;
    client.call("PUT", &format!("/api/queues/%2F/{queue}"), json!({ "durable": true })).await;
    client.publish(queue, b"alice").await;
    client.publish(queue, b"bob").await;
    client
}

/// Creates the queue `jobs`, whose history has the acked message `alice` and the purged message `bob`.
async fn with_history(node: &TestNode) -> Client {
    let client = declare(node, "jobs").await;
    let ack = json!({ "count": 1, "ackmode": "ack_requeue_false", "encoding": "auto" });
    client.call("POST", "/api/queues/%2F/jobs/get", ack).await;
    client.wait_for(HISTORY, json!({ "messages": [{}] })).await;
    client.call("DELETE", "/api/queues/%2F/jobs/contents", json!({})).await;
    client.wait_for(HISTORY, json!({ "messages": [{}, {}] })).await;
    client
}

/// Deletes the queue `gone`, which has two messages and a binding to `logs`.
async fn with_deleted_queue(node: &TestNode) -> Client {
    let client = declare(node, "gone").await;
    client.call("POST", "/api/bindings/%2F/e/logs/q/gone", json!({ "routing_key": "k" })).await;
    client.call("DELETE", "/api/queues/%2F/gone", json!({})).await;
    client.wait_for("/api/warren/queues/%2F/gone/history", json!({ "messages": [{}, {}] })).await;
    client
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_is_a_browsed_message_with_its_cause() {
    let node = TestNode::start().await;
    let client = with_history(&node).await;

    let page = client
        .get(&format!("{HISTORY}?search=lic&since=1h&reason=acked,deleted&count=99999&truncate=3"))
        .await;
    let entry = json!({
        "state": "removed", "exchange": "", "routing_key": "jobs", "properties": { "headers": {} },
        "payload": "ali", "payload_encoding": "string", "payload_bytes": 5, "truncated": true, "due_at": null,
        "message_key": null, "reason": "acked", "deliveries": 1, "user": "guest", "consumer": null,
        "dead_letter_exchange": null, "operation": null, "parked": null,
    });
    assert_includes(&page.body, json!({ "messages": [entry], "next": null }));
    let entry = &page.body["messages"][0];
    assert!(entry["arrived_at"].as_u64().unwrap() <= entry["removed_at"].as_u64().unwrap(), "{entry}");
    let next = client.get(&format!("{HISTORY}?count=1")).await.body["next"].clone();
    for (query, expected) in [
        ("search=&since=&reason=", json!([{ "payload": "alice" }, { "payload": "bob" }])),
        ("reason=purged", json!([{ "payload": "bob" }])),
        (format!("from={next}").as_str(), json!([{ "payload": "bob" }])),
        ("since=7&until=1970-01-01T00:00:09Z", json!([])),
    ] {
        assert_includes(&client.get(&format!("{HISTORY}?{query}")).await.body["messages"], expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_queue_has_a_history_and_an_unknown_one_is_not_found() {
    let node = TestNode::start().await;
    let client = with_deleted_queue(&node).await;
    for (method, resource, body) in [
        ("GET", "history", ""),
        ("GET", "history/summary", ""),
        ("POST", "history/replay", r#"{"to":"shallow"}"#),
        ("DELETE", "history", ""),
        ("POST", "undelete", ""),
    ] {
        for (queue, status) in [("gone", 200), ("none", 404)] {
            let path = format!("/api/warren/queues/%2F/{queue}/{resource}");
            assert_eq!(client.send(method, &path, body).await.status, status, "{method} {path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_summary_counts_the_entries_by_reason() {
    let node = TestNode::start().await;
    let client = with_history(&node).await;
    let reply = client.get(&format!("{HISTORY}/summary?since=1h&interval=86400000&intervals=5000")).await;
    let expected = json!({
        "enabled": true, "ttl": 3_600_000, "messages": 2, "interval": 86_400_000, "intervals": 1000,
        "removals": [{ "reason": "acked", "messages": 1 }, { "reason": "purged", "messages": 1 }],
    });
    assert_includes(&reply.body, expected);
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

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_or_unknown_parameter_is_named_and_changes_nothing() {
    let node = TestNode::start().await;
    let client = with_history(&node).await;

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
    assert_includes(&client.get(HISTORY).await.body, json!({ "messages": [{}, {}] }));
    assert_eq!(client.get("/api/queues/%2F/jobs").await.body["messages"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_ends_at_the_newest_entry_and_takes_filters_from_the_body_too() {
    let node = TestNode::start().await;
    let client = with_history(&node).await;

    let newest = client.get(&format!("{HISTORY}/summary")).await.body["newest_at"].clone();
    let reply =
        client.call("DELETE", &format!("{HISTORY}?reason=acked,purged"), json!({ "search": "bob" })).await;
    assert_includes(&reply, json!({ "erased": 1, "next": null, "until": newest }));
    assert_includes(&client.get(HISTORY).await.body, json!({ "messages": [{ "payload": "alice" }] }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_reports_its_progress_and_the_entries_that_did_not_fit() {
    let node = TestNode::start().await;
    let client = with_history(&node).await;

    let to = json!({ "exchange": "", "routing_key": "shallow" });
    let replay = json!({ "reason": ["acked", "purged"], "to": to });
    let done = client.call("POST", &format!("{REPLAY}?since=1h"), replay.clone()).await;
    assert_includes(&done, json!({ "replayed": 2, "skipped": 0, "refused": 0, "left": 0, "next": null }));
    assert_includes(&client.call("POST", REPLAY, replay).await, json!({ "replayed": 0, "skipped": 2 }));
    assert_eq!(client.call("POST", REPLAY, json!({ "reason": [] })).await["replayed"], 0);

    let arguments = json!({ "x-max-length": 1, "x-overflow": "reject-publish" });
    client.call("PUT", "/api/queues/%2F/full", json!({ "durable": true, "arguments": arguments })).await;
    let stopped = client.call("POST", REPLAY, json!({ "to": "full" })).await;
    assert_includes(&stopped, json!({ "replayed": 1, "refused": 1, "left": 0 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_audited_without_the_search_text_and_dry_runs_are_not() {
    let node = TestNode::start().await;
    let client = with_history(&node).await;
    with_deleted_queue(&node).await;
    for (method, path, body, logged) in [
        ("DELETE", "jobs/history?dry_run=true", "", ""),
        ("POST", "jobs/history/replay", r#"{"dry_run":true}"#, ""),
        ("POST", "jobs/history/replay?dry_run=true", r#"{"dry_run":false}"#, ""),
        (
            "POST",
            "jobs/history/replay?reason=acked",
            r#"{"search":"alice"}"#,
            "1 messages replayed to 'jobs'; reason acked;",
        ),
        ("DELETE", "jobs/history?search=alice&until=5", "", "0 entries erased; until 5; with a search"),
        ("DELETE", "jobs/history?search=alice", "", "1 entries erased; until"),
        ("POST", "gone/undelete", "", "2 messages restored"),
    ] {
        take_audit_log();
        client.send(method, &format!("/api/warren/queues/%2F/{path}"), body).await;
        let log = take_audit_log();
        assert_eq!(log.contains("changed"), !logged.is_empty(), "{path}: {log}");
        assert!(log.contains(logged) && !log.contains("alice"), "{path}: {log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_queue_is_restored_by_its_id() {
    let node = TestNode::start().await;
    let client = with_deleted_queue(&node).await;

    client.call("DELETE", "/api/exchanges/%2F/logs", json!({})).await;
    let id = client.get("/api/warren/deleted-queues").await.body[0]["queue_id"].as_u64().unwrap();
    let path = "/api/warren/queues/%2F/gone/undelete";
    assert_eq!(client.send("POST", path, json!({ "queue_id": id + 1 }).to_string()).await.status, 404);
    let expected = json!({
        "queue_id": id, "created": true, "bindings": 0,
        "lost_bindings": [{ "source": "logs", "routing_key": "k", "arguments": {} }],
        "replayed": 2, "skipped": 0, "oversized": 0, "superseded": 0, "missing": 0, "refused": 0, "left": 0,
        "next": null, "duplicates": 0,
    });
    assert_eq!(client.call("POST", path, json!({ "queue_id": id })).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_queues_are_listed_only_to_users_who_may_read_them() {
    let node = TestNode::start().await;
    let client = with_deleted_queue(&node).await;
    let policy = json!({ "pattern": ".*", "apply-to": "queues", "definition": { "history-ttl": 3_600_000 } });
    client.call("PUT", "/api/policies/other/history", policy).await;
    client.call("DELETE", "/api/queues/other/theirs", json!({})).await;
    node.operator().wait_for("/api/warren/deleted-queues/other", json!([{ "name": "theirs" }])).await;
    let gone =
        json!({ "vhost": "/", "name": "gone", "type": "classic", "bindings": 1, "deleted_by": "guest" });
    // `guest` is an administrator without permissions in `other`, and `ann` has no read permission.
    for (user, vhost, expected) in [
        ("guest", "", vec![gone.clone()]),
        ("guest", "/%2F", vec![gone]),
        ("guest", "/other", vec![]),
        ("ann", "", vec![]),
        ("mon", "", vec![]),
    ] {
        let reply = node.client(user).get(&format!("/api/warren/deleted-queues{vhost}")).await;
        assert_includes(&reply.body, Value::Array(expected));
    }
}
