//! Message groups.

objects! {
    /// The message groups of a queue that match a query.
    pub struct GroupList {
        /// Where the group key comes from, such as `header:tenant`.
        pub group_by: String,
        /// Number of groups in the queue.
        pub total: u64,
        /// Number of groups that match the query.
        pub matching: u64,
        /// Messages that have yet to be assigned to groups, after a change of `group_by` or of the leader.
        pub messages_ungrouped: u64,
        /// The first matching groups.
        pub items: Vec<Group>,
    }

    /// A message group. It exists while it has messages, is paused or held, or has overrides.
    pub struct Group {
        /// The group's key, with invalid UTF-8 replaced. Empty for the messages without a key.
        pub key: String,
        /// The exact key, in base64.
        pub key_base64: String,
        /// `running`, `paused` by an operator, or `held` after one of its messages failed.
        pub state: String,
        /// Messages ready for delivery.
        pub messages_ready: u64,
        /// Messages delivered but not yet acknowledged.
        pub messages_unacknowledged: u64,
        /// Messages that wait for a retry.
        pub messages_delayed: u64,
        /// The time since the oldest ready message arrived, in milliseconds. Null if no message is ready.
        pub oldest_message_age_ms: Option<u64>,
        /// Maximum number of unacknowledged messages. 0 means no limit.
        pub concurrency: u32,
        /// Maximum number of deliveries per second. Null if there is no limit.
        pub rate: Option<f64>,
        /// Maximum number of ready messages. Null if there is no limit.
        pub max_length: Option<u64>,
        /// The limits that an operator has set for this group.
        pub overrides: GroupOverrides,
    }

    /// The limits that an operator has set for one group. A limit is null if the queue's limit applies.
    pub struct GroupOverrides {
        /// Maximum number of unacknowledged messages. 0 means no limit.
        pub concurrency: Option<u32>,
        /// Maximum number of deliveries per second.
        pub rate: Option<f64>,
        /// Maximum number of ready messages.
        pub max_length: Option<u64>,
    }

    /// Selects a message group. Either `key` or `key_base64` is required.
    pub struct GroupRequest {
        /// The group's key. An empty key selects the messages without a key.
        pub key?: String,
        /// The group's key in base64, for a key that is not UTF-8.
        pub key_base64?: String,
    }

    /// Names the message group to purge. One of `key` and `key_base64` must be set.
    pub struct GroupPurgeRequest {
        /// The group's key. An empty key selects the messages without a key.
        pub key?: String,
        /// The group's key in base64, for a key that is not UTF-8.
        pub key_base64?: String,
        /// The position to resume a plan from. Pass the `next` value of the previous response.
        pub from?: u64,
    }

    /// Replaces all overrides of a message group. A limit that is null or absent reverts to the queue's limit.
    pub struct GroupLimitsRequest {
        /// The group's key. An empty key selects the messages without a key.
        pub key?: String,
        /// The group's key in base64, for a key that is not UTF-8.
        pub key_base64?: String,
        /// Maximum number of unacknowledged messages. 0 means no limit.
        pub concurrency?: u32,
        /// Maximum number of deliveries per second, from 0.000001 to one billion.
        pub rate?: f64,
        /// Maximum number of ready messages.
        pub max_length?: u64,
    }

    /// The result of purging a message group.
    pub struct GroupPurgeResult {
        /// Number of messages removed.
        pub purged: u64,
        /// The purge's ID in the queue's history, which a replay takes as `operation`. Absent if it has no entries.
        pub operation?: u64,
        /// The value to pass as `from` in the next request of a plan. Absent when the purge is complete.
        pub next?: u64,
    }
}
