//! Parked messages: those that the broker can neither deliver nor forward.

objects! {
    /// A queue that has parked messages.
    pub struct ParkedQueue {
        /// The virtual host.
        pub vhost: String,
        /// The queue's name.
        pub name: String,
        /// Whether the queue is gone, for example because it has expired.
        pub deleted: bool,
        /// The parked messages, by cause.
        pub parked: Vec<ParkedMessages>,
    }

    /// The messages of a queue that are parked for one cause.
    pub struct ParkedMessages {
        /// `delivery_limit`, `at_least_once`, `unroutable`, `refused`, `cycle`, `shovel_returned` or `shovel_filtered`.
        pub cause: String,
        /// A clause that explains the cause.
        pub description: String,
        /// Whether the messages are evicted before they would block a publisher.
        pub evictable: bool,
        /// Number of messages.
        pub messages: u64,
        /// The total size of their bodies.
        pub bytes: u64,
    }
}
