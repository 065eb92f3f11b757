//! Tests of the routes under `/api/standby`.

use serde_json::json;

use crate::testing::{TestNode, assert_includes};

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_change_nothing() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let before = node.state().await;
    for (step, body) in [
        ("offer", json!({ "addresses": "east:25672" })),
        ("offer", json!({ "addresses": [1] })),
        ("offer", json!({ "max_lag_ms": 0 })),
        ("accept", json!({ "token": "?" })),
        ("follow", json!({})),
        ("promote", json!({ "forced": true })),
        ("promote", json!({ "request_id": "x".repeat(65) })),
        ("replay", json!({ "messages": 1 })),
    ] {
        let reply = client.send("POST", &format!("/api/standby/{step}"), body.to_string()).await;
        assert_eq!(reply.status, 400, "{step} {body}");
    }
    assert_eq!(node.state().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_promotion_runs_once() {
    let primary = TestNode::empty(|_| ()).await;
    let standby = primary.start_standby().await;
    let promote = async |id: &str| {
        let body = json!({ "force": true, "request_id": id }).to_string();
        standby.operator().send("POST", "/api/standby/promote", body).await
    };
    for _ in 0..2 {
        assert_includes(&promote("a").await.body, json!({ "role": "primary", "epoch": 2 }));
    }
    assert_eq!(promote("b").await.status, 400, "a new request finds a primary");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_reports_failures_by_their_index_in_the_request() {
    let node = TestNode::start().await;
    let message = |queue: &str, properties: &str| {
        json!({ "vhost": "/", "queue": queue, "exchange": "", "routing_key": "k", "payload": "x",
            "payload_encoding": "string", "properties_base64": properties })
    };
    let messages = [message("hello", "?"), message("hello", "AAA="), message("gone", "AAA=")];
    let client = node.client("guest");
    let reply = client.send("POST", "/api/standby/replay", json!({ "messages": messages }).to_string()).await;
    let failed = json!([{ "index": 0, "reason": "properties_base64 is not base64" }, { "index": 2 }]);
    assert_includes(&reply.body["failed"], failed);
    assert_eq!(client.get("/api/queues/%2F/hello").await.body["messages"], 4);
}
