//! Checks the facts that the cluster's own decisions are based on. A command can be delayed for any length of time, so
//! the check that counts is the one when it is applied.

use warren_proto::catalogue::{Command, Precondition, Subject};
use warren_types::{AmqpError, NodeId, QueueHost, QueueId, ReplyCode};

use crate::names::amqp_error;
use crate::state::Catalogue;

impl Catalogue {
    /// Attaches preconditions to a command.
    ///
    /// # Errors
    /// Returns 406 if one of them has already failed.
    pub fn conditional(
        &self,
        preconditions: Vec<Precondition>,
        command: Command,
    ) -> Result<Command, AmqpError> {
        self.check_preconditions(&preconditions)?;
        if preconditions.is_empty() {
            return Ok(command);
        }
        Ok(Command::Conditional { preconditions, command: Box::new(command) })
    }

    /// Checks that all preconditions hold.
    ///
    /// # Errors
    /// Returns 406 with the first one that has failed.
    pub fn check_preconditions(&self, preconditions: &[Precondition]) -> Result<(), AmqpError> {
        match preconditions.iter().find(|precondition| !self.holds(precondition)) {
            Some(failed) => Err(amqp_error(
                ReplyCode::PreconditionFailed,
                format!("the cluster has changed since the command was issued: {failed:?}"),
            )),
            None => Ok(()),
        }
    }

    /// Returns the precondition that a node does not start again.
    #[must_use]
    pub fn same_incarnation(&self, node: NodeId) -> Precondition {
        Precondition::Incarnation { node, incarnation: self.node(node).map_or(0, |node| node.incarnation) }
    }

    /// Returns the preconditions under which a decision of a queue's current host stays valid. A shard needs none,
    /// because its decisions are in its log and bind its later leaders.
    #[must_use]
    pub fn same_host(&self, queue: QueueId) -> Vec<Precondition> {
        match self.queue_by_id(queue).map(|spec| spec.host) {
            Some(QueueHost::Node(node, _)) => {
                vec![Precondition::Host { queue, node }, self.same_incarnation(node)]
            }
            Some(QueueHost::Shard(_)) | None => Vec::new(),
        }
    }

    /// Returns the precondition that no virtual host's parameters change. The cost is linear in their size.
    #[must_use]
    pub fn same_parameters(&self) -> Precondition {
        let mut hasher = crc32fast::Hasher::new();
        for (_, record) in self.parameters.range((Some(String::new()), String::new(), String::new())..) {
            for part in record.vhost.iter().chain([&record.component, &record.name, &record.value]) {
                hasher.update(&(part.len() as u64).to_le_bytes());
                hasher.update(part.as_bytes());
            }
        }
        Precondition::Parameters { digest: hasher.finalize() }
    }

    /// Returns the precondition that a subject's definitions do not change.
    #[must_use]
    pub fn same_definition(&self, subject: Subject) -> Precondition {
        Precondition::Definition { digest: self.definition_digest(&subject), subject }
    }

    fn holds(&self, precondition: &Precondition) -> bool {
        match precondition {
            // A deleted queue has not moved, so a retry of its deletion succeeds.
            Precondition::Host { queue, node } => {
                self.queue_by_id(*queue).is_none_or(|spec| spec.host.is_on(*node))
            }
            Precondition::Incarnation { node, incarnation } => {
                self.is_current_incarnation(*node, *incarnation)
            }
            Precondition::Duty { node, duty } => self.node(*node).is_some_and(|node| node.duty == *duty),
            Precondition::Placement(record) => self.shard(record.shard) == Some(record),
            Precondition::Parameters { .. } => self.same_parameters() == *precondition,
            Precondition::Definition { subject, digest } => self.definition_digest(subject) == *digest,
        }
    }
}
