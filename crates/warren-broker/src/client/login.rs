//! Authenticates users by password or certificate, and checks their access to virtual hosts.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tracing::debug;
use warren_types::connection::{Credentials, Event, LoginRefusal};
use warren_types::{AmqpError, Condition, ReplyCode};

use super::Client;
use super::caller::Caller;
use super::publishing::publisher::Publisher;
use crate::context::{Broker, PARTITIONED_REASON};
use crate::limits::connection_limits;

/// How long a login waits for the node to finish starting. This is shorter than the handshake timeout.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(8);

/// The reason why a login failed. It is logged but not sent to the client.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LoginError {
    /// The client presented no certificate.
    #[error("connection peer presented no TLS (x.509) certificate")]
    NoCertificate,
    /// The certificate contains no user name.
    #[error("no name found")]
    NoName,
    /// The user may only connect from a loopback address.
    #[error("user '{0}' can only connect via localhost")]
    LoopbackOnly(String),
    /// The user does not exist, or the password is wrong.
    #[error("{0}")]
    Credentials(#[from] warren_catalogue::AuthError),
}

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
    pub(super) result: Result<(), LoginError>,
}

impl Client {
    /// Logs in and opens a virtual host in one step, instead of submitting `Command::Authenticate` and
    /// `Command::OpenVhost`.
    ///
    /// # Errors
    /// Returns [`OpenError`] if the login is refused or the virtual host cannot be opened. The client may try
    /// again.
    pub async fn open(&mut self, credentials: Credentials, vhost: &str) -> Result<(), OpenError> {
        let attempt = self.authenticate(credentials).await;
        self.record_login(&attempt);
        attempt.result.map_err(OpenError::Login)?;
        let opened = self.open_vhost(vhost).await;
        self.on_vhost_opened(opened).map_err(OpenError::Vhost)
    }

    pub(super) fn authenticate(
        &self,
        credentials: Credentials,
    ) -> impl Future<Output = LoginAttempt> + Send + use<> {
        let (broker, from) = (Arc::clone(&self.caller.broker), self.origin);
        let certified_user = self.certified_user.clone();
        async move {
            if !broker.wait_until_announced().await {
                debug!("no contact with a majority; checking a login against a possibly stale catalogue");
            }
            let mechanism = credentials.mechanism();
            let (result, user) = match credentials {
                Credentials::Password { user, password, .. } => {
                    (broker.authenticate(&user, &password, from), user)
                }
                Credentials::Anonymous => {
                    let (user, password) = broker.config().anonymous_login.clone().unwrap_or_default();
                    (broker.authenticate(&user, password.as_bytes(), from), user)
                }
                Credentials::Certificate => {
                    let user = certified_user.clone().unwrap_or_default();
                    (certified_user.and_then(|user| broker.admit_user(user, from)).map(drop), user)
                }
            };
            LoginAttempt { mechanism, user, result }
        }
    }

    pub(super) fn on_login(&mut self, attempt: LoginAttempt) -> Event {
        self.record_login(&attempt);
        let result = attempt.result.map_err(|error| match error {
            LoginError::LoopbackOnly(_) => LoginRefusal::LoopbackOnly,
            LoginError::NoCertificate | LoginError::NoName | LoginError::Credentials(_) => {
                LoginRefusal::BadCredentials
            }
        });
        Event::Authenticated { user: attempt.user, result }
    }

    fn record_login(&mut self, LoginAttempt { mechanism, user, result }: &LoginAttempt) {
        self.audit_login(mechanism, user, result.as_ref().err());
        if result.is_ok() {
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
                false => caller.broker.open_vhost(&caller).await,
            }
        }
    }

    /// Finishes opening the virtual host. On success, `result` is the number of channels that the user has on
    /// other nodes.
    pub(super) fn on_vhost_opened(&mut self, result: Result<u64, AmqpError>) -> Result<(), AmqpError> {
        self.audit_access_error("connection.open", result.as_ref().err());
        self.user_channels.open(result?);
        self.publisher = Some(Publisher::new(&self.caller, self.protocol));
        // The connection counts towards the connection limits from now on.
        self.update_info(|_| {});
        Ok(())
    }
}

impl Broker {
    /// Whether the user may set `user-id` to another user's name.
    pub(crate) fn may_impersonate(&self, user: &str) -> bool {
        let catalogue = self.catalogue().read();
        catalogue.user(user).is_some_and(|user| user.tags.iter().any(|tag| tag == "impersonator"))
    }

    /// Authenticates a user by password.
    ///
    /// # Errors
    /// Returns [`LoginError`] if the credentials are invalid or the user may not connect from this address.
    pub fn authenticate(&self, user: &str, password: &[u8], from: IpAddr) -> Result<(), LoginError> {
        self.catalogue().read().authenticate(user, password)?;
        self.check_origin(user, from)
    }

    /// Admits a user that was authenticated by other means, such as a certificate.
    ///
    /// # Errors
    /// Returns [`LoginError`] if the user does not exist or may not connect from this address.
    pub fn admit_user(&self, user: String, from: IpAddr) -> Result<String, LoginError> {
        if self.catalogue().read().user(&user).is_none() {
            return Err(warren_catalogue::AuthError::UnknownUser(user).into());
        }
        self.check_origin(&user, from)?;
        Ok(user)
    }

    fn check_origin(&self, user: &str, from: IpAddr) -> Result<(), LoginError> {
        if self.config().is_loopback_only(user) && !from.to_canonical().is_loopback() {
            return Err(LoginError::LoopbackOnly(user.to_owned()));
        }
        Ok(())
    }

    /// Waits until the cluster has recorded this node's start. Until then its catalogue may be stale or
    /// empty, and the exclusive queues of its previous run may still exist. Returns false on a timeout.
    pub async fn wait_until_announced(&self) -> bool {
        let mut revisions = self.catalogue().revision();
        let wait_until_announced = async {
            while !self.is_announced() {
                if revisions.changed().await.is_err() {
                    break;
                }
            }
        };
        tokio::time::timeout(ANNOUNCE_TIMEOUT, wait_until_announced).await.is_ok()
    }

    /// Checks whether the connection may use its virtual host. Returns the number of channels that the user
    /// has on other nodes, which are queried only if a limit applies.
    ///
    /// # Errors
    /// Returns 530 if the virtual host does not exist, a limit is reached, or the user has no access. Returns
    /// 320 if the node is partitioned from its cluster.
    pub(crate) async fn open_vhost(&self, caller: &Caller) -> Result<u64, AmqpError> {
        if self.alarms().own().has(Condition::Partitioned) {
            return Err(AmqpError::new(ReplyCode::ConnectionForced, PARTITIONED_REASON));
        }
        let open = || self.catalogue().read().vhost_access(&caller.user, &caller.vhost);
        if open().is_err() {
            self.linearize().await?;
            if !self.catalogue().read().has_vhost(&caller.vhost) {
                return open().map(|()| 0);
            }
        }
        let elsewhere = connection_limits::check_connection(self, &caller.user, &caller.vhost).await?;
        open().map(|()| elsewhere)
    }
}
