//! The features that need the newest log format. The catalogue decides which of them a cluster may use.

/// A feature that the previous release would misread or apply differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Keeping a message that cannot be delivered or forwarded in its queue's history.
    Parking,
    /// Preconditions on the definitions that an operator's plan depends on.
    Plans,
    /// A durable queue for a shovel from an exchange, and a stored count for `src-delete-after`.
    ShovelQueues,
    /// Routing a delayed message that matches nothing yet when it is due.
    LateRouting,
    /// Recording in a history which queues have received a dead letter.
    DeadLetterQueues,
    /// Changing the number of copies of the cluster or of a shard, and recording decisions about placement.
    Copies,
    /// MQTT sessions without a default maximum age.
    UnlimitedSessions,
    /// The deduplication plugin's scope as the default for its argument.
    PluginDeduplication,
    /// A secret that a cluster without credentials generates for itself.
    ClusterSecret,
    /// Restarting a shard from one of its copies.
    ShardRecovery,
    /// A login by default for the metrics that have names.
    PrivateMetrics,
    /// Recording that a link's external owner is an administrator.
    LinkAdministrators,
    /// Transferring an MQTT session to the user who has resumed it.
    SessionOwners,
    /// A previous password that stays valid for a time.
    PasswordRotation,
    /// Marking a message that has the time at which the broker received it.
    Interceptors,
    /// The policy key `member-placement-tag`.
    PlacementTags,
    /// Delivering a message before its record is committed.
    EarlyDelivery,
    /// Sending an MQTT client its PUBCOMP before the session log records that the message is published.
    EarlyPubcomp,
}

impl Feature {
    /// Returns the log format that introduced the feature. Replicas consult it when they apply a command, so it must never
    /// change after a release.
    #[must_use]
    pub const fn log_format(self) -> u32 {
        match self {
            Self::Parking
            | Self::Plans
            | Self::ShovelQueues
            | Self::LateRouting
            | Self::DeadLetterQueues
            | Self::Copies
            | Self::UnlimitedSessions
            | Self::PluginDeduplication
            | Self::ClusterSecret
            | Self::ShardRecovery
            | Self::PrivateMetrics
            | Self::LinkAdministrators
            | Self::SessionOwners
            | Self::PasswordRotation
            | Self::Interceptors
            | Self::PlacementTags
            | Self::EarlyDelivery
            | Self::EarlyPubcomp => 12,
        }
    }

    /// Returns whether the feature waits for members that have not announced their format yet. Clients depend on the
    /// other features, so adding a node must not interrupt those.
    #[must_use]
    pub fn awaits_unannounced(self) -> bool {
        self == Self::ClusterSecret
    }
}
