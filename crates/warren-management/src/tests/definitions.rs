//! Tests of the import and export of definitions.

use serde_json::json;

use super::names;
use crate::testing::{TestNode, assert_includes};

#[tokio::test(flavor = "multi_thread")]
async fn definitions_omit_system_objects_and_are_imported_in_order() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    assert_eq!(node.client("mon").get("/api/definitions").await.status, 401);
    let all = client.get("/api/definitions").await.body;
    assert_eq!(names(&all["queues"]), ["hello", "shallow", "theirs"]);
    assert_eq!(all["queues"][2]["vhost"], "other");
    assert_eq!(names(&all["exchanges"]), ["logs"]);
    assert_eq!(all["bindings"].as_array().unwrap().len(), 1);
    assert_eq!(
        (&all["users"][0]["name"], &all["users"][0]["password_hash"]),
        (&json!("ann"), &client.get("/api/users/ann").await.body["password_hash"])
    );
    assert_eq!(names(&all["policies"]), ["limit", "theirs"]);
    assert_eq!(
        all["parameters"],
        json!([
            { "vhost": "/", "component": "operator_policy", "name": "cap", "value": { "pattern": "^h",
                "apply-to": "queues", "priority": 3, "definition": { "max-length": 5 } } },
            { "vhost": "/", "component": "shovel", "name": "move",
              "value": { "src-uri": "amqp://", "dest-uri": "amqp://", "src-queue": "q" } },
            { "vhost": "other", "component": "vhost-limits", "name": "limits", "value": { "max-queues": 3 } },
        ])
    );
    let global = &all["global_parameters"];
    assert!(global.as_array().unwrap().contains(&json!({ "name": "cluster_tags", "value": { "a": 1 } })));
    assert!(!names(global).iter().any(|name| name.starts_with("internal_")), "{global}");
    assert_eq!(all["topic_permissions"][0]["exchange"], "amq.topic");
    assert_eq!(all["users"][0]["limits"], json!({ "max-connections": 2 }));
    assert_eq!(
        all["vhosts"][1]["metadata"],
        json!({ "description": "the vhost other", "tags": ["t"], "default_queue_type": "quorum" })
    );
    let one = client.get("/api/definitions/%2F").await.body;
    assert_eq!(names(&one["queues"]), ["hello", "shallow"]);
    assert!(one.get("users").is_none() && one["queues"][0].get("vhost").is_none(), "{one}");

    // A salt and a SHA-512 digest have 68 bytes.
    let hash = format!("{}=", "A".repeat(91));
    let document = json!({
        "bindings": [{ "vhost": "/", "source": "x", "destination": "q", "destination_type": "queue",
            "routing_key": "k", "arguments": {} }],
        "queues": [{ "vhost": "/", "name": "q", "durable": true, "arguments": { "x-max-length": 3 } },
            { "vhost": "/", "name": "hello", "durable": false }, { "vhost": "/", "name": "amq.gen-1" }],
        "exchanges": [{ "vhost": "/", "name": "x", "type": "fanout" }, { "vhost": "/", "name": "logs" }],
        "permissions": [{ "user": "u", "vhost": "v", "configure": "", "write": "w", "read": "r" }],
        "policies": [{ "vhost": "/", "name": "p", "pattern": "^a", "definition": { "expires": 7 } }],
        "parameters": [{ "vhost": "/", "component": "operator_policy", "name": "o", "value": {
            "pattern": ".*",
            "priority": 2, "apply-to": "queues", "definition": { "max-length": 9 } } },
            { "vhost": "/", "component": "shovel", "name": "s", "value": {
                "src-uri": "amqp://", "dest-uri": "amqp://", "src-queue": "a" } },
            { "vhost": "v", "component": "vhost-limits", "name": "limits", "value": { "max-queues": 7 } }],
        "topic_permissions": [
            { "user": "u", "vhost": "v", "exchange": "amq.topic", "write": "w", "read": "r" }],
        "global_parameters": [{ "name": "cluster_name", "value": "rabbits" }],
        "vhosts": [{ "name": "v", "description": "d",
            "metadata": { "tags": ["x"], "default_queue_type": "quorum" } }],
        "users": [{ "name": "u", "password_hash": hash, "tags": "a,b",
            "hashing_algorithm": "rabbit_password_hashing_sha512", "limits": { "max-channels": 4 } }],
    });
    assert_eq!(client.send("POST", "/api/definitions", document.to_string()).await.status, 204);
    for (path, expected) in [
        ("users/u", json!({ "password_hash": hash, "tags": ["a", "b"], "limits": { "max-channels": 4 } })),
        ("vhosts/v", json!({ "description": "d", "tags": ["x"], "default_queue_type": "quorum" })),
        ("vhosts/v/permissions", json!([{ "user": "u", "configure": "", "write": "w", "read": "r" }])),
        ("topic-permissions/v/u", json!([{ "exchange": "amq.topic", "write": "w", "read": "r" }])),
        ("vhost-limits/v", json!([{ "value": { "max-queues": 7 } }])),
        ("cluster-name", json!({ "name": "rabbits" })),
        ("policies/%2F/p", json!({ "pattern": "^a", "apply-to": "all", "definition": { "expires": 7 } })),
        ("operator-policies/%2F/o", json!({ "priority": 2, "definition": { "max-length": 9 } })),
        ("exchanges/%2F/x", json!({ "type": "fanout", "durable": true })),
        ("queues/%2F/q", json!({ "durable": true, "arguments": { "x-max-length": 3 } })),
        ("queues/%2F/hello", json!({ "durable": true, "messages": 3 })),
        ("queues/%2F/amq.gen-1", json!({ "reason": "Not Found" })),
        ("bindings/%2F/e/x/q/q", json!([{ "routing_key": "k" }])),
        ("parameters/shovel/%2F/s", json!({ "value": { "src-queue": "a" } })),
    ] {
        assert_includes(&client.get(&format!("/api/{path}")).await.body, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_definitions_change_nothing() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let before = node.state().await;
    for (document, reason) in [
        (json!({ "vhosts": [{ "name": "v" }], "queues": [{ "name": "q" }] }), "queues: missing: vhost"),
        (
            json!({ "parameters": [{ "vhost": "/", "component": "magic", "name": "s", "value": {} }] }),
            "Validation failed\n\ncomponent magic not found\n",
        ),
        (json!({ "topic_permissions": [{}] }), "topic_permissions: missing: user"),
        (
            json!({ "vhosts": [{ "name": "v", "default_queue_type": "huge" }] }),
            "unsupported queue type 'huge'",
        ),
        (
            json!({ "users": [{ "name": "u", "limits": { "max-dreams": 1 } }] }),
            "Unrecognised limit: max-dreams",
        ),
        (json!({ "vhosts": [{ "name": "v" }], "bindings": 3 }), "bindings must be a list of objects"),
        (
            json!({ "users": [{ "name": "u", "hashing_algorithm": "rabbit_password_hashing_md4" }] }),
            "hashing_algorithm must be rabbit_password_hashing_sha256, rabbit_password_hashing_sha512 or \
             rabbit_password_hashing_md5",
        ),
    ] {
        let reply = client.send("POST", "/api/definitions", document.to_string()).await;
        assert_eq!((reply.status.as_u16(), &reply.body["reason"]), (400, &json!(reason)), "{document}");
    }
    assert_eq!(client.send("POST", "/api/definitions", "[]").await.body["reason"], "not_json");
    assert_eq!(node.state().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_errors_in_definitions_are_reported_together() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let before = node.state().await;
    for (document, errors) in [
        (
            json!({
                "vhosts": [{ "name": "v", "default_queue_type": "huge" }],
                "exchanges": [{ "vhost": "/" }],
                "parameters": [{ "vhost": "/", "component": "magic", "name": "s", "value": {} }],
            }),
            vec![
                "vhosts: v: unsupported queue type 'huge'",
                "exchanges: missing: name",
                "parameters: s: component magic not found",
            ],
        ),
        (
            json!({ "queues": [{ "name": "a", "vhost": "none" }, { "name": "b", "vhost": "nowhere" }] }),
            vec![
                "queues: virtual host 'none' does not exist",
                "queues: virtual host 'nowhere' does not exist",
            ],
        ),
    ] {
        let reply = client.send("POST", "/api/definitions", document.to_string()).await;
        let reason = reply.body["reason"].as_str().unwrap_or_default();
        let lines: Vec<&str> = reason.lines().collect();
        assert_eq!((reply.status.as_u16(), lines.len()), (400, errors.len()), "{reason}");
        for (line, error) in lines.iter().zip(errors) {
            assert!(line.starts_with(error), "{line}");
        }
    }
    assert_eq!(node.state().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_keeps_an_exchange_that_has_got_a_delayed_message_since_its_plan() {
    let node = TestNode::empty(|_| {}).await;
    let (client, admin) = (node.operator(), node.node().admin());
    let path = "/api/exchanges/%2F/later";
    let exchange = json!({ "type": "x-delayed-message", "arguments": { "x-delayed-type": "direct" } });
    client.call("PUT", path, exchange).await;
    let message = json!({
        "routing_key": "k", "payload": "", "payload_encoding": "string",
        "properties": { "headers": { "x-delay": 3_600_000 } },
    });
    node.client("guest").call("POST", &format!("{path}/publish"), message).await;
    let refusal = admin.prune_exchange("/", "later", true).await.unwrap_err().to_string();
    assert!(refusal.contains("exchange 'later' in vhost '/' holds delayed messages"), "{refusal}");
    assert_eq!(client.get(path).await.status, 200);
    admin.prune_exchange("/", "later", false).await.unwrap();
    assert_eq!(client.get(path).await.status, 404);
}
