//! Writes the audit log of the HTTP API. It records every denied request, and the reads and changes that the route
//! table marks as audited.

use std::sync::{Mutex, PoisonError};

use axum::http::{Method, Uri};
use warren_broker::admin::Operator;
use warren_broker::audit::{Protocol, Requester};

use crate::error::ApiError;
use crate::request::query::decode_segment;
use crate::server::peer::Peer;

/// Identifies the node itself in the audit log.
pub(crate) const NODE: Requester<'static> =
    Requester { protocol: Protocol::Http, from: None, uid: None, user: "", connection: None };

/// Formats the request line, omitting parts that may be secret.
pub(crate) fn line(method: &Method, uri: &Uri) -> String {
    let segments = uri.path().split('/').take(4).map(|part| decode_segment(part).unwrap_or_default());
    let has_password = segments.eq(["", "api", "auth", "hash_password"]);
    let path = if has_password { "/api/auth/hash_password/..." } else { uri.path() };
    format!("{method} {path}")
}

/// Logs a request that was denied for missing credentials or permissions. Other errors are not audited.
pub(crate) fn refused(
    admin: &Operator,
    user: &str,
    peer: Peer,
    (method, uri): (&Method, &Uri),
    error: &ApiError,
) {
    let reason = match error {
        ApiError::NoCredentials => "no credentials",
        ApiError::LoginFailed | ApiError::TokenRefused => "login failed",
        ApiError::LoginRequired(reason) => reason,
        ApiError::NotAuthorised(reason) => reason,
        _ => return,
    };
    let code = error.status().as_u16();
    admin.audit().refused(&peer.requester(user), &line(method, uri), code, &reason);
}

/// Extra audit log details, beyond what the request path shows.
#[derive(Debug, Default)]
pub(crate) struct Details(Mutex<Vec<String>>);

impl Details {
    pub(crate) fn add(&self, detail: String) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(detail);
    }

    pub(crate) fn append(&self, other: Self) {
        let other = other.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(other);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    pub(crate) fn to_vec(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Logs a successful read in one line.
    pub(crate) fn write_read(&self, admin: &Operator, requester: &Requester<'_>, request: &str) {
        let details = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner)).join("; ");
        admin.audit().read(requester, request, Some(details.as_str()).filter(|details| !details.is_empty()));
    }

    /// Logs one line per detail, or a single line for a successful change without details.
    pub(crate) fn write(&self, admin: &Operator, requester: &Requester<'_>, request: &str, is_done: bool) {
        let details = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        if details.is_empty() && is_done {
            admin.audit().changed(requester, request, None);
        }
        for detail in &details {
            admin.audit().changed(requester, request, Some(detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_in_path_is_redacted() {
        for (path, shown) in [
            ("/api/auth/hash_password/hunter2", "GET /api/auth/hash_password/..."),
            ("/api/auth/hash%5Fpassword/hunter2/", "GET /api/auth/hash_password/..."),
            ("/api/users/ann?password=hunter2", "GET /api/users/ann"),
            ("/api/users/a%0Ab", "GET /api/users/a%0Ab"),
        ] {
            assert_eq!(line(&Method::GET, &path.parse().unwrap()), shown);
        }
    }
}
