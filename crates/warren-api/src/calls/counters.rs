//! Calls for the traffic counters of a node's clients.

use warren_types::rates::{PERIOD_MS, rescale};

/// Defines a struct of counters, with addition and subtraction.
macro_rules! counters {
    ($(#[$doc:meta])* $name:ident { $($(#[$what:meta])* $field:ident,)* }) => {
        call_types! {
            $(#[$doc])*
            #[derive(Copy, Eq)]
            pub struct $name {
                $($(#[$what])* pub $field: u64,)*
            }
        }

        impl $name {
            /// The number of counters.
            pub const COUNT: usize = [$(stringify!($field)),*].len();

            /// Returns the counters in the order of their fields.
            #[must_use]
            pub fn to_array(self) -> [u64; $name::COUNT] {
                [$(self.$field),*]
            }

            /// The inverse of [`Self::to_array`].
            #[must_use]
            pub fn from_array(values: [u64; $name::COUNT]) -> Self {
                let [$($field),*] = values;
                Self { $($field),* }
            }

            /// Converts the increases in `period_ms` to rates that can be added.
            #[must_use]
            pub fn rescaled(self, period_ms: u64) -> Self {
                Self { $($field: warren_types::rates::rescale(self.$field, period_ms),)* }
            }

            /// Returns the increase in each counter since `earlier`.
            #[must_use]
            pub fn since(self, earlier: Self) -> Self {
                Self { $($field: self.$field.saturating_sub(earlier.$field),)* }
            }

            /// Adds two sets of counters.
            #[must_use]
            pub fn saturating_add(self, other: Self) -> Self {
                Self { $($field: self.$field.saturating_add(other.$field),)* }
            }
        }
    };
}

call_types! {
    /// Gets the traffic counters of a node's clients.
    pub struct GetFlow {}

    /// Traffic counters of a node's clients.
    #[derive(Copy, Eq)]
    pub struct Flow {
        /// The totals since the node started.
        pub total: Traffic,
        /// The current rates, as increases per `recent_ms` milliseconds.
        pub recent: Traffic,
        /// The period of `recent`, in milliseconds.
        pub recent_ms: u64,
        /// The actual increase in the last few seconds.
        pub increase: Traffic,
    }

    /// Gets the publish counters of a node's clients for each exchange.
    pub struct GetExchangeFlows {
        /// Only those of the exchange with this virtual host and name. Release 0.4.0 ignores the filter.
        pub exchange: Option<(String, String)>,
    }

    /// An exchange's publish counters.
    #[derive(Eq)]
    pub struct ExchangeFlow {
        /// The exchange's virtual host.
        pub vhost: String,
        /// The exchange's name; empty for the default exchange.
        pub name: String,
        /// Messages published to the exchange.
        pub publish_in: u64,
        /// Messages routed out of the exchange, counted once per destination queue.
        pub publish_out: u64,
        /// The current rate of `publish_in`, per `recent_ms` milliseconds.
        pub recent_in: u64,
        /// The current rate of `publish_out`, per `recent_ms` milliseconds.
        pub recent_out: u64,
        /// The period that `recent_in` and `recent_out` cover, in milliseconds.
        pub recent_ms: u64,
        /// Messages confirmed to their publishers.
        pub confirmed: u64,
        /// Unroutable messages that were returned.
        pub returned: u64,
        /// Unroutable messages that were dropped.
        pub dropped: u64,
    }

    /// Gets the counters of a node's clients for each virtual host.
    pub struct GetVhostFlows {
        /// Only those of this virtual host. Release 0.4.0 ignores the filter.
        pub vhost: Option<String>,
    }

    /// The counters of a virtual host's connections, including closed ones.
    #[derive(Eq)]
    pub struct VhostFlow {
        /// The virtual host.
        pub vhost: String,
        /// The message counters.
        pub total: ChannelCounts,
        /// The current rate of `total`, per `sockets.recent_ms` milliseconds.
        pub recent: ChannelCounts,
        /// The bytes transferred.
        pub sockets: SocketStats,
    }

    /// Bytes transferred on a connection's socket, excluding TLS overhead.
    #[derive(Copy, Eq)]
    pub struct SocketStats {
        /// Bytes received from the client.
        pub received: u64,
        /// Number of socket reads.
        pub reads: u64,
        /// Bytes written to the socket.
        pub sent: u64,
        /// Number of socket writes.
        pub writes: u64,
        /// Bytes waiting to be sent to the client.
        pub waiting: u64,
        /// The current rate of `received`, per `recent_ms` milliseconds.
        pub recent_received: u64,
        /// The current rate of `sent`, per `recent_ms` milliseconds.
        pub recent_sent: u64,
        /// The period of the recent counts, in milliseconds.
        pub recent_ms: u64,
    }
}

impl Flow {
    /// Adds another node's traffic.
    pub fn add_node(&mut self, other: &Self) {
        self.total = self.total.saturating_add(other.total);
        self.recent =
            self.recent.rescaled(self.recent_ms).saturating_add(other.recent.rescaled(other.recent_ms));
        self.recent_ms = PERIOD_MS;
        self.increase = self.increase.saturating_add(other.increase);
    }
}

impl ExchangeFlow {
    /// Adds another node's traffic of the same exchange.
    pub fn add_node(&mut self, other: &Self) {
        let add = |own, others| rescale(own, self.recent_ms).saturating_add(rescale(others, other.recent_ms));
        let (recent_in, recent_out) =
            (add(self.recent_in, other.recent_in), add(self.recent_out, other.recent_out));
        (self.recent_in, self.recent_out, self.recent_ms) = (recent_in, recent_out, PERIOD_MS);
        self.publish_in += other.publish_in;
        self.publish_out += other.publish_out;
        self.confirmed += other.confirmed;
        self.returned += other.returned;
        self.dropped += other.dropped;
    }
}

impl VhostFlow {
    /// Adds the traffic of another node or virtual host.
    pub fn include(&mut self, other: &Self) {
        let rates = |flow: &Self| flow.recent.rescaled(flow.sockets.recent_ms);
        self.recent = rates(self).saturating_add(rates(other));
        self.total = self.total.saturating_add(other.total);
        self.sockets = self.sockets.saturating_add(other.sockets);
    }
}

impl SocketStats {
    /// Adds the counts of another socket.
    #[must_use]
    pub fn saturating_add(self, other: Self) -> Self {
        Self {
            received: self.received.saturating_add(other.received),
            reads: self.reads.saturating_add(other.reads),
            sent: self.sent.saturating_add(other.sent),
            writes: self.writes.saturating_add(other.writes),
            waiting: self.waiting.saturating_add(other.waiting),
            recent_received: rescale(self.recent_received, self.recent_ms)
                .saturating_add(rescale(other.recent_received, other.recent_ms)),
            recent_sent: rescale(self.recent_sent, self.recent_ms)
                .saturating_add(rescale(other.recent_sent, other.recent_ms)),
            recent_ms: PERIOD_MS,
        }
    }
}

counters! {
    /// Counts of client operations.
    Traffic {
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

counters! {
    /// A channel's traffic counters.
    ChannelCounts {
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

counters! {
    /// A node's disk activity.
    DiskCounts {
        /// Reads from files, including those that the page cache served.
        reads,
        /// Bytes read from the disk.
        read_bytes,
        /// Bytes written to the disk.
        written_bytes,
        /// Writes to the log, each of which is synced.
        syncs,
        /// The total duration of those writes and syncs, in microseconds.
        sync_us,
    }
}
