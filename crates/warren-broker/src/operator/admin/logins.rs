//! Logins and permission checks through the authentication backends.

pub use crate::access::AUTH_CACHE_PARAMETER;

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
