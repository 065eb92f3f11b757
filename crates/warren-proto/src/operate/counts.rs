//! Counters of single channels and exchanges, for listings.

use crate::counters::counters;
use crate::generated::operate::{ChannelCounts as WireCounts, ExchangeFlow as WireFlow};

counters! {
    /// A channel's traffic counters.
    ChannelCounts as WireCounts {
        /// Messages published.
        publish,
        /// Messages confirmed.
        confirm,
        /// Unroutable messages that were returned.
        return_unroutable,
        /// Unroutable messages that were dropped.
        drop_unroutable,
        /// Deliveries to consumers that acknowledge.
        deliver,
        /// Deliveries with automatic acknowledgement.
        deliver_no_ack,
        /// Messages fetched by `basic.get` with manual acknowledgement.
        get,
        /// Messages fetched by `basic.get` with automatic acknowledgement.
        get_no_ack,
        /// A `basic.get` that found nothing.
        get_empty,
        /// Of the deliveries and gets, those flagged `redelivered`.
        redeliver,
        /// Messages acknowledged.
        ack,
    }
}

/// Messages that passed an exchange.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExchangeFlow {
    /// The exchange's virtual host.
    pub vhost: String,
    /// The exchange's name; empty for the default exchange.
    pub name: String,
    /// Messages published to it.
    pub publish_in: u64,
    /// Queues that they were routed to, counted once for each message and queue.
    pub publish_out: u64,
    /// Of `publish_in`, those of the last `recent_ms`.
    pub recent_in: u64,
    /// Of `publish_out`, those of the last `recent_ms`.
    pub recent_out: u64,
    /// Milliseconds.
    pub recent_ms: u64,
}

impl ExchangeFlow {
    pub(super) fn to_wire(&self) -> WireFlow {
        let Self { vhost, name, publish_in, publish_out, recent_in, recent_out, recent_ms } = self.clone();
        WireFlow { vhost, name, publish_in, publish_out, recent_in, recent_out, recent_ms }
    }

    pub(super) fn from_wire(flow: WireFlow) -> Self {
        let WireFlow { vhost, name, publish_in, publish_out, recent_in, recent_out, recent_ms } = flow;
        Self { vhost, name, publish_in, publish_out, recent_in, recent_out, recent_ms }
    }
}
