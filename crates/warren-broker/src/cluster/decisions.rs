//! Lets other components store what they decide on the metadata leader, such as the assignment of links.

use warren_proto::catalogue::{Command, ParameterRecord, Precondition};
use warren_raft::MetadataLeader;
use warren_types::Term;

use super::Cluster;

/// One term of this node as the metadata leader. Its writes take effect in that term or never, and return whether they
/// have. Obtain it before reading what a decision depends on.
pub struct Decider {
    leader: MetadataLeader,
    same_parameters: Precondition,
}

impl Cluster {
    /// Returns `None` unless this node leads the metadata group with a majority.
    #[must_use]
    pub fn decider(&self) -> Option<Decider> {
        let leader = self.raft.metadata_leader()?;
        Some(Decider { leader, same_parameters: self.catalogue.read().same_parameters() })
    }
}

impl Decider {
    /// The term. Observations from another one must be discarded.
    #[must_use]
    pub fn term(&self) -> Term {
        self.leader.term()
    }

    /// Sets a parameter.
    pub async fn set_parameter(&self, record: ParameterRecord) -> bool {
        self.leader.propose(Vec::new(), Command::SetParameter(record)).await
    }

    /// Deletes a global parameter, unless a virtual host's parameters have changed since this value was obtained.
    pub async fn clear_parameter(&self, name: String) -> bool {
        let command = Command::ClearParameter { vhost: None, component: String::new(), name };
        self.leader.propose(vec![self.same_parameters.clone()], command).await
    }
}

impl std::fmt::Debug for Decider {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Decider").field("term", &self.term()).finish_non_exhaustive()
    }
}
