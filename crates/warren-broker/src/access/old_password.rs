//! Tracks the logins with a password that is being rotated out, so that an operator can see when it is no longer used.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use tracing::debug;
use warren_proto::catalogue::Command;

use super::Authenticator;
use crate::clock;

/// The minimum interval at which a node records a user's logins in the catalogue, where they survive its restart.
const RECORD_INTERVAL_MS: u64 = 60_000;

/// Identifies a stored password hash within one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PasswordId(pub(crate) u64);

impl PasswordId {
    pub(crate) fn of(password_hash: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        password_hash.hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// This node's last login with each user's old password.
#[derive(Default)]
pub(super) struct OldPasswordLogins(HashMap<String, LastLogin>);

struct LastLogin {
    password: PasswordId,
    at_ms: u64,
    recorded_at_ms: u64,
}

impl Authenticator {
    /// Returns the stored hash that a password logs in with, if any.
    pub(crate) fn matching_hash(&self, user: &str, password: &[u8]) -> Option<String> {
        self.cluster.catalogue().read().check_login(user, password, clock::now()).ok().map(str::to_owned)
    }

    /// Returns the Unix time of this node's last login with an old password, or 0.
    pub(crate) fn last_old_password_login(&self, user: &str, password_hash: &str) -> u64 {
        let logins = self.old_password_logins.lock();
        logins
            .0
            .get(user)
            .filter(|last| last.password == PasswordId::of(password_hash))
            .map_or(0, |last| last.at_ms)
    }

    pub(super) fn record_old_password_login(&self, user: &str, password_hash: &str) {
        let (password, time_ms) = (PasswordId::of(password_hash), clock::now().0);
        let mut logins = self.old_password_logins.lock();
        let last =
            logins.0.get(user).filter(|last| last.password == password).map(|last| last.recorded_at_ms);
        let recent = last.filter(|recorded| time_ms.abs_diff(*recorded) < RECORD_INTERVAL_MS);
        logins.0.insert(
            user.to_owned(),
            LastLogin { password, at_ms: time_ms, recorded_at_ms: recent.unwrap_or(time_ms) },
        );
        if recent.is_none() {
            let (cluster, user, password_hash) =
                (Arc::clone(&self.cluster), user.to_owned(), password_hash.to_owned());
            tokio::spawn(async move {
                if let Err(error) =
                    cluster.propose(Command::RecordOldPasswordLogin { user, password_hash, time_ms }).await
                {
                    debug!(%error, "failed to record a login with an old password");
                }
            });
        }
    }

    /// Forgets the logins of the users who have no old password.
    pub(crate) fn prune_old_password_logins(&self) {
        let catalogue = self.cluster.catalogue().read();
        self.old_password_logins
            .lock()
            .0
            .retain(|user, _| catalogue.old_password(user, clock::now()).is_some());
    }
}
