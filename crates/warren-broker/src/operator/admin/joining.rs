//! What a new node needs before the cluster port accepts it.

use async_trait::async_trait;

use crate::cluster::requests::AdminError;

/// Lets new nodes into the cluster.
#[async_trait]
pub trait Joining: Send + Sync {
    /// Returns the secret that the cluster has generated. Fails with the reason if it enforces none.
    async fn generated_secret(&self) -> Result<String, AdminError>;
    /// The hosts that nodes' certificates may name besides the seeds and the members, sorted.
    fn admitted_hosts(&self) -> Vec<String>;
    /// Admits a host, or revokes its admission. Fails with [`AdminError::NotFound`] if there is none to revoke.
    async fn set_host_admitted(&self, host: &str, is_admitted: bool) -> Result<(), AdminError>;
}
