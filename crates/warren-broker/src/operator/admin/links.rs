//! The cluster operations that shovels and federation links depend on.

use async_trait::async_trait;
use tokio::sync::watch;
pub use warren_catalogue::settings_under_policy;
use warren_config::LinkLimits;
use warren_types::{FieldTable, NodeId, QueueSettings};

use super::{AdminError, PolicyInfo};
pub use crate::link_reports::LinkReporter;

/// A queue that a migration would import.
#[derive(Clone, Debug)]
pub struct PlannedQueue {
    /// The virtual host, which need not exist yet.
    pub vhost: String,
    /// The queue's name.
    pub name: String,
    /// The queue's arguments, including its type.
    pub arguments: FieldTable,
}

/// The operator interface for links to other brokers.
#[async_trait]
pub trait Links: Send + Sync {
    /// Subscribes to the catalogue's revision.
    fn changes(&self) -> watch::Receiver<u64>;
    /// Waits until this node's catalogue contains every change that the cluster had committed at the time of
    /// the call.
    async fn linearize(&self) -> Result<(), AdminError>;
    /// The name that identifies this cluster to other brokers.
    fn cluster_identity(&self) -> String;
    /// The hosts and files that links may use on this node.
    fn link_limits(&self) -> LinkLimits;
    /// Returns the settings that each queue would have if the policies and the queues were imported. Changes nothing.
    ///
    /// # Errors
    /// Returns the error that importing a policy would produce.
    fn preview_settings(
        &self,
        policies: Vec<PolicyInfo>,
        queues: &[PlannedQueue],
    ) -> Result<Vec<QueueSettings>, AdminError>;
    /// Registers the callback that produces this node's link status reports.
    fn report_links(&self, reporter: LinkReporter);
    /// Returns the status reports of this node's links.
    fn local_link_reports(&self) -> Vec<String>;
    /// Returns the link status reports of every node that responds. Nodes of a release without link support
    /// do not respond.
    async fn link_reports(&self) -> Vec<(NodeId, Vec<String>)>;
}
