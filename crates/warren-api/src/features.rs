//! RabbitMQ's feature flags and deprecated features.

objects! {
    /// A RabbitMQ feature flag.
    pub struct FeatureFlag {
        /// The flag's name.
        pub name: String,
        /// Included for compatibility with RabbitMQ. Always empty.
        pub desc: String,
        /// Included for compatibility with RabbitMQ. Always empty.
        pub doc_url: String,
        /// The flag's state. Always `enabled`.
        pub state: String,
        /// The flag's stability: `required` or `stable`.
        pub stability: String,
        /// The flag's requirement level: `hard` or `none`.
        pub require_level: String,
        /// The support level for experimental flags. Always `unsupported`.
        pub experiment_level: String,
        /// Included for compatibility with RabbitMQ. Always empty.
        pub callbacks: Vec<String>,
        /// The component that provides the flag. Always `rabbit`.
        pub provided_by: String,
    }

    /// A feature that RabbitMQ has deprecated and that Warren supports.
    pub struct DeprecatedFeature {
        /// The feature's name.
        pub name: String,
        /// Included for compatibility with RabbitMQ. Always empty.
        pub desc: String,
        /// The URL of RabbitMQ's deprecation announcement.
        pub doc_url: String,
        /// The feature's state. Always `permitted_by_default`.
        pub state: String,
        /// The deprecation phase. Always `permitted_by_default`.
        pub deprecation_phase: String,
        /// The component that provides the feature. Always `rabbit`.
        pub provided_by: String,
    }
}
