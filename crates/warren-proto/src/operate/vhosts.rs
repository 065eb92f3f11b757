//! The traffic of a virtual host's clients.

use super::SocketStats;
use super::counts::ChannelCounts;
use crate::convert::OmitDefault;
use crate::generated::operate as wire;

/// The counters of a virtual host's connections, including closed ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VhostFlow {
    /// The virtual host.
    pub vhost: String,
    /// The message counters.
    pub total: ChannelCounts,
    /// The increase of `total` in the last `sockets.recent_ms` milliseconds.
    pub recent: ChannelCounts,
    /// The bytes transferred.
    pub sockets: SocketStats,
}

wire_structs! {
    VhostFlow <=> wire::VhostFlow {
        vhost, total via OmitDefault, recent via OmitDefault, sockets via OmitDefault
    }
}
