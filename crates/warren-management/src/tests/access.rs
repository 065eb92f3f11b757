//! Tests of permissions, protected users and login counters.

use serde_json::json;

use super::names;
use crate::testing::{TestNode, assert_includes, basic};

#[tokio::test(flavor = "multi_thread")]
async fn logins_are_counted_by_protocol_and_by_source_until_reset() {
    let node = TestNode::start().await;
    node.operator().call("DELETE", "/api/auth/attempts/warren@a", json!({})).await;
    let client = node.client("mon").from("10.0.0.7");
    assert_eq!(client.get("/api/whoami").await.status, 200);
    let client = client.with_authorization(&basic("eve\n", "guess"));
    assert_eq!(client.get("/api/users").await.status, 401);
    let client = client.with_authorization(&basic("guest", "guest"));
    assert_eq!(client.get("/api/users").await.status, 401, "guest is restricted to loopback");

    let client = client.from("127.0.0.1");
    let counts = |all: u64, failed: u64| {
        json!({ "protocol": "http", "auth_attempts": all, "auth_attempts_failed": failed,
            "auth_attempts_succeeded": all - failed })
    };
    let source = |address: &str, user: &str, all: u64, failed: u64| {
        let mut counts = counts(all, failed);
        counts["remote_address"] = address.into();
        counts["username"] = user.into();
        counts
    };
    assert_eq!(client.get("/api/auth/attempts/warren@a").await.body, json!([counts(4, 2)]));
    let by_source = client.get("/api/auth/attempts/warren@a/source").await.body;
    let expected = json!([
        source("10.0.0.7", "eve\n", 1, 1),
        source("10.0.0.7", "guest", 1, 1),
        source("10.0.0.7", "mon", 1, 0),
        source("127.0.0.1", "guest", 2, 0),
    ]);
    assert_eq!(by_source, expected);
    assert_eq!(client.send("DELETE", "/api/auth/attempts/warren@a/source", "").await.status, 204);
    assert_eq!(client.get("/api/auth/attempts/warren@a").await.body, json!([counts(1, 0)]));
    assert_eq!(client.get("/api/auth/attempts/nobody").await.status, 404);
    let monitor = node.client("mon");
    assert_eq!(monitor.get("/api/auth/attempts/warren@a").await.status, 200);
    assert_eq!(monitor.send("DELETE", "/api/auth/attempts/warren@a", "").await.status, 401);
    assert_eq!(node.client("ann").get("/api/auth/attempts/warren@a").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_parameters_cannot_be_changed() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let (name, value) = ("internal_example".to_owned(), "1".to_owned());
    let record = warren_broker::admin::ParameterRecord { vhost: None, component: String::new(), name, value };
    node.node().admin().set_parameter(record).await.unwrap();
    let path = "/api/global-parameters/internal_example";
    for (method, body) in [("PUT", r#"{"value":"y"}"#), ("DELETE", "")] {
        let refused = client.send(method, path, body).await;
        assert_eq!(refused.status, 400, "{method}");
        assert!(refused.body["reason"].as_str().unwrap().contains("is internal"), "{}", refused.body);
    }
    assert_eq!(client.send("PUT", "/api/global-parameters/internal_new", r#"{"value":1}"#).await.status, 400);
    // RabbitMQ exports its internal parameters. Only the others are imported.
    let parameters =
        json!([{ "name": "internal_definitions_hash", "value": "x" }, { "name": "mine", "value": 1 }]);
    let document = json!({ "global_parameters": parameters }).to_string();
    assert_eq!(client.send("POST", "/api/definitions", document).await.status, 204);
    assert_eq!(client.get("/api/global-parameters/mine").await.body["value"], 1);
    assert_eq!(node.node().admin().global_parameter("internal_definitions_hash"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_needs_read_permission_to_fetch_messages() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let get = r#"{"count":1,"ackmode":"ack_requeue_true","encoding":"auto"}"#;
    let refused = client.send("POST", "/api/queues/other/theirs/get", get).await;
    assert_eq!((refused.status.as_u16(), &refused.body["reason"]), (401, &json!("Access refused.")));
    // The administrator may see and change the objects.
    assert_eq!(client.get("/api/queues/other/theirs").await.status, 200);
    assert_eq!(client.send("PUT", "/api/queues/other/new", "{}").await.status, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_user_is_neither_changed_nor_deleted() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    client.call("PUT", "/api/users/ann", json!({ "tags": "management,protected", "password": "ann" })).await;
    let ann = client.get("/api/users/ann").await.body;
    let hash = ann["password_hash"].as_str().unwrap();
    let reason = json!("Protected users cannot be modified via the HTTP API");
    for (method, body) in [("PUT", r#"{"tags":"","password":"x"}"#), ("DELETE", "")] {
        let refused = client.send(method, "/api/users/ann", body).await;
        assert_eq!((refused.status.as_u16(), &refused.body["reason"]), (400, &reason), "{method}");
    }
    let both = r#"{"users":["ann","mon"]}"#;
    assert_eq!(client.send("POST", "/api/users/bulk-delete", both).await.status, 204);

    let import = async |tags: &str, hash: &str| {
        let queue = json!({ "name": "q", "vhost": "/", "durable": true });
        let user = json!({ "name": "ann", "tags": tags, "password_hash": hash });
        let document = json!({ "users": [user], "queues": [queue] }).to_string();
        client.send("POST", "/api/definitions", document).await
    };
    let refused = import("administrator", hash).await;
    assert_eq!(refused.status, 400);
    assert!(refused.body["reason"].as_str().unwrap().ends_with("HTTP API: ann"), "{}", refused.body);
    assert_eq!(import("management,protected", "aGg=").await.status, 400);
    // An unchanged export can be imported.
    assert_eq!(import("management,protected", hash).await.status, 204);
    assert_eq!(names(&client.get("/api/users").await.body), ["ann", "bob", "guest"]);
    assert_eq!(client.get("/api/users/ann").await.body, ann);
    assert_eq!(client.get("/api/queues/%2F/q").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn monitors_read_all_limits_and_users_read_their_own() {
    let node = TestNode::start().await;
    let (ann, monitor) = (node.client("ann"), node.client("mon"));
    let of_other = json!([{ "vhost": "other", "value": { "max-queues": 3 } }]);
    assert_includes(&monitor.get("/api/vhost-limits").await.body, of_other.clone());
    assert_includes(&monitor.get("/api/vhost-limits/other").await.body, of_other);
    assert_eq!(monitor.get("/api/vhost-limits/none").await.status, 404);
    assert_eq!(ann.get("/api/vhost-limits").await.body, json!([]));
    assert_eq!(ann.get("/api/vhost-limits/other").await.status, 401);

    let of_ann = json!([{ "user": "ann", "value": { "max-connections": 2 } }]);
    assert_eq!(ann.get("/api/user-limits/ann").await.body, of_ann);
    assert_eq!(monitor.get("/api/user-limits/ann").await.body, of_ann);
    assert_eq!(ann.get("/api/user-limits/guest").await.status, 401);
    assert_eq!(monitor.get("/api/user-limits").await.status, 401);
    assert_eq!(monitor.get("/api/user-limits/none").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_mqtt_queues_cannot_be_declared_and_only_administrators_delete_them() {
    let node = TestNode::start().await;
    let path = "/api/queues/%2F/mqtt-will-ann";
    let (eve, guest) = (node.client("eve"), node.client("guest"));
    guest.call("PUT", "/api/users/eve", json!({ "password": "eve", "tags": "management" })).await;
    guest
        .call("PUT", "/api/permissions/%2F/eve", json!({ "configure": ".*", "write": ".*", "read": ".*" }))
        .await;
    for (client, method) in [(&eve, "PUT"), (&eve, "DELETE"), (&guest, "PUT")] {
        let reply = client.send(method, path, "").await;
        assert_eq!(
            reply.body["reason"], "queue 'mqtt-will-ann' in vhost '/' is reserved for MQTT",
            "{method}"
        );
        assert_eq!(reply.status, 401, "{method}");
    }
    assert_eq!(guest.send("DELETE", path, "").await.status, 404, "allowed, but the queue does not exist");
}
