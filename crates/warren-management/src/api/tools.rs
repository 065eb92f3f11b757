//! Routes that RabbitMQ's tools expect. Most return a constant or have no effect in Warren.

use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use warren_broker::admin::{Admin, Attempt};

use super::overview::RABBITMQ_VERSION;
use super::{Asked, find_node};
use crate::answer::{self, Answer};
use crate::auth::{Caller, Credentials};
use crate::body::Object;
use crate::error::ApiError;
use crate::peer::Peer;

pub(crate) fn auth_settings() -> Answer {
    Answer::Document(json!({ "oauth_enabled": false }))
}

pub(crate) fn version() -> Answer {
    Answer::Document(json!(RABBITMQ_VERSION))
}

/// Warren places replicas itself. This is RabbitMQ's response when replica operations are disabled.
pub(crate) fn replica_changes_refused() -> ApiError {
    ApiError::Disallowed("Broker settings disallow quorum queue replica operations.".to_owned())
}

impl Asked<'_> {
    pub(crate) async fn login_attempts(&self, node: &str, by_source: bool) -> Result<Answer, ApiError> {
        let attempts = self.admin.login_attempts(node, by_source, false).await?;
        Ok(Answer::List(attempts.iter().map(|one| shape_attempt(one, by_source)).collect()))
    }

    /// As in RabbitMQ, the counters by source and by protocol are reset together.
    pub(crate) async fn reset_login_attempts(&self, node: &str) -> Result<Answer, ApiError> {
        self.admin.login_attempts(node, false, true).await?;
        Ok(Answer::Done)
    }

    pub(crate) fn hash_password(&self, password: &str) -> Result<Answer, ApiError> {
        let failed = || ApiError::Unavailable("failed to get random bytes".to_owned());
        let hash = self.admin.hash_password(password).ok_or_else(failed)?;
        Ok(Answer::Document(json!({ "ok": hash })))
    }

    pub(crate) fn reset_statistics(&self, node: &str) -> Result<Answer, ApiError> {
        find_node(&self.admin.nodes(), node).map(|_| Answer::Done).ok_or(ApiError::ObjectNotFound)
    }

    pub(crate) async fn queue_action(&self, vhost: &str, name: &str) -> Result<Answer, ApiError> {
        let absent = |_| ApiError::ParentNotFound("queue_not_found".to_owned());
        self.must_exist(vhost, name).await.map_err(absent)?;
        self.object.must_have(&["action"])?;
        match self.object.text("action")?.unwrap_or_default() {
            // Replicas are always synchronized.
            "sync" | "cancel_sync" => Ok(Answer::Done),
            other => Err(ApiError::term("unknown", other)),
        }
    }
}

fn shape_attempt(attempt: &Attempt, by_source: bool) -> Value {
    let Attempt { protocol, address, user, succeeded, failed } = attempt;
    let mut shape = json!({
        "protocol": protocol,
        "auth_attempts": succeeded + failed,
        "auth_attempts_failed": failed,
        "auth_attempts_succeeded": succeeded,
    });
    if let (true, Value::Object(shape)) = (by_source, &mut shape) {
        shape.insert("remote_address".to_owned(), address.as_str().into());
        shape.insert("username".to_owned(), user.as_str().into());
    }
    shape
}

/// Handles the login form. The response has the token for the client's `authorization` header.
///
/// # Errors
/// 401 for a failed login.
pub(crate) fn log_in(
    admin: &dyn Admin,
    form: &Object,
    peer: Peer,
    user: &mut String,
) -> Result<Response, ApiError> {
    let (Some(name), Some(password)) = (form.text("username")?, form.text("password")?) else {
        return Err(ApiError::LoginFailed);
    };
    let token = STANDARD.encode(format!("{name}:{password}"));
    let credentials = Credentials { name: name.to_owned(), password: password.to_owned() };
    let caller = Caller::login(admin, credentials, peer, user)?;
    Ok(answer::json(
        StatusCode::OK,
        &json!({
            "token": { "type": "basic", "value": token },
            "user": { "name": caller.name, "tags": caller.tags },
        }),
    ))
}
