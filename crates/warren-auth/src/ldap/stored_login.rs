//! The passwords of logged-in users, for queries that run as the user.
//!
//! A password may change while its connections are open, and directories lock an account after a few failed binds.
//! All connections that logged in with one password therefore share the server's last response to it.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use ldap3::LdapResult;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::connection::Credentials;
use super::directory::Failure;

const INVALID_CREDENTIALS: u32 = 49;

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
        });
        logins.insert(credentials, Arc::downgrade(&login));
        login
    }
}

impl StoredLogin {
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
