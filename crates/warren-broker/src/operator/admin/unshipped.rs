//! The operator interface for the messages that a former primary did not ship before it was replaced.

use async_trait::async_trait;
pub use warren_proto::operate::UnshippedMessage;

use super::AdminError;
pub use crate::standby::unshipped::UnshippedPage;

/// Reads the unshipped messages of a fenced cluster. Any node accepts the call. The caller must have checked that the
/// user is an administrator.
#[async_trait]
pub trait Unshipped: Send + Sync {
    /// Returns the page at `cursor`, or the first page. Nodes keep no state between pages, so a call can be retried.
    /// It is refused unless the cluster is fenced, and if the cursor is invalid.
    async fn unshipped(&self, cursor: Option<&str>) -> Result<UnshippedPage, AdminError>;
}
