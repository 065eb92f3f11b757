//! The messages of replication to a standby cluster, generated from `proto/standby.proto`. They are used as generated,
//! and their users treat a missing field as its default.

use std::fmt;

use warren_types::{LogIndex, ShardId};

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

/// Leaves out the private key.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}
