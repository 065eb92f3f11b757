//! The state of a rolling upgrade.

use std::collections::BTreeMap;

objects! {
    /// The log formats that a cluster uses and supports.
    pub struct UpgradeStatus {
        /// The newest log format that the cluster may write.
        pub enabled_format: u32,
        /// The newest log format that the queried node supports.
        pub supported_format: u32,
        /// Whether an operator holds the cluster on its enabled format.
        pub held: bool,
        /// Whether the queried node can still return to a release that supports only the enabled format.
        pub downgrade_possible: bool,
        /// The log format that each node has announced, by node name. A hold lowers it.
        pub nodes: BTreeMap<String, u32>,
        /// The addresses that have read the queried node's metrics with names without a login in the last hour. They
        /// need one once the upgrade is final.
        pub anonymous_scrapers: Vec<String>,
    }
}
