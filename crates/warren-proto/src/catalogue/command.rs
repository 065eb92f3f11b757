//! Encodes and decodes a [`Command`].

use bytes::Bytes;
use prost::Message as _;
use warren_types::Feature;
use warren_types::log_format::{ADDED_SHARDS, EVENT_EXCHANGE, GROUPS, RELEASE_0_3, RELEASE_0_4, STANDBY};
use warren_types::queue_arguments::PolicyKey;

use super::wire;
use super::{Command, PolicyReach, PolicyRecord, Precondition};
use crate::DecodeError;
use crate::convert::{Context, Required, Wire};
use crate::generated::catalogue as pb;
use crate::generated::catalogue::command::Command as WireCommand;

const MESSAGE_NAME: &str = "catalogue command";
const CONTEXT: Context = Context::new(MESSAGE_NAME, usize::MAX);

impl Command {
    /// Returns the format version of this command. Older releases would refuse the event exchange and unknown policy
    /// keys, and continue with a different catalogue, so those commands have a version that stops them.
    fn version(&self) -> u32 {
        match self {
            Self::DeclareExchange { exchange, .. } if exchange.name == "amq.rabbitmq.event" => EVENT_EXCHANGE,
            Self::DeclareExchange { exchange, .. } if exchange.hashing.is_new_format() => RELEASE_0_3,
            Self::SetPolicy(policy) => PolicyKey::all_in(&policy.definition)
                .map(|(_, key)| key.log_format)
                .filter(|format| *format >= GROUPS)
                .chain((policy.reach == PolicyReach::RabbitMq).then_some(RELEASE_0_3))
                .max()
                .unwrap_or(wire::VERSION),
            Self::DeclareQueue(declare) if declare.slot != warren_types::Slot::FIRST => RELEASE_0_4,
            Self::SetPolicies(_) => RELEASE_0_3,
            Self::SetVhostLimits { limits, .. } if limits.limits_publishers() => RELEASE_0_3,
            Self::DeleteQueue { deletion: Some(deletion), .. } if deletion.keeps_parked => {
                Feature::Parking.log_format()
            }
            Self::DeleteQueue { deletion: Some(_), .. } | Self::ForgetQueues(_) => RELEASE_0_3,
            Self::AlterQueue(_) | Self::RecordDeclarationUses(_) => RELEASE_0_4,
            Self::RecordSeenQueues(_) => Feature::UnlimitedSessions.log_format(),
            Self::SetCopies { .. }
            | Self::SetQueueCopies(_)
            | Self::ApproveOlderRequests
            | Self::RecordPlacement(_) => Feature::Copies.log_format(),
            Self::AdoptQueues { .. } => Feature::SessionOwners.log_format(),
            Self::SetShardRecovery(_) => Feature::ShardRecovery.log_format(),
            Self::PutUser(user) if user.old_password.is_some() => Feature::PasswordRotation.log_format(),
            Self::RecordOldPasswordLogin { .. } => Feature::PasswordRotation.log_format(),
            Self::Form(form) if form.is_held => RELEASE_0_3,
            Self::AddShards(_) => ADDED_SHARDS,
            Self::Standby(_) => STANDBY,
            Self::Conditional { preconditions, command } => {
                let is_planned =
                    preconditions.iter().any(|one| matches!(one, Precondition::Definition { .. }));
                command.version().max(if is_planned { Feature::Plans.log_format() } else { RELEASE_0_4 })
            }
            _ => wire::VERSION,
        }
    }

    /// Returns the command's preconditions, and the command without them.
    #[must_use]
    pub fn split(&self) -> (&[Precondition], &Self) {
        match self {
            Self::Conditional { preconditions, command } => (preconditions, command),
            _ => (&[], self),
        }
    }

    /// Returns the policies that the command sets.
    #[must_use]
    pub fn policies(&self) -> &[PolicyRecord] {
        match self {
            Self::SetPolicy(policy) => std::slice::from_ref(policy),
            Self::SetPolicies(policies) => policies,
            _ => &[],
        }
    }

    /// Encodes the command for the log.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let preconditions = self.split().0.iter().map(Precondition::encode).collect();
        pb::Command { version: self.version(), command: Some(self.to_wire()), preconditions }
            .encode_to_vec()
            .into()
    }

    /// Decodes the output of [`Command::encode`].
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are corrupt, come from a newer version, or contain an unknown
    /// command. The replica must then stop, because it must not skip a command that other replicas apply.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let message = pb::Command::decode(bytes).map_err(|error| CONTEXT.malformed(error))?;
        let command = message.command.ok_or(CONTEXT.unknown()).and_then(|wire| {
            let command = Self::from_wire(wire, CONTEXT)?;
            if message.preconditions.is_empty() {
                return Ok(command);
            }
            let preconditions =
                message.preconditions.into_iter().map(|wire| Precondition::decode(wire, CONTEXT));
            Ok(Self::Conditional {
                preconditions: preconditions.collect::<Result<_, _>>()?,
                command: Box::new(command),
            })
        });
        if !command.as_ref().is_ok_and(|command| command.version() == message.version) {
            wire::check_version(MESSAGE_NAME, message.version)?;
        }
        command
    }
}

wire_oneof! {
    Command <=> WireCommand {
        Form(form) <=> Form(form),
        NodeUp(node) <=> NodeUp(node),
        AddNode(node) <=> AddNode(node),
        AddShards(shards) <=> AddShards(pb::AddShards { shards }),
        SetShardReplicas(shard) <=> SetShardReplicas(shard),
        RemoveNode { node } <=> RemoveNode(pb::RemoveNode { node }),
        SetDuty { node, duty } <=> SetDuty(pb::SetDuty { node, duty }),
        SetCopies { copies } <=> SetCopies(pb::SetCopies { copies }),
        SetQueueCopies(copies) <=> SetQueueCopies(copies),
        RecordPlacement(record) <=> RecordPlacement(record),
        SetShardRecovery(recovery) <=> SetShardRecovery(recovery),
        MoveTransient { from, to } <=> MoveTransient(pb::MoveTransient { from, to }),
        CreateVhost { name } <=> CreateVhost(pb::CreateVhost { name }),
        DeleteVhost { name } <=> DeleteVhost(pb::DeleteVhost { name }),
        PutUser(user) <=> PutUser(user),
        RecordOldPasswordLogin { user, password_hash, time_ms }
            <=> RecordOldPasswordLogin(pb::RecordOldPasswordLogin { user, password_hash, time_ms }),
        AdoptQueues { queues, user } <=> AdoptQueues(pb::AdoptQueues { queues, user }),
        DeleteUser { name } <=> DeleteUser(pb::DeleteUser { name }),
        SetPermissions(permissions) <=> SetPermissions(permissions),
        ClearPermissions { user, vhost } <=> ClearPermissions(pb::ClearPermissions { user, vhost }),
        DeclareExchange { vhost, exchange via Required } <=> DeclareExchange(pb::DeclareExchange { vhost, exchange }),
        DeleteExchange { vhost, name, if_unused } <=> DeleteExchange(pb::DeleteExchange { vhost, name, if_unused }),
        DeclareQueue(queue) <=> DeclareQueue(queue),
        DeleteQueue { queue, deletion } <=> DeleteQueue(pb::DeleteQueue { queue, deletion }),
        ForgetQueues(queues) <=> ForgetQueues(pb::ForgetQueues { queues }),
        AlterQueue(alter) <=> AlterQueue(alter),
        RecordDeclarationUses(uses) <=> RecordDeclarationUses(pb::RecordDeclarationUses { uses }),
        RecordSeenQueues(seen) <=> RecordSeenQueues(seen),
        Bind(binding) <=> Bind(binding),
        Unbind(binding) <=> Unbind(binding),
        SetPolicy(policy) <=> SetPolicy(policy),
        SetPolicies(policies) <=> SetPolicies(pb::SetPolicies { policies }),
        ClearPolicy { vhost, name, operator } <=> ClearPolicy(pb::ClearPolicy { vhost, name, operator }),
        SetVhostMetadata { vhost, metadata via Required }
            <=> SetVhostMetadata(pb::SetVhostMetadata { vhost, metadata }),
        SetVhostLimits { vhost, limits via Required } <=> SetVhostLimits(pb::SetVhostLimits { vhost, limits }),
        SetTopicPermissions(permissions) <=> SetTopicPermissions(permissions),
        ClearTopicPermissions { user, vhost, exchange }
            <=> ClearTopicPermissions(pb::ClearTopicPermissions { user, vhost, exchange }),
        SetParameter(parameter) <=> SetParameter(parameter),
        ClearParameter { vhost, component, name } <=> ClearParameter(pb::ClearParameter { vhost, component, name }),
        ReleaseOwner { owner via Required } <=> ReleaseOwner(pb::ReleaseOwner { owner }),
    }
    to_wire {
        Self::SetUserLimits { user, limits } => WireCommand::SetUserLimits((user.clone(), *limits).to_wire()),
        Self::ApproveOlderRequests => WireCommand::ApproveOlderRequests(pb::ApproveOlderRequests {}),
        Self::Standby(change) => WireCommand::Standby(change.encode_to_vec().into()),
        Self::Conditional { command, .. } => Wire::<WireCommand>::to_wire(&**command),
    }
    from_wire {
        WireCommand::SetUserLimits(set) => {
            let (user, limits) = Wire::from_wire(set, CONTEXT)?;
            Self::SetUserLimits { user, limits }
        }
        WireCommand::ApproveOlderRequests(_) => Self::ApproveOlderRequests,
        WireCommand::Standby(encoded) => {
            let change = crate::standby::Change::decode(encoded).map_err(|error| CONTEXT.malformed(error))?;
            change.kind.as_ref().ok_or(CONTEXT.unknown())?;
            Self::Standby(Box::new(change))
        }
    }
}
