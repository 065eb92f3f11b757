//! Runs logins through the authentication backends.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;
use warren_auth::{Chain, Check, InternalUsers, Login, LoginStep, Refusal};
use warren_catalogue::AuthError;
use warren_types::AmqpError;

use super::{Authenticator, OriginRefusal, Principal};
use crate::audit::is_token;

/// The reason why a login failed. It is logged but not sent to the client.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LoginError {
    /// The client presented no certificate.
    #[error("connection peer presented no TLS (x.509) certificate")]
    NoCertificate,
    /// The certificate contains no user name.
    #[error("no name found")]
    NoName,
    /// The user may not connect from the client's address.
    #[error(transparent)]
    LoopbackOnly(#[from] OriginRefusal),
    /// The internal user does not exist, or the password is wrong.
    #[error("{0}")]
    Credentials(#[from] AuthError),
    /// Every backend has refused the login. The text has each one's reason.
    #[error("{0}")]
    Refused(String),
    /// No backend has accepted the login, and at least one has failed, so the credentials may be valid.
    #[error("{0}")]
    BackendFailed(String),
    /// The login was refused before the node had the cluster's current users, so the credentials may be valid.
    #[error("this node is starting, and is waiting for a majority of its cluster")]
    Starting,
    /// The password was not checked, because too many logins of this user from this address are waiting.
    #[error("too many failed logins from this address; try again later")]
    Throttled,
}

impl LoginError {
    /// Whether the client may have guessed wrong. One backend can refuse a password while another is down.
    pub(crate) fn is_about_credentials(&self) -> bool {
        match self {
            Self::Credentials(_) | Self::Refused(_) | Self::BackendFailed(_) => true,
            Self::NoCertificate | Self::NoName | Self::LoopbackOnly(_) | Self::Starting | Self::Throttled => {
                false
            }
        }
    }

    fn from_steps(steps: &[LoginStep]) -> Self {
        let describe = |step: &LoginStep| Some(format!("{}: {}", step.backend, step.result.as_ref().err()?));
        let text = steps.iter().filter_map(describe).collect::<Vec<_>>().join("; ");
        match steps.iter().any(|step| matches!(step.result, Err(Refusal::Fault(_)))) {
            true => Self::BackendFailed(text),
            false => Self::Refused(text),
        }
    }
}

impl InternalUsers for Authenticator {
    fn authenticate(&self, user: &str, password: Option<&[u8]>) -> Result<Vec<String>, String> {
        self.internal_tags(user, password).map_err(|error| error.to_string())
    }
}

impl Authenticator {
    /// Authenticates a user with the backends of `chain`. The caller audits a refusal, and then waits for
    /// [`Self::refusal_delay`] before it responds. Cancel safe.
    ///
    /// # Errors
    /// Returns [`LoginError`] if no backend accepts the user, or if the user may not connect from this address.
    pub(crate) async fn log_in(&self, chain: Chain, login: Login<'_>) -> Result<Principal, LoginError> {
        let (from, user) = (login.origin.address, login.user);
        // A signed token cannot be guessed, and it is normal for one to expire.
        let is_guessable = login.password.is_some_and(|password| !is_token(password));
        let gate = is_guessable.then(|| self.backoff.lock().gate(Instant::now(), from, user)).flatten();
        if let Some(gate) = gate
            && !gate.pass().await
        {
            return Err(LoginError::Throttled);
        }
        let has_users = self.cluster.is_start_recorded(&self.cluster.catalogue().read());
        let result = self.run_chain(chain, login).await;
        let result = result.map_err(|error| if has_users { error } else { LoginError::Starting });
        if is_guessable {
            match &result {
                Ok(_) | Err(LoginError::LoopbackOnly(_)) => self.backoff.lock().on_accepted(from, user),
                Err(error) if error.is_about_credentials() => {
                    self.backoff.lock().on_failure(Instant::now(), from, user);
                }
                Err(_) => {}
            }
        }
        result
    }

    /// Returns how long to wait before refusing the credentials of a client at this address.
    pub(crate) fn refusal_delay(&self, from: IpAddr) -> Duration {
        self.backoff.lock().refusal_delay(Instant::now(), from)
    }

    async fn run_chain(&self, chain: Chain, login: Login<'_>) -> Result<Principal, LoginError> {
        let backends = &self.cluster.config().auth;
        if backends.is_internal_only(chain) {
            return self.log_in_internally(login);
        }
        let mut steps = Vec::new();
        let identity = backends.log_in(chain, login, self, &mut steps).await;
        let identity = identity.ok_or_else(|| LoginError::from_steps(&steps))?;
        self.check_origin(&identity.name, login.origin.client())?;
        Ok(Principal::new(identity, login.origin))
    }

    /// Authenticates a user with the internal database, whatever the configured backends are.
    ///
    /// # Errors
    /// Returns [`LoginError`] if the credentials are invalid or the user may not connect from this address.
    pub(crate) fn log_in_internally(&self, login: Login<'_>) -> Result<Principal, LoginError> {
        let tags = self.internal_tags(login.user, login.password)?;
        self.check_origin(login.user, login.origin.client())?;
        Ok(Principal::internal(login.user).with_tags(tags).with_client_id(login.origin.client_id.as_deref()))
    }

    /// Decides a permission check. A backend that needs a request is asked every time. Cancel safe.
    ///
    /// # Errors
    /// Returns 530 for a virtual host that does not exist or is refused, and 403 for anything else that is refused.
    pub(crate) async fn authorize(&self, principal: &Principal, check: &Check<'_>) -> Result<(), AmqpError> {
        principal.check_local(&self.cluster.catalogue().read(), check)?;
        principal.check_remote(check).await
    }

    fn internal_tags(&self, user: &str, password: Option<&[u8]>) -> Result<Vec<String>, AuthError> {
        let catalogue = self.cluster.catalogue().read();
        let hash = password
            .map(|password| catalogue.check_login(user, password, crate::clock::now()))
            .transpose()?;
        let record = catalogue.user(user).ok_or_else(|| AuthError::UnknownUser(user.to_owned()))?;
        if let Some(old) = hash.filter(|hash| *hash != record.password_hash) {
            self.record_old_password_login(user, old);
        }
        Ok(record.tags.clone())
    }
}
