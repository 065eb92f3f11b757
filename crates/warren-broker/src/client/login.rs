//! Authenticates users by password or certificate, and checks their access to virtual hosts.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tracing::debug;
use warren_auth::{Chain, Check, Login, Origin};
use warren_types::connection::{Credentials, Event, LoginRefusal};
use warren_types::{AmqpError, Condition, ReplyCode};

use super::Client;
use super::caller::Caller;
use super::publishing::publisher::Publisher;
pub use crate::access::LoginError;
use crate::access::{PasswordId, Principal};
use crate::audit::loggable_name;
use crate::context::PARTITIONED_REASON;
use crate::limits::connection_limits;

/// Why a client cannot use its virtual host.
#[derive(Clone, Debug)]
pub enum OpenError {
    /// The login was refused. The reason is logged but not sent to the client.
    Login(LoginError),
    /// The virtual host does not exist, a limit is reached, or the user has no access.
    Vhost(AmqpError),
}

/// The outcome of a login attempt.
pub(super) struct LoginAttempt {
    pub(super) mechanism: &'static str,
    pub(super) user: String,
    pub(super) result: Result<Principal, LoginError>,
    /// The internal user's password that the client has presented.
    password: Option<PasswordId>,
}

impl Client {
    /// Logs in and opens a virtual host in one step, instead of submitting `Command::Authenticate` and
    /// `Command::OpenVhost`.
    ///
    /// # Errors
    /// Returns [`OpenError`] if the login is refused or the virtual host cannot be opened. The client may try
    /// again.
    pub async fn open(&mut self, credentials: Credentials, vhost: &str) -> Result<(), OpenError> {
        let attempt = self.authenticate(credentials, Some(vhost)).await;
        self.apply_login(&attempt);
        attempt.result.map_err(OpenError::Login)?;
        let opened = self.open_vhost(vhost).await;
        self.on_vhost_opened(opened).map_err(OpenError::Vhost)
    }

    /// Verifies credentials and audits the outcome. `vhost` is set for protocols that name the virtual host together
    /// with them.
    pub(super) fn authenticate(
        &self,
        credentials: Credentials,
        vhost: Option<&str>,
    ) -> impl Future<Output = LoginAttempt> + Send + use<> {
        let (verified, recorder) = (self.verify(credentials, vhost), self.login_recorder());
        let (broker, from) = (Arc::clone(&self.caller.broker), self.origin.ip);
        async move {
            let attempt = verified.await;
            let refusal = attempt.result.as_ref().err();
            // Record it before the delay, or a client that hangs up would leave no trace.
            recorder.record(attempt.mechanism, &attempt.user, refusal);
            if refusal.is_some_and(LoginError::is_about_credentials) {
                tokio::time::sleep(broker.authenticator.refusal_delay(from)).await;
            }
            attempt
        }
    }

    fn verify(
        &self,
        credentials: Credentials,
        vhost: Option<&str>,
    ) -> impl Future<Output = LoginAttempt> + Send + use<> {
        let Caller { broker, client_id, .. } = &self.caller;
        let client_id = (!client_id.is_empty()).then(|| client_id.to_string());
        let vhost = vhost.or(self.link_vhost.as_deref()).map(str::to_owned);
        let origin = Origin { vhost, client_id, ..self.origin.into() };
        let (broker, certified_user) = (Arc::clone(broker), self.certified_user.clone());
        let local_user = self.local_user.clone().filter(|_| matches!(credentials, Credentials::Certificate));
        async move {
            if !broker.wait_until_announced().await {
                debug!("no contact with a majority; checking a login against a possibly stale catalogue");
            }
            let mechanism = credentials.mechanism();
            let (user, password) = match (credentials, certified_user) {
                (Credentials::Password { user, password, .. }, _) => (user, Some(password)),
                (Credentials::Anonymous, _) => {
                    let (user, password) = broker.config().anonymous_login.clone().unwrap_or_default();
                    (user, Some(password.into_bytes()))
                }
                (Credentials::Certificate, Ok(user)) => (user, None),
                (Credentials::Certificate, Err(error)) => {
                    return LoginAttempt {
                        mechanism,
                        user: String::new(),
                        result: Err(error),
                        password: None,
                    };
                }
            };
            let login = Login { user: &user, password: password.as_deref(), origin: &origin };
            let result = match local_user {
                Some(principal) if principal.is_internal() => broker.log_in_internally(login),
                Some(delegated) => delegated.resume(&broker.config().auth).ok_or_else(|| {
                    let reason = "the backend of the link's owner is not configured; set its parameter again";
                    LoginError::Refused(reason.to_owned())
                }),
                None => broker.authenticator.log_in(Chain::Messaging, login).await,
            };
            // A token names its user, whatever name the client has claimed.
            let name = result.as_ref().map_or_else(|_| loggable_name(&user), Principal::name).to_owned();
            let result =
                result.map_err(|error| match name == user || matches!(error, LoginError::Starting) {
                    true => error,
                    false => LoginError::Refused(error.to_string().replace(&user, &name)),
                });
            let hash = password.and_then(|password| broker.authenticator.matching_hash(&user, &password));
            LoginAttempt { mechanism, user: name, result, password: hash.as_deref().map(PasswordId::of) }
        }
    }

    pub(super) fn on_login(&mut self, attempt: LoginAttempt) -> Event {
        self.apply_login(&attempt);
        let result = match attempt.result {
            Ok(_) => Ok(()),
            // Clients treat a refused login as final, but reconnect after a closed socket.
            Err(LoginError::Starting | LoginError::Throttled) => return Event::Disconnect,
            Err(LoginError::LoopbackOnly(_)) => Err(LoginRefusal::LoopbackOnly),
            Err(
                LoginError::NoCertificate
                | LoginError::NoName
                | LoginError::Credentials(_)
                | LoginError::Refused(_)
                | LoginError::BackendFailed(_),
            ) => Err(LoginRefusal::BadCredentials),
        };
        Event::Authenticated { user: attempt.user, result }
    }

    pub(super) fn record_password(&self, attempt: &LoginAttempt) {
        self.entry.password.store(attempt.password.map_or(0, |password| password.0), Ordering::Relaxed);
    }

    fn apply_login(&mut self, attempt @ LoginAttempt { mechanism, user, result, .. }: &LoginAttempt) {
        if let Ok(principal) = result {
            self.record_password(attempt);
            self.caller.principal = principal.clone();
            self.watch_expiry();
            self.caller.user = Arc::from(user.as_str());
            (*mechanism).clone_into(&mut self.entry.info.lock().mechanism);
        }
    }

    pub(super) fn open_vhost(
        &mut self,
        vhost: &str,
    ) -> impl Future<Output = Result<u64, AmqpError>> + Send + use<> {
        self.caller.vhost = Arc::from(vhost);
        let (caller, exceeds_limit) = (self.caller.clone(), self.exceeds_limit);
        async move {
            match exceeds_limit {
                true => Err(connection_limits::node_limit_error(&caller.broker)),
                false => caller.open_vhost().await,
            }
        }
    }

    /// Finishes opening the virtual host. On success, `result` is the number of channels that the user has on
    /// other nodes.
    pub(super) fn on_vhost_opened(&mut self, result: Result<u64, AmqpError>) -> Result<(), AmqpError> {
        self.audit_access_error("connection.open", result.as_ref().err());
        self.user_channels.open(result?);
        self.caller.principal.enter_vhost(&self.caller.vhost);
        self.audit_session(Some(&self.caller.vhost));
        self.publisher = Some(Publisher::new(&self.caller, self.protocol));
        self.quota = super::quota::CachedQuota::new(&self.caller);
        self.select_delivery_counters();
        self.update_info(|_| {});
        if let Some(meter) = self.caller.vhost_meter() {
            self.entry.vhost.get_or_init(|| meter);
        }
        self.caller.broker.clients.count_opened(&self.entry, &self.caller.vhost, &self.caller.user);
        Ok(())
    }
}

impl Caller {
    /// Checks whether the connection may use its virtual host. Returns the number of channels that the user
    /// has on other nodes, which are queried only if a limit applies.
    ///
    /// # Errors
    /// Returns 530 if the virtual host does not exist, a limit is reached, or the user has no access. Returns
    /// 320 if the node is partitioned from its cluster.
    async fn open_vhost(&self) -> Result<u64, AmqpError> {
        if self.broker.alarms.own().has(Condition::Partitioned) {
            return Err(AmqpError::new(ReplyCode::ConnectionForced, PARTITIONED_REASON));
        }
        let check = Check::vhost(&self.vhost);
        let open = || self.principal.check_local(&self.broker.catalogue().read(), &check);
        if open().is_err() {
            self.broker.linearize().await?;
            if !self.broker.catalogue().read().has_vhost(&self.vhost) {
                return open().map(|()| 0);
            }
        }
        let elsewhere =
            connection_limits::check_connection(&self.broker, &self.broker.clients, &self.user, &self.vhost)
                .await?;
        self.broker.authenticator.authorize(&self.principal, &check).await.map(|()| elsewhere)
    }
}
