//! The passwords of logged-in users, for queries that run as the user.
//!
//! A password may change while its connections are open, and directories lock an account after a few failed binds.
//! All connections that logged in with one password therefore share the server's last response to it.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ldap3::LdapResult;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::account_status;
use super::connection::Credentials;
use super::directory::{Directory, Failure};
use crate::check::{Check, Permission, ResourceKind, Target};

const INVALID_CREDENTIALS: u32 = 49;
/// Maximum number of exchanges that are recorded for one login.
const EXCHANGES_MAX: usize = 4096;
/// How long the confirmations of a login share one read of its account's status.
const STATUS_LIFETIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct StoredLogins(Mutex<HashMap<Credentials, Weak<StoredLogin>>>);

pub(super) struct StoredLogin {
    pub(super) credentials: Credentials,
    /// Held during a background check, because those checks share one bound connection.
    pub(super) confirming: tokio::sync::Mutex<()>,
    /// Held during the bind that tests whether the password is still valid.
    verifying: tokio::sync::Mutex<()>,
    /// When the server last accepted the password, or its refusal.
    status: Mutex<Result<Instant, LdapResult>>,
    /// The exchanges for which a search has granted publishing, by virtual host and name.
    exchanges: Mutex<HashSet<(String, String)>>,
    /// Whether the user could read their own entry. If not, a missing entry does not indicate a deleted account.
    had_entry: OnceLock<bool>,
    /// When the entry was last read and was not disabled.
    enabled_at: Mutex<Option<Instant>>,
}

impl StoredLogins {
    /// Stores credentials that the server has just accepted. This clears an earlier refusal.
    pub(super) fn insert(&self, credentials: Credentials) -> Arc<StoredLogin> {
        let mut logins = self.0.lock();
        if let Some(login) = logins.get(&credentials).and_then(Weak::upgrade) {
            *login.status.lock() = Ok(Instant::now());
            return login;
        }
        if logins.len() == logins.capacity() {
            logins.retain(|_, login| login.strong_count() > 0);
        }
        let login = Arc::new(StoredLogin {
            credentials: credentials.clone(),
            confirming: tokio::sync::Mutex::default(),
            verifying: tokio::sync::Mutex::default(),
            status: Mutex::new(Ok(Instant::now())),
            exchanges: Mutex::default(),
            had_entry: OnceLock::new(),
            enabled_at: Mutex::default(),
        });
        logins.insert(credentials, Arc::downgrade(&login));
        login
    }
}

/// Returns the virtual host and the exchange, if the check is for publishing.
fn published_exchange(check: &Check<'_>) -> Option<(String, String)> {
    match &check.target {
        Target::Resource { kind: ResourceKind::Exchange, name, permission: Permission::Write }
        | Target::Topic { exchange: name, permission: Permission::Write, .. } => {
            Some((check.vhost.to_string(), name.to_string()))
        }
        Target::Vhost | Target::Resource { .. } | Target::Topic { .. } => None,
    }
}

impl StoredLogin {
    pub(super) fn is_refused(&self) -> bool {
        self.status.lock().is_err()
    }

    /// Returns whether the server has refused the password without reporting a disabled account.
    pub(super) fn may_have_changed(&self) -> bool {
        self.status.lock().as_ref().is_err_and(|refusal| !account_status::reports_disabled(&refusal.text))
    }

    pub(super) fn has_published(&self, check: &Check<'_>) -> bool {
        published_exchange(check).is_some_and(|exchange| self.exchanges.lock().contains(&exchange))
    }

    /// Prepares for confirming a grant without a bind. `directory` has just been bound as the user.
    pub(super) async fn record_grant(&self, check: &Check<'_>, directory: &mut impl Directory, dn: &str) {
        if check.target != Target::Vhost
            && self.had_entry.get().is_none()
            && let Some(has_entry) = account_status::has_entry(directory, dn).await
        {
            self.had_entry.get_or_init(|| has_entry);
        }
        let mut exchanges = self.exchanges.lock();
        if exchanges.len() < EXCHANGES_MAX {
            exchanges.extend(published_exchange(check));
        }
    }

    /// Returns whether the account has been disabled or deleted. `directory` is bound as the user.
    pub(super) async fn is_disabled(&self, directory: &mut impl Directory, dn: &str) -> bool {
        let is_fresh = self.enabled_at.lock().is_some_and(|at| at.elapsed() < STATUS_LIFETIME);
        if is_fresh || self.had_entry.get() != Some(&true) {
            return false;
        }
        let is_disabled = account_status::is_disabled(directory, dn).await;
        *self.enabled_at.lock() = (!is_disabled).then(Instant::now);
        is_disabled
    }

    /// Runs `bind`, unless the server has refused the password. Concurrent callers wait for the first one's result.
    pub(super) async fn rebind(
        &self,
        deadline: Instant,
        bind: impl Future<Output = Result<LdapResult, Failure>>,
    ) -> Result<LdapResult, Failure> {
        let started_at = Instant::now();
        let guard = timeout_at(deadline, self.verifying.lock()).await.map_err(|_| {
            Failure::Unavailable("LDAP bind failed: timed out waiting for the user's previous bind".into())
        })?;
        let status = self.status.lock().clone();
        let _guard = match status {
            Ok(accepted_at) => (accepted_at <= started_at).then_some(guard),
            Err(refusal) => return Ok(refusal),
        };
        let result = bind.await?;
        match result.rc {
            0 => *self.status.lock() = Ok(Instant::now()),
            INVALID_CREDENTIALS => *self.status.lock() = Err(result.clone()),
            _ => {}
        }
        Ok(result)
    }
}
