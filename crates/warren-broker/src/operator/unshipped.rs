//! The messages that a former primary did not ship before it was replaced.

use futures_util::future::BoxFuture;

use super::Operator;
use super::admin::{AdminError, UnshippedPage};

/// Reads the unshipped messages of a fenced cluster. Any node accepts the call. The caller must have checked that the
/// user is an administrator.
impl Operator {
    /// Returns the page at `cursor`, or the first page. Nodes keep no state between pages, so a call can be retried.
    /// It is refused unless the cluster is fenced, and if the cursor is invalid.
    pub fn unshipped<'a>(
        &'a self,
        cursor: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UnshippedPage, AdminError>> {
        Box::pin(async move { crate::standby::unshipped::page(&self.standby, cursor).await })
    }
}
