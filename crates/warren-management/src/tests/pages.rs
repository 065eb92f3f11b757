//! Tests of the routes that the management UI uses, and of its sessions.

use serde_json::{Value, json};

use crate::response::list::ListQuery;
use crate::testing::{TestNode, eventually};

fn names(page: &Value) -> Vec<&str> {
    page["items"].as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_are_searched_filtered_and_ordered() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    client.call("PUT", "/api/queues/%2F/shallow/pause", json!({})).await;
    for (query, found) in [
        ("", vec!["hello", "shallow", "theirs"]),
        ("name=H", vec!["hello", "shallow", "theirs"]),
        ("name=%5Eh&use_regex=true", vec!["hello"]),
        ("vhost=other", vec!["theirs"]),
        ("type=quorum", vec!["theirs"]),
        ("only=unconsumed", vec!["hello"]),
        ("only=unknown", vec![]),
        ("only=no_consumer&only=paused", vec!["shallow"]),
        ("only=unconsumed&only=paused", vec![]),
        ("sort=messages&sort_reverse=true&page=1&page_size=1", vec!["hello"]),
        ("sort=name&sort_reverse=true&page=2&page_size=2", vec!["hello"]),
        // A page past the end returns the last page.
        ("page=9&page_size=2", vec!["theirs"]),
    ] {
        let items = Vec::from_iter(found.iter().map(|name| json!({ "name": name })));
        client
            .wait_for(&format!("/api/warren/queues?{query}"), json!({ "items": items, "total_count": 3 }))
            .await;
    }
    assert_eq!(client.get("/api/warren/queues?only=luck").await.status, 400);
    assert_eq!(client.get("/api/warren/queues?sort=luck").await.status, 400);
    let visible = node.client("ann").get("/api/warren/queues").await.body;
    assert_eq!((names(&visible), &visible["total_count"]), (vec!["hello", "shallow"], &json!(2)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_list_sorts_by_the_values_that_it_reports() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    client.publish("shallow", &[0; 1000]).await;
    for field in ["vhost", "type", "state", "messages", "memory", "message_stats.publish_details.rate"] {
        let query = format!("page=1&page_size=2&sort={field}&sort_reverse=true&columns=name");
        let list = ListQuery::read(&crate::request::query::pairs(&query).unwrap()).unwrap();
        // The rates change from one request to the next.
        eventually(async || {
            let Value::Array(all) = client.get("/api/queues").await.body else { panic!("not a list") };
            let (page, sorted) =
                (client.get(&format!("/api/queues?{query}")).await.body, list.apply(all).unwrap());
            if page == sorted { Ok(()) } else { Err(format!("{field}: {page} is not {sorted}")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_list_can_omit_healthy_queues() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    // Only `hello` has messages and no consumer.
    client
        .wait_for("/api/queues?page=1&only=needs_attention", json!({ "items": [{ "name": "hello" }] }))
        .await;
    assert_eq!(client.get("/api/queues?only=luck").await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_reports_the_counts() {
    let node = TestNode::start().await;
    let expected = json!({ "items": [{ "messages": 3, "consumers": 0 }, { "messages": 0 }] });
    node.client("guest").wait_for("/api/warren/queues?vhost=%2F", expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_stream_needs_resources_and_a_login() {
    let node = TestNode::start().await;
    assert_eq!(node.client("guest").get("/api/warren/events").await.status, 400);
    let many = "get=/overview&".repeat(9);
    assert_eq!(node.client("guest").get(&format!("/api/warren/events?{many}")).await.status, 400);
    assert_eq!(node.anonymous().get("/api/warren/events?get=/overview").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_growing_queue_is_found() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    eventually(async || {
        client.publish("shallow", b"").await;
        let page = client.get("/api/warren/queues?only=grows").await.body;
        assert!(!names(&page).contains(&"theirs"), "{page}");
        if names(&page).contains(&"shallow") { Ok(()) } else { Err(page.to_string()) }
    })
    .await;
}
