//! Tests of policies, limits, parameters, vhosts, users and permissions.

use serde_json::{Value, json};

use super::names;
use crate::testing::Client;

const SHOVEL: &str = r#"{"value":{"src-uri":"amqp://","dest-uri":"amqp://","src-queue":"q"}}"#;

#[tokio::test]
async fn vhosts_are_created_and_deleted() {
    let client = Client::of("guest");
    assert_eq!(client.send("PUT", "/api/vhosts/new", "").await.status, 201);
    assert_eq!(client.send("PUT", "/api/vhosts/%2F", "{}").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/vhosts/other", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/vhosts/none", "").await.status, 404);
    assert_eq!(
        client.changes(),
        ["create vhost new for guest", "create vhost / for guest", "delete vhost other"]
    );
}

#[tokio::test]
async fn a_user_cannot_have_both_a_password_and_a_hash() {
    let client = Client::of("guest");
    for (body, status) in [
        (r#"{"tags":"monitoring, management","password":"p"}"#, 201),
        (
            r#"{"tags":["policymaker"],"password_hash":"aGg=",
                "hashing_algorithm":"rabbit_password_hashing_sha256"}"#,
            201,
        ),
        (r#"{"tags":""}"#, 201),
        (r#"{"password":"p"}"#, 400),
        (r#"{"tags":"","password":"p","password_hash":"h"}"#, 400),
        (r#"{"tags":[7],"password":"p"}"#, 400),
        (r#"{"tags":"","password":7}"#, 400),
        (r#"{"tags":"","password_hash":"h","hashing_algorithm":"rabbit_password_hashing_md4"}"#, 400),
    ] {
        assert_eq!(client.send("PUT", "/api/users/eve", body).await.status, status, "{body}");
    }
    assert_eq!(
        client.changes(),
        [
            r#"put user eve Plain("p") ["monitoring", "management"]"#,
            r#"put user eve Hash("aGg=") ["policymaker"]"#,
            r#"put user eve Hash("") []"#,
        ]
    );
    assert_eq!(client.send("PUT", "/api/users/ann", r#"{"tags":""}"#).await.status, 204);
    assert_eq!(client.get("/api/users/guest").await.body["tags"], json!(["administrator"]));
}

#[tokio::test]
async fn permissions_need_three_patterns_and_an_existing_user_and_vhost() {
    let client = Client::of("guest");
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
    assert_eq!(client.send("DELETE", "/api/permissions/%2F/ann", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/permissions/%2F/mon", "").await.status, 404);
    assert_eq!(client.changes(), ["permit ann / ^c ^w ^r", "clear / ann"]);
    assert_eq!(client.get("/api/permissions").await.body.as_array().unwrap().len(), 3);
    assert_eq!(client.get("/api/users/ann/permissions").await.body[0]["configure"], "^ann");
}

#[tokio::test]
async fn policies_and_operator_policies_are_listed_set_and_deleted() {
    let client = Client::of("guest");
    assert_eq!(names(&client.get("/api/policies").await.body), ["limit", "theirs"]);
    assert_eq!(names(&client.get("/api/operator-policies/%2F").await.body), ["cap"]);
    assert_eq!(
        client.get("/api/policies/%2F/limit").await.body,
        json!({ "vhost": "/", "name": "limit", "pattern": "^h", "apply-to": "queues", "priority": 3,
            "definition": { "max-length": 5 } })
    );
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
    assert_eq!(
        client.changes(),
        [
            "policy / new operator=false ^a all -1 {\"expires\":7}",
            "policy / cap operator=true ^a queues -1 {\"expires\":7}",
            "policy / new operator=false x all 0 {}",
            "delete policy / limit operator=false",
        ]
    );
    let ann = Client::of("ann");
    assert_eq!(ann.send("PUT", "/api/policies/%2F/new", body.to_string()).await.status, 401);
    assert_eq!(client.get("/api/queues/%2F/hello").await.body["policy"], "limit");
}

#[tokio::test]
async fn limits_are_listed_and_set_one_by_one() {
    let client = Client::of("guest");
    let put = |path: &'static str, body: &'static str| client.send("PUT", path, body);
    assert_eq!(
        client.get("/api/vhost-limits").await.body,
        json!([{ "vhost": "other", "value": { "max-queues": 3 }, "usage": { "bytes": 7, "throttled": true } }])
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
    let ann = Client::of("ann").send("PUT", "/api/vhost-limits/%2F/max-queues", r#"{"value":5}"#).await;
    assert_eq!(ann.status, 401);
    assert_eq!(
        client.changes(),
        [
            "limit vhost other connections=Some(5) queues=Some(3)",
            "limit vhost other connections=None queues=None",
            "limit user ann connections=Some(2) channels=Some(0)",
            "limit user ann connections=None channels=None",
        ]
    );
}

#[tokio::test]
async fn a_protected_vhost_cannot_be_deleted() {
    let client = Client::of("guest");
    let refused = client.send("DELETE", "/api/vhosts/%2F", "").await;
    assert_eq!((refused.status.as_u16(), &refused.body["error"]), (412, &json!("precondition_failed")));
    assert_eq!(client.send("DELETE", "/api/vhosts/%2F/deletion/protection", "").await.status, 204);
    assert_eq!(client.send("POST", "/api/vhosts/other/deletion/protection", "").await.status, 204);
    assert_eq!(client.send("POST", "/api/vhosts/none/deletion/protection", "").await.status, 404);
    let vhost = client.get("/api/vhosts/%2F").await.body;
    assert_eq!(vhost["protected_from_deletion"], true);
    assert_eq!((&vhost["description"], &vhost["tags"]), (&json!("the vhost /"), &json!(["t"])));
    assert_eq!(vhost["default_queue_type"], "classic");
    let body = r#"{"description":"new","default_queue_type":"stream","tags":"a,b","tracing":true}"#;
    assert_eq!(client.send("PUT", "/api/vhosts/other", body).await.status, 204);
    let bad = client.send("PUT", "/api/vhosts/other", r#"{"default_queue_type":"x"}"#).await;
    assert_eq!(bad.status, 400);
    assert_eq!(
        client.changes(),
        [
            "say of /: the vhost / [\"t\"]  protected=false traced=false",
            "say of other: the vhost other [\"t\"] quorum protected=true traced=false",
            "create vhost other for guest",
            "say of other: new [\"a\", \"b\"] stream protected=false traced=true",
        ]
    );
}

#[tokio::test]
async fn topic_permissions_are_always_returned_as_a_list() {
    let client = Client::of("guest");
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
    let body = r#"{"exchange":"amq.topic","write":"w","read":"r"}"#;
    assert_eq!(client.send("PUT", "/api/topic-permissions/%2F/ann", body).await.status, 201);
    let anonymous = client.send("PUT", "/api/topic-permissions/%2F/nobody", body).await;
    assert_eq!(
        (anonymous.status.as_u16(), &anonymous.body["reason"]),
        (400, &json!("vhost_or_user_not_found"))
    );
    assert_eq!(client.send("PUT", "/api/topic-permissions/%2F/ann", "{}").await.status, 400);
    assert_eq!(client.send("DELETE", "/api/topic-permissions/%2F/ann/amq.topic", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/topic-permissions/%2F/ann", "").await.status, 204);
    assert_eq!(
        client.changes(),
        ["topic ann / amq.topic w r", "clear topic ann / Some(\"amq.topic\")", "clear topic ann / None"]
    );
}

#[tokio::test]
async fn a_definition_gets_its_owner_before_it_is_stored() {
    let client = Client::of("guest");
    assert!(client.send("PUT", "/api/parameters/shovel/%2F/move", SHOVEL).await.status.is_success());
    let changes = client.fake.changes.lock().unwrap().clone();
    let sets_owner: Vec<bool> = changes.iter().map(|change| change.contains("internal_link_owner")).collect();
    assert_eq!(sets_owner, [true, false]);
}

#[tokio::test]
async fn parameters_are_stored_by_component_and_global_ones_by_name() {
    let client = Client::of("guest");
    let components: Vec<Value> = client.get("/api/parameters").await.body.as_array().unwrap().clone();
    let components: Vec<&str> = components.iter().map(|one| one["component"].as_str().unwrap()).collect();
    assert_eq!(components, ["operator_policy", "shovel", "vhost-limits"]);
    let shovel =
        json!({ "vhost": "/", "component": "shovel", "name": "move", "value": { "src-queue": "hello" } });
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

    assert_eq!(
        client.get("/api/global-parameters").await.body,
        json!([{ "name": "cluster_tags", "value": { "a": 1 } }])
    );
    assert_eq!(client.get("/api/global-parameters/cluster_tags").await.body["value"], json!({ "a": 1 }));
    assert_eq!(client.get("/api/global-parameters/none").await.status, 404);
    assert_eq!(put("/api/global-parameters/x", r#"{"value":[1,"a"]}"#).await.status, 201);
    assert_eq!(put("/api/cluster-name", r#"{"name":"rabbits"}"#).await.status, 204);
    assert_eq!(client.send("DELETE", "/api/global-parameters/cluster_tags", "").await.status, 204);
    assert_eq!(Client::of("ann").get("/api/parameters").await.status, 401);
    assert_eq!(
        client.changes(),
        [
            "parameter Some(\"/\") shovel s {\"dest-uri\":\"amqp://\",\"src-queue\":\"q\",\"src-uri\":\"amqp://\"}",
            "limit vhost / connections=None queues=Some(2)",
            "clear parameter Some(\"/\") shovel move",
            "parameter None  x [1,\"a\"]",
            "parameter None  cluster_name \"rabbits\"",
            "clear parameter None  cluster_tags",
        ]
    );
}
