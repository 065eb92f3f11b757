//! Gives all commands of a purge one ID, by which an operator can restore exactly its messages.

use std::sync::Arc;

use warren_catalogue::Catalogue;
use warren_types::QueueSpec;
use warren_types::history::{Actor, Operation};

use crate::random::random_u64;

/// The progress of a purge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Purge {
    /// The number of messages that it has removed.
    pub messages: u64,
    /// Its ID in the queue's history; `None` without a history.
    pub operation: Option<u64>,
}

impl Purge {
    /// Returns the actor of the purge's next command.
    pub(crate) fn actor(&mut self, catalogue: &Catalogue, queue: &QueueSpec, user: Arc<str>) -> Actor {
        if self.operation.is_none() && catalogue.history_limits(queue.id).is_some() {
            self.operation = Some(Operation::id_from(random_u64()));
        }
        let operation = self.operation.map(|id| Operation { id, messages: self.messages });
        Actor { operation, ..crate::audit::Actor::for_history(user) }
    }
}
