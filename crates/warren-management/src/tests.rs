//! Tests of the HTTP API against a fake broker.

mod access;
mod browse;
mod definitions;
mod health;
mod history;
mod pages;
mod references;
mod routes;
mod settings;
mod standby;
mod tools;

use axum::http::header;
use serde_json::{Value, json};

use crate::testing::{Client, FakeBroker};

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_queue_reports_its_leader_members_and_counts() {
    let reply = Client::of("guest").get("/api/queues/%2F/hello").await;
    assert_eq!(reply.status, 200);
    assert_eq!(reply.headers[header::CONTENT_TYPE], "application/json");
    for (key, value) in [
        ("name", json!("hello")),
        ("vhost", json!("/")),
        ("type", json!("classic")),
        ("durable", json!(true)),
        ("auto_delete", json!(false)),
        ("exclusive", json!(false)),
        ("arguments", json!({})),
        ("state", json!("running")),
        ("node", json!("warren@a")),
        ("leader", json!("warren@a")),
        ("members", json!(["warren@a", "warren@b"])),
        ("online", json!(["warren@a", "warren@b"])),
        ("messages", json!(4)),
        ("messages_ready", json!(3)),
        ("messages_unacknowledged", json!(1)),
        ("messages_delayed", json!(5)),
        ("consumers", json!(2)),
    ] {
        assert_eq!(reply.body[key], value, "{key}");
    }
}

#[tokio::test]
async fn a_queue_whose_leader_does_not_respond_has_no_counts() {
    let reply = Client::of("guest").get("/api/queues/%2F/orphan").await;
    assert_eq!((&reply.body["state"], &reply.body["leader"]), (&json!("minority"), &Value::Null));
    assert!(reply.body.get("messages").is_none() && reply.body.get("consumers").is_none(), "{}", reply.body);
}

#[tokio::test]
async fn lists_queues_by_vhost_with_optional_trailing_slash() {
    let client = Client::of("guest");
    assert_eq!(names(&client.get("/api/queues").await.body), ["hello", "orphan", "theirs"]);
    assert_eq!(names(&client.get("/api/queues/").await.body), ["hello", "orphan", "theirs"]);
    assert_eq!(names(&client.get("/api/queues/%2F").await.body), ["hello", "orphan"]);
    assert_eq!(names(&client.get("/api/queues/other/").await.body), ["theirs"]);
    assert_eq!(client.get("/api/queues/nowhere").await.status, 404);
    assert_eq!(client.get("/api/queues//").await.status, 404);
    let page = client.get("/api/queues?page=1&page_size=2&columns=name&name=H").await.body;
    assert_eq!(page["items"], json!([{ "name": "hello" }, { "name": "orphan" }]));
    assert_eq!((&page["total_count"], &page["page_count"]), (&json!(3), &json!(2)));
}

#[tokio::test]
async fn login_failures_match_rabbitmq_responses() {
    let anonymous = Client::new(FakeBroker::default()).get("/api/overview").await;
    assert_eq!((anonymous.status.as_u16(), &anonymous.body), (401, &Value::Null));
    assert_eq!(anonymous.headers[header::WWW_AUTHENTICATE], "Basic realm=\"RabbitMQ Management\"");

    for header in ["Basic Z3Vlc3Q6d3Jvbmc=", "Basic !!!", "Digest token", "Basic", "Basic Z3Vlc3Q="] {
        let wrong = Client::new(FakeBroker::default()).with_authorization(header).get("/api/overview").await;
        assert_eq!(wrong.status, 401, "{header}");
        assert_eq!(wrong.body, json!({ "error": "not_authorized", "reason": "Login failed" }), "{header}");
        assert!(wrong.headers.contains_key(header::WWW_AUTHENTICATE), "{header}");
    }

    let untagged = Client::of("bob").get("/api/overview").await;
    assert_eq!(untagged.status, 401);
    assert_eq!(untagged.body, json!({ "error": "not_authorised", "reason": "Not management user" }));
}

#[tokio::test]
async fn guest_is_restricted_to_loopback() {
    for (peer, status) in [
        ("127.0.0.1", 200),
        ("::1", 200),
        ("::ffff:127.0.0.1", 200),
        ("10.0.0.7", 401),
        ("::ffff:10.0.0.7", 401),
    ] {
        assert_eq!(Client::of("guest").from(peer).get("/api/whoami").await.status, status, "{peer}");
    }
    let refused = Client::of("guest").from("10.0.0.7").get("/api/whoami").await;
    assert_eq!(refused.body["reason"], "User can only log in via localhost");
    assert_eq!(Client::of("ann").from("10.0.0.7").get("/api/whoami").await.status, 200);
}

#[tokio::test]
async fn tags_decide_what_a_user_can_see() {
    let (ann, mon) = (Client::of("ann"), Client::of("mon"));
    assert_eq!(
        ann.get("/api/whoami").await.body,
        json!({ "name": "ann", "tags": ["management"], "is_internal_user": true })
    );
    assert_eq!(names(&ann.get("/api/queues").await.body), ["hello", "orphan"]);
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
    assert_eq!(names(&mon.get("/api/nodes").await.body), ["warren@a", "warren@b"]);
    assert_eq!(mon.get("/api/connections").await.body[0]["user_provided_name"], "tests");
    assert_eq!(mon.get("/api/permissions").await.status, 401);
}

#[tokio::test]
async fn a_missing_object_is_404_and_a_wrong_method_is_405() {
    let client = Client::of("guest");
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
    let options = Client::new(FakeBroker::default()).send("OPTIONS", "/api/queues", "").await;
    assert_eq!(
        (options.status.as_u16(), options.headers[header::ALLOW].to_str().unwrap()),
        (200, "HEAD, GET, OPTIONS")
    );
    assert_eq!(client.send("HEAD", "/api/queues/%2F/hello", "").await.status, 200);
    assert_eq!(client.get("/api/queues/%zz").await.status, 400);
}

#[tokio::test]
async fn a_queue_is_declared_with_defaults_and_arguments() {
    let client = Client::of("guest");
    let body = r#"{"durable":true,"auto_delete":true,"node":"ignored",
        "arguments":{"x-max-length":5,"x-queue-type":"quorum"}}"#;
    assert_eq!(client.send("PUT", "/api/queues/%2F/a%2Fb", body).await.status, 201);
    assert_eq!(client.send("PUT", "/api/queues/%2F/plain", "").await.status, 201);
    assert_eq!(
        client.changes(),
        [
            r#"declare / a/b durable=true auto_delete=true {"x-max-length":5,"x-queue-type":"quorum"}"#,
            "declare / plain durable=false auto_delete=false {}",
        ]
    );
}

#[tokio::test]
async fn a_refused_declaration_has_a_reason() {
    let client = Client::of("guest");
    let conflict = client.send("PUT", "/api/queues/%2F/hello", r#"{"durable":false}"#).await;
    assert_eq!((conflict.status.as_u16(), &conflict.body["error"]), (400, &json!("bad_request")));
    assert!(
        conflict.body["reason"].as_str().unwrap().starts_with("inequivalent arg 'durable'"),
        "{}",
        conflict.body
    );
    let slow = client.send("PUT", "/api/queues/%2F/slow", "{}").await;
    assert_eq!((slow.status.as_u16(), &slow.body["reason"]), (503, &json!("no leader")));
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

#[tokio::test]
async fn only_existing_queues_are_deleted_and_purged() {
    let client = Client::of("guest");
    assert_eq!(client.send("DELETE", "/api/queues/%2F/hello?if-empty=true", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/queues/%2F/hello/contents", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/queues/%2F/none", "").await.status, 404);
    assert_eq!(client.send("DELETE", "/api/queues/%2F/none/contents", "").await.status, 404);
    assert_eq!(client.changes(), ["delete / hello if_unused=false if_empty=true", "purge / hello"]);
}

#[tokio::test]
async fn non_administrator_changes_require_permissions() {
    let ann = Client::of("ann");
    assert_eq!(ann.send("PUT", "/api/queues/%2F/ann.q", "{}").await.status, 201);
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
        ("DELETE", "/api/connections/127.0.0.1:4000%20-%3E%20127.0.0.1:5672"),
    ] {
        assert_eq!(
            ann.send(method, path, r#"{"tags":"","configure":"","write":"","read":""}"#).await.status,
            401,
            "{method} {path}"
        );
    }
    assert_eq!(ann.changes(), ["declare / ann.q durable=false auto_delete=false {}"]);
}

#[tokio::test]
async fn bindings_are_listed_by_source_and_destination() {
    let client = Client::of("guest");
    assert_eq!(client.get("/api/bindings").await.body.as_array().unwrap().len(), 2);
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

#[tokio::test]
async fn overview_has_fields_required_by_strict_clients() {
    let overview = Client::of("guest").get("/api/overview").await.body;
    assert_eq!(overview["queue_totals"]["messages"], 4);
    assert_eq!(
        overview["object_totals"],
        json!({ "channels": 4, "connections": 2, "consumers": 4, "exchanges": 3, "queues": 3 })
    );
    assert_eq!((&overview["node"], &overview["cluster_name"]), (&json!("warren@a"), &json!("test")));
    assert_eq!(overview["product_name"], "Warren");
    assert!(
        overview["rabbitmq_version"].as_str().unwrap().split('.').all(|part| part.parse::<u32>().is_ok())
    );
    assert!(Client::of("ann").get("/api/overview").await.body.get("node").is_none());
}

#[tokio::test]
async fn nodes_have_fields_required_by_strict_clients() {
    let nodes = Client::of("guest").get("/api/nodes").await.body;
    for node in nodes.as_array().unwrap() {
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
            assert!(node.get(key).is_some(), "{key} in {node}");
        }
    }
    assert_eq!(
        (&nodes[0]["mem_used"], &nodes[1]["mem_used"]),
        (&json!(55), &json!(77)),
        "each node reports its own memory"
    );
}

#[tokio::test]
async fn shards_report_their_leader_and_replication_lag() {
    let shards = Client::of("guest").get("/api/warren/shards").await.body;
    assert_eq!((&shards[0]["name"], &shards[0]["shard"]), (&json!("metadata"), &Value::Null));
    assert_eq!((&shards[1]["leader"], &shards[1]["lag"]), (&json!("warren@a"), &json!({ "warren@b": 7 })));
    assert_eq!((&shards[2]["shard"], &shards[2]["leader"]), (&json!(2), &Value::Null));
}

#[tokio::test]
async fn a_connection_is_closed_with_the_given_reason() {
    let client = Client::of("guest");
    let name = "127.0.0.1:4000%20-%3E%20127.0.0.1:5672";
    let connection = client.get(&format!("/api/connections/{name}")).await.body;
    assert_eq!(
        (&connection["peer_host"], &connection["peer_port"], &connection["port"]),
        (&json!("127.0.0.1"), &json!(4000), &json!(5672))
    );
    assert_eq!(client.send("DELETE", &format!("/api/connections/{name}"), "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/connections/none", "").await.status, 404);
    assert_eq!(client.changes(), ["close 127.0.0.1:4000 -> 127.0.0.1:5672: Closed via management plugin"]);
}

#[tokio::test]
async fn exchanges_are_declared_and_deleted_over_http() {
    let client = Client::of("guest");
    let put = |path: &'static str, body: &'static str| client.send("PUT", path, body);
    assert_eq!(
        put("/api/exchanges/%2F/new", r#"{"type":"topic","durable":true,"internal":"true"}"#).await.status,
        201
    );
    assert_eq!(put("/api/exchanges/%2F/logs", "").await.status, 204);
    assert_eq!(put("/api/exchanges/%2F/amq.own", "{}").await.status, 401);
    assert_eq!(put("/api/exchanges/nowhere/x", "{}").await.body["reason"], "vhost_not_found");
    assert_eq!(client.send("DELETE", "/api/exchanges/%2F/logs?if-unused=true", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/exchanges/%2F/none", "").await.status, 404);
    assert_eq!(
        client.changes(),
        [
            "exchange / new topic durable=true auto_delete=false internal=true {}",
            "exchange / logs direct durable=false auto_delete=false internal=false {}",
            "exchange / amq.own direct durable=false auto_delete=false internal=false {}",
            "delete exchange / logs if_unused=true",
        ]
    );
    let ann = Client::of("ann");
    assert_eq!(ann.send("PUT", "/api/exchanges/%2F/theirs", "{}").await.body["reason"], "Access refused.");
    assert_eq!(ann.send("PUT", "/api/exchanges/%2F/ann1", "{}").await.status, 201);
}

#[tokio::test]
async fn bindings_are_created_found_and_deleted_by_properties_key() {
    let client = Client::of("guest");
    let created = client.send("POST", "/api/bindings/%2F/e/logs/q/hello", r#"{"routing_key":"a/b"}"#).await;
    assert_eq!(created.status, 201);
    assert_eq!(created.headers[header::LOCATION], "hello/a%252Fb");
    let missing = client.send("POST", "/api/bindings/%2F/e/logs/q/none", "{}").await;
    assert_eq!(
        (missing.status.as_u16(), &missing.body["reason"]),
        (404, &json!("no queue 'none' in vhost '/'"))
    );
    for name in ["a%2Fb", "a%252Fb"] {
        let found = client.get(&format!("/api/bindings/%2F/e/logs/q/hello/{name}")).await;
        assert_eq!(found.body["properties_key"], "a%2Fb", "{name}");
    }
    assert_eq!(client.send("DELETE", "/api/bindings/%2F/e/logs/q/hello/a%252Fb", "").await.status, 204);
    assert_eq!(client.send("DELETE", "/api/bindings/%2F/e/logs/q/hello/other", "").await.status, 404);
    assert_eq!(
        client.changes(),
        ["bind / logs hello queue=true a/b {}", "bind / logs none queue=true  {}", "unbind / logs hello a/b"]
    );
    // ann has no read permission, which binding from an exchange requires.
    assert_eq!(Client::of("ann").send("POST", "/api/bindings/%2F/e/logs/q/hello", "{}").await.status, 401);
}

#[tokio::test]
async fn messages_are_fetched_and_published() {
    let client = Client::of("guest");
    let get = |body: &'static str| client.send("POST", "/api/queues/%2F/hello/get", body);
    let got = get(r#"{"count":5,"ackmode":"ack_requeue_true","encoding":"auto","truncate":2}"#).await;
    assert_eq!(got.status, 200);
    let first = json!({ "payload_bytes": 8, "redelivered": false, "exchange": "", "routing_key": "hello",
        "message_count": 1, "properties": { "delivery_mode": 2, "headers": { "h": 1 } }, "payload": "hi",
        "payload_encoding": "string" });
    assert_eq!(got.body[0], first);
    assert_eq!(
        (&got.body[1]["payload"], &got.body[1]["payload_encoding"]),
        (&json!("/wA="), &json!("base64"))
    );
    let coded = get(r#"{"count":"1","ackmode":"reject_requeue_false","encoding":"base64"}"#).await;
    assert_eq!(coded.body[0]["payload"], "aGkgdGhlcmU=");
    assert_eq!(
        get("{}").await.body["reason"],
        "[{key_missing,ackmode},{key_missing,count},{key_missing,encoding}]"
    );
    assert_eq!(get(r#"{"count":1,"ackmode":"x","encoding":"auto"}"#).await.status, 400);
    let body = r#"{"count":1,"ackmode":"ack_requeue_false","encoding":"auto"}"#;
    let none = client.send("POST", "/api/queues/%2F/none/get", body).await;
    assert_eq!((none.status.as_u16(), &none.body["error"]), (404, &json!("not_found")));
    assert_eq!(none.body["reason"], "queue_not_found");
    assert_eq!(Client::of("ann").send("POST", "/api/queues/%2F/hello/get", body).await.status, 401);

    let publish =
        |exchange: &'static str, key: &'static str, payload: &'static str, encoding: &'static str| {
            let body = json!({ "properties": { "priority": 3 }, "routing_key": key, "payload": payload,
            "payload_encoding": encoding });
            let client = &client;
            async move {
                client.send("POST", &format!("/api/exchanges/%2F/{exchange}/publish"), body.to_string()).await
            }
        };
    assert_eq!(publish("amq.default", "hello", "hi", "string").await.body, json!({ "routed": true }));
    assert_eq!(publish("amq.default", "nobody", "aGk=", "base64").await.body, json!({ "routed": false }));
    let none = publish("none", "k", "", "string").await;
    assert_eq!(
        (none.status.as_u16(), &none.body),
        (404, &json!({ "error": "not_found", "reason": "exchange_not_found" }))
    );
    let broken = publish("amq.default", "k", "%", "base64").await;
    assert_eq!((broken.status.as_u16(), &broken.body["reason"]), (400, &json!(["not_base64", "%"])));
    assert_eq!(
        client.changes(),
        [
            "get / hello 5 Requeue",
            "get / hello 1 Reject",
            "publish guest /  hello {\"priority\":3} b\"hi\"",
            "publish guest /  nobody {\"priority\":3} b\"hi\"",
        ]
    );
}

#[tokio::test]
async fn clients_of_every_node_are_listed() {
    let client = Client::of("guest");
    let connections = client.get("/api/connections").await.body;
    assert_eq!((&connections[0]["node"], &connections[1]["node"]), (&json!("warren@a"), &json!("warren@b")));
    let channels = client.get("/api/channels").await.body;
    assert_eq!(channels[1]["name"], "127.0.0.1:4001 -> 127.0.0.1:5673 (1)");
    assert_eq!((&channels[0]["messages_unacknowledged"], &channels[0]["confirm"]), (&json!(2), &json!(true)));
    assert_eq!(Client::of("ann").get("/api/channels").await.body.as_array().unwrap().len(), 1);
    let name = "127.0.0.1:4001%20-%3E%20127.0.0.1:5673";
    let one = client.get(&format!("/api/channels/{name}%20(1)")).await.body;
    assert_eq!(one["consumer_details"][0]["consumer_tag"], "ctag1");
    assert_eq!(
        client.get(&format!("/api/connections/{name}/channels")).await.body.as_array().unwrap().len(),
        1
    );
    assert_eq!(client.get("/api/channels/none").await.status, 404);
    let consumers = client.get("/api/consumers").await.body;
    assert_eq!(consumers[0]["queue"], json!({ "name": "hello", "vhost": "/" }));
    assert_eq!(client.get("/api/consumers/other").await.body, json!([]));
    let of_ann = client.get("/api/connections/username/ann").await.body;
    assert_eq!((of_ann.as_array().unwrap().len(), &of_ann[0]["node"]), (1, &json!("warren@b")));
    assert_eq!(client.send("DELETE", "/api/connections/username/ann", "").await.status, 204);
    assert_eq!(client.changes(), ["close 127.0.0.1:4001 -> 127.0.0.1:5673: Closed via management plugin"]);
}

#[tokio::test]
async fn users_are_bulk_deleted_and_listed_without_permissions() {
    let client = Client::of("guest");
    assert_eq!(names(&client.get("/api/users/without-permissions").await.body), ["mon"]);
    let bulk = |body: &'static str| client.send("POST", "/api/users/bulk-delete", body);
    assert_eq!(bulk(r#"{"users":["ann",3]}"#).await.status, 400);
    // As in RabbitMQ, an unknown user is skipped.
    assert_eq!(bulk(r#"{"users":["ann","gone","mon"]}"#).await.status, 204);
    assert_eq!(client.changes(), ["delete user ann", "delete user mon"]);
}

#[tokio::test]
async fn administrators_fetch_backups_in_parts() {
    let (guest, mon) = (Client::of("guest"), Client::of("mon"));
    let begun = guest.send("POST", "/api/warren/backups", "").await;
    assert_eq!((begun.status.as_u16(), &begun.body["shards"]), (200, &json!([1])));
    let id = begun.body["id"].as_str().unwrap();
    for (path, octets) in [("catalogue", "YWxs"), ("1/7", "MSA3")] {
        let path = format!("/api/warren/backups/{id}/{path}");
        assert_eq!(guest.get(&path).await.body["octets"], octets, "{path}");
        assert_eq!(mon.get(&path).await.status, 401);
    }
    assert_eq!(guest.get("/api/warren/backups/1/catalogue").await.status, 404);
    assert_eq!(guest.send("DELETE", &format!("/api/warren/backups/{id}"), "").await.status, 204);
}

#[tokio::test]
async fn the_lag_of_a_shard_comes_from_its_leader() {
    for (peer_unreachable, expected) in [(false, json!({ "warren@a": 5 })), (true, json!({}))] {
        let fake = FakeBroker {
            shard_2_leader: Some(warren_types::NodeId(0xb)),
            peer_unreachable,
            ..FakeBroker::default()
        };
        let client = Client::new(fake).with_authorization("Basic Z3Vlc3Q6Z3Vlc3Q=");
        assert_eq!(client.get("/api/warren/shards").await.body[2]["lag"], expected);
    }
}

#[tokio::test]
async fn enabled_plugins_follow_each_nodes_listeners() {
    let client = Client::of("guest");
    let nodes = client.get("/api/nodes").await.body;
    for (index, name, plugin) in [(0, "warren@a", "rabbitmq_management"), (1, "warren@b", "rabbitmq_mqtt")] {
        let expected = json!([plugin, "rabbitmq_shovel"]);
        assert_eq!(nodes[index]["enabled_plugins"], expected);
        assert_eq!(client.get(&format!("/api/nodes/{name}")).await.body["enabled_plugins"], expected);
    }
}
