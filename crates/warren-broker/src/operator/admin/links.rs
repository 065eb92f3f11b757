//! The cluster operations that shovels and federation links depend on.

use async_trait::async_trait;
use tokio::sync::watch;
use warren_types::NodeId;

use super::AdminError;
use crate::LinkLimits;
pub use crate::link_reports::LinkReporter;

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
    /// Registers the callback that produces this node's link status reports.
    fn report_links(&self, reporter: LinkReporter);
    /// Returns the status reports of this node's links.
    fn local_link_reports(&self) -> Vec<String>;
    /// Returns the link status reports of every node that responds. Nodes of a release without link support
    /// do not respond.
    async fn link_reports(&self) -> Vec<(NodeId, Vec<String>)>;
}
