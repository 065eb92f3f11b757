//! Reads a request's credentials: HTTP Basic, or a bearer token.

use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use warren_broker::admin::Operator;

use crate::error::ApiError;

/// The credentials of a request.
#[derive(Clone)]
pub(crate) struct Credentials {
    /// The user name, or `None` for a bearer token.
    pub(crate) name: Option<String>,
    /// The password or token.
    pub(crate) secret: String,
    /// The virtual host in the request's path, which backends receive with the login.
    pub(crate) vhost: Option<String>,
}

impl Credentials {
    /// Reads the `authorization` header.
    ///
    /// # Errors
    /// Returns 401 if the credentials are missing or malformed. As in RabbitMQ, the two cases get different
    /// responses.
    pub(crate) fn read(headers: &HeaderMap) -> Result<Self, ApiError> {
        let header = headers.get(header::AUTHORIZATION).ok_or(ApiError::NoCredentials)?;
        let parts = header.to_str().ok().and_then(|text| text.split_once(' '));
        let (scheme, value) = parts.ok_or(ApiError::LoginFailed)?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Ok(Self::token(value.trim()));
        }
        let decoded = STANDARD.decode(value.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"));
        let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
        let (name, password) = decoded.split_once(':').ok_or(ApiError::LoginFailed)?;
        Ok(Self::password(name, password))
    }

    pub(crate) fn password(name: &str, password: &str) -> Self {
        Self { name: Some(name.to_owned()), secret: password.to_owned(), vhost: None }
    }

    pub(crate) fn token(token: &str) -> Self {
        Self { name: None, secret: token.to_owned(), vhost: None }
    }

    /// Enforces `management.disable_basic_auth`.
    ///
    /// # Errors
    /// Returns 401 for a user name and password if only bearer tokens are allowed.
    pub(crate) fn check_allowed(&self, admin: &Operator) -> Result<(), ApiError> {
        if self.name.is_some() && admin.single_sign_on().disables_basic_auth {
            return Err(ApiError::NotAuthorised("HTTP access denied: basic auth disabled".to_owned()));
        }
        Ok(())
    }

    /// Returns the error for a login with these credentials that no backend accepted.
    pub(crate) fn refusal(&self) -> ApiError {
        let is_token = self.name.is_none() || is_jwt(&self.secret);
        if is_token { ApiError::TokenRefused } else { ApiError::LoginFailed }
    }
}

/// Returns whether a text looks like a JWT, which starts with `{"` in base64.
pub(crate) fn is_jwt(text: &str) -> bool {
    text.starts_with("eyJ") && text.contains('.')
}
