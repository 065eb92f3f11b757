//! Tests of the requests that RabbitMQ's tools send, and of the formats that they expect.

use serde_json::{Value, json};

use crate::testing::{TestNode, assert_includes};

fn body(name: &str, password: &str) -> String {
    format!("username={name}&password={password}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_reports_message_counters_and_rates() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let mut consumer = node.connect("guest").await;
    consumer.consume("hello").await;
    consumer.ack_first().await;
    let counters = json!({ "message_stats": { "publish": 3, "deliver_get": 2, "ack": 1 } });
    let queue = client.wait_for("/api/queues/%2F/hello", counters).await;
    for rate in ["/message_stats/publish_details", "/message_stats/deliver_get_details", "/messages_details"]
    {
        assert!(queue.pointer(rate).unwrap()["rate"].is_f64(), "{rate} in {queue}");
    }
    let hello = json!({ "name": "hello", "message_stats": { "publish": 3 } });
    let columns =
        client.wait_for("/api/queues/%2F?columns=name,message_stats.publish", json!([hello, {}])).await;
    assert_eq!(columns[0], hello);
    assert_eq!(client.get("/api/queues/%2F/shallow").await.body.get("message_stats"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_reports_publisher_counters_and_churn() {
    let node = TestNode::start().await;
    let mut publisher = node.connect("guest").await;
    publisher.publish("logs", "a/b", "four").await;
    let expected = json!({
        "message_stats": { "publish": 4, "publish_details": {}, "confirm": 4, "disk_writes": 0 },
        "churn_rates": { "connection_created": 1 },
    });
    let overview = node.client("guest").wait_for("/api/overview", expected).await;
    let listeners = overview["listeners"].as_array().unwrap();
    assert_eq!((&listeners[0]["protocol"], &listeners[0]["port"]), (&json!("amqp"), &json!(5672)));
    assert_eq!(overview["contexts"][0]["port"], "15672");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_login_returns_a_token() {
    let node = TestNode::start().await;
    let client = node.anonymous();
    let reply = client.send("POST", "/api/login", body("guest", "guest")).await;
    assert_eq!(
        reply.body,
        json!({ "token": { "type": "basic", "value": "Z3Vlc3Q6Z3Vlc3Q=" },
            "user": { "name": "guest", "tags": ["administrator"], "is_internal_user": true } })
    );
    for wrong in [body("guest", "wrong"), "username=guest".to_owned(), String::new()] {
        assert_eq!(client.send("POST", "/api/login", wrong.clone()).await.status, 401, "{wrong}");
    }
    assert_eq!(client.send("POST", "/api/login", body("bob", "bob")).await.status, 401, "no tag");
    assert_eq!(client.send("DELETE", "/api/login", "").await.status, 204);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_breakdown_has_every_category() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let memory = client.get("/api/nodes/warren@a/memory").await.body;
    for part in ["connection_readers", "quorum_queue_procs", "metadata_store_ets", "reserved_unallocated"] {
        assert!(memory["memory"][part].is_u64(), "{part} in {memory}");
    }
    assert!(memory["memory"]["total"]["rss"].is_u64());
    assert_eq!(client.get("/api/nodes/warren@a/memory/relative").await.body["memory"]["total"], 100);
    assert_eq!(client.get("/api/nodes/none/memory").await.status, 404);
    assert_eq!(node.client("ann").get("/api/nodes/warren@a/memory").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn feature_flags_are_all_on() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let flags = client.get("/api/feature-flags").await.body;
    let quorum = flags.as_array().unwrap().iter().find(|flag| flag["name"] == "quorum_queue").unwrap();
    assert_eq!((&quorum["state"], &quorum["stability"]), (&json!("enabled"), &json!("required")));
    assert_eq!(client.send("PUT", "/api/feature-flags/quorum_queue/enable", "{}").await.status, 204);
    let unknown = client.send("PUT", "/api/feature-flags/magic/enable", "{}").await;
    assert_eq!((unknown.status.as_u16(), &unknown.body["reason"]), (400, &json!("unsupported")));
    let deprecated = client.get("/api/deprecated-features").await.body;
    assert_eq!(deprecated[0]["deprecation_phase"], "permitted_by_default");
    assert_eq!(client.get("/api/deprecated-features/used").await.body, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_are_reported_as_quorum_status() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let status = client.get("/api/queues/quorum/%2F/hello/status").await.body;
    assert_includes(&status, json!([{ "Node Name": "warren@a", "Raft State": "leader" }]));
    assert!(status[0]["Last Log Index"].as_u64() > Some(0), "{status}");
    assert_eq!(client.get("/api/queues/quorum/%2F/none/status").await.status, 404);
    for (method, path) in [
        ("POST", "/api/queues/quorum/%2F/hello/replicas/add"),
        ("DELETE", "/api/queues/quorum/replicas/on/warren@a/shrink"),
    ] {
        let refused = client.send(method, path, "{}").await;
        assert_eq!((refused.status.as_u16(), &refused.body["error"]), (405, &json!("method_not_allowed")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listeners_are_checked_by_port_and_by_protocol_alias() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let check = |name: &'static str| {
        let client = &client;
        async move { client.get(&format!("/api/health/checks/{name}")).await }
    };
    let protocols = check("protocol-listener/amqp091,http").await;
    assert_eq!(protocols.body, json!({ "status": "ok", "protocols": ["amqp", "http"] }));
    let missing = check("protocol-listener/amqps,amqp").await;
    assert_eq!((missing.status.as_u16(), &missing.body["missing"]), (503, &json!(["amqp/ssl"])));
    let closed = check("port-listener/1").await;
    assert_eq!((&closed.body["missing"], &closed.body["ports"]), (&json!(1), &json!([5672, 15672])));
    assert_eq!(check("port-listener/x").await.body["reason"], "Invalid port");
    // No listener has a certificate.
    assert_eq!(check("certificate-expiration/1/months").await.body, json!({ "status": "ok" }));
    for (path, reason) in [
        ("certificate-expiration/x/days", "Invalid expiration value."),
        (
            "certificate-expiration/1/hours",
            "Time unit not recognised. Supported units: days, weeks, months, years.",
        ),
    ] {
        let reply = check(path).await;
        assert_eq!((reply.status.as_u16(), &reply.body["reason"]), (400, &json!(reason)));
    }
    assert_eq!(client.get("/api/aliveness-test/%2F").await.body, json!({ "status": "ok" }));
    assert_eq!(client.get("/api/aliveness-test/none").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_bodies_get_rabbitmqs_error_messages() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let before = node.state().await;
    let publish = "[{key_missing,routing_key},\n {key_missing,properties},\n {key_missing,payload},\n \
        {key_missing,payload_encoding}]";
    let twice =
        "invalid payload: the request body JSON-decoded to a string. Is the input doubly-JSON-encoded?";
    for (method, path, body, reason) in [
        ("PUT", "/api/users/u", "{}", json!("tags_not_present")),
        ("PUT", "/api/users/u", "null", json!("tags_not_present")),
        ("PUT", "/api/users/u", "\"x\"", json!(twice)),
        ("PUT", "/api/users/u", "[]", json!("not_json")),
        (
            "PUT",
            "/api/users/u",
            r#"{"tags":"","password":"p","password_hash":"aGk="}"#,
            json!("both_password_and_password_hash_are_provided"),
        ),
        ("PUT", "/api/users/u", r#"{"tags":"","password_hash":"s-!"}"#, json!(["not_base64", "s-!"])),
        ("PUT", "/api/queues/%2F/q", r#"{"durable":"maybe"}"#, json!(["not_boolean", "maybe"])),
        ("POST", "/api/exchanges/%2F/amq.default/publish", "{}", json!(publish)),
        ("POST", "/api/queues/%2F/hello/actions", "{}", json!("[{key_missing,action}]")),
        ("POST", "/api/queues/%2F/hello/actions", r#"{"action":"dance"}"#, json!(["unknown", "dance"])),
        (
            "POST",
            "/api/queues/%2F/hello/get",
            r#"{"count":"x","ackmode":"ack_requeue_true","encoding":"auto"}"#,
            json!(["not_integer", "x"]),
        ),
    ] {
        let reply = client.send(method, path, body).await;
        assert_eq!((reply.status.as_u16(), &reply.body["reason"]), (400, &reason), "{method} {path} {body}");
    }
    assert_eq!(node.state().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_rejects_json_gets_406_and_a_405_has_no_body() {
    let node = TestNode::start().await;
    for (accept, status) in [
        ("text/html", 406),
        ("application/json", 200),
        ("text/html, */*;q=0.1", 200),
        ("application/*", 200),
        ("image/png,text/*", 406),
    ] {
        let reply = node.client("guest").with_header("accept", accept).get("/api/whoami").await;
        assert_eq!(reply.status, status, "{accept}");
    }
    let wrong = node.client("guest").send("DELETE", "/api/overview", "").await;
    assert_eq!((wrong.status.as_u16(), wrong.body), (405, Value::Null));
}

/// Listings query the other nodes for stream clients only if the directory has a stream.
#[tokio::test(flavor = "multi_thread")]
async fn the_directory_knows_whether_there_are_streams() {
    let node = TestNode::start().await;
    let admin = node.node().admin();
    let has_streams =
        async || node.management.stats.queues.directory(admin.as_ref()).await.unwrap().has_streams(None);
    assert!(!has_streams().await);
    let stream = json!({ "durable": true, "arguments": { "x-queue-type": "stream" } });
    node.operator().call("PUT", "/api/queues/%2F/stream", stream).await;
    assert!(has_streams().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn unused_features_return_empty_lists() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    for path in ["federation-links", "federation-links/%2F", "stream/connections"] {
        assert_eq!(client.get(&format!("/api/{path}")).await.body, json!([]), "{path}");
    }
    assert_eq!(client.get("/api/federation-links/none").await.status, 404);
    let report = r#"{"component":"shovel","vhost":"/","name":"move","state":"running","node":"warren@a"}"#;
    node.node().admin().report_links(std::sync::Arc::new(move || vec![report.to_owned()]));
    let shovels = client.get("/api/shovels/%2F").await.body;
    assert_eq!(shovels[0]["name"], "move");
    assert_eq!(client.get("/api/shovels/other").await.body, json!([]));
    assert_eq!(client.get("/api/auth/attempts/none").await.status, 404);
}
