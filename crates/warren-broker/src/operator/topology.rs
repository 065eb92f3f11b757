//! Cluster-wide health issues: a split into separate clusters, and members that the orchestrator is not
//! running.
//!
//! This module is independent of any particular orchestrator. The server passes in the state that Kubernetes
//! reports.

use std::sync::Arc;

use parking_lot::Mutex;
use warren_raft::Seeds;

use crate::clock;
use crate::context::Broker;
use crate::limits::troubles::HealthReport;

/// Receives an orchestrator's view of the cluster.
#[derive(Clone)]
pub struct Topology {
    broker: Arc<Broker>,
    missing_members: Arc<Mutex<Option<HealthReport>>>,
    /// When the current cluster split was first reported, in Unix milliseconds.
    split_since: Arc<Mutex<Option<u64>>>,
}

impl std::fmt::Debug for Topology {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Topology").finish_non_exhaustive()
    }
}

impl Topology {
    pub(super) fn new(broker: Arc<Broker>) -> Self {
        Self { broker, missing_members: Arc::default(), split_since: Arc::default() }
    }

    /// Replaces the configured seeds with the result of peer discovery.
    pub fn set_seeds(&self, addresses: Vec<String>, expect: usize) {
        self.broker.raft().set_seeds(Seeds { addresses, expect });
    }

    /// Reports that some members will not start without operator action, or clears the report if `text` is
    /// `None`. The text has the form "problem; remedy". While the report is set, a starting node does not
    /// become ready if a shard has no leader.
    pub fn set_missing_members(&self, text: Option<String>) {
        let mut current = self.missing_members.lock();
        if current.as_ref().map(|issue| &issue.text) == text.as_ref() {
            return;
        }
        if let Some(text) = &text {
            tracing::error!("{text}");
        }
        let since = clock::now().0;
        *current =
            text.map(|text| HealthReport { kind: "missing_members", since, stops_publishers: false, text });
    }

    pub(super) fn missing_members(&self) -> Option<String> {
        self.missing_members.lock().as_ref().map(|issue| issue.text.clone())
    }

    /// Returns the cluster-wide health issues that this node has detected.
    pub(super) fn issues(&self) -> Vec<HealthReport> {
        let missing = self.missing_members.lock().clone();
        self.split().into_iter().chain(missing).collect()
    }

    fn split(&self) -> Option<HealthReport> {
        let foreign = self.broker.peers().foreign_nodes();
        let mut since = self.split_since.lock();
        *since = (!foreign.is_empty()).then(|| since.unwrap_or_else(|| clock::now().0));
        since.map(|since| HealthReport {
            kind: "split_cluster",
            since,
            stops_publishers: false,
            text: format!(
                "The cluster is split: {} and the nodes at {} belong to different clusters, each with its own \
                 messages; keep clients away from the smaller cluster, consume or shovel its messages, and then \
                 restart its nodes with empty data directories",
                self.broker.config().node_name,
                foreign.join(", ")
            ),
        })
    }
}
