//! The origins that may open a WebSocket.

use http::HeaderMap;
use http::header::{HOST, ORIGIN};

/// The allowed origins. Clients other than browsers send no origin and are always accepted.
#[derive(Debug)]
pub(crate) struct Origins(Vec<String>);

/// The rule for an origin that is not in the list of allowed origins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fallback {
    /// Accept the origin if the list is empty.
    AnyOrigin,
    /// Accept the origin if it has the same host and port as the request.
    SameOrigin,
}

impl Origins {
    pub(crate) fn new(allowed: &[String]) -> Self {
        Self(allowed.iter().map(|origin| origin.trim_end_matches('/').to_ascii_lowercase()).collect())
    }

    pub(crate) fn allow(&self, headers: &HeaderMap, fallback: Fallback) -> bool {
        let Some(origin) = headers.get(ORIGIN) else { return true };
        let origin = String::from_utf8_lossy(origin.as_bytes()).to_ascii_lowercase();
        if self.0.contains(&origin) {
            return true;
        }
        match fallback {
            Fallback::AnyOrigin => self.0.is_empty(),
            Fallback::SameOrigin => {
                let host = headers.get(HOST).and_then(|host| host.to_str().ok());
                let own = origin.split_once("://").map(|(_, own)| own);
                own.is_some_and(|own| host.is_some_and(|host| own.eq_ignore_ascii_case(host)))
            }
        }
    }
}
