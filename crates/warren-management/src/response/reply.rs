//! The results of handlers, and helpers that build HTTP responses.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use serde::Serialize;
use serde_json::Value;
use warren_api::{ErrorResponse, HealthCheck};

use super::listing::Listing;
use crate::error::ApiError;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
pub(crate) const JSON_LINES: &str = "application/x-ndjson";

/// The result of a handler. It holds untyped JSON, because sorting and `columns` address fields by name.
#[derive(Debug)]
pub(crate) enum Reply {
    /// 200 with a document.
    Document(Value),
    /// A document that may be large, and is therefore built on a blocking thread.
    DeferredDocument(Deferred<Value>),
    /// 200 with a list, to which pagination, sorting and `columns` apply.
    List(Vec<Value>),
    /// A list that lacks the items of these nodes, because they did not respond.
    PartialList(Vec<Value>, Vec<String>),
    /// A list that may be large, and is therefore built on a blocking thread.
    DeferredList(Deferred<Vec<Value>>),
    /// A list whose items are built one at a time as they are written.
    Listing(Box<dyn Listing>),
    /// 200 with JSON Lines, which are written on a blocking thread.
    Lines(Deferred<String>),
    /// 201: the object was created.
    Created,
    /// 201 with the location of the new object.
    CreatedAt(String),
    /// 204 without a body.
    NoContent,
    /// 503 with the result of a failed health check.
    CheckFailed(Value),
}

impl Reply {
    pub(crate) fn document(document: &impl Serialize) -> Self {
        Self::Document(to_value(document))
    }

    pub(crate) fn list(items: impl IntoIterator<Item = impl Serialize>) -> Self {
        Self::List(to_values(items))
    }

    /// Like [`Self::list`], for items that were collected from all nodes except `unresponsive`.
    pub(crate) fn partial_list(
        items: impl IntoIterator<Item = impl Serialize>,
        unresponsive: Vec<String>,
    ) -> Self {
        if unresponsive.is_empty() {
            Self::list(items)
        } else {
            Self::PartialList(to_values(items), unresponsive)
        }
    }

    pub(crate) fn check(check: &HealthCheck) -> Self {
        if check.is_ok() { Self::document(check) } else { Self::CheckFailed(to_value(check)) }
    }
}

/// Converts a `warren-api` type to JSON. This cannot fail, because all maps in those types have string keys.
pub(crate) fn to_value(document: &impl Serialize) -> Value {
    serde_json::to_value(document).unwrap_or_default()
}

pub(crate) fn to_values(items: impl IntoIterator<Item = impl Serialize>) -> Vec<Value> {
    items.into_iter().map(|item| to_value(&item)).collect()
}

/// A document that has not been built yet.
pub(crate) struct Deferred<T>(Box<dyn FnOnce() -> T + Send>);

impl<T> Deferred<T> {
    pub(crate) fn new(build: impl FnOnce() -> T + Send + 'static) -> Self {
        Self(Box::new(build))
    }

    pub(crate) fn build(self) -> T {
        (self.0)()
    }
}

impl std::fmt::Debug for dyn Listing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Listing")
    }
}

impl<T> std::fmt::Debug for Deferred<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Deferred")
    }
}

/// Builds a response with a JSON body.
pub(crate) fn json(status: StatusCode, document: &impl Serialize) -> Response {
    let mut response = empty(status);
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    *response.body_mut() = Body::from(to_value(document).to_string());
    response
}

/// Builds a response without a body.
pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(header::VARY, HeaderValue::from_static("accept, accept-encoding, origin"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Builds a 302 response.
pub(crate) fn redirect(location: &str) -> Response {
    let mut response = empty(StatusCode::FOUND);
    if let Ok(location) = HeaderValue::from_str(location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

/// Builds a 200 response with the given content type and body.
pub(crate) fn text(content_type: &'static str, text: Body) -> Response {
    let mut response = empty(StatusCode::OK);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    *response.body_mut() = text;
    response
}

/// Adds the `allow` header.
pub(crate) fn with_allow(mut response: Response, methods: &str) -> Response {
    if let Ok(methods) = HeaderValue::from_str(methods) {
        response.headers_mut().insert(header::ALLOW, methods);
    }
    response
}

/// Builds the response for an error.
pub(crate) fn error_response(error: &ApiError) -> Response {
    let mut response = match error.error_and_reason() {
        Some((kind, reason)) => {
            let preview = if let ApiError::PlanChanged(plan) = error { Some((**plan).clone()) } else { None };
            json(error.status(), &ErrorResponse { error: kind.to_owned(), reason, preview })
        }
        None => empty(error.status()),
    };
    match error {
        ApiError::NoCredentials
        | ApiError::LoginRequired(_)
        | ApiError::LoginFailed
        | ApiError::TokenRefused => {
            let realm = HeaderValue::from_static("Basic realm=\"RabbitMQ Management\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, realm);
        }
        ApiError::MethodNotAllowed(allowed) => return with_allow(response, allowed),
        ApiError::BadRequest(_)
        | ApiError::BadTerm(_)
        | ApiError::BadPage(..)
        | ApiError::NotAcceptable
        | ApiError::NotAuthorised(_)
        | ApiError::ObjectNotFound
        | ApiError::ParentNotFound(_)
        | ApiError::Disallowed(_)
        | ApiError::Conflict(_)
        | ApiError::PlanChanged(_)
        | ApiError::PreconditionFailed(_)
        | ApiError::BodyTimeout
        | ApiError::TooManyRequests(_)
        | ApiError::Unavailable(_) => {}
    }
    response
}
