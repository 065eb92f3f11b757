//! Settings that only operators manage: virtual host metadata, limits, topic permissions and parameters.

use futures_util::future::BoxFuture;
use warren_catalogue::hash_password;
use warren_proto::catalogue::Command;
use warren_proto::operate::OperatorRequest;

use super::Operator;
use super::admin::{
    AdminError, LogFormats, ParameterRecord, TopicPermissionRecord, UserLimits, VhostLimits, VhostMetadata,
};
use crate::cluster::requests::CATALOGUE_SYNC_TIMEOUT;
use crate::random::random;

impl Operator {
    /// Returns a virtual host's metadata, or `None` if the virtual host does not exist.
    pub fn vhost_metadata(&self, vhost: &str) -> Option<VhostMetadata> {
        let stored = || self.broker.catalogue().read().vhost_metadata(vhost).cloned();
        self.broker.with_default_queue_type(vhost).or_else(stored)
    }

    /// A vhost's limits.
    pub fn vhost_limits(&self, vhost: &str) -> VhostLimits {
        self.broker.catalogue().read().vhost_limits(vhost)
    }

    /// A user's limits.
    pub fn user_limits(&self, user: &str) -> UserLimits {
        self.broker.catalogue().read().user_limits(user)
    }

    /// All topic permissions.
    pub fn topic_permissions(&self) -> Vec<TopicPermissionRecord> {
        self.broker.catalogue().read().topic_permissions().cloned().collect()
    }

    /// All parameters, global ones first.
    pub fn parameters(&self) -> Vec<ParameterRecord> {
        self.broker.catalogue().read().parameters().cloned().collect()
    }

    /// The value of one global parameter, in JSON.
    pub fn global_parameter(&self, name: &str) -> Option<String> {
        self.broker.catalogue().read().global_parameter(name).map(str::to_owned)
    }

    /// The log formats of the cluster and its members.
    pub fn log_formats(&self) -> LogFormats {
        let catalogue = self.broker.catalogue().read();
        let announced = catalogue.nodes().map(|node| (node.name.clone(), node.log_format)).collect();
        LogFormats { enabled: catalogue.enabled_log_format(), announced }
    }

    /// Hashes a password with a new salt. Returns `None` if the random number generator fails.
    pub fn hash_password(&self, password: &str) -> Option<String> {
        random::<4>().ok().map(|salt| hash_password(salt, password.as_bytes()))
    }

    /// Sets a vhost's metadata.
    pub async fn set_vhost_metadata(&self, vhost: &str, metadata: VhostMetadata) -> Result<(), AdminError> {
        self.change(Command::SetVhostMetadata { vhost: vhost.to_owned(), metadata }).await.map(drop)
    }

    /// Sets a vhost's limits.
    pub fn set_vhost_limits<'a>(
        &'a self,
        vhost: &'a str,
        limits: VhostLimits,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            self.change(Command::SetVhostLimits { vhost: vhost.to_owned(), limits }).await?;
            let broker = &self.broker;
            let affects_publishers = limits.limits_publishers() || broker.quotas.get(vhost).is_some();
            if affects_publishers {
                // A node applies the limits before it responds, so that they hold for the operator's next publish.
                broker.quotas.sync(broker, &broker.clients);
                broker.wait_for_catalogue_sync().await;
                broker.broadcast_request(&OperatorRequest::Quotas, CATALOGUE_SYNC_TIMEOUT).await;
            }
            Ok(())
        })
    }

    /// Sets a user's limits.
    pub async fn set_user_limits(&self, user: &str, limits: UserLimits) -> Result<(), AdminError> {
        self.change(Command::SetUserLimits { user: user.to_owned(), limits }).await.map(drop)
    }

    /// Sets a user's topic permissions for an exchange. Returns true if the user had none for that exchange
    /// before.
    pub async fn set_topic_permissions(&self, record: TopicPermissionRecord) -> Result<bool, AdminError> {
        self.change(Command::SetTopicPermissions(record)).await
    }

    /// Removes the user's topic permissions, for one exchange or all.
    pub async fn clear_topic_permissions(
        &self,
        user: &str,
        vhost: &str,
        exchange: Option<&str>,
    ) -> Result<(), AdminError> {
        let command = Command::ClearTopicPermissions {
            user: user.to_owned(),
            vhost: vhost.to_owned(),
            exchange: exchange.map(str::to_owned),
        };
        self.change(command).await.map(drop)
    }

    /// Creates or updates a parameter, and returns whether it is new.
    pub async fn set_parameter(&self, record: ParameterRecord) -> Result<bool, AdminError> {
        self.change(Command::SetParameter(record)).await
    }

    /// Deletes a parameter.
    pub async fn clear_parameter(
        &self,
        vhost: Option<&str>,
        component: &str,
        name: &str,
    ) -> Result<(), AdminError> {
        let command = Command::ClearParameter {
            vhost: vhost.map(str::to_owned),
            component: component.to_owned(),
            name: name.to_owned(),
        };
        self.change(command).await.map(drop)
    }
}
