//! Implements the operator interface for settings on top of the catalogue.

use async_trait::async_trait;
use warren_catalogue::hash_password;
use warren_proto::catalogue::Command;
use warren_proto::operate::OperatorRequest;

use super::Operator;
use super::admin::{
    AdminError, LogFormats, ParameterRecord, Settings, TopicPermissionRecord, UserLimits, VhostLimits,
    VhostMetadata,
};
use crate::cluster::requests::CATALOGUE_SYNC_TIMEOUT;
use crate::random::random;

#[async_trait]
impl Settings for Operator {
    fn vhost_metadata(&self, vhost: &str) -> Option<VhostMetadata> {
        let stored = || self.broker.catalogue().read().vhost_metadata(vhost).cloned();
        self.broker.with_default_queue_type(vhost).or_else(stored)
    }

    fn vhost_limits(&self, vhost: &str) -> VhostLimits {
        self.broker.catalogue().read().vhost_limits(vhost)
    }

    fn user_limits(&self, user: &str) -> UserLimits {
        self.broker.catalogue().read().user_limits(user)
    }

    fn topic_permissions(&self) -> Vec<TopicPermissionRecord> {
        self.broker.catalogue().read().topic_permissions().cloned().collect()
    }

    fn parameters(&self) -> Vec<ParameterRecord> {
        self.broker.catalogue().read().parameters().cloned().collect()
    }

    fn global_parameter(&self, name: &str) -> Option<String> {
        self.broker.catalogue().read().global_parameter(name).map(str::to_owned)
    }

    fn log_formats(&self) -> LogFormats {
        let catalogue = self.broker.catalogue().read();
        let announced = catalogue.nodes().map(|node| (node.name.clone(), node.log_format)).collect();
        LogFormats { enabled: catalogue.enabled_log_format(), announced }
    }

    fn hash_password(&self, password: &str) -> Option<String> {
        random::<4>().ok().map(|salt| hash_password(salt, password.as_bytes()))
    }

    async fn set_vhost_metadata(&self, vhost: &str, metadata: VhostMetadata) -> Result<(), AdminError> {
        self.change(Command::SetVhostMetadata { vhost: vhost.to_owned(), metadata }).await.map(drop)
    }

    async fn set_vhost_limits(&self, vhost: &str, limits: VhostLimits) -> Result<(), AdminError> {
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
    }

    async fn set_user_limits(&self, user: &str, limits: UserLimits) -> Result<(), AdminError> {
        self.change(Command::SetUserLimits { user: user.to_owned(), limits }).await.map(drop)
    }

    async fn set_topic_permissions(&self, record: TopicPermissionRecord) -> Result<bool, AdminError> {
        self.change(Command::SetTopicPermissions(record)).await
    }

    async fn clear_topic_permissions(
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

    async fn set_parameter(&self, record: ParameterRecord) -> Result<bool, AdminError> {
        self.change(Command::SetParameter(record)).await
    }

    async fn clear_parameter(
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
