//! Implements [`Unshipped`].

use async_trait::async_trait;

use super::Operator;
use super::admin::{AdminError, Unshipped, UnshippedPage};

#[async_trait]
impl Unshipped for Operator {
    async fn unshipped(&self, cursor: Option<&str>) -> Result<UnshippedPage, AdminError> {
        crate::standby::unshipped::page(&self.standby, cursor).await
    }
}
