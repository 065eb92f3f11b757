//! The state of a node that other nodes cannot observe, for the list of problems.

use std::net::SocketAddr;
use std::time::Duration;

use warren_tls::server::Expiries;
use warren_types::NodeId;

pub use crate::context::FindingReporter;
pub use crate::context::memory_account::MemoryHolder;

/// Reads this node's state. No method contacts another node.
pub trait Diagnostics: Send + Sync {
    /// Sets the callback that supplies the findings in this node's status. Only the first call has an effect.
    fn report_findings(&self, reporter: FindingReporter);
    /// The expiry times of the certificates for inter-node connections, if this node has any.
    fn cluster_certificates(&self) -> Option<Expiries>;
    /// The address of the cluster port, if other hosts can use it without authentication and that may be unintended.
    fn exposed_cluster_port(&self) -> Option<SocketAddr>;
    /// Describes the members whose certificates are not known to name a seed or a member.
    fn unmatched_certificates(&self) -> Vec<String>;
    /// A lower bound of how far another node's clock is ahead of this node's.
    fn clock_lead(&self, node: NodeId) -> Duration;
    /// The name and the user of each blocked connection, sorted.
    fn blocked_connections(&self) -> Vec<(String, String)>;
    /// The largest holder of this node's memory, while the node is low on memory.
    fn largest_memory_holder(&self) -> Option<MemoryHolder>;
    /// For how long a stalled checkpoint of this node has made no progress.
    fn checkpoint_stall(&self) -> Option<Duration>;
    /// This node's files with saved messages that cannot be returned.
    fn corrupt_saved_files(&self) -> Vec<String>;

    /// The number of members that this node's settings expect.
    fn expected_nodes(&self) -> usize;
}
