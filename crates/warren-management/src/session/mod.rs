//! Sessions of the management UI, which sends a cookie instead of a password or a token.

mod seal;
mod store;

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;
use warren_broker::Principal;
use warren_broker::access::LoginError;
use warren_broker::admin::{AUTH_CACHE_PARAMETER, Operator};

pub(crate) use self::store::PARAMETER_PREFIX;
use self::store::{LIFETIME_S, Proof, Session, Store, evict_from_catalogue, latest_end_s, now_s};
use crate::auth::{Caller, login_vhost};
use crate::credentials::Credentials;
use crate::error::ApiError;
use crate::external::RECHECK_INTERVAL;
use crate::request::body::Object;
use crate::response::reply;
use crate::server::peer::Peer;

const COOKIE: &str = "warren_session";
const LOGOUT_RETRY_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);
/// The header that the UI sends for CSRF protection. Another origin can send a custom header only after a
/// preflight request, which the server rejects.
const UI_HEADER: &str = "x-warren-pages";
/// The header in which a proxy reports that the client uses TLS.
const FORWARDED_PROTO: &str = "x-forwarded-proto";

/// The operations on `/api/session`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SessionAction {
    /// Returns the logged-in user, or 204 if there is none.
    Show,
    /// Starts a session with the password in the body, or with a bearer token.
    LogIn,
    /// Extends a session. A bearer token replaces the session's token.
    Renew,
    LogOut,
}

/// The sessions of the management UI.
#[derive(Default)]
pub(crate) struct Sessions {
    store: Store,
    /// The recent logins of external users' sessions.
    recent: Mutex<HashMap<LoginKey, RecentLogin>>,
}

/// A session's sealed credentials, and the virtual host that the backends received with them.
type LoginKey = (String, Option<String>);

struct RecentLogin {
    caller: Caller,
    peer: Peer,
    at: Instant,
    /// The value of [`AUTH_CACHE_PARAMETER`] before the login.
    cache_generation: Option<String>,
}

/// A record of a successful login, which lets a long-running request detect that its user's access was
/// revoked.
pub(crate) struct Login {
    caller: Caller,
    password: String,
    /// The session's parameter name, if the request used a cookie.
    session: Option<String>,
    pub(crate) peer: Peer,
}

impl Login {
    /// Records how `caller` has just authenticated.
    pub(crate) fn new(admin: &Operator, caller: &Caller, headers: &HeaderMap, peer: Peer) -> Self {
        Self {
            caller: caller.clone(),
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
    pub(crate) async fn caller(
        &self,
        admin: &Operator,
        head: &Parts,
        vhost: Option<&str>,
        peer: Peer,
        user: &mut String,
    ) -> Result<Caller, ApiError> {
        let Some(token) = authenticating_token(&head.headers) else {
            if let (Peer::Tcp(_), true) = (peer, admin.single_sign_on().disables_basic_auth) {
                check_bearer(admin, &head.headers)?;
            }
            return Caller::of(admin, &head.headers, vhost, peer, user).await;
        };
        let (caller, _) = self.owner(admin, token, vhost, peer, user).await?;
        if !matches!(head.method, Method::GET | Method::HEAD) && !is_from_ui(&head.headers) {
            return Err(ApiError::NotAuthorised(format!(
                "Cookie-authenticated changes require the header {UI_HEADER}"
            )));
        }
        Ok(caller)
    }

    /// Checks that an earlier login is still valid, and returns the user's current permissions. An external
    /// backend is not contacted, so the request must end within [`RECHECK_INTERVAL`].
    ///
    /// # Errors
    /// Returns 401 if the user was deleted, has a new password, has lost the management tags, or has logged
    /// out, or if the token has expired.
    pub(crate) fn revalidate(&self, admin: &Operator, login: &Login) -> Result<Caller, ApiError> {
        if login.session.as_ref().is_some_and(|name| self.store.find(admin, name).is_none()) {
            return Err(ApiError::NoCredentials);
        }
        match login.caller.external() {
            Some(external) if external.is_expired() => Err(ApiError::NoCredentials),
            None if !login.caller.is_operator => {
                caller_with_password(admin, &login.caller.name, &login.password, login.peer)
            }
            Some(_) | None => Ok(login.caller.clone()),
        }
    }

    /// Handles a request to `/api/session`.
    ///
    /// # Errors
    /// Returns 401 for a failed login, and for a request that does not come from the UI.
    pub(crate) async fn handle(
        &self,
        admin: &Operator,
        action: SessionAction,
        head: &Parts,
        body: &Object,
        peer: Peer,
        user: &mut String,
    ) -> Result<Response, ApiError> {
        let headers = &head.headers;
        require_ui(headers)?;
        let no_session = || reply::empty(StatusCode::NO_CONTENT);
        let bearer = Credentials::read(headers).ok().filter(|credentials| credentials.name.is_none());
        let (caller, cookie) = match (action, token(headers)) {
            (SessionAction::Show, _) => {
                return match self.caller(admin, head, None, peer, user).await {
                    Ok(caller) => Ok(describe(&caller)),
                    Err(ApiError::NoCredentials) => Ok(no_session()),
                    Err(error) => Err(error),
                };
            }
            (SessionAction::LogIn, _) => {
                let text = |key: &str| body.text(key).map(Option::unwrap_or_default);
                // A proxy in front of the UI may add a bearer token of its own to a password login.
                let credentials = match bearer.filter(|_| body.get("name").is_none()) {
                    Some(bearer) => bearer,
                    None => Credentials::password(text("name")?, text("password")?),
                };
                self.start(admin, &credentials, peer, user).await?
            }
            // The cookie must belong to a session. Accepting only credentials would let a user create or take
            // over any cookie.
            (SessionAction::Renew, Some(token)) => {
                let (mut caller, Session { mut proof, started_s, .. }) =
                    self.owner(admin, token, None, peer, user).await?;
                if let (Some(credentials), Proof::Sealed(_)) = (bearer, &proof) {
                    let renewed = Caller::login(admin, &credentials, peer, user).await?;
                    if renewed.qualified_name() != caller.qualified_name() {
                        return Err(ApiError::NotAuthorised("The token is for another user".to_owned()));
                    }
                    proof = new_proof(admin, &renewed, token, &credentials)?;
                    caller = renewed;
                }
                let cookie = self.save(admin, token, &caller, proof, started_s).await;
                self.store.check_not_logged_out(admin, &parameter_name(token)).await?;
                (caller, cookie)
            }
            (SessionAction::LogOut, Some(token)) => {
                self.store.remove(admin, &parameter_name(token)).await;
                return with_cookie(no_session(), &cookie("", 0), headers);
            }
            (SessionAction::Renew | SessionAction::LogOut, None) => return Ok(no_session()),
        };
        with_cookie(describe(&caller), &cookie, headers)
    }

    /// Passes on the logouts that happened without a majority, once there is one. Runs until the future is dropped.
    pub(crate) async fn replicate_logouts(&self, admin: &Operator) {
        loop {
            tokio::time::sleep(LOGOUT_RETRY_INTERVAL).await;
            self.store.replicate_logouts(admin).await;
        }
    }

    /// Logs a user in and stores a new session. Returns the user and the cookie for [`with_cookie`].
    ///
    /// # Errors
    /// Returns 401 for a failed login.
    pub(crate) async fn start(
        &self,
        admin: &Operator,
        credentials: &Credentials,
        peer: Peer,
        user: &mut String,
    ) -> Result<(Caller, String), ApiError> {
        credentials.check_allowed(admin)?;
        let caller = Caller::login(admin, credentials, peer, user).await?;
        admin.audit().logged_in(&peer.requester(&caller.name), None);
        evict_from_catalogue(admin, &caller.qualified_name()).await;
        let token = new_token()?;
        let proof = new_proof(admin, &caller, &token, credentials)?;
        let cookie = self.save(admin, &token, &caller, proof, now_s()).await;
        Ok((caller, cookie))
    }

    /// Stores a session and returns its cookie.
    async fn save(
        &self,
        admin: &Operator,
        token: &str,
        caller: &Caller,
        proof: Proof,
        started_s: u64,
    ) -> String {
        let remaining = caller.external().and_then(|external| external.remaining());
        let lifetime_s = remaining.map_or(LIFETIME_S, |remaining| LIFETIME_S.min(remaining.as_secs() + 1));
        let lifetime_s = lifetime_s.min(latest_end_s(admin, started_s).saturating_sub(now_s()));
        let session = Session {
            user: caller.qualified_name().into(),
            proof,
            started_s,
            expires_s: now_s() + lifetime_s,
        };
        self.store.insert(admin, &parameter_name(token), session).await;
        cookie(token, lifetime_s)
    }

    async fn owner(
        &self,
        admin: &Operator,
        token: &str,
        vhost: Option<&str>,
        peer: Peer,
        user: &mut String,
    ) -> Result<(Caller, Session), ApiError> {
        let session = self.store.find(admin, &parameter_name(token)).ok_or(ApiError::NoCredentials)?;
        user.clone_from(&session.user);
        let caller = match &session.proof {
            // The configuration may have changed since the session started, or differ between nodes.
            Proof::PasswordDigest(_)
                if admin.single_sign_on().disables_basic_auth
                    || !admin.accepts_internal_users(peer.is_local()) =>
            {
                return Err(ApiError::NoCredentials);
            }
            Proof::PasswordDigest(digest) => caller_with_password(admin, &session.user, digest, peer)?,
            Proof::Sealed(sealed) => {
                // Only the login without a vhost can end the session, because a backend may refuse a single vhost.
                let caller = self.external_owner(admin, token, sealed, None, peer).await?;
                match login_vhost(admin, vhost) {
                    None => caller,
                    vhost @ Some(_) => self.external_owner(admin, token, sealed, vhost, peer).await?,
                }
            }
        };
        if caller.qualified_name() != session.user {
            return Err(ApiError::NoCredentials);
        }
        user.clone_from(&caller.name);
        Ok((caller, session))
    }

    /// Repeats the login of an external user's session, unless this node has done so recently.
    async fn external_owner(
        &self,
        admin: &Operator,
        token: &str,
        sealed: &str,
        vhost: Option<String>,
        peer: Peer,
    ) -> Result<Caller, ApiError> {
        let cache_generation = admin.global_parameter(AUTH_CACHE_PARAMETER);
        let is_fresh = |login: &RecentLogin| {
            login.at.elapsed() < RECHECK_INTERVAL
                && login.cache_generation == cache_generation
                && login.caller.external().is_some_and(|external| !external.is_expired())
        };
        let key = (sealed.to_owned(), vhost.clone());
        if let Some(login) = self.recent().get(&key).filter(|login| login.peer == peer && is_fresh(login)) {
            return Ok(login.caller.clone());
        }
        let credentials = Credentials { vhost, ..seal::open(token, sealed).ok_or(ApiError::NoCredentials)? };
        credentials.check_allowed(admin).map_err(|_| ApiError::NoCredentials)?;
        let user = match Caller::authenticate(admin, &credentials, peer).await {
            Ok(user) => user,
            // The UI retries after a 503, so the session survives an outage.
            Err(LoginError::BackendFailed(_)) => {
                return Err(ApiError::Unavailable("an authentication backend is unavailable".to_owned()));
            }
            Err(error @ LoginError::Throttled) => return Err(ApiError::Unavailable(error.to_string())),
            Err(LoginError::Refused(_)) if credentials.vhost.is_some() => {
                // The password may have changed, so the next request verifies it.
                self.recent().remove(&(sealed.to_owned(), None));
                return Err(ApiError::NotAuthorised("User not authorised to access virtual host".to_owned()));
            }
            // Otherwise every request with this cookie would replay the password, and could lock the account.
            Err(LoginError::Refused(_)) if credentials.name.is_some() => {
                self.store.remove(admin, &parameter_name(token)).await;
                return Err(ApiError::NoCredentials);
            }
            Err(_) => return Err(ApiError::NoCredentials),
        };
        let caller = Caller::known(admin, user, peer)?;
        let mut recent = self.recent();
        recent.retain(|_, login| is_fresh(login));
        let login = RecentLogin { caller: caller.clone(), peer, at: Instant::now(), cache_generation };
        recent.insert(key, login);
        Ok(caller)
    }

    fn recent(&self) -> MutexGuard<'_, HashMap<LoginKey, RecentLogin>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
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

/// Refuses a request that another site may have made a browser send.
///
/// # Errors
/// Returns 401 unless the management UI sent the request.
pub(crate) fn require_ui(headers: &HeaderMap) -> Result<(), ApiError> {
    let refused = || ApiError::NotAuthorised(format!("Creating a session requires the header {UI_HEADER}"));
    is_from_ui(headers).then_some(()).ok_or_else(refused)
}

/// Marks the request as received over TLS, as a proxy would.
pub(crate) fn mark_encrypted(headers: &mut HeaderMap) {
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static("https"));
}

/// Checks a request while Basic authentication is disabled.
fn check_bearer(admin: &Operator, headers: &HeaderMap) -> Result<(), ApiError> {
    match Credentials::read(headers) {
        // RabbitMQ does not prompt for a password that it would refuse. The UI needs the usual error.
        Err(ApiError::NoCredentials) if !is_from_ui(headers) => {
            Err(ApiError::NotAuthorised("HTTP access denied: no credentials".to_owned()))
        }
        credentials => credentials?.check_allowed(admin),
    }
}

fn new_proof(
    admin: &Operator,
    caller: &Caller,
    token: &str,
    credentials: &Credentials,
) -> Result<Proof, ApiError> {
    match caller.external() {
        Some(_) => seal::seal(token, credentials).map(Proof::Sealed).ok_or_else(no_randomness),
        // A session that starts with an old password ends with it.
        None => admin
            .matching_password_hash(&caller.name, credentials.secret.as_bytes())
            .map(|hash| Proof::PasswordDigest(digest(&hash)))
            .ok_or(ApiError::LoginFailed),
    }
}

fn caller_with_password(
    admin: &Operator,
    name: &str,
    password: &str,
    peer: Peer,
) -> Result<Caller, ApiError> {
    let user = admin.user(name);
    let is_old = || admin.old_password_hash(name).is_some_and(|hash| digest(&hash) == password);
    let user = user
        .filter(|user| digest(&user.password_hash) == password || is_old())
        .ok_or(ApiError::NoCredentials)?;
    Caller::known(admin, Principal::internal(&user.name).with_tags(user.tags), peer)
}

fn password_digest(admin: &Operator, name: &str) -> Option<String> {
    admin.user(name).map(|user| digest(&user.password_hash))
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

/// Returns the SHA-256 digest in URL-safe base64.
pub(crate) fn digest(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text.as_bytes()))
}

fn describe(caller: &Caller) -> Response {
    reply::json(StatusCode::OK, &caller.describe())
}

/// Returns the name of the global parameter that stores a session. It contains only a digest of the token, so
/// reading the catalogue does not yield a usable cookie.
fn parameter_name(token: &str) -> String {
    format!("{PARAMETER_PREFIX}{}", digest(token))
}

/// Returns 256 random bits in URL-safe base64.
pub(crate) fn new_token() -> Result<String, ApiError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|_| no_randomness())?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

fn no_randomness() -> ApiError {
    ApiError::Unavailable("failed to generate random bytes".to_owned())
}

/// Formats the session cookie. It has no `Path`, so the browser scopes it to `/api` under whatever prefix a
/// proxy adds.
fn cookie(token: &str, max_age_s: u64) -> String {
    format!("{COOKIE}={token}; HttpOnly; SameSite=Strict; Max-Age={max_age_s}")
}

/// Adds a cookie to the response to a request with these headers.
pub(crate) fn with_cookie(
    mut response: Response,
    cookie: &str,
    headers: &HeaderMap,
) -> Result<Response, ApiError> {
    let is_encrypted = headers.get(FORWARDED_PROTO).is_some_and(|scheme| scheme.as_bytes() == b"https");
    let secure = if is_encrypted { "; Secure" } else { "" };
    let cookie = HeaderValue::from_str(&format!("{cookie}{secure}"));
    let cookie = cookie.map_err(|_| ApiError::BadRequest("invalid session cookie".to_owned()))?;
    response.headers_mut().insert(header::SET_COOKIE, cookie);
    Ok(response)
}
