//! Reads of the pairing with another cluster, and the checks that depend on this cluster's role.

use warren_proto::DecodeError;
use warren_proto::catalogue::{Command, ParameterRecord, ShardRecovery};
use warren_proto::standby::{Pairing, Role};
use warren_types::{AmqpError, ReplyCode};

use crate::names::{amqp_error, is_local_parameter};
use crate::source::Source;
use crate::state::Catalogue;

pub(crate) fn refusal(text: impl Into<String>) -> AmqpError {
    amqp_error(ReplyCode::PreconditionFailed, text)
}

/// Explains why a cluster with this role serves no clients. Returns `None` for a primary.
#[must_use]
pub fn role_refusal(role: Role) -> Option<&'static str> {
    match role {
        Role::Primary => None,
        Role::Yielding => Some("this cluster is handing over to its standby"),
        Role::Fenced => Some("this cluster is fenced, because its standby was promoted"),
        Role::Standby => Some("this cluster is a standby"),
        Role::Held => Some("this cluster is held"),
    }
}

impl Catalogue {
    /// Returns the pairing with another cluster. It has no peer until the clusters are paired.
    #[must_use]
    pub fn pairing(&self) -> Option<&Pairing> {
        self.pairing.as_ref()
    }

    /// Returns this cluster's role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.pairing.as_ref().map_or(Role::Primary, Pairing::role)
    }

    /// Returns the highest queue id that was ever assigned.
    #[must_use]
    pub fn highest_queue_id(&self) -> u64 {
        self.last_queue_id
    }

    /// Checks that the cluster has nothing that would be lost if it became a standby, other than its users.
    ///
    /// # Errors
    /// Returns a 406 error that names one such object.
    pub fn check_is_empty(&self) -> Result<(), AmqpError> {
        let found = self.vhosts.iter().find_map(|(name, vhost)| {
            let queue = vhost.queues.values().next().map(|queue| format!("queue '{}'", queue.name));
            let is_declared = |exchange: &&str| !exchange.is_empty() && !exchange.starts_with("amq.");
            let exchange = vhost.exchanges.keys().map(|exchange| &**exchange).filter(is_declared).min();
            let policy = self.policies(name, false).chain(self.policies(name, true)).next();
            let object = queue
                .or(exchange.map(|exchange| format!("exchange '{exchange}'")))
                .or(policy.map(|policy| format!("policy '{}'", policy.name)))?;
            Some(format!("{object} in vhost '{name}'"))
        });
        match found {
            Some(object) => {
                Err(refusal(format!("a standby must start empty, but this cluster has {object}")))
            }
            None => Ok(()),
        }
    }

    /// Refuses a change of the definitions unless this cluster is their owner.
    pub(crate) fn check_role_allows(&self, command: &Command) -> Result<(), AmqpError> {
        let Some(pairing) = &self.pairing else { return Ok(()) };
        let is_local = matches!(
            command,
            Command::Form(_)
                | Command::NodeUp(_)
                | Command::AddNode(_)
                | Command::RemoveNode { .. }
                | Command::SetDuty { .. }
                | Command::SetShardReplicas(_)
                | Command::SetCopies { .. }
                | Command::RecordPlacement(_)
                | Command::SetShardRecovery(ShardRecovery { is_finished: true, .. })
                | Command::MoveTransient { .. }
                | Command::Standby(_)
        ) || matches!(
            command,
            Command::SetParameter(ParameterRecord { vhost: None, name, .. })
                | Command::ClearParameter { vhost: None, name, .. } if is_local_parameter(name)
        );
        let is_allowed = match pairing.role() {
            // Closing the clients deletes queues. Exclusive ones must also go if the promotion is then aborted.
            Role::Yielding if self.deletes_replicated_auto_delete_queue(command) => false,
            Role::Yielding => !pairing.is_frozen || matches!(command, Command::ReleaseOwner { .. }),
            Role::Primary | Role::Fenced | Role::Standby | Role::Held => false,
        };
        match role_refusal(pairing.role()).filter(|_| !is_local && !is_allowed) {
            Some(reason) => Err(refusal(format!("cannot change definitions: {reason}"))),
            None => Ok(()),
        }
    }

    /// A planned promotion closes all consumers, which must not cost a queue its messages.
    fn deletes_replicated_auto_delete_queue(&self, command: &Command) -> bool {
        let Command::DeleteQueue { queue, .. } = command else { return false };
        self.keeps_auto_delete_queues()
            && self.queue_by_id(*queue).is_some_and(|spec| spec.durable && spec.auto_delete)
    }

    pub(crate) fn stored_pairing(&self) -> Option<Pairing> {
        let pairing = Pairing { parts: self.source_parts.clone(), ..self.pairing.clone()? };
        Some(match &self.source {
            Some(source) => source.store_in(pairing),
            None => pairing,
        })
    }

    pub(crate) fn restore_pairing(&mut self, mut stored: Option<Pairing>) -> Result<(), DecodeError> {
        self.source = stored.as_mut().map(Source::take_from).transpose()?.flatten();
        self.source_parts =
            stored.as_mut().map(|pairing| std::mem::take(&mut pairing.parts)).unwrap_or_default();
        self.pairing = stored;
        Ok(())
    }

    /// Makes the shards available for new queues. A standby must choose among the same shards as its primary.
    pub(crate) fn index_shards(&mut self) {
        let shards = self.source.as_ref().map_or(&self.shards, |source| &source.shards);
        shards.keys().for_each(|shard| self.queue_index.add_shard(*shard));
    }

    /// Holds a cluster that has just been formed or restored, and so has no peer.
    pub fn hold(&mut self) {
        self.pairing.get_or_insert_default().set_role(Role::Held);
    }

    /// Makes a restored backup an unpaired primary. The higher epoch opens any shard that was sealed.
    pub(crate) fn dissolve_pairing(&mut self) -> Result<(), AmqpError> {
        if self.role() == Role::Standby {
            return Err(refusal("a standby must be promoted before it is restored"));
        }
        let predecessors = self.restored_predecessors();
        let dissolved = |pairing: Pairing| Pairing {
            epoch: pairing.epoch.saturating_add(1),
            predecessors,
            ..Pairing::default()
        };
        self.pairing = self.pairing.take().map(dissolved);
        Ok(())
    }
}
