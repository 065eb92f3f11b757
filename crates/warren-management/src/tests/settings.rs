//! Tests of policies, limits, parameters, vhosts, users and permissions.

use serde_json::{Value, json};

use super::names;
use crate::testing::{SHOVEL, TestNode, assert_includes};

#[tokio::test(flavor = "multi_thread")]
async fn vhosts_are_created_and_deleted() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    assert_eq!(client.send("PUT", "/api/vhosts/new", "").await.status, 201);
    assert_eq!(client.send("PUT", "/api/vhosts/%2F", "{}").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/vhosts/other", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/vhosts/none", "").await.status, 404);
    assert_eq!(names(&client.get("/api/vhosts").await.body), ["/", "new"]);
    assert_includes(
        &client.get("/api/vhosts/new/permissions").await.body,
        json!([{ "user": "guest", "read": ".*" }]),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_cannot_have_both_a_password_and_a_hash() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let user = json!({ "tags": "monitoring, management", "password": "eve" });
    assert_eq!(client.send("PUT", "/api/users/eve", user.to_string()).await.status, 201);
    assert_eq!(node.client("eve").get("/api/whoami").await.body["tags"], json!(["monitoring", "management"]));
    let hash = client.get("/api/users/ann").await.body["password_hash"].clone();
    let hashed = json!({ "tags": ["policymaker"], "password_hash": hash,
        "hashing_algorithm": "rabbit_password_hashing_sha256" });
    assert_eq!(client.send("PUT", "/api/users/eve", hashed.to_string()).await.status, 204);
    for (body, status) in [
        (r#"{"password":"p"}"#, 400),
        (r#"{"tags":"","password":"p","password_hash":"h"}"#, 400),
        (r#"{"tags":[7],"password":"p"}"#, 400),
        (r#"{"tags":"","password":7}"#, 400),
        (r#"{"tags":"","password_hash":"h","hashing_algorithm":"rabbit_password_hashing_md4"}"#, 400),
    ] {
        assert_eq!(client.send("PUT", "/api/users/eve", body).await.status, status, "{body}");
    }
    assert_includes(&client.get("/api/users/eve").await.body, hashed);
    assert_eq!(client.send("PUT", "/api/users/new", r#"{"tags":""}"#).await.status, 201);
    assert_includes(&client.get("/api/users/new").await.body, json!({ "password_hash": "", "tags": [] }));
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_need_three_patterns_and_an_existing_user_and_vhost() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let body = r#"{"configure":"^c","write":"^w","read":"^r"}"#;
    assert_eq!(client.send("PUT", "/api/permissions/%2F/ann", body).await.status, 204);
    let missing = client.send("PUT", "/api/permissions/%2F/ann", r#"{"write":""}"#).await;
    let reason = json!("[{key_missing,configure},{key_missing,read}]");
    assert_eq!((missing.status.as_u16(), &missing.body["reason"]), (400, &reason));
    for path in ["/api/permissions/nowhere/ann", "/api/permissions/%2F/nobody"] {
        let unknown = client.send("PUT", path, body).await;
        assert_eq!(
            (unknown.status.as_u16(), &unknown.body["reason"]),
            (400, &json!("vhost_or_user_not_found")),
            "{path}"
        );
    }
    assert_includes(
        &client.get("/api/users/ann/permissions").await.body,
        json!([{ "configure": "^c", "write": "^w", "read": "^r" }]),
    );
    assert_eq!(client.send("DELETE", "/api/permissions/%2F/ann", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/permissions/%2F/mon", "").await.status, 404);
    assert_includes(
        &client.get("/api/permissions").await.body,
        json!([{ "user": "bob" }, { "user": "guest" }]),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_and_operator_policies_are_listed_set_and_deleted() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    assert_eq!(names(&client.get("/api/policies").await.body), ["limit", "theirs"]);
    assert_eq!(names(&client.get("/api/operator-policies/%2F").await.body), ["cap"]);
    assert_eq!(
        client.get("/api/policies/%2F/limit").await.body,
        json!({ "vhost": "/", "name": "limit", "pattern": "^h", "apply-to": "queues", "priority": 3,
            "definition": { "max-length": 5 } })
    );
    assert_eq!(client.get("/api/queues/%2F/hello").await.body["policy"], "limit");
    let put = |path: &'static str, body: Value| client.send("PUT", path, body.to_string());
    let body = json!({ "pattern": "^a", "definition": { "expires": 7 }, "priority": -1 });
    assert_eq!(put("/api/policies/%2F/new", body.clone()).await.status, 201);
    assert_eq!(put("/api/operator-policies/%2F/cap", body.clone()).await.status, 204);
    let incomplete = put("/api/policies/%2F/new", json!({ "pattern": "x" })).await;
    assert_eq!(
        (incomplete.status.as_u16(), &incomplete.body["reason"]),
        (400, &json!("[{key_missing,definition}]"))
    );
    let empty = put("/api/policies/%2F/new", json!({ "pattern": "x", "definition": {} })).await;
    assert_eq!(empty.body["reason"], "Validation failed\n\nno policy provided\n");
    assert_eq!(client.send("DELETE", "/api/policies/%2F/limit", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/operator-policies/%2F/limit", "").await.status, 404);
    assert_includes(&client.get("/api/policies/%2F").await.body, json!([body]));
    assert_eq!(client.get("/api/policies/%2F/new").await.body["apply-to"], "all");
    assert_includes(&client.get("/api/operator-policies/%2F/cap").await.body, body.clone());
    assert_eq!(client.get("/api/operator-policies/%2F/cap").await.body["apply-to"], "queues");
    assert_eq!(node.client("ann").send("PUT", "/api/policies/%2F/new", body.to_string()).await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_are_listed_and_set_one_by_one() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let put = |path: &'static str, body: &'static str| client.send("PUT", path, body);
    assert_includes(
        &client.get("/api/vhost-limits").await.body,
        json!([{ "vhost": "other", "value": { "max-queues": 3 } }]),
    );
    assert_eq!(client.get("/api/vhost-limits/%2F").await.body, json!([]));
    assert_eq!(
        client.get("/api/user-limits").await.body,
        json!([{ "user": "ann", "value": { "max-connections": 2 } }])
    );
    assert_eq!(put("/api/vhost-limits/other/max-connections", r#"{"value":5}"#).await.status, 204);
    assert_eq!(put("/api/vhost-limits/other/max-queues", r#"{"value":-1}"#).await.status, 204);
    assert_eq!(put("/api/user-limits/ann/max-channels", r#"{"value":0}"#).await.status, 204);
    assert_eq!(client.send("DELETE", "/api/user-limits/ann/max-connections", "").await.status, 204);
    let wrong = put("/api/vhost-limits/other/max-dreams", r#"{"value":5}"#).await;
    assert_eq!(
        (wrong.status.as_u16(), &wrong.body["reason"]),
        (400, &json!("Unrecognised limit: max-dreams"))
    );
    assert_eq!(put("/api/vhost-limits/other/max-queues", "{}").await.body["reason"], "[{key_missing,value}]");
    assert_eq!(put("/api/vhost-limits/none/max-queues", r#"{"value":5}"#).await.status, 404);
    assert_eq!(put("/api/user-limits/none/max-channels", r#"{"value":5}"#).await.status, 404);
    let ann = node.client("ann").send("PUT", "/api/vhost-limits/%2F/max-queues", r#"{"value":5}"#).await;
    assert_eq!(ann.status, 401);
    assert_eq!(client.get("/api/vhost-limits/other").await.body[0]["value"], json!({ "max-connections": 5 }));
    assert_eq!(client.get("/api/user-limits/ann").await.body[0]["value"], json!({ "max-channels": 0 }));
    assert_eq!(put("/api/vhost-limits/other/max-bytes", r#"{"value":1000000}"#).await.status, 204);
    client.wait_for("/api/vhost-limits", json!([{ "usage": { "bytes": 0, "throttled": false } }])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_vhost_cannot_be_deleted() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let (path, protection) = ("/api/vhosts/other", "/api/vhosts/other/deletion/protection");
    assert_eq!(client.send("POST", protection, "").await.status, 204);
    assert_eq!(client.send("POST", "/api/vhosts/none/deletion/protection", "").await.status, 404);
    let refused = client.send("DELETE", path, "").await;
    assert_eq!((refused.status.as_u16(), &refused.body["error"]), (412, &json!("precondition_failed")));
    assert_includes(
        &client.get(path).await.body,
        json!({ "protected_from_deletion": true, "description": "the vhost other", "tags": ["t"] }),
    );
    assert_eq!(client.get("/api/vhosts/%2F").await.body["default_queue_type"], "classic");
    let body = r#"{"description":"new","default_queue_type":"stream","tags":"a,b","tracing":true}"#;
    assert_eq!(client.send("PUT", path, body).await.status, 204);
    assert_eq!(client.send("PUT", path, r#"{"default_queue_type":"x"}"#).await.status, 400);
    let changed = json!({ "protected_from_deletion": true, "description": "new", "tags": ["a", "b"],
        "default_queue_type": "stream", "tracing": true });
    assert_includes(&client.get(path).await.body, changed);
    assert_eq!(client.send("DELETE", protection, "").await.status, 204);
    assert_eq!(client.send("DELETE", path, "").await.status, 204);
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_permissions_are_always_returned_as_a_list() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let known =
        json!([{ "user": "ann", "vhost": "/", "exchange": "amq.topic", "write": "^a", "read": ".*" }]);
    for path in [
        "/api/topic-permissions",
        "/api/vhosts/%2F/topic-permissions",
        "/api/users/ann/topic-permissions",
        "/api/topic-permissions/%2F/ann",
        "/api/topic-permissions/%2F/ann/amq.topic",
    ] {
        assert_eq!(client.get(path).await.body, known, "{path}");
    }
    assert_eq!(client.get("/api/topic-permissions/%2F/guest").await.status, 404);
    let body = r#"{"exchange":"events","write":"w","read":"r"}"#;
    assert_eq!(client.send("PUT", "/api/topic-permissions/%2F/ann", body).await.status, 201);
    let anonymous = client.send("PUT", "/api/topic-permissions/%2F/nobody", body).await;
    assert_eq!(
        (anonymous.status.as_u16(), &anonymous.body["reason"]),
        (400, &json!("vhost_or_user_not_found"))
    );
    assert_eq!(client.send("PUT", "/api/topic-permissions/%2F/ann", "{}").await.status, 400);
    assert_eq!(client.send("DELETE", "/api/topic-permissions/%2F/ann/amq.topic", "").await.status, 204);
    assert_includes(
        &client.get("/api/topic-permissions").await.body,
        json!([{ "exchange": "events", "write": "w", "read": "r" }]),
    );
    assert_eq!(client.send("DELETE", "/api/topic-permissions/%2F/ann", "").await.status, 204);
    assert_eq!(client.get("/api/topic-permissions").await.body, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_definition_gets_its_owner_before_it_is_stored() {
    let node = TestNode::start().await;
    let (client, admin) = (node.client("guest"), node.node().admin());
    let owners =
        || admin.parameters().iter().filter(|one| format!("{one:?}").contains("internal_link_owner")).count();
    let before = owners();
    // The request stops wherever it waits for a change, so the state between its changes is visible.
    let mut put = std::pin::pin!(client.send("PUT", "/api/parameters/shovel/%2F/new", SHOVEL));
    let reply = std::future::poll_fn(|context| {
        let is_stored = admin.parameters().iter().any(|one| one.component == "shovel" && one.name == "new");
        assert!(!is_stored || owners() > before);
        put.as_mut().poll(context)
    })
    .await;
    assert_eq!((reply.status.as_u16(), owners()), (201, before + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_are_stored_by_component_and_global_ones_by_name() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let components: Vec<Value> = client.get("/api/parameters").await.body.as_array().unwrap().clone();
    let components: Vec<&str> = components.iter().map(|one| one["component"].as_str().unwrap()).collect();
    assert_eq!(components, ["operator_policy", "shovel", "vhost-limits"]);
    let value = json!({ "src-uri": "amqp://", "dest-uri": "amqp://", "src-queue": "q" });
    let shovel = json!({ "vhost": "/", "component": "shovel", "name": "move", "value": value });
    assert_eq!(client.get("/api/parameters/shovel").await.body, json!([shovel]));
    assert_eq!(client.get("/api/parameters/shovel/other").await.body, json!([]));
    assert_eq!(client.get("/api/parameters/shovel/%2F/move").await.body, shovel);
    assert_eq!(client.get("/api/parameters/shovel/%2F/none").await.status, 404);
    let put = |path: &'static str, body: &'static str| client.send("PUT", path, body);
    assert_eq!(put("/api/parameters/shovel/%2F/s", SHOVEL).await.status, 201);
    let incomplete = put("/api/parameters/shovel/%2F/s", r#"{"value":{"a":1}}"#).await;
    let reason = "Validation failed\n\nMust specify 'src-exchange' or 'src-queue'\nUnrecognised terms \
                  [{<<\"a\">>,1}] in s\nKey \"dest-uri\" not found in s\nKey \"src-uri\" not found in s\n";
    assert_eq!(incomplete.body["reason"], reason);
    assert_eq!(
        put("/api/parameters/vhost-limits/%2F/limits", r#"{"value":{"max-queues":2}}"#).await.status,
        204
    );
    let unknown = put("/api/parameters/magic/%2F/s", r#"{"value":1}"#).await;
    assert_eq!(
        (
            unknown.status.as_u16(),
            unknown.body["reason"].as_str().unwrap().contains("component magic not found")
        ),
        (400, true)
    );
    let policy = put("/api/parameters/policy/%2F/s", r#"{"value":{}}"#).await;
    assert_eq!(policy.body["reason"], "policies may not be set using this method");
    assert_eq!(put("/api/parameters/shovel/none/s", r#"{"value":1}"#).await.status, 404);
    assert_eq!(client.send("DELETE", "/api/parameters/shovel/%2F/move", "").await.status, 204);

    assert_eq!(client.get("/api/global-parameters/cluster_tags").await.body["value"], json!({ "a": 1 }));
    assert_eq!(client.get("/api/global-parameters/none").await.status, 404);
    assert_eq!(put("/api/global-parameters/x", r#"{"value":[1,"a"]}"#).await.status, 201);
    assert_eq!(put("/api/cluster-name", r#"{"name":"rabbits"}"#).await.status, 204);
    assert_eq!(client.send("DELETE", "/api/global-parameters/cluster_tags", "").await.status, 204);
    assert_eq!(node.client("ann").get("/api/parameters").await.status, 401);
    assert_includes(
        &client.get("/api/parameters/shovel").await.body,
        json!([{ "name": "s", "value": value }]),
    );
    assert_eq!(client.get("/api/vhost-limits/%2F").await.body[0]["value"], json!({ "max-queues": 2 }));
    assert_eq!(
        client.get("/api/global-parameters").await.body,
        json!([{ "name": "cluster_name", "value": "rabbits" }, { "name": "x", "value": [1, "a"] }])
    );
}
