//! Tests of browsing, deleting, moving and routing messages.

use serde_json::{Value, json};

use crate::testing::{Client, TestNode, assert_includes};

const MESSAGES: &str = "/api/warren/queues/%2F/hello/messages";

/// Returns the positions of the messages in `hello`.
async fn positions(client: &Client) -> Vec<Value> {
    let page = client.get(MESSAGES).await.body;
    page["messages"].as_array().unwrap().iter().map(|message| message["position"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn browsed_messages_have_a_state_and_truncated_text_stays_text() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let at = positions(&client).await;
    let mut consumer = node.connect("guest").await;
    consumer.consume("hello").await;
    let page = client.get(&format!("{MESSAGES}?count=2&truncate=3")).await.body;
    let expected = json!([
        { "position": at[0], "state": "unacked", "exchange": "", "routing_key": "hello",
          "properties": { "headers": {} }, "payload": "gr", "payload_encoding": "string",
          "payload_bytes": 5, "truncated": true, "due_at": null, "message_key": null },
        { "position": at[1], "state": "ready", "exchange": "", "routing_key": "hello", "redelivered": false,
          "properties": { "headers": {} }, "payload": "/wAB", "payload_encoding": "base64",
          "payload_bytes": 3, "truncated": false, "due_at": null, "message_key": null },
    ]);
    assert_includes(&page["messages"], expected);
    assert!(page["queue_id"].is_u64(), "{page}");
    for query in [format!("from={}", page["next"]), "search=hre".to_owned()] {
        let page = client.get(&format!("{MESSAGES}?{query}")).await.body;
        assert_includes(&page, json!({ "messages": [{ "payload": "three" }], "next": null }));
    }
    assert_eq!(client.get(&format!("{MESSAGES}?from=x")).await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_deleted_unless_a_consumer_has_it() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let at = positions(&client).await;
    let mut consumer = node.connect("guest").await;
    consumer.consume("hello").await;
    for (position, status) in [(&at[0], 409), (&at[1], 204), (&at[1], 404), (&Value::Null, 404)] {
        let reply = client.send("DELETE", &format!("{MESSAGES}/{position}"), "").await;
        assert_eq!(reply.status, status, "{position}");
    }
    assert_eq!(positions(&client).await, [at[0].clone(), at[2].clone()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_moved_to_a_queue_or_back_to_their_origin() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let path = "/api/warren/queues/%2F/hello/move";
    let at = positions(&client).await;
    let to = json!({ "exchange": "amq.default", "routing_key": "shallow" });
    let moved = client.call("POST", path, json!({ "positions": [at[0], at[2]], "to": to })).await;
    assert_includes(&moved, json!({ "moved": 2, "held": 0, "refused": 0, "delayed_left": 0 }));
    let copy = json!({ "to": { "routing_key": "hello" }, "copy": true, "search": "three" });
    assert_eq!(client.call("POST", "/api/warren/queues/%2F/shallow/move", copy).await["moved"], 1);
    client.wait_for("/api/queues/%2F?columns=messages", json!([{ "messages": 2 }, { "messages": 2 }])).await;
    let before = node.state().await;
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
    assert_eq!(node.state().await, before);

    let arguments = json!({ "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "shallow" });
    client.call("PUT", "/api/queues/%2F/origin", json!({ "durable": true, "arguments": arguments })).await;
    client.publish("origin", b"rejected").await;
    let reject = json!({ "count": 1, "ackmode": "reject_requeue_false", "encoding": "auto" });
    client.call("POST", "/api/queues/%2F/origin/get", reject).await;
    client.wait_for("/api/queues/%2F/shallow", json!({ "messages": 3 })).await;
    let back = json!({ "to_origin": true, "search": "rejected" });
    assert_eq!(client.call("POST", "/api/warren/queues/%2F/shallow/move", back).await["moved"], 1);
    client.wait_for("/api/queues/%2F/origin", json!({ "messages_ready": 1 })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn browsing_requires_read_permission() {
    let node = TestNode::start().await;
    // `ann` has no read permission, and `mon` has no permissions in the virtual host.
    for (user, queue, status) in
        [("ann", "hello", 401), ("mon", "hello", 401), ("guest", "none", 404), ("guest", "hello", 200)]
    {
        let client = node.client(user);
        let at = format!("/api/warren/queues/%2F/{queue}");
        assert_eq!(client.get(&format!("{at}/messages")).await.status, status, "{user} {queue}");
        if status != 200 {
            assert_eq!(client.send("DELETE", &format!("{at}/messages/1"), "").await.status, status);
            let moved = client.send("POST", &format!("{at}/move"), r#"{"to_origin":true}"#).await;
            assert_eq!(moved.status, status);
            assert_eq!(positions(&node.client("guest")).await.len(), 3, "{user} {queue}");
        }
    }
    assert_eq!(node.client("guest").get("/api/warren/queues/none/hello/messages").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_route_of_a_message_is_reported() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let reply = client
        .send(
            "POST",
            "/api/warren/route",
            r#"{"vhost":"/","exchange":"logs","routing_key":"a/b","headers":{}}"#,
        )
        .await;
    let step = json!({ "source": "logs", "destination": "hello", "destination_type": "queue",
        "routing_key": "a/b", "arguments": {} });
    assert_eq!(reply.body, json!({ "queues": ["hello"], "path": [step], "unroutable": false }));
    let reply = client.send("POST", "/api/warren/route", r#"{"exchange":"logs","routing_key":"x"}"#).await;
    assert_eq!(reply.body, json!({ "queues": [], "path": [], "unroutable": true }));
    let reply = client.send("POST", "/api/warren/route", r#"{"exchange":"none"}"#).await;
    assert_eq!(reply.status, 404);
}
