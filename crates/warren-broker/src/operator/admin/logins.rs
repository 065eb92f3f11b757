//! Logins and permission checks through the authentication backends.

use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use warren_auth::{Chain, Check, ClientAddress, Login, SingleSignOn};

use super::AdminError;
pub use crate::access::AUTH_CACHE_PARAMETER;
use crate::access::{Explanation, LoginError, OriginRefusal, Principal};

/// A password that stays valid for a time after it was replaced.
#[derive(Clone, Debug, Default)]
pub struct OldPasswordInfo {
    /// The user.
    pub user: String,
    /// The Unix time from which the password is refused.
    pub valid_until_ms: u64,
    /// The Unix time of the last login with it since it was replaced, or 0.
    pub last_login_ms: u64,
    /// The user's open connections that have not logged in with the current password.
    pub connections: u64,
    /// The nodes whose connections and latest logins are unknown, because they did not respond.
    pub missing_nodes: Vec<String>,
}

/// The operator interface for logins.
#[async_trait]
pub trait Logins: Send + Sync {
    /// Authenticates a user with the HTTP API's backends. Cancel safe.
    async fn log_in(&self, login: Login<'_>) -> Result<Principal, LoginError>;
    /// How long to wait before refusing the credentials of a client at this address.
    fn refusal_delay(&self, from: IpAddr) -> Duration;
    /// Whether the internal database has this user.
    fn has_user(&self, name: &str) -> bool;
    /// Returns the hash that an internal user's password matches: the current one, or an old one that is still valid.
    fn matching_password_hash(&self, name: &str, password: &[u8]) -> Option<String>;
    /// Returns the hash of an internal user's old password while it is valid.
    fn old_password_hash(&self, name: &str) -> Option<String>;
    /// Sets an internal user's password, and keeps the one before it valid for a time.
    async fn rotate_password(&self, name: &str, password: &str, keep: Duration) -> Result<(), AdminError>;
    /// Lists the old passwords that are still valid, with their use on all nodes.
    async fn old_passwords(&self) -> Vec<OldPasswordInfo>;
    /// Whether the HTTP API's backends admit users by the internal database alone.
    fn accepts_internal_users(&self, is_loopback: bool) -> bool;
    /// Checks that a user may log in from this address.
    ///
    /// # Errors
    /// Returns the restriction that applies.
    fn check_origin(&self, user: &str, from: ClientAddress) -> Result<(), OriginRefusal>;
    /// Whether any backend other than the internal database is configured.
    fn has_external_backends(&self) -> bool;
    /// The login settings of the HTTP API and the management UI.
    fn single_sign_on(&self) -> &SingleSignOn;
    /// Decides a permission check. Cancel safe.
    async fn authorize(&self, user: &Principal, check: &Check<'_>) -> Result<(), AdminError>;
    /// Checks that the user's topic permissions allow reading a queue, if it belongs to an MQTT or STOMP subscription.
    async fn may_read_topics_of(&self, user: &Principal, vhost: &str, queue: &str) -> Result<(), AdminError>;
    /// Checks that the user's topic permissions allow a binding with this routing key.
    async fn may_bind_topic(
        &self,
        user: &Principal,
        vhost: &str,
        exchange: &str,
        key: &str,
    ) -> Result<(), AdminError>;
    /// Reports each backend's decisions about a login and the checks.
    async fn explain_access(&self, chain: Chain, login: Login<'_>, checks: &[Check<'_>]) -> Explanation;
    /// Clears the authentication cache on all nodes. Returns the names of the nodes that did not confirm it.
    async fn clear_auth_cache(&self) -> Result<Vec<String>, AdminError>;
}
