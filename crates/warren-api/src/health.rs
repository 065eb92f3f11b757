//! Health checks.

use serde_json::Value;

objects! {
    /// The result of a health check. Only the fields that are relevant to the check are present.
    pub struct HealthCheck {
        /// The result: `ok` or `failed`.
        pub status: String,
        /// Why the check failed, or why it does not apply.
        pub reason?: String,
        /// The cluster's role, if it has ever been paired: `primary`, `standby`, `yielding` or `fenced`.
        pub role?: String,
        /// The alarms in effect.
        pub alarms?: Vec<Alarm>,
        /// The number of client connections.
        pub connections?: u64,
        /// The number of running nodes.
        pub online?: u64,
        /// The number of cluster members.
        pub target?: u64,
        /// The Raft groups that have no leader, or that would lose their quorum.
        pub queues?: Vec<AffectedGroup>,
        /// The port that was checked.
        pub port?: u64,
        /// The ports that the node listens on.
        pub ports?: Vec<u16>,
        /// The protocols that the node listens for.
        pub protocols?: Vec<String>,
        /// The requested port or protocols for which the node has no listener.
        pub missing?: Value,
        /// The listeners whose certificates expire within the requested period.
        pub expired?: Vec<ExpiringCertificate>,
    }

    /// A resource alarm.
    pub struct Alarm {
        /// The node's name.
        pub node: String,
        /// The exhausted resource: `disk` or `memory`.
        pub resource: String,
    }

    /// A Raft group that fails a health check.
    pub struct AffectedGroup {
        /// The group's name: `metadata`, or `shard` followed by the shard's number.
        pub name: String,
        /// The group's type: `metadata` or `shard`.
        #[serde(rename = "type")]
        pub kind: String,
    }

    /// A TLS listener with a certificate that expires soon.
    pub struct ExpiringCertificate {
        /// The node's name.
        pub node: String,
        /// The listener's protocol.
        pub protocol: String,
        /// The local address.
        pub interface: String,
        /// The local port.
        pub port: u16,
        /// The path of the certificate file.
        pub certfile: String,
        /// The path of the CA file, or an empty string.
        pub cacertfile: String,
        /// The expiry times in the certificate file that fall within the requested period.
        pub certfile_expires_on: Vec<String>,
        /// The expiry times in the CA file that fall within the requested period.
        pub cacertfile_expires_on: Vec<String>,
    }
}

impl HealthCheck {
    /// Creates a successful result without details.
    #[must_use]
    pub fn ok() -> Self {
        Self { status: "ok".to_owned(), ..Self::default() }
    }

    /// Creates a failed result with only a reason.
    #[must_use]
    pub fn failed(reason: &str) -> Self {
        Self { status: "failed".to_owned(), reason: Some(reason.to_owned()), ..Self::default() }
    }

    /// Returns whether the check succeeded.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.status == "ok"
    }
}

/// The reason that the readiness check gives while a new node waits for the other founding members.
pub const CLUSTER_NOT_FORMED: &str = "the cluster has not formed yet";
