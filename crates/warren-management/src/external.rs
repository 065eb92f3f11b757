//! Users that an external backend has authenticated or authorizes.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;
use warren_broker::Principal;
use warren_broker::access::is_backend_fault;
use warren_broker::admin::{AdminError, Operator};
use warren_broker::auth::Check;

/// How long a UI session or an event stream relies on a login before it repeats the login.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How long they rely on a backend's decision about a vhost, which guards its messages. It matches a consumer's checks.
const VHOST_RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of concurrent vhost checks for one request, so that a listing leaves most of the backend's
/// connections to other users.
const CONCURRENT_CHECKS: usize = 4;

/// One login of an external user.
pub(crate) struct External {
    pub(crate) principal: Principal,
    /// Whether the internal database has an unrelated user of the same name.
    pub(crate) has_namesake: bool,
    /// Whether the user may access each vhost that has been checked, and when that was decided.
    vhosts: Mutex<HashMap<String, (bool, Instant)>>,
}

impl External {
    pub(crate) fn new(admin: &Operator, principal: Principal) -> Self {
        let has_namesake = !principal.has_internal_permissions() && admin.has_user(principal.name());
        Self { principal, has_namesake, vhosts: Mutex::default() }
    }

    /// Checks access to one vhost, or to all of them, for later calls of [`Self::can_see`].
    pub(crate) async fn check_vhosts(&self, admin: &Operator, only: Option<&str>) {
        let names = match only {
            Some(name) => Vec::from_iter(admin.has_vhost(name).then(|| name.to_owned())),
            None => admin.vhosts(),
        };
        let check = |name: String| async move {
            self.enters(admin, &name).await;
        };
        stream::iter(names).for_each_concurrent(CONCURRENT_CHECKS, check).await;
    }

    /// Returns whether the user may access a vhost. If the backend fails, its previous decision stands.
    pub(crate) async fn enters(&self, admin: &Operator, vhost: &str) -> bool {
        let known = self.vhosts().get(vhost).copied();
        if let Some((is_allowed, _)) = known.filter(|(_, at)| at.elapsed() < VHOST_RECHECK_INTERVAL) {
            return is_allowed;
        }
        let is_allowed = match admin.authorize(&self.principal, &Check::vhost(vhost)).await {
            Err(AdminError::Refused(error)) if is_backend_fault(&error) => self.can_see(vhost),
            decision => decision.is_ok(),
        };
        self.vhosts().insert(vhost.to_owned(), (is_allowed, Instant::now()));
        is_allowed
    }

    /// Returns whether the user may access a vhost. A vhost that has not been checked is hidden.
    pub(crate) fn can_see(&self, vhost: &str) -> bool {
        self.vhosts().get(vhost).is_some_and(|(is_allowed, _)| *is_allowed)
    }

    /// Returns the time until the user's token expires, if it has an expiry.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        self.principal.expires_at().map(|at| at.duration_since(SystemTime::now()).unwrap_or_default())
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.remaining() == Some(Duration::ZERO)
    }

    fn vhosts(&self) -> MutexGuard<'_, HashMap<String, (bool, Instant)>> {
        self.vhosts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
