//! The summary of the cluster's health that the management UI shows on every page.

use crate::problems::Problem;
use crate::stats::Rate;

objects! {
    /// A summary of the cluster's health.
    pub struct ClusterHealth {
        /// The cluster's name.
        pub cluster: String,
        /// The cluster's role, if it has ever been paired: `primary`, `standby`, `yielding` or `fenced`.
        pub role?: String,
        /// The worst state among `reasons`: `healthy`, `degraded` or `failing`.
        pub state: String,
        /// The problems that make the cluster degraded or failing, worst first.
        pub reasons: Vec<HealthReason>,
        /// The number of other problems.
        pub warnings: u64,
        /// The list of problems that `state`, `reasons` and `warnings` summarize.
        pub problems: Vec<Problem>,
        /// Messages that are ready, unacknowledged or waiting for a retry, excluding streams and internal queues.
        /// Absent if a queue's leader did not respond.
        pub messages?: u64,
        /// The rate of change of `messages`.
        pub messages_details?: Rate,
    }

    /// A problem in the cluster.
    pub struct HealthReason {
        /// The problem's severity: `healthy`, `degraded` or `failing`.
        pub state: String,
        /// A description for operators.
        pub text: String,
    }
}
