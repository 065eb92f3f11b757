//! Settings that only operators manage: virtual host metadata, limits, topic permissions and parameters.

pub use warren_catalogue::{LOG_FORMAT, UPGRADE_HOLD};
pub use warren_proto::catalogue::{
    ParameterRecord, TopicPermissionRecord, UserLimits, VhostLimits, VhostMetadata,
};

/// The log formats of a cluster.
#[derive(Debug, Default)]
pub struct LogFormats {
    /// The newest format that the cluster may write.
    pub enabled: u32,
    /// Each member's name, and the format that it has announced.
    pub announced: Vec<(String, u32)>,
}
