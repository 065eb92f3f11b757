//! Runs a login through a chain of backends. The first entry that accepts the user decides their permissions.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use crate::backend::{Account, Backend, Login, Rules};
use crate::check::Refusal;

/// The minimum interval between warnings about one backend's faults.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The broker's own user database.
pub trait InternalUsers: Sync {
    /// Returns the user's tags if the password is right or, without a password, if the user exists.
    ///
    /// # Errors
    /// Returns the reason for the log.
    fn authenticate(&self, user: &str, password: Option<&[u8]>) -> Result<Vec<String>, String>;
}

/// A backend in a chain.
#[derive(Clone)]
pub struct Member {
    pub(crate) name: &'static str,
    pub(crate) source: Source,
    pub(crate) is_cached: bool,
    pub(crate) warned_at: Arc<Mutex<Option<Instant>>>,
}

#[derive(Clone)]
pub(crate) enum Source {
    Internal,
    /// The internal database, for clients on the same machine only.
    InternalLoopback,
    External(Arc<dyn Backend>),
}

impl Member {
    /// The backend's name in `auth_backends`. For a cached backend, this is the backend behind the cache.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The name of RabbitMQ's module, which error texts for clients contain.
    #[must_use]
    pub fn module(&self) -> String {
        format!("rabbit_auth_backend_{}", if self.is_cached { "cache" } else { self.name })
    }

    /// Logs a fault. It needs its own line, because the next backend may accept the user.
    pub fn report(&self, refusal: &Refusal) {
        let Refusal::Fault(error) = refusal else { return };
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            warn!(backend = self.name, ?error, "authentication backend failed");
        }
    }

    /// Authenticates a login. If `authorized` is set, only looks up that already authenticated user.
    async fn account(
        &self,
        authorized: Option<&str>,
        login: Login<'_>,
        users: &dyn InternalUsers,
    ) -> Result<Account, Refusal> {
        let result = match (&self.source, authorized) {
            (Source::External(backend), None) => backend.authenticate(login).await,
            (Source::External(backend), Some(user)) => backend.authorize(user, login).await,
            (Source::InternalLoopback, _) if !login.origin.address.is_loopback() => {
                Err(Refusal::Denied("the client is not on the node's machine".to_owned()))
            }
            (Source::Internal | Source::InternalLoopback, _) => {
                let (name, password) = authorized.map_or((login.user, login.password), |user| (user, None));
                let tags = users.authenticate(name, password).map_err(Refusal::Denied)?;
                Ok(Account {
                    name: name.to_owned(),
                    tags,
                    subject: None,
                    expires_at: None,
                    rules: Rules::Internal,
                })
            }
        };
        result.inspect_err(|refusal| self.report(refusal))
    }
}

/// An entry of a chain.
pub(crate) struct Entry {
    pub(crate) authentication: Member,
    /// All of these must grant a permission. If there are none, `authentication` decides.
    pub(crate) authorization: Vec<Member>,
}

/// A user who has logged in.
#[derive(Clone)]
pub struct Identity {
    /// The user's name.
    pub name: String,
    /// The tags from all of the entry's backends.
    pub tags: Vec<String>,
    /// The subject of the user's token.
    pub subject: Option<String>,
    /// When the credentials expire.
    pub expires_at: Option<SystemTime>,
    /// The backends that must all grant a permission. There is at least one.
    pub authorizers: Vec<(Member, Rules)>,
    /// Whether the internal database alone has authenticated and authorized the user.
    pub is_internal: bool,
    /// Whether the credentials are a token, which the client can renew.
    pub has_token: bool,
    pub(crate) entry: Arc<Entry>,
}

/// What one backend has decided about a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginStep {
    /// The backend's name.
    pub backend: &'static str,
    /// Whether this step only looked up an already authenticated user.
    pub is_authorization: bool,
    /// The tags that the backend gave the user, or its refusal.
    pub result: Result<Vec<String>, Refusal>,
}

impl Entry {
    /// Runs a login through this entry. Each backend's decision is added to `steps`.
    pub(crate) async fn log_in(
        self: &Arc<Self>,
        login: Login<'_>,
        users: &dyn InternalUsers,
        steps: &mut Vec<LoginStep>,
    ) -> Option<Identity> {
        let mut record = |member: &Member, is_authorization, result: Result<Account, Refusal>| {
            let tags = result.as_ref().map(|account| account.tags.clone()).map_err(Clone::clone);
            steps.push(LoginStep { backend: member.name, is_authorization, result: tags });
            result.ok()
        };
        let first =
            record(&self.authentication, false, self.authentication.account(None, login, users).await)?;
        let mut identity = Identity {
            name: first.name,
            tags: first.tags,
            subject: first.subject,
            expires_at: first.expires_at,
            authorizers: Vec::new(),
            is_internal: matches!(first.rules, Rules::Internal),
            has_token: matches!(first.rules, Rules::Local(_)),
            entry: Arc::clone(self),
        };
        if self.authorization.is_empty() {
            identity.authorizers.push((self.authentication.clone(), first.rules));
        }
        for member in &self.authorization {
            let account = record(member, true, member.account(Some(&identity.name), login, users).await)?;
            identity.add(member, account);
        }
        Some(identity)
    }
}

impl Identity {
    fn add(&mut self, member: &Member, account: Account) {
        for tag in account.tags {
            if !self.tags.contains(&tag) {
                self.tags.push(tag);
            }
        }
        self.subject = self.subject.take().or(account.subject);
        self.expires_at = self.expires_at.into_iter().chain(account.expires_at).min();
        self.is_internal &= matches!(account.rules, Rules::Internal);
        self.has_token |= matches!(account.rules, Rules::Local(_));
        self.authorizers.push((member.clone(), account.rules));
    }

    /// Verifies a new token with the backends that accepted the first one.
    ///
    /// # Errors
    /// Returns the refusal if the token is invalid or belongs to another user.
    pub async fn renew(&self, login: Login<'_>, users: &dyn InternalUsers) -> Result<Self, Refusal> {
        let mut steps = Vec::new();
        let renewed = self.entry.log_in(login, users, &mut steps).await;
        renewed.filter(|renewed| renewed.is_same_user(self)).ok_or_else(|| {
            let refusal = steps.pop().and_then(|step| step.result.err());
            refusal.unwrap_or_else(|| Refusal::Denied("the token belongs to another user".to_owned()))
        })
    }

    /// Returns whether both have the same name and subject, and were accepted by the same backends.
    #[must_use]
    pub fn is_same_user(&self, other: &Self) -> bool {
        self.name == other.name && self.subject == other.subject && Arc::ptr_eq(&self.entry, &other.entry)
    }
}
