//! Implements [`Diagnostics`].

use std::net::SocketAddr;
use std::time::Duration;

use warren_tls::server::Expiries;
use warren_types::{Condition, NodeId};

use super::Operator;
use super::admin::{Diagnostics, FindingReporter, MemoryHolder};

impl Diagnostics for Operator {
    fn report_findings(&self, reporter: FindingReporter) {
        self.broker.findings.get_or_init(|| reporter);
    }

    fn cluster_certificates(&self) -> Option<Expiries> {
        self.broker.peers().certificate_expiries()
    }

    fn exposed_cluster_port(&self) -> Option<SocketAddr> {
        let config = self.broker.config();
        let is_open = config.is_cluster_port_exposed && !self.broker.trust().enforces_generated_secret();
        is_open.then_some(config.cluster_listen)
    }

    fn unmatched_certificates(&self) -> Vec<String> {
        self.broker.trust().unmatched_certificates()
    }

    fn clock_lead(&self, node: NodeId) -> Duration {
        self.broker.peers().clock_lead(node)
    }

    fn blocked_connections(&self) -> Vec<(String, String)> {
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

    fn checkpoint_stall(&self) -> Option<Duration> {
        self.broker.raft().checkpoint_stall()
    }

    fn corrupt_saved_files(&self) -> Vec<String> {
        self.broker.corrupt_saved_files().iter().map(|path| path.display().to_string()).collect()
    }

    fn largest_memory_holder(&self) -> Option<MemoryHolder> {
        let memory = self.broker.host_memory();
        let is_low = self.broker.alarms.own().has(Condition::LowMemory) || memory.is_overflowing();
        is_low.then(|| self.broker.largest_memory_holder())?
    }

    fn expected_nodes(&self) -> usize {
        self.broker.config().expect
    }
}
