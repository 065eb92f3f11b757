//! Remembers the checks that a backend's server has granted to one connection, while the connection keeps using
//! them. It has no clock, and makes no requests.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use warren_auth::Check;

/// How long a grant may go unused. RabbitMQ likewise forgets the permissions of an idle channel.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// How long after its last confirmation a grant that is still in use is confirmed again.
const RECONFIRM_AFTER: Duration = Duration::from_secs(5);
/// How often the route cache is dropped, so that its routes count as uses. It must be well below `IDLE_MAX`.
const GENERATION_S: u64 = 2;
/// Maximum number of grants. It matches the route cache, with room for the exchanges.
const GRANTS_MAX: usize = 8192;

/// The result of looking up a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lookup {
    Granted,
    /// The check is granted. The caller must ask the backend again, and then confirm or revoke the grant.
    Reconfirm,
    /// The backend must be asked first.
    Missing,
}

struct Grant {
    used_at: Instant,
    /// `None` while a confirmation is in flight.
    confirmed_at: Option<Instant>,
}

pub(super) struct Grants {
    grants: HashMap<Check<'static>, Grant>,
    created_at: Instant,
    pruned_at: Instant,
    revocations: u64,
}

impl Grants {
    pub(super) fn new(now: Instant) -> Self {
        Self { grants: HashMap::new(), created_at: now, pruned_at: now, revocations: 0 }
    }

    /// Returns a number that grows with every revocation.
    pub(super) fn generation(&self) -> u64 {
        self.revocations
    }

    /// Like [`Self::generation`], but also grows over time.
    pub(super) fn generation_at(&self, now: Instant) -> u64 {
        self.revocations + now.duration_since(self.created_at).as_secs() / GENERATION_S
    }

    pub(super) fn lookup(&mut self, check: &Check<'_>, now: Instant) -> Lookup {
        let grant = self.grants.get_mut(&check.to_static());
        let Some(grant) = grant.filter(|grant| now.duration_since(grant.used_at) < IDLE_MAX) else {
            return Lookup::Missing;
        };
        grant.used_at = now;
        match grant.confirmed_at.take_if(|at| now.duration_since(*at) >= RECONFIRM_AFTER) {
            Some(_) => Lookup::Reconfirm,
            None => Lookup::Granted,
        }
    }

    pub(super) fn insert(&mut self, check: &Check<'_>, now: Instant) {
        if now.duration_since(self.pruned_at) >= IDLE_MAX {
            self.grants.retain(|_, grant| now.duration_since(grant.used_at) < IDLE_MAX);
            self.pruned_at = now;
        }
        // When the table is full, the grants that are in it stay, since they are in use.
        if self.grants.len() < GRANTS_MAX {
            self.grants.insert(check.to_static(), Grant { used_at: now, confirmed_at: Some(now) });
        }
    }

    pub(super) fn confirm(&mut self, check: &Check<'static>, now: Instant) {
        if let Some(grant) = self.grants.get_mut(check) {
            grant.confirmed_at = Some(now);
        }
    }

    pub(super) fn revoke(&mut self, check: &Check<'_>) {
        self.grants.remove(&check.to_static());
        self.revocations += 1;
    }

    pub(super) fn clear(&mut self) {
        self.grants.clear();
        self.revocations += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_in_use_is_reconfirmed_once_at_a_time_and_an_idle_one_lapses() {
        let (start, check) = (Instant::now(), Check::vhost("/"));
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut grants = Grants::new(start);
        assert_eq!(grants.lookup(&check, start), Lookup::Missing);
        grants.insert(&check, start);
        let lookups = [4, 6, 10, 14].map(|seconds| grants.lookup(&check, at(seconds)));
        assert_eq!(lookups, [Lookup::Granted, Lookup::Reconfirm, Lookup::Granted, Lookup::Granted]);
        grants.confirm(&check, at(14));
        let lookups = [18, 20, 25].map(|seconds| grants.lookup(&check, at(seconds)));
        assert_eq!(lookups, [Lookup::Granted, Lookup::Reconfirm, Lookup::Missing]);
    }

    #[test]
    fn a_late_confirmation_does_not_undo_a_revocation() {
        let (now, check) = (Instant::now(), Check::vhost("/"));
        let mut grants = Grants::new(now);
        grants.insert(&check, now);
        grants.revoke(&check);
        grants.confirm(&check, now);
        assert_eq!((grants.lookup(&check, now), grants.generation()), (Lookup::Missing, 1));
    }
}
