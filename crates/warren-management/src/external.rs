//! Users that an external backend has authenticated or authorizes.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt as _, stream};
use warren_broker::Principal;
use warren_broker::admin::Admin;
use warren_broker::auth::Check;

/// How long a UI session or an event stream relies on a login before it repeats the login. This is the longest
/// that a change in the backend can go unnoticed, in addition to the backend's cache.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of concurrent vhost checks for one request, so that a listing leaves most of the backend's
/// connections to other users.
const CONCURRENT_CHECKS: usize = 4;

/// One login of an external user.
pub(crate) struct External {
    pub(crate) principal: Principal,
    /// Whether the internal database has an unrelated user of the same name.
    pub(crate) has_namesake: bool,
    /// Whether the user may access each vhost that has been checked.
    vhosts: Mutex<HashMap<String, bool>>,
}

impl External {
    pub(crate) fn new(admin: &dyn Admin, principal: Principal) -> Self {
        let has_namesake = !principal.has_internal_permissions() && admin.has_user(principal.name());
        Self { principal, has_namesake, vhosts: Mutex::default() }
    }

    /// Checks access to one vhost, or to all of them, for later calls of [`Self::can_see`].
    pub(crate) async fn check_vhosts(&self, admin: &dyn Admin, only: Option<&str>) {
        let mut names = admin.vhosts();
        names.retain(|name| only.is_none_or(|only| only == name));
        let check = |name: String| async move {
            self.enters(admin, &name).await;
        };
        stream::iter(names).for_each_concurrent(CONCURRENT_CHECKS, check).await;
    }

    /// Returns whether the user may access a vhost. The backend is asked once per login.
    pub(crate) async fn enters(&self, admin: &dyn Admin, vhost: &str) -> bool {
        if let Some(is_allowed) = self.vhosts().get(vhost) {
            return *is_allowed;
        }
        let is_allowed = admin.authorize(&self.principal, &Check::vhost(vhost)).await.is_ok();
        self.vhosts().insert(vhost.to_owned(), is_allowed);
        is_allowed
    }

    /// Returns whether the user may access a vhost. A vhost that has not been checked is hidden.
    pub(crate) fn can_see(&self, vhost: &str) -> bool {
        self.vhosts().get(vhost) == Some(&true)
    }

    /// Returns the time until the user's token expires, if it has an expiry.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        self.principal.expires_at().map(|at| at.duration_since(SystemTime::now()).unwrap_or_default())
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.remaining() == Some(Duration::ZERO)
    }

    fn vhosts(&self) -> MutexGuard<'_, HashMap<String, bool>> {
        self.vhosts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
