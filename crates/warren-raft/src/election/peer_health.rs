//! What is wrong with a peer, as it tells.

use warren_rpc::PeerStatus;
use warren_types::Conditions;

pub(crate) fn of(peer: &PeerStatus) -> Conditions {
    Conditions::from_bits(peer.alarms)
}
