//! An HTTP client for the fake broker.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::FakeBroker;
use crate::{Management, dispatch, routes};

/// The response to a request.
#[derive(Debug)]
pub(crate) struct TestResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    /// The JSON body, or null if the body is empty.
    pub(crate) body: Value,
}

/// An API client backed by a [`FakeBroker`] broker.
pub(crate) struct Client {
    pub(crate) fake: Arc<FakeBroker>,
    management: Management,
    authorization: Option<String>,
    accept: Option<String>,
    headers: Vec<(&'static str, String)>,
    peer: IpAddr,
}

impl Client {
    /// Creates a client that is logged in as `user` from the loopback address.
    pub(crate) fn of(user: &str) -> Self {
        Self::new(FakeBroker::default())
            .with_authorization(&format!("Basic {}", STANDARD.encode(format!("{user}:{user}"))))
    }

    /// Creates a client without credentials.
    pub(crate) fn new(fake: FakeBroker) -> Self {
        let fake = Arc::new(fake);
        let management = Management {
            plugins: &["rabbitmq_management", "rabbitmq_mqtt", "rabbitmq_shovel"],
            ..Management::default()
        };
        management.attach(fake.clone(), &warren_links::LinkOperations);
        management.add_listener("amqp", ([127, 0, 0, 1], 5672).into(), None);
        management.add_listener("http", ([127, 0, 0, 1], 15672).into(), None);
        Self {
            fake,
            management,
            authorization: None,
            accept: None,
            headers: Vec::new(),
            peer: IpAddr::from([127, 0, 0, 1]),
        }
    }

    /// Creates a client of a node whose broker has not started yet.
    pub(crate) fn for_starting_node() -> Self {
        Self { management: Management::default(), ..Self::of("guest") }
    }

    pub(crate) fn with_authorization(mut self, header: &str) -> Self {
        self.authorization = Some(header.to_owned());
        self
    }

    pub(crate) fn with_header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    pub(crate) fn with_accept(mut self, kinds: &str) -> Self {
        self.accept = Some(kinds.to_owned());
        self
    }

    pub(crate) fn from(mut self, peer: &str) -> Self {
        self.peer = peer.parse().unwrap();
        self
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: impl Into<Body>) -> TestResponse {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        if let Some(accept) = &self.accept {
            request = request.header("accept", accept);
        }
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request.body(body.into()).unwrap();
        let response = dispatch::respond(&self.management, routes::API, self.peer.into(), request).await;
        let (head, body) = response.into_parts();
        let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let body = if bytes.is_empty() { Value::Null } else { serde_json::from_slice(&bytes).unwrap() };
        TestResponse { status: head.status, headers: head.headers, body }
    }

    pub(crate) async fn get(&self, path: &str) -> TestResponse {
        self.send("GET", path, "").await
    }

    pub(crate) fn changes(&self) -> Vec<String> {
        let changes = self.fake.changes.lock().unwrap().clone();
        // Omit the records of link owners, which precede the links' parameters.
        changes.into_iter().filter(|change| !change.contains("internal_link_owner")).collect()
    }
}
