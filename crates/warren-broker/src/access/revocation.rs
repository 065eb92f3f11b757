//! Finds the permissions that running operations have lost.
//!
//! A refusal counts only if it lasts, so that a tool can clear a permission and set it again. A backend's failure is
//! no refusal. `client::access_watch` decides when to search, and what to end.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use warren_auth::Check;
use warren_types::AmqpError;

use super::principal::REQUESTS_MAX;
use super::{Authenticator, Principal};

/// How long a permission must be missing before it ends a running operation.
pub const REVOCATION_GRACE: Duration = Duration::from_secs(2);
/// The intervals between the checks of a missing permission: in the catalogue, and at a backend's server.
const LOCAL_INTERVAL: Duration = Duration::from_millis(100);
const REMOTE_INTERVAL: Duration = Duration::from_secs(1);
/// How long connections share a backend's grant.
const SHARED_FOR: Duration = Duration::from_secs(1);
/// Maximum number of concurrent rechecks on a node. It leaves half of LDAP's default pool to logins.
const RECHECKS_MAX: usize = 32;
/// After this time, a request no longer counts towards `RECHECKS_MAX`, so that hung requests delay no other user.
const SLOW_AFTER: Duration = Duration::from_millis(500);

/// The checks that were refused, each with its error.
pub(crate) type Refusals = HashMap<Check<'static>, AmqpError>;

/// Everything that a backend's decision depends on.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct RecheckKey {
    pub(super) user: Arc<str>,
    pub(super) tags: Vec<String>,
    pub(super) backends: Vec<&'static str>,
    pub(super) client_id: Option<String>,
    /// Backends see the address only in checks of the virtual host.
    pub(super) address: Option<IpAddr>,
    pub(super) check: Check<'static>,
}

/// What a backend has said about an earlier grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Granted,
    Revoked,
    /// The backend has failed.
    Unknown,
}

type SharedGrants = HashMap<RecheckKey, Arc<OnceCell<Verdict>>>;

/// Limits a node's rechecks at backends. The workers of one application need one request, however many they are.
pub(super) struct Rechecks {
    /// The requests that have started since the given time.
    recent: Mutex<(Instant, SharedGrants)>,
    permits: Semaphore,
}

impl Default for Rechecks {
    fn default() -> Self {
        Self { recent: Mutex::new((Instant::now(), HashMap::new())), permits: Semaphore::new(RECHECKS_MAX) }
    }
}

impl Rechecks {
    /// Runs `request`, unless another connection has just received the same grant. A failure is not shared, because
    /// it may be due to one login's outdated password.
    async fn decide(&self, key: RecheckKey, request: impl Future<Output = Verdict>) -> Verdict {
        let shared = {
            let (since, grants) = &mut *self.recent.lock();
            if since.elapsed() >= SHARED_FOR {
                (*since, *grants) = (Instant::now(), HashMap::new());
            }
            Arc::clone(grants.entry(key).or_default())
        };
        let mut request = Box::pin(request);
        // Only the first connection asks. If it gets no grant, the others then ask side by side.
        let mut own = None;
        let first = shared.get_or_init(|| async { *own.insert(self.run(&mut request).await) });
        match (*first.await, own) {
            (Verdict::Granted, _) => Verdict::Granted,
            (_, Some(own)) => own,
            (_, None) => self.run(&mut request).await,
        }
    }

    async fn run(&self, request: &mut (impl Future<Output = Verdict> + Unpin)) -> Verdict {
        let permit = self.permits.acquire().await;
        let timely = timeout(SLOW_AFTER, &mut *request).await;
        drop(permit);
        match timely {
            Ok(verdict) => verdict,
            Err(_) => request.await,
        }
    }
}

impl Authenticator {
    /// Returns those of `checks` that are refused throughout [`REVOCATION_GRACE`]. Cancel safe.
    pub(crate) async fn find_revoked(&self, principal: &Principal, checks: Vec<Check<'static>>) -> Refusals {
        let revision = || self.cluster.catalogue().read().access_revision();
        let is_remote = principal.has_remote_rules();
        let mut checked = revision();
        let mut refusals = self.refusals(principal, checks).await;
        let until = Instant::now() + REVOCATION_GRACE;
        while !refusals.is_empty() && Instant::now() < until {
            sleep(if is_remote { REMOTE_INTERVAL } else { LOCAL_INTERVAL }).await;
            if std::mem::replace(&mut checked, revision()) != checked || is_remote {
                refusals = self.refusals(principal, refusals.into_keys().collect()).await;
            }
        }
        refusals.keys().for_each(|check| principal.forget_grant(check));
        refusals
    }

    async fn refusals(&self, principal: &Principal, checks: Vec<Check<'static>>) -> Refusals {
        let decisions: Vec<_> = checks.into_iter().map(|check| self.refusal(principal, check)).collect();
        let refusals: Vec<_> = stream::iter(decisions).buffer_unordered(REQUESTS_MAX).collect().await;
        refusals.into_iter().flatten().collect()
    }

    async fn refusal(
        &self,
        principal: &Principal,
        check: Check<'static>,
    ) -> Option<(Check<'static>, AmqpError)> {
        tokio::task::consume_budget().await;
        let local = principal.check_local(&self.cluster.catalogue().read(), &check);
        if let Err(error) = local {
            return Some((check, error));
        }
        let verdict = self.rechecks.decide(principal.recheck_key(&check)?, principal.recheck(&check)).await;
        let error = (verdict == Verdict::Revoked).then(|| principal.refused(&check, ""))?;
        Some((check, error))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;

    use super::*;

    fn key(user: &str) -> RecheckKey {
        let (tags, backends, client_id, address) = Default::default();
        RecheckKey { user: user.into(), tags, backends, client_id, address, check: Check::vhost("/") }
    }

    #[tokio::test(start_paused = true)]
    async fn connections_share_a_grant_briefly_and_nothing_else() {
        let (rechecks, requests) = (Rechecks::default(), AtomicUsize::new(0));
        for (verdict, expected) in [(Verdict::Granted, 1), (Verdict::Revoked, 100), (Verdict::Unknown, 100)] {
            let request = || async {
                requests.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                verdict
            };
            let verdicts = join_all((0..100).map(|_| rechecks.decide(key("ann"), request()))).await;
            assert_eq!((verdicts, requests.swap(0, Ordering::Relaxed)), (vec![verdict; 100], expected));
            sleep(SHARED_FOR).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hung_requests_do_not_block_other_users() {
        let rechecks = Rechecks::default();
        let hung =
            (0..2 * RECHECKS_MAX).map(|user| rechecks.decide(key(&user.to_string()), std::future::pending()));
        let other = async {
            sleep(SLOW_AFTER / 2).await;
            assert_eq!(rechecks.permits.available_permits(), 0);
            timeout(10 * SLOW_AFTER, rechecks.decide(key("ann"), async { Verdict::Revoked })).await
        };
        tokio::select! {
            _ = join_all(hung) => unreachable!(),
            verdict = other => assert_eq!(verdict, Ok(Verdict::Revoked)),
        }
    }
}
