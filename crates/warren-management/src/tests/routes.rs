//! Tests generated from the route tables: every route is called as every kind of user.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Once;

use axum::http::StatusCode;
use axum::response::Response;
use futures_util::StreamExt as _;
use serde_json::{Value, json};

use crate::MetricsLogin;
use crate::request::body::{BodyKind, lines_max_bytes};
use crate::routes::{self, API, Effect, Handler, METRICS, Requirement, Role, Route, RouteTable};
use crate::testing::{Client, TestNode, basic};

const TAGS: [&str; 5] = ["impersonator", "management", "monitoring", "policymaker", "administrator"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum User {
    Anonymous,
    WrongPassword,
    /// A process on the admin socket.
    Operator,
    /// The user `eve`, with a tag and optionally the configure, write and read patterns in the vhost `/`.
    Eve(&'static str, Option<[&'static str; 3]>),
}

const ADMINISTRATOR: User = User::Eve("administrator", Some([".*"; 3]));

fn users() -> Vec<User> {
    let permissions = [
        None,
        Some([""; 3]),
        Some(["", ".*", ".*"]),
        Some([".*", "", ".*"]),
        Some([".*", ".*", ""]),
        Some([".*"; 3]),
    ];
    let tagged = TAGS.into_iter().flat_map(|tag| permissions.map(|patterns| User::Eve(tag, patterns)));
    tagged.chain([User::Anonymous, User::WrongPassword, User::Operator]).collect()
}

/// Returns whether `user` may call `route`. This restates the access rules of docs/reference/security.md independently
/// of the dispatcher.
fn is_allowed(user: User, route: &Route) -> bool {
    let (tag, patterns) = match user {
        _ if route.role == Role::Public => return true,
        User::Operator => return true,
        User::Anonymous | User::WrongPassword => return false,
        User::Eve(tag, patterns) => (tag, patterns),
    };
    let is_administrator = tag == "administrator";
    let [configure, write, read] = patterns.unwrap_or_default().map(|pattern| pattern == ".*");
    let has_role = match route.role {
        Role::Public | Role::Management => tag != "impersonator",
        Role::Monitoring | Role::SelfOrMonitoring | Role::MetricTotals | Role::MetricObjects => {
            tag == "monitoring"
        }
        Role::Policymaker => tag == "policymaker",
        Role::Administrator
        | Role::AdministratorReadingAll
        | Role::AdministratorOfAll
        | Role::SelfOrAdministrator => false,
    };
    let meets = |need: &Requirement| match need {
        Requirement::Messages => read,
        Requirement::Publish => write,
        _ if is_administrator => true,
        Requirement::Vhost => patterns.is_some(),
        Requirement::VhostOrMonitoring => patterns.is_some() || tag == "monitoring",
        Requirement::Configure => configure,
        Requirement::Purge => read,
        Requirement::Bind => read && write,
    };
    (has_role || is_administrator) && route.requirements.iter().all(meets)
}

/// One method and path of a route.
struct Call {
    table: &'static RouteTable,
    route: &'static Route,
    method: &'static str,
    pattern: &'static str,
    path: String,
}

fn calls() -> Vec<Call> {
    let mut calls = Vec::new();
    for table in [API, METRICS] {
        for route in table.iter() {
            for (&method, &pattern) in
                route.methods.iter().flat_map(|m| route.patterns.iter().map(move |p| (m, p)))
            {
                calls.push(Call { table, route, method, pattern, path: example_path(pattern) });
            }
        }
    }
    calls
}

/// Fills the placeholders with objects that the node has.
fn example_path(pattern: &str) -> String {
    let parts = pattern.split('/').map(|part| match routes::placeholder(part) {
        None => part,
        Some("vhost") => "%2F",
        Some("user") => "ann",
        Some("queue") => "hello",
        Some("exchange" | "source" | "destination") => "logs",
        Some("key") => "a%2Fb",
        Some("node") => "warren@a",
        Some("component") => "shovel",
        Some("id") => "b",
        Some("name") if pattern.contains("limits") => "max-connections",
        Some("name") if pattern.contains("shovel") || pattern.contains("component") => "move",
        Some("name") if pattern.contains("policies") => "limit",
        Some(_) => "1",
    });
    parts.collect::<Vec<_>>().join("/")
}

/// Returns a body that most routes accept, so that a missing check would cause a visible change.
fn example_body(path: &str) -> String {
    // These routes refuse unknown fields.
    if path.contains("/groups/") {
        return json!({ "key": "k" }).to_string();
    } else if path.ends_with("/rotate-password") {
        return json!({ "password": "p", "keep_old_ms": 1 }).to_string();
    } else if path.ends_with("/alter") {
        return json!({ "set": { "x-max-length": 1 } }).to_string();
    } else if path.ends_with("/purge") {
        return json!({ "include_delayed": true }).to_string();
    } else if ["/pause", "/resume", "/history", "/history/replay", "/undelete", "/export", "/import"]
        .iter()
        .any(|end| path.ends_with(end))
    {
        return String::new();
    } else if let Some(step) = path.strip_prefix("/api/standby/") {
        return match step {
            "accept" | "fence" | "follow" => json!({ "token": "dG9rZW4=" }).to_string(),
            "replay" => json!({ "messages": [] }).to_string(),
            _ => String::new(),
        };
    }
    json!({
        "name": "n", "tags": "", "configure": "", "write": "", "read": "", "exchange": "logs", "value": 1,
        "pattern": "^a", "definition": { "expires": 1 }, "count": 1, "ackmode": "ack_requeue_false",
        "encoding": "auto", "routing_key": "k", "properties": {}, "payload": "", "payload_encoding": "string",
        "to_origin": true, "action": "sync", "user": "ann",
    })
    .to_string()
}

/// Starts a node that requires a login for all metrics.
async fn start() -> TestNode {
    let mut node = TestNode::start().await;
    node.management.metrics_login = MetricsLogin::All;
    node
}

/// Gives the account `name` the tag and the permissions of `user`, and returns a client for it.
async fn log_in(node: &TestNode, name: &str, user: User) -> Client {
    let client = match user {
        User::Anonymous => node.anonymous(),
        User::WrongPassword => node.anonymous().with_authorization(&basic("guest", "wrong")),
        User::Operator => node.operator(),
        User::Eve(tag, _) => {
            let (operator, path) = (node.operator(), format!("/api/users/{name}"));
            let hash = operator.get(&path).await.body["password_hash"].clone();
            // A new hash of the same password would end the account's event streams.
            let account = if hash.is_null() {
                json!({ "tags": tag, "password": name })
            } else {
                json!({ "tags": tag, "password_hash": hash })
            };
            operator.call("PUT", &path, account).await;
            set_permissions(node, name, user).await;
            node.client(name)
        }
    };
    client.with_header("x-warren-pages", "1")
}

async fn set_permissions(node: &TestNode, name: &str, user: User) {
    let (operator, path) = (node.operator(), format!("/api/permissions/%2F/{name}"));
    let current = operator.get(&path).await;
    match user {
        User::Eve(_, Some([configure, write, read])) => {
            let wanted =
                json!({ "user": name, "vhost": "/", "configure": configure, "write": write, "read": read });
            if current.body != wanted {
                operator.call("PUT", &path, wanted).await;
            }
        }
        _ if current.status.is_success() => drop(operator.call("DELETE", &path, json!({})).await),
        _ => {}
    }
}

impl Call {
    async fn send(&self, client: &Client) -> Response {
        client.request(self.table, self.method, &self.path, example_body(&self.path)).await
    }

    /// Sends the request as `eve`, and then restores what it has deleted. Returns the response and the audit log.
    async fn send_and_restore(&self, node: &TestNode, client: &Client, user: User) -> (Response, String) {
        node.node().admin().audit().reset_refusal_limit();
        take_audit_log();
        let (response, log) = (self.send(client).await, take_audit_log());
        if self.method == "DELETE" && !is_read(self.route) && response.status().is_success() {
            node.restore_objects().await;
            set_permissions(node, "eve", user).await;
        }
        if self.path.ends_with("/undrain") {
            node.wait_until_serving().await;
        }
        (response, log)
    }
}

async fn text(response: Response) -> String {
    String::from_utf8_lossy(&axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap())
        .into_owned()
}

async fn watch(client: &Client, path: &str) -> Response {
    let path = path.strip_prefix("/api").unwrap().replace('%', "%25");
    client.request(API, "GET", &format!("/api/warren/events?get={path}"), "").await
}

thread_local!(static LOG: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) });

/// Takes the audit log of this thread. The subscriber is global, because tracing caches per call site whether
/// any thread is interested.
pub(super) fn take_audit_log() -> String {
    struct Capture;
    impl std::io::Write for Capture {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            LOG.with_borrow_mut(|log| log.write(bytes))
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        tracing_subscriber::fmt()
            .with_env_filter("warren::audit=info")
            .with_ansi(false)
            .with_writer(|| Capture)
            .init();
    });
    String::from_utf8(LOG.take()).unwrap()
}

fn is_read(route: &Route) -> bool {
    matches!(route.effect, Effect::Read | Effect::AuditedRead)
}

fn is_login(route: &Route) -> bool {
    matches!(route.body, BodyKind::LoginForm | BodyKind::TokenForm | BodyKind::LoginJson)
}

async fn check_access(node: &TestNode, client: &Client, user: User, call: &Call) {
    let Call { route, method, path, .. } = call;
    let (response, log) = call.send_and_restore(node, client, user).await;
    let status = response.status();
    let context = format!("{method} {path} as {user:?}: {status} {log}");
    if !is_allowed(user, route) {
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{context}");
        assert!(log.contains("refused") && !log.contains("changed"), "{context}");
        return;
    }
    // These handlers check the session's user, and the vhost in the body.
    let checks_more = matches!(route.handler, Handler::Session(_))
        || path == "/api/warren/route"
        || broker_may_refuse(user, call);
    assert!(status != StatusCode::UNAUTHORIZED || checks_more, "{context}");
    let is_audited = matches!(
        route.effect,
        Effect::Audited | Effect::AuditedData | Effect::AuditedUnlessDryRun | Effect::Operational
    );
    assert_eq!(log.contains("changed"), is_audited && status.is_success(), "{context}");
    let is_audited_read = route.effect == Effect::AuditedRead && status.is_success();
    assert_eq!(log.contains("read protocol="), is_audited_read, "{context}");
}

/// Returns whether `user` lacks a permission that the broker checks itself, also for administrators.
fn broker_may_refuse(user: User, Call { method, path, .. }: &Call) -> bool {
    let User::Eve(_, patterns) = user else { return path.ends_with("/publish") };
    let [configure, write, _] = patterns.unwrap_or_default().map(|pattern| pattern == ".*");
    let sends_messages = ["/publish", "/move", "/history/replay"].iter().any(|end| path.ends_with(end));
    let erases_history = *method == "DELETE" && path.ends_with("/history");
    (sends_messages && !write) || (erases_history && !configure)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_admits_exactly_its_users_and_audits_as_declared() {
    let node = start().await;
    let calls = Vec::from_iter(calls().into_iter().filter(|call| !is_login(call.route)));
    for user in users() {
        let client = log_in(&node, "eve", user).await;
        // Otherwise a purge would not change the state.
        node.client("guest").publish("hello", b"").await;
        let before = node.state().await;
        let (changes, others): (Vec<_>, Vec<_>) =
            calls.iter().partition(|call| is_allowed(user, call.route) && !is_read(call.route));
        for call in others {
            check_access(&node, &client, user, call).await;
        }
        assert_eq!(node.state().await, before, "after the reads and the refused requests of {user:?}");
        for call in changes {
            check_access(&node, &client, user, call).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_serving_primary_accepts_changes_of_replicated_state() {
    let (primary, held) = tokio::join!(TestNode::start(), TestNode::empty(|config| config.standby = true));
    let standby = primary.start_standby().await;
    for (node, role) in [(&held, "held"), (&standby, "standby")] {
        let mut calls =
            Vec::from_iter(calls().into_iter().filter(|call| matches!(call.route.handler, Handler::Api(_))));
        // The standby's routes can change the role, so they are last.
        calls.sort_by_key(|call| call.path.starts_with("/api/standby"));
        let (allowed, refused): (Vec<_>, Vec<_>) = calls.iter().partition(|Call { route, path, .. }| {
            is_read(route)
                || (path.starts_with("/api/standby") && !path.ends_with("/replay"))
                || path == "/api/warren/backups"
                || [
                    "/api/warren/nodes/",
                    "/api/warren/admitted-hosts/",
                    "/api/warren/backups/",
                    "/api/warren/compactions/",
                    "/api/auth/",
                    "/api/warren/explain-access",
                ]
                .iter()
                .any(|prefix| path.starts_with(prefix))
        });
        let client = node.client("guest");
        let before = client.get("/api/definitions").await.body;
        for call in refused {
            let (response, context) =
                (call.send(&client).await, format!("{} {} on {role}", call.method, call.path));
            assert_eq!(response.status(), StatusCode::CONFLICT, "{context}");
            assert!(text(response).await.contains(role), "{context}");
        }
        assert_eq!(client.get("/api/definitions").await.body, before, "{role}");
        // The dispatcher treats the roles alike, and requests for a standby's messages can wait for a timeout.
        for call in allowed.into_iter().filter(|_| role == "held") {
            assert_ne!(
                call.send(&client).await.status(),
                StatusCode::CONFLICT,
                "{} {}",
                call.method,
                call.path
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_handler_gets_the_placeholders_that_it_uses() {
    let node = start().await;
    let client = log_in(&node, "eve", ADMINISTRATOR).await;
    for call in calls() {
        let (response, _) = call.send_and_restore(&node, &client, ADMINISTRATOR).await;
        assert!(!text(response).await.contains("no placeholder"), "{} {}", call.method, call.path);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_refuses_a_body_above_its_limit() {
    let node = start().await;
    let client = log_in(&node, "eve", ADMINISTRATOR).await;
    for Call { table, route, method, path, .. } in calls() {
        if route.body != BodyKind::Ignored {
            let limit = if route.body == BodyKind::Lines {
                lines_max_bytes(&node.node().admin())
            } else {
                route.body.max_bytes()
            };
            let response = client.request(table, method, &path, " ".repeat(limit + 1)).await;
            assert!(text(response).await.contains(&format!("longer than {limit} bytes")), "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_flag_does_not_bypass_the_audit_log() {
    let node = start().await;
    let client = log_in(&node, "eve", ADMINISTRATOR).await;
    for call in calls().into_iter().filter(|call| !is_read(call.route)) {
        let before = node.state().await;
        take_audit_log();
        client
            .request(
                call.table,
                call.method,
                &format!("{}?dry_run=true", call.path),
                example_body(&call.path),
            )
            .await;
        let (is_logged, is_unchanged) = (take_audit_log().contains("changed"), node.state().await == before);
        node.restore_objects().await;
        set_permissions(&node, "eve", ADMINISTRATOR).await;
        let (_, log) = call.send_and_restore(&node, &client, ADMINISTRATOR).await;
        assert!(is_logged || !log.contains("changed") || is_unchanged, "{} {}", call.method, call.path);
    }
}

#[test]
fn the_tables_follow_the_access_policy() {
    let mut seen = BTreeSet::new();
    for Call { table, route, method, pattern, path } in calls() {
        let Route { role, requirements, body, effect, .. } = *route;
        let context = format!("{method} {pattern}");
        assert!(seen.insert((std::ptr::from_ref(table), method, path)), "{context} is declared twice");
        assert!(method != "GET" || (is_read(route) && body == BodyKind::Ignored), "{context}");
        // These routes return counters and group keys, but no messages.
        let has_no_messages = ["/groups", "/summary", "/tracking"].iter().any(|end| pattern.ends_with(end));
        if requirements.contains(&Requirement::Messages) && !has_no_messages {
            assert!(!matches!(effect, Effect::Read | Effect::Data), "{context} must be audited");
        }
        if role == Role::Public {
            let logins = ["/login", "/api/login", "/api/session"];
            let sign_on = ["/api/session/methods", "/api/session/challenge", "/api/session/token"];
            let is_public = pattern.contains("/health")
                || pattern == "/api/version"
                || logins.contains(&pattern)
                || sign_on.contains(&pattern);
            let max_bytes = if pattern == "/login" { 65536 } else { 8192 };
            assert!(is_public && body.max_bytes() <= max_bytes, "{context}");
        }
        if pattern.contains("{vhost}") && role != Role::Administrator {
            assert!(
                matches!(requirements.first(), Some(Requirement::Vhost | Requirement::VhostOrMonitoring)),
                "{context}"
            );
        }
        if matches!(
            role,
            Role::Administrator
                | Role::AdministratorReadingAll
                | Role::AdministratorOfAll
                | Role::Policymaker
        ) {
            assert!(!matches!(effect, Effect::Data | Effect::Topology), "{context} must be audited");
        }
        assert!(effect != Effect::Topology || requirements.len() > 1, "{context} needs a permission");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn event_stream_is_read_only_and_authorized_like_get() {
    let users = [ADMINISTRATOR, User::Eve("management", None), User::Eve("management", Some([""; 3]))];
    let node = start().await;
    for user in users {
        let client = log_in(&node, "eve", user).await;
        let before = node.state().await;
        for Call { route, method, path, .. } in calls().iter().filter(|call| call.path.starts_with("/api/")) {
            let event =
                watch(&client, path).await.into_body().into_data_stream().next().await.unwrap().unwrap();
            let event: Value = serde_json::from_slice(event.strip_prefix(b"data: ").unwrap()).unwrap();
            if *method == "GET" {
                assert_eq!(event["error"] == 401, !is_allowed(user, route), "{path} as {user:?}: {event}");
            }
        }
        assert_eq!(node.state().await, before, "{user:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_stream_follows_changes_of_its_users_rights() {
    let node = start().await;
    let reader = User::Eve("management", Some([".*"; 3]));
    let expected = [
        ("same", Some(":\n\n")),
        ("blind", Some("\"error\":401")),
        ("rotated", None),
        ("untagged", None),
        ("deleted", None),
    ];
    let mut streams = Vec::new();
    for (name, _) in expected {
        let client = log_in(&node, name, reader).await;
        let mut events =
            watch(&client, "/api/warren/queues/%2F/hello/messages").await.into_body().into_data_stream();
        assert!(String::from_utf8_lossy(&events.next().await.unwrap().unwrap()).contains("three"));
        streams.push(events);
    }
    log_in(&node, "same", reader).await;
    log_in(&node, "blind", User::Eve("management", Some([".*", ".*", ""]))).await;
    node.operator()
        .call("PUT", "/api/users/rotated", json!({ "tags": "management", "password": "new" }))
        .await;
    log_in(&node, "untagged", User::Eve("impersonator", Some([".*"; 3]))).await;
    node.operator().call("DELETE", "/api/users/deleted", json!({})).await;
    // A stream polls only while it is being read.
    for ((name, expected), mut events) in expected.into_iter().zip(streams) {
        let event = events.next().await.map(|event| String::from_utf8(event.unwrap().to_vec()).unwrap());
        assert_eq!(event.is_some(), expected.is_some(), "{name}: {event:?}");
        assert!(event.unwrap_or_default().contains(expected.unwrap_or_default()), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_stream_audits_the_messages_that_it_sends() {
    let node = start().await;

    let mut events = watch(&node.client("guest"), "/api/warren/queues/%2F/hello/messages")
        .await
        .into_body()
        .into_data_stream();
    for is_new in [true, false] {
        take_audit_log();
        events.next().await.unwrap().unwrap();
        assert_eq!(take_audit_log().contains("GET /api/warren/queues/%2F/hello/messages"), is_new);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_user_cannot_take_all_event_streams() {
    let node = start().await;
    let (guest, mut streams) = (node.client("guest"), Vec::new());
    for _ in 0..17 {
        streams.push(watch(&guest, "/api/whoami").await);
    }
    assert_eq!((streams[15].status().as_u16(), streams[16].status().as_u16()), (200, 429));
    assert_eq!(watch(&node.operator(), "/api/whoami").await.status(), 200);
    streams.swap_remove(0);
    assert_eq!(watch(&guest, "/api/whoami").await.status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_cannot_renew_a_session_token() {
    let node = start().await;
    let client =
        node.client("ann").with_header("x-warren-pages", "1").with_header("cookie", "warren_session=chosen");
    let before = node.node().admin().parameters().len();
    assert_eq!(client.send("PUT", "/api/session", "").await.status, 401);
    assert_eq!(node.node().admin().parameters().len(), before);
}
