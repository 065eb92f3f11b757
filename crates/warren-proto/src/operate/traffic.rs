//! Traffic counters of a node's clients, for listings and metrics.

use crate::convert::OmitDefault;
use crate::counters::counters;
use crate::generated::operate as wire;

/// Traffic counters of a node's clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flow {
    /// The totals since the node started.
    pub total: Traffic,
    /// The increase over the last `recent_ms` milliseconds.
    pub recent: Traffic,
    /// The period that `recent` covers, in milliseconds.
    pub recent_ms: u64,
}

counters! {
    /// Counts of client operations.
    Traffic in wire {
        /// Messages that clients have published.
        publish,
        /// Messages that were confirmed to publishers that asked for confirms.
        confirm,
        /// Unroutable messages that were returned to their publishers.
        return_unroutable,
        /// Unroutable messages that were dropped because they were not mandatory.
        drop_unroutable,
        /// Delayed messages that still matched no queue when they were due.
        drop_delayed_unroutable,
        /// Routed messages, counted once per destination queue.
        routed,
        /// Connections that were opened.
        connection_created,
        /// Connections that were closed.
        connection_closed,
        /// Channels that were opened.
        channel_created,
        /// Channels that were closed.
        channel_closed,
        /// Queue declarations, including those of queues that already existed.
        queue_declared,
        /// Queues that were created.
        queue_created,
        /// Queues that were deleted.
        queue_deleted,
        /// Abandoned MQTT sessions that were evicted because a node was low on disk space.
        evict_session_disk,
        /// Abandoned MQTT sessions that were evicted because their virtual host was close to `max-bytes`.
        evict_session_max_bytes,
        /// The messages of evicted MQTT sessions.
        evict_session_messages,
        /// Dead letters that were dropped because they would have formed a cycle.
        drop_cycle,
        /// Dead letters that were dropped because they were unroutable.
        drop_dead_unroutable,
        /// Dead letters that were dropped because the destination queue rejected them.
        drop_dead_refused,
        /// Messages that were dropped at the delivery limit, in queues that neither dead-letter nor park them.
        drop_undeliverable,
        /// History entries that were dropped early because a node was low on disk space.
        drop_history_disk,
        /// History entries that were dropped early because their virtual host had reached `max-bytes`.
        drop_history_max_bytes,
        /// History entries that were dropped early because their index needed too much memory.
        drop_history_index_size,
        /// Messages that were parked.
        parked,
        /// Parked messages that were evicted because a node was low on disk space.
        evict_parked_disk,
        /// Parked messages that were evicted because their virtual host had reached `max-bytes`.
        evict_parked_max_bytes,
        /// Parked messages that were evicted because their index needed too much memory.
        evict_parked_index_size,
        /// Parked messages that were erased under `parked-ttl` or `parked-max-bytes`.
        drop_parked_limit,
    }
}

wire_structs! { Flow <=> wire::Flow { total via OmitDefault, recent via OmitDefault, recent_ms } }
