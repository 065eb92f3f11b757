//! Tests of the import and export of definitions.

use serde_json::json;

use super::names;
use crate::testing::Client;

#[tokio::test]
async fn definitions_omit_system_objects_and_are_imported_in_order() {
    let client = Client::of("guest");
    assert_eq!(Client::of("mon").get("/api/definitions").await.status, 401);
    let all = client.get("/api/definitions").await.body;
    assert_eq!(names(&all["queues"]), ["hello", "orphan", "theirs"]);
    assert_eq!(all["queues"][2]["vhost"], "other");
    assert_eq!(names(&all["exchanges"]), ["logs"]);
    assert_eq!(all["bindings"].as_array().unwrap().len(), 1);
    assert_eq!(
        (&all["users"][0]["name"], &all["users"][0]["password_hash"]),
        (&json!("ann"), &json!("hash"))
    );
    assert_eq!(names(&all["policies"]), ["limit", "theirs"]);
    assert_eq!(
        all["parameters"],
        json!([
            { "vhost": "/", "component": "operator_policy", "name": "cap", "value": { "pattern": "^h",
                "apply-to": "queues", "priority": 3, "definition": { "max-length": 5 } } },
            { "vhost": "/", "component": "shovel", "name": "move", "value": { "src-queue": "hello" },
              "owner": "(unknown)" },
            { "vhost": "other", "component": "vhost-limits", "name": "limits", "value": { "max-queues": 3 } },
        ])
    );
    assert_eq!(all["global_parameters"], json!([{ "name": "cluster_tags", "value": { "a": 1 } }]));
    assert_eq!(all["topic_permissions"][0]["exchange"], "amq.topic");
    assert_eq!(all["users"][0]["limits"], json!({ "max-connections": 2 }));
    assert_eq!(
        all["vhosts"][1]["metadata"],
        json!({ "description": "the vhost other", "tags": ["t"], "default_queue_type": "quorum" })
    );
    let one = client.get("/api/definitions/%2F").await.body;
    assert_eq!(names(&one["queues"]), ["hello", "orphan"]);
    assert!(one.get("users").is_none() && one["queues"][0].get("vhost").is_none(), "{one}");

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
        "users": [{ "name": "u", "password_hash": "c2FsdGVk", "tags": "a,b",
            "hashing_algorithm": "rabbit_password_hashing_sha512", "limits": { "max-channels": 4 } }],
    });
    assert_eq!(client.send("POST", "/api/definitions", document.to_string()).await.status, 204);
    assert_eq!(
        client.changes(),
        [
            "put user u Hash(\"c2FsdGVk\") [\"a\", \"b\"]",
            "limit user u connections=None channels=Some(4)",
            "create vhost v for nobody",
            "say of v: d [\"x\"] quorum protected=false traced=false",
            "permit u v  w r",
            "exchange / x fanout durable=true auto_delete=false internal=false {}",
            "topic u v amq.topic w r",
            "parameter None  cluster_name \"rabbits\"",
            "policy / p operator=false ^a all 0 {\"expires\":7}",
            "policy / o operator=true .* queues 2 {\"max-length\":9}",
            "limit vhost v connections=None queues=Some(7)",
            "declare / q durable=true auto_delete=false {\"x-max-length\":3}",
            "bind / x q queue=true k {}",
            "parameter Some(\"/\") shovel s {\"dest-uri\":\"amqp://\",\"src-queue\":\"a\",\"src-uri\":\"amqp://\"}",
        ]
    );
}

#[tokio::test]
async fn invalid_definitions_change_nothing() {
    let client = Client::of("guest");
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
    assert_eq!(client.changes(), Vec::<String>::new());
}

#[tokio::test]
async fn all_errors_in_definitions_are_reported_together() {
    let client = Client::of("guest");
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
    assert_eq!(client.changes(), Vec::<String>::new());
}
