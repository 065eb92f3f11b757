//! Keeps the settings of [`GROUPS_FORMAT`] out of use until every node supports them.

use warren_proto::catalogue::{Command, NodeState, PolicyRecord};
use warren_types::{AmqpError, FieldTable, ReplyCode};

use super::arguments::{ARGUMENTS, LINEAR_RETRY_ARGUMENTS, first_policy_key};
use crate::kinds::QueueKind;
use crate::names::{amqp_error, queue_resource};
use crate::policy_keys::validation_error;
use crate::{Catalogue, GROUPS_FORMAT};

impl Catalogue {
    /// Returns whether every member that has started supports [`GROUPS_FORMAT`].
    #[must_use]
    pub fn supports_groups(&self) -> bool {
        let mut nodes = self.nodes_with_known_format().peekable();
        nodes.peek().is_some() && nodes.all(|node| node.log_format >= GROUPS_FORMAT)
    }

    /// Checks that every node supports the settings in a command. A node calls this before it proposes the
    /// command. Declarations cannot be checked when they are applied, because older releases store arguments
    /// that they do not know.
    ///
    /// # Errors
    /// Returns a 406 error that names the setting and a node that must be upgraded.
    pub fn check_nodes_support(&self, command: &Command) -> Result<(), AmqpError> {
        if let Command::SetPolicy(policy) = command {
            return self.check_nodes_support_policy(policy);
        }
        let Command::DeclareQueue(declare) = command else { return Ok(()) };
        let (vhost, name) = (&declare.vhost, &declare.name);
        if self.supports_groups() || self.queue(vhost, name).is_some() {
            return Ok(());
        }
        let (durable, exclusive, auto_delete) = (declare.durable, declare.exclusive, declare.auto_delete);
        let stored = self.stored_arguments(vhost, name, durable, exclusive, auto_delete, &declare.arguments);
        let Some(key) = gated_arguments(&stored).next() else { return Ok(()) };
        let (resource, upgraded) = (queue_resource(vhost, name), self.upgrade_condition());
        let text = format!("invalid arg '{key}' for {resource}: it cannot be used until {upgraded}");
        Err(amqp_error(ReplyCode::PreconditionFailed, text))
    }

    pub(crate) fn check_nodes_support_policy(&self, policy: &PolicyRecord) -> Result<(), AmqpError> {
        match first_policy_key(&policy.definition) {
            Some(key) if !self.supports_groups() => {
                Err(validation_error(&format!("{key} cannot be used until {}", self.upgrade_condition())))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Completes a sentence that ends with "until", for a cluster that does not support groups yet.
    pub(crate) fn upgrade_condition(&self) -> String {
        match self.nodes_with_known_format().find(|node| node.log_format < GROUPS_FORMAT) {
            Some(old) => format!("node {} is upgraded", old.name),
            None => "the cluster has started".to_owned(),
        }
    }

    /// A member reports its format when it starts. The node of a restored backup inherits it.
    fn nodes_with_known_format(&self) -> impl Iterator<Item = &NodeState> {
        self.nodes().filter(|node| node.incarnation > 0 || node.log_format > 0)
    }
}

/// Returns the names of those arguments of a queue that older releases do not support.
pub(crate) fn gated_arguments(arguments: &FieldTable) -> impl Iterator<Item = &'static str> {
    let retries = if QueueKind::of(arguments) == QueueKind::Classic { LINEAR_RETRY_ARGUMENTS } else { &[] };
    ARGUMENTS.iter().chain(retries).copied().filter(|key| arguments.contains_key(key))
}
