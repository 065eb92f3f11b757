//! The answers of resources, and how they become responses: status, headers, JSON.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use serde_json::{Value, json};

use crate::error::ApiError;
use crate::listing::Listing;

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The answer of a resource.
#[derive(Debug)]
pub(crate) enum Answer {
    /// 200 with a document.
    Document(Value),
    /// As `Document`, for one that may be long: it is serialised on a thread of its own.
    LongDocument(Long<Value>),
    /// 200 with a list, to which page, sort and columns apply.
    List(Vec<Value>),
    /// As `List`, for one that may be long.
    LongList(Long<Vec<Value>>),
    /// As `List`, for one whose items are shaped as they are written.
    Listing(Box<dyn Listing>),
    /// 201: the object is new.
    Created,
    /// 201 with the path of the new object.
    CreatedAt(String),
    /// 204: done, nothing to say.
    Done,
    /// 503 with a document: a health check that says no.
    No(Value),
}

/// A document that is not serialised yet.
pub(crate) struct Long<T>(Box<dyn FnOnce() -> T + Send>);

impl<T> Long<T> {
    pub(crate) fn of(written: impl FnOnce() -> T + Send + 'static) -> Self {
        Self(Box::new(written))
    }

    pub(crate) fn write(self) -> T {
        (self.0)()
    }
}

impl std::fmt::Debug for dyn Listing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Listing")
    }
}

impl<T> std::fmt::Debug for Long<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Long")
    }
}

/// A JSON answer.
pub(crate) fn json(status: StatusCode, document: &Value) -> Response {
    let mut response = empty(status);
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    *response.body_mut() = Body::from(document.to_string());
    response
}

/// An answer without a body.
pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(header::VARY, HeaderValue::from_static("accept, accept-encoding, origin"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// A 200 response with a body of this content type.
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

/// A refusal.
pub(crate) fn refusal(error: &ApiError) -> Response {
    let mut response = match error.texts() {
        Some((error_text, reason)) => json(error.status(), &json!({ "error": error_text, "reason": reason })),
        None => empty(error.status()),
    };
    match error {
        ApiError::NoCredentials | ApiError::LoginFailed => {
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
        | ApiError::PreconditionFailed(_)
        | ApiError::BodyTimeout
        | ApiError::TooManyRequests(_)
        | ApiError::Unavailable(_) => {}
    }
    response
}
