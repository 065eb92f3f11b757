//! Keeps arguments and policy keys out of use until every node supports them.

use warren_proto::catalogue::Command;
use warren_types::log_format::MINIMUM_LOG_FORMAT;
use warren_types::queue_arguments::Argument;
use warren_types::{AmqpError, FieldTable, ReplyCode};

use crate::names::{amqp_error, queue_resource};
use crate::{Awaiting, Catalogue};

impl Catalogue {
    /// Checks that every node supports the settings in a command. A node calls this before it proposes the
    /// command. Declarations cannot be checked when they are applied, because older releases store arguments
    /// that they do not know.
    ///
    /// # Errors
    /// Returns a 406 error that names the setting and a node that must be upgraded.
    pub fn check_nodes_support(&self, command: &Command) -> Result<(), AmqpError> {
        command.policies().iter().try_for_each(|policy| self.check_nodes_support_policy(policy))?;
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

    /// Returns those arguments of a queue that the cluster does not support yet, and what each waits for.
    pub(crate) fn gated_arguments<'a>(
        &'a self,
        arguments: &FieldTable,
    ) -> impl Iterator<Item = (&'static str, Awaiting<'a>)> {
        let newer = Argument::all_in(arguments).filter(|(row, _)| row.log_format > MINIMUM_LOG_FORMAT);
        newer.filter_map(move |(row, _)| Some((row.name, self.require_format(row.log_format, false).err()?)))
    }
}
