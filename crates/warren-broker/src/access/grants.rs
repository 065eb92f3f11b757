//! Remembers the checks that a backend's server has granted to one connection, while the connection keeps using
//! them. It has no clock, and makes no requests.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use warren_auth::Check;

/// How long a grant may go unused. RabbitMQ likewise forgets the permissions of an idle channel.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// How long after its last confirmation a grant that is still in use is confirmed again.
pub(super) const RECONFIRM_AFTER: Duration = Duration::from_secs(5);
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
    /// `None` for a grant that is kept even while it is not used.
    used_at: Option<Instant>,
    /// `None` while a confirmation is in flight.
    confirmed_at: Option<Instant>,
}

impl Grant {
    fn is_live(&self, now: Instant) -> bool {
        self.used_at.is_none_or(|at| now.duration_since(at) < IDLE_MAX)
    }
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
        let Some(grant) = grant.filter(|grant| grant.is_live(now)) else {
            return Lookup::Missing;
        };
        grant.used_at = grant.used_at.and(Some(now));
        match grant.confirmed_at.take_if(|at| now.duration_since(*at) >= RECONFIRM_AFTER) {
            Some(_) => Lookup::Reconfirm,
            None => Lookup::Granted,
        }
    }

    pub(super) fn insert(&mut self, check: &Check<'_>, now: Instant) {
        if now.duration_since(self.pruned_at) >= IDLE_MAX {
            self.grants.retain(|_, grant| grant.is_live(now));
            self.pruned_at = now;
        }
        // When the table is full, the grants that are in it stay, since they are in use.
        if self.grants.len() < GRANTS_MAX {
            let grant = self
                .grants
                .entry(check.to_static())
                .or_insert(Grant { used_at: Some(now), confirmed_at: None });
            *grant = Grant { used_at: grant.used_at.and(Some(now)), confirmed_at: Some(now) };
        }
    }

    pub(super) fn keep(&mut self, check: &Check<'_>) {
        if let Some(grant) = self.grants.get_mut(&check.to_static()) {
            grant.used_at = None;
        }
    }

    pub(super) fn kept(&self) -> Vec<Check<'static>> {
        self.grants
            .iter()
            .filter(|(_, grant)| grant.used_at.is_none())
            .map(|(check, _)| check.clone())
            .collect()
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
    fn a_kept_grant_does_not_lapse() {
        let (now, check) = (Instant::now(), Check::vhost("/"));
        let mut grants = Grants::new(now);
        grants.insert(&check, now);
        grants.keep(&check);
        grants.insert(&check, now);
        assert_eq!(grants.lookup(&check, now + 100 * IDLE_MAX), Lookup::Reconfirm);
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
