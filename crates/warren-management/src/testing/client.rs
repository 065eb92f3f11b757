//! An HTTP client that passes its requests to the dispatcher.

use std::net::IpAddr;

use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{eventually, includes};
use crate::routes::{API, RouteTable};
use crate::server::peer::Peer;
use crate::{Management, dispatch};

/// The response to a request.
#[derive(Debug)]
pub(crate) struct TestResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    /// The JSON body, or null if the body is empty.
    pub(crate) body: Value,
}

#[derive(Clone)]
pub(crate) struct Client {
    management: Management,
    headers: HeaderMap,
    peer: Peer,
}

/// Returns the `authorization` header for a password.
pub(crate) fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

impl Client {
    /// Creates a client without credentials.
    pub(super) fn new(management: &Management, peer: Peer) -> Self {
        Self { management: management.clone(), headers: HeaderMap::new(), peer }
    }

    /// Creates a client of a node whose broker has not started yet.
    pub(crate) fn for_starting_node() -> Self {
        Self::new(&Management::default(), IpAddr::from([127, 0, 0, 1]).into())
            .with_authorization(&basic("guest", "guest"))
    }

    pub(crate) fn with_authorization(self, header: &str) -> Self {
        self.with_header("authorization", header)
    }

    pub(crate) fn with_header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.insert(name, value.parse().unwrap());
        self
    }

    pub(crate) fn from(mut self, peer: &str) -> Self {
        self.peer = peer.parse::<IpAddr>().unwrap().into();
        self
    }

    /// Sends a request, and returns the response with its body unread.
    pub(crate) async fn request(
        &self,
        table: &'static RouteTable,
        method: &str,
        path: &str,
        body: impl Into<Body>,
    ) -> Response {
        let mut request = Request::builder().method(method).uri(path).body(body.into()).unwrap();
        *request.headers_mut() = self.headers.clone();
        Box::pin(dispatch::respond(&self.management, table, self.peer, request)).await
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: impl Into<Body>) -> TestResponse {
        let (head, body) = self.request(API, method, path, body).await.into_parts();
        let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let body = if bytes.is_empty() { Value::Null } else { serde_json::from_slice(&bytes).unwrap() };
        TestResponse { status: head.status, headers: head.headers, body }
    }

    pub(crate) async fn get(&self, path: &str) -> TestResponse {
        self.send("GET", path, "").await
    }

    /// Sends a request that must succeed, and returns the response's body.
    pub(crate) async fn call(&self, method: &str, path: &str, body: Value) -> Value {
        let reply = self.send(method, path, body.to_string()).await;
        assert!(reply.status.is_success(), "{method} {path}: {} {}", reply.status, reply.body);
        reply.body
    }

    /// Polls `path` until its body includes `expected`, and returns the body.
    pub(crate) async fn wait_for(&self, path: &str, expected: Value) -> Value {
        eventually(async || match self.get(path).await.body {
            body if includes(&body, &expected) => Ok(body),
            body => Err(format!("{path}: expected {expected} in {body}")),
        })
        .await
    }

    /// Publishes a message to a queue of the vhost `/`, and waits until it is stored.
    pub(crate) async fn publish(&self, queue: &str, payload: &[u8]) {
        let message = json!({ "routing_key": queue, "properties": {}, "payload": STANDARD.encode(payload),
            "payload_encoding": "base64" });
        let reply = self.call("POST", "/api/exchanges/%2F/amq.default/publish", message).await;
        assert_eq!(reply["routed"], true, "{queue}");
    }
}
