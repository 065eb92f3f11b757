//! Counters and their rates.

objects! {
    /// A metric's rate of change, and its history if the request asked for it.
    pub struct Rate {
        /// Change per second, as a weighted mean over the last ten seconds.
        pub rate: f64,
        /// Past values, newest first.
        pub samples?: Vec<Sample>,
        /// The mean of the samples.
        pub avg?: f64,
        /// Change per second between the oldest and the newest sample.
        pub avg_rate?: f64,
    }

    /// A past value of a metric.
    pub struct Sample {
        /// The value.
        pub sample: u64,
        /// The time of the sample, as Unix time in milliseconds.
        pub timestamp: u64,
    }

    /// Message counters. Each kind of object has only the counters that apply to it.
    pub struct MessageStats {
        /// Messages published.
        pub publish?: u64,
        /// The rate of change of `publish`.
        pub publish_details?: Rate,
        /// Messages published to an exchange.
        pub publish_in?: u64,
        /// The rate of change of `publish_in`.
        pub publish_in_details?: Rate,
        /// Messages that an exchange routed to queues, counted once per queue.
        pub publish_out?: u64,
        /// The rate of change of `publish_out`.
        pub publish_out_details?: Rate,
        /// Messages confirmed to publishers.
        pub confirm?: u64,
        /// The rate of change of `confirm`.
        pub confirm_details?: Rate,
        /// Unroutable messages returned to publishers.
        pub return_unroutable?: u64,
        /// The rate of change of `return_unroutable`.
        pub return_unroutable_details?: Rate,
        /// Unroutable messages dropped.
        pub drop_unroutable?: u64,
        /// The rate of change of `drop_unroutable`.
        pub drop_unroutable_details?: Rate,
        /// Messages delivered to consumers with manual acknowledgement.
        pub deliver?: u64,
        /// The rate of change of `deliver`.
        pub deliver_details?: Rate,
        /// Messages delivered to consumers with automatic acknowledgement.
        pub deliver_no_ack?: u64,
        /// The rate of change of `deliver_no_ack`.
        pub deliver_no_ack_details?: Rate,
        /// Messages fetched by `basic.get` with manual acknowledgement.
        pub get?: u64,
        /// The rate of change of `get`.
        pub get_details?: Rate,
        /// Messages fetched by `basic.get` with automatic acknowledgement.
        pub get_no_ack?: u64,
        /// The rate of change of `get_no_ack`.
        pub get_no_ack_details?: Rate,
        /// Number of `basic.get` calls that found the queue empty.
        pub get_empty?: u64,
        /// The rate of change of `get_empty`.
        pub get_empty_details?: Rate,
        /// The sum of `deliver`, `deliver_no_ack`, `get` and `get_no_ack`.
        pub deliver_get?: u64,
        /// The rate of change of `deliver_get`.
        pub deliver_get_details?: Rate,
        /// Messages redelivered.
        pub redeliver?: u64,
        /// The rate of change of `redeliver`.
        pub redeliver_details?: Rate,
        /// Messages acknowledged by consumers.
        pub ack?: u64,
        /// The rate of change of `ack`.
        pub ack_details?: Rate,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub disk_reads?: u64,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub disk_reads_details?: Rate,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub disk_writes?: u64,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub disk_writes_details?: Rate,
    }

    /// How often connections, channels and queues are created and removed.
    pub struct ChurnRates {
        /// Connections opened.
        pub connection_created: u64,
        /// The rate of change of `connection_created`.
        pub connection_created_details: Rate,
        /// Connections closed.
        pub connection_closed: u64,
        /// The rate of change of `connection_closed`.
        pub connection_closed_details: Rate,
        /// Channels opened.
        pub channel_created: u64,
        /// The rate of change of `channel_created`.
        pub channel_created_details: Rate,
        /// Channels closed.
        pub channel_closed: u64,
        /// The rate of change of `channel_closed`.
        pub channel_closed_details: Rate,
        /// Queue declarations, including those of existing queues.
        pub queue_declared: u64,
        /// The rate of change of `queue_declared`.
        pub queue_declared_details: Rate,
        /// Queues created.
        pub queue_created: u64,
        /// The rate of change of `queue_created`.
        pub queue_created_details: Rate,
        /// Queues deleted.
        pub queue_deleted: u64,
        /// The rate of change of `queue_deleted`.
        pub queue_deleted_details: Rate,
    }
}

impl Rate {
    /// Creates a rate without history.
    #[must_use]
    pub fn new(rate: f64) -> Self {
        Self { rate, ..Self::default() }
    }
}
