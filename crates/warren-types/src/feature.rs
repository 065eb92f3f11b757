//! The features that need a log format. The catalogue decides which of them a cluster may use.

/// A feature that older releases would misread or apply differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Several commands in one entry of the metadata log.
    CommandBatches,
    /// Declarations that name shards to avoid.
    ShardAvoidance,
    /// The policy keys for deduplication.
    DeduplicationPolicies,
    /// AMQP 1.0 messages, credit and filters.
    Amqp10,
    /// Chunks, producer sequences and stored offsets.
    StreamProtocol,
    /// Converting streams to segment files.
    StreamSegments,
    /// The epochs and positions of a stream's producers, consumer groups and shovels.
    StreamOwners,
    /// Declaring the event exchange.
    EventExchange,
    /// Message groups, delivery rates, message keys, scheduled messages, pausing and durable retry delays.
    Groups,
    /// Adding shards to a running cluster.
    AddShards,
    /// Purging the scheduled messages of a queue.
    ScheduledPurge,
    /// Replication to or from another cluster.
    Standby,
    /// Recording the time of a backup on a cluster that is not a primary.
    LocalBackupTime,
    /// Resuming a standby's copy, checking its primary's logs, and keeping the cuts of promotions.
    StandbyHistory,
    /// Body files in the store, and packed entries in snapshots.
    BodyFiles,
    /// Links that store their permissions, which older releases would run as an administrator.
    LinkGrants,
    /// Recording which user declared a queue.
    QueueDeclarers,
    /// Storing a dead letter's failed deliveries in a header, which older releases would pass to consumers.
    DeadLetterFailures,
    /// Policies and hash exchanges that select the same queues as RabbitMQ's.
    RabbitMqRouting,
    /// Moving a leader whose queues have ranked consumers, requeued messages or out-of-order expiries.
    Takeover,
    /// Setting several policies atomically.
    PolicySets,
    /// The virtual host limits `max-bytes` and `max-publish-rate`.
    PublishLimits,
    /// Keeping removed messages and deleted queues.
    History,
    /// Searches that ignore case. An older leader would match case, and an erasure would then miss entries.
    IgnoreCase,
    /// Lowering a delivered mark before a planned change of leader.
    Unreserve,
    /// Commands with preconditions, and a shard's record of the queues that it has decided to delete.
    Preconditions,
    /// Leaving the broker's own queues out of `max-queues`.
    InternalQueuesExempt,
    /// Several hosts of transient queues on one node.
    Slots,
    /// Altering a queue, and recording that its messages of several priorities share a lane.
    QueueAlterations,
    /// Pinned histories, message origins, the IDs of purges, and histories that outlast their policy.
    ExactReplays,
    /// Keeping a message that cannot be delivered or forwarded in its queue's history.
    Parking,
    /// A durable queue for a shovel from an exchange, and a stored count for `src-delete-after`.
    ShovelQueues,
    /// Routing a delayed message that matches nothing yet when it is due.
    LateRouting,
    /// MQTT sessions without a default maximum age.
    UnlimitedSessions,
    /// The deduplication plugin's scope as the default for its argument.
    PluginDeduplication,
    /// A secret that a cluster without credentials generates for itself.
    ClusterSecret,
    /// A login by default for the metrics that have names.
    PrivateMetrics,
    /// Recording that a link's external owner is an administrator.
    LinkAdministrators,
    /// Transferring an MQTT session to the user who has resumed it.
    SessionOwners,
    /// A previous password that stays valid for a time.
    PasswordRotation,
}

/// How a feature treats a member that has not announced its format yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unannounced {
    /// Clients depend on the feature, so adding a node must not interrupt it.
    Ignore,
    /// The feature can wait until the member has started.
    Await,
}

impl Feature {
    /// Returns the log format that introduced the feature.
    #[must_use]
    pub const fn log_format(self) -> u32 {
        self.row().0
    }

    /// Returns whether the feature waits for members that have not announced their format yet.
    #[must_use]
    pub fn awaits_unannounced(self) -> bool {
        self.row().1 == Unannounced::Await
    }

    /// Replicas consult some rows when they apply a command, so a released row must never change.
    const fn row(self) -> (u32, Unannounced) {
        match self {
            Self::CommandBatches | Self::ShardAvoidance => (1, Unannounced::Await),
            Self::DeduplicationPolicies => (2, Unannounced::Ignore),
            Self::Amqp10 => (4, Unannounced::Ignore),
            Self::StreamProtocol => (5, Unannounced::Ignore),
            Self::StreamSegments => (5, Unannounced::Await),
            Self::StreamOwners | Self::LinkGrants => (10, Unannounced::Ignore),
            Self::EventExchange => (6, Unannounced::Ignore),
            Self::Groups => (7, Unannounced::Ignore),
            Self::ScheduledPurge | Self::PolicySets => (10, Unannounced::Ignore),
            Self::PublishLimits | Self::History => (10, Unannounced::Ignore),
            Self::ExactReplays => (11, Unannounced::Ignore),
            Self::Unreserve | Self::Preconditions | Self::InternalQueuesExempt => (11, Unannounced::Ignore),
            Self::Slots => (11, Unannounced::Await),
            Self::IgnoreCase => (11, Unannounced::Ignore),
            Self::AddShards => (8, Unannounced::Await),
            Self::QueueAlterations => (11, Unannounced::Ignore),
            Self::Standby => (9, Unannounced::Await),
            Self::LocalBackupTime => (11, Unannounced::Await),
            Self::StandbyHistory | Self::BodyFiles => (10, Unannounced::Ignore),
            Self::QueueDeclarers | Self::DeadLetterFailures | Self::RabbitMqRouting | Self::Takeover => {
                (10, Unannounced::Ignore)
            }
            Self::Parking => (12, Unannounced::Ignore),
            Self::ShovelQueues => (12, Unannounced::Ignore),
            Self::LateRouting => (12, Unannounced::Ignore),
            Self::UnlimitedSessions => (12, Unannounced::Ignore),
            Self::PluginDeduplication => (12, Unannounced::Ignore),
            Self::ClusterSecret => (12, Unannounced::Await),
            Self::PrivateMetrics | Self::LinkAdministrators => (12, Unannounced::Ignore),
            Self::SessionOwners => (12, Unannounced::Ignore),
            Self::PasswordRotation => (12, Unannounced::Ignore),
        }
    }
}
