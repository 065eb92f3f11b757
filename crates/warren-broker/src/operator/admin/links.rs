//! What shovels and federation links need of the cluster that runs them.

use async_trait::async_trait;
use tokio::sync::watch;
use warren_types::NodeId;

use super::AdminError;
use crate::LinkLimits;
pub use crate::link_reports::LinkReporter;

/// The part of the operators' surface for links to other brokers.
#[async_trait]
pub trait Links: Send + Sync {
    /// The number of the catalogue's last change, as it grows.
    fn changes(&self) -> watch::Receiver<u64>;
    /// Makes this node's catalogue at least as new as the cluster's at this moment.
    async fn linearize(&self) -> Result<(), AdminError>;
    /// The name by which other brokers tell this cluster from theirs.
    fn cluster_identity(&self) -> String;
    /// The hosts and files that links may use on this node.
    fn link_limits(&self) -> LinkLimits;
    /// Sets who reports of this node's links.
    fn report_links(&self, reporter: LinkReporter);
    /// What this node's links report.
    fn own_link_reports(&self) -> Vec<String>;
    /// What the links report of every node that answers. Nodes of a release without links do not.
    async fn link_reports(&self) -> Vec<(NodeId, Vec<String>)>;
}
