//! Decides how a cluster reacts to its peer's announcement.

use std::time::Duration;

use warren_proto::standby::change::Kind;
use warren_proto::standby::{Announcement, Pairing, PeerUpdate, Role};

/// Returns the change that the peer's epoch and role require of this cluster, if any.
#[must_use]
pub fn react(own: &Pairing, peer: &Announcement) -> Option<Kind> {
    let is_leading = |role| matches!(role, Role::Primary | Role::Yielding);
    if own.role() == Role::Standby && peer.epoch == own.epoch {
        // A primary whose nodes have all moved can be found only through its own announcement.
        let (known, sender) = (own.peer.as_ref()?, peer.sender.as_ref()?);
        let has_moved = !known.has_fixed_addresses && known.addresses != sender.addresses;
        return has_moved.then(|| {
            Kind::Update(PeerUpdate { addresses: sender.addresses.clone(), ..PeerUpdate::default() })
        });
    }
    if peer.epoch <= own.epoch || !is_leading(peer.role()) || !is_leading(own.role()) {
        return None;
    }
    // Only a cluster that has stayed frozen since the final cut is still equal to its successor.
    let is_swap = own.is_frozen
        && peer.epoch == own.epoch + 1
        && peer.succession.as_ref().is_some_and(|succession| succession.attempt == own.attempt);
    let peer = Announcement { is_acceptance: false, ..peer.clone() };
    Some(if is_swap { Kind::Follow(peer) } else { Kind::Fence(peer) })
}

/// Returns whether the peer of this primary can have been promoted. The peer of a forced promotion cannot, until it has
/// rejoined.
#[must_use]
pub fn may_be_superseded(own: &Pairing) -> bool {
    own.peer.is_some() && own.succession.as_ref().is_none_or(|succession| succession.attempt != 0)
}

/// Returns the delay before the next attempt to fence a former primary, after `failures` attempts in a row. The attempts
/// never end, because a destroyed cluster cannot be distinguished from one that will return and serve clients. The cap
/// bounds how long it then does.
#[must_use]
pub fn fence_backoff(failures: u64) -> Duration {
    const FAILURES_PER_STEP: u64 = 20;
    const DELAY_MAX_S: u64 = 30;
    Duration::from_secs((failures / FAILURES_PER_STEP).clamp(1, DELAY_MAX_S))
}

/// Returns the lag above which this cluster blocks publishers. The limit applies once the peer has a cut, which it has
/// from the start after a planned promotion.
#[must_use]
pub fn enforced_max_lag_ms(own: &Pairing) -> Option<u64> {
    let has_cut = own.has_cut || own.succession.as_ref().is_some_and(|succession| succession.attempt != 0);
    (own.role() == Role::Primary && has_cut && own.max_lag_ms > 0).then_some(own.max_lag_ms)
}

#[cfg(test)]
mod tests {
    use warren_proto::standby::{Peer, Succession};

    use super::*;

    fn successor(epoch: u64, attempt: u64) -> Announcement {
        let succession = Some(Succession { attempt, ..Succession::default() });
        Announcement { epoch, succession, ..Announcement::default() }
    }

    #[test]
    fn fencing_backs_off_but_never_ends() {
        assert_eq!([0, 30, 200, u64::MAX].map(|failures| fence_backoff(failures).as_secs()), [1, 1, 10, 30]);
    }

    #[test]
    fn the_maximum_lag_applies_at_once_after_a_planned_promotion_only() {
        let promoted = |attempt| Pairing {
            max_lag_ms: 5,
            succession: successor(2, attempt).succession,
            ..Pairing::default()
        };
        assert_eq!([1, 0].map(|attempt| enforced_max_lag_ms(&promoted(attempt))), [Some(5), None]);
    }

    #[test]
    fn a_standby_learns_new_addresses_unless_the_operator_has_set_them() {
        let peer = |address: &str, has_fixed_addresses| {
            Some(Peer { addresses: vec![address.to_owned()], has_fixed_addresses, ..Peer::default() })
        };
        let standby = |peer| Pairing { role: Role::Standby.into(), epoch: 1, peer, ..Pairing::default() };
        let moved = Announcement { epoch: 1, sender: peer("new:1", false), ..Announcement::default() };
        assert!(matches!(react(&standby(peer("old:1", false)), &moved), Some(Kind::Update(_))));
        assert_eq!(react(&standby(peer("new:1", false)), &moved), None);
        assert_eq!(react(&standby(peer("old:1", true)), &moved), None);
    }

    #[test]
    fn only_the_frozen_attempt_is_followed_and_any_other_higher_epoch_fences() {
        let frozen = Pairing {
            role: Role::Yielding.into(),
            epoch: 1,
            attempt: 3,
            is_frozen: true,
            ..Pairing::default()
        };
        assert!(matches!(react(&frozen, &successor(2, 3)), Some(Kind::Follow(_))));
        assert!(matches!(react(&frozen, &successor(2, 0)), Some(Kind::Fence(_))));
        assert_eq!(react(&frozen, &successor(1, 3)), None);
        let resumed = Pairing { epoch: 1, attempt: 4, ..Pairing::default() };
        assert!(matches!(react(&resumed, &successor(2, 3)), Some(Kind::Fence(_))));
        let fenced = Pairing { role: Role::Fenced.into(), ..resumed };
        assert_eq!(react(&fenced, &successor(2, 3)), None);
    }
}
