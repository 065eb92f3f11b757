//! The changes of an import. None of them commits anything if this node's catalogue already shows its effect, so the
//! caller must first make sure that the catalogue is up to date.

use futures_util::future::BoxFuture;
use warren_proto::catalogue::{Command, PermissionRecord};

use super::Operator;
use super::admin::{AdminError, BindingInfo, ParameterRecord, PermissionInfo, PolicyInfo, VhostLimits};

impl Operator {
    /// Looks up a parameter. A global one has no vhost and an empty component.
    pub fn stored_parameter(
        &self,
        vhost: Option<&str>,
        component: &str,
        name: &str,
    ) -> Option<ParameterRecord> {
        self.broker.catalogue().read().stored_parameter(vhost, component, name).cloned()
    }

    /// Commits a command that needs no other work, unless it would change nothing.
    pub fn ensure(&self, command: Command) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            if !self.is_unchanged_by(&command) {
                self.change(command).await?;
            }
            Ok(())
        })
    }

    /// Sets a user's permissions in a virtual host.
    pub fn ensure_permissions(&self, permission: PermissionInfo) -> BoxFuture<'_, Result<(), AdminError>> {
        let PermissionInfo { user, vhost, configure, write, read } = permission;
        self.ensure(Command::SetPermissions(PermissionRecord { user, vhost, configure, write, read }))
    }

    /// Sets a virtual host's limits.
    pub async fn ensure_vhost_limits(&self, vhost: &str, limits: VhostLimits) -> Result<(), AdminError> {
        if self.is_unchanged_by(&Command::SetVhostLimits { vhost: vhost.to_owned(), limits }) {
            return Ok(());
        }
        self.set_vhost_limits(vhost, limits).await
    }

    /// Creates or updates several policies. Those of one virtual host take effect together.
    pub async fn ensure_policies(&self, policies: Vec<PolicyInfo>) -> Result<(), AdminError> {
        let mut records = Vec::new();
        for policy in policies {
            records.push(policy.into_record_for(&self.broker.catalogue().read())?);
        }
        for command in warren_catalogue::policy_commands(records) {
            self.ensure(command).await?;
        }
        Ok(())
    }

    /// Creates a binding. The other nodes may not route with it until [`Self::wait_for_catalogue_sync`] has returned.
    pub fn ensure_binding(&self, binding: BindingInfo) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            let has_history =
                self.broker.catalogue().read().history(&binding.vhost, &binding.source).is_some();
            self.check_destination_not_locked(&binding)?;
            if binding.to_queue {
                crate::queues::internal::check_not_internal(&binding.vhost, &binding.destination)?;
            }
            let command = Command::Bind(binding.clone().into_record()?);
            if has_history && !self.is_unchanged_by(&command) {
                return self.bind(binding).await.map(drop);
            }
            self.ensure(command).await
        })
    }

    fn is_unchanged_by(&self, command: &Command) -> bool {
        self.broker.catalogue().read().is_unchanged_by(command)
    }
}
