//! Describes and deletes the objects that pruning has selected.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use warren_api::{Difference, Parameter, list_names};
use warren_broker::admin::{
    AdminError, BindingInfo, Command, CountsTimeout, ExchangeInfo, PolicyInfo, unbinding_command,
};
use warren_types::QueueSpec;
use warren_types::queue_arguments::QueueKind;

use super::objects::{self, Identity};
use crate::api::ApiRequest;
use crate::api::definitions::pipeline::pipeline;
use crate::error::ApiError;
use crate::stats::count_by_stream;

/// Maximum number of queues that a warning names.
const NAMES_MAX: usize = 10;

/// The objects to delete. All belong to one virtual host.
#[derive(Default)]
pub(super) struct Removals {
    pub(super) policies: Vec<PolicyInfo>,
    pub(super) parameters: Vec<Parameter>,
    pub(super) queues: Vec<Arc<QueueSpec>>,
    pub(super) bindings: Vec<BindingInfo>,
    pub(super) exchanges: Vec<ExchangeInfo>,
    /// The descriptions of the unlisted objects that stay, because remaining ones need them.
    pub(super) spared: Vec<String>,
    /// Each remaining exchange with the messages that it no longer routes anywhere.
    pub(super) lost_routes: Vec<(String, String)>,
}

impl Removals {
    pub(super) fn differences(&self) -> Vec<Difference> {
        let identities = (self.queues.iter().map(|queue| queue_identity(queue)))
            .chain(self.exchanges.iter().map(|exchange| objects::exchange(exchange).0))
            .chain(self.policies.iter().map(|policy| objects::policy(policy).0))
            .chain(self.parameters.iter().map(parameter_identity))
            .chain(self.bindings.iter().map(objects::binding));
        identities.map(|identity| identity.difference("delete", Vec::new())).collect()
    }

    pub(super) fn unbinds(&self) -> bool {
        !self.bindings.is_empty()
    }

    /// Returns the policies of one kind, starting with the lowest precedence. Otherwise a policy that is about to be
    /// deleted could apply for a moment.
    fn policies_in_order(&self, operator: bool) -> Vec<&PolicyInfo> {
        let mut policies: Vec<_> =
            self.policies.iter().filter(|policy| policy.operator == operator).collect();
        policies.sort_by_key(|policy| (policy.priority, Reverse(&policy.name)));
        policies
    }

    pub(super) fn policy_commands(&self, operator: bool) -> Vec<Command> {
        let clear = |policy: &PolicyInfo| Command::ClearPolicy {
            vhost: policy.vhost.clone(),
            name: policy.name.clone(),
            operator,
        };
        self.policies_in_order(operator).into_iter().map(clear).collect()
    }
}

impl ApiRequest<'_> {
    /// Returns the commands that delete the queues and exchanges, for a preview.
    pub(super) fn deletion_commands(&self, removals: &Removals) -> Result<Vec<Command>, AdminError> {
        let queues = removals.queues.iter().map(|queue| self.admin.prune_command(queue));
        let bindings = removals.bindings.iter().filter(|binding| self.may_delete_source(binding));
        let bindings = bindings.cloned().map(unbinding_command);
        let exchanges = removals.exchanges.iter().map(|exchange| Command::DeleteExchange {
            vhost: exchange.vhost.clone(),
            name: exchange.name.clone(),
            if_unused: false,
        });
        queues.map(Ok).chain(bindings).chain(exchanges.map(Ok)).collect()
    }

    /// Returns a warning if a queue to delete has consumers. The preview reports a leader that does not respond.
    pub(super) async fn warn_of_consumers(&self, removals: &Removals) -> Option<String> {
        let vhost = &*removals.queues.first()?.vhost;
        let hosts = Vec::from_iter(removals.queues.iter().map(|queue| queue.host).collect::<BTreeSet<_>>());
        let counts = self.admin.counts(&hosts, CountsTimeout::Long).await;
        let counts = counts.into_iter().flat_map(|(_, counts)| counts);
        let mut consumed: BTreeSet<_> =
            counts.filter(|counts| counts.consumers > 0).map(|counts| counts.queue).collect();
        // The leaders do not count the stream protocol's consumers.
        if removals.queues.iter().any(|queue| QueueKind::of(&queue.arguments) == QueueKind::Stream) {
            consumed.extend(count_by_stream(self.admin, &self.admin.stream_activity().await).into_keys());
        }
        let in_use = removals.queues.iter().filter(|queue| consumed.contains(&queue.id));
        let names: Vec<&str> = in_use.map(|queue| &*queue.name).collect();
        let listed = list_names(names.iter().copied().take(NAMES_MAX), names.len() as u64);
        let noun = if names.len() == 1 { "queue" } else { "queues" };
        (!names.is_empty())
            .then(|| format!("{noun} {listed} in vhost '{vhost}': the deletion cancels consumers"))
    }

    pub(super) async fn delete_policies(&self, removals: &Removals, operator: bool) -> Result<(), ApiError> {
        for policy in removals.policies_in_order(operator) {
            let result = self.admin.delete_policy(&policy.vhost, &policy.name, operator).await;
            self.record_deletion(&objects::policy(policy).0, result)?;
        }
        Ok(())
    }

    /// Deletes everything but the policies.
    pub(super) async fn delete_topology(&self, removals: &Removals, is_forced: bool) -> Result<(), ApiError> {
        // A shovel would declare its queues again.
        pipeline(Vec::from_iter(&removals.parameters), |parameter| async move {
            self.delete_parameter(&parameter.component, &parameter.vhost, &parameter.name).await?;
            self.record_deletion(&parameter_identity(parameter), Ok(()))
        })
        .await?;
        // A queue that has got a message or a consumer since the preview stays, with its bindings.
        let is_conditional = !is_forced;
        pipeline(Vec::from_iter(&removals.queues), |queue| async move {
            let result = self.admin.prune_queue(&queue.vhost, &queue.name, is_conditional).await;
            self.record_deletion(&queue_identity(queue), result)
        })
        .await?;
        let deleted: BTreeSet<&str> = removals.queues.iter().map(|queue| &*queue.name).collect();
        let mut bindings = Vec::from_iter(&removals.bindings);
        bindings.retain(|binding| !(binding.to_queue && deleted.contains(binding.destination.as_str())));
        pipeline(bindings, |binding| async move {
            self.record_deletion(&objects::binding(binding), self.admin.unbind(binding.clone()).await)
        })
        .await?;
        // So does an exchange that has got a binding or a delayed message.
        pipeline(Vec::from_iter(&removals.exchanges), |exchange| async move {
            let result = self.admin.prune_exchange(&exchange.vhost, &exchange.name, is_conditional).await;
            self.record_deletion(&objects::exchange(exchange).0, result)
        })
        .await
    }

    fn record_deletion(&self, object: &Identity, result: Result<(), AdminError>) -> Result<(), ApiError> {
        match result {
            Ok(()) => self.details.add(format!("{} deleted", object.description)),
            Err(AdminError::NotFound) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

fn queue_identity(queue: &QueueSpec) -> Identity {
    Identity::new("queue", Some(&*queue.vhost), &queue.name)
}

fn parameter_identity(parameter: &Parameter) -> Identity {
    Identity::new(&parameter.component, Some(&parameter.vhost), &parameter.name)
}
