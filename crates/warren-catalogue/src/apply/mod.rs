//! The metadata group's state machine, which applies every command on every node. A refused command
//! changes nothing. A command whose effect is already in place succeeds without a change, so it is
//! safe to retry.

mod alteration;
mod binding;
mod cluster;
mod copies;
mod exchange;
mod limit;
mod mirror;
mod pairing;
mod parameter;
mod policy;
mod predecessors;
mod queue;
mod recovery;
mod unchanged;
mod upgrade;
mod user;
mod vhost;

use std::collections::BTreeSet;
use std::sync::Arc;

use warren_proto::catalogue::{Applied, Command, ParameterRecord};
use warren_types::{AmqpError, QueueId};

use crate::state::Catalogue;

pub(crate) use binding::target;
pub use parameter::AWAITS_BACKLOG;
pub use policy::policy_commands;

/// The effect of a command.
#[derive(Debug, Default)]
struct Effect {
    changed: bool,
    created: bool,
    queue: Option<QueueId>,
    deleted_queues: Vec<QueueId>,
    /// The virtual hosts whose exchanges, queues or bindings the command changed.
    changed_vhosts: BTreeSet<Arc<str>>,
    /// The only queues whose settings may have changed, if they are known.
    reconfigured_queues: Option<Vec<QueueId>>,
}

impl Effect {
    fn unchanged() -> Self {
        Self::default()
    }

    fn changed() -> Self {
        Self { changed: true, ..Self::default() }
    }

    fn created() -> Self {
        Self { changed: true, created: true, ..Self::default() }
    }

    fn with_topology_change(mut self, vhost: &str) -> Self {
        self.touch(vhost);
        self
    }

    fn touch(&mut self, vhost: &str) {
        self.changed = true;
        if !self.changed_vhosts.contains(vhost) {
            self.changed_vhosts.insert(Arc::from(vhost));
        }
    }
}

/// Whether the command leaves the settings and hosts of existing queues unchanged. After any other
/// command, leaders check the settings of all queues that it may have affected.
fn preserves_queue_settings(command: &Command) -> bool {
    if let Command::SetParameter(ParameterRecord { component, .. })
    | Command::ClearParameter { component, .. } = command
    {
        return component != AWAITS_BACKLOG;
    }
    if let Command::AlterQueue(alter) = command {
        return alteration::is_identical(&alter.from, &alter.to);
    }
    matches!(
        command,
        Command::DeclareQueue(_)
            | Command::DeleteQueue { .. }
            | Command::ForgetQueues(_)
            | Command::RecordDeclarationUses(_)
            | Command::RecordSeenQueues(_)
            | Command::RecordPlacement(_)
            | Command::SetShardReplicas(_)
            | Command::DeclareExchange { .. }
            | Command::DeleteExchange { .. }
            | Command::Bind(_)
            | Command::Unbind(_)
            | Command::ReleaseOwner { .. }
            | Command::PutUser(_)
            | Command::RecordOldPasswordLogin { .. }
            | Command::AdoptQueues { .. }
            | Command::SetPermissions(_)
            | Command::ClearPermissions { .. }
            | Command::SetTopicPermissions(_)
            | Command::ClearTopicPermissions { .. }
    )
}

impl Catalogue {
    /// Applies one command. The result is deterministic, so it is the same on every node.
    ///
    /// # Errors
    /// Returns the error to send to the client, with RabbitMQ's reply code and text, if the command is
    /// refused. The state is unchanged in that case.
    pub fn apply(&mut self, command: &Command) -> Result<Applied, AmqpError> {
        let (preconditions, command) = command.split();
        self.check_preconditions(preconditions)?;
        self.check_role_allows(command)?;
        let may_upgrade =
            matches!(command, Command::NodeUp(_) | Command::RemoveNode { .. } | Command::Standby(_));
        let stage = may_upgrade.then(|| self.upgrade_stage());
        let mut effect = match command {
            Command::Form(form) => self.form(form),
            Command::NodeUp(up) => self.node_up(up),
            Command::AddNode(node) => self.add_node(node),
            Command::RemoveNode { node } => self.remove_node(*node),
            Command::SetDuty { node, duty } => self.set_duty(*node, *duty),
            Command::SetShardReplicas(shard) => self.set_shard_replicas(shard),
            Command::AddShards(shards) => self.add_shards(shards),
            Command::SetCopies { copies } => self.set_copies(*copies),
            Command::SetQueueCopies(copies) => self.set_queue_copies(copies),
            Command::ApproveOlderRequests => Ok(self.approve_older_requests()),
            Command::RecordPlacement(record) => Ok(self.record_placement(record)),
            Command::SetShardRecovery(recovery) => self.set_shard_recovery(*recovery),
            Command::MoveTransient { from, to } => self.move_transient(*from, *to),
            Command::CreateVhost { name } => self.create_vhost(name),
            Command::DeleteVhost { name } => self.delete_vhost(name),
            Command::PutUser(user) => self.put_user(user),
            Command::RecordOldPasswordLogin { user, password_hash, time_ms } => {
                Ok(self.record_old_password_login(user, password_hash, *time_ms))
            }
            Command::AdoptQueues { queues, user } => Ok(self.adopt_queues(queues, user)),
            Command::DeleteUser { name } => Ok(self.delete_user(name)),
            Command::SetPermissions(permissions) => self.set_permissions(permissions),
            Command::ClearPermissions { user, vhost } => Ok(self.clear_permissions(user, vhost)),
            Command::DeclareExchange { vhost, exchange } => self.declare_exchange(vhost, exchange),
            Command::DeleteExchange { vhost, name, if_unused } => {
                self.delete_exchange(vhost, name, *if_unused)
            }
            Command::DeclareQueue(declare) => self.declare_queue(declare),
            Command::DeleteQueue { queue, deletion } => Ok(self.delete_queue(*queue, deletion.as_ref())),
            Command::ForgetQueues(queues) => Ok(self.forget_queues(queues)),
            Command::AlterQueue(alter) => self.alter_queue(alter),
            Command::RecordDeclarationUses(uses) => Ok(self.record_declaration_uses(uses)),
            Command::RecordSeenQueues(seen) => {
                Ok(Effect { changed: self.record_seen(seen), ..Effect::unchanged() })
            }
            Command::Bind(binding) => self.bind(binding),
            Command::Unbind(binding) => self.unbind(binding),
            Command::SetPolicy(_) | Command::SetPolicies(_) | Command::ClearPolicy { .. } => {
                self.change_policies(command)
            }
            Command::SetVhostMetadata { vhost, metadata } => self.set_vhost_metadata(vhost, metadata),
            Command::SetVhostLimits { vhost, limits } => self.set_vhost_limits(vhost, *limits),
            Command::SetUserLimits { user, limits } => self.set_user_limits(user, *limits),
            Command::SetTopicPermissions(record) => self.set_topic_permissions(record),
            Command::ClearTopicPermissions { user, vhost, exchange } => {
                Ok(self.clear_topic_permissions(user, vhost, exchange.as_deref()))
            }
            Command::SetParameter(record) => self.set_parameter(record),
            Command::ClearParameter { vhost, component, name } => {
                Ok(self.clear_parameter(vhost.as_deref(), component, name))
            }
            Command::ReleaseOwner { owner } => Ok(self.release_owner(*owner)),
            Command::Standby(change) => self.change_pairing(change),
            Command::Conditional { .. } => return self.apply(command),
        }?;
        self.drop_orphaned_queues(&mut effect);
        if let Some(before) = stage {
            self.complete_upgrade(before, &mut effect);
        }
        if effect.changed {
            self.revision = self.revision.saturating_add(1);
            self.access_changes.record(command, self.revision);
            if !preserves_queue_settings(command) {
                let before = std::mem::replace(&mut self.settings_revision, self.revision);
                self.settings_changes.record(before, self.revision, effect.reconfigured_queues.take());
            }
        }
        for vhost in &effect.changed_vhosts {
            if let Some(vhost) = self.vhosts.get_mut(vhost) {
                vhost.topology_revision = self.revision;
            }
        }
        Ok(Applied {
            revision: self.revision,
            created: effect.created,
            queue: effect.queue,
            deleted_queues: effect.deleted_queues,
        })
    }
}
