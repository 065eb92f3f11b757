//! The messages of replication to a standby cluster, generated from `proto/standby.proto`. They are used as generated,
//! and their users treat a missing field as its default.

use std::fmt;

use warren_types::{LogIndex, Position, QueueId, ShardId};

pub use self::generated::*;
pub use prost::Message as Encoding;

#[allow(missing_docs, clippy::all, clippy::pedantic, reason = "generated")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/warren.standby.v1.rs"));
}

impl Role {
    /// Returns the name that is shown to operators.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Yielding => "yielding",
            Self::Fenced => "fenced",
            Self::Standby => "standby",
            Self::Held => "held",
        }
    }
}

impl Stage {
    /// Returns the name that is shown to operators.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unpaired => "unpaired",
            Self::Copying => "copying",
            Self::Following => "following",
            Self::Draining => "draining",
            Self::Promoting => "promoting",
            Self::AwaitingRejoin => "awaiting_rejoin",
        }
    }
}

impl Divergence {
    /// Returns the last entry of a shard that the new primary has, or 0 if it does not know the shard.
    #[must_use]
    pub fn index_of(&self, shard: ShardId) -> LogIndex {
        LogIndex(self.indexes.get(shard.0 as usize).copied().unwrap_or(0))
    }
}

impl StreamEnds {
    /// Returns the position after a stream's last message.
    #[must_use]
    pub fn of(&self, queue: QueueId) -> Option<Position> {
        let found = self.ends.binary_search_by_key(&queue.0, |end| end.queue).ok()?;
        self.ends.get(found).map(|end| Position(end.position))
    }
}

impl Predecessor {
    /// Returns the cluster's id.
    #[must_use]
    pub fn cluster(&self) -> u64 {
        self.peer.as_ref().map_or(0, |peer| peer.cluster)
    }

    /// Returns the epoch in which the cluster was the primary.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.divergence.as_ref().map_or(0, |divergence| divergence.epoch)
    }

    /// Returns whether an offer is this cluster's request to rejoin.
    #[must_use]
    pub fn has_made(&self, offer: &Offer) -> bool {
        let is_sender = offer.standby.as_ref().is_some_and(|standby| standby.cluster == self.cluster());
        offer.is_rejoin && is_sender && offer.epoch == self.epoch()
    }

    /// Returns its succession. That counts as forced, because the log is no longer retained for the cluster.
    #[must_use]
    pub fn succession(&self) -> Succession {
        Succession { divergence: self.divergence.clone(), ..Succession::default() }
    }

    /// Returns the announcement that fences the cluster. It has no effect once the cluster has left that epoch.
    #[must_use]
    pub fn announcement(&self, sender: Peer) -> Announcement {
        Announcement {
            sender: Some(sender),
            receiver: self.cluster(),
            epoch: self.epoch().saturating_add(1),
            succession: Some(self.succession()),
            ..Announcement::default()
        }
    }
}

/// Leaves out the private key.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}
