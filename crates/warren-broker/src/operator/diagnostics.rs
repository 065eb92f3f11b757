//! The state of this node that other nodes cannot observe, for the list of problems.

use std::net::SocketAddr;
use std::time::Duration;

use warren_tls::server::Expiries;
use warren_types::{Condition, NodeId};

use super::Operator;
use super::admin::{FindingReporter, MemoryHolder};

/// Reads this node's state. No method contacts another node.
impl Operator {
    /// Sets the callback that supplies the findings in this node's status. Only the first call has an effect.
    pub fn report_findings(&self, reporter: FindingReporter) {
        self.broker.findings.get_or_init(|| reporter);
    }

    /// The expiry times of the certificates for inter-node connections, if this node has any.
    pub fn cluster_certificates(&self) -> Option<Expiries> {
        self.broker.peers().certificate_expiries()
    }

    /// The address of the cluster port, if other hosts can use it without authentication and that may be unintended.
    pub fn exposed_cluster_port(&self) -> Option<SocketAddr> {
        let config = self.broker.config();
        let is_open = config.is_cluster_port_exposed && !self.broker.trust().enforces_generated_secret();
        is_open.then_some(config.cluster_listen)
    }

    /// Describes the members whose certificates are not known to name a seed or a member.
    pub fn unmatched_certificates(&self) -> Vec<String> {
        self.broker.trust().unmatched_certificates()
    }

    /// A lower bound of how far another node's clock is ahead of this node's.
    pub fn clock_lead(&self, node: NodeId) -> Duration {
        self.broker.peers().clock_lead(node)
    }

    /// The name and the user of each blocked connection, sorted.
    pub fn blocked_connections(&self) -> Vec<(String, String)> {
        // A healthy node need not scan its connections.
        if self.broker.alarms.blocked().is_none() && self.broker.alarms.own().is_healthy() {
            return Vec::new();
        }
        let mut blocked = Vec::new();
        for connection in self.broker.clients.all() {
            let info = connection.info.lock();
            if info.blocked {
                blocked.push((info.name.clone(), info.user.clone()));
            }
        }
        blocked.sort_unstable();
        blocked
    }

    /// For how long a stalled checkpoint of this node has made no progress.
    pub fn checkpoint_stall(&self) -> Option<Duration> {
        self.broker.raft().checkpoint_stall()
    }

    /// This node's files with saved messages that cannot be returned.
    pub fn corrupt_saved_files(&self) -> Vec<String> {
        self.broker.corrupt_saved_files().iter().map(|path| path.display().to_string()).collect()
    }

    /// The largest holder of this node's memory, while the node is low on memory.
    pub fn largest_memory_holder(&self) -> Option<MemoryHolder> {
        let memory = self.broker.host_memory();
        let is_low = self.broker.alarms.own().has(Condition::LowMemory) || memory.is_overflowing();
        is_low.then(|| self.broker.largest_memory_holder())?
    }

    /// The number of members that this node's settings expect.
    pub fn expected_nodes(&self) -> usize {
        self.broker.config().expect
    }
}
