//! Settings that only operators manage: virtual host metadata, limits, topic permissions and parameters.

use async_trait::async_trait;
pub use warren_catalogue::{LOG_FORMAT, UPGRADE_HOLD};
pub use warren_proto::catalogue::{
    ParameterRecord, TopicPermissionRecord, UserLimits, VhostLimits, VhostMetadata,
};

use super::AdminError;

/// The log formats of a cluster.
#[derive(Debug, Default)]
pub struct LogFormats {
    /// The newest format that the cluster may write.
    pub enabled: u32,
    /// Each member's name, and the format that it has announced.
    pub announced: Vec<(String, u32)>,
}

/// The operator interface for settings.
#[async_trait]
pub trait Settings: Send + Sync {
    /// Returns a virtual host's metadata, or `None` if the virtual host does not exist.
    fn vhost_metadata(&self, vhost: &str) -> Option<VhostMetadata>;
    /// A vhost's limits.
    fn vhost_limits(&self, vhost: &str) -> VhostLimits;
    /// A user's limits.
    fn user_limits(&self, user: &str) -> UserLimits;
    /// All topic permissions.
    fn topic_permissions(&self) -> Vec<TopicPermissionRecord>;
    /// All parameters, global ones first.
    fn parameters(&self) -> Vec<ParameterRecord>;
    /// The value of one global parameter, in JSON.
    fn global_parameter(&self, name: &str) -> Option<String>;
    /// The log formats of the cluster and its members.
    fn log_formats(&self) -> LogFormats;
    /// Hashes a password with a new salt. Returns `None` if the random number generator fails.
    fn hash_password(&self, password: &str) -> Option<String>;
    /// Sets a vhost's metadata.
    async fn set_vhost_metadata(&self, vhost: &str, metadata: VhostMetadata) -> Result<(), AdminError>;
    /// Sets a vhost's limits.
    async fn set_vhost_limits(&self, vhost: &str, limits: VhostLimits) -> Result<(), AdminError>;
    /// Sets a user's limits.
    async fn set_user_limits(&self, user: &str, limits: UserLimits) -> Result<(), AdminError>;
    /// Sets a user's topic permissions for an exchange. Returns true if the user had none for that exchange
    /// before.
    async fn set_topic_permissions(&self, record: TopicPermissionRecord) -> Result<bool, AdminError>;
    /// Removes the user's topic permissions, for one exchange or all.
    async fn clear_topic_permissions(
        &self,
        user: &str,
        vhost: &str,
        exchange: Option<&str>,
    ) -> Result<(), AdminError>;
    /// Creates or updates a parameter, and returns whether it is new.
    async fn set_parameter(&self, record: ParameterRecord) -> Result<bool, AdminError>;
    /// Deletes a parameter.
    async fn clear_parameter(
        &self,
        vhost: Option<&str>,
        component: &str,
        name: &str,
    ) -> Result<(), AdminError>;
}
