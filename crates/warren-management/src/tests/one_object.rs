//! A request about a few objects gets current figures, and no others are collected for it.

use futures_util::future::join_all;
use serde_json::json;
use warren_broker::admin::{CountsTimeout, ListConnections};

use crate::testing::{TestNode, assert_includes};

#[tokio::test(flavor = "multi_thread")]
async fn few_queues_among_many_are_counted_alone_and_are_current() {
    let node = TestNode::start().await;
    let (client, admin) = (&node.client("guest"), node.node().admin());
    let fill = async |number: u32| {
        let name = format!("q{number:03}");
        client.call("PUT", &format!("/api/queues/%2F/{name}"), json!({ "durable": true })).await;
        client.publish(&name, b"x").await;
    };
    join_all((0..150).map(fill)).await;
    let spec = admin.spec("/", "q007").unwrap();
    let responses = admin.counts_of(&[(spec.host, spec.id)], CountsTimeout::Long).await;
    let counted = responses.iter().flat_map(|(_, counts)| counts).map(|counts| (counts.queue, counts.ready));
    assert_eq!(Vec::from_iter(counted), [(spec.id, 1)]);

    let mut publisher = node.connect("guest").await;
    for messages in [2, 3] {
        publisher.publish("", "q001", "x").await;
        let page = client.get("/api/queues/%2F?page=2&page_size=2").await.body;
        let items = json!([{ "name": "q001", "messages": messages }, { "name": "q002", "messages": 1 }]);
        assert_includes(&page, json!({ "items": items, "total_count": 152 }));
    }
    client.call("PUT", "/api/queues/other/unused", json!({ "durable": true })).await;
    let (listed, one) = (client.get("/api/vhosts").await.body, client.get("/api/vhosts/other").await.body);
    assert!(one["messages"].is_u64(), "{one}");
    assert_includes(&listed[1], json!({ "name": "other", "messages": one["messages"] }));

    let policy = json!({ "pattern": "^q001$", "priority": 9, "definition": { "max-length": 1 } });
    let report = client.call("PUT", "/api/policies/%2F/one?report=true", policy).await;
    assert_includes(&report, json!({ "messages_removed": 2 }));
    client.wait_for("/api/queues/%2F?page=2&page_size=2", json!({ "items": [{ "messages": 1 }, {}] })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_send_only_the_requested_clients_and_counters() {
    let [a, b, _c] = &TestNode::cluster(3).await;
    let (mut consumer, mut other) = (b.connect("guest").await, b.connect("guest").await);
    let _ann = b.connect("ann").await;
    consumer.consume("hello").await;
    other.publish("amq.fanout", "", "x").await;
    other.publish("", "nowhere", "x").await;
    let admin = a.node().admin();
    let request =
        ListConnections { queues: vec![admin.spec("/", "hello").unwrap().id], ..Default::default() };
    let listed = admin.list_connections(request).await.value;
    assert_eq!(Vec::from_iter(listed.iter().map(|one| &one.name)), [&consumer.name]);
    let client = a.client("guest");
    client.wait_for("/api/exchanges/%2F/amq.fanout", json!({ "message_stats": { "publish_in": 1 } })).await;
    assert_eq!(admin.exchange_flows(Some(("/", "amq.fanout"))).await.value.len(), 1);
    assert_eq!(admin.vhost_flows(Some("other")).await.value.keys().filter(|name| *name == "/").count(), 0);
    client.wait_for("/api/overview", json!({ "object_totals": { "connections": 3, "channels": 3 } })).await;
    let own = json!({ "object_totals": { "connections": 1, "channels": 1 } });
    a.client("ann").wait_for("/api/overview", own).await;
    let columns = client.get("/api/overview?columns=node,object_totals.connections").await.body;
    assert_eq!(columns, json!({ "node": "warren@a", "object_totals": { "connections": 3 } }));
    assert_eq!(client.get("/api/overview?columns=node").await.body, json!({ "node": "warren@a" }));
}
