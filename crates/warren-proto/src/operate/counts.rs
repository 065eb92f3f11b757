//! Per-channel counters, for listings.

use crate::counters::counters;
use crate::generated::operate as wire;

counters! {
    /// A channel's traffic counters.
    ChannelCounts in wire {
        /// Messages published.
        publish,
        /// Messages confirmed.
        confirm,
        /// Unroutable messages that were returned.
        return_unroutable,
        /// Unroutable messages that were dropped.
        drop_unroutable,
        /// Deliveries with manual acknowledgement.
        deliver,
        /// Deliveries with automatic acknowledgement.
        deliver_no_ack,
        /// Messages fetched by `basic.get` with manual acknowledgement.
        get,
        /// Messages fetched by `basic.get` with automatic acknowledgement.
        get_no_ack,
        /// `basic.get` calls on an empty queue.
        get_empty,
        /// Deliveries and gets with the `redelivered` flag.
        redeliver,
        /// Messages acknowledged.
        ack,
        /// Routed messages, counted once per destination queue.
        routed,
    }
}
