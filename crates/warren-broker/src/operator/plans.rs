//! Pins the definitions that a plan depends on, and runs a change only while they are unchanged.

use warren_proto::catalogue::{Precondition, Subject};

use super::Operator;
use crate::cluster::pins;

/// The state of some definitions at one time.
#[derive(Clone, Debug, Default)]
pub struct Pinned(Vec<Precondition>);

impl Pinned {
    /// Returns each subject with its digest, which is the same on every node.
    pub fn digests(&self) -> impl Iterator<Item = (&Subject, u64)> {
        self.0.iter().filter_map(|precondition| match precondition {
            Precondition::Definition { subject, digest } => Some((subject, *digest)),
            _ => None,
        })
    }
}

impl Operator {
    /// Records the current state of definitions in this node's catalogue.
    pub fn pin(&self, subjects: impl IntoIterator<Item = Subject>) -> Pinned {
        let catalogue = self.broker.catalogue().read();
        Pinned(subjects.into_iter().map(|subject| catalogue.same_definition(subject)).collect())
    }

    /// Runs `change`, whose first command is committed only if the pinned definitions are unchanged. Returns `None` if
    /// they have changed; no command has taken effect then. Tasks that `change` spawns are not covered.
    pub async fn provided<F: Future>(&self, pinned: Pinned, change: F) -> Option<F::Output> {
        pins::provided(pinned.0, Box::pin(change)).await
    }
}
