//! Keeps arguments and policy keys out of use until every node supports them.

use warren_proto::catalogue::{Command, PolicyRecord};
use warren_types::queue_arguments::{Argument, PolicyKey, QueueKind};
use warren_types::{AmqpError, FieldTable, ReplyCode};

use crate::names::{amqp_error, queue_resource};
use crate::policy_keys::validation_error;
use crate::{Awaiting, Catalogue, Feature};

impl Catalogue {
    /// Checks that every node supports the settings in a command. A node calls this before it proposes the
    /// command. Declarations cannot be checked when they are applied, because older releases store arguments
    /// that they do not know.
    ///
    /// # Errors
    /// Returns a 406 error that names the setting and a node that must be upgraded.
    pub fn check_nodes_support(&self, command: &Command) -> Result<(), AmqpError> {
        command.policies().iter().try_for_each(|policy| self.check_nodes_support_policy(policy))?;
        if let Command::SetVhostLimits { limits, .. } = command
            && limits.limits_publishers()
        {
            return self.check_nodes_support_publish_limits();
        }
        let Command::DeclareQueue(declare) = command else { return Ok(()) };
        let (vhost, name) = (&declare.vhost, &declare.name);
        if self.queue(vhost, name).is_some() {
            return Ok(());
        }
        let (durable, exclusive, auto_delete) = (declare.durable, declare.exclusive, declare.auto_delete);
        let stored = self.stored_arguments(vhost, name, durable, exclusive, auto_delete, &declare.arguments);
        let Some((key, awaiting)) = self.gated_arguments(&stored).next() else { return Ok(()) };
        let resource = queue_resource(vhost, name);
        let text = format!("invalid arg '{key}' for {resource}: it cannot be used until {awaiting}");
        Err(amqp_error(ReplyCode::PreconditionFailed, text))
    }

    fn check_nodes_support_publish_limits(&self) -> Result<(), AmqpError> {
        match self.require(Feature::PublishLimits) {
            // A new cluster may import its definitions before any node's start is recorded.
            Ok(()) | Err(Awaiting::ClusterStart) => Ok(()),
            Err(awaiting) => {
                let text = format!("max-bytes and max-publish-rate cannot be used until {awaiting}");
                Err(amqp_error(ReplyCode::PreconditionFailed, text))
            }
        }
    }

    /// Older releases refuse unknown keys when they apply the command. This release must do the same while
    /// such a node is a member, and when it replays their logs, or the catalogues would diverge.
    pub(crate) fn check_nodes_support_policy(&self, policy: &PolicyRecord) -> Result<(), AmqpError> {
        for (_, key) in PolicyKey::all_in(&policy.definition) {
            let Some(feature) = key.feature else { continue };
            match self.require(feature) {
                Ok(()) => {}
                // Releases have accepted these keys before any node's start was recorded.
                Err(Awaiting::ClusterStart) if feature == Feature::DeduplicationPolicies => {}
                Err(awaiting) => {
                    return Err(validation_error(&format!("{} cannot be used until {awaiting}", key.name)));
                }
            }
        }
        Ok(())
    }

    /// Returns those arguments of a queue that the cluster does not support yet, and what each waits for.
    pub(crate) fn gated_arguments<'a>(
        &'a self,
        arguments: &FieldTable,
    ) -> impl Iterator<Item = (&'static str, Awaiting<'a>)> {
        let kind = QueueKind::of(arguments);
        Argument::all_in(arguments)
            .filter_map(move |(row, _)| Some((row.name, self.require(row.feature_on(kind)?).err()?)))
    }
}
