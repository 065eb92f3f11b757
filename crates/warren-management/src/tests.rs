//! Tests of the HTTP API against real nodes.

mod access;
mod browse;
mod cluster;
mod definitions;
mod health;
mod history;
mod one_object;
mod pages;
mod plans;
mod references;
mod routes;
mod settings;
mod standby;
mod tools;

use axum::http::header;
use serde_json::{Value, json};

use crate::testing::{TestNode, assert_includes};

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_reports_its_leader_members_and_counts() {
    let node = TestNode::start().await;
    let mut consumer = node.connect("guest").await;
    consumer.consume("hello").await;
    let reply = node.client("guest").get("/api/queues/%2F/hello").await;
    assert_eq!(reply.status, 200);
    assert_eq!(reply.headers[header::CONTENT_TYPE], "application/json");
    assert_includes(
        &reply.body,
        json!({
            "name": "hello", "vhost": "/", "type": "classic", "durable": true, "auto_delete": false,
            "exclusive": false, "arguments": {}, "state": "running", "node": "warren@a", "leader": "warren@a",
            "members": ["warren@a"], "online": ["warren@a"], "messages": 3, "messages_ready": 2,
            "messages_unacknowledged": 1, "messages_delayed": 0, "consumers": 1,
        }),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_queues_by_vhost_with_optional_trailing_slash() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    assert_eq!(names(&client.get("/api/queues").await.body), ["hello", "shallow", "theirs"]);
    assert_eq!(names(&client.get("/api/queues/").await.body), ["hello", "shallow", "theirs"]);
    assert_eq!(names(&client.get("/api/queues/%2F").await.body), ["hello", "shallow"]);
    assert_eq!(names(&client.get("/api/queues/other/").await.body), ["theirs"]);
    assert_eq!(client.get("/api/queues/nowhere").await.status, 404);
    assert_eq!(client.get("/api/queues//").await.status, 404);
    let page = client.get("/api/queues?page=1&page_size=2&columns=name&name=H").await.body;
    assert_eq!(page["items"], json!([{ "name": "hello" }, { "name": "shallow" }]));
    assert_eq!((&page["total_count"], &page["page_count"]), (&json!(3), &json!(2)));
}

#[tokio::test(flavor = "multi_thread")]
async fn login_failures_match_rabbitmq_responses() {
    let node = TestNode::start().await;
    let anonymous = node.anonymous().get("/api/overview").await;
    assert_eq!((anonymous.status.as_u16(), &anonymous.body), (401, &Value::Null));
    assert_eq!(anonymous.headers[header::WWW_AUTHENTICATE], "Basic realm=\"RabbitMQ Management\"");

    for header in ["Basic Z3Vlc3Q6d3Jvbmc=", "Basic !!!", "Digest token", "Basic", "Basic Z3Vlc3Q="] {
        let wrong = node.anonymous().with_authorization(header).get("/api/overview").await;
        assert_eq!(wrong.status, 401, "{header}");
        assert_eq!(wrong.body, json!({ "error": "not_authorized", "reason": "Login failed" }), "{header}");
        assert!(wrong.headers.contains_key(header::WWW_AUTHENTICATE), "{header}");
    }

    let untagged = node.client("bob").get("/api/overview").await;
    assert_eq!(untagged.status, 401);
    assert_eq!(untagged.body, json!({ "error": "not_authorised", "reason": "Not management user" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_is_restricted_to_loopback() {
    let node = TestNode::start().await;
    for (peer, status) in [
        ("127.0.0.1", 200),
        ("::1", 200),
        ("::ffff:127.0.0.1", 200),
        ("10.0.0.7", 401),
        ("::ffff:10.0.0.7", 401),
    ] {
        assert_eq!(node.client("guest").from(peer).get("/api/whoami").await.status, status, "{peer}");
    }
    let refused = node.client("guest").from("10.0.0.7").get("/api/whoami").await;
    assert_eq!(refused.body["reason"], "User can only log in via localhost");
    assert_eq!(node.client("ann").from("10.0.0.7").get("/api/whoami").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_decide_what_a_user_can_see() {
    let node = TestNode::start().await;
    let _connections = (node.connect("guest").await, node.connect("ann").await);
    let (ann, mon) = (node.client("ann"), node.client("mon"));
    assert_eq!(
        ann.get("/api/whoami").await.body,
        json!({ "name": "ann", "tags": ["management"], "is_internal_user": true })
    );
    assert_eq!(names(&ann.get("/api/queues").await.body), ["hello", "shallow"]);
    assert_eq!(
        ann.get("/api/queues/other").await.body["reason"],
        "User not authorised to access virtual host"
    );
    assert_eq!(ann.get("/api/nodes").await.body["reason"], "Not monitor user");
    assert_eq!(ann.get("/api/users").await.body["reason"], "Not administrator user");
    let visible = ann.get("/api/connections").await.body;
    assert_eq!((visible.as_array().unwrap().len(), &visible[0]["user"]), (1, &json!("ann")));
    assert_eq!(names(&ann.get("/api/vhosts").await.body), ["/"]);
    assert_eq!(names(&mon.get("/api/vhosts").await.body), ["/", "other"]);
    assert_eq!(mon.get("/api/queues").await.body, json!([]));
    assert_eq!(names(&mon.get("/api/nodes").await.body), ["warren@a"]);
    assert_eq!(mon.get("/api/connections").await.body[0]["user_provided_name"], "tests");
    assert_eq!(mon.get("/api/permissions").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_object_is_404_and_a_wrong_method_is_405() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    for path in [
        "/",
        "/api",
        "/api/nothing",
        "/api/queues/%2F/none",
        "/api/exchanges/%2F/none",
        "/api/nodes/none",
        "/api/users/none",
        "/api/vhosts/none",
        "/api/permissions/%2F/mon",
        "/api/connections/none",
        "/api/users/none/permissions",
    ] {
        let reply = client.get(path).await;
        assert_eq!(reply.status, 404, "{path}");
        assert_eq!(reply.body, json!({ "error": "Object Not Found", "reason": "Not Found" }), "{path}");
    }
    for (method, path, allow) in [
        ("DELETE", "/api/overview", "HEAD, GET, OPTIONS"),
        ("POST", "/api/queues/%2F/hello", "HEAD, GET, PUT, DELETE, OPTIONS"),
        ("GET", "/api/queues/%2F/hello/contents", "DELETE, OPTIONS"),
        ("BREW", "/api/nodes", "HEAD, GET, OPTIONS"),
    ] {
        let reply = client.send(method, path, "").await;
        assert_eq!(
            (reply.status.as_u16(), &reply.headers[header::ALLOW]),
            (405, &allow.parse().unwrap()),
            "{method} {path}"
        );
    }
    let options = node.anonymous().send("OPTIONS", "/api/queues", "").await;
    assert_eq!(
        (options.status.as_u16(), options.headers[header::ALLOW].to_str().unwrap()),
        (200, "HEAD, GET, OPTIONS")
    );
    assert_eq!(client.send("HEAD", "/api/queues/%2F/hello", "").await.status, 200);
    assert_eq!(client.get("/api/queues/%zz").await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_is_declared_with_defaults_and_arguments() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let body = r#"{"durable":true,"auto_delete":true,"node":"ignored","arguments":{"x-max-length":5}}"#;
    assert_eq!(client.send("PUT", "/api/queues/%2F/a%2Fb", body).await.status, 201);
    assert_eq!(client.send("PUT", "/api/queues/%2F/plain", "").await.status, 201);
    assert_includes(
        &client.get("/api/queues/%2F/a%2Fb").await.body,
        json!({ "name": "a/b", "durable": true, "auto_delete": true, "arguments": { "x-max-length": 5 } }),
    );
    assert_includes(
        &client.get("/api/queues/%2F/plain").await.body,
        json!({ "durable": false, "auto_delete": false }),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_declaration_has_a_reason() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let conflict = client.send("PUT", "/api/queues/%2F/hello", r#"{"durable":false}"#).await;
    assert_eq!((conflict.status.as_u16(), &conflict.body["error"]), (400, &json!("bad_request")));
    assert!(
        conflict.body["reason"].as_str().unwrap().starts_with("inequivalent arg 'durable'"),
        "{}",
        conflict.body
    );
    let nowhere = client.send("PUT", "/api/queues/nowhere/q", "{}").await;
    assert_eq!(
        (nowhere.status.as_u16(), nowhere.body),
        (404, json!({ "error": "not_found", "reason": "vhost_not_found" }))
    );
    for body in ["not json", "[]", "7", r#"{"durable":7}"#, r#"{"arguments":"x"}"#] {
        assert_eq!(client.send("PUT", "/api/queues/%2F/q", body).await.status, 400, "{body}");
    }
    let huge = "x".repeat(2 * 1024 * 1024);
    assert_eq!(client.send("PUT", "/api/queues/%2F/q", huge).await.status, 400);
    let long = format!("/api/queues/%2F/{}", "q".repeat(256));
    assert_eq!(client.send("PUT", &long, "{}").await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_existing_queues_are_deleted_and_purged() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let delete_if_empty = "/api/queues/%2F/hello?if-empty=true";
    assert_eq!(client.send("DELETE", delete_if_empty, "").await.status, 400);
    assert_eq!(client.send("DELETE", "/api/queues/%2F/hello/contents", "").await.status, 204);
    assert_eq!(client.send("DELETE", delete_if_empty, "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/queues/%2F/hello", "").await.status, 404);
    assert_eq!(client.send("DELETE", "/api/queues/%2F/hello/contents", "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn non_administrator_changes_require_permissions() {
    let node = TestNode::start().await;
    let ann = node.client("ann");
    assert_eq!(ann.send("PUT", "/api/queues/%2F/ann.q", "{}").await.status, 201);
    let connection = node.connect("guest").await;
    let (close, before) = (format!("/api/connections/{}", connection.segment()), node.state().await);
    for (method, path) in [
        ("PUT", "/api/queues/%2F/q"),
        ("PUT", "/api/queues/other/ann.q"),
        ("DELETE", "/api/queues/%2F/hello"),
        ("DELETE", "/api/queues/%2F/hello/contents"),
        ("PUT", "/api/vhosts/v"),
        ("DELETE", "/api/vhosts/other"),
        ("PUT", "/api/users/ann"),
        ("DELETE", "/api/users/guest"),
        ("PUT", "/api/permissions/%2F/ann"),
        ("DELETE", "/api/permissions/%2F/guest"),
        ("DELETE", close.as_str()),
    ] {
        assert_eq!(
            ann.send(method, path, r#"{"tags":"","configure":"","write":"","read":""}"#).await.status,
            401,
            "{method} {path}"
        );
    }
    assert_eq!(node.state().await, before);
    assert_eq!(node.operator().get(&close).await.body["state"], "running");
}

#[tokio::test(flavor = "multi_thread")]
async fn bindings_are_listed_by_source_and_destination() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    assert_eq!(client.get("/api/bindings").await.body.as_array().unwrap().len(), 4);
    assert_eq!(client.get("/api/queues/%2F/hello/bindings").await.body.as_array().unwrap().len(), 2);
    let from_logs = client.get("/api/exchanges/%2F/logs/bindings/source").await.body;
    assert_eq!(from_logs, client.get("/api/bindings/%2F/e/logs/q/hello").await.body);
    assert_eq!(
        from_logs,
        json!([{ "source": "logs", "vhost": "/", "destination": "hello", "destination_type": "queue",
            "routing_key": "a/b", "properties_key": "a%2Fb", "arguments": {} }])
    );
    assert_eq!(client.get("/api/exchanges/%2F/logs/bindings/destination").await.body, json!([]));
    assert_eq!(client.get("/api/exchanges/%2F/amq.default").await.body["name"], "");
}

#[tokio::test(flavor = "multi_thread")]
async fn overview_has_fields_required_by_strict_clients() {
    let node = TestNode::start().await;
    let mut consumer = node.connect("guest").await;
    consumer.consume("hello").await;
    let client = node.client("guest");
    let exchanges = client.get("/api/exchanges").await.body.as_array().unwrap().len();
    let totals =
        json!({ "channels": 1, "connections": 1, "consumers": 1, "exchanges": exchanges, "queues": 3 });
    let expected = json!({ "queue_totals": { "messages": 3 }, "object_totals": totals });
    let overview = client.wait_for("/api/overview", expected).await;
    assert_eq!((&overview["node"], &overview["cluster_name"]), (&json!("warren@a"), &json!("test")));
    assert_eq!(overview["product_name"], "Warren");
    assert!(
        overview["rabbitmq_version"].as_str().unwrap().split('.').all(|part| part.parse::<u32>().is_ok())
    );
    assert!(node.client("ann").get("/api/overview").await.body.get("node").is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_have_fields_required_by_strict_clients() {
    let node = TestNode::start().await;
    let nodes = node.client("guest").get("/api/nodes").await.body;
    for described in nodes.as_array().unwrap() {
        for key in [
            "name",
            "uptime",
            "run_queue",
            "processors",
            "os_pid",
            "fd_total",
            "proc_total",
            "mem_limit",
            "mem_alarm",
            "disk_free_limit",
            "disk_free_alarm",
            "rates_mode",
            "enabled_plugins",
            "being_drained",
            "running",
        ] {
            assert!(described.get(key).is_some(), "{key} in {described}");
        }
    }
    assert!(nodes[0]["mem_used"].is_u64());
    assert_eq!(nodes[0]["disk_free_limit"], 50_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_is_closed_with_the_given_reason() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let connection = node.connect("guest").await;
    let path = format!("/api/connections/{}", connection.segment());
    let listed = client.get(&path).await.body;
    assert_eq!(format!("127.0.0.1:{} -> 127.0.0.1:{}", listed["peer_port"], listed["port"]), connection.name);
    assert_eq!(listed["peer_host"], "127.0.0.1");
    assert_eq!(client.send("DELETE", "/api/connections/none", "").await.status, 404);
    assert_eq!(client.with_header("x-reason", "too old").send("DELETE", &path, "").await.status, 204);
    assert!(connection.close_reason().await.ends_with("too old"));
}

#[tokio::test(flavor = "multi_thread")]
async fn exchanges_are_declared_and_deleted_over_http() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let put = |path: &'static str, body: &'static str| client.send("PUT", path, body);
    assert_eq!(
        put("/api/exchanges/%2F/new", r#"{"type":"topic","durable":true,"internal":"true"}"#).await.status,
        201
    );
    assert_includes(
        &client.get("/api/exchanges/%2F/new").await.body,
        json!({ "type": "topic", "durable": true, "auto_delete": false, "internal": true }),
    );
    for status in [201, 204] {
        assert_eq!(put("/api/exchanges/%2F/plain", "").await.status, status);
    }
    assert_includes(
        &client.get("/api/exchanges/%2F/plain").await.body,
        json!({ "type": "direct", "durable": false, "auto_delete": false, "internal": false }),
    );
    assert_eq!(put("/api/exchanges/%2F/amq.own", "{}").await.status, 401);
    assert_eq!(put("/api/exchanges/nowhere/x", "{}").await.body["reason"], "vhost_not_found");
    for (name, status) in [("logs", 400), ("plain", 204), ("plain", 404)] {
        let path = format!("/api/exchanges/%2F/{name}?if-unused=true");
        assert_eq!(client.send("DELETE", &path, "").await.status, status, "{name}");
    }
    let ann = node.client("ann");
    assert_eq!(ann.send("PUT", "/api/exchanges/%2F/theirs", "{}").await.body["reason"], "Access refused.");
    assert_eq!(ann.send("PUT", "/api/exchanges/%2F/ann1", "{}").await.status, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn bindings_are_created_found_and_deleted_by_properties_key() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let created = client.send("POST", "/api/bindings/%2F/e/logs/q/shallow", r#"{"routing_key":"a/b"}"#).await;
    assert_eq!(created.status, 201);
    assert_eq!(created.headers[header::LOCATION], "shallow/a%252Fb");
    let missing = client.send("POST", "/api/bindings/%2F/e/logs/q/none", "{}").await;
    assert_eq!(
        (missing.status.as_u16(), &missing.body["reason"]),
        (404, &json!("no queue 'none' in vhost '/'"))
    );
    for name in ["a%2Fb", "a%252Fb"] {
        let found = client.get(&format!("/api/bindings/%2F/e/logs/q/shallow/{name}")).await;
        assert_eq!(found.body["properties_key"], "a%2Fb", "{name}");
    }
    assert_eq!(client.send("DELETE", "/api/bindings/%2F/e/logs/q/shallow/a%252Fb", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/bindings/%2F/e/logs/q/shallow/other", "").await.status, 404);
    assert_eq!(client.get("/api/bindings/%2F/e/logs/q/shallow").await.body, json!([]));
    // ann has no read permission, which binding from an exchange requires.
    assert_eq!(node.client("ann").send("POST", "/api/bindings/%2F/e/logs/q/shallow", "{}").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_fetched_and_published() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let get = |body: &'static str| client.send("POST", "/api/queues/%2F/hello/get", body);
    let got = get(r#"{"count":5,"ackmode":"ack_requeue_true","encoding":"auto","truncate":2}"#).await;
    assert_eq!(got.status, 200);
    let first = json!({ "payload_bytes": 5, "redelivered": false, "exchange": "", "routing_key": "hello",
        "message_count": 2, "payload": "gr", "payload_encoding": "string" });
    assert_includes(&got.body, json!([first, { "payload": "/wA=", "payload_encoding": "base64" }, {}]));
    client.wait_for("/api/queues/%2F/hello", json!({ "messages_ready": 3 })).await;
    let coded = get(r#"{"count":"1","ackmode":"reject_requeue_false","encoding":"base64"}"#).await;
    assert_includes(&coded.body, json!([{ "payload": "Z3LDvG4=", "redelivered": true }]));
    client.wait_for("/api/queues/%2F/hello", json!({ "messages": 2 })).await;
    assert_eq!(
        get("{}").await.body["reason"],
        "[{key_missing,ackmode},{key_missing,count},{key_missing,encoding}]"
    );
    assert_eq!(get(r#"{"count":1,"ackmode":"x","encoding":"auto"}"#).await.status, 400);
    let body = r#"{"count":1,"ackmode":"ack_requeue_false","encoding":"auto"}"#;
    let none = client.send("POST", "/api/queues/%2F/none/get", body).await;
    assert_eq!((none.status.as_u16(), &none.body["error"]), (404, &json!("not_found")));
    assert_eq!(none.body["reason"], "queue_not_found");
    assert_eq!(node.client("ann").send("POST", "/api/queues/%2F/hello/get", body).await.status, 401);

    let publish = |exchange: &'static str,
                   key: &'static str,
                   payload: &'static str,
                   encoding: &'static str| {
        let body = json!({ "properties": { "priority": 3, "headers": { "h": 1 } }, "routing_key": key, "payload": payload,
            "payload_encoding": encoding });
        let client = &client;
        async move {
            client.send("POST", &format!("/api/exchanges/%2F/{exchange}/publish"), body.to_string()).await
        }
    };
    assert_eq!(publish("amq.default", "shallow", "hi", "string").await.body, json!({ "routed": true }));
    assert_eq!(publish("amq.default", "nobody", "aGk=", "base64").await.body, json!({ "routed": false }));
    let none = publish("none", "k", "", "string").await;
    assert_eq!(
        (none.status.as_u16(), &none.body),
        (404, &json!({ "error": "not_found", "reason": "exchange_not_found" }))
    );
    let broken = publish("amq.default", "k", "%", "base64").await;
    assert_eq!((broken.status.as_u16(), &broken.body["reason"]), (400, &json!(["not_base64", "%"])));
    assert_includes(
        &client.send("POST", "/api/queues/%2F/shallow/get", body).await.body,
        json!([{ "payload": "hi", "properties": { "priority": 3, "headers": { "h": 1 } } }]),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_bulk_deleted_and_listed_without_permissions() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    assert_eq!(names(&client.get("/api/users/without-permissions").await.body), ["mon"]);
    let bulk = |body: &'static str| client.send("POST", "/api/users/bulk-delete", body);
    assert_eq!(bulk(r#"{"users":["ann",3]}"#).await.status, 400);
    // As in RabbitMQ, an unknown user is skipped.
    assert_eq!(bulk(r#"{"users":["ann","gone","mon"]}"#).await.status, 204);
    assert_eq!(names(&client.get("/api/users").await.body), ["bob", "guest"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn administrators_fetch_backups_in_parts() {
    let node = TestNode::start().await;
    let (guest, mon) = (node.client("guest"), node.client("mon"));
    let begun = guest.send("POST", "/api/warren/backups", "").await;
    assert_eq!((begun.status.as_u16(), &begun.body["shards"]), (200, &json!([1])));
    let id = begun.body["id"].as_str().unwrap();
    for path in ["catalogue", "1/1"] {
        let path = format!("/api/warren/backups/{id}/{path}");
        let part = guest.get(&path).await.body;
        assert!(part["octets"].as_str().is_some_and(|octets| !octets.is_empty()), "{path}: {part}");
        assert_eq!(mon.get(&path).await.status, 401);
    }
    assert_eq!(guest.get("/api/warren/backups/1/catalogue").await.status, 404);
    assert_eq!(guest.send("DELETE", &format!("/api/warren/backups/{id}"), "").await.status, 204);
}
