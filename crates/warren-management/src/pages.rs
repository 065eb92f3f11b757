//! Serves the management UI's static files, which are embedded in the binary. The UI is an ordinary client of the
//! HTTP API.

use std::borrow::Cow;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};
use warren_broker::auth::SignOnProvider;

use crate::error::ApiError;
use crate::response::reply;

/// The UI's content security policy. It forbids other origins and inline scripts and styles, so that
/// user-chosen names cannot inject code.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
                   connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// The redirect URI of single sign-on. It is RabbitMQ's, so that clients that are registered for it keep working.
const LOGIN_CALLBACK: &str = "js/oidc-oauth/login-callback.html";
const ALLOWED_METHODS: &str = "HEAD, GET, OPTIONS";

/// An embedded static file and its path relative to `/`.
struct File {
    path: &'static str,
    content: &'static [u8],
}

macro_rules! files {
    ($($path:literal)*) => {
        &[$(File { path: $path, content: include_bytes!(concat!("../pages/", $path)) }),*]
    };
}

const FILES: &[File] = files! {
    "app.js"
    "cli/rabbitmqadmin"
    "core/access.js"
    "core/api.js"
    "core/arguments.js"
    "core/browse.js"
    "core/format.js"
    "core/history.js"
    "core/json.js"
    "core/live.js"
    "core/majority.js"
    "core/passwords.js"
    "core/role.js"
    "core/route.js"
    "core/samples.js"
    "core/sso.js"
    "icon.svg"
    "index.html"
    "style.css"
    "theme.js"
    "ui/bulk.js"
    "ui/dialog.js"
    "ui/finder.js"
    "ui/job.js"
    "ui/parts.js"
    "ui/plan.js"
    "ui/plot.js"
    "ui/table.js"
    "vendor/lit-html/LICENSE"
    "vendor/lit-html/directive-helpers.js"
    "vendor/lit-html/directive.js"
    "vendor/lit-html/directives/live.js"
    "vendor/lit-html/directives/repeat.js"
    "vendor/lit-html/lit-html.js"
    "vendor/uplot/LICENSE"
    "vendor/uplot/uPlot.iife.min.js"
    "vendor/uplot/uPlot.min.css"
    "views/all.js"
    "views/alter.js"
    "views/channels.js"
    "views/cluster.js"
    "views/connection.js"
    "views/connections.js"
    "views/consumers.js"
    "views/create.js"
    "views/definitions.js"
    "views/deleted.js"
    "views/exchange.js"
    "views/exchanges.js"
    "views/find.js"
    "views/groups.js"
    "views/history.js"
    "views/limits.js"
    "views/links.js"
    "views/matches.js"
    "views/messages.js"
    "views/move.js"
    "views/overview.js"
    "views/parameters.js"
    "views/parked.js"
    "views/policies.js"
    "views/problems.js"
    "views/publish.js"
    "views/queue.js"
    "views/queues.js"
    "views/replay.js"
    "views/scheduled.js"
    "views/settings.js"
    "views/shards.js"
    "views/standby.js"
    "views/streams.js"
    "views/timeline.js"
    "views/topics.js"
    "views/undo.js"
    "views/upstreams.js"
    "views/users.js"
    "views/vhosts.js"
};

/// Responds to a request for a static file. Returns `None` for any other path.
pub(crate) fn respond(
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
    providers: &[SignOnProvider],
) -> Option<Response> {
    let path = uri.path().strip_prefix('/')?;
    if path == LOGIN_CALLBACK {
        // The UI's main page completes the login.
        return Some(reply::redirect(&format!("../../?{}", uri.query().unwrap_or_default())));
    }
    let path = if path.is_empty() { "index.html" } else { path };
    let file = FILES.iter().find(|file| file.path == path)?;
    // `OPTIONS /` is HAProxy's default health check.
    if method == Method::OPTIONS {
        return Some(reply::with_allow(reply::empty(StatusCode::OK), ALLOWED_METHODS));
    }
    if !matches!(*method, Method::GET | Method::HEAD) {
        return Some(reply::error_response(&ApiError::MethodNotAllowed(ALLOWED_METHODS.to_owned())));
    }
    let content = file_content(file);
    // Browsers revalidate every file, so that they do not mix old and new files after an upgrade.
    let tag = format!("\"{}\"", URL_SAFE_NO_PAD.encode(Sha256::digest(&content)));
    let is_same = headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes());
    let mut response = reply::empty(if is_same { StatusCode::NOT_MODIFIED } else { StatusCode::OK });
    let sent = response.headers_mut();
    sent.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type(path)));
    sent.insert(header::CONTENT_SECURITY_POLICY, content_security_policy(providers));
    sent.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    sent.insert(header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    if let Ok(tag) = HeaderValue::from_str(&tag) {
        sent.insert(header::ETAG, tag);
    }
    if !is_same {
        *response.body_mut() = Body::from(match content {
            Cow::Borrowed(content) => Bytes::from_static(content),
            Cow::Owned(content) => content.into(),
        });
    }
    Some(response)
}

/// Extends the policy so that the UI can call the providers' discovery and token endpoints. Only discovery reveals
/// the token endpoint, and some providers host it on another origin, so any HTTPS origin is allowed.
fn content_security_policy(providers: &[SignOnProvider]) -> HeaderValue {
    let called = providers.iter().filter(|provider| !provider.is_idp_initiated);
    let origins: Vec<String> = called.flat_map(SignOnProvider::origins).collect();
    let strict = HeaderValue::from_static(CSP);
    if origins.is_empty() {
        return strict;
    }
    let extended = format!("connect-src 'self' https: {}", origins.join(" "));
    HeaderValue::from_str(&CSP.replace("connect-src 'self'", &extended)).unwrap_or(strict)
}

/// Returns the file's content. A debug build reads it from the directory in `WARREN_PAGES`, if that variable
/// is set.
fn file_content(file: &File) -> Cow<'static, [u8]> {
    #[cfg(debug_assertions)]
    if let Some(folder) = std::env::var_os("WARREN_PAGES")
        && let Ok(content) = std::fs::read(std::path::Path::new(&folder).join(file.path))
    {
        return Cow::Owned(content);
    }
    Cow::Borrowed(file.content)
}

fn content_type(path: &str) -> &'static str {
    match path.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn all(folder: &Path, root: &Path, found: &mut Vec<String>) {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                all(&path, root, found);
            } else if !path.to_string_lossy().ends_with(".d.ts") {
                found.push(path.strip_prefix(root).unwrap().to_string_lossy().into_owned());
            }
        }
    }

    #[test]
    fn every_ui_file_is_served() {
        let package = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_default();
        let root = Path::new(&package).join("pages");
        let mut found = Vec::new();
        all(&root, &root, &mut found);
        found.sort();
        let mut served: Vec<&str> = FILES.iter().map(|file| file.path).collect();
        served.sort_unstable();
        assert_eq!(found, served);
    }

    #[test]
    fn files_have_a_content_security_policy_and_an_etag() {
        let respond = |method: &Method, path: &str, headers: &HeaderMap| {
            respond(method, &path.parse().unwrap(), headers, &[])
        };
        let get = |headers: &HeaderMap| respond(&Method::GET, "/", headers).unwrap();
        let first = get(&HeaderMap::new());
        assert_eq!(first.status(), 200);
        assert!(!CSP.contains("unsafe"));
        assert_eq!(first.headers()[header::CONTENT_SECURITY_POLICY], CSP);
        let mut headers = HeaderMap::new();
        headers.insert(header::IF_NONE_MATCH, first.headers()[header::ETAG].clone());
        assert_eq!(get(&headers).status(), 304);
        assert_eq!(respond(&Method::POST, "/", &headers).unwrap().status(), 405);
        for path in ["/../Cargo.toml", "//index.html", "/nothing.js", "/api/overview", "*"] {
            assert!(respond(&Method::GET, path, &headers).is_none(), "{path}");
        }
    }
}
