//! Routes that RabbitMQ's tools expect. Most return a constant or have no effect in Warren.

use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use warren_api::{AuthAttempts, AuthSettings, LoginResult, PasswordHash, Token};
use warren_broker::RABBITMQ_VERSION;
use warren_broker::admin::{Attempt, Operator};

use super::{ApiRequest, find_node};
use crate::auth::Caller;
use crate::credentials::Credentials;
use crate::error::ApiError;
use crate::request::body::Object;
use crate::response::reply::{self, Reply};
use crate::server::peer::Peer;

pub(crate) fn version() -> Reply {
    Reply::document(&RABBITMQ_VERSION)
}

/// Returns RabbitMQ's error for disabled replica operations. Warren always rejects them, because it places
/// replicas itself.
pub(crate) fn replica_changes_disabled_error() -> ApiError {
    ApiError::Disallowed("Broker settings disallow quorum queue replica operations.".to_owned())
}

impl ApiRequest<'_> {
    pub(crate) fn auth_settings(&self) -> Reply {
        Reply::document(&AuthSettings { oauth_enabled: !self.admin.single_sign_on().providers.is_empty() })
    }

    pub(crate) async fn login_attempts(&self, node: &str, by_source: bool) -> Result<Reply, ApiError> {
        let attempts = self.admin.login_attempts(node, by_source, false).await?;
        Ok(Reply::list(attempts.into_iter().map(|attempt| describe_attempt(attempt, by_source))))
    }

    /// Resets a node's login counters. As in RabbitMQ, the per-source and per-protocol counters are reset
    /// together.
    pub(crate) async fn reset_login_attempts(&self, node: &str) -> Result<Reply, ApiError> {
        self.admin.login_attempts(node, false, true).await?;
        Ok(Reply::NoContent)
    }

    pub(crate) fn hash_password(&self, password: &str) -> Result<Reply, ApiError> {
        let failed = || ApiError::Unavailable("failed to generate random bytes".to_owned());
        let hash = self.admin.hash_password(password).ok_or_else(failed)?;
        Ok(Reply::document(&PasswordHash { ok: hash }))
    }

    pub(crate) fn reset_statistics(&self, node: &str) -> Result<Reply, ApiError> {
        find_node(&self.admin.nodes(), node).map(|_| Reply::NoContent).ok_or(ApiError::ObjectNotFound)
    }

    pub(crate) async fn queue_action(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let absent = |_| ApiError::ParentNotFound("queue_not_found".to_owned());
        self.require_queue(vhost, name).await.map_err(absent)?;
        self.body.require_keys(&["action"])?;
        match self.body.text("action")?.unwrap_or_default() {
            // Replicas are always synchronized.
            "sync" | "cancel_sync" => Ok(Reply::NoContent),
            other => Err(ApiError::term("unknown", other)),
        }
    }
}

fn describe_attempt(attempt: Attempt, by_source: bool) -> AuthAttempts {
    let Attempt { protocol, address, user, succeeded, failed } = attempt;
    AuthAttempts {
        protocol,
        auth_attempts: succeeded + failed,
        auth_attempts_failed: failed,
        auth_attempts_succeeded: succeeded,
        remote_address: by_source.then_some(address),
        username: by_source.then_some(user),
    }
}

/// Handles the login form. The response has the token for the client's `authorization` header.
///
/// # Errors
/// Returns 401 for a failed login.
pub(crate) async fn log_in(
    admin: &Operator,
    form: &Object,
    peer: Peer,
    user: &mut String,
) -> Result<Response, ApiError> {
    let (Some(name), Some(password)) = (form.text("username")?, form.text("password")?) else {
        return Err(ApiError::LoginFailed);
    };
    let token = Token { kind: "basic".into(), value: STANDARD.encode(format!("{name}:{password}")) };
    let credentials = Credentials::password(name, password);
    credentials.check_allowed(admin)?;
    let caller = Caller::login(admin, &credentials, peer, user).await?;
    admin.audit().logged_in(&peer.requester(&caller.name), None);
    Ok(reply::json(StatusCode::OK, &LoginResult { token, user: caller.describe() }))
}
