//! Decides who a client is and what they may access, with the backends of `warren-auth` and the catalogue's users.
//!
//! This module does not know which permissions an operation needs; `client::authorize` does.

mod backoff;
mod checks;
mod delegation;
mod explain;
mod gate;
mod grants;
mod login;
mod old_password;
mod origin;
mod principal;
mod revocation;

use std::sync::Arc;

use parking_lot::Mutex;

use self::backoff::LoginBackoff;
pub(crate) use self::checks::{is_generated_stomp_queue, resource_check, subscription_checks, topic_check};
pub use self::delegation::{Delegation, Grant, Names};
pub use self::explain::{CheckExplanation, CheckStep, Explanation};
pub(crate) use self::gate::{Gate, RemoteDecisions};
pub use self::login::LoginError;
use self::old_password::OldPasswordLogins;
pub(crate) use self::old_password::PasswordId;
pub use self::origin::OriginRefusal;
pub use self::principal::{Principal, is_backend_fault};
pub use self::revocation::REVOCATION_GRACE;
use self::revocation::Rechecks;
use crate::cluster::Cluster;

/// The global parameter that gets a new value whenever an operator clears the authentication cache.
pub const AUTH_CACHE_PARAMETER: &str = "internal_auth_cache_generation";

/// Decides logins and permission checks with the configured backends.
pub(crate) struct Authenticator {
    cluster: Arc<Cluster>,
    /// The last request to clear the authentication cache that this node has carried out.
    cache_generation: Mutex<Option<String>>,
    backoff: Mutex<LoginBackoff>,
    rechecks: Rechecks,
    old_password_logins: Mutex<OldPasswordLogins>,
}

impl Authenticator {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            cache_generation: Mutex::default(),
            backoff: Mutex::default(),
            rechecks: Rechecks::default(),
            old_password_logins: Mutex::default(),
        }
    }

    /// Clears this node's authentication cache if an operator has requested that since the last call.
    pub(crate) fn apply_auth_cache_generation(&self) {
        let current =
            self.cluster.catalogue().read().global_parameter(AUTH_CACHE_PARAMETER).map(str::to_owned);
        let mut applied = self.cache_generation.lock();
        if *applied != current {
            self.cluster.config().auth.clear_cache();
            *applied = current;
        }
    }
}
