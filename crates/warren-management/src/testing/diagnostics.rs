//! The fake broker has no problems that only its own node can detect.

use std::net::SocketAddr;
use std::time::Duration;

use warren_broker::admin::{Diagnostics, FindingReporter, MemoryHolder};
use warren_tls::server::Expiries;
use warren_types::NodeId;

use super::FakeBroker;

impl Diagnostics for FakeBroker {
    fn report_findings(&self, _: FindingReporter) {}

    fn cluster_certificates(&self) -> Option<Expiries> {
        None
    }

    fn exposed_cluster_port(&self) -> Option<SocketAddr> {
        None
    }

    fn unmatched_certificates(&self) -> Vec<String> {
        Vec::new()
    }

    fn clock_lead(&self, _: NodeId) -> Duration {
        Duration::ZERO
    }

    fn blocked_connections(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    fn checkpoint_stall(&self) -> Option<Duration> {
        None
    }

    fn corrupt_saved_files(&self) -> Vec<String> {
        Vec::new()
    }

    fn largest_memory_holder(&self) -> Option<MemoryHolder> {
        None
    }

    fn expected_nodes(&self) -> usize {
        2
    }
}
