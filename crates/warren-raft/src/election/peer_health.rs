//! The health issues that a peer reports.

use warren_rpc::PeerStatus;
use warren_types::Conditions;

pub(crate) fn of(peer: &PeerStatus) -> Conditions {
    Conditions::from_bits(peer.alarms)
}
