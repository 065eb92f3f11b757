//! Changes the arguments or the type of an existing queue.

use async_trait::async_trait;
pub use warren_catalogue::{Alteration, OLD_DECLARATIONS_MAX};
pub use warren_proto::catalogue::{AlterQueue, OldDeclaration};

use super::AdminError;

/// The operator interface for alterations. It has two steps, so that the caller can check the user's permissions for the
/// new arguments in between.
#[async_trait]
pub trait Alterations: Send + Sync {
    /// Validates an alteration against the current queue and its backlog, and returns its command. It changes nothing.
    async fn plan_alteration(
        &self,
        vhost: &str,
        queue: &str,
        alteration: &Alteration,
    ) -> Result<AlterQueue, AdminError>;
    /// Commits a planned alteration, and waits until every node uses it. It is refused if another alteration has
    /// changed the queue since it was planned.
    async fn alter_queue(&self, command: AlterQueue) -> Result<(), AdminError>;
    /// Adds the old declarations of an exported or deleted queue to the queue that has replaced it.
    async fn restore_old_declarations(
        &self,
        vhost: &str,
        queue: &str,
        old: Vec<OldDeclaration>,
    ) -> Result<(), AdminError>;
}
