//! Tests of the routes that the management UI uses, and of its sessions.

use axum::http::header;
use serde_json::{Value, json};

use crate::response::list::ListQuery;
use crate::testing::{Client, FakeBroker};

const LOGIN: &str = r#"{"name":"guest","password":"guest"}"#;

fn names(page: &Value) -> Vec<&str> {
    page["items"].as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn queues_are_searched_filtered_and_ordered() {
    let client = Client::of("guest");
    for (query, found) in [
        ("", vec!["hello", "orphan", "theirs"]),
        ("name=H", vec!["hello", "orphan", "theirs"]),
        ("name=%5Eh&use_regex=true", vec!["hello"]),
        ("vhost=other", vec!["theirs"]),
        ("type=quorum", vec![]),
        ("only=grows", vec!["hello"]),
        ("only=unknown", vec!["orphan"]),
        ("only=no_consumer", vec![]),
        ("only=grows&only=unknown", vec![]),
        ("sort=messages&sort_reverse=true&page=1&page_size=1", vec!["hello"]),
        ("sort=name&sort_reverse=true&page=2&page_size=2", vec!["hello"]),
        // A page past the end returns the last page.
        ("page=9&page_size=2", vec!["theirs"]),
    ] {
        let page = client.get(&format!("/api/warren/queues?{query}")).await.body;
        assert_eq!(names(&page), found, "{query}");
        assert_eq!(page["total_count"], 3, "{query}");
    }
    assert_eq!(client.get("/api/warren/queues?only=luck").await.status, 400);
    assert_eq!(client.get("/api/warren/queues?sort=luck").await.status, 400);
    let visible = Client::of("ann").get("/api/warren/queues").await.body;
    assert_eq!((names(&visible), &visible["total_count"]), (vec!["hello", "orphan"], &json!(2)));
}

#[tokio::test]
async fn the_queue_list_sorts_by_the_values_that_it_reports() {
    let client = Client::of("guest");
    let Value::Array(all) = client.get("/api/queues").await.body else { panic!("not a list") };
    for field in ["vhost", "type", "state", "messages", "memory", "message_stats.publish_details.rate"] {
        let query = format!("page=1&page_size=2&sort={field}&sort_reverse=true");
        let list = ListQuery::read(&crate::request::query::pairs(&query).unwrap()).unwrap();
        let page = client.get(&format!("/api/queues?{query}")).await.body;
        assert_eq!(page, list.apply(all.clone()).unwrap(), "{field}");
    }
}

#[tokio::test]
async fn the_queue_list_can_omit_healthy_queues() {
    let client = Client::of("guest");
    assert_eq!(names(&client.get("/api/queues?page=1&only=needs_attention").await.body), ["orphan"]);
    assert_eq!(client.get("/api/queues?only=luck").await.status, 400);
}

#[tokio::test]
async fn an_unreachable_queue_has_no_counts_in_a_search() {
    let page = Client::of("guest").get("/api/warren/queues?vhost=%2F").await.body;
    assert_eq!((&page["items"][0]["messages"], &page["items"][0]["consumers"]), (&json!(4), &json!(2)));
    assert_eq!(page["items"][1].get("messages"), None);
}

#[tokio::test]
async fn the_worst_problem_decides_the_clusters_state() {
    let verdict = Client::of("guest").get("/api/warren/verdict").await.body;
    assert_eq!((&verdict["state"], &verdict["messages"]), (&json!("failing"), &json!(4)));
    let reasons: Vec<&Value> =
        verdict["reasons"].as_array().unwrap().iter().map(|one| &one["text"]).collect();
    assert_eq!(
        reasons,
        [
            "the majority is lost",
            "shards have no leader: their queues are unavailable",
            "queues are unavailable",
            "warren@b is unreachable"
        ]
    );
    // The overview shows this list, because a second request could return a newer one than the badge's.
    assert_eq!(verdict["problems"], Client::of("guest").get("/api/warren/problems").await.body);
    // Node names require the `monitoring` tag.
    let visible = Client::of("ann").get("/api/warren/verdict").await.body.to_string();
    assert!(visible.contains("a node is unreachable") && !visible.contains("warren@b"), "{visible}");
}

#[tokio::test]
async fn sessions_are_stored_locally_without_a_quorum() {
    let peer_unreachable = || FakeBroker { ready: Err("no majority".to_owned()), ..FakeBroker::default() };
    let own = Client::new(peer_unreachable()).with_header("x-warren-pages", "1");
    assert_eq!(own.get("/api/session").await.status, 204, "no session");
    let wrong = own.send("POST", "/api/session", r#"{"name":"guest","password":"x"}"#).await;
    assert_eq!((wrong.status.as_u16(), wrong.headers.contains_key(header::WWW_AUTHENTICATE)), (401, false));
    let login = own.send("POST", "/api/session", LOGIN).await;
    assert_eq!(login.body, json!({ "name": "guest", "tags": ["administrator"], "is_internal_user": true }));
    let cookie = login.headers[header::SET_COOKIE].to_str().unwrap().split(';').next().unwrap().to_owned();

    let logged_in = own.with_header("cookie", &format!("other=1; {cookie}"));
    assert_eq!(logged_in.get("/api/whoami").await.body["name"], "guest");
    assert_eq!(logged_in.send("PUT", "/api/vhosts/new", "").await.status, 201);
    assert_eq!(logged_in.send("DELETE", "/api/session", "").await.status, 204);
    assert_eq!(logged_in.get("/api/session").await.status, 204, "no session after the logout");
    // The other nodes may know the cookie.
    assert_eq!(logged_in.get("/api/whoami").await.status, 503);
}

#[tokio::test]
async fn an_event_stream_needs_resources_and_a_login() {
    assert_eq!(Client::of("guest").get("/api/warren/events").await.status, 400);
    let many = "get=/overview&".repeat(9);
    assert_eq!(Client::of("guest").get(&format!("/api/warren/events?{many}")).await.status, 400);
    assert_eq!(Client::new(FakeBroker::default()).get("/api/warren/events?get=/overview").await.status, 401);
}
