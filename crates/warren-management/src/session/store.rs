//! Stores sessions in the catalogue, so that every node knows them and a logout ends them everywhere. A node
//! without a majority keeps new sessions and logouts in memory, so that an operator can still diagnose it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use warren_broker::admin::{Operator, ParameterRecord};

use crate::error::ApiError;

/// The name prefix of the global parameters that store sessions. No request can read or set them.
pub(crate) const PARAMETER_PREFIX: &str = "internal_session_";
/// The lifetime of a session that the UI does not renew, in seconds. It covers a working day.
pub(super) const LIFETIME_S: u64 = 12 * 3_600;
/// Maximum number of sessions per user. There is no global limit, because one user's logins must not end or
/// prevent another user's session.
const SESSIONS_PER_USER_MAX: usize = 100;
/// How long a logout is remembered, in seconds. It exceeds the timeouts of a renewal that is in flight.
const LOGOUT_MARKER_LIFETIME_S: u64 = 600;
/// How long a logout waits for the cluster. This node may not know yet that the majority is lost.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Session {
    /// The user's [qualified name](crate::auth::Caller::qualified_name).
    pub(super) user: String,
    pub(super) proof: Proof,
    /// The time of the login, which a renewal does not change.
    pub(super) started_s: u64,
    pub(super) expires_s: u64,
}

/// The evidence with which a node checks that a session is still valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    /// A digest of an internal user's password hash, so that changing the password ends the session.
    PasswordDigest(String),
    /// An external user's encrypted credentials.
    Sealed(String),
}

/// The differences between this node's sessions and the catalogue's, keyed by parameter name.
#[derive(Debug, Default)]
pub(super) struct Store {
    /// The sessions that are stored only on this node.
    local: Mutex<BTreeMap<String, Session>>,
    /// The sessions that have logged out on this node, but are still in the catalogue.
    ended: Mutex<BTreeSet<String>>,
}

impl Session {
    fn to_value(&self) -> Value {
        let Self { user, proof, started_s, expires_s } = self;
        match proof {
            Proof::PasswordDigest(digest) => {
                json!({ "user": user, "password": digest, "since": started_s, "until": expires_s })
            }
            // Older releases cannot parse this form, so they treat the session as unknown.
            Proof::Sealed(sealed) => {
                json!({ "user": user, "sealed": sealed, "since": started_s, "until": expires_s })
            }
        }
    }

    fn to_record(&self, name: &str) -> ParameterRecord {
        let value = self.to_value().to_string();
        ParameterRecord { vhost: None, component: String::new(), name: name.to_owned(), value }
    }

    fn parse(json: &str) -> Option<Self> {
        let value: Value = serde_json::from_str(json).ok()?;
        let text = |key: &str| Some(value.get(key)?.as_str()?.to_owned());
        let proof =
            text("password").map(Proof::PasswordDigest).or_else(|| text("sealed").map(Proof::Sealed))?;
        let expires_s = value.get("until")?.as_u64()?;
        // Older releases do not store the login time, so their sessions count from the last renewal.
        let started_s =
            value.get("since").and_then(Value::as_u64).unwrap_or(expires_s.saturating_sub(LIFETIME_S));
        Some(Self { user: text("user")?, proof, started_s, expires_s })
    }
}

impl Store {
    pub(super) fn find(&self, admin: &Operator, name: &str) -> Option<Session> {
        if self.ended().contains(name) {
            return None;
        }
        let local = self.local().get(name).cloned();
        let replicated = || Session::parse(&admin.global_parameter(name)?);
        local
            .or_else(replicated)
            .filter(|session| session.expires_s.min(latest_end_s(admin, session.started_s)) > now_s())
    }

    pub(super) async fn insert(&self, admin: &Operator, name: &str, session: Session) {
        if admin.ready().is_ok() && admin.set_parameter(session.to_record(name)).await.is_ok() {
            // A stale local copy would outlive a logout on another node.
            self.local().remove(name);
            admin.wait_for_catalogue_sync().await;
            return;
        }
        let mut local = self.local();
        local.remove(name);
        for evicted in sessions_to_evict(local.clone(), &session.user, now_s()) {
            local.remove(&evicted);
        }
        local.insert(name.to_owned(), session);
    }

    /// Ends a session on this node at once, and on the others as soon as the cluster has a majority.
    pub(super) async fn remove(&self, admin: &Operator, name: &str) {
        // A session that was renewed during a partition is stored both locally and in the catalogue.
        self.local().remove(name);
        if self.find(admin, name).is_some() {
            self.ended().insert(name.to_owned());
            self.replicate_logout(admin, name).await;
        }
    }

    /// Retries the logouts that the catalogue lacks.
    pub(super) async fn replicate_logouts(&self, admin: &Operator) {
        let names = self.ended().clone();
        for name in names {
            self.replicate_logout(admin, &name).await;
        }
    }

    async fn replicate_logout(&self, admin: &Operator, name: &str) {
        if !admin.has_majority() {
            return;
        }
        // Both changes are idempotent, so an attempt whose outcome is unknown can be repeated.
        if let Ok(Ok(())) =
            tokio::time::timeout(LOGOUT_TIMEOUT, Self::remove_from_catalogue(admin, name)).await
        {
            self.ended().remove(name);
        }
    }

    async fn remove_from_catalogue(admin: &Operator, name: &str) -> Result<(), ApiError> {
        if let Some(session) = admin.global_parameter(name).as_deref().and_then(Session::parse) {
            // The marker has the form of a session, so that it is evicted like one. No cookie maps to its name.
            let expires_s = now_s() + LOGOUT_MARKER_LIFETIME_S;
            let marker = Session { proof: Proof::Sealed(String::new()), expires_s, ..session };
            admin.set_parameter(marker.to_record(&logout_marker(name))).await?;
            admin.clear_parameter(None, "", name).await?;
            admin.wait_for_catalogue_sync().await;
        }
        Ok(())
    }

    /// Removes a session that a renewal has just stored, if a logout overtook the renewal on any node. If the
    /// logout's marker is not visible yet, the logout removes the session later.
    ///
    /// # Errors
    /// Returns 401 if the user has logged out.
    pub(super) async fn check_not_logged_out(&self, admin: &Operator, name: &str) -> Result<(), ApiError> {
        if admin.global_parameter(&logout_marker(name)).is_none() {
            return Ok(());
        }
        self.remove(admin, name).await;
        Err(ApiError::NoCredentials)
    }

    fn local(&self) -> MutexGuard<'_, BTreeMap<String, Session>> {
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ended(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the name of the parameter that records a session's logout.
fn logout_marker(name: &str) -> String {
    format!("{name}.ended")
}

pub(super) async fn evict_from_catalogue(admin: &Operator, user: &str) {
    if !admin.has_majority() {
        return;
    }
    let sessions = admin.parameters().into_iter().filter_map(|record| {
        let is_session = record.vhost.is_none() && record.name.starts_with(PARAMETER_PREFIX);
        let session = is_session.then(|| Session::parse(&record.value))??;
        Some((record.name, session))
    });
    for name in sessions_to_evict(sessions, user, now_s()) {
        if let Err(error) = admin.clear_parameter(None, "", &name).await {
            tracing::debug!(%error, "failed to remove an old session from the catalogue");
            return;
        }
    }
}

/// Returns the sessions to remove before `user` gets a new one: all expired sessions, and the user's oldest
/// if they are at the limit.
fn sessions_to_evict(
    sessions: impl IntoIterator<Item = (String, Session)>,
    user: &str,
    now_s: u64,
) -> Vec<String> {
    let (mut evicted, mut own): (Vec<_>, Vec<_>) =
        sessions.into_iter().partition(|(_, session)| session.expires_s <= now_s);
    own.retain(|(_, session)| session.user == user);
    own.sort_by_key(|(_, session)| session.expires_s);
    own.truncate((own.len() + 1).saturating_sub(SESSIONS_PER_USER_MAX));
    evicted.append(&mut own);
    evicted.into_iter().map(|(name, _)| name).collect()
}

/// Returns when a session reaches the age that `management.login_session_timeout` allows.
pub(super) fn latest_end_s(admin: &Operator, started_s: u64) -> u64 {
    admin.single_sign_on().session_max_age.map_or(u64::MAX, |age| started_s.saturating_add(age.as_secs()))
}

pub(super) fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_of_an_older_release_counts_from_its_last_renewal() {
        let stored = json!({ "user": "ann", "password": "digest", "until": LIFETIME_S + 7 });
        let session = Session::parse(&stored.to_string()).unwrap();
        assert_eq!((session.started_s, session.expires_s), (7, LIFETIME_S + 7));
    }

    #[test]
    fn a_login_evicts_only_expired_sessions_and_the_same_users_oldest() {
        let session = |user: &str, expires_s: u64| {
            (
                format!("{user}{expires_s}"),
                Session {
                    user: user.to_owned(),
                    proof: Proof::Sealed(String::new()),
                    started_s: 0,
                    expires_s,
                },
            )
        };
        let mut all = vec![session("ann", 10), session("ann", 11)];
        all.extend((0..SESSIONS_PER_USER_MAX as u64).rev().map(|n| session("eve", 100 + n)));
        assert_eq!(sessions_to_evict(all.clone(), "eve", 10), ["ann10", "eve100"]);
        assert_eq!(sessions_to_evict(all, "ann", 10), ["ann10"]);
    }
}
