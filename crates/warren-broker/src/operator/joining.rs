//! Implements [`Joining`].

use async_trait::async_trait;

use super::Operator;
use super::admin::{AdminError, Joining};

#[async_trait]
impl Joining for Operator {
    async fn generated_secret(&self) -> Result<String, AdminError> {
        self.broker.generated_secret().await
    }

    fn admitted_hosts(&self) -> Vec<String> {
        self.broker.admitted_hosts()
    }

    async fn set_host_admitted(&self, host: &str, is_admitted: bool) -> Result<(), AdminError> {
        self.broker.set_host_admitted(host, is_admitted).await
    }
}
