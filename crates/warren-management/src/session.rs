//! Sessions of the management UI, which sends a cookie instead of a password.
//!
//! A session is stored in the catalogue, so every node knows it and a logout ends it everywhere. A node
//! without a majority keeps new sessions in memory, so that an operator can still log in to diagnose it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use warren_broker::admin::{Admin, ParameterRecord};

use crate::auth::{Caller, Credentials};
use crate::error::ApiError;
use crate::request::body::Object;
use crate::response::reply;
use crate::server::peer::Peer;

const COOKIE: &str = "warren_session";
/// The header that the UI sends for CSRF protection. Another origin can send a custom header only after a
/// preflight request, which the server rejects.
const UI_HEADER: &str = "x-warren-pages";
/// The header in which a proxy reports that the client uses TLS.
const FORWARDED_PROTO: &str = "x-forwarded-proto";
/// The name prefix of the global parameters that store sessions. They are not listed or exported, and no
/// request can set them.
const PARAMETER_PREFIX: &str = "internal_session_";
/// The lifetime of a session that the UI does not renew, in seconds. It covers a working day.
const LIFETIME_S: u64 = 12 * 3_600;
/// Maximum number of sessions per user. There is no global limit, because one user's logins must not end or
/// prevent another user's session.
const SESSIONS_PER_USER_MAX: usize = 100;

/// The operations on `/api/session`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SessionAction {
    /// Returns the logged-in user, or 204 if there is none.
    Show,
    LogIn,
    Renew,
    LogOut,
}

/// The sessions that are stored only on this node, keyed by the parameter name that they would have in the
/// catalogue.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<String, Session>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Session {
    user: String,
    /// A digest of the password hash, so that changing the password ends the session.
    password: String,
    expires_s: u64,
}

/// A record of a successful login, which lets a long-running request detect that its user's access was
/// revoked.
pub(crate) struct Login {
    user: String,
    password: String,
    /// The session's parameter name, if the request used a cookie.
    session: Option<String>,
    peer: Peer,
}

impl Session {
    fn to_value(&self) -> Value {
        json!({ "user": self.user, "password": self.password, "until": self.expires_s })
    }

    fn parse(json: &str) -> Option<Self> {
        let value: Value = serde_json::from_str(json).ok()?;
        Some(Self {
            user: value.get("user")?.as_str()?.to_owned(),
            password: value.get("password")?.as_str()?.to_owned(),
            expires_s: value.get("until")?.as_u64()?,
        })
    }
}

impl Login {
    /// Records how `caller` has just authenticated.
    pub(crate) fn new(admin: &dyn Admin, caller: &Caller, headers: &HeaderMap, peer: Peer) -> Self {
        Self {
            user: caller.name.clone(),
            password: password_digest(admin, &caller.name).unwrap_or_default(),
            session: authenticating_token(headers).map(parameter_name),
            peer,
        }
    }
}

impl Sessions {
    /// Authenticates a request by its `authorization` header or, if it has none, by its cookie.
    ///
    /// # Errors
    /// Returns 401 if the credentials are missing or wrong, or if a cookie-authenticated write request may be
    /// cross-site.
    pub(crate) fn caller(
        &self,
        admin: &dyn Admin,
        head: &Parts,
        peer: Peer,
        user: &mut String,
    ) -> Result<Caller, ApiError> {
        let Some(token) = authenticating_token(&head.headers) else {
            return Caller::of(admin, &head.headers, peer, user);
        };
        let caller = self.owner(admin, token, peer, user)?;
        if !matches!(head.method, Method::GET | Method::HEAD) && !is_from_ui(&head.headers) {
            return Err(ApiError::NotAuthorised(format!(
                "Cookie-authenticated changes require the header {UI_HEADER}"
            )));
        }
        Ok(caller)
    }

    /// Checks that an earlier login is still valid, and returns the user's current permissions.
    ///
    /// # Errors
    /// Returns 401 if the user was deleted, has a new password, has lost the management tags, or has logged
    /// out.
    pub(crate) fn revalidate(&self, admin: &dyn Admin, login: &Login) -> Result<Caller, ApiError> {
        if login.peer == Peer::Operator && login.user.is_empty() {
            return Ok(Caller::operator());
        }
        if login.session.as_ref().is_some_and(|name| self.find(admin, name).is_none()) {
            return Err(ApiError::NoCredentials);
        }
        caller_with_password(admin, &login.user, &login.password, login.peer)
    }

    /// Handles a request to `/api/session`.
    ///
    /// # Errors
    /// Returns 401 for a failed login, and for a request that does not come from the UI.
    pub(crate) async fn handle(
        &self,
        admin: &dyn Admin,
        action: SessionAction,
        head: &Parts,
        body: &Object,
        peer: Peer,
        user: &mut String,
    ) -> Result<Response, ApiError> {
        let headers = &head.headers;
        if !is_from_ui(headers) {
            return Err(ApiError::NotAuthorised(format!(
                "Creating a session requires the header {UI_HEADER}"
            )));
        }
        let no_session = || reply::empty(StatusCode::NO_CONTENT);
        let (caller, token) = match (action, token(headers)) {
            (SessionAction::Show, _) => {
                return match self.caller(admin, head, peer, user) {
                    Ok(caller) => Ok(describe(&caller)),
                    Err(ApiError::NoCredentials) => Ok(no_session()),
                    Err(error) => Err(error),
                };
            }
            (SessionAction::LogIn, _) => {
                let text = |key: &str| body.text(key).map(|text| text.unwrap_or_default().to_owned());
                let credentials = Credentials { name: text("name")?, password: text("password")? };
                let caller = Caller::login(admin, credentials, peer, user)?;
                evict_from_catalogue(admin, &caller.name).await;
                (caller, new_token()?)
            }
            // Accept only the cookie here. Accepting a password would let a user create or take over any
            // token.
            (SessionAction::Renew, Some(token)) => (self.owner(admin, token, peer, user)?, token.to_owned()),
            (SessionAction::LogOut, Some(token)) => {
                self.end(admin, &parameter_name(token)).await?;
                return with_cookie(no_session(), "", 0, headers);
            }
            (SessionAction::Renew | SessionAction::LogOut, None) => return Ok(no_session()),
        };
        let password = password_digest(admin, &caller.name).ok_or(ApiError::LoginFailed)?;
        let session = Session { user: caller.name.clone(), password, expires_s: now_s() + LIFETIME_S };
        self.store(admin, &parameter_name(&token), session).await;
        with_cookie(describe(&caller), &token, LIFETIME_S, headers)
    }

    fn owner(
        &self,
        admin: &dyn Admin,
        token: &str,
        peer: Peer,
        user: &mut String,
    ) -> Result<Caller, ApiError> {
        let session = self.find(admin, &parameter_name(token)).ok_or(ApiError::NoCredentials)?;
        user.clone_from(&session.user);
        caller_with_password(admin, &session.user, &session.password, peer)
    }

    fn find(&self, admin: &dyn Admin, name: &str) -> Option<Session> {
        let local = self.local().get(name).cloned();
        let replicated = || Session::parse(&admin.global_parameter(name)?);
        local.or_else(replicated).filter(|session| session.expires_s > now_s())
    }

    async fn store(&self, admin: &dyn Admin, name: &str, session: Session) {
        let record = ParameterRecord {
            vhost: None,
            component: String::new(),
            name: name.to_owned(),
            value: session.to_value().to_string(),
        };
        if admin.ready().is_ok() && admin.set_parameter(record).await.is_ok() {
            // A stale local copy would outlive a logout on another node.
            self.local().remove(name);
            admin.wait_for_catalogue_sync().await;
            return;
        }
        let mut local = self.local();
        local.remove(name);
        for evicted in sessions_to_evict(local.clone(), &session.user, now_s()) {
            local.remove(&evicted);
        }
        local.insert(name.to_owned(), session);
    }

    async fn end(&self, admin: &dyn Admin, name: &str) -> Result<(), ApiError> {
        // A session that was renewed during a partition is stored both locally and in the catalogue.
        self.local().remove(name);
        if self.find(admin, name).is_some() {
            admin.clear_parameter(None, "", name).await?;
            admin.wait_for_catalogue_sync().await;
        }
        Ok(())
    }

    fn local(&self) -> MutexGuard<'_, BTreeMap<String, Session>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether the request has an `authorization` header or a session cookie.
pub(crate) fn has_credentials(headers: &HeaderMap) -> bool {
    headers.contains_key(header::AUTHORIZATION) || token(headers).is_some()
}

/// Returns whether the management UI sent the request.
pub(crate) fn is_from_ui(headers: &HeaderMap) -> bool {
    headers.contains_key(UI_HEADER)
}

/// Marks the request as received over TLS, as a proxy would.
pub(crate) fn mark_encrypted(headers: &mut HeaderMap) {
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static("https"));
}

async fn evict_from_catalogue(admin: &dyn Admin, user: &str) {
    let sessions = admin.parameters().into_iter().filter_map(|record| {
        let is_session = record.vhost.is_none() && record.name.starts_with(PARAMETER_PREFIX);
        let session = is_session.then(|| Session::parse(&record.value))??;
        Some((record.name, session))
    });
    for name in sessions_to_evict(sessions, user, now_s()) {
        if let Err(error) = admin.clear_parameter(None, "", &name).await {
            tracing::debug!(%error, "failed to remove an old session from the catalogue");
            return;
        }
    }
}

/// Returns the sessions to remove before `user` gets a new one: all expired sessions, and the user's oldest
/// if they are at the limit.
fn sessions_to_evict(
    sessions: impl IntoIterator<Item = (String, Session)>,
    user: &str,
    now_s: u64,
) -> Vec<String> {
    let (mut evicted, mut own): (Vec<_>, Vec<_>) =
        sessions.into_iter().partition(|(_, session)| session.expires_s <= now_s);
    own.retain(|(_, session)| session.user == user);
    own.sort_by_key(|(_, session)| session.expires_s);
    own.truncate((own.len() + 1).saturating_sub(SESSIONS_PER_USER_MAX));
    evicted.append(&mut own);
    evicted.into_iter().map(|(name, _)| name).collect()
}

fn caller_with_password(
    admin: &dyn Admin,
    name: &str,
    password: &str,
    peer: Peer,
) -> Result<Caller, ApiError> {
    let user = admin.users().into_iter().find(|user| user.name == name);
    let user = user.filter(|user| digest(&user.password_hash) == password).ok_or(ApiError::NoCredentials)?;
    Caller::known(admin, user.name, user.tags, peer)
}

fn password_digest(admin: &dyn Admin, name: &str) -> Option<String> {
    admin.users().iter().find(|user| user.name == name).map(|user| digest(&user.password_hash))
}

/// Returns the cookie's token, unless an `authorization` header overrides it.
fn authenticating_token(headers: &HeaderMap) -> Option<&str> {
    token(headers).filter(|_| !headers.contains_key(header::AUTHORIZATION))
}

fn token(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs =
        cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, value)| *name == COOKIE && !value.is_empty()).map(|(_, value)| value)
}

fn digest(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text.as_bytes()))
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

fn describe(caller: &Caller) -> Response {
    reply::json(StatusCode::OK, &caller.describe())
}

/// Returns the name of the global parameter that stores a session. It contains only a digest of the token, so
/// reading the catalogue does not yield a usable cookie.
fn parameter_name(token: &str) -> String {
    format!("{PARAMETER_PREFIX}{}", digest(token))
}

fn new_token() -> Result<String, ApiError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)
        .map_err(|_| ApiError::Unavailable("failed to generate random bytes".to_owned()))?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

/// Adds the session cookie to a response. The cookie has no `Path`, so the browser scopes it to `/api` under
/// whatever prefix a proxy adds.
fn with_cookie(
    mut response: Response,
    token: &str,
    max_age_s: u64,
    headers: &HeaderMap,
) -> Result<Response, ApiError> {
    let is_encrypted = headers.get(FORWARDED_PROTO).is_some_and(|scheme| scheme.as_bytes() == b"https");
    let secure = if is_encrypted { "; Secure" } else { "" };
    let cookie = format!("{COOKIE}={token}; HttpOnly; SameSite=Strict; Max-Age={max_age_s}{secure}");
    let cookie = HeaderValue::from_str(&cookie);
    let cookie = cookie.map_err(|_| ApiError::BadRequest("invalid session cookie".to_owned()))?;
    response.headers_mut().insert(header::SET_COOKIE, cookie);
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_evicts_only_expired_sessions_and_the_same_users_oldest() {
        let session = |user: &str, expires_s: u64| {
            (
                format!("{user}{expires_s}"),
                Session { user: user.to_owned(), password: String::new(), expires_s },
            )
        };
        let mut all = vec![session("ann", 10), session("ann", 11)];
        all.extend((0..SESSIONS_PER_USER_MAX as u64).rev().map(|n| session("eve", 100 + n)));
        assert_eq!(sessions_to_evict(all.clone(), "eve", 10), ["ann10", "eve100"]);
        assert_eq!(sessions_to_evict(all, "ann", 10), ["ann10"]);
    }
}
