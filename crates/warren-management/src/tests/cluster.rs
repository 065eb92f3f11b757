//! Tests that need several nodes.

use axum::http::header;
use serde_json::{Value, json};

use super::routes::take_audit_log;
use crate::prometheus::View;
use crate::testing::{TestNode, assert_includes, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_every_node_are_listed() {
    let [a, b, _c] = &TestNode::cluster(3).await;
    let (mut consumer, ann) = (a.connect("guest").await, b.connect("ann").await);
    consumer.consume("hello").await;
    let client = a.client("guest");
    client
        .wait_for("/api/connections?sort=node", json!([{ "node": "warren@a" }, { "node": "warren@b" }]))
        .await;
    let channels =
        json!([{ "messages_unacknowledged": 1, "confirm": true }, { "name": format!("{} (1)", ann.name) }]);
    client.wait_for("/api/channels?sort=node", channels).await;
    a.client("ann").wait_for("/api/channels", json!([{ "user": "ann" }])).await;
    let channel = format!("/api/channels/{}%20(1)", consumer.segment());
    b.client("guest").wait_for(&channel, json!({ "consumer_details": [{ "consumer_tag": "ctag1" }] })).await;
    client.wait_for(&format!("/api/connections/{}/channels", ann.segment()), json!([{ "number": 1 }])).await;
    assert_eq!(client.get("/api/channels/none").await.status, 404);
    client.wait_for("/api/consumers", json!([{ "queue": { "name": "hello", "vhost": "/" } }])).await;
    assert_eq!(client.get("/api/consumers/other").await.body, json!([]));
    client.wait_for("/api/connections/username/ann", json!([{ "node": "warren@b" }])).await;
    assert_eq!(client.send("DELETE", "/api/connections/username/ann", "").await.status, 204);
    assert!(ann.close_reason().await.ends_with("Closed via management plugin"));
    client.wait_for("/api/connections", json!([{ "user": "guest" }])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_the_replicas_and_only_the_leader_counts_a_queue() {
    let nodes = TestNode::cluster(3).await;
    for node in &nodes {
        let client = node.client("guest");
        let queue = json!({ "state": "running", "messages": 3 });
        let queue = client.wait_for("/api/queues/%2F/hello", queue).await;
        assert_eq!(queue["members"].as_array().unwrap().len(), 3, "{queue}");
        // Only the leader knows the lag of its two followers.
        eventually(async || {
            let shards = client.get("/api/warren/shards").await.body;
            assert_includes(
                &shards,
                json!([{ "name": "metadata", "shard": null }, { "name": "1", "shard": 1 }]),
            );
            let (lag, leader) = (shards[1]["lag"].as_object().unwrap(), shards[1]["leader"].as_str());
            let is_reported = lag.len() == 2 && leader.is_some_and(|leader| !lag.contains_key(leader));
            if is_reported { Ok(()) } else { Err(shards.to_string()) }
        })
        .await;
        client.wait_for("/api/queues/quorum/%2F/hello/status", json!([{}, {}, {}])).await;
    }
    eventually(async || {
        let mut counts = Vec::new();
        for node in &nodes {
            let page = node.metrics(View::Aggregated).await;
            let count =
                |name: &str| page.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
            counts.push(
                [count("warren_queues "), count("warren_queue_messages_ready "), count("warren_shards_led ")]
                    .map(Option::unwrap),
            );
        }
        counts.sort_unstable();
        if counts == [[0, 0, 0], [0, 0, 0], [3, 3, 1]] { Ok(()) } else { Err(format!("{counts:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_node_has_its_own_plugins_limits_and_alarms() {
    let [a, b, _c] = &TestNode::cluster(3).await;
    let client = a.client("mon");
    b.management.remove_listeners("http");
    b.management.add_listener("mqtt/ssl", ([127, 0, 0, 1], 8883).into(), None);
    let limits = json!({ "memory_high_watermark": 1, "disk_free_limit": 1_u64 << 60 });
    b.operator().call("PUT", "/api/warren/nodes/warren@b/settings", limits).await;

    let healthy = json!({ "enabled_plugins": ["rabbitmq_management", "rabbitmq_shovel"], "mem_alarm": false,
        "disk_free_alarm": false, "mem_limit": 1_u64 << 40 });
    let alarmed = json!({ "name": "warren@b", "enabled_plugins": ["rabbitmq_mqtt", "rabbitmq_shovel"],
        "mem_alarm": true, "disk_free_alarm": true, "mem_limit": 1 });
    client.wait_for("/api/nodes?sort=name", json!([healthy, alarmed, healthy])).await;
    client.wait_for("/api/nodes/rabbit@b", alarmed).await;
    client.wait_for("/api/nodes/warren@b/memory", json!({ "memory": { "total": {} } })).await;
    assert_eq!(client.get("/api/nodes/rabbit@127.0.0.1").await.status, 404, "the name is ambiguous");

    let reply = client.get("/api/health/checks/alarms").await;
    assert_eq!((reply.status.as_u16(), &reply.body["status"]), (503, &json!("failed")));
    assert_eq!(
        reply.body["alarms"],
        json!([{ "node": "warren@b", "resource": "disk" }, { "node": "warren@b", "resource": "memory" }])
    );
    assert_eq!(client.get("/api/health/checks/local-alarms").await.body, json!({ "status": "ok" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stopped_node_costs_a_copy_and_a_tolerated_failure() {
    let [a, b, c] = TestNode::cluster(3).await;
    let (client, redundancy) = (a.client("guest"), "/api/warren/redundancy");
    let shard = json!({ "queues": 3, "copies": 3, "wanted_copies": 3, "unsound": [], "move": null });
    client.wait_for("/api/warren/shards", json!([{ "queues": null, "copies": 3 }, shard])).await;
    client.wait_for(redundancy, json!({ "tolerated_failures": 1 })).await;
    a.wait_for_metrics(|| View::Aggregated, &["warren_tolerated_failures 1"]).await;
    drop(c);
    let shard = json!({ "copies": 2, "wanted_copies": 3, "unsound": ["warren@c"] });
    client.wait_for("/api/warren/shards", json!([shard, shard])).await;
    client.wait_for(redundancy, json!({ "tolerated_failures": 0 })).await;
    drop(b);
    client.wait_for(redundancy, json!({ "tolerated_failures": null, "limited_by": ["metadata", "1"] })).await;
    let lines = ["warren_tolerated_failures 0", "warren_shard_copies{shard=\"1\"} 1"];
    a.wait_for_metrics(|| View::Aggregated, &lines).await;
}

/// Stops `warren@b` and `warren@c`, and waits until `warren@a` has detected it.
async fn without_a_majority() -> TestNode {
    let [a, b, c] = TestNode::cluster(3).await;
    drop((c, b));
    let reason = "this node is not in contact with a majority of the cluster";
    a.anonymous().wait_for("/health/ready", json!({ "status": "failed", "reason": reason })).await;
    a
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_cluster_checks_report_the_cause() {
    let [a, b, c] = TestNode::cluster(3).await;
    let client = a.client("guest");
    let critical = "/api/health/checks/node-is-quorum-critical";
    client.wait_for(critical, json!({ "status": "ok" })).await;
    drop(c);
    let shard = json!({ "name": "shard 1", "type": "shard" });
    client.wait_for(critical, json!({ "status": "failed", "queues": [{ "name": "metadata" }, shard] })).await;
    assert_eq!(client.get(critical).await.status, 503);
    assert_eq!(client.get("/api/nodes/warren@c/memory").await.body["memory"], "not_available");
    assert_eq!(client.get("/api/auth/attempts/warren@c").await.status, 503);

    drop(b);
    let reason = "this node is not in contact with a majority of the cluster";
    for path in
        ["/health/ready", "/api/health/checks/ready-to-serve-clients", "/api/health/checks/is-in-service/"]
    {
        a.anonymous().wait_for(path, json!({ "status": "failed", "reason": reason })).await;
        assert_eq!(a.anonymous().get(path).await.status, 503, "{path}");
    }
    a.wait_for_metrics(|| View::Aggregated, &["warren_ready 0"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_whose_only_replica_is_down_has_no_leader() {
    let mut nodes = Vec::from(TestNode::cluster(1).await);
    let shards = nodes[0].operator().get("/api/warren/shards").await.body;
    nodes.retain(|node| shards[1]["members"][0] != node.node().admin().node_name());
    let check = "/api/health/checks/quorum-queues-without-elected-leaders/all-vhosts";
    let expected = json!({ "status": "failed", "queues": [{ "name": "shard 1", "type": "shard" }] });
    nodes[0].client("guest").wait_for(check, expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_worst_problem_decides_the_clusters_state() {
    let a = without_a_majority().await;
    let verdict = eventually(async || {
        let verdict = a.client("guest").get("/api/warren/verdict").await.body;
        let reasons = Vec::from_iter(verdict["reasons"].as_array().unwrap().iter().map(|one| &one["text"]));
        let is_complete = ["the majority is lost", "warren@b is unreachable"]
            .iter()
            .all(|text| reasons.contains(&&json!(text)));
        if is_complete { Ok(verdict) } else { Err(verdict.to_string()) }
    })
    .await;
    assert_eq!((&verdict["state"], &verdict["reasons"][0]["state"]), (&json!("failing"), &json!("failing")));
    // The overview shows this list, because a second request could return a newer one than the badge's.
    assert_eq!(verdict["problems"][0]["title"], verdict["reasons"][0]["text"]);
    // Node names require the `monitoring` tag.
    let visible = a.client("ann").get("/api/warren/verdict").await.body.to_string();
    assert!(visible.contains("unreachable") && !visible.contains("warren@b"), "{visible}");
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_without_a_majority_are_listed_and_refuse_changes() {
    let a = without_a_majority().await;
    let client = a.client("guest");
    client.wait_for("/api/queues/%2F/shallow", json!({ "state": "minority" })).await;
    client.wait_for("/api/queues?only=needs_attention", json!([{}, {}, {}])).await;
    let unknown = client.wait_for("/api/warren/queues?only=unknown", json!({ "items": [{}, {}, {}] })).await;
    assert_eq!(unknown["items"][0].get("messages"), None::<&Value>);
    let refused = client.send("DELETE", "/api/queues/%2F/hello/contents", "").await;
    assert_eq!(refused.status, 503, "{}", refused.body);
    // A request without a response may have taken effect, so it is audited.
    take_audit_log();
    let get = r#"{"count":1,"ackmode":"ack_requeue_false","encoding":"auto"}"#;
    assert_eq!(client.send("POST", "/api/queues/%2F/hello/get", get).await.status, 503);
    assert!(take_audit_log().contains("failed; unknown number of messages fetched"));
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_are_stored_locally_without_a_quorum() {
    let a = without_a_majority().await;
    let own = a.anonymous().with_header("x-warren-pages", "1");
    assert_eq!(own.get("/api/session").await.status, 204, "no session");
    let wrong = own.send("POST", "/api/session", r#"{"name":"guest","password":"x"}"#).await;
    assert_eq!((wrong.status.as_u16(), wrong.headers.contains_key(header::WWW_AUTHENTICATE)), (401, false));
    let login = own.send("POST", "/api/session", r#"{"name":"guest","password":"guest"}"#).await;
    assert_eq!(login.body, json!({ "name": "guest", "tags": ["administrator"], "is_internal_user": true }));
    let cookie = login.headers[header::SET_COOKIE].to_str().unwrap().split(';').next().unwrap().to_owned();

    let logged_in = own.with_header("cookie", &format!("other=1; {cookie}"));
    assert_eq!(logged_in.get("/api/whoami").await.body["name"], "guest");
    assert_eq!(logged_in.send("DELETE", "/api/auth/attempts/warren@a", "").await.status, 204);
    assert_eq!(logged_in.send("DELETE", "/api/session", "").await.status, 204);
    assert_eq!(logged_in.get("/api/session").await.status, 204, "no session after the logout");
    // The other nodes may know the cookie.
    assert_eq!(logged_in.get("/api/whoami").await.status, 503);
}
