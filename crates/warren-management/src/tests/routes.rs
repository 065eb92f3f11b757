//! Tests generated from the route tables: every route is called as every kind of user.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::{Arc, Once};

use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::StreamExt as _;
use serde_json::{Value, json};
use warren_broker::admin::{PermissionInfo, UserInfo};

use crate::request::body::BodyKind;
use crate::routes::{self, API, Effect, Handler, METRICS, Requirement, Role, Route, RouteTable};
use crate::server::peer::Peer;
use crate::testing::FakeBroker;
use crate::{Management, MetricsLogin, dispatch};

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

/// Fills the placeholders with objects that the fake broker has.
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
    } else if ["/pause", "/resume", "/history", "/history/replay", "/undelete"]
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

struct Node {
    fake: Arc<FakeBroker>,
    management: Management,
    user: User,
}

impl Node {
    fn new(user: User) -> Self {
        let fake = Arc::new(FakeBroker::default());
        let management = Management { metrics_login: MetricsLogin::All, ..Management::default() };
        management.attach(fake.clone(), &warren_links::LinkOperations);
        let node = Self { fake, management, user };
        node.set_eve(user, "hash");
        node
    }

    fn set_eve(&self, user: User, password_hash: &str) {
        *self.fake.extra_user.lock().unwrap() = match user {
            User::Anonymous | User::WrongPassword | User::Operator => None,
            User::Eve(tag, patterns) => Some((
                UserInfo { name: "eve".into(), password_hash: password_hash.into(), tags: vec![tag.into()] },
                patterns.map(|[configure, write, read]| PermissionInfo {
                    user: "eve".into(),
                    vhost: "/".into(),
                    configure: configure.into(),
                    write: write.into(),
                    read: read.into(),
                }),
            )),
        };
    }

    async fn send(&self, table: &'static RouteTable, method: &str, target: &str, body: String) -> Response {
        let mut request = Request::builder().method(method).uri(target).header("x-warren-pages", "1");
        let credentials = match self.user {
            User::Anonymous | User::Operator => None,
            User::WrongPassword => Some("guest:wrong"),
            User::Eve(..) => Some("eve:eve"),
        };
        if let Some(credentials) = credentials {
            request =
                request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(credentials)));
        }
        let peer = if self.user == User::Operator {
            Peer::Operator(0)
        } else {
            Peer::Tcp(warren_broker::auth::ClientAddress::LOCAL)
        };
        dispatch::respond(&self.management, table, peer, request.body(Body::from(body)).unwrap()).await
    }

    async fn watch(&self, path: &str) -> Response {
        let path = path.strip_prefix("/api").unwrap().replace('%', "%25");
        self.send(API, "GET", &format!("/api/warren/events?get={path}"), String::new()).await
    }

    fn changes(&self) -> Vec<String> {
        let mut changes = self.fake.changes.lock().unwrap().clone();
        changes.retain(|change| !change.starts_with("look "));
        changes
    }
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

#[tokio::test]
async fn every_route_admits_exactly_its_users_and_audits_as_declared() {
    let users = users();
    for Call { table, route, method, path, .. } in calls().iter().filter(|call| !is_login(call.route)) {
        for &user in &users {
            let (node, context) = (Node::new(user), format!("{method} {path} as {user:?}"));
            take_audit_log();
            let status = node.send(table, method, path, example_body(path)).await.status();
            let log = take_audit_log();
            if !is_allowed(user, route) {
                assert_eq!(status, StatusCode::UNAUTHORIZED, "{context}");
                assert!(log.contains("refused") && !log.contains("changed"), "{context}: {log}");
                assert_eq!(node.changes(), [""; 0], "{context}");
                continue;
            }
            // These handlers check the session's user, and the vhost in the body.
            let checks_more = matches!(route.handler, Handler::Session(_)) || path == "/api/warren/route";
            assert!(status != StatusCode::UNAUTHORIZED || checks_more, "{context}");
            let is_audited = matches!(
                route.effect,
                Effect::Audited | Effect::AuditedData | Effect::AuditedUnlessDryRun | Effect::Operational
            );
            assert_eq!(
                log.contains("changed"),
                is_audited && status.is_success(),
                "{context}: {status} {log}"
            );
            let is_audited_read = route.effect == Effect::AuditedRead && status.is_success();
            assert_eq!(log.contains("read protocol="), is_audited_read, "{context}: {log}");
            assert!(!is_read(route) || node.changes().is_empty(), "{context}");
        }
    }
}

#[tokio::test]
async fn only_a_serving_primary_accepts_changes_of_replicated_state() {
    use warren_broker::admin::Role::{Fenced, Held, Standby, Yielding};
    for Call { table, route, method, path, .. } in calls() {
        for role in
            [Standby, Yielding, Fenced, Held].into_iter().filter(|_| matches!(route.handler, Handler::Api(_)))
        {
            let (node, context) = (Node::new(ADMINISTRATOR), format!("{method} {path} on {role:?}"));
            node.fake.standby.lock().unwrap().role = role;
            let is_allowed = is_read(route)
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
                .any(|prefix| path.starts_with(prefix));
            let response = node.send(table, method, &path, example_body(&path)).await;
            assert_eq!(response.status() != StatusCode::CONFLICT, is_allowed, "{context}");
            if !is_allowed {
                let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
                assert!(String::from_utf8_lossy(&body).contains(role.as_str()), "{context}");
                assert_eq!(node.changes(), [""; 0], "{context}");
            }
        }
    }
}

#[tokio::test]
async fn every_handler_gets_the_placeholders_that_it_uses() {
    for Call { table, method, path, .. } in calls() {
        let response = Node::new(ADMINISTRATOR).send(table, method, &path, example_body(&path)).await;
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert!(!String::from_utf8_lossy(&body).contains("no placeholder"), "{method} {path}");
    }
}

#[tokio::test]
async fn every_route_refuses_a_body_above_its_limit() {
    for Call { table, route, method, path, .. } in calls() {
        if route.body != BodyKind::Ignored {
            let (node, limit) = (Node::new(ADMINISTRATOR), route.body.max_bytes());
            let response = node.send(table, method, &path, " ".repeat(limit + 1)).await;
            let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
            assert!(String::from_utf8_lossy(&body).contains(&format!("longer than {limit} bytes")), "{path}");
        }
    }
}

#[tokio::test]
async fn dry_run_flag_does_not_bypass_the_audit_log() {
    for Call { table, method, path, .. } in calls().iter().filter(|call| !is_read(call.route)) {
        let log_of = async |target: &str| {
            let node = Node::new(ADMINISTRATOR);
            take_audit_log();
            node.send(table, method, target, example_body(path)).await;
            (take_audit_log().contains("changed"), node.changes())
        };
        let (is_logged, changes) = log_of(&format!("{path}?dry_run=true")).await;
        assert!(is_logged == log_of(path).await.0 || changes.is_empty(), "{method} {path}");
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

#[tokio::test]
async fn event_stream_is_read_only_and_authorized_like_get() {
    let users = [ADMINISTRATOR, User::Eve("management", None), User::Eve("management", Some([""; 3]))];
    for Call { route, method, path, .. } in calls().iter().filter(|call| call.path.starts_with("/api/")) {
        for user in users {
            let node = Node::new(user);
            let event = node.watch(path).await.into_body().into_data_stream().next().await.unwrap().unwrap();
            let event: Value = serde_json::from_slice(event.strip_prefix(b"data: ").unwrap()).unwrap();
            assert_eq!(node.changes(), [""; 0], "{path}");
            if *method == "GET" {
                assert_eq!(event["error"] == 401, !is_allowed(user, route), "{path} as {user:?}: {event}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_stream_follows_changes_of_its_users_rights() {
    let reader = User::Eve("management", Some([".*"; 3]));
    for (user, password_hash, expected) in [
        (reader, "hash", Some(":\n\n")),
        (User::Eve("management", Some([".*", ".*", ""])), "hash", Some("\"error\":401")),
        (reader, "new hash", None),
        (User::Eve("impersonator", Some([".*"; 3])), "hash", None),
        (User::Anonymous, "", None),
    ] {
        let node = Node::new(reader);
        let mut events =
            node.watch("/api/warren/queues/%2F/hello/messages").await.into_body().into_data_stream();
        let mut next = async || Some(String::from_utf8(events.next().await?.unwrap().to_vec()).unwrap());
        assert!(next().await.unwrap().contains("three"));
        node.set_eve(user, password_hash);
        let event = next().await;
        assert_eq!(event.is_some(), expected.is_some(), "{user:?}: {event:?}");
        assert!(event.unwrap_or_default().contains(expected.unwrap_or_default()), "{user:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_stream_audits_the_messages_that_it_sends() {
    let node = Node::new(ADMINISTRATOR);
    let mut events = node.watch("/api/warren/queues/%2F/hello/messages").await.into_body().into_data_stream();
    for is_new in [true, false] {
        take_audit_log();
        events.next().await.unwrap().unwrap();
        assert_eq!(take_audit_log().contains("GET /api/warren/queues/%2F/hello/messages"), is_new);
    }
}

#[tokio::test]
async fn one_user_cannot_take_all_event_streams() {
    let mut node = Node::new(ADMINISTRATOR);
    let mut streams = Vec::new();
    for _ in 0..17 {
        streams.push(node.watch("/api/whoami").await);
    }
    assert_eq!((streams[15].status().as_u16(), streams[16].status().as_u16()), (200, 429));
    node.user = User::Operator;
    assert_eq!(node.watch("/api/whoami").await.status(), 200);
    node.user = ADMINISTRATOR;
    streams.swap_remove(0);
    assert_eq!(node.watch("/api/whoami").await.status(), 200);
}

#[tokio::test]
async fn a_password_cannot_renew_a_session_token() {
    let client = crate::testing::Client::of("ann").with_header("x-warren-pages", "1");
    let client = client.with_header("cookie", "warren_session=chosen");
    assert_eq!(client.send("PUT", "/api/session", "").await.status, 401);
    assert_eq!(client.changes(), [""; 0]);
}
