//! Tests of browsing, deleting, moving and routing messages.

use serde_json::json;

use crate::testing::Client;

const MESSAGES: &str = "/api/warren/queues/%2F/hello/messages";

#[tokio::test]
async fn browsed_messages_have_a_state_and_truncated_text_stays_text() {
    let client = Client::of("guest");
    let reply = client.get(&format!("{MESSAGES}?count=2&truncate=3&search=a%20b")).await;
    assert_eq!(reply.status, 200);
    let expected = json!({
        "messages": [
            { "position": 1, "state": "ready", "exchange": "", "routing_key": "hello", "redelivered": false,
              "properties": { "headers": {} }, "payload": "gr", "payload_encoding": "string",
              "payload_bytes": 5, "truncated": true, "due_at": null, "message_key": null },
            { "position": 2, "state": "unacked", "exchange": "", "routing_key": "hello", "redelivered": false,
              "properties": { "headers": {} }, "payload": "/wAB", "payload_encoding": "base64",
              "payload_bytes": 3, "truncated": false, "due_at": null, "message_key": null },
        ],
        "next": 4,
        "searched": 3,
        "queue_id": 6,
    });
    assert_eq!(reply.body, expected);
    let reply = client.get(&format!("{MESSAGES}?from=3&from_time=10")).await;
    assert_eq!(reply.body["messages"][0]["state"], "delayed");
    assert_eq!(client.get(&format!("{MESSAGES}?from=x")).await.status, 400);
    let expected = [
        "look / hello 0 None 2 b\"a b\" 3".to_owned(),
        format!("look / hello 3 Some(UnixMillis(10000)) 50 b\"\" {}", u64::MAX),
    ];
    assert_eq!(client.changes(), expected);
}

#[tokio::test]
async fn a_message_is_deleted_unless_a_consumer_has_it() {
    let client = Client::of("guest");
    for (number, status) in [("1", 204), ("2", 409), ("3", 404), ("first", 404)] {
        assert_eq!(
            client.send("DELETE", &format!("{MESSAGES}/{number}"), "").await.status,
            status,
            "{number}"
        );
    }
}

#[tokio::test]
async fn messages_are_moved_to_a_queue_or_back_to_their_origin() {
    let client = Client::of("guest");
    let path = "/api/warren/queues/%2F/hello/move";
    let reply = client
        .send("POST", path, r#"{"positions":[1,3],"to":{"exchange":"amq.default","routing_key":"q"}}"#)
        .await;
    let expected =
        json!({ "moved": 2, "held": 1, "refused": 0, "left": 7, "delayed_left": 3, "next": 9, "until": 5 });
    assert_eq!((reply.status.as_u16(), reply.body), (200, expected));
    assert_eq!(client.send("POST", path, r#"{"to_origin":true,"copy":true,"search":"x"}"#).await.status, 200);
    let changes = client.changes();
    assert!(changes[0].contains("numbers: [1, 3]") && changes[0].contains("name: \"\""), "{changes:?}");
    assert!(changes[1].contains("to: Origin") && changes[1].contains("copy: true"), "{changes:?}");
    // An empty selection must not be taken to mean all messages.
    let none = client.send("POST", path, r#"{"positions":[],"to_origin":true}"#).await;
    assert_eq!((none.status.as_u16(), &none.body["moved"]), (200, &json!(0)));
    for wrong in [
        "{}",
        r#"{"to":"q"}"#,
        r#"{"to_origin":true,"to":{"routing_key":"q"}}"#,
        r#"{"positions":"all","to_origin":true}"#,
        r#"{"positions":[-1],"to_origin":true}"#,
        r#"{"to":{"routing_key":7}}"#,
    ] {
        assert_eq!(client.send("POST", path, wrong).await.status, 400, "{wrong}");
    }
    assert_eq!(client.changes().len(), 2);
}

#[tokio::test]
async fn browsing_requires_read_permission() {
    // `ann` has no read permission, and `mon` has no permissions in the virtual host.
    for (user, queue, status) in
        [("ann", "hello", 401), ("mon", "hello", 401), ("guest", "none", 404), ("guest", "hello", 200)]
    {
        let client = Client::of(user);
        let at = format!("/api/warren/queues/%2F/{queue}");
        assert_eq!(client.get(&format!("{at}/messages")).await.status, status, "{user} {queue}");
        if status != 200 {
            assert_eq!(client.send("DELETE", &format!("{at}/messages/1"), "").await.status, status);
            let moved = client.send("POST", &format!("{at}/move"), r#"{"to_origin":true}"#).await;
            assert_eq!(moved.status, status);
            assert!(client.changes().is_empty(), "{user} {queue}");
        }
    }
    assert_eq!(Client::of("guest").get("/api/warren/queues/none/hello/messages").await.status, 404);
}

#[tokio::test]
async fn the_route_of_a_message_is_reported() {
    let client = Client::of("guest");
    let reply = client
        .send(
            "POST",
            "/api/warren/route",
            r#"{"vhost":"/","exchange":"logs","routing_key":"hello","headers":{}}"#,
        )
        .await;
    let step = json!({ "source": "logs", "destination": "hello", "destination_type": "queue",
        "routing_key": "hello", "arguments": {} });
    assert_eq!(reply.body, json!({ "queues": ["hello"], "path": [step], "unroutable": false }));
    let reply = client.send("POST", "/api/warren/route", r#"{"exchange":"logs","routing_key":"x"}"#).await;
    assert_eq!(reply.body, json!({ "queues": [], "path": [], "unroutable": true }));
    let reply = client.send("POST", "/api/warren/route", r#"{"exchange":"none"}"#).await;
    assert_eq!(reply.status, 404);
}
