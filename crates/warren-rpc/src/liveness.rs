//! The liveness of peers as this node sees it. It is tracked per peer, not per Raft group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use warren_types::NodeId;

use crate::Suspicion;

/// The status of every known peer, by node id.
pub type PeerTable = Arc<BTreeMap<NodeId, PeerStatus>>;

/// The state of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// The peer has not been reached since it was added.
    Connecting,
    /// The peer is connected and responding.
    Connected,
    /// The peer is silent or unreachable.
    Suspect {
        /// The time of the peer's last response.
        silent_since: Instant,
    },
    /// The peer's address refuses connections, or another node responds there. Its process has probably exited, but a
    /// firewall or a proxy has the same effect. This justifies only actions that are safe if the peer is still running.
    Refusing {
        /// The time of the peer's last response.
        silent_since: Instant,
    },
}

/// This node's view of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The peer's state.
    pub state: PeerState,
    /// The time at which the peer entered this state.
    pub since: Instant,
    /// The address at which the peer is reached.
    pub address: String,
    /// The peer's name, or empty while it is unknown.
    pub name: String,
    /// The peer's last announced incarnation, or 0 before the first handshake.
    pub incarnation: u64,
    /// The gossip in the peer's last heartbeat (see [`Peers::set_gossip`](crate::Peers::set_gossip)).
    pub gossip: Bytes,
    /// The nodes that the peer last reported reaching directly, including itself, in ascending order. Empty
    /// if its release does not report them.
    pub sees: Vec<NodeId>,
    /// The node that relays the connection during a partial partition.
    pub relay: Option<NodeId>,
    /// Whether the peer's responses to heartbeats have been late for a while.
    pub is_late: bool,
    /// The nodes that the peer last reported as responding late.
    pub reports_late: Vec<NodeId>,
    /// How strongly this node suspects the peer of being unresponsive.
    pub suspicion: Suspicion,
    /// The nodes that the peer last reported suspecting.
    pub suspicions: Vec<(NodeId, Suspicion)>,
    /// The alarms in the peer's last heartbeat (see [`Peers::set_alarms`](crate::Peers::set_alarms)).
    pub alarms: u32,
}

impl PeerStatus {
    /// Whether the peer is connected and responding.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.state == PeerState::Connected
    }

    /// Whether the peer's address refuses connections (see [`PeerState::Refusing`]).
    #[must_use]
    pub fn is_refusing(&self) -> bool {
        matches!(self.state, PeerState::Refusing { .. })
    }

    /// Whether the peer is connected directly, without a relay.
    #[must_use]
    pub fn is_direct(&self) -> bool {
        self.is_connected() && self.relay.is_none()
    }
}
