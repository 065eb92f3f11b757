//! What a new node needs before the cluster port accepts it.

use futures_util::future::BoxFuture;

use super::Operator;
use super::admin::AdminError;

impl Operator {
    /// Returns the secret that the cluster has generated. Fails with the reason if it enforces none.
    pub fn generated_secret(&self) -> BoxFuture<'_, Result<String, AdminError>> {
        Box::pin(async move { self.broker.generated_secret().await })
    }

    /// The hosts that nodes' certificates may name besides the seeds and the members, sorted.
    pub fn admitted_hosts(&self) -> Vec<String> {
        self.broker.admitted_hosts()
    }

    /// Admits a host, or revokes its admission. Fails with [`AdminError::NotFound`] if there is none to revoke.
    pub fn set_host_admitted<'a>(
        &'a self,
        host: &'a str,
        is_admitted: bool,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move { self.broker.set_host_admitted(host, is_admitted).await })
    }
}
